//! What this server knows of the meta group's table. Only the `meta` room changes it.

use super::assignment::{ConsumerAssignment, StreamAssignment};
use super::lifecycle::Lifecycle;
use super::table::{Change, Table};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The table, and what the leader has proposed for it.
#[derive(Debug, Default)]
pub struct MetaState {
    pub table: Arc<Table>,
    /// Only on the leader.
    pub proposed: Option<Proposed>,
    pub lifecycle: Lifecycle,
    /// The last entry that the table includes.
    pub applied: u64,
    /// The log was empty at the start, so it says nothing about the streams in the store.
    pub is_blank: bool,
    /// The last entry that removed this server came while it was live.
    pub is_removal_new: bool,
    /// Streams that replayed entries deleted, with their accounts.
    pub deleted: BTreeSet<(String, String)>,
}

/// The table as it will be when all proposals are committed.
#[derive(Debug)]
pub struct Proposed {
    pub term: u64,
    pub table: Table,
    /// Indexes of the leader's own proposals.
    pub own: BTreeSet<u64>,
}

impl MetaState {
    /// Begins with a log whose last change is at `index`.
    pub fn begin(&mut self, index: u64, is_doubtful: bool) {
        self.is_blank = index == 0;
        if !self.is_blank && !is_doubtful {
            self.lifecycle.enter(Lifecycle::Replaying { until: index });
        }
    }

    /// Whether the store may still hold an earlier stream of this name.
    pub fn may_be_stale(&self, account: &str, stream: &str) -> bool {
        self.is_blank || self.deleted.contains(&(account.to_owned(), stream.to_owned()))
    }
}

/// The assignments before a change.
#[derive(Clone, Debug, Default)]
pub struct Previous {
    /// The stream.
    pub stream: Option<Arc<StreamAssignment>>,
    /// The consumer, if the change is about one.
    pub consumer: Option<Arc<ConsumerAssignment>>,
}

impl Previous {
    /// What `table` has for the stream and consumer of a change.
    pub fn new(table: &Table, change: &Change) -> Self {
        let (account, name) = change.place();
        let Some(known) = table.get(account, name) else { return Self::default() };
        let consumer = match change {
            Change::Consumer(one) | Change::ConsumerGone(one) => known.consumers.get(&one.name),
            _ => None,
        };
        Self { stream: Some(known.stream.clone()), consumer: consumer.cloned() }
    }
}
