//! Opens the log: reads all segments, and begins a new one.
//!
//! The old files are never changed, and the new one counts only once it is whole. So a crash during
//! recovery loses nothing, not even the evidence of a loss. What is live is copied into the new segment,
//! with the configured key. If room is short, the old segments stay instead, unless they are damaged or
//! have another key.
//!
//! After a reboot, bad bytes beyond the last synced position are a torn end: all from there on is
//! dropped. Other bad bytes are damage, and reading resumes at the next sound header. A damaged body
//! concerns only its own record. For lost headers, the next mark tells whose they may have been.

use super::index::{Index, Location};
use super::record::{FORMAT, HEADER_LEN, Kind, Mark, Operation, Position, RESUMES};
use super::segment::{self, Active, Reader, Segment, UNPUBLISHED};
use super::sync_mark_file::SyncMarkFile;
use super::writer::{Body, Writer};
use super::{LOSS, LogId, Loss, NAME, Options, Wal};
use crate::base::Env;
use crate::base::codec::Cursor;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::store::file::files::FileError;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What is wrong at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// A record's body fails its checksum.
    Body,
    /// Records are unreadable or missing.
    Hole,
    /// The file ends within a record, and nothing follows: a write was interrupted.
    Incomplete,
    /// A segment is gone.
    MissingFile,
}

/// All that the segments hold, in order.
#[derive(Default)]
pub(super) struct Scan {
    records: Vec<(Location, Operation)>,
    marks: Vec<(Position, Mark)>,
    pub(super) flaws: SortedMap<Position, Flaw>,
    /// The ends of the segments that lack their last record, and where a torn end begins.
    open_ends: Vec<Position>,
    /// The last segment that is known to have existed.
    last_segment: u32,
}

impl Scan {
    /// Adds a segment of this length.
    pub(super) fn read(&mut self, segment: &Segment, len: u64) -> Result<(), FileError> {
        let (mut reader, mut is_in_hole) = (Reader::sequential(segment), false);
        let mut at = Position { segment: segment.number, offset: 0 };
        self.last_segment = segment.number;
        let (mut has_tail, mut sound_end) = (false, at);
        while at.offset + HEADER_LEN as u64 <= len {
            let Some(header) = reader.header(at.offset)? else {
                if !std::mem::replace(&mut is_in_hole, true) {
                    self.flaws.insert(at, Flaw::Hole);
                }
                at.offset += 1;
                continue;
            };
            is_in_hole = false;
            let record = Location { segment: at.segment, offset: at.offset, len: header.len };
            if at.offset + record.size() > len {
                break;
            }
            let body = reader.stored_body(at.offset, &header)?;
            // An empty body cannot be torn. It fails as the copy of a damaged one.
            if body.is_none() && header.len > 0 {
                self.flaws.insert(at, Flaw::Body);
            } else {
                sound_end.offset = at.offset + record.size();
            }
            match header.operation.kind {
                Kind::Begin if header.operation.number == RESUMES => {
                    let end = body.and_then(|body| Position::decode(&mut Cursor::new(body)));
                    end.into_iter().for_each(|end| self.skip(end, segment.number));
                }
                Kind::Begin => has_tail = header.operation.number != FORMAT,
                Kind::Tail => {
                    self.open_ends.push(at);
                    return Ok(());
                }
                Kind::End => {
                    self.last_segment = segment.number.saturating_add(1);
                    return Ok(());
                }
                Kind::Mark => {
                    let mark = body.and_then(|body| Mark::decode(header.operation.number, body));
                    self.marks.extend(mark.map(|mark| (at, mark)));
                }
                _ => self.records.push((record, header.operation)),
            }
            at.offset += record.size();
        }
        if has_tail {
            // The write that would have ended in a tail was interrupted, and old bytes or zeros follow.
            at = sound_end;
            self.flaws.retain(|flawed, _| *flawed < at);
            self.records.retain(|(record, _)| record.position() < at);
        }
        if at.offset < len || len == 0 {
            self.flaws.insert(at, Flaw::Incomplete);
        }
        self.open_ends.push(at);
        Ok(())
    }

    /// Drops what an earlier start has dropped: all from `end` up to the segment that it began.
    fn skip(&mut self, end: Position, segment: u32) {
        let stays = |at: &Position| *at < end || at.segment >= segment;
        self.records.retain(|(at, _)| stays(&at.position()));
        self.flaws.retain(|at, _| stays(at));
        self.open_ends.retain(stays);
    }

