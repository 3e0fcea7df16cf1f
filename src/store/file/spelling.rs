//! Names that differ, but that a disk takes for the same. The default of macOS and SMB shares ignore
//! case, and some ignore how an accented letter is encoded.
//!
//! Whoever has the folder first keeps it, and the other name is refused. The disk itself is asked,
//! since its rules are not known.

use super::layout;
use crate::base::fs::{Fs, SCRATCH};
use std::path::Path;

/// Gives the names of other accounts, streams or consumers that are in use.
type Others<'a> = &'a dyn Fn() -> Vec<String>;

/// Whether two names differ, but only in case.
pub(crate) fn are_alike(one: &str, other: &str) -> bool {
    let folded = |name| str::chars(name).flat_map(char::to_uppercase).flat_map(char::to_lowercase);
    one != other && folded(one).eq(folded(other))
}

/// Whether a path leads to something that its folder lists under another name.
pub(crate) fn is_misspelt(fs: &dyn Fs, path: &Path) -> bool {
    let lacks_it = |parent| fs.read_dir(parent).is_ok_and(|all| !all.iter().any(|it| it == path));
    // The second look tells another spelling from a removal in between.
    let exists = || fs.metadata(path).is_ok();
    exists() && path.parent().is_some_and(lacks_it) && exists()
}

/// Whether the folder `dir` of a stream or consumer belongs to one of another name. `is_own` says
/// whether its files prove the opposite, which spares listing thousands of folders for each one.
pub(crate) fn is_of_another(
    fs: &dyn Fs,
    dir: &Path,
    is_own: &dyn Fn() -> bool,
    others: Others<'_>,
) -> bool {
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    // Some disks list all names in lower case, whatever they were created with.
    let leads_here =
        |other: &String| are_alike(other, &name) && is_misspelt(fs, &dir.with_file_name(other));
    fs.metadata(dir).is_ok()
        && !is_own()
        && (is_misspelt(fs, dir) || others().iter().any(leads_here))
}

/// Whether an account's folder in `store` is that of another account, or will be once both have one.
pub(crate) fn is_of_another_account(
    fs: &dyn Fs,
    store: &Path,
    name: &str,
    others: Others<'_>,
) -> bool {
    if fs.metadata(&store.join(SCRATCH.to_uppercase())).is_err() {
        return false;
    }
    !layout::is_account_name(&name.to_lowercase())
        || others().iter().any(|other| are_alike(other, name) || is_above(name, other))
        || is_misspelt(fs, &store.join(name)) && lists_as_created(fs, store)
}

/// Whether the folder of `other`, whose name has slashes, is inside that of `name` only by case.
fn is_above(name: &str, other: &str) -> bool {
    other.match_indices('/').any(|(at, _)| are_alike(&other[..at], name))
}

/// Whether the disk lists a name as it was created. It is assumed to if it cannot be asked.
fn lists_as_created(fs: &dyn Fs, store: &Path) -> bool {
    let probe = store.join(SCRATCH).join("Case");
    let is_changed = fs.write(&probe, b"", 0).is_ok() && is_misspelt(fs, &probe);
    let _ = fs.remove_file(&probe);
    !is_changed
}

/// Why the name of an account, stream or consumer is refused.
pub(crate) fn refusal(kind: &str, name: &str) -> String {
    format!(
        "{kind} name {name:?} differs only in case from another, and the store's disk would give \
         both one folder"
    )
}
