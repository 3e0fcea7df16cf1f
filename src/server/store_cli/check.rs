//! `nats-server store check`.

use super::find::{self, Found, Place};
use super::logs::{self, CheckedLog};
use super::{Args, DAMAGED, Keys, SOUND, UNREADABLE, report, unwritable};
use crate::base::Env;
use crate::base::fs::Fs;
use crate::store::file::consumers::{self, Consumer, ConsumerError};
use crate::store::file::crypt::CryptError;
use crate::store::file::files::FileError;
use crate::store::file::layout;
use crate::store::file::recover::{self, Options, RecoverError, Recovered};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// After this long without changes, a stream counts as not being written to.
pub(super) const QUIET_NS: i64 = 2_000_000_000;
/// How long to wait before checking again, so that a server can finish its writes.
pub(super) const PAUSE: Duration = Duration::from_millis(200);
/// How often to check a stream that a server keeps changing.
const LOOKS_MAX: usize = 25;

/// The result of checking a stream.
pub(super) struct Checked {
    /// The stream's folder.
    pub place: Place,
    /// The stream, or why it cannot be read.
    pub stream: Result<Recovered, RecoverError>,
    /// Its consumers, or why they cannot be read.
    pub consumers: Result<Vec<Consumer>, FileError>,
    /// Whether a server keeps changing it, so that the files were read at different moments.
    pub in_use: bool,
}

impl Checked {
    /// The exit status for this stream alone.
    fn status(&self) -> u8 {
        let stream = match &self.stream {
            Ok(found) if found.damage.is_empty() && found.malformed.is_empty() => SOUND,
            Ok(_) => DAMAGED,
            // The stream may be sound, but a server kept changing it.
            Err(_) if self.in_use => UNREADABLE,
            Err(problem) => stream_status(problem),
        };
        let consumers = match &self.consumers {
            Ok(consumers) => consumers.iter().map(status_of_consumer).max().unwrap_or(SOUND),
            Err(problem) => file_status(problem),
        };
        stream.max(consumers)
    }

    /// The files and offsets with damage.
    fn damaged_places(&self) -> Vec<(PathBuf, u64)> {
        let damage = self.stream.as_ref().map_or(&[][..], |found| &found.damage);
        let consumers = self.consumers.iter().flatten();
        let journals =
            consumers.filter_map(|it| Some((journal(&self.place, &it.name), it.journal_damage?)));
        damage.iter().map(|damage| (damage.file.clone(), damage.offset)).chain(journals).collect()
    }
}

/// The path of a consumer's journal.
fn journal(place: &Place, consumer: &str) -> PathBuf {
    layout::consumer(&place.dir, consumer).join(layout::CONSUMER_JOURNAL)
}

fn status_of_consumer(consumer: &Consumer) -> u8 {
    let sum =
        if consumer.sum_matches && consumer.journal_damage.is_none() { SOUND } else { DAMAGED };
    let info = consumer.info.as_ref().err().map_or(SOUND, consumer_status);
    sum.max(info).max(consumer.state.as_ref().err().map_or(SOUND, consumer_status))
}

/// The exit status for a stream that cannot be recovered: damaged or unreadable.
pub(super) fn stream_status(problem: &RecoverError) -> u8 {
    match problem {
        RecoverError::Meta { .. } | RecoverError::Name { .. } => DAMAGED,
        RecoverError::File(e) => file_status(e),
    }
}

/// Like [`stream_status`], for a file of a consumer.
pub(super) fn consumer_status(problem: &ConsumerError) -> u8 {
    match problem {
        ConsumerError::File(e) => file_status(e),
        // The cause is the unreadable meta.inf, which has its own status.
        ConsumerError::Sealed(_) => SOUND,
        ConsumerError::Meta { .. } | ConsumerError::State { .. } => DAMAGED,
    }
}

/// Like [`stream_status`], for any file. A missing or damaged file is damage; one without
/// permission or without its key is unreadable.
pub(super) fn file_status(problem: &FileError) -> u8 {
    match problem {
        FileError::Io { source, .. } if source.kind() == ErrorKind::NotFound => DAMAGED,
        FileError::Crypt { source: CryptError::Damaged | CryptError::KeyFile(_), .. } => DAMAGED,
        FileError::Io { .. } | FileError::NoKey(_) | FileError::Crypt { .. } => UNREADABLE,
    }
}

