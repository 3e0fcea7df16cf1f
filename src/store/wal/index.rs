//! Where the live records are. Writing and recovery apply the same operations in the same order.

use super::record::{HEADER_LEN, Kind, Operation, Position};
use super::{Extent, LogId};
use crate::base::sorted::SortedMap;
use std::collections::BTreeMap;

/// The place of a record, and the length of its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub segment: u32,
    pub offset: u64,
    pub len: u32,
}

impl Location {
    /// The bytes of the whole record.
    pub fn size(&self) -> u64 {
        HEADER_LEN as u64 + u64::from(self.len)
    }

    pub fn position(&self) -> Position {
        Position { segment: self.segment, offset: self.offset }
    }
}

/// The entries and values of a segment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Bytes of those that still count.
    pub live: u64,
    /// Whether any was replaced or removed.
    pub has_dead: bool,
}

#[derive(Debug, Default)]
struct Log {
    entries: SortedMap<u64, Location>,
    values: SortedMap<u64, Location>,
}

/// The live records of all logs.
#[derive(Debug, Default)]
pub struct Index {
    logs: BTreeMap<LogId, Log>,
    usage: BTreeMap<u32, Usage>,
}

impl Index {
    pub fn apply(&mut self, operation: Operation, at: Location) {
        let Operation { kind, log: id, number } = operation;
        let log = if matches!(kind, Kind::Entry | Kind::Value) {
            self.usage.entry(at.segment).or_default().live += at.size();
            Some(self.logs.entry(id).or_default())
        } else {
            self.logs.get_mut(&id)
        };
        let Some(log) = log else { return };
        let mut free = |at: Location| {
            let usage = self.usage.get_mut(&at.segment).expect("a live record has its segment");
            (usage.live, usage.has_dead) = (usage.live - at.size(), true);
        };
        match kind {
            Kind::Entry => log.entries.insert(number, at).into_iter().for_each(free),
            Kind::Value => log.values.insert(number, at).into_iter().for_each(free),
            Kind::Truncate | Kind::Trim => {
                let goes =
                    &mut |index: &u64, _: &mut _| (*index > number) == (kind == Kind::Truncate);
                log.entries.remove_if(goes).into_iter().for_each(|(_, at)| free(at));
            }
            Kind::Delete => {
                log.entries.values().chain(log.values.values()).for_each(|at| free(*at));
                self.logs.remove(&id);
            }
            Kind::Begin | Kind::End | Kind::Mark | Kind::Tail => {}
        }
    }

    /// Notes that a segment has dead bytes that no record accounts for.
    pub fn note_dead(&mut self, segment: u32) {
        self.usage.entry(segment).or_default().has_dead = true;
    }

    pub fn logs(&self) -> Vec<LogId> {
        self.logs.keys().copied().collect()
    }

    pub fn has(&self, log: LogId) -> bool {
        self.logs.contains_key(&log)
    }

    /// The live record of an entry or a value.
    pub fn find(&self, operation: Operation) -> Option<Location> {
        let log = self.logs.get(&operation.log)?;
        let records = if operation.kind == Kind::Entry { &log.entries } else { &log.values };
        records.get(&operation.number).copied()
    }

    pub fn extent(&self, log: LogId) -> Option<Extent> {
        let entries = &self.logs.get(&log)?.entries;
        let (first, last) = (*entries.keys().next()?, *entries.keys().next_back()?);
        Some(Extent { first, last, bytes: entries.values().map(Location::size).sum() })
    }

    /// Adds a log's live records in the segments up to `last` to `found`.
    pub fn collect(&self, id: LogId, last: u32, found: &mut Vec<(Location, Operation)>) {
        let Some(log) = self.logs.get(&id) else { return };
        for (kind, records) in [(Kind::Value, &log.values), (Kind::Entry, &log.entries)] {
            let old = records.iter().filter(|(_, at)| at.segment <= last);
            found.extend(
                old.map(|(number, at)| (*at, Operation { kind, log: id, number: *number })),
            );
        }
    }

    pub fn usage(&self, segment: u32) -> Usage {
        self.usage.get(&segment).copied().unwrap_or_default()
    }

    /// Bytes of all live records.
    pub fn live(&self) -> u64 {
        self.usage.values().map(|usage| usage.live).sum()
    }

    /// Forgets a segment whose file is about to be removed.
    pub fn retire(&mut self, segment: u32) {
        let live = self.usage.remove(&segment).map_or(0, |usage| usage.live);
        assert_eq!(live, 0, "a retired segment has no live record");
    }
}
