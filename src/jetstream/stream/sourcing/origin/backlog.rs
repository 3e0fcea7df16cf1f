//! Deliveries of an origin that wait for a later turn of their stream.

use crate::jetstream::stream::ingest::{Incoming, QueueLimits, Queued};
use std::ops::Range;

/// The most messages that one turn prepares; it may store far fewer.
const PART_MAX: usize = 1024;

/// Deliveries and control messages, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The oldest messages, and how many of them are handled.
    first: Option<(Queued, usize)>,
    later: Queued,
}

impl Backlog {
    /// Adds messages as far as they fit. The gap that the others leave has them requested again.
    pub fn add<'a>(&mut self, messages: impl Iterator<Item = Incoming<'a>>, limits: &QueueLimits) {
        self.later.add(messages, limits);
    }

    /// Takes out the oldest messages, with the numbers of those to handle next.
    pub fn take(&mut self) -> Option<(Queued, Range<usize>)> {
        let (first, next) =
            self.first.take().unwrap_or_else(|| (std::mem::take(&mut self.later), 0));
        let part = next..first.len().min(next + PART_MAX);
        (!part.is_empty()).then_some((first, part))
    }

    /// Puts back what [`Backlog::take`] returned, of which the messages before `next` are handled.
    pub fn put_back(&mut self, first: Queued, next: usize) {
        self.first = (next < first.len()).then_some((first, next));
    }
}
