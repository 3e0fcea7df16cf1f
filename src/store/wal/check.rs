//! Finds the damage in a log without changing it.

use super::recover::{Flaw, Scan};
use super::segment::{self, Segment};
use super::sync_mark_file::SyncMarkFile;
use super::{Options, Wal};
use crate::base::Env;
use crate::store::file::files::FileError;

impl Wal {
    /// Reads all segments as [`Wal::open`] would, and describes what is damaged. Blocks.
    ///
    /// # Errors
    /// On an I/O error, or if a key is missing or wrong.
    pub(crate) fn check(env: &Env, options: &Options) -> Result<Vec<String>, FileError> {
        let (fs, dir) = (env.fs(), options.dir.display());
        let (mut scan, mut segments) = (Scan::default(), Vec::new());
        for (number, path) in segment::list(fs, &options.dir)? {
            let segment = Segment::open(fs, number, path)?;
            let len = segment.file.len().map_err(|e| segment.error(e))?;
            scan.read(&segment, len)?;
            segments.push((segment, len));
        }
        let is_lost = !scan.has_mark();
        SyncMarkFile::read(fs, &options.dir)
            .into_iter()
            .for_each(|mark| scan.add_copied_mark(mark));
        scan.settle(&mut segments, options);
        let keys = options.keys.as_deref();
        segments.iter_mut().try_for_each(|(segment, _)| segment.read_beginning(keys))?;
        let flaws = scan.flaws.iter().map(|(at, flaw)| {
            let cause = match flaw {
                Flaw::Body => "a record does not match its checksum",
                Flaw::Hole => "records are unreadable or missing",
                Flaw::Incomplete => "a torn write",
                Flaw::MissingFile => "the file is missing",
            };
            match segments.iter().find(|(segment, _)| segment.number == at.segment) {
                Some((it, _)) => format!("{} at byte {}: {cause}", it.path.display(), at.offset),
                None => format!("{dir}, segment {}: {cause}", at.segment),
            }
        });
        Ok(flaws.chain(is_lost.then(|| format!("{dir}: the log is missing or cut off"))).collect())
    }
}
