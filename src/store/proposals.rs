//! Proposed removals. With subject delete markers on, a store does not remove expired messages
//! itself, but asks its owner, the stream, to do so. Go: `server/sdm.go`.

use crate::ds::expiries::Expiries;
use hashbrown::HashMap;
use std::collections::BTreeMap;

/// The owner is asked again if it has not removed a message after this time.
const RETRY_NS: i64 = 2_000_000_000;
/// The owner is asked for this many removals at a time, so that publishers get their turns in between.
const OPEN_MAX: usize = 4096;
/// It is asked for this many more in any case, since it may be unable to carry out the open ones.
const STEP_MIN: usize = 64;

/// Messages that the owner was asked to remove and that still exist.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    by_seq: BTreeMap<u64, Proposal>,
    /// When to ask again for each message.
    again: Expiries,
    /// The number of these messages by subject.
    subjects: HashMap<Box<[u8]>, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Proposal {
    last: bool,
    again_ns: i64,
}

impl Proposals {
    /// Proposes removing message `seq`, whose subject has `messages` messages. Returns `None` if it
    /// was proposed too recently; otherwise whether its removal, with the other proposed ones,
    /// empties the subject.
    pub(super) fn propose(
        &mut self,
        seq: u64,
        subject: &[u8],
        messages: u64,
        now_ns: i64,
    ) -> Option<bool> {
        let before = self.by_seq.get(&seq).copied();
        if before.is_some_and(|before| now_ns < before.again_ns) {
            return None;
        }
        let others = match (self.subjects.get_mut(subject), before) {
            (Some(proposed), Some(_)) => *proposed - 1,
            (Some(proposed), None) => {
                *proposed += 1;
                *proposed - 1
            }
            (None, _) => {
                self.subjects.insert(subject.into(), 1);
                0
            }
        };
        // A retry never promotes a message to last: another one may already carry the marker.
        let last = messages == others + 1 && before.is_none_or(|before| before.last);
        if let Some(before) = before {
            self.again.remove(seq, before.again_ns);
        }
        let again_ns = now_ns.saturating_add(RETRY_NS);
        self.again.add(seq, again_ns);
        self.by_seq.insert(seq, Proposal { last, again_ns });
        Some(last)
    }

    /// How many further messages may be proposed in one step.
    pub(super) fn room(&self) -> usize {
        OPEN_MAX.saturating_sub(self.by_seq.len()).max(STEP_MIN)
    }

    /// Forgets the request for message `seq`.
    pub(super) fn remove(&mut self, seq: u64, subject: &[u8]) {
        let Some(before) = self.by_seq.remove(&seq) else { return };
        self.again.remove(seq, before.again_ns);
        if let Some(proposed) = self.subjects.get_mut(subject) {
            *proposed -= 1;
            if *proposed == 0 {
                self.subjects.remove(subject);
            }
        }
    }

    /// All messages that the owner was asked to remove.
    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        self.by_seq.keys().copied()
    }

    /// The messages to ask for again in one step.
    pub(super) fn due(&self, now_ns: i64) -> impl Iterator<Item = u64> {
        self.again.due(now_ns).map(|(seq, _)| seq).take(OPEN_MAX)
    }

    /// When to ask again, if there is any message.
    pub(super) fn next(&self) -> Option<i64> {
        self.again.next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_one_is_the_one_after_which_nothing_stays() {
        let mut proposals = Proposals::default();
        assert_eq!(proposals.propose(1, b"a", 3, 0), Some(false));
        assert_eq!(proposals.propose(2, b"a", 3, 0), Some(false));
        assert_eq!(proposals.propose(4, b"b", 1, 0), Some(true));
        assert_eq!(proposals.propose(3, b"a", 3, 1), Some(true));
        // The owner has not removed the message.
        assert_eq!(proposals.propose(3, b"a", 3, RETRY_NS), None);
        assert_eq!(proposals.next(), Some(RETRY_NS));
        assert!(proposals.due(RETRY_NS).eq([1, 2, 4]));
        assert_eq!(proposals.propose(3, b"a", 3, 1 + RETRY_NS), Some(true));
        // Another message arrived and is removed, too. The marker would belong to that one.
        assert_eq!(proposals.propose(3, b"a", 4, 1 + 2 * RETRY_NS), Some(false));
        assert_eq!(proposals.propose(3, b"a", 3, 1 + 3 * RETRY_NS), Some(false));
        for (seq, subject) in [(1, b"a"), (2, b"a"), (3, b"a"), (4, b"b"), (4, b"b")] {
            proposals.remove(seq, subject);
        }
        assert_eq!((proposals.next(), proposals.subjects.len()), (None, 0));
    }
}
