//! Finds the streams and Raft logs below a folder.

use crate::base::fs::{Fs, SCRATCH, reason};
use crate::store::file::layout;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// A stream's folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The account's name.
    pub account: String,
    /// The stream's name.
    pub stream: String,
    /// The folder's path.
    pub dir: PathBuf,
    /// The only consumer to check; `None` for all.
    pub consumer: Option<String>,
}

fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

fn parent(path: &Path, levels: usize) -> &Path {
    path.ancestors().nth(levels).unwrap_or(Path::new(""))
}

/// The streams below a folder.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The streams, by account and name.
    pub streams: Vec<Place>,
    /// The folders of accounts that have Raft logs.
    pub logs: Vec<PathBuf>,
    /// Folders that cannot be read, with the reason. They may contain streams.
    pub closed: Vec<(PathBuf, String)>,
}

/// Finds the streams below `dir`, which must be an absolute path.
///
/// # Errors
///
/// If it is not part of a store, or unreadable.
pub(super) fn streams(fs: &dyn Fs, dir: &Path) -> Result<Found, String> {
    let is_dir = |path: &Path| is_dir(fs, path).map_err(|e| problem(path, &e));
    let is_named = |path: &Path, wanted: &str| name(path) == wanted;
    let only = |stream| Found { streams: vec![stream], ..Found::default() };
    fs.metadata(dir).map_err(|e| problem(dir, &e))?;
    if is_named(parent(dir, 1), layout::CONSUMERS) && is_named(parent(dir, 3), layout::STREAMS) {
        let consumer = Some(name(dir));
        return Ok(only(Place { consumer, ..place(parent(dir, 2)) }));
    }
    if is_named(parent(dir, 1), layout::STREAMS) || is_dir(&dir.join(layout::MESSAGES))? {
        return Ok(only(place(dir)));
    }
    let mut found = Found::default();
    let has = |name: &str| fs.metadata(&dir.join(name)).is_ok();
    let has_logs = has(layout::GROUPS) || has(layout::SHARED_LOG);
    if has_logs || is_dir(&dir.join(layout::STREAMS))? {
        found.logs.extend(has_logs.then(|| dir.to_owned()));
        account(fs, dir, &mut found);
        return Ok(found);
    }
    let root = dir.join("jetstream");
    let root = if is_dir(&root)? { root } else { dir.to_owned() };
    let (mut is_store, mut accounts) = (is_named(&root, "jetstream"), Vec::new());
    for child in fs.read_dir(&root).map_err(|e| problem(&root, &e))? {
        if child.ends_with(SCRATCH) {
            continue;
        }
        match self::is_dir(fs, &child.join(layout::STREAMS)) {
            Ok(false) => accounts.push(child),
            Ok(true) => {
                is_store = true;
                account(fs, &child, &mut found);
                accounts.push(child);
            }
            Err(e) => found.closed.push((child, reason(&e))),
        }
    }
    // Only a store is searched at any depth.
    for account in accounts.into_iter().filter(|_| is_store) {
        match system_accounts(fs, &account) {
            Ok(logs) => found.logs.extend(logs),
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => found.closed.push((account, reason(&e))),
        }
    }
    match found.closed.first() {
        _ if is_store => Ok(found),
        Some((child, why)) => Err(format!("{}: {why}", child.display())),
        None => Err(format!("{}: not a store", dir.display())),
    }
}

fn place(dir: &Path) -> Place {
    let account = name(parent(dir, 2));
    Place { account, stream: name(dir), dir: dir.to_owned(), consumer: None }
}

/// Adds the streams of an account. Ignores folders whose names begin with two underscores or a dot,
/// because servers and `store load` use them while they create or remove a stream.
fn account(fs: &dyn Fs, dir: &Path, found: &mut Found) {
    let streams = dir.join(layout::STREAMS);
    let paths = match fs.read_dir(&streams) {
        Ok(paths) => paths,
        // Servers remove the folder with the account's last stream.
        Err(e) if e.kind() == ErrorKind::NotFound => return,
        Err(e) => return found.closed.push((streams, reason(&e))),
    };
    for path in paths {
        let name = name(&path);
        if name.starts_with("__") || name.starts_with('.') {
            continue;
        }
        match is_dir(fs, &path) {
            Ok(true) => found.streams.push(place(&path)),
            Ok(false) => {}
            Err(e) => found.closed.push((path, reason(&e))),
        }
    }
}

/// Whether the path is a folder; false if it does not exist.
fn is_dir(fs: &dyn Fs, path: &Path) -> io::Result<bool> {
    match fs.metadata(path) {
        Ok(metadata) => Ok(metadata.is_dir),
        Err(e) if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&e.kind()) => Ok(false),
        Err(e) => Err(e),
    }
}

fn problem(path: &Path, problem: &io::Error) -> String {
    format!("{}: {}", path.display(), reason(problem))
}

/// The folders at or below `dir` that have Raft logs. An account's name may have slashes.
pub(super) fn system_accounts(fs: &dyn Fs, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let children = match fs.read_dir(dir) {
        Err(e) if e.kind() == ErrorKind::NotADirectory => return Ok(Vec::new()),
        children => children?,
    };
    if children
        .iter()
        .any(|path| path.ends_with(layout::GROUPS) || path.ends_with(layout::SHARED_LOG))
    {
        return Ok(vec![dir.to_owned()]);
    }
    let is_own = |path: &Path| {
        path.ends_with(SCRATCH) || layout::IN_ACCOUNT.iter().any(|own| path.ends_with(own))
    };
    let nested = children.iter().filter(|path| !is_own(path));
    Ok(nested.map(|path| system_accounts(fs, path)).collect::<io::Result<Vec<_>>>()?.concat())
}
