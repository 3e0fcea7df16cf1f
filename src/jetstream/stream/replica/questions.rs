//! Requests between the servers of a stream: for its information, and for catch-ups.

use super::Replica;
use super::admission::AdmissionRequest;
use super::catch_up::{POLL, leadership};
use super::compare::DigestRequest;
use super::missed_ids::IdsRequest;
use super::records::RecordsRequest;
use super::state::SOON;
use crate::base::json;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Posts, Service};
use crate::jetstream::common::questions::Question;
use crate::jetstream::group::Group;
use crate::raft::core::HEARTBEAT;
use std::sync::Arc;
use std::time::Duration;

const INFO: &[u8] = b"info";
const SYNC: &[u8] = b"sync";
/// The wait for a leader's answer. It ends before an election, for which a replica with unapplied
/// entries does not stand at first.
pub(super) const ANSWER_TIMEOUT: Duration = HEARTBEAT.saturating_mul(2);

impl Replica {
    /// The subject on which all replicas get info requests.
    pub(super) fn info_subject(&self) -> String {
        let stream = self.assignment();
        format!("$JSC.SI.{}.{}", stream.account(), stream.config.name)
    }

    /// Sends an info request, and returns the first answer. Gives up when the leader changes or is silent.
    pub(super) async fn ask_leader(&self, group: &Arc<Group>, request: &[u8]) -> Option<Vec<u8>> {
        let (node, asked) = (self.node()?, leadership(group));
        asked.0.filter(|leader| *leader != node.id)?;
        let (mut answers, clock) =
            (node.subscribe_replies(node.inbox("R")), node.ctx.hub.env.clock());
        let (began, mut asks_at) = (clock.now(), clock.now());
        while self.lifecycle.has(group)
            && leadership(group) == asked
            && clock.now().since(began) < ANSWER_TIMEOUT
        {
            // A leader that is not ready ignores requests.
            if clock.now() >= asks_at {
                node.send(self.info_subject().as_bytes(), answers.subject(), request);
                asks_at = clock.now().after(SOON);
            }
            if let Some(answer) = answers.next(POLL).await {
                return Some(answer.payload);
            }
        }
        None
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
        if let Ok(request) = json::from_slice_exactly::<AdmissionRequest>(request) {
            if self.leads() {
                self.answer_admission_request(stream, (request, question), to);
            }
            return;
        }
        if let Ok(request) = json::from_slice_exactly::<IdsRequest>(request) {
            if self.leads() {
                node.send(&to, b"", &request.answer(&stream));
            }
            return;
        }
        if let Ok(request) = json::from_slice_exactly::<RecordsRequest>(request) {
            self.answer_records_request(&stream, &request).inspect(|it| node.send(&to, b"", it));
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
                SYNC => {
                    let Some(group) = self.group() else { return };
                    group.spawn_task(async move { replica.feed(&request, &to).await });
                }
                _ => {}
            }
        }
    }
}
