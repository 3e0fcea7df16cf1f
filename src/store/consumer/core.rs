//! How a consumer's state changes, independent of where it is stored. Go: `server/memstore.go`
//! `consumerMemStore`, `server/filestore.go` `consumerFileStore`.

use super::changes::Changes;
use crate::model::{AckPolicy, ConsumerConfig, ConsumerState, Pending, SequencePair};
use crate::store::stream::StoreError;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

/// The part of a consumer's configuration that decides how its state changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct AckConfig {
    /// Which messages an ack covers.
    pub ack_policy: AckPolicy,
    /// Maximum deliveries of one message; unlimited unless positive.
    pub max_deliver: i64,
}

impl From<&ConsumerConfig> for AckConfig {
    fn from(config: &ConsumerConfig) -> Self {
        Self { ack_policy: config.ack_policy, max_deliver: config.max_deliver }
    }
}

/// A consumer's state.
#[derive(Clone, Debug, Default)]
pub struct ConsumerCore {
    /// The ack policy and the redelivery limit.
    pub config: AckConfig,
    state: ConsumerState,
}

impl ConsumerCore {
    /// The state of a consumer that has delivered nothing.
    pub fn new(config: &ConsumerConfig) -> Self {
        Self::with_state(config, ConsumerState::default())
    }

    /// Continues from a stored state.
    pub fn with_state(config: impl Into<AckConfig>, state: ConsumerState) -> Self {
        Self { config: config.into(), state }
    }

    /// The state.
    pub fn state(&self) -> &ConsumerState {
        &self.state
    }

    /// Whether the consumer has delivered, skipped or selected anything.
    pub fn has_state(&self) -> bool {
        self.state.delivered != SequencePair::default() || self.state.selected_seq > 0
    }

    /// Sets [`ConsumerState::selected_seq`]. Returns whether that has changed.
    pub fn set_selected(&mut self, seq: u64) -> bool {
        std::mem::replace(&mut self.state.selected_seq, seq) != seq
    }

    /// Makes the consumer begin after stream sequence `seq`.
    pub fn set_starting(&mut self, seq: u64) {
        self.state.delivered.stream_seq = seq;
        self.state.ack_floor.stream_seq = seq;
    }

    /// Like [`ConsumerCore::set_starting`], but never moves backwards, and keeps pending messages.
    pub fn update_starting(&mut self, seq: u64) {
        if seq > self.state.delivered.stream_seq {
            self.state.delivered.stream_seq = seq;
            if self.config.ack_policy == AckPolicy::None {
                self.state.ack_floor.stream_seq = seq;
            }
        }
    }

    /// Resets the state and makes the consumer begin after stream sequence `seq`.
    pub fn reset(&mut self, seq: u64) {
        self.state = ConsumerState::default();
        self.set_starting(seq);
    }

    /// Replaces the state, unless the new one is older.
    pub fn update(&mut self, state: &ConsumerState) -> Result<(), StoreError> {
        validate(state)?;
        if state.delivered.consumer_seq < self.state.delivered.consumer_seq
            || state.ack_floor.stream_seq < self.state.ack_floor.stream_seq
        {
            return Err(StoreError::OldUpdate);
        }
        self.state = state.clone();
        Ok(())
    }

    /// Replaces the state, whatever it was.
    pub fn force_update(&mut self, state: &ConsumerState) -> Result<(), StoreError> {
        validate(state)?;
        self.state = state.clone();
        Ok(())
    }

    /// Applies changes. If the result contradicts itself, it must be replaced.
    pub fn apply(&mut self, changes: &Changes) -> Result<(), StoreError> {
        changes.apply(&mut self.state);
        validate(&self.state)
    }

    /// Records that stream message `stream_seq` was delivered as `consumer_seq`, for the
    /// `deliveries`-th time.
    pub fn update_delivered(
        &mut self,
        consumer_seq: u64,
        stream_seq: u64,
        deliveries: u64,
        time_ns: i64,
    ) -> Result<(), StoreError> {
        let acks = self.config.ack_policy != AckPolicy::None;
        if !acks && deliveries != 1 {
            return Err(StoreError::NoAckPolicy);
        }
        let state = &mut self.state;
        if consumer_seq <= state.ack_floor.consumer_seq {
            return Ok(());
        }
        if acks {
            if stream_seq > state.delivered.stream_seq {
                let pending = Pending { sequence: consumer_seq, timestamp: time_ns };
                state.pending.insert(stream_seq, pending);
            } else if let Some(pending) = state.pending.get_mut(&stream_seq) {
                pending.timestamp = time_ns;
            }
        }
        let delivered = &mut state.delivered;
        if consumer_seq > delivered.consumer_seq {
            delivered.consumer_seq = consumer_seq;
            if !acks {
                state.ack_floor.consumer_seq = consumer_seq;
            }
        }
        if stream_seq > delivered.stream_seq {
            delivered.stream_seq = stream_seq;
            if !acks {
                state.ack_floor.stream_seq = stream_seq;
            }
        }
        if deliveries > 1 {
            let most = u64::try_from(self.config.max_deliver).unwrap_or(0);
            if most > 0 && deliveries > most {
                state.pending.remove(&stream_seq);
            }
            let again = state.redelivered.entry(stream_seq).or_default();
            *again = (*again).max(deliveries - 1);
        }
        Ok(())
    }