    pub(super) fn has_mark(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Adds the mark from the [`SyncMarkFile`], if the segments have lost it.
    pub(super) fn add_copied_mark(&mut self, (at, mark): (Position, Mark)) {
        if self.marks.last().is_none_or(|(last, _)| *last < at) {
            self.last_segment = self.last_segment.max(at.segment);
            self.marks.push((at, mark));
        }
    }

    /// Drops what is retired or torn, so that the remaining flaws are damage or an interrupted write.
    /// Returns whether the machine may have lost what was not synced.
    pub(super) fn settle(&mut self, segments: &mut Vec<(Segment, u64)>, options: &Options) -> bool {
        let Some((marked, last)) = self.marks.last().cloned() else { return true };
        let newest = self.records.last().map_or(marked, |(at, _)| at.position().max(marked));
        let cut_short =
            self.open_ends.iter().filter(|end| end.segment < newest.segment || **end < last.synced);
        self.flaws.extend(cut_short.map(|end| (*end, Flaw::Hole)));
        segments.retain(|(segment, _)| segment.number >= last.first_segment);
        self.flaws.retain(|at, _| at.segment >= last.first_segment);
        let is_same_boot = options.boot.is_some() && options.boot == last.boot;
        let unsynced = self.flaws.range(last.synced..).next().map(|(at, _)| *at);
        let torn = unsynced.filter(|_| !is_same_boot);
        let stays =
            |at: Position| at.segment >= last.first_segment && torn.is_none_or(|torn| at < torn);
        self.records.retain(|(at, _)| stays(at.position()));
        self.flaws.retain(|at, _| stays(*at));
        let is_missing = |number: &u32| segments.iter().all(|(it, _)| it.number != *number);
        if let Some(segment) = (last.first_segment..=self.last_segment).find(is_missing) {
            self.flaws.insert(Position { segment, offset: 0 }, Flaw::MissingFile);
        }
        self.open_ends.retain(|at| stays(*at));
        self.open_ends.extend(torn);
        !is_same_boot
    }

    /// What each of the `logs` may have lost.
    fn losses(&self, logs: Vec<LogId>, is_rebooted: bool) -> Vec<(LogId, Loss)> {
        let is_interrupted = self.flaws.values().any(|flaw| *flaw == Flaw::Incomplete);
        let last = self.marks.last().map(|(_, mark)| mark);
        let was_unsynced = |log: &LogId| match last {
            Some(Mark { busy: Some(busy), .. }) => {
                (is_rebooted || is_interrupted) && busy.contains(log)
            }
            // No copy of a mark tells such a log's interrupted write from a cut.
            _ => is_interrupted || is_rebooted && last.is_some_and(|mark| !mark.always_synced),
        };
        let mut are_all_damaged = last.is_none();
        let mut damaged = SortedSet::<LogId>::new();
        for (at, flaw) in &self.flaws {
            let next = self.marks.get(self.marks.partition_point(|(marked, _)| marked < at));
            match (flaw, next) {
                (Flaw::Body | Flaw::Incomplete, _) => {}
                (Flaw::Hole, Some((_, mark))) if mark.since <= *at => {
                    damaged.extend(mark.writers.iter().copied())
                }
                (Flaw::Hole | Flaw::MissingFile, _) => are_all_damaged = true,
            }
        }
        let loss = |log| match are_all_damaged || damaged.contains(&log) {
            true => Some((log, Loss::Damage)),
            false => was_unsynced(&log).then_some((log, Loss::Unsynced)),
        };
        logs.into_iter().filter_map(loss).collect()
    }
}

impl Wal {
    /// Whether a folder has any segment.
    pub fn exists(env: &Env, dir: &Path) -> Result<bool, FileError> {
        match segment::list(env.fs(), dir) {
            Err(e) if e.is_not_found() => Ok(false),
            segments => Ok(!segments?.is_empty()),
        }
    }

