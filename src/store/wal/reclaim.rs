//! Begins new segments, and retires old ones after their live records are copied to the end.
//!
//! The oldest segments go first. A record that removes others lies behind them, so they never
//! outlast it.
//!
//! A busy log keeps one retired file for its next segment. The old bytes in it leave the disk as soon as other dead
//! ones.
//!
//! The log's budget is a quarter of the room that it and the volume's free space have together. Segments
//! shrink with it, and so does what may be live.

use super::Wal;
use super::segment::{Active, Reader, Segment};
use super::writer::{Body, Writer};
use crate::base::Mono;
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::store::file::files::FileError;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Removed data leaves the disk after this time and a second for each live MiB, which is copied then.
const DEAD_FOR_MIN: Duration = Duration::from_secs(10);
const DEAD_FOR_MAX: Duration = Duration::from_secs(60);
/// Erased data, and all on a disk that is nearly full, waits this fraction of that time.
const HURRY: u32 = 20;
/// The oldest segment is retired once at most this fraction of it is live.
const NEARLY_DEAD: u64 = 16;
/// The shortest segment of a small volume, and the most live bytes on a large one.
const SEGMENT_LEN_MIN: u64 = 256 << 10;
const LIVE_MAX: u64 = 256 << 20;

/// The records that were replaced or removed.
#[derive(Debug, Default)]
pub struct Waste {
    /// Since when each segment has had any.
    since: SortedMap<u32, Mono>,
    /// The last segment that holds erased data.
    erased: Option<u32>,
    /// The retired file that the next segment may use, and when its bytes have to go.
    spare: Option<(PathBuf, Mono)>,
    /// The same time for the old bytes in the active segment's file.
    reused_until: Option<Mono>,
}

impl Waste {
    fn is_spare_overdue(&self, now: Mono) -> bool {
        self.spare.as_ref().is_some_and(|(_, until)| *until <= now)
    }
}

impl Wal {
    fn budget(&self) -> u64 {
        self.env.space().free().saturating_add(self.len.load(Ordering::Relaxed)) / 4
    }

    pub(super) fn segment_len(&self) -> u64 {
        (self.budget() / 8).max(SEGMENT_LEN_MIN).min(self.options.segment_len)
    }

    /// The live bytes above which the owner should remove entries early.
    pub fn live_max(&self) -> u64 {
        if self.env.space().admits(0) { LIVE_MAX.min(self.budget() / 2) } else { 0 }
    }

    /// Whether half of [`Wal::live_max`] was live when space was last looked at.
    pub fn is_crowded(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }

    /// Has what was removed so far leave the disk within seconds.
    pub fn erase_removed(&self) {
        self.erases.store(true, Ordering::Relaxed);
    }

    /// Completes when a segment has filled up, so that [`Wal::reclaim`] should not wait for its time.
    pub async fn segment_full(&self) {
        self.filled.notified().await;
    }

    /// Whether [`Wal::reclaim`] has anything to do, too much is live, or there is an error to report. Never blocks.
    pub fn needs_reclaim(&self, now: Mono) -> bool {
        let Some(mut waste) = self.reclaiming.lock_within(Duration::ZERO) else { return true };
        let Some(writer) = self.writer.lock_within(Duration::ZERO) else { return true };
        self.last_to_retire(&writer, &mut waste, now).is_some()
            || waste.is_spare_overdue(now)
            || writer.end().offset >= self.segment_len()
            || writer.index.live() > self.live_max()
            || !writer.is_flushed()
            || writer.check().is_err()
    }

    /// Ends a full segment and frees space. Call it a few times a second. Blocks.
    pub fn reclaim(&self, now: Mono) -> Result<(), FileError> {
        let mut waste = self.reclaiming.lock();
        self.flush()?;
        let writer = self.writer.lock();
        let (last, end) = (self.last_to_retire(&writer, &mut waste, now), writer.end());
        drop(writer);
        if waste.is_spare_overdue(now) {
            self.remove_spare(&mut waste)?;
        }
        let is_full = end.offset >= self.segment_len();
        if is_full || last == Some(end.segment) {
            let spare = waste.spare.take_if(|_| is_full);
            self.roll(end.segment, &mut waste, spare)?;
        }
        let Some(last) = last else { return Ok(()) };
        self.copy_forward(last)?;
        // The copies must be durable before a mark disowns the originals, and the mark before the
        // files go.
        self.sync()?;
        let mut retired = self.retire(last)?;
        // A reader may still have the segment.
        let may_stay =
            waste.spare.is_none() && waste.erased.is_none() && !self.env.space().is_tight();
        let until = waste.since.get(&last).unwrap_or(&now).after(DEAD_FOR_MIN);
        let spare = retired.pop_if(|(segment, len)| {
            may_stay && now < until && *len >= self.segment_len() && Arc::strong_count(segment) == 1
        });
        waste.since.retain(|number, _| *number > last);
        waste.erased.take_if(|number| *number <= last);
        self.sync()?;
        if let Some((segment, _)) = spare {
            waste.spare = Some((segment.path.clone(), until));
        }
        retired
            .iter()
            .try_for_each(|(it, _)| self.env.fs().remove_file(&it.path).map_err(|e| it.error(e)))
    }

