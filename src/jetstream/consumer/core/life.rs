//! A consumer's start position, its saved state, and its inactivity threshold.

use super::push::Push;
use super::{Core, Filters, Held, Names, Outlet, Source, StopReason, Update};
use crate::base::lazy_box::LazyBox;
use crate::model::{
    AckPolicy, ConsumerConfig, ConsumerState, DeliverPolicy, Pending, ReplayPolicy, SequencePair,
};
use crate::store::stream::{Filter, StoreError};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The result of the inactivity check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inactivity {
    /// The consumer is not abandoned yet; check again at this time.
    Until(i64),
    /// The consumer has been inactive for too long.
    Over,
}

impl Core {
    /// A consumer that has delivered nothing and begins at the first message.
    pub fn new(config: Arc<ConsumerConfig>, names: Names, now: i64) -> Self {
        let push = (!config.deliver_subject.is_empty())
            .then(|| Box::new(Push::new(config.idle_heartbeat.0, config.flow_control)));
        let mut core = Self {
            names,
            filters: Filters::new(&config),
            next: 1,
            first: LazyBox::default(),
            delivered: SequencePair::default(),
            floor: SequencePair::default(),
            pending: super::Pending::default(),
            redelivered: super::Redelivered::default(),
            again: VecDeque::new(),
            check_at: None,
            lag: super::Lag::default(),
            requests: LazyBox::default(),
            passed: 0,
            pin: None,
            push,
            pace: None,
            letters: None,
            keys: None,
            threshold: 0,
            last_used: now,
            last_delivery: None,
            last_ack: None,
            rest: StopReason::Idle,
            changed: false,
            reports_done: false,
            is_in_queue: false,
            room: super::Room::Ample,
            done: Vec::new(),
            updates: None,
            config,
        };
        core.configure_extensions();
        core
    }

    /// Sets whether finished messages are reported to the stream, for its retention.
    pub fn report_done(&mut self, enabled: bool) {
        self.reports_done = enabled;
    }

