//! What this server knows of the meta group's table. Only the `meta` room changes it.

use super::assignment::{ConsumerAssignment, StreamAssignment};
use super::lifecycle::Lifecycle;
use super::table::{Change, Table};
use crate::base::limits::{PROPOSAL_COST, UNAPPLIED_BYTES_MAX};
use crate::base::sorted::{SortedMap, SortedSet};
use std::collections::VecDeque;
use std::sync::Arc;

/// How many of the latest changes are remembered with their requests.
const REQUESTS_KEPT: usize = 4096;

/// The table, and what the leader has proposed for it.
#[derive(Debug, Default)]
pub struct MetaState {
    pub table: Arc<Table>,
    /// Only on the leader.
    pub proposed: Option<Proposed>,
    pub lifecycle: Lifecycle,
    /// The last entry that the table includes.
    pub applied: u64,
    /// Where the latest leader's log ended when this server first heard it, until that is applied.
    pub leader_at: Option<u64>,
    /// The times of creation of the streams that the log or its tables have had before the confirmed table.
    pub earlier: SortedSet<i64>,
    /// The log was empty at the start, so it says nothing about the streams in the store.
    pub is_blank: bool,
    /// This server has run on the store before, and may have lost writes. A power cut may then have
    /// taken the identities of folders.
    pub may_lack_identities: bool,
    /// The last entry that removed this server came while it was live.
    pub is_removal_new: bool,
    /// Streams that replayed entries deleted, with their accounts.
    pub deleted: SortedSet<(String, String)>,
    /// Hashes of the ids of the requests that the latest entries have carried out.
    requests: VecDeque<u64>,
}

/// The table as it will be when all proposals are committed.
#[derive(Debug)]
pub struct Proposed {
    pub term: u64,
    pub table: Table,
    pub own: Unapplied,
}

/// The leader's own proposals that it has yet to apply.
#[derive(Debug, Default)]
pub struct Unapplied {
    /// The account and cost of each, by index.
    entries: SortedMap<u64, (String, usize)>,
    /// The sum of the costs, by account.
    bytes: SortedMap<String, usize>,
}

impl Unapplied {
    /// Adds an entry of `len` bytes.
    pub fn insert(&mut self, index: u64, account: &str, len: usize) {
        let cost = len.max(PROPOSAL_COST);
        self.entries.insert(index, (account.to_owned(), cost));
        *self.bytes.entry(account.to_owned()).or_default() += cost;
    }

    /// Removes an entry; returns whether it is one of these.
    pub fn remove(&mut self, index: u64) -> bool {
        let Some((account, cost)) = self.entries.remove(&index) else { return false };
        match self.bytes.get_mut(&account) {
            Some(bytes) if *bytes > cost => *bytes -= cost,
            _ => _ = self.bytes.remove(&account),
        }
        true
    }

    /// Whether the account's next change has to wait.
    pub fn is_full(&self, account: &str) -> bool {
        self.bytes.get(account).is_some_and(|bytes| *bytes >= UNAPPLIED_BYTES_MAX)
    }
}

impl MetaState {
    /// Begins with a log whose last change is at `index`.
    pub fn begin(&mut self, index: u64, may_have_lost_entries: bool) {
        self.is_blank = index == 0;
        if !self.is_blank && !may_have_lost_entries {
            self.lifecycle.enter(Lifecycle::Replaying { until: index });
        }
    }

    /// Whether the table has caught up with a leader's since this process started.
    pub fn is_confirmed(&self) -> bool {
        self.leader_at.is_some_and(|last| self.applied >= last)
    }

    /// Takes the table of a snapshot.
    pub fn restore(&mut self, table: Table) {
        if !self.is_confirmed() {
            self.earlier.extend(self.table.all().map(|one| one.stream.created.unix_ns()));
        }
        self.table = Arc::new(table);
    }

    /// Notes a deletion that may concern a stream which this process has not opened.
    pub fn note_deleted(&mut self, gone: &StreamAssignment) {
        if self.lifecycle != Lifecycle::Live || !self.is_confirmed() {
            self.deleted.insert((gone.account().to_owned(), gone.config.name.clone()));
            self.earlier.insert(gone.created.unix_ns());
        }
    }

    /// Notes that an entry has carried out the request whose id has this hash.
    pub fn note_request(&mut self, hash: u64) {
        if self.requests.len() == REQUESTS_KEPT {
            self.requests.pop_front();
        }
        self.requests.push_back(hash);
    }

    /// Whether one of the latest entries has carried out this request.
    pub fn has_request(&self, hash: u64) -> bool {
        self.requests.contains(&hash)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_waits_for_its_own_proposals_only() {
        let mut own = Unapplied::default();
        own.insert(1, "A", UNAPPLIED_BYTES_MAX - PROPOSAL_COST);
        own.insert(2, "A", 1);
        assert!(own.is_full("A") && !own.is_full("B"));
        assert!(own.remove(1) && !own.remove(1) && !own.is_full("A"));
        assert!(own.remove(2) && own.bytes.is_empty());
    }
}