    /// Records the acknowledgement of message `stream_seq`, which was delivered as `consumer_seq`.
    pub fn update_acks(&mut self, consumer_seq: u64, stream_seq: u64) -> Result<(), StoreError> {
        if self.config.ack_policy == AckPolicy::None {
            return Err(StoreError::NoAckPolicy);
        }
        let state = &mut self.state;
        state.redelivered.remove(&stream_seq);
        if consumer_seq <= state.ack_floor.consumer_seq {
            return Ok(());
        }
        let Some(pending) = state.pending.get(&stream_seq) else {
            return Err(StoreError::NotFound);
        };
        if self.config.ack_policy != AckPolicy::Explicit {
            let floor = state.ack_floor.stream_seq;
            state.ack_floor = SequencePair { consumer_seq, stream_seq };
            let done = (Bound::Excluded(floor), Bound::Included(stream_seq));
            remove_range(&mut state.pending, done);
            remove_range(&mut state.redelivered, done);
            return Ok(());
        }
        // A redelivered message counts with its first consumer sequence.
        let first = if pending.sequence > 0 { pending.sequence } else { consumer_seq };
        let consumer_seq = consumer_seq.min(first);
        state.pending.remove(&stream_seq);
        if state.pending.is_empty() {
            state.ack_floor = state.delivered;
        } else if consumer_seq == state.ack_floor.consumer_seq + 1 {
            state.ack_floor = SequencePair { consumer_seq, stream_seq };
            // The floor moves past messages that were acknowledged earlier, out of order.
            let next = state.pending.range(stream_seq..).next();
            if let Some((seq, pending)) = next.filter(|(_, pending)| pending.sequence > 0) {
                let consumer_seq = pending.sequence - 1;
                state.ack_floor = SequencePair { consumer_seq, stream_seq: seq - 1 };
            }
        }
        Ok(())
    }

    /// Acknowledges everything up to a message that is no longer pending, as after `max_deliver`.
    pub(crate) fn ack_all_late(&mut self, consumer_seq: u64, seq: u64) {
        let state = &mut self.state;
        if consumer_seq <= state.ack_floor.consumer_seq || seq <= state.ack_floor.stream_seq {
            return;
        }
        for (acked, _) in state.pending.extract_if(..seq, |_, _| true) {
            state.redelivered.remove(&acked);
        }
        state.redelivered.remove(&seq);
        state.ack_floor.stream_seq = seq.min(state.delivered.stream_seq);
        state.ack_floor.consumer_seq = consumer_seq.min(state.delivered.consumer_seq);
    }

    /// The number and the sequences of the entries that [`Self::forget`] can remove.
    pub(crate) fn forgettable(&self) -> (usize, impl Iterator<Item = u64>) {
        let ConsumerState { pending, redelivered, .. } = &self.state;
        let count = if self.config.ack_policy == AckPolicy::Explicit { 0 } else { pending.len() };
        (count + redelivered.len(), pending.keys().take(count).chain(redelivered.keys()).copied())
    }

    /// Forgets a message that the stream has removed. With explicit acks it stays pending until its
    /// ack, which moves the floor.
    pub(crate) fn forget(&mut self, seq: u64) {
        self.state.redelivered.remove(&seq);
        if self.config.ack_policy != AckPolicy::Explicit {
            self.state.pending.remove(&seq);
        }
    }

    /// Forgets redelivery counts of messages below `seq`.
    pub fn remove_redelivered_below(&mut self, seq: u64) {
        remove_range(&mut self.state.redelivered, ..seq);
    }
}

/// Takes time only for the entries that it removes.
fn remove_range<T>(map: &mut BTreeMap<u64, T>, range: impl RangeBounds<u64>) {
    map.extract_if(range, |_, _| true).for_each(drop);
}

/// Refuses a state that contradicts itself.
pub(crate) fn validate(state: &ConsumerState) -> Result<(), StoreError> {
    let (floor, delivered) = (state.ack_floor, state.delivered);
    if floor.consumer_seq > delivered.consumer_seq {
        return Err(StoreError::BadState("bad ack floor for consumer"));
    }
    if floor.stream_seq > delivered.stream_seq {
        return Err(StoreError::BadState("bad ack floor for stream"));
    }
    let out = |seq: &&u64| **seq <= floor.stream_seq || **seq > delivered.stream_seq;
    let mut seqs = state.pending.keys();
    match [seqs.next(), seqs.next_back()].into_iter().flatten().find(out) {
        Some(seq) => Err(StoreError::BadPending(*seq)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_out_of_order_raise_the_floor_together() {
        let config = ConsumerConfig { ack_policy: AckPolicy::Explicit, ..Default::default() };
        let mut core = ConsumerCore::new(&config);
        (1..=3).for_each(|n| core.update_delivered(n, n * 10, 1, 7).unwrap());
        core.update_acks(2, 20).unwrap();
        assert_eq!(core.state().ack_floor, SequencePair::default());
        core.update_acks(1, 10).unwrap();
        let floor = SequencePair { consumer_seq: 2, stream_seq: 29 };
        assert_eq!(core.state().ack_floor, floor);
        assert!(matches!(core.update_acks(4, 40), Err(StoreError::NotFound)));
        core.update_acks(3, 30).unwrap();
        assert_eq!(core.state().ack_floor, core.state().delivered);
    }

    #[test]
    fn one_acknowledgement_may_stand_for_all_before() {
        let config = ConsumerConfig { ack_policy: AckPolicy::All, ..Default::default() };
        let mut core = ConsumerCore::new(&config);
        (1..=3).for_each(|n| core.update_delivered(n, n, 1, 7).unwrap());
        core.update_delivered(4, 1, 2, 8).unwrap();
        assert_eq!(core.state().redelivered.get(&1), Some(&1));
        core.update_acks(2, 2).unwrap();
        assert!(core.state().pending.keys().eq([&3]) && core.state().redelivered.is_empty());
    }
}
