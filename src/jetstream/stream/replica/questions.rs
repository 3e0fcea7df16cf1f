//! Answers other servers' requests for a stream's information and for catch-ups.

use super::Replica;
use crate::base::json;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Posts, Service, Subscription};
use std::sync::Arc;
use std::time::Duration;

const INFO: &[u8] = b"info";
const SYNC: &[u8] = b"sync";

/// Without a leader, followers answer after this delay.
const DELAY: Duration = Duration::from_millis(500);

impl Replica {
    /// Subscribes to info and catch-up requests.
    pub(super) fn subscribe_requests(&self) {
        let Some(stream) = self.stream.upgrade() else { return };
        let (Some(system), Some(endpoint)) = (&stream.ctx.system, self.endpoint.get()) else {
            return;
        };
        let assignment = self.assignment();
        let info = format!("$JSC.SI.{}.{}", assignment.account(), stream.name);
        let subjects = [(info.as_str(), INFO), (assignment.sync.as_str(), SYNC)];
        for (subject, sid) in subjects.into_iter().filter(|(subject, _)| !subject.is_empty()) {
            let endpoint = Arc::downgrade(endpoint);
            let sub = Arc::new(Subscription::new(endpoint, subject.as_bytes(), b"", sid));
            if system.sublist.insert(sub.clone()).is_ok() {
                self.subs.lock().push(sub);
            }
        }
    }

    async fn answer_info_request(&self, to: &[u8], request: &[u8]) {
        let (Some(stream), Some(cluster)) = (self.stream.upgrade(), self.cluster.upgrade()) else {
            return;
        };
        // An upstream leader asks every replica for its state before it hands a moving stream over.
        if json::parse(request).is_ok_and(|request| request["state"] == true) {
            let answer =
                serde_json::json!({"peer": cluster.id.to_string(), "state": stream.state()});
            return cluster.send(to, b"", &json::compact(&answer));
        }
        if !self.leads() {
            if self.group().is_some_and(|group| !group.is_leaderless()) {
                return;
            }
            stream.ctx.hub.env.clock().sleep(DELAY).await;
        }
        cluster.send(to, b"", &json::compact(&stream.listed_info()));
    }
}

impl Service for Replica {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        let Some(stream) = self.stream.upgrade() else { return };
        for arrival in arrivals {
            let (replica, to) = (self.clone(), arrival.reply.to_vec());
            let request = arrival.payload.to_vec();
            match arrival.sub.sid() {
                INFO => stream.ctx.tasks.spawn_blocking_task(async move {
                    replica.answer_info_request(&to, &request).await
                }),
                SYNC if self.leads() => {
                    stream
                        .ctx
                        .tasks
                        .spawn_blocking_task(async move { replica.feed(&request, &to).await });
                }
                _ => {}
            }
        }
    }
}
