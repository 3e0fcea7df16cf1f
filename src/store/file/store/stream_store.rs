//! Implements [`StreamStore`] for the file store.

use super::super::record::message_len;
use super::super::state::Gaps;
use super::FileStore;
use super::remove::RemovalReason;
use super::sweep::SOON;
use crate::model::{RetentionPolicy, SimpleState, StorageType, StreamConfig, StreamState};
use crate::store::ids::{Ids, KnownId};
use crate::store::limits::Limits;
use crate::store::lookahead::Lookahead;
use crate::store::redo::RedoLog;
use crate::store::schedules::Schedules;
use crate::store::sources::{SourceState, Sources};
use crate::store::stream::{
    Effects, Filter, Inspector, Mended, NewMessage, StoreError, StoredMessage, StreamStore,
};
use crate::store::stream_state::{DeleteBlock, EncodedStreamState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// With this many subjects, they no longer fit into the processor's caches.
const MANY_SUBJECTS: usize = 10_000;

impl FileStore {
    pub(super) fn read(&mut self, seq: u64, out: &mut StoredMessage) -> Result<bool, StoreError> {
        let at = self.block_of(seq);
        if !self.blocks.get(at).is_some_and(|block| block.holds(seq)) {
            return Ok(false);
        }
        self.touch(at);
        let Some(block) = self.blocks.get_mut(at) else { return Ok(false) };
        match block.message(&mut self.disk, &self.subjects, seq) {
            Ok(Some(r)) => out.set_parts(seq, r.time_ns, r.subject, r.headers, r.payload),
            Ok(None) => return Ok(false),
            Err(e) => {
                // The copy in memory may be the damaged one. Release it, so that the next read uses
                // the disk.
                block.forget(&mut self.disk);
                return Err(e);
            }
        }
        if seq == self.totals.last_seq {
            // A reader has caught up, and the stream may stay idle for long.
            self.disk.window.shrink();
        }
        Ok(true)
    }

    /// The sources that have delivered at least one message.
    pub(super) fn known_sources(&self) -> Sources {
        let mut sources = self.sources.clone();
        sources.0.retain(|_, source| source.seq > 0);
        sources
    }

    fn read_found(
        &mut self,
        found: Option<u64>,
        none: StoreError,
        out: &mut StoredMessage,
    ) -> Result<(), StoreError> {
        match found {
            Some(seq) if self.read(seq, out)? => Ok(()),
            _ => Err(none),
        }
    }
}

impl StreamStore for FileStore {
    fn kind(&self) -> StorageType {
        StorageType::File
    }

    fn take_effects(&mut self, out: &mut Effects) {
        self.effects.take_into(out);
    }

    fn look_ahead(&self, subjects: &[&[u8]]) {
        if self.subjects.len() >= MANY_SUBJECTS {
            self.subjects.look_ahead(subjects.iter().copied());
        }
    }

    fn size_of(&self, message: &NewMessage<'_>) -> u64 {
        message_len(message.subject.len(), message.headers.len(), message.payload.len()) as u64
    }

    fn bytes(&self) -> u64 {
        self.totals.bytes
    }

    fn subject_memory(&self) -> usize {
        self.subjects.live_memory()
    }

    fn last_seq(&self) -> u64 {
        self.totals.last_seq
    }

    fn limits(&self) -> Limits {
        Limits::of(&self.config)
    }

    fn admit(&mut self, message: &NewMessage<'_>, limits: &Limits) -> Result<(), StoreError> {
        self.check_writable()?;
        self.check_limits(message, limits)
    }

    fn store(&mut self, message: NewMessage<'_>, now_ns: i64) -> Result<u64, StoreError> {
        self.store_raw(message, 0, now_ns, true)?;
        Ok(self.totals.last_seq)
    }

    fn store_raw(
        &mut self,
        message: NewMessage<'_>,
        seq: u64,
        time_ns: i64,
        check: bool,
    ) -> Result<(), StoreError> {
        self.check_writable()?;
        if check {
            self.check_limits(&message, &self.limits())?;
        }
        let seq = self.next_seq(seq)?;
        self.writing(|store| store.store_message(&message, seq, time_ns))
    }

    fn skip(&mut self, seq: u64, now_ns: i64, no_interest: bool) -> Result<u64, StoreError> {
        self.check_writable()?;
        let seq = self.next_seq(seq)?;
        self.writing(|store| store.skip_messages(seq, 1, now_ns, no_interest))?;
        Ok(seq)
    }

    fn skip_with_id(&mut self, message: NewMessage<'_>, time_ns: i64) -> Result<u64, StoreError> {
        self.check_writable()?;
        let seq = self.next_seq(0)?;
        // A start reads the ids from the records. This one must not evict others.
        let outer = self.deferred.replace(Vec::new());
        let stored = self.writing(|store| store.store_message(&message, seq, time_ns));
        self.deferred = outer;
        stored?;
        self.writing(|store| store.remove_one(seq, RemovalReason::Replaced))?;
        Ok(seq)
    }

    fn skip_many(&mut self, seq: u64, count: u64, now_ns: i64) -> Result<(), StoreError> {
        self.check_writable()?;
        let seq = self.next_seq(seq)?;
        self.writing(|store| store.skip_messages(seq, count, now_ns, false))
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        self.writing(Self::flush_last)
    }

    fn use_log(&mut self, log: Option<&Arc<RedoLog>>) -> Result<(), StoreError> {
        self.writing(|store| store.switch_log(log))
    }

    fn waits_for_disk(&self, len: usize) -> bool {
        self.waits_for_room(message_len(len, 1, 0) as u64)
    }

    fn avoid_waits(&mut self, avoids: bool) {
        self.avoids_waits = avoids;
    }

    fn defer_flush(&mut self, max: u64) -> bool {
        let is_small = self.blocks.back().is_some_and(|block| (1..max).contains(&block.pending()));
        self.is_flush_deferred |= is_small;
        is_small
    }

    fn defer_limits(&mut self) -> bool {
        self.deferred = Some(Vec::new());
        true
    }

    fn resume_limits(&mut self) -> Result<(), StoreError> {
        let deferred = self.deferred.take().unwrap_or_default();
        self.writing(|store| store.enforce_in_order(&deferred))
    }

    fn load(&mut self, seq: u64, out: &mut StoredMessage) -> Result<(), StoreError> {
        self.check_open()?;
        if self.read(seq, out)? {
            return Ok(());
        }
        Err(if seq > self.totals.last_seq { StoreError::Eof } else { StoreError::NotFound })
    }

    fn load_next(
        &mut self,
        filter: Filter<'_>,
        start: u64,
        out: &mut StoredMessage,
    ) -> Result<(), StoreError> {
        self.check_open()?;
        let found = self.find_next(filter, start)?;
        self.read_found(found, StoreError::Eof, out)
    }

    fn list_matches(&self, filter: Filter<'_>, start: u64) -> Option<Lookahead> {
        Some(Lookahead::new(
            (start, self.totals.last_seq),
            self.known_matches(filter, start)?,
            self.epoch,
        ))
    }

    fn epoch(&self) -> u64 {
        self.epoch
    }

    fn load_prev(
        &mut self,
        filter: Filter<'_>,
        start: u64,
        out: &mut StoredMessage,
    ) -> Result<(), StoreError> {
        self.check_open()?;
        let found = self.find_prev(filter, start)?;
        self.read_found(found, StoreError::Eof, out)
    }

    fn load_last(&mut self, filter: Filter<'_>, out: &mut StoredMessage) -> Result<(), StoreError> {
        self.check_open()?;
        let found = match filter {
            // As upstream: this is the last sequence, even if its message was deleted.
            Filter::All => Some(self.totals.last_seq),
            Filter::Literal(subject) => match self.subjects.find(subject) {
                Some(id) => self.last_of(id, u64::MAX)?,
                None => None,
            },
            _ => self.find_prev(filter, u64::MAX)?,
        };
        self.read_found(found, StoreError::NotFound, out)
    }

    fn subject_for_seq(&mut self, seq: u64) -> Result<Vec<u8>, StoreError> {
        self.check_open()?;
        match self.read_subject(seq)? {
            true => Ok(self.subject.clone()),
            false => Err(StoreError::NotFound),
        }
    }

    fn inspect(&mut self, seqs: (u64, u64), visit: Inspector<'_>) -> Result<(), StoreError> {
        self.check_open()?;
        self.inspect_records(seqs, visit)
    }

    fn content_sum(&self) -> Option<u64> {
        self.blocks
            .iter()
            .try_fold(0, |all: u64, block| Some(all.wrapping_add(block.content_sum()?)))
    }

    fn mend(&mut self, messages: &[StoredMessage], now_ns: i64) -> Result<Mended, StoreError> {
        self.writing(|store| store.mend_records(messages, now_ns))
    }

    fn recount(&mut self) -> Result<(), StoreError> {
        self.check_open()?;
        self.recount_records()
    }

    fn give_up_damaged(&mut self) -> Result<Gaps, StoreError> {
        self.writing(Self::give_up_records)
    }

    fn enforce_limits(&mut self) -> Result<(), StoreError> {
        self.writing(|store| store.enforce_subjects().and_then(|()| store.enforce_totals()))
    }

    fn remove(&mut self, seq: u64) -> Result<bool, StoreError> {
        self.writing(|store| store.remove_one(seq, RemovalReason::Asked))
    }

    fn erase(&mut self, seq: u64) -> Result<bool, StoreError> {
        self.writing(|store| store.erase_one(seq))
    }

    fn purge(&mut self) -> Result<u64, StoreError> {
        self.writing(|store| store.clear(0))
    }

    fn purge_ex(&mut self, filter: Filter<'_>, seq: u64, keep: u64) -> Result<u64, StoreError> {
        self.check_writable()?;
        if seq == 1 {
            return Ok(0);
        }
        if matches!(filter, Filter::All) {
            match (seq, keep) {
                (0, 0) => return self.purge(),
                (0, _) => {
                    return self.writing(|store| {
                        Ok(store.purge_blocks(keep)? + store.purge_matching(filter, 0, keep)?)
                    });
                }
                _ => return self.writing(|store| store.purge_before(seq)),
            }
        }
        self.writing(|store| store.purge_matching(filter, seq, keep))
    }

    fn compact(&mut self, seq: u64) -> Result<u64, StoreError> {
        self.writing(|store| {
            let removed = store.purge_before(seq)?;
            // A replica that catches up does not learn which of them were erased.
            if removed > 0 && store.blocks.front().is_some_and(|block| block.sweep_at.is_some()) {
                store.promise_sweep(0, SOON)?;
            }
            Ok(removed)
        })
    }

    fn truncate(&mut self, seq: u64, now_ns: i64) -> Result<(), StoreError> {
        self.writing(|store| store.truncate_ids(seq))?;
        self.writing(|store| match seq {
            0 => store.reset(now_ns),
            seq if seq >= store.totals.last_seq => Ok(()),
            seq => store.truncate_to(seq),
        })?;
        self.writing(|store| store.forget_later_gaps())
    }

    fn expire(&mut self, now_ns: i64) -> Result<Option<i64>, StoreError> {
        self.writing(|store| store.expire_at(now_ns))
    }

    fn sync_deleted(&mut self, deleted: &[DeleteBlock]) -> Result<(), StoreError> {
        self.writing(|store| {
            for block in deleted {
                let Some((first, last)) = block.bounds() else { continue };
                let remove = |store: &mut Self, seq| {
                    let at = store.block_of(seq);
                    // The other replica may have erased it.
                    if store.blocks.get(at).is_some_and(|block| block.holds(seq)) {
                        store.promise_sweep(at, SOON)?;
                    }
                    store.remove_one(seq, RemovalReason::Asked).map(drop)
                };
                if !matches!(block, DeleteBlock::Run { .. }) {
                    block.iter().try_for_each(|seq| remove(store, seq))?;
                    continue;
                }
                // A run may be longer than the whole stream, so iterate over the messages.
                let mut next = store.next_held(first);
                while let Some(seq) = next.filter(|seq| *seq <= last) {
                    remove(store, seq)?;
                    next = store.next_held(seq + 1);
                }
            }
            store.flush_last()
        })
    }

    fn seq_from_time(&mut self, time_ns: i64) -> u64 {
        let none = self.totals.last_seq.saturating_add(1);
        self.find_time(time_ns).unwrap_or(none)
    }

    fn filtered_state(&mut self, seq: u64, filter: Filter<'_>) -> Result<SimpleState, StoreError> {
        self.check_open()?;
        let StreamState { first_seq, last_seq, .. } = self.short_state();
        if seq.max(first_seq) > last_seq {
            // As upstream's file store (its memory store returns nothing here), report the range of
            // the stream.
            return Ok(SimpleState { messages: 0, first_seq, last_seq });
        }
        self.count(seq, filter)
    }

    fn subjects_state(
        &mut self,
        filter: Filter<'_>,
    ) -> Result<BTreeMap<Vec<u8>, SimpleState>, StoreError> {
        self.check_open()?;
        Ok(self.states(filter)?.into_iter().collect())
    }

    fn for_each_subject(&self, filter: Filter<'_>, visit: &mut dyn FnMut(&[u8], u64)) {
        let _ = self.subjects.try_for_each(filter, |_, subject, state| {
            visit(subject, state.messages);
            std::ops::ControlFlow::<()>::Continue(())
        });
    }

    fn all_last_seqs(&mut self) -> Result<Vec<u64>, StoreError> {
        self.check_open()?;
        self.last_seqs(Filter::All, u64::MAX, 0)
    }

    fn multi_last_seqs(
        &mut self,
        filter: Filter<'_>,
        max_seq: u64,
        max_allowed: usize,
    ) -> Result<Vec<u64>, StoreError> {
        self.check_open()?;
        let max_seq = if max_seq == 0 { u64::MAX } else { max_seq };
        self.last_seqs(filter, max_seq, max_allowed)
    }

    fn num_pending(
        &mut self,
        seq: u64,
        filter: Filter<'_>,
        last_per_subject: bool,
    ) -> Result<(u64, u64), StoreError> {
        self.check_open()?;
        self.shed_subjects(filter);
        let messages = match last_per_subject {
            true => self.count_last(seq, filter)?,
            false => self.first_and_count(seq, filter)?.map_or(0, |(_, messages)| messages),
        };
        Ok((messages, self.totals.last_seq))
    }

    fn state(&self) -> StreamState {
        StreamState { deleted: self.gaps().iter().collect(), ..self.short_state() }
    }

    fn fast_state(&self) -> StreamState {
        self.short_state()
    }

    fn encoded_stream_state(&self, failed: u64, with_sources: bool) -> Result<Vec<u8>, StoreError> {
        self.check_open()?;
        let sources = if with_sources { self.sources_state() } else { Sources::default() };
        let state = EncodedStreamState {
            msgs: self.totals.messages,
            bytes: self.totals.bytes,
            first_seq: self.totals.first_seq,
            last_seq: self.totals.last_seq,
            failed,
            deleted: self.delete_blocks(),
            sources,
        };
        Ok(state.encode())
    }

    fn utilization(&self) -> (u64, u64) {
        (self.blocks.iter().map(|block| block.len()).sum(), self.totals.bytes)
    }

    fn update_config(&mut self, config: &StreamConfig, now_ns: i64) -> Result<(), StoreError> {
        if config.storage != StorageType::File {
            return Err(StoreError::WrongType);
        }
        self.writing(|store| store.take_over(config, now_ns))
    }

    fn track_sources(&mut self, names: &[Vec<u8>]) {
        let before = self.sources.0.len();
        let tracked: std::collections::BTreeSet<_> = names.iter().collect();
        self.sources.0.retain(|name, _| tracked.contains(name));
        self.dirty |= self.sources.0.len() != before;
        for name in names {
            self.sources.0.entry(name.clone()).or_default();
        }
    }

    fn sources_state(&self) -> Sources {
        self.known_sources()
    }

    fn apply_sources_state(&mut self, sources: &Sources) -> Result<(), StoreError> {
        if self.sources.0.is_empty() || sources.0.is_empty() {
            return Ok(());
        }
        // Take over all sources of the leader, even those that this stream does not follow yet.
        self.sources.0.values_mut().for_each(|source| *source = SourceState::default());
        self.sources.0.extend(sources.0.clone());
        self.dirty = true;
        // The messages that would tell these positions may never have been here.
        self.writing(Self::save_sources)
    }

    fn advance_source(&mut self, name: &[u8], state: SourceState) {
        if let Some(known) = self.sources.0.get_mut(name) {
            *known = state;
            self.dirty = true;
        }
    }

    fn ids(&self) -> &Ids {
        &self.ids
    }

    fn note_id(&mut self, id: &[u8], time_ns: i64) {
        self.ids.insert(id, self.totals.last_seq, self.config.duplicate_window.0, time_ns);
    }

    fn forget_aged_ids(&mut self) {
        self.ids.forget_aged();
    }

    fn adopt_ids(&mut self, ids: Vec<KnownId>) -> Result<(), StoreError> {
        self.ids.merge(ids.into_iter().filter(|known| known.seq <= self.totals.last_seq));
        self.writing(Self::rewrite_ids)
    }

    fn expire_ids(&mut self, now_ns: i64) -> Result<Option<i64>, StoreError> {
        self.writing(|store| store.expire_ids_at(now_ns))
    }

    fn schedules(&mut self) -> Option<&mut Schedules> {
        self.schedules.as_mut()
    }

    fn reset_state(&mut self) {
        if let Some(schedules) = &mut self.schedules {
            schedules.clear_inflight();
        }
    }

    fn stop(&mut self) -> Result<(), StoreError> {
        if self.closed {
            return Ok(());
        }
        let written = self.writing(|store| {
            // A message that no consumer wanted has left no record with its id.
            if store.config.retention == RetentionPolicy::Interest {
                store.keep_ids(u64::MAX)?;
            }
            store.write_state()
        });
        // After a failure writes may be left, which must not reach the files once they are open again.
        _ = self.write_behind().write_queued();
        self.disk.cut_unsynced();
        self.manifest().inspect(|manifest| manifest.close());
        self.folder.leave();
        self.closed = true;
        self.blocks.clear();
        written
    }

    fn delete(&mut self) -> Result<(), StoreError> {
        self.closed = true;
        self.blocks.clear();
        self.folder.leave();
        self.manifest().map_or(Ok(()), |manifest| manifest.remove())?;
        self.remove_all()
    }
}
