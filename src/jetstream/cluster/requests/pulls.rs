//! Holds a pull request back whose consumer is so new that its subscription has not arrived.
//!
//! The response to a creation travels on the system account's route, and the consumer's subscription
//! on that of its own account. A client that pulls at once would otherwise get "no responders".

use super::Cluster;
use crate::broker::{Post, service};
use crate::jetstream::api::Request;
use crate::jetstream::consumer;
use std::time::Duration;

/// The age, in nanoseconds, up to which a consumer counts as new.
const NEW_NS: u64 = 5_000_000_000;
/// The interval and number of the checks for its subscription.
const POLLS: (Duration, u32) = (Duration::from_millis(2), 100);

impl Cluster {
    /// Delivers a request without responders later, if it pulls from such a consumer. Returns whether
    /// it does.
    pub(in crate::jetstream::cluster) fn hold_pull(&self, post: &Post<'_>) -> bool {
        let names = post.to.strip_prefix(b"$JS.API.CONSUMER.MSG.NEXT.");
        let names = names.and_then(|names| std::str::from_utf8(names).ok()?.split_once('.'));
        let account_name = &post.account.name;
        let account = names.filter(|(stream, name)| self.may_be_new(account_name, stream, name));
        let Some(js) = account.and_then(|_| self.account(account_name)) else { return false };
        let request = Request::of_post(post);
        let Some(ticket) = js.requests.backlog.admit(&request) else { return false };
        self.ctx.tasks.spawn_abortable(async move {
            let (Request { subject, reply, headers, payload, .. }, account) =
                (&request, &js.account);
            let mut looks = 0..POLLS.1;
            while !account.sublist.has_interest(subject) && looks.next().is_some() {
                js.ctx.hub.env.clock().sleep(POLLS.0).await;
            }
            service::publish(&js.ctx.hub, js.endpoint(), |posts| {
                match account.sublist.has_interest(subject) {
                    true => {
                        posts.post(&Post { account, to: subject, subject, reply, headers, payload })
                    }
                    false => consumer::no_responders(account, subject, reply, posts),
                }
            });
            drop(ticket);
        });
        true
    }

    /// Whether the consumer is new, or entries that may assign it are not applied yet.
    fn may_be_new(&self, account: &str, stream: &str, name: &str) -> bool {
        let status = self.group().map(|meta| meta.status());
        match self.consumer(account, stream, name) {
            Some(known) => self.ctx.now_ns().abs_diff(known.created.unix_ns()) < NEW_NS,
            None => status.is_some_and(|it| it.leader.is_some() && it.applied < it.last.1),
        }
    }
}
