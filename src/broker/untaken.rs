//! Gives a consumer the deliveries back that no client has got, so that they cost no attempt.
//!
//! Only the server of a user knows that the user has lost a grant, and the consumer learns it from the
//! end of the subscription. Until then it goes on sending. So a refused subscription is only withdrawn
//! at first, and gives back all that is under way. A delivery that still waits for its commit finds no
//! subscriber on the consumer's server, which gives it back.

use super::{Account, Endpoint, Hears, Hub, Post, Posts, Requester, Subscription, service};
use crate::wire::ack;
use std::sync::Arc;
use std::time::Duration;

/// How long a refused subscription stays. A round trip would not do: another server can answer a `PING`
/// before one of its threads has written the deliveries that it had matched.
const LINGER: Duration = Duration::from_millis(500);

/// Gives back the delivery whose reply subject is `to`.
pub(super) fn give_back(account: &Arc<Account>, to: &[u8], posts: &mut Posts) {
    let payload = ack::UNTAKEN;
    posts.post_unmapped(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
}

/// Gives back the deliveries with the reply subjects `acks` in the account `of_acks`, and removes their
/// refused subscription from its account `of_sub`.
pub(super) fn end_refused(
    hub: &Arc<Hub>,
    endpoint: Arc<Endpoint>,
    (sub, of_sub): (Arc<Subscription>, Arc<Account>),
    (acks, of_acks): (Vec<Box<[u8]>>, Arc<Account>),
) {
    of_sub.sublist.withdraw(&sub);
    let (tasks, hub) = (&hub.tasks, hub.clone());
    tasks.spawn_abortable(async move {
        let sender = Requester::new(&hub, Hears::Account);
        let send = |acks: &[Box<[u8]>]| {
            service::publish(&hub, sender.endpoint(), |posts| {
                acks.iter().for_each(|to| give_back(&of_acks, to, posts));
            });
        };
        send(&acks);
        hub.env.clock().sleep(LINGER).await;
        of_sub.sublist.remove(&sub);
        // The subscription gets nothing without it, and a client may disconnect at the violation.
        drop(endpoint);
        // A push consumer has not noticed a subscriber that came beside the refused one. A repeat wakes it.
        send(acks.get(..1).unwrap_or_default());
    });
}
