//! Ways to watch and imitate what the servers of a cluster tell each other.

use super::cluster::{Cluster, ELECTION, name};
use super::js::Js;
use crate::kit::patience;
use async_nats::Subscriber;
use futures_util::{FutureExt, StreamExt};
use nats_server::raft::wire::{AppendEntry, EntryKind, PeerId};
use serde_json::Value;
use std::collections::VecDeque;

/// The first bytes of entries.
pub(crate) const ASSIGN_STREAM: u8 = 0;
pub(crate) const ASSIGN_CONSUMER: u8 = 1;
pub(crate) const MESSAGE: u8 = 4;
pub(crate) const UPDATE_STREAM: u8 = 11;

/// The elements of an array that may be missing.
pub(crate) fn list(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// What Raft groups call server number `at`.
pub(crate) fn peer(at: usize) -> String {
    PeerId::of_server(&name(at)).to_string()
}

/// The numbers of the servers in a list of peers, sorted.
pub(crate) fn servers_in(peers: &Value) -> Vec<usize> {
    (0..16).filter(|at| list(peers).any(|one| *one == peer(*at))).collect()
}

/// Subscribes, and returns when the client's server has the subscription.
pub(crate) async fn listen(js: &Js, subject: &str) -> Subscriber {
    let (sub, inbox) = (js.subscribe(subject).await, js.client.new_inbox());
    let mut echo = js.subscribe(&inbox).await;
    js.client.publish(inbox, "".into()).await.unwrap();
    super::js::next(&mut echo).await;
    sub
}

/// Sends a request whose answer comes later, if at all.
pub(crate) async fn send(js: &Js, subject: &str, request: &Value) -> Subscriber {
    let inbox = js.client.new_inbox();
    let answers = js.subscribe(&inbox).await;
    let payload = request.to_string().into();
    js.client.publish_with_reply(subject.to_owned(), inbox, payload).await.unwrap();
    answers
}

/// Proposes an entry to the leader of a group, as another member would.
pub(crate) async fn propose(sys: &Js, group: &str, op: u8, data: &[u8]) {
    sys.client.publish(format!("$NRG.P.{group}"), [&[op], data].concat().into()).await.unwrap();
    sys.client.flush().await.unwrap();
}

/// The entries that the leader of a group sends.
pub(crate) struct Entries {
    sub: Subscriber,
    unread: VecDeque<Vec<u8>>,
}

impl Entries {
    /// `sys` is a client of the leader's server, or else the first entries may be missed.
    pub(crate) async fn of(sys: &Js, group: &str) -> Self {
        Self { sub: listen(sys, &format!("$NRG.AE.{group}")).await, unread: VecDeque::new() }
    }

    fn take_in(&mut self, message: async_nats::Message) {
        let sent = AppendEntry::decode(message.payload).expect("an append entry");
        let entries = sent.entries().filter(|entry| entry.kind == EntryKind::Normal);
        self.unread.extend(entries.map(|entry| entry.data.to_vec()));
    }

    pub(crate) async fn next(&mut self) -> Vec<u8> {
        let end = tokio::time::Instant::now() + patience(ELECTION);
        loop {
            if let Some(entry) = self.unread.pop_front() {
                return entry;
            }
            let message = tokio::time::timeout_at(end, self.sub.next()).await;
            self.take_in(message.expect("the leader sends an entry").unwrap());
        }
    }

    /// The next assignment of a stream or consumer that `fits`.
    pub(crate) async fn assignment(&mut self, fits: impl Fn(&Value) -> bool) -> Value {
        loop {
            if let Some(found) = assignment_in(&self.next().await).filter(&fits) {
                return found;
            }
        }
    }

    /// The assignments that have arrived and were not read yet.
    pub(crate) fn assignments_so_far(&mut self) -> Vec<Value> {
        while let Some(Some(message)) = tokio::task::unconstrained(self.sub.next()).now_or_never() {
            self.take_in(message);
        }
        self.unread.drain(..).filter_map(|entry| assignment_in(&entry)).collect()
    }
}

fn assignment_in(entry: &[u8]) -> Option<Value> {
    let (op, json) = entry.split_first()?;
    let assigns = [ASSIGN_STREAM, ASSIGN_CONSUMER, UPDATE_STREAM].contains(op);
    assigns.then(|| serde_json::from_slice(json).expect("an assignment in JSON"))
}

/// A message as logs and catch-ups carry it, behind [`MESSAGE`]. Without a subject, it skips its sequence.
pub(crate) fn encoded_message(seq: u64, subject: &str) -> Vec<u8> {
    let time = if subject.is_empty() { 0 } else { jiff::Timestamp::now().as_nanosecond() as i64 };
    let length = u16::try_from(subject.len()).unwrap().to_le_bytes();
    // No reply, headers, payload or flags follow.
    [&seq.to_le_bytes()[..], &time.to_le_bytes(), &length, subject.as_bytes(), &[0; 9]].concat()
}

/// What a server itself has of a consumer; null if it has nothing.
pub(crate) async fn consumer_copy(cluster: &Cluster, at: usize, stream: &str, name: &str) -> Value {
    let copy = cluster.copy(at, stream).await;
    list(&copy["consumer_detail"]).find(|one| one["name"] == name).cloned().unwrap_or_default()
}

/// The stream sequences up to which a consumer has delivered, and has acknowledgements.
pub(crate) fn position(info: &Value) -> [u64; 2] {
    ["delivered", "ack_floor"].map(|field| info[field]["stream_seq"].as_u64().unwrap_or(u64::MAX))
}

/// Replaces the folder `to` by a copy of `from`.
pub(crate) fn copy_folder(from: &std::path::Path, to: &std::path::Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &to.join(entry.file_name()));
        } else if let Ok(bytes) = std::fs::read(entry.path()) {
            // A running server may have renamed a temporary file meanwhile.
            std::fs::write(to.join(entry.file_name()), bytes).unwrap();
        }
    }
}
