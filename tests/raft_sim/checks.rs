//! What must hold at every moment:
//!
//! - a term has one leader;
//! - at each index, everybody commits the same entry, whatever is lost or replaced meanwhile;
//! - owners that have applied the same index have the same state, through snapshots too;
//! - entries with the same index and term are equal;
//! - a read sees everything that was committed before it began.

use nats_server::raft::wire::AppendEntry;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

#[derive(Debug, Default)]
pub struct Checks {
    leaders: BTreeMap<u64, usize>,
    committed: BTreeMap<u64, u64>,
    states: BTreeMap<u64, u64>,
    entries: BTreeMap<(u64, u64), u64>,
}

/// The part of an entry that is the same everywhere.
fn content(entry: &AppendEntry) -> u64 {
    let mut hasher = DefaultHasher::new();
    entry.header.term.hash(&mut hasher);
    entry.header.prev_term.hash(&mut hasher);
    entry.entries().for_each(|entry| entry.data.hash(&mut hasher));
    hasher.finish()
}

impl Checks {
    pub fn leads(&mut self, term: u64, member: usize) {
        let leader = *self.leaders.entry(term).or_insert(member);
        assert_eq!(leader, member, "two leaders in term {term}");
    }

    pub fn stores(&mut self, entry: &AppendEntry) {
        let place = (entry.index(), entry.header.term);
        let known = *self.entries.entry(place).or_insert_with(|| content(entry));
        assert_eq!(known, content(entry), "two entries at {place:?}");
    }

    pub fn commits(&mut self, member: usize, entry: &AppendEntry) {
        let index = entry.index();
        let known = *self.committed.entry(index).or_insert_with(|| content(entry));
        assert_eq!(known, content(entry), "member {member} commits something else at {index}");
    }

    /// Notes the state of an owner after it has applied `index`.
    pub fn applies(&mut self, member: usize, index: u64, state: u64) {
        let known = *self.states.entry(index).or_insert(state);
        assert_eq!(known, state, "the owner of member {member} differs at {index}");
    }

    /// The last index that anybody has committed.
    pub fn last(&self) -> u64 {
        self.committed.keys().next_back().copied().unwrap_or(0)
    }
}
