//! Answers other servers' requests for a stream's information and for catch-ups.

use super::Replica;
use super::missed_ids::IdsRequest;
use crate::base::json;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Posts, Service, Subscription};
use crate::jetstream::common::questions::Question;
use std::sync::Arc;

const INFO: &[u8] = b"info";
const SYNC: &[u8] = b"sync";

impl Replica {
    /// The subject on which all replicas get info requests.
    pub(super) fn info_subject(&self) -> String {
        let assignment = self.assignment();
        format!("$JSC.SI.{}.{}", assignment.account(), assignment.config.name)
    }

    /// Subscribes to info and catch-up requests.
    pub(super) fn subscribe_requests(&self) {
        let Some(stream) = self.stream.upgrade() else { return };
        let (Some(system), Some(endpoint)) = (&stream.ctx.system, self.endpoint.get()) else {
            return;
        };
        let assignment = self.assignment();
        let info = self.info_subject();
        let subjects = [(info.as_str(), INFO), (assignment.sync.as_str(), SYNC)];
        for (subject, sid) in subjects.into_iter().filter(|(subject, _)| !subject.is_empty()) {
            let endpoint = Arc::downgrade(endpoint);
            let sub = Arc::new(Subscription::new(endpoint, subject.as_bytes(), b"", sid));
            if system.sublist.insert(sub.clone()).is_ok() {
                self.subs.lock().push(sub);
            }
        }
    }

    fn answer_info_request(self: Arc<Self>, question: Question, to: Vec<u8>, request: &[u8]) {
        let (Some(stream), Some(node)) = (self.stream.upgrade(), self.node.upgrade()) else {
            return;
        };
        if let Ok(announcement) = json::from_slice_exactly(request) {
            return self.take_announcement(node, announcement, question, to);
        }
        if let Ok(request) = json::from_slice_exactly::<IdsRequest>(request) {
            if self.leads() {
                node.send(&to, b"", &request.answer(&stream));
            }
            return;
        }
        let request = json::parse(request).unwrap_or_default();
        // An upstream leader asks every replica for its state before it hands a moving stream over.
        if request["state"] == true {
            let answer = serde_json::json!({"peer": node.id.to_string(), "state": stream.state()});
            return node.send(&to, b"", &json::compact(&answer));
        }
        let answer = move || node.send(&to, b"", &json::compact(&stream.listed_info()));
        if self.leads() {
            answer();
        } else if self.group().is_none_or(|group| group.is_leaderless()) {
            question.answer_as_follower(answer);
        }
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
                INFO => {
                    let Some(account) = stream.account.upgrade() else { return };
                    account
                        .questions
                        .take(move |question| replica.answer_info_request(question, to, &request));
                }
                // A catch-up may last for hours, so it must not take a place in a share of threads.
                SYNC => {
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
