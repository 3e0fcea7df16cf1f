//! Gives a consumer the deliveries back that no client has got, so that they cost no attempt.
//!
//! Only the server of a user knows that the user has lost a grant, and the consumer learns it from the
//! end of the subscription. Until then it goes on sending. So a refused subscription takes all that is
//! under way, and gives it back once the consumer can no longer send it there again. A delivery that still
//! waits for its commit at that moment finds no subscriber on the consumer's server, which gives it back.

use super::{Account, Hears, Hub, Post, Posts, Requester, Subscription, service};
use crate::wire::ack;
use std::sync::Arc;
use std::time::Duration;

/// How long a refused subscription waits for what is under way on a route that does not answer.
const ROUTES_MAX: Duration = Duration::from_secs(1);

/// Gives back the delivery whose reply subject is `to`.
pub(super) fn give_back(account: &Arc<Account>, to: &[u8], posts: &mut Posts) {
    let payload = ack::UNTAKEN;
    posts.post_unmapped(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
}

/// Removes a refused subscription from its account `of_sub`, and then gives back the deliveries with the
/// reply subjects `acks` in the account `of_acks`.
pub(super) fn end_refused(
    hub: &Arc<Hub>,
    (sub, of_sub): (Arc<Subscription>, Arc<Account>),
    (acks, of_acks): (Vec<Box<[u8]>>, Arc<Account>),
) {
    of_sub.sublist.withdraw(&sub);
    let (tasks, hub) = (&hub.tasks, hub.clone());
    tasks.spawn_abortable(async move {
        hub.env.clock().timeout(ROUTES_MAX, of_sub.sublist.flush_routes()).await;
        of_sub.sublist.remove(&sub);
        let sender = Requester::new(&hub, Hears::Account);
        service::publish(&hub, sender.endpoint(), |posts| {
            acks.iter().for_each(|to| give_back(&of_acks, to, posts));
        });
    });
}
