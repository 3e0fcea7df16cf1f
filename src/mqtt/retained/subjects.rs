//! The content of the index, and its size.

use crate::base::Mono;
use crate::base::cache::{Budget, Cached};
use crate::base::sorted::SortedMap;
use crate::ds::subject_tree::SubjectTree;
use crate::mqtt::api::Message;
use std::sync::Arc;
use std::time::Duration;

/// Bytes that an entry or a removal counts besides its subject. A stored message takes more.
const OVERHEAD: usize = 64;
/// A copy is used for this long, as upstream's is. Nothing tells the index of a purge.
const COPY_LIFE: Duration = Duration::from_secs(120);

/// What the index knows about a retained message.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) seq: u64,
    /// Bytes of its stored payload and properties.
    pub(crate) size: usize,
    /// The user who published it on this server.
    pub(super) source: Option<Arc<str>>,
    /// The message, and when it was loaded.
    pub(super) copy: Cached<(Arc<Message>, Mono)>,
}

impl Entry {
    /// The message, if it was loaded lately.
    pub(in crate::mqtt) fn cached(&self, now: Mono) -> Option<Arc<Message>> {
        self.copy.with(|(message, at)| (now.since(*at) < COPY_LIFE).then(|| message.clone()))?
    }
}

#[derive(Debug)]
pub(super) struct Subjects {
    entries: SubjectTree<Entry>,
    /// This server's delete markers, and messages that expire: the sequence, and when to remove it.
    removals: SortedMap<Vec<u8>, (u64, Mono)>,
    bytes: usize,
}

impl Subjects {
    pub(super) fn new() -> Self {
        Self { entries: SubjectTree::new(), removals: SortedMap::new(), bytes: 0 }
    }

    pub(super) fn entries(&self) -> &SubjectTree<Entry> {
        &self.entries
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Replaces all that is known of a subject, since the stream keeps one message for each.
    pub(super) fn set(
        &mut self,
        subject: &[u8],
        entry: Option<Entry>,
        removal: Option<(u64, Mono)>,
    ) {
        let new = usize::from(entry.is_some()) + usize::from(removal.is_some());
        let source_len = |entry: &Entry| entry.source.as_deref().map_or(0, str::len);
        self.bytes += entry.as_ref().map_or(0, source_len);
        let entry = match entry {
            Some(entry) => self.entries.insert(subject, entry),
            None => self.entries.remove(subject),
        };
        let removal = match removal {
            Some(removal) => self.removals.insert(subject.to_vec(), removal),
            None => self.removals.remove(subject),
        };
        let old = usize::from(entry.is_some()) + usize::from(removal.is_some());
        let size = OVERHEAD + subject.len();
        self.bytes = self.bytes + new * size - old * size - entry.as_ref().map_or(0, source_len);
    }

    /// Forgets a subject, unless it has a newer message.
    pub(super) fn remove(&mut self, subject: &[u8], seq: u64) {
        if self.entries.get(subject).is_some_and(|entry| entry.seq == seq) {
            self.set(subject, None, None);
        }
    }

    /// Caches a subject's message, unless the index has another one.
    pub(super) fn keep_copy(
        &mut self,
        subject: &[u8],
        (message, size): (Message, usize),
        now: Mono,
        budget: &Budget,
    ) {
        // Clients are charged the size in the index, and a mapping can forge a larger answer.
        let is_indexed = |entry: &&mut Entry| entry.seq == message.seq && entry.size >= size;
        if let Some(entry) = self.entries.get_mut(subject).filter(is_indexed) {
            let Message { subject, hdrs, data, .. } = &message;
            let bytes = size_of::<Message>() + subject.len() + hdrs.len() + data.len();
            entry.copy.put(budget, (Arc::new(message), now), bytes);
        }
    }

    pub(super) fn has_removals(&self) -> bool {
        !self.removals.is_empty()
    }

    /// Forgets the messages whose removal is due, and returns their sequences.
    pub(super) fn take_due(&mut self, now: Mono) -> Vec<u64> {
        let due = self
            .removals
            .iter()
            .inspect(|_| crate::base::long_step::count(1))
            .filter(|(_, (_, at))| *at <= now);
        let due: Vec<_> = due.map(|(subject, (seq, _))| (subject.clone(), *seq)).collect();
        due.iter().for_each(|(subject, _)| self.set(subject, None, None));
        due.into_iter().map(|(_, seq)| seq).collect()
    }
}
