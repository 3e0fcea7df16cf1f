//! Notices deliveries that a consumer has lost, as with its leader or a route, and those that are late.
//!
//! A consumer numbers its deliveries, so a later one shows the gap. From that one on, messages wait
//! until the connection has recalled the lost ones. A route that was cut may still bring those, after
//! the client has acked their repeats, here or on another server.

use super::{Body, Entry, Outbox};
use std::sync::Arc;

/// How far a consumer's deliveries have come, in its own sequence.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Followed {
    last: u64,
    /// A late delivery sets `last` back, as the first of a consumer that begins anew must.
    highest: u64,
    /// The last one that has neither come nor been recalled; 0 if there is none.
    lost: u64,
    /// The stream sequence up to which it had all acks at the last recall.
    ack_floor: u64,
    /// The deliveries up to this one, and up to this stream sequence, do not count.
    void: (u64, u64),
}

impl Outbox {
    /// Notes a consumer's delivery. Call it before [`Self::delivered`].
    pub(crate) fn follow(&mut self, consumer: &str, consumer_seq: u64) {
        let has_skipped = self.update(consumer, |followed| {
            let last = std::mem::replace(&mut followed.last, consumer_seq);
            followed.highest = followed.highest.max(consumer_seq);
            let has_skipped = consumer_seq > last.saturating_add(1);
            if has_skipped {
                followed.lost = consumer_seq - 1;
            }
            has_skipped
        });
        if has_skipped {
            let tables = self.tables.get_or_insert_default();
            tables.gap.get_or_insert(tables.next);
        }
    }

    /// Whether a delivery is void, or a late one of a message that the client has acked.
    #[inline]
    pub(crate) fn is_outdated(&self, consumer: &Arc<str>, consumer_seq: u64, seq: u64) -> bool {
        self.followed.get(&**consumer).is_some_and(|followed| {
            consumer_seq <= followed.void.0 && seq <= followed.void.1
                || consumer_seq <= followed.highest
                    && (seq <= followed.ack_floor || self.has_completed(&(consumer.clone(), seq)))
        })
    }

    /// Voids a consumer's deliveries so far, once for each connection, among which may be late ones that the client has completed on
    /// another server. A recall then brings those that are pending.
    pub(crate) fn void(&mut self, consumer: &str, consumer_seq: u64, stream_seq: u64) {
        if self.followed.get(consumer).is_some_and(|followed| followed.void.0 > 0) {
            return;
        }
        self.update(consumer, |followed| followed.void = (consumer_seq, stream_seq));
        let Some(tables) = &mut self.tables else { return };
        let is_void =
            |it: &Entry| it.key().is_some_and(|key| *key.0 == *consumer && key.1 <= stream_seq);
        for number in tables.numbers(is_void) {
            tables.unload(number);
        }
    }

    /// Removes such deliveries that came before their consumers' answers to a recall.
    pub(crate) fn drop_outdated(&mut self) {
        let Some(tables) = &mut self.tables else { return };
        let is_outdated = |entry: &Entry| {
            let Some((consumer, seq)) = entry.key() else { return false };
            !matches!(entry.body, Body::Absent | Body::Sent)
                && self.followed.get(&**consumer).is_some_and(|it| *seq <= it.ack_floor)
        };
        for number in tables.numbers(is_outdated) {
            tables.remove(number);
        }
    }

    /// Forgets a consumer whose deliveries have ended.
    pub(crate) fn unfollow(&mut self, consumer: &str) {
        self.followed.remove(consumer);
    }

    /// Whether messages wait behind lost ones.
    #[inline]
    pub(crate) fn has_gap(&self) -> bool {
        self.tables.as_ref().is_some_and(|tables| tables.gap.is_some())
    }

    /// The consumer sequence of the last delivery that this consumer has lost.
    pub(crate) fn lost(&self, consumer: &str) -> Option<u64> {
        self.followed.get(consumer).map(|followed| followed.lost).filter(|lost| *lost > 0)
    }

    /// Notes that a consumer repeats what it has delivered up to this consumer sequence.
    pub(crate) fn recalled(&mut self, consumer: &str, consumer_seq: u64, ack_floor: u64) {
        if consumer_seq > 0 {
            self.update(consumer, |followed| {
                (followed.last, followed.ack_floor) = (followed.last.max(consumer_seq), ack_floor);
                followed.highest = followed.last;
                if followed.lost <= consumer_seq {
                    followed.lost = 0;
                }
            });
        }
    }

    /// Ends a recall. Messages go on in the order of the stream, unless a new gap has opened.
    pub(crate) fn close_gap(&mut self) {
        self.expected = 0;
        let is_open = self.followed.values().any(|followed| followed.lost > 0);
        if let Some(tables) = self.tables.as_mut().filter(|_| !is_open)
            && let Some(gap) = tables.gap.take()
        {
            tables.sort_from(gap);
        }
    }

    fn update<T>(&mut self, consumer: &str, change: impl FnOnce(&mut Followed) -> T) -> T {
        if let Some(followed) = self.followed.get_mut(consumer) {
            return change(followed);
        }
        let mut followed = Followed::default();
        let result = change(&mut followed);
        self.followed.insert(consumer.into(), followed);
        result
    }
}