    /// Sets the start position from the deliver policy.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn begin(
        &mut self,
        source: &mut Source<'_>,
        one_per_subject: bool,
    ) -> Result<(), StoreError> {
        let state = source.store.fast_state();
        let start = self.start(source, one_per_subject)?;
        let explicit = self.config.opt_start_seq != 0;
        let start = match start {
            _ if state.first_seq == 0 && !explicit => 1,
            start if start > state.last_seq && !explicit => state.last_seq + 1,
            start => start.max(state.first_seq).max(1),
        };
        self.set_start(self.first.front().copied().unwrap_or(start));
        if !self.first.is_empty() {
            self.next = state.last_seq + 1;
        }
        if self.config.replay_policy == ReplayPolicy::Original {
            self.replay(state.last_seq);
        }
        Ok(())
    }

    fn start(&mut self, source: &mut Source<'_>, one_per_subject: bool) -> Result<u64, StoreError> {
        let state = source.store.fast_state();
        let filter = self.filters.get(&self.config);
        Ok(match self.config.deliver_policy {
            _ if self.config.opt_start_seq != 0 => self.config.opt_start_seq,
            DeliverPolicy::All | DeliverPolicy::ByStartSequence => state.first_seq,
            DeliverPolicy::Last => match filter {
                Filter::All => state.last_seq,
                filter => source.store.filtered_state(1, filter)?.last_seq,
            },
            // With one message per subject, every message is the last of its subject.
            DeliverPolicy::LastPerSubject if one_per_subject => state.first_seq,
            DeliverPolicy::LastPerSubject => {
                *self.first = source.store.multi_last_seqs(filter, 0, 0)?.into();
                state.last_seq + 1
            }
            DeliverPolicy::New => state.last_seq + 1,
            DeliverPolicy::ByStartTime => match self.config.opt_start_time {
                Some(time) => source.store.seq_from_time(time.unix_ns()),
                None => state.last_seq + 1,
            },
        })
    }

    /// Begins at a sequence, as if nothing had been delivered before.
    fn set_start(&mut self, seq: u64) {
        self.next = seq;
        self.delivered = SequencePair { consumer_seq: 0, stream_seq: seq - 1 };
        self.floor = self.delivered;
        self.lag.forget();
        self.changed = true;
    }

    /// Restarts delivery at a sequence, or after the ack floor if that is 0. Returns the new start.
    ///
    /// # Errors
    /// Why the configuration does not allow it.
    pub fn reset(&mut self, seq: u64, source: &mut Source<'_>) -> Result<u64, &'static str> {
        let config = &self.config;
        let seq = match (seq, config.deliver_policy) {
            (0, _) => self.floor.stream_seq + 1,
            // A saved state with such a sequence reads as corrupt.
            _ if i64::try_from(seq).is_err() => return Err("sequence too high"),
            (_, DeliverPolicy::All) => seq,
            (_, DeliverPolicy::ByStartSequence) if seq < config.opt_start_seq => {
                return Err("below start seq");
            }
            (_, DeliverPolicy::ByStartSequence) => seq,
            (_, DeliverPolicy::ByStartTime) => {
                let time = config.opt_start_time.unwrap_or_default();
                if seq < source.store.seq_from_time(time.unix_ns()) {
                    return Err("below start time");
                }
                seq
            }
            _ => return Err("not allowed"),
        };
        self.restart(seq);
        self.record_update(Update::Reset(seq));
        Ok(seq)
    }

    /// Forgets all deliveries, and begins at a sequence other than 0.
    pub fn restart(&mut self, seq: u64) {
        self.pending = super::Pending::default();
        self.redelivered = super::Redelivered::default();
        self.again.clear();
        self.first = LazyBox::default();
        self.forget_extensions(0);
        self.push.iter_mut().for_each(|push| push.unsent = 0);
        (self.last_delivery, self.last_ack) = (None, None);
        self.set_start(seq);
    }

    /// Forgets what the extensions know of the messages from `seq` on, which are no longer pending.
    fn forget_extensions(&mut self, seq: u64) {
        self.letters.iter_mut().for_each(|letters| letters.forget_from(seq));
        self.forget_keys();
    }

    /// Replicates the consumer's position.
    pub fn replicate_start(&mut self) {
        let (seq, selected_seq) = (self.delivered.stream_seq + 1, self.selected_seq());
        self.record_update(Update::Begins { seq, selected_seq });
    }

    /// See [`ConsumerState::selected_seq`].
    fn selected_seq(&self) -> u64 {
        self.first.back().copied().unwrap_or(0)
    }

    /// Selects the rest of the last messages of each subject again, after [`Core::restore`]. Of what
    /// the store lacks yet, or cannot read, all messages are delivered.
    pub fn select_again(&mut self, selected_seq: u64, source: &mut Source<'_>) {
        let last = selected_seq.min(source.store.last_seq());
        if last >= self.next
            && let Ok(seqs) = source.store.multi_last_seqs(self.filters.get(&self.config), last, 0)
        {
            *self.first = seqs.into_iter().filter(|seq| *seq >= self.next).collect();
            self.next = last + 1;
            self.lag.forget();
        }
    }

    /// The state to save. `wall_ns` is the wall clock at `now`.
    pub fn state(&self, now: i64, wall_ns: i64) -> ConsumerState {
        let pending = self.pending.iter().map(|entry| (entry.seq, self.saved(entry, now, wall_ns)));
        ConsumerState {
            delivered: self.delivered,
            ack_floor: self.floor,
            pending: pending.collect(),
            redelivered: BTreeMap::clone(&self.redelivered),
            selected_seq: self.selected_seq(),
        }
    }

    /// A pending message as it is saved.
    pub(super) fn saved(&self, entry: &super::Entry, now: i64, wall_ns: i64) -> Pending {
        // Backdate messages queued for redelivery, so that they are due after a restart too.
        let time = match entry.queued || entry.held == Held::Behind {
            true => entry.time.min(now.saturating_sub(self.ack_wait(entry.seq))),
            false => entry.time,
        };
        let timestamp = time.saturating_sub(now).saturating_add(wall_ns);
        let untaken = entry.is_untaken.then_some(super::Entry::UNTAKEN_TIME);
        let timestamp = entry.held.stored_time().or(untaken).unwrap_or(timestamp);
        Pending { sequence: entry.consumer_seq, timestamp }
    }

    /// Restores a saved state. `last_seq` is the stream's, which reuses the sequences of a lost
    /// tail.
    pub fn restore(&mut self, state: &ConsumerState, last_seq: u64, now: i64, wall_ns: i64) {
        self.delivered = state.delivered;
        self.floor = state.ack_floor;
        // An archive can list any sequences, and nothing would ever end those beyond the stream.
        let redelivered = state.redelivered.range(..=state.delivered.stream_seq);
        self.redelivered =
            redelivered.map(|(seq, n)| (*seq, *n)).collect::<BTreeMap<_, _>>().into();
        for (seq, pending) in &state.pending {
            let time = pending.timestamp.saturating_sub(wall_ns).saturating_add(now);
            // The time is in the future after a NAK whose delay exceeds the ack wait.
            let entry = super::Entry::new(*seq, pending.sequence, time);
            self.pending.push(entry);
            self.restore_held(*seq, pending.timestamp);
        }
        self.forget_keys();
        let unsent = self.last_deferrals();
        self.push.iter_mut().for_each(|push| push.unsent = unsent);
        if self.delivered.stream_seq > last_seq {
            self.rewind(last_seq);
        }
        self.next = self.delivered.stream_seq + 1;
        self.check_at = (!self.pending.is_empty()).then_some(now);
        self.lag.forget();
        if self.config.replay_policy == ReplayPolicy::Original {
            self.replay(last_seq);
        }
    }

    /// Holds a pending message again if its stored time says so.
    fn restore_held(&mut self, seq: u64, time: i64) {
        if Some(time) == Held::Exhausted.stored_time() && self.is_exhausted(seq) {
            self.exhaust_with_letter(seq);
        } else if Some(time) == Held::Deferred.stored_time()
            && self.config.ack_policy == AckPolicy::Explicit
            && !self.redelivered.contains_key(&seq)
        {
            self.pending.hold(seq, Held::Deferred);
        } else if time == super::Entry::UNTAKEN_TIME {
            self.queue_untaken(seq);
        }
    }

    /// Moves back, because the stream has lost its last messages.
    pub fn rewind(&mut self, last_seq: u64) {
        let beyond = self.pending.iter().filter(|entry| entry.seq > last_seq);
        let beyond: Vec<u64> = beyond.map(|entry| entry.seq).collect();
        for seq in beyond {
            self.pending.remove(seq);
        }
        self.redelivered.retain(|seq, _| *seq <= last_seq);
        self.again.retain(|seq| *seq <= last_seq);
        self.first = LazyBox::default();
        self.forget_extensions(last_seq + 1);
        (self.delivered.stream_seq, self.next) = (last_seq, last_seq + 1);
        self.lag.forget();
        self.floor.stream_seq = self.floor.stream_seq.min(last_seq);
        if self.pending.is_empty() {
            self.floor = self.delivered;
        }
        self.changed = true;
    }

    /// Sets after how long without use the consumer is removed; 0 means never.
    pub fn set_threshold(&mut self, threshold: i64) {
        self.threshold = threshold;
    }

    /// When the next inactivity check is due.
    pub(super) fn next_life_check(&self) -> Option<i64> {
        (self.threshold > 0 && !self.is_active())
            .then(|| self.last_used.saturating_add(self.threshold))
    }

    /// Whether the consumer is in use: by a client that pulled lately, has requests waiting or may
    /// still be working on a message, or by a subscription to the deliver subject.
    pub fn life(&mut self, now: i64, out: &mut dyn Outlet) -> Inactivity {
        let Some(at) = self.next_life_check() else { return Inactivity::Until(i64::MAX) };
        if at > now {
            return Inactivity::Until(at);
        }
        if self.push.is_some() {
            return Inactivity::Over;
        }
        let idle = self.idle();
        self.requests.sweep(now, true, &idle, out);
        let acks = self.config.ack_policy != AckPolicy::None;
        let at_work = self.pending.iter().filter(|_| acks);
        let until = at_work.map(|entry| entry.time.saturating_add(self.ack_wait(entry.seq))).max();
        if !self.requests.is_empty() {
            self.last_used = now;
        } else if let Some(until) = until.filter(|until| until.saturating_add(self.threshold) > now)
        {
            self.last_used = until;
        } else {
            return Inactivity::Over;
        }
        Inactivity::Until(self.last_used.saturating_add(self.threshold))
    }

    /// The last delivery and the ack floor.
    pub fn positions(&self) -> (SequencePair, SequencePair) {
        (self.delivered, self.floor)
    }

    /// The times of the last delivery and the last acknowledgement.
    pub fn last_times(&self) -> (Option<i64>, Option<i64>) {
        (self.last_delivery, self.last_ack)
    }

    /// Takes over those times from the previous leader's committed updates.
    pub fn set_last_times(&mut self, times: (Option<i64>, Option<i64>)) {
        (self.last_delivery, self.last_ack) = times;
    }

    /// How many messages wait for an acknowledgement, and how many were delivered again.
    pub fn outstanding(&self) -> (usize, usize) {
        (self.pending.delivered(), self.redelivered.len())
    }
}
