//! Takes the records of purged, expired and erased messages out of the files.
//!
//! Such a removal gives its block a deadline, so that one rewrite covers all removals until then.
//! Acks, limits and plain deletions set none: a busy bucket would be rewritten again and again.

use super::super::layout;
use super::FileStore;
use super::disk::{FILE_MODE, gone};
use crate::base::Mono;
use crate::store::stream::StoreError;
use std::io;
use std::time::Duration;

/// The deadline after a purge or expiry. With [`GRACE`] it leaves time within three minutes.
pub(super) const LATER: Duration = Duration::from_secs(90);
/// The deadline after an erasure, or removals among which there may be one.
pub(super) const SOON: Duration = Duration::from_secs(1);
/// The deadline for what an earlier process has left.
const AFTER_START: Duration = Duration::from_secs(10);
/// A block is not rewritten if all its messages expire within this time.
const GRACE: Duration = Duration::from_secs(60);
/// After a block, the stream is left alone this many times as long as that block took.
const REST: u32 = 3;

impl FileStore {
    /// When [`FileStore::sweep`] should be called, if ever.
    pub(crate) fn sweep_at(&self) -> Option<Mono> {
        self.sweep_at
    }

    /// Has a block swept within `delay`.
    pub(super) fn plan_sweep(&mut self, at: usize, delay: Duration) {
        let Some(block) = self.blocks.get_mut(at) else { return };
        if block.sweep_at.is_none() || delay < LATER {
            let due = self.disk.env.clock().now().after(delay);
            for planned in [&mut block.sweep_at, &mut self.sweep_at] {
                *planned = Some(planned.map_or(due, |planned| planned.min(due)));
            }
        }
    }

    /// The same for a removal that the next start could not tell from an ack. Call it before that
    /// removal is written.
    pub(super) fn promise_sweep(&mut self, at: usize, delay: Duration) -> Result<(), StoreError> {
        self.plan_sweep(at, delay);
        self.blocks.get_mut(at).into_iter().for_each(|block| block.is_erased |= delay == SOON);
        self.mark_unswept()
    }

    /// Tells the next start that blocks await their sweep.
    pub(super) fn mark_unswept(&mut self) -> Result<(), StoreError> {
        // Nobody sweeps a store that is not maintained, such as a Raft log.
        if !self.is_marked_unswept && self.leaves_spent && self.sweep_at.is_some() {
            let fs = self.disk.env.fs();
            fs.write(&self.dir.join(layout::UNSWEPT), b"", FILE_MODE)?;
            fs.sync_dir(&self.dir)?;
            self.is_marked_unswept = true;
        }
        Ok(())
    }

    /// Plans the sweeps that an earlier process may have left, in a store that was just opened.
    pub(super) fn resume_sweeps(&mut self, now_ns: i64) {
        let marked = self.disk.env.fs().metadata(&self.dir.join(layout::UNSWEPT)).is_ok();
        self.is_marked_unswept = marked;
        self.sweep_at = marked.then(|| self.disk.env.clock().now().after(AFTER_START));
        let max_age = self.config.max_age.0;
        // A block's messages are younger than the end of the block before it.
        let mut begun_ns = i64::MIN;
        for at in 0..self.blocks.len() {
            let has_aged = max_age > 0 && begun_ns <= now_ns.saturating_sub(max_age);
            let block = &self.blocks[at];
            begun_ns = block.last.1;
            if (marked || has_aged || self.config.allow_msg_ttl) && block.may_have_removed() {
                self.plan_sweep(at, AFTER_START);
            }
        }
    }

    /// Sweeps the first block that is due. Returns whether a file has changed.
    ///
    /// # Errors
    /// The underlying I/O error. The store accepts no more messages then.
    pub(crate) fn sweep(&mut self, now_ns: i64) -> Result<bool, StoreError> {
        self.writing(|store| {
            let began = store.disk.env.clock().now();
            if store.sweep_at.is_none_or(|due| began < due) {
                return Ok(false);
            }
            let mut has_changed = false;
            let due =
                store.blocks.iter().position(|it| it.sweep_at.is_some_and(|due| due <= began));
            if let Some(at) = due {
                store.blocks[at].sweep_at = None;
                has_changed = match store.sweep_block(at, now_ns) {
                    // Readers report a block that cannot be decompressed; a rewrite would lose it.
                    Err(StoreError::Io(e)) if e.kind() == io::ErrorKind::InvalidData => false,
                    swept => swept?,
                };
            }
            let now = store.disk.env.clock().now();
            let next = store.blocks.iter().filter_map(|block| block.sweep_at).min();
            store.sweep_at = next.map(|next| next.max(now.after(REST * now.since(began))));
            if next.is_none() && store.is_marked_unswept {
                // Blocks that were removed must stay so.
                store.sync_dir()?;
                gone(store.disk.env.fs().remove_file(&store.dir.join(layout::UNSWEPT)))?;
                store.is_marked_unswept = false;
            }
            Ok(has_changed)
        })
    }

    fn sweep_block(&mut self, at: usize, now_ns: i64) -> Result<bool, StoreError> {
        let is_last = at + 1 == self.blocks.len();
        let block = &mut self.blocks[at];
        let expires_ns = block.last.1.saturating_add(self.config.max_age.0);
        let left = u64::try_from(expires_ns.saturating_sub(now_ns)).map(Duration::from_nanos);
        let is_leaving = self.config.max_age.0 > 0 && !is_last && block.messages > 0;
        if let Ok(left) = left
            && is_leaving
            && left < GRACE
            && !block.is_erased
        {
            self.plan_sweep(at, left + SOON);
            return Ok(false);
        }
        if !block.has_removed(&mut self.disk)? {
            return Ok(false);
        }
        // The messages that have replaced others must not be lost while those are gone for good.
        self.sync_now()?;
        if self.blocks[at].messages == 0 && self.remove_spent(at)? {
            return Ok(true);
        }
        let fits = self.has_room_to_rewrite(at);
        match fits {
            true => self.rewrite_block(at)?,
            false => self.plan_sweep(at, AFTER_START),
        }
        Ok(fits)
    }
}
