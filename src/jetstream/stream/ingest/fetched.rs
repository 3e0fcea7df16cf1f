//! Applies data that a replica gets from its leader outside the log: snapshot state and catch-up
//! messages.

use super::Turn;
use super::directives::Directives;
use super::timers::Task;
use crate::jetstream::group::Node;
use crate::jetstream::stream::Stream;
use crate::jetstream::stream::replica::{Entry, FinalState, Gap, Message};
use crate::model::StorageType;
use crate::store::ids::KnownId;
use crate::store::message;
use crate::store::stream::{NewMessage, StoreError};
use crate::store::stream_state::EncodedStreamState;
use std::sync::Arc;

impl Stream {
    /// The state for a snapshot of the group. It has the position in each source, since a replica
    /// cannot find that in messages which were removed.
    pub(in crate::jetstream::stream) fn encoded_state(
        &self,
        node: Option<&Node>,
    ) -> Option<Vec<u8>> {
        let encoded = {
            let state = self.lock();
            let refused = state.ingest.pipeline.as_ref()?.refused;
            state.store.get().encoded_stream_state(refused, true).ok()?
        };
        let wanted = self.ctx.features.snapshot_sources;
        if wanted == Some(true) || !EncodedStreamState::has_sources_version(&encoded) {
            return Some(encoded);
        }
        // The newer format is the last resort, since it bars the way back to older servers.
        let state = EncodedStreamState::decode(&encoded).ok()?;
        let may_be_newer = || wanted.is_none() && node.is_some_and(Node::is_without_legacy_servers);
        Some(if state.num_deleted() > 0 && may_be_newer() {
            encoded
        } else {
            state.encode_compatible()
        })
    }

    /// The last sequence according to the entries that were applied.
    pub(in crate::jetstream::stream) fn applied_seq(&self) -> u64 {
        let state = self.lock();
        let position = state.ingest.pipeline.as_ref().and_then(|pipeline| pipeline.position);
        position.unwrap_or_else(|| state.store.get().last_seq())
    }

    /// Whether the applied entries reach the store's last message.
    pub(in crate::jetstream::stream) fn is_all_logged(&self) -> bool {
        let state = self.lock();
        let position = state.ingest.pipeline.as_ref().and_then(|pipeline| pipeline.position);
        position >= Some(state.store.get().last_seq())
    }

    /// Removes the messages that a snapshot does not have, and applies the log from there on. `last_ns` is
    /// the time of its last sequence, if it has no messages.
    pub(in crate::jetstream::stream) fn follow_state(
        self: &Arc<Self>,
        state: &EncodedStreamState,
        last_ns: Option<i64>,
    ) {
        self.write(|turn| {
            if let Some(pipeline) = &mut turn.ingest.pipeline {
                (pipeline.refused, pipeline.position) = (state.failed, Some(state.last_seq));
                pipeline.open = None;
            }
            if last_ns.is_some() && state.last_seq > turn.store.last_seq() {
                turn.store.compact(state.last_seq)?;
                turn.skip_through(state.last_seq, last_ns)?;
            }
            if state.first_seq > turn.store.fast_state().first_seq {
                turn.store.compact(state.first_seq)?;
            }
            turn.store.sync_deleted(&state.deleted)
        });
    }

    /// Takes a snapshot's positions in the sources, unless the store is ahead of it and so has newer ones.
    pub(in crate::jetstream::stream) fn follow_sources(
        self: &Arc<Self>,
        state: &EncodedStreamState,
    ) {
        if !state.sources.0.is_empty() {
            self.write(|turn| match turn.store.last_seq() == state.last_seq {
                true => turn.store.apply_sources_state(&state.sources),
                false => Ok(()),
            });
        }
    }

    /// Removes the messages after `seq`, for the log or the leader to supply again. Returns whether
    /// it succeeded.
    pub(in crate::jetstream::stream) fn rewind(self: &Arc<Self>, seq: u64) -> bool {
        self.write(|turn| turn.rewind(seq))
    }

