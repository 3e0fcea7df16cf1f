//! `/ipqueuesz`: the lengths of internal queues, under the names of upstream's corresponding ones.

use super::Monitor;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::json::is_zero;
use crate::base::sorted::SortedMap;
use crate::jetstream::JetStream;
use serde::Serialize;
use std::sync::Weak;

/// The length of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueLength {
    /// Items that wait.
    pub pending: usize,
    /// Items that were taken and are not finished, if the queue counts them.
    #[serde(skip_serializing_if = "is_zero")]
    pub in_progress: usize,
}

/// The queues of the system account, whose module this one may not import.
pub trait SystemQueues: Send + Sync {
    /// Each queue's name and length.
    fn lengths(&self) -> Vec<(&'static str, QueueLength)>;
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    let (all, filter) = (query.bool("all")?, query.text("queues"));
    let mut queues = monitor.jetstream().as_deref().map(of_jetstream).unwrap_or_default();
    if let Some(system) = monitor.system.get().and_then(Weak::upgrade) {
        queues.extend(system.lengths().into_iter().map(|(name, length)| (name.to_owned(), length)));
    }
    queues
        .retain(|name, length| name.contains(filter) && (all || *length != QueueLength::default()));
    monitor.reply(&queues)
}

fn of_jetstream(jetstream: &JetStream) -> SortedMap<String, QueueLength> {
    let mut queues = SortedMap::new();
    let mut add = |name: String, pending: usize| {
        queues.insert(name, QueueLength { pending, in_progress: 0 });
    };
    // Each account has its own API queues; upstream's names stand for their sums.
    let (mut changes, mut infos) = (0, 0);
    for account in jetstream.accounts() {
        let waiting = account.requests.waiting();
        changes += waiting.0;
        infos += waiting.1;
        for stream in account.streams() {
            let name = format!("[ACC:{}] stream '{}' messages", account.account.name, stream.name);
            add(name, stream.queued_messages());
        }
    }
    add("JetStream API queue".to_owned(), changes);
    add("JetStream API info queue".to_owned(), infos);
    if let Some(cluster) = jetstream.cluster() {
        for group in cluster.node.groups.all() {
            let name = format!("[ACC:{}] RAFT '{}' committedEntry", group.account, group.name);
            add(name, group.queued_entries());
        }
    }
    queues
}