    pub(super) fn remove_spare(&self, waste: &mut Waste) -> Result<(), FileError> {
        let Some((path, _)) = waste.spare.take() else { return Ok(()) };
        self.env.fs().remove_file(&path).map_err(FileError::io(&path))
    }

    fn roll(
        &self,
        previous: u32,
        waste: &mut Waste,
        spare: Option<(PathBuf, Mono)>,
    ) -> Result<(), FileError> {
        let (spare, until) = spare.unzip();
        let next = Active::create(&self.env, &self.options, previous, spare.as_deref())?;
        let (sealed, len) = match next.0.segment.publish(self.env.fs(), &self.options.dir) {
            // Another try would make a second segment of this number.
            Err(FileError::Io { source, .. }) => Err(self.writer.lock().fail(source)),
            published => published.and_then(|()| self.writer.lock().roll(next)),
        }?;
        waste.reused_until = until;
        self.flush()?;
        // The old bytes that it has not overwritten.
        if sealed.is_reused() {
            sealed.file.set_len(len).map_err(|e| sealed.error(e))
        } else {
            Ok(())
        }
    }

    /// The newest of the segments that should go now.
    fn last_to_retire(&self, writer: &Writer, waste: &mut Waste, now: Mono) -> Option<u32> {
        let (index, end, space) = (&writer.index, writer.end(), self.env.space());
        self.len.store(writer.len(), Ordering::Relaxed);
        let numbers = || writer.sealed.keys().copied().chain([end.segment]);
        for number in numbers().filter(|number| index.usage(*number).has_dead) {
            waste.since.entry(number).or_insert(now);
        }
        let erases = self.erases.swap(false, Ordering::Relaxed);
        if erases {
            waste.erased = waste.since.keys().next_back().copied();
        }
        if erases || space.is_tight() {
            let spare = waste.spare.iter_mut().map(|(_, until)| until);
            spare.chain(&mut waste.reused_until).for_each(|until| *until = now);
        }
        let live = index.live();
        space.set_owed(live);
        self.is_crowded.store(live > self.live_max() / 2, Ordering::Relaxed);
        let mut limit = DEAD_FOR_MAX.min(DEAD_FOR_MIN + Duration::from_secs(live >> 20));
        if waste.erased.is_some() || !space.admits(0) {
            limit /= HURRY;
        }
        let overdue = waste.since.iter().rfind(|(_, since)| now.since(**since) >= limit);
        let mut dead = writer.len() - live;
        let wasteful = writer.sealed.iter().take_while(|(number, (_, len))| {
            let own = index.usage(**number).live;
            let goes = own <= len / NEARLY_DEAD || dead > live.max(2 * self.segment_len());
            dead -= len - own;
            goes
        });
        let reused = waste.reused_until.filter(|until| *until <= now).map(|_| end.segment);
        let due = wasteful.last().map(|(number, _)| *number);
        let due = due.max(overdue.map(|(number, _)| *number)).max(reused)?;
        let mut copied = 0;
        let fits = |number: &u32| {
            copied += index.usage(*number).live;
            // The copy may use the reserve, since it frees more. Groups write meanwhile.
            *number <= due && copied <= space.left() / 2
        };
        numbers().take_while(fits).last()
    }

    /// Copies the live records of the sealed segments up to `last` to the end. Returns the segments in
    /// which one was damaged.
    pub(super) fn copy_forward(&self, last: u32) -> Result<SortedSet<u32>, FileError> {
        let (mut live, mut damaged) = (Vec::new(), SortedSet::new());
        let logs = self.writer.lock().index.logs();
        logs.into_iter().for_each(|log| self.writer.lock().index.collect(log, last, &mut live));
        live.order_by_key(|(at, _)| *at);
        for records in live.chunk_by(|a, b| a.0.segment == b.0.segment) {
            let segment = self.written_segment(self.writer.lock(), records[records.len() - 1].0)?;
            let mut reader = Reader::sequential(&segment);
            for (at, operation) in records {
                let content = reader.content(*at)?;
                let mut writer = self.writer.lock();
                if writer.index.find(*operation) == Some(*at) {
                    writer.push(*operation, content.as_deref().map(Body::new))?;
                    damaged.extend(content.is_none().then_some(at.segment));
                }
                let buffered = writer.buffered();
                drop(writer);
                self.make_room(buffered)?;
            }
        }
        Ok(damaged)
    }

    /// Appends a mark that disowns the segments up to `last`, and returns them with their lengths.
    pub(super) fn retire(&self, last: u32) -> Result<Vec<(Arc<Segment>, u64)>, FileError> {
        let mut writer = self.writer.lock();
        let retired = writer.sealed.remove_if(&mut |number, _| *number <= last);
        retired.iter().for_each(|(number, _)| writer.index.retire(*number));
        writer.mark.first_segment = last + 1;
        writer.push_mark()?;
        writer.changed = writer.end();
        Ok(retired.into_iter().map(|(_, segment)| segment).collect())
    }
}
