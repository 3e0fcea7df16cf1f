//! Gives finished stream directories their names, with two rounds of syncs for any number of them.

use crate::base::fs::{File, Fs};
use std::io;
use std::path::PathBuf;

/// A complete directory under a name that no server loads.
#[must_use]
pub struct Staged {
    pub(super) aside: PathBuf,
    /// Its final path.
    pub(super) dir: PathBuf,
    /// Its files and folders that need a sync.
    pub(super) files: Vec<Box<dyn File>>,
    pub(super) dirs: Vec<PathBuf>,
}

/// Syncs and renames directories that have the same parent. Returns for each whether it is durable.
/// One that is not is removed, unless only the sync of the parent has failed.
pub fn install(fs: &dyn Fs, mut all: Vec<Staged>) -> Vec<io::Result<()>> {
    let Some(first) = all.first() else { return Vec::new() };
    let parent = first.dir.parent().unwrap_or(&first.dir).to_owned();
    debug_assert!(all.iter().all(|one| one.dir.parent() == first.dir.parent()));
    let files: Vec<_> = all.iter_mut().flat_map(|one| std::mem::take(&mut one.files)).collect();
    let dirs: Vec<_> = all.iter_mut().flat_map(|one| std::mem::take(&mut one.dirs)).collect();
    let synced = fs.sync_together(&files, &dirs);
    drop(files);
    let rename = |one: &Staged| {
        let renamed = copy_of(&synced).and_then(|()| fs.rename(&one.aside, &one.dir));
        // What stays is removed at the next start.
        renamed.inspect_err(|_| _ = fs.remove_dir_all(&one.aside))
    };
    let renamed: Vec<_> = all.iter().map(rename).collect();
    let named = if renamed.iter().any(Result::is_ok) { fs.sync_dir(&parent) } else { Ok(()) };
    renamed.into_iter().map(|one| one.and_then(|()| copy_of(&named))).collect()
}

fn copy_of(shared: &io::Result<()>) -> io::Result<()> {
    shared.as_ref().copied().map_err(|e| match e.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(e.kind(), e.to_string()),
    })
}