    /// Opens the log in a folder, which may be empty. Also returns where damaged segments are kept now.
    /// Blocks.
    ///
    /// # Errors
    /// On an I/O error, or if a key is missing or wrong.
    pub fn open(env: &Env, options: Options) -> Result<(Self, Vec<PathBuf>), FileError> {
        let (fs, keys) = (env.fs(), options.keys.as_deref());
        let (files, mut scan, mut segments) =
            (segment::list(fs, &options.dir)?, Scan::default(), Vec::new());
        for (number, path) in &files {
            let segment = Segment::open(fs, *number, path.clone())?;
            let len = segment.file.len().map_err(|e| segment.error(e))?;
            scan.read(&segment, len)?;
            segments.push((segment, len));
        }
        SyncMarkFile::read(fs, &options.dir)
            .into_iter()
            .for_each(|mark| scan.add_copied_mark(mark));
        let is_rebooted = scan.settle(&mut segments, &options);
        segments.iter_mut().try_for_each(|(segment, _)| segment.read_beginning(keys))?;
        let mut index = Index::default();
        scan.records.drain(..).for_each(|(at, operation)| index.apply(operation, at));
        let reused = segments.iter().filter(|(segment, _)| segment.is_reused());
        reused.for_each(|(segment, _)| index.note_dead(segment.number));
        let losses = scan.losses(index.logs(), is_rebooted);
        let flawed = scan.flaws.iter().filter(|(_, flaw)| **flaw != Flaw::Incomplete);
        let mut damaged: SortedSet<u32> = flawed.map(|(at, _)| at.segment).collect();
        let has_key = |(segment, _): &(Segment, u64)| {
            segment.key.as_ref().map_or(keys.is_none(), |key| key.is_current())
        };
        // The streams need room for the same entries.
        let is_short = !env.space().admits(index.live()) || env.buggify("start in place");
        let kept_end = scan.open_ends.iter().min().zip(scan.marks.last());
        let kept_end =
            kept_end.filter(|_| is_short && damaged.is_empty() && segments.iter().all(has_key));
        let new = Active::create(env, &options, scan.last_segment, None)?;
        let mut writer = Writer::new(index, new, &options);
        writer.sealed =
            segments.into_iter().map(|(it, len)| (it.number, (Arc::new(it), len))).collect();
        let wal = Self {
            env: env.clone(),
            options,
            follows_power_cut: is_rebooted
                && scan.marks.last().is_some_and(|it| !it.1.always_synced),
            reclaiming: Mutex::new(Rank::WalReclaim, Default::default()),
            len: 0.into(),
            erases: false.into(),
            filled: Default::default(),
            syncing: Mutex::new(Rank::WalSync, SyncMarkFile::default()),
            output: Mutex::new(Rank::WalOutput, Default::default()),
            position: 0.into(),
            synced: 0.into(),
            is_failing: false.into(),
            is_crowded: false.into(),
            writer: Mutex::new(Rank::Wal, writer),
            later: Mutex::new(Rank::Leaf, Default::default()),
        };
        // The unfinished copy may be what fills the disk.
        let remove_copy = |_: &FileError| _ = fs.remove_file(&wal.options.dir.join(UNPUBLISHED));
        let begun = match kept_end {
            Some((end, (_, mark))) => wal.resume(*end, mark.first_segment, losses),
            None => wal.rewrite(scan.last_segment, losses).map(|more| damaged.extend(more)),
        };
        begun.and_then(|()| wal.publish()).inspect_err(remove_copy)?;
        let first = wal.writer.lock().mark.first_segment;
        let kept =
            wal.discard(files.into_iter().filter(|(number, _)| *number < first), &damaged)?;
        Ok((wal, kept))
    }

    /// Goes on after the segments from `first` on, whose records end at `end`.
    fn resume(
        &self,
        end: Position,
        first: u32,
        losses: Vec<(LogId, Loss)>,
    ) -> Result<(), FileError> {
        let mut writer = self.writer.lock();
        // The last process may have ended before it synced them.
        for (segment, _) in writer.sealed.values() {
            segment.file.sync_data().map_err(|e| segment.error(e))?;
        }
        writer.push(Operation::general(Kind::Begin, RESUMES), Some(Body::new(&end.encode())))?;
        drop(writer);
        self.take_stock(losses)?;
        let mut writer = self.writer.lock();
        (writer.mark.first_segment, writer.mark.synced) = (first, writer.end());
        writer.push_mark().map(drop)
    }

    /// Replaces the segments up to `last` by the new one. Returns those with damaged live records.
    fn rewrite(&self, last: u32, losses: Vec<(LogId, Loss)>) -> Result<SortedSet<u32>, FileError> {
        self.take_stock(losses)?;
        let damaged = self.copy_forward(last)?;
        let mut writer = self.writer.lock();
        writer.mark.synced = writer.end();
        drop(writer);
        self.retire(last)?;
        Ok(damaged)
    }

    fn take_stock(&self, losses: Vec<(LogId, Loss)>) -> Result<(), FileError> {
        for (log, loss) in losses {
            if self.loss(log)? < Some(loss) {
                self.change(Kind::Value, log, LOSS, &[loss as u8])?;
            }
        }
        self.read_names()
    }

    /// Makes the new segment count.
    fn publish(&self) -> Result<(), FileError> {
        self.flush()?;
        let (mut output, mut writer) = (self.output.lock(), self.writer.lock());
        writer.active().publish(self.env.fs(), &self.options.dir)?;
        (writer.mark.synced, output.keeps_unsynced) = (writer.end(), self.options.always_synced);
        Ok(())
    }

    /// Finds the newest log of each name, and deletes all others.
    fn read_names(&self) -> Result<(), FileError> {
        let logs = self.writer.lock().index.logs();
        for log in logs {
            let name = self
                .read(Kind::Value, log, NAME)?
                .sound()
                .and_then(|it| String::from_utf8(it).ok());
            if let Some(gone) =
                name.map_or(Some(log), |name| self.writer.lock().names.insert(name, log))
            {
                self.change(Kind::Delete, gone, 0, &[])?;
            }
        }
        Ok(())
    }

    /// Removes the old segments, but sets the `damaged` ones aside.
    fn discard(
        &self,
        files: impl Iterator<Item = (u32, PathBuf)>,
        damaged: &SortedSet<u32>,
    ) -> Result<Vec<PathBuf>, FileError> {
        let (fs, place, mut kept) = (self.env.fs(), &self.options.set_aside, Vec::new());
        for (number, path) in files {
            if damaged.contains(&number) {
                let to = place.join(path.file_name().unwrap_or_default());
                fs.create_dir_all(place)
                    .and_then(|()| fs.rename(&path, &to))
                    .map_err(FileError::io(&to))?;
                kept.push(to);
            } else {
                fs.remove_file(&path).map_err(FileError::io(&path))?;
            }
        }
        Ok(kept)
    }
}