    /// Stores parts of a catch-up. Returns whether all were readable, in order, and stored.
    pub(in crate::jetstream::stream) fn store_fetched<'a>(
        self: &Arc<Self>,
        parts: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        let mut fit = true;
        let written = self.write(|turn| {
            // The leader has these messages, whatever the limits were here.
            turn.note_limits_may_be_stale();
            turn.set_limits(&turn.logged_limits());
            for part in parts {
                fit = fit && turn.store_fetched(part)?;
            }
            Ok(())
        });
        written && fit
    }

    /// Keeps a part of a catch-up if it is the [`FinalState`], and returns whether it was. Blocks.
    pub(in crate::jetstream::stream) fn take_final_state(self: &Arc<Self>, part: &[u8]) -> bool {
        let Some(end) = FinalState::decode(part) else { return false };
        if let Some(dir) = self.dir().filter(|_| self.config().storage == StorageType::File)
            && let Err(e) = FinalState::save(self.ctx.hub.env.fs(), &dir, part)
        {
            self.ctx.hub.log.warn(format_args!("{}: {e}", dir.display()));
        }
        self.lock().ingest.pipeline.iter_mut().zip([end]).for_each(|(pipeline, end)| {
            pipeline.final_state = Some(Arc::new(end));
        });
        true
    }

    /// Goes on towards the final state of a catch-up from before the start, if there is one. Blocks.
    pub(in crate::jetstream::stream) fn resume_final_state(self: &Arc<Self>) {
        let saved = self.dir().and_then(|dir| FinalState::load(self.ctx.hub.env.fs(), &dir));
        if let Some(pipeline) = &mut self.lock().ingest.pipeline {
            pipeline.final_state = saved.map(Arc::new);
        }
        self.remove_by_final_state();
    }

    /// Removes the stored messages that the final state lacks. Blocks.
    pub(in crate::jetstream::stream) fn remove_by_final_state(self: &Arc<Self>) {
        let Some((end, _)) = self.final_state() else { return };
        self.write(|turn| {
            // Later sequences are left to the log, whose entries also have ids and positions of sources.
            let first_seq = end.state.first_seq.min(turn.store.last_seq() + 1);
            let own = turn.store.fast_state();
            if own.messages > 0 && first_seq > own.first_seq {
                turn.store.compact(first_seq)?;
            }
            turn.store.sync_deleted(&end.state.deleted)
        });
    }

    /// The final state of the last catch-up, and whether the store has reached it.
    fn final_state(&self) -> Option<(Arc<FinalState>, bool)> {
        let state = self.lock();
        let end = state.ingest.pipeline.as_ref()?.final_state.clone()?;
        let is_reached = state.store.get().last_seq() >= end.state.last_seq;
        Some((end, is_reached))
    }

    /// Whether the store lacks messages that were removed only after its last one. Its state is then
    /// that of no index.
    pub(in crate::jetstream::stream) fn awaits_final_state(&self) -> bool {
        matches!(self.final_state(), Some((_, false)))
    }

    pub(in crate::jetstream::stream) fn has_reached_final_state(&self) -> bool {
        matches!(self.final_state(), Some((_, true)))
    }

    /// Durably forgets the final state. Blocks.
    pub(in crate::jetstream::stream) fn forget_final_state(&self) {
        self.lock().ingest.pipeline.iter_mut().for_each(|pipeline| pipeline.final_state = None);
        self.remove_final_state_file();
    }

    pub(super) fn remove_final_state_file(&self) {
        if let Some(dir) = self.dir().filter(|_| self.config().storage == StorageType::File)
            && let Err(e) = FinalState::remove(self.ctx.hub.env.fs(), &dir)
        {
            self.ctx.hub.log.error(format_args!("{}: {e}", dir.display()));
        }
    }

    /// Adds the ids that the leader knows.
    pub(in crate::jetstream::stream) fn adopt_ids(self: &Arc<Self>, mut ids: Vec<KnownId>) {
        self.write(|turn| {
            ids.iter_mut().for_each(|known| known.time_ns = known.time_ns.min(turn.now_ns));
            turn.plan(Task::Ids, turn.now_ns);
            turn.store.adopt_ids(ids)
        });
    }

    /// Changes the store of a replica. Returns whether that worked.
    pub(super) fn write(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Turn<'_>) -> Result<(), StoreError>,
    ) -> bool {
        let (mut written, _occupied) = (false, self.occupy());
        self.turn_outside_delivery(|turn| {
            // The stream may have left its group meanwhile, and be the only copy.
            if turn.is_replicated() {
                turn.is_changed = true;
                written = work(turn).map_err(|e| turn.store_failed(e)).is_ok();
            }
        });
        written
    }
}

