//! What a run leaves behind: a hash of all its events, its log, and counts of what it reached.

use super::{Host, World};
use crate::base::sorted::{SortedMap, SortedSet};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// A line that a process wrote to standard error, or a note of the test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// The world's time.
    pub at: Duration,
    /// The name of the host, or of whoever wrote the note.
    pub source: String,
    /// The line without its end.
    pub text: String,
}

impl fmt::Display for LogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:11.6} {:7} {}", self.at.as_secs_f64(), self.source, self.text)
    }
}

/// A run so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Covers every poll, network write, disk write and log line, each with its time.
    pub hash: u64,
    /// How many events that were.
    pub events: u64,
    /// How often each point of `buggify`, and each name given to [`World::count`], was reached.
    pub counts: SortedMap<&'static str, u64>,
    /// The files and folders that were synced by a task that reads a connection.
    pub synced_on_connections: SortedSet<PathBuf>,
}

#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) summary: Summary,
    log: Vec<LogLine>,
}

impl World {
    /// Adds an event to the hash.
    pub(super) fn event(&self, host: &Host, what: &'static str, number: u64, bytes: &[u8]) {
        const PRIME: u64 = 0x9e37_79b9_7f4a_7c15;
        let (now, sum) = (self.now_ns(), if bytes.is_empty() { 0 } else { crc32c::crc32c(bytes) });
        if self.0.settings.prints_events {
            println!("{now} {} {what} {number} {}", host.name(), bytes.escape_ascii());
        }
        let summary = &mut self.0.record.lock().summary;
        let mix = |hash: u64, word: u64| (hash.rotate_left(23) ^ word).wrapping_mul(PRIME);
        let place = u64::from(sum) << 32 | host.index() as u64;
        summary.hash = mix(mix(mix(summary.hash, now), place), number);
        summary.events += 1;
    }

    /// Adds a line to the log.
    pub fn note(&self, source: &str, text: impl fmt::Display) {
        let line = LogLine { at: self.now(), source: source.to_owned(), text: text.to_string() };
        if self.0.settings.prints_log {
            println!("{line}");
        }
        self.0.record.lock().log.push(line);
    }

    /// Counts that the run has reached something.
    pub fn count(&self, name: &'static str) {
        *self.0.record.lock().summary.counts.entry(name).or_default() += 1;
    }

    /// The lines of all hosts and the notes, in the order of time.
    pub fn log(&self) -> Vec<LogLine> {
        self.0.record.lock().log.clone()
    }

    /// The lines of [`World::log`] after the first `count`.
    pub fn log_after(&self, count: usize) -> Vec<LogLine> {
        self.0.record.lock().log[count..].to_vec()
    }

    /// The run so far.
    pub fn summary(&self) -> Summary {
        self.0.record.lock().summary.clone()
    }
}
