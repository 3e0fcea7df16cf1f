//! Begins new segments, and retires old ones after their live records are copied to the end.
//!
//! The oldest segments go first. A record that removes others lies behind them, so they never
//! outlast it.

use super::Wal;
use super::segment::{Reader, Segment};
use super::writer::Writer;
use crate::base::Mono;
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::store::file::files::FileError;
use std::sync::Arc;
use std::time::Duration;

/// Removed data leaves the disk after this time and a second for each live MiB, which is copied then.
const DEAD_FOR_MIN: Duration = Duration::from_secs(10);
const DEAD_FOR_MAX: Duration = Duration::from_secs(600);
/// The oldest segment is retired once at most this fraction of it is live.
const NEARLY_DEAD: u64 = 16;

impl Wal {
    /// Whether [`Wal::reclaim`] has anything to do, or an error to report.
    pub fn needs_reclaim(&self, now: Mono) -> bool {
        let (mut dead_since, writer) = (self.reclaiming.lock(), self.writer.lock());
        self.last_to_retire(&writer, &mut dead_since, now).is_some()
            || writer.end().offset >= self.options.segment_len
            || !writer.is_flushed()
            || writer.check().is_err()
    }

    /// Ends a full segment and frees space. Call it a few times a second. Blocks.
    pub fn reclaim(&self, now: Mono) -> Result<(), FileError> {
        let (mut dead_since, mut writer) = (self.reclaiming.lock(), self.writer.lock());
        writer.flush()?;
        let (last, end) = (self.last_to_retire(&writer, &mut dead_since, now), writer.end());
        drop(writer);
        if end.offset >= self.options.segment_len || last == Some(end.segment) {
            self.roll(end.segment)?;
        }
        let Some(last) = last else { return Ok(()) };
        self.copy_forward(last)?;
        // The copies must be durable before a mark disowns the originals, and the mark before the
        // files go.
        self.sync()?;
        let retired = self.retire(last)?;
        dead_since.retain(|number, _| *number > last);
        self.sync()?;
        retired
            .iter()
            .try_for_each(|it| self.env.fs().remove_file(&it.path).map_err(|e| it.error(e)))
    }

    fn roll(&self, previous: u32) -> Result<(), FileError> {
        let (fs, dir) = (self.env.fs(), &self.options.dir);
        let next = Segment::create(&self.env, dir, previous, self.options.keys.as_deref())?;
        match next.0.publish(fs, dir) {
            // Another try would make a second segment of this number.
            Err(FileError::Io { source, .. }) => Err(self.writer.lock().fail(source)),
            published => published.and_then(|()| self.writer.lock().roll(next)),
        }
    }

    /// The newest of the segments that should go now.
    fn last_to_retire(
        &self,
        writer: &Writer,
        dead_since: &mut SortedMap<u32, Mono>,
        now: Mono,
    ) -> Option<u32> {
        let (index, end) = (&writer.index, writer.end());
        for number in writer.sealed.keys().chain([&end.segment]) {
            if index.usage(*number).has_dead {
                dead_since.entry(*number).or_insert(now);
            }
        }
        let live = index.live();
        let limit = DEAD_FOR_MAX.min(DEAD_FOR_MIN + Duration::from_secs(live >> 20));
        let overdue = dead_since.iter().rfind(|(_, since)| now.since(**since) >= limit);
        let mut dead = writer.sealed.values().map(|(_, len)| len).sum::<u64>() + end.offset - live;
        let wasteful = writer.sealed.iter().take_while(|(number, (_, len))| {
            let own = index.usage(**number).live;
            let goes = own <= len / NEARLY_DEAD || dead > live.max(2 * self.options.segment_len);
            dead -= len - own;
            goes
        });
        wasteful.last().map(|(number, _)| *number).max(overdue.map(|(number, _)| *number))
    }

    /// Copies the live records of the sealed segments up to `last` to the end. Returns the segments in
    /// which one was damaged.
    pub(super) fn copy_forward(&self, last: u32) -> Result<SortedSet<u32>, FileError> {
        let (mut live, mut damaged) = (Vec::new(), SortedSet::new());
        let logs = self.writer.lock().index.logs();
        logs.into_iter().for_each(|log| self.writer.lock().index.collect(log, last, &mut live));
        live.order_by_key(|(at, _)| *at);
        for records in live.chunk_by(|a, b| a.0.segment == b.0.segment) {
            let segment = self.writer.lock().segment_of(records[0].0)?;
            let mut reader = Reader::sequential(&segment);
            for (at, operation) in records {
                let content = reader.content(*at)?;
                let mut writer = self.writer.lock();
                if writer.index.find(*operation) == Some(*at) {
                    writer.push(*operation, content.as_deref())?;
                    damaged.extend(content.is_none().then_some(at.segment));
                }
            }
        }
        Ok(damaged)
    }

    /// Appends a mark that disowns the segments up to `last`, and returns them.
    pub(super) fn retire(&self, last: u32) -> Result<Vec<Arc<Segment>>, FileError> {
        let mut writer = self.writer.lock();
        let retired = writer.sealed.remove_if(&mut |number, _| *number <= last);
        retired.iter().for_each(|(number, _)| writer.index.retire(*number));
        writer.mark.first_segment = last + 1;
        writer.push_mark()?;
        writer.changed = writer.end();
        Ok(retired.into_iter().map(|(_, (segment, _))| segment).collect())
    }
}
