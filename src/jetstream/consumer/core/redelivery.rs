//! Ack wait, backoff and redelivery.

use super::{Core, Event, Outlet, Source, Update};
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use crate::model::AckPolicy;
use crate::store::stream::StoreError;

/// Deadlines within this time are handled together.
const SLACK: i64 = 1_000_000;
/// Each check looks at all pending messages, so with many it is this much for each of them.
const SLACK_EACH: i64 = 200;
/// A longer queue of redeliveries keeps outdated entries, which are skipped when their turn comes.
const SHORT_QUEUE: usize = 1024;

impl Core {
    fn slack(&self) -> i64 {
        SLACK.max(self.pending.len() as i64 * SLACK_EACH)
    }

    /// This message's ack wait, from `backoff` if there is one.
    pub(super) fn ack_wait(&self, seq: u64) -> i64 {
        let backoff = &self.config.backoff;
        let Some(last) = backoff.len().checked_sub(1) else { return self.config.ack_wait.0 };
        let again = self.redelivered.get(&seq).copied().unwrap_or(0);
        backoff[usize::try_from(again).unwrap_or(last).min(last)].0
    }

    /// Schedules [`Core::expire`] for no later than the end of this message's ack wait.
    pub(super) fn watch_acks(&mut self, seq: u64, now: i64) {
        let wait = self.ack_wait(seq);
        if wait > 0 && self.config.ack_policy != AckPolicy::FlowControl {
            let time = self.pending.get(seq).map_or(now, |entry| entry.time);
            let at = time.saturating_add(wait).saturating_add(self.slack());
            self.check_at = Some(self.check_at.map_or(at, |other| other.min(at)));
        }
    }

    /// Queues the messages whose acknowledgement did not come in time.
    pub(super) fn expire(&mut self, now: i64, out: &mut dyn Outlet) {
        if self.check_at.is_none_or(|at| at > now) {
            return;
        }
        long_step::count(self.pending.len());
        let (mut late, mut next) = (Vec::new(), None::<i64>);
        for entry in self.pending.iter().filter(|entry| entry.awaits_ack()) {
            let wait = self.ack_wait(entry.seq);
            let at = entry.time.saturating_add(wait);
            if wait <= 0 {
                continue;
            }
            if at <= now {
                late.push(entry.seq);
            } else {
                next = Some(next.map_or(at, |next| next.min(at)));
            }
        }
        self.check_at = next.map(|at| at.saturating_add(self.slack()));
        late.into_iter().for_each(|seq| self.queue_failed(seq, out));
    }

    /// Queues a message that was not acknowledged. One that has reached `max_deliver` is given up when its turn
    /// comes, so an update can raise the limit until then. Dead letters and keys must not wait for a pull, and
    /// as with upstream, neither does a limit of one delivery.
    pub(super) fn queue_failed(&mut self, seq: u64, out: &mut dyn Outlet) {
        let is_prompt = self.has_extensions() || self.config.max_deliver == 1;
        if !(is_prompt && self.exhausted(seq, out)) {
            self.queue(seq);
        }
    }

    /// Queues a message for redelivery.
    pub(super) fn queue(&mut self, seq: u64) {
        if let Some(entry) = self.pending.get_mut(seq).filter(|entry| entry.awaits_ack()) {
            entry.queued = true;
            self.again.push_back(seq);
        }
        if self.again.len() > SHORT_QUEUE + 2 * self.pending.len() {
            let mut seen = SortedSet::new();
            let is_queued = |seq: u64| self.pending.get(seq).is_some_and(|entry| entry.queued);
            self.again.retain(|seq| is_queued(*seq) && seen.insert(*seq));
        }
    }

    /// Queues a message whose last delivery has reached no client. The next one takes its number.
    pub(super) fn queue_untaken(&mut self, seq: u64) {
        self.pending.get_mut(seq).into_iter().for_each(|entry| entry.is_untaken = true);
        self.queue(seq);
    }

    /// Takes a message that is no longer marked as queued out of the queue, if that is cheap.
    pub(super) fn unqueue(&mut self, seq: u64) {
        if self.again.len() <= SHORT_QUEUE {
            long_step::count(self.again.len());
            self.again.retain(|queued| *queued != seq);
        }
    }

    /// Queues all pending messages for redelivery.
    pub(super) fn requeue_all(&mut self) {
        let seqs: Vec<u64> = self.pending.iter().map(|entry| entry.seq).collect();
        seqs.into_iter().for_each(|seq| self.queue(seq));
    }

    /// How often a message was delivered. The stored count of an exhausted one may be one too high.
    pub(super) fn deliveries(&self, seq: u64) -> u64 {
        let counted = self.redelivered.get(&seq).copied().unwrap_or(0).saturating_add(1);
        match (self.pending.get(seq), u64::try_from(self.config.max_deliver)) {
            (Some(entry), _) => counted - u64::from(entry.is_untaken),
            (None, Ok(most @ 1..)) => counted.min(most),
            _ => counted,
        }
    }

    /// Whether a message has reached `max_deliver`.
    pub(super) fn is_exhausted(&self, seq: u64) -> bool {
        u64::try_from(self.config.max_deliver)
            .is_ok_and(|most| (1..=self.deliveries(seq)).contains(&most))
    }

    /// Gives up on a message that has reached `max_deliver`. Returns whether it has.
    pub(super) fn exhausted(&mut self, seq: u64, out: &mut dyn Outlet) -> bool {
        if !self.is_exhausted(seq) {
            return false;
        }
        out.event(Event::MaxDeliveries { seq, deliveries: self.deliveries(seq) });
        match self.exhaust_with_letter(seq) {
            true => self.record_held(seq),
            false => self.drop_exhausted(seq),
        }
        true
    }

    /// Ends the wait for a message that has reached `max_deliver`.
    pub(super) fn drop_exhausted(&mut self, seq: u64) {
        let (deliveries, most) = (self.deliveries(seq), self.config.max_deliver.unsigned_abs());
        let (consumer_seq, time) = (self.delivered.consumer_seq, self.last_used);
        // A count above `max_deliver` tells the replicas that the message is exhausted.
        self.record_update(Update::Delivered { consumer_seq, seq, deliveries: most + 1, time });
        // The message is not acked, so the ack floor moves only with a later ack.
        if let Some(entry) = self.pending.remove(seq) {
            self.free_key(&entry);
        }
        // The entry makes an interest or work queue stream keep the message.
        self.redelivered.insert(seq, deliveries.max(2) - 1);
        self.changed = true;
    }

    /// Reads the next message that is to be delivered again.
    pub(super) fn next_redelivery(
        &mut self,
        source: &mut Source<'_>,
        out: &mut dyn Outlet,
    ) -> Option<u64> {
        loop {
            let seq = *self.again.front()?;
            if self.pending.get(seq).is_some_and(|entry| entry.queued) && !self.holds_back(seq) {
                if self.is_exhausted(seq) {
                    self.again.pop_front();
                    self.exhausted(seq, out);
                    continue;
                }
                match source.store.load(seq, source.message) {
                    Ok(()) => return Some(seq),
                    // This replica of the stream lags, or is being repaired.
                    Err(error) if seq > source.store.last_seq() || out.repairs(&error) => {
                        return None;
                    }
                    Err(StoreError::NotFound | StoreError::Eof) => self.forget_removed(seq, out),
                    Err(error) => {
                        out.event(Event::Unreadable { error: &error });
                        self.take_pending(seq);
                    }
                }
            }
            self.again.pop_front();
        }
    }
}
