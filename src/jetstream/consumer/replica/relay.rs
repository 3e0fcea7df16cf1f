//! Passes a consumer's acks and waiting pulls to its next leader. Most clients ask for no confirmation
//! of an ack, so they would not repeat it; some report a pull that ends early as an error.

use super::roles::leadership_change;
use crate::base::lock::{Mutex, Rank};
use crate::broker::batch::Publisher;
use crate::broker::{Account, Arrival, Endpoint, Hub, Post, Posts, Service, Subscription, service};
use crate::jetstream::consumer::core::Request;
use crate::jetstream::consumer::no_responders;
use crate::jetstream::consumer::outlet::answer;
use crate::jetstream::group::LeadershipTransfer;
use std::sync::{Arc, Weak};

/// The most bytes of acks that are kept.
const KEPT_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Relay {
    hub: Arc<Hub>,
    account: Arc<Account>,
    endpoint: Arc<Endpoint>,
    subs: Vec<Arc<Subscription>>,
    kept: Mutex<Posts>,
}

impl Relay {
    /// Subscribes to the same subjects as `acks`.
    pub fn start(hub: &Arc<Hub>, account: &Arc<Account>, acks: &[Arc<Subscription>]) -> Arc<Self> {
        let relay = Arc::new_cyclic(|me: &Weak<Self>| {
            let endpoint = service::endpoint(hub, me.clone());
            let copy = |sub: &Arc<Subscription>| {
                Arc::new(Subscription::new(Arc::downgrade(&endpoint), sub.subject(), b"", b"ack"))
            };
            let (subs, kept) = (acks.iter().map(copy).collect(), Posts::default());
            let kept = Mutex::new(Rank::Consumer, kept);
            Self { hub: hub.clone(), account: account.clone(), endpoint, subs, kept }
        });
        // Cannot fail: the consumer has subscribed to these subjects.
        relay.subs.iter().for_each(|sub| _ = account.sublist.insert(sub.clone()));
        relay
    }

    /// Once the next leader has subscribed, unsubscribes and publishes the acks.
    pub async fn pass_acks(&self, transfer: &LeadershipTransfer, stream: &str, consumer: &str) {
        if self.subs.is_empty() {
            return;
        }
        let (sublist, prefix) = (&self.account.sublist, format!("$JS.ACK.{stream}.{consumer}."));
        let any_ack = format!("{prefix}1.1.1.1.1");
        let is_leaders = |sub: &Arc<Subscription>| {
            sub.subject().starts_with(prefix.as_bytes())
                && !self.subs.iter().any(|own| Arc::ptr_eq(own, sub))
        };
        transfer.await_successor(|| sublist.find(any_ack.as_bytes(), is_leaders).is_some()).await;
        // This gives the other servers time to learn of that subscription, too.
        transfer.flush(&self.account).await;
        self.subs.iter().for_each(|sub| sublist.withdraw(sub));
        transfer.flush(&self.account).await;
        sublist.remove_batch(&self.subs);
        let kept = std::mem::take(&mut *self.kept.lock());
        service::publish(&self.hub, &self.endpoint, |posts| posts.append(kept));
    }

    /// Asks the next leader on `subject` for what the pulls have left. They end instead if there is none,
    /// or if an operator has asked for the step-down, since upstream's clients expect that.
    pub async fn pass_pulls(
        &self,
        transfer: &LeadershipTransfer,
        subject: &str,
        (pulls, heartbeat): (&[Request], &[u8]),
    ) {
        if pulls.is_empty() {
            return;
        }
        let (account, to) = (&self.account, subject.as_bytes());
        let goes_on = transfer.await_subscriber(account, to).await && !transfer.is_by_operator();
        let now = self.hub.env.clock().now().0 as i64;
        service::publish(&self.hub, &self.endpoint, |posts| {
            for pull in pulls {
                let (reply, payload) = (&pull.reply[..], &pull.remainder(now));
                let request = Post { account, to, subject: to, reply, headers: b"", payload };
                if goes_on && pull.heartbeat > 0 {
                    // The next leader counts the silence from now on.
                    posts.post_unmapped(&Post { headers: heartbeat, ..answer(account, reply) });
                }
                match goes_on {
                    // Mappings have been applied to it already.
                    true => posts.post_internal(&request),
                    false => posts.post_unmapped(&leadership_change(account, reply)),
                }
            }
        });
    }
}

impl Service for Relay {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        let (account, mut kept) = (&self.account, self.kept.lock());
        for &Arrival { to, subject, reply, payload, .. } in arrivals {
            // The next leader may get an ack directly, too, and these would deliver twice.
            let delivers = payload.starts_with(b"-NAK") || payload.starts_with(b"+NXT");
            if delivers || kept.bytes() + payload.len() > KEPT_MAX {
                no_responders(account, subject, reply, posts);
            } else {
                kept.post_unmapped(&Post { account, to, subject, reply, headers: b"", payload });
            }
        }
    }
}
