//! Answers other servers' requests for a stream's information and for catch-ups.

use super::Replica;
use super::backlogs::BacklogQuestion;
use super::compare::DigestRequest;
use super::missed_ids::IdsRequest;
use crate::base::json;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Posts, Service};
use crate::jetstream::common::questions::Question;
use crate::jetstream::plan::assignment::StreamAssignment;
use std::sync::Arc;

const INFO: &[u8] = b"info";
const SYNC: &[u8] = b"sync";

/// The subject on which all replicas of a stream get info requests.
pub(super) fn info_subject(stream: &StreamAssignment) -> String {
    format!("$JSC.SI.{}.{}", stream.account(), stream.config.name)
}

impl Replica {
    pub(super) fn info_subject(&self) -> String {
        info_subject(&self.assignment())
    }

    /// Subscribes to info and catch-up requests.
    pub(super) fn subscribe_requests(&self) {
        self.subscribe(&self.info_subject(), INFO);
        let sync = &self.assignment().sync;
        if !sync.is_empty() {
            self.subscribe(sync, SYNC);
        }
    }

    fn answer_info_request(self: Arc<Self>, question: Question, to: Vec<u8>, request: &[u8]) {
        let (Some(stream), Some(node)) = (self.stream.upgrade(), self.node()) else {
            return;
        };
        if let Ok(announcement) = json::from_slice_exactly(request) {
            return self.take_announcement(node, announcement, question, to);
        }
        if let Ok(asked) = json::from_slice_exactly::<BacklogQuestion>(request) {
            if self.leads() {
                self.answer_backlog_question(stream, node, (asked, question), to);
            }
            return;
        }
        if let Ok(request) = json::from_slice_exactly::<IdsRequest>(request) {
            if self.leads() {
                node.send(&to, b"", &request.answer(&stream));
            }
            return;
        }
        if let Ok(request) = json::from_slice_exactly::<DigestRequest>(request) {
            if self.leads() {
                self.serve_digest_request(&stream, &request, &to);
            }
            return;
        }
        let request = json::parse(request).unwrap_or_default();
        // An upstream leader asks every replica for its state before it hands a moving stream over.
        if request["state"] == true {
            let answer = serde_json::json!({"peer": node.id.to_string(), "state": stream.state()});
            return node.send(&to, b"", &json::compact(&answer));
        }
        self.answer_info(question, to, move || json::compact(&stream.listed_info()));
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