/// Checks a folder and writes the report to `out`. Returns the exit status.
pub(super) fn run(env: &Env, args: &Args, out: &mut dyn Write) -> Result<u8, String> {
    let keys = Keys::load(env, args)?;
    let dir = env.absolute(args.dir()).map_err(|e| format!("{}: {e}", args.dir()))?;
    super::export::warn_if_due(env, &dir);
    let Found { streams, logs, closed } = find::streams(env.fs(), &dir)?;
    let mut checked = Vec::with_capacity(streams.len());
    for (done, place) in streams.iter().enumerate() {
        progress(env, done, streams.len(), &place.stream);
        checked.extend(check(env, &keys, place)?);
    }
    progress(env, streams.len(), streams.len(), "");
    let logs: Vec<_> = logs.iter().flat_map(|account| logs::check(env, &keys, account)).collect();
    let written = match args.is_set("json") {
        true => report::json(&checked, &logs, &closed, out),
        false => report::text(&checked, &logs, &closed, out),
    };
    match written {
        Err(e) if e.kind() != ErrorKind::BrokenPipe => return Err(unwritable(&e)),
        _ => {}
    }
    let status = checked.iter().map(Checked::status).chain(logs.iter().map(CheckedLog::status));
    let status = status.max().unwrap_or(SOUND);
    Ok(if closed.is_empty() { status } else { UNREADABLE })
}

/// Checks a stream. While it seems damaged and its files change, checks again, because a server may
/// write some files while others are read. Returns `None` if the stream was removed.
fn check(env: &Env, keys: &Keys, place: &Place) -> Result<Option<Checked>, String> {
    let (mut looks, mut seen) = (0, Vec::new());
    loop {
        looks += 1;
        // From before the look: however long that takes, changes during it must count.
        let quiet_since_ns = env.clock().wall_ns().saturating_sub(QUIET_NS);
        let mut checked = look_at(env, keys, place.clone());
        if checked.status() != DAMAGED {
            return only(checked).map(Some);
        }
        match has_changed(env.fs(), &place.dir, quiet_since_ns) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            changed => checked.in_use = changed.unwrap_or(false),
        }
        if !checked.in_use {
            return only(checked).map(Some);
        }
        if looks == LOOKS_MAX {
            // Real damage stays in the same place, so keep only that.
            if let Ok(found) = &mut checked.stream {
                found.damage.retain(|damage| seen.contains(&(damage.file.clone(), damage.offset)));
            }
            for consumer in checked.consumers.iter_mut().flatten() {
                consumer
                    .journal_damage
                    .take_if(|at| !seen.contains(&(journal(place, &consumer.name), *at)));
            }
            return only(checked).map(Some);
        }
        seen = checked.damaged_places();
        #[expect(clippy::disallowed_methods, reason = "the command runs without a runtime")]
        env.pause(PAUSE);
    }
}

/// Whether a file, or anything in a folder, has changed after `since_ns`. What is removed meanwhile
/// changes its folder, so the folder itself is asked last.
pub(super) fn has_changed(fs: &dyn Fs, path: &Path, since_ns: i64) -> io::Result<bool> {
    let inside = fs.read_dir(path).unwrap_or_default();
    let inside = inside.iter().any(|path| has_changed(fs, path, since_ns).unwrap_or(false));
    Ok(fs.metadata(path)?.modified_ns > since_ns || inside)
}

/// Reads a stream the way a server starting now would.
fn look_at(env: &Env, keys: &Keys, place: Place) -> Checked {
    let (fs, ring) = (env.fs(), keys.ring(&place.account));
    let now_ns = Some(env.clock().wall_ns());
    let options = Options { keys: ring.as_ref(), verify: true, now_ns };
    let stream = recover::stream(fs, &place.dir, options);
    let consumers = consumers::consumers(fs, &place.dir, &place.stream, ring.as_ref());
    Checked { place, stream, consumers, in_use: false }
}

/// Keeps only the requested consumer, if there is one.
fn only(mut checked: Checked) -> Result<Checked, String> {
    if let (Some(only), Ok(found)) = (&checked.place.consumer, &mut checked.consumers) {
        found.retain(|consumer| consumer.name == *only);
        if found.is_empty() {
            return Err(format!("{only}: no such consumer"));
        }
    }
    Ok(checked)
}

/// Shows a progress bar on a terminal, and removes it at the end.
fn progress(env: &Env, done: usize, all: usize, name: &str) {
    const WIDTH: usize = 30;
    if !env.stderr_is_terminal() || all == 0 {
        return;
    }
    if done == all {
        env.print_error("\r\x1b[K");
        return;
    }
    let full = WIDTH * done / all;
    let bar: String = (0..WIDTH).map(|i| if i < full { '#' } else { '.' }).collect();
    env.print_error(&format!("\r\x1b[K[{bar}] {done}/{all} {name}"));
}