impl Turn<'_> {
    /// The final state of the last catch-up, unless the store has reached it.
    pub(super) fn pending_final_state(&self) -> Option<&FinalState> {
        let end = self.ingest.pipeline.as_ref()?.final_state.as_deref()?;
        (self.store.last_seq() < end.state.last_seq).then_some(end)
    }

    /// Removes the messages after `seq`, and forgets their ids.
    pub(super) fn rewind(&mut self, seq: u64) -> Result<(), StoreError> {
        self.is_changed = true;
        self.stream.note_reused_after(seq);
        let is_emptied = seq < self.store.fast_state().first_seq;
        let ids =
            Vec::from_iter(self.store.ids().after(0).filter(|it| is_emptied && it.seq <= seq));
        self.store.truncate(if is_emptied { 0 } else { seq }, self.now_ns)?;
        let next = (seq + 1).max(self.rules.config.first_seq);
        if next > self.store.last_seq() + 1 {
            self.store.compact(next)?;
        }
        if !ids.is_empty() {
            self.store.adopt_ids(ids)?;
        }
        self.ingest.recover(self.store, self.now_ns);
        Ok(())
    }

    /// Skips the sequences up to `last`, whose time the leader may have told.
    pub(super) fn skip_through(
        &mut self,
        last: u64,
        time_ns: Option<i64>,
    ) -> Result<(), StoreError> {
        let count = last.saturating_sub(self.store.last_seq());
        self.is_changed |= count > 0;
        let time_ns = time_ns.filter(|_| count > 0);
        if let untimed @ 1.. = count - u64::from(time_ns.is_some()) {
            self.store.skip_many(0, untimed, self.now_ns)?;
        }
        time_ns.map_or(Ok(()), |time_ns| self.store.skip(0, time_ns, true).map(drop))
    }

    /// Stores a message or a gap at the leader's sequence. Returns false if the part is unreadable
    /// or out of order; a route that reconnects loses parts.
    fn store_fetched(&mut self, part: &[u8]) -> Result<bool, StoreError> {
        let (next, mut buffer) = (self.store.last_seq() + 1, Vec::new());
        let message = match Entry::decode(part) {
            Some(Entry::Gap(Gap { first, num, time })) if first == next => {
                return self.skip_through((first - 1).saturating_add(num), time).map(|()| true);
            }
            Some(Entry::Message(body)) => body.message(&mut buffer),
            _ => None,
        };
        // In a catch-up, the field holds the message's own sequence.
        let Some(message) = message.filter(|message| message.last_seq == next) else {
            return Ok(false);
        };
        if message.is_skipped() {
            return self.skip_through(next, None).map(|()| true);
        }
        let Message { time_ns, subject, headers, payload, .. } = message;
        let new = NewMessage { subject, headers, payload, ttl_s: message::ttl_s(headers) };
        self.store.store_raw(new, next, time_ns, false)?;
        // This replica has to recognize duplicates once it leads.
        self.remember(Directives::read(headers).msg_id.unwrap_or_default(), time_ns);
        Ok(true)
    }
}
