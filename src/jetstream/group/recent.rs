//! Caches the entries that the owner has not seen yet, to avoid reading them back from the log.

use crate::raft::core::Action;
use crate::raft::wire::AppendEntry;
use std::collections::VecDeque;

/// The cache's size limit. Older entries are read from the log.
const BYTES_MAX: usize = 8 << 20;

/// The last entries of the log.
#[derive(Debug, Default)]
pub struct EntryCache {
    entries: VecDeque<AppendEntry>,
    bytes: usize,
}

impl EntryCache {
    /// Makes the change that an action makes to the log.
    pub fn apply(&mut self, action: &Action) {
        match action {
            Action::Append(entry) => self.push(entry.clone()),
            Action::Truncate { last } => self.truncate(*last),
            Action::SaveSnapshot { snapshot, keeps_rest: true } => self.forget(snapshot.index),
            Action::SaveSnapshot { keeps_rest: false, .. } => *self = Self::default(),
            _ => {}
        }
    }

    /// Adds the next entry.
    fn push(&mut self, entry: AppendEntry) {
        self.bytes += entry.bytes().len();
        self.entries.push_back(entry);
        self.shrink_to(BYTES_MAX);
    }

    /// The size of the entries.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops the oldest entries beyond `bytes`, but not the last one.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes && self.entries.len() > 1 {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some(first) = self.entries.pop_front() {
            self.bytes -= first.bytes().len();
        }
    }

    /// The entry at an index, if it is here.
    pub fn get(&self, index: u64) -> Option<&AppendEntry> {
        let first = self.entries.front()?.index();
        self.entries.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    /// Forgets entries up to an index.
    pub fn forget(&mut self, index: u64) {
        while self.entries.front().is_some_and(|entry| entry.index() <= index) {
            self.drop_first();
        }
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
    }

    /// Removes entries after an index, which are not in the log any more.
    fn truncate(&mut self, last: u64) {
        while let Some(entry) = self.entries.pop_back_if(|entry| entry.index() > last) {
            self.bytes -= entry.bytes().len();
        }
    }
}
