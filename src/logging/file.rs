//! Appends to the log file, rotates it by size, and removes old files.
//!
//! The name of a rotated file ends with the local time, `name.2006.01.02.15.04.05.000000000`. If a
//! rotation fails, the current file stays in use, and the next attempt follows at twice the size.

use super::line::Form;
use super::writer::Lines;
use super::{Level, LogError};
use crate::base::Env;
use crate::base::fs::{File, OpenMode, reason};
use crate::base::sorted::Sort as _;
use crate::base::zone::Civil;
use std::fmt::Arguments;
use std::io;
use std::path::{Path, PathBuf};

const MODE: u32 = 0o640;

/// An open log file.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: Box<dyn File>,
    /// Length of the file, bytes.
    size: u64,
    /// Rotate above this size; 0 means never. After a failed rotation it is larger than
    /// `configured_limit`.
    limit: u64,
    configured_limit: u64,
    max_files: usize,
}

impl LogFile {
    pub(super) fn open(
        env: &Env,
        path: &Path,
        limit: u64,
        max_files: usize,
    ) -> Result<Self, LogError> {
        let (file, size) = open(env, path)?;
        Ok(Self { path: path.to_owned(), file, size, limit, configured_limit: limit, max_files })
    }

    /// Closes the file and opens the one that is at its path now.
    pub(super) fn reopen(&mut self, env: &Env) -> Result<(), LogError> {
        (self.file, self.size) = open(env, &self.path)?;
        self.limit = self.configured_limit;
        Ok(())
    }

    /// Whether it is a regular file, to which writing never blocks, and not a pipe.
    pub(super) fn is_regular(&self) -> bool {
        self.file.is_regular()
    }

    /// Whether the next line will cause a rotation.
    pub(super) fn is_oversized(&self) -> bool {
        self.limit > 0 && self.size > self.limit
    }

    /// Appends lines, and rotates after each one that makes the file too large. Returns how many
    /// lines were lost.
    pub(super) fn write(&mut self, env: &Env, form: &Form, lines: &Lines) -> u64 {
        let (mut lost, mut first, mut start) = (0, 0, 0);
        for (i, end) in lines.ends().iter().copied().enumerate() {
            let last = i + 1 == lines.ends().len();
            let oversized = self.limit > 0 && self.size + (end - start) as u64 > self.limit;
            if !oversized && !last {
                continue;
            }
            match self.append(&lines.text()[start..end]) {
                Ok(()) if oversized => self.rotate(env, form),
                Ok(()) => {}
                Err(_) => lost += (i + 1 - first) as u64,
            }
            (first, start) = (i + 1, end);
        }
        lost
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        self.file.append(line.as_bytes())?;
        self.size += line.len() as u64;
        Ok(())
    }

    /// Writes a line about the file itself. Like upstream's, these end in CR LF.
    fn note(&mut self, env: &Env, form: &Form, level: Level, text: Arguments<'_>) {
        let mut line = form.line(env.clock(), level, text);
        line.insert(line.len() - 1, '\r');
        // Ignore errors, since there is no other place to report them.
        let _ = self.append(&line);
    }

    fn rotate(&mut self, env: &Env, form: &Form) {
        let backup = with_suffix(&self.path, &stamp(form.zone().civil(env.clock().wall_ns())));
        if let Err(e) = self.exchange(env, &backup) {
            self.limit = self.limit.saturating_mul(2);
            let limit = self.limit;
            self.note(
                env,
                form,
                Level::Error,
                format_args!(
                    "Unable to rotate logfile ({}), will attempt next rotation at size {limit}",
                    reason(&e)
                ),
            );
            return;
        }
        self.limit = self.configured_limit;
        self.note(
            env,
            form,
            Level::Info,
            format_args!("Rotated log, backup saved as {:?}", backup.display().to_string()),
        );
        if self.max_files > 0 {
            self.purge(env, form);
        }
    }

    /// Moves the file to `backup` and opens a new one. After an error the old file stays in use,
    /// under either name.
    fn exchange(&mut self, env: &Env, backup: &Path) -> io::Result<()> {
        env.fs().rename(&self.path, backup)?;
        let (file, size) = match open(env, &self.path) {
            Ok(opened) => opened,
            Err(LogError::Open { source, .. }) => return Err(source),
            Err(other) => return Err(io::Error::other(other)),
        };
        (self.file, self.size) = (file, size);
        Ok(())
    }

    /// Removes the oldest rotated files until at most `max_files` remain, including the current
    /// one.
    fn purge(&mut self, env: &Env, form: &Form) {
        let dir = match self.path.parent() {
            Some(dir) if !dir.as_os_str().is_empty() => dir.to_owned(),
            _ => PathBuf::from("."),
        };
        let backups = match self.backups(env, &dir) {
            Ok(backups) => backups,
            Err(e) => {
                return self.note(
                    env,
                    form,
                    Level::Error,
                    format_args!(
                        "Unable to read directory {:?} for log purge ({}), will attempt next rotation",
                        dir.display().to_string(),
                        reason(&e)
                    ),
                );
            }
        };
        let surplus = backups.len().saturating_sub(self.max_files - 1);
        for name in &backups[..surplus] {
            if let Err(e) = env.fs().remove_file(&dir.join(name)) {
                return self.note(
                    env,
                    form,
                    Level::Error,
                    format_args!(
                        "Unable to remove backup log file {name:?} ({}), will attempt next rotation",
                        reason(&e)
                    ),
                );
            }
            self.note(env, form, Level::Info, format_args!("Purged log file {name:?}"));
        }
    }

    /// Names of the rotated files, oldest first.
    fn backups(&self, env: &Env, dir: &Path) -> io::Result<Vec<String>> {
        let Some(base) = self.path.file_name().map(|n| format!("{}.", n.to_string_lossy())) else {
            return Ok(Vec::new());
        };
        let mut names: Vec<String> = env
            .fs()
            .read_dir(dir)?
            .iter()
            .filter_map(|path| path.file_name()?.to_str().map(str::to_owned))
            .filter(|name| name.strip_prefix(&base).is_some_and(is_stamp))
            .collect();
        names.order();
        Ok(names)
    }
}

fn open(env: &Env, path: &Path) -> Result<(Box<dyn File>, u64), LogError> {
    let mode =
        OpenMode { append: true, no_read: true, create: true, mode: MODE, ..Default::default() };
    let opened = env.fs().open(path, mode).and_then(|file| {
        let size = file.len()?;
        Ok((file, size))
    });
    opened.map_err(|source| LogError::Open { path: path.to_owned(), source })
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    PathBuf::from(name)
}

/// `2006.01.02.15.04.05.000000000`
fn stamp(t: Civil) -> String {
    format!(
        "{:04}.{:02}.{:02}.{:02}.{:02}.{:02}.{:09}",
        t.year, t.month, t.day, t.hour, t.minute, t.second, t.nanosecond
    )
}

/// Whether `text` has the format of [`stamp`]. Other files beside the log stay untouched.
fn is_stamp(text: &str) -> bool {
    const RANGES: [(u32, u32); 6] = [(0, 9999), (1, 12), (1, 31), (0, 23), (0, 59), (0, 59)];
    let parts: Vec<&str> = text.split('.').collect();
    let [date_time @ .., fraction] = parts.as_slice() else { return false };
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    date_time.len() == RANGES.len()
        && digits(fraction)
        && date_time.iter().zip(RANGES).enumerate().all(|(i, (part, (low, high)))| {
            part.len() == if i == 0 { 4 } else { 2 }
                && digits(part)
                && part.parse::<u32>().is_ok_and(|n| (low..=high).contains(&n))
        })
}
