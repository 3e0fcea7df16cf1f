//! Replaces files so that a crash leaves either the old or the new ones.

use crate::base::fs::{Fs, OpenMode};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Prefix of staged files until the whole set is written. A suffix alone would not do: upstream
/// treats every file whose name begins with `7.blk` as block 7.
const PREFIX: &str = "new.";
/// Suffix of such files. Without it, upstream would remove every `.key` file that has no block.
const SUFFIX: &str = ".part";

/// Replaces a file's content. If `durable`, the new content is on disk when this returns. Otherwise
/// the death of this process leaves the old or the new content, and a power loss may leave a
/// damaged file.
///
/// # Errors
///
/// The underlying I/O error. The file then has its old or its new content.
pub fn file(fs: &dyn Fs, path: &Path, content: &[u8], durable: bool) -> io::Result<()> {
    if durable {
        return fs.replace(path, content, 0);
    }
    let aside = path.with_added_extension("tmp");
    let written = fs.write(&aside, content, 0).and_then(|()| fs.rename(&aside, path));
    if written.is_err() {
        // Best-effort cleanup; report the original error.
        let _ = fs.remove_file(&aside);
    }
    written
}

/// Replaces a file's content so that no crash leaves a damaged file. Unless `durable`, a power loss
/// may leave the old or the new content.
///
/// # Errors
///
/// The underlying I/O error. The file then has its old or its new content.
pub fn whole(fs: &dyn Fs, path: &Path, content: &[u8], durable: bool) -> io::Result<()> {
    if durable {
        return fs.replace(path, content, 0);
    }
    let aside = &path.with_added_extension("tmp");
    let mode = OpenMode { write: true, create: true, truncate: true, ..OpenMode::default() };
    let written = fs.open(aside, mode).and_then(|file| {
        file.write_at(content, 0)?;
        file.sync_data()?;
        fs.rename(aside, path)
    });
    if written.is_err() {
        // Best-effort cleanup; report the original error.
        let _ = fs.remove_file(aside);
    }
    written
}

/// Replaces several files atomically and durably. After a crash, [`resume`] leaves either all old
/// or all new ones. `last` is the commit point: it is staged after all others are on disk, and
/// renamed after them.
///
/// # Errors
///
/// The underlying I/O error. Call [`resume`] before using the files then.
pub fn together(fs: &dyn Fs, files: &[(PathBuf, Vec<u8>)], last: (&Path, &[u8])) -> io::Result<()> {
    let mode = OpenMode { write: true, create: true, truncate: true, ..OpenMode::default() };
    for (path, content) in files {
        let file = fs.open(&aside(path), mode)?;
        file.write_at(content, 0)?;
        file.sync_all()?;
    }
    let paths: Vec<&Path> = files.iter().map(|(path, _)| path.as_path()).collect();
    sync_folders(fs, &paths)?;
    fs.replace(&aside(last.0), last.1, 0)?;
    finish(fs, &paths, last.0)
}

/// Recovers from an interrupted [`together`]: renames all staged files if `last` was staged, and
/// removes them otherwise.
///
/// # Errors
///
/// If the file system fails.
pub fn resume(fs: &dyn Fs, paths: &[&Path], last: &Path) -> io::Result<()> {
    let decides = aside(last);
    if is_there(fs, &decides)? {
        return finish(fs, paths, last);
    }
    for path in paths {
        remove_if_there(fs, &aside(path))?;
    }
    remove_if_there(fs, &decides.with_added_extension("tmp"))
}

/// The path under which a file is staged.
pub fn aside(path: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(PREFIX);
    name.push(path.file_name().unwrap_or_default());
    name.push(SUFFIX);
    path.with_file_name(name)
}

/// The final path of a temporary file; `None` for other files.
pub fn place_of(path: &Path) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    Some(path.with_file_name(name))
}

fn finish(fs: &dyn Fs, paths: &[&Path], last: &Path) -> io::Result<()> {
    for path in paths {
        match fs.rename(&aside(path), path) {
            // The file was renamed before the crash, or did not change.
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            renamed => renamed?,
        }
    }
    sync_folders(fs, paths)?;
    fs.rename(&aside(last), last)?;
    fs.sync_dir(last.parent().unwrap_or(last))
}

/// Syncs the parent folders of `paths`, skipping missing ones.
fn sync_folders(fs: &dyn Fs, paths: &[&Path]) -> io::Result<()> {
    let mut folders: Vec<&Path> = paths.iter().filter_map(|path| path.parent()).collect();
    folders.dedup();
    for folder in folders {
        match fs.sync_dir(folder) {
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Whether a file of this name exists.
pub fn is_there(fs: &dyn Fs, path: &Path) -> io::Result<bool> {
    match fs.metadata(path) {
        Ok(_) => Ok(true),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(false),
        Err(e) => Err(e),
    }
}

/// Removes a file, if it exists.
pub fn remove_if_there(fs: &dyn Fs, path: &Path) -> io::Result<()> {
    match fs.remove_file(path) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::fs::{CrashFs, Fault};

    const PATHS: [&str; 3] = ["/d/a", "/d/e/b", "/d/key"];

    fn disk() -> CrashFs {
        let fs = CrashFs::default();
        fs.create_dir_all(Path::new("/d/e")).unwrap();
        for path in PATHS {
            fs.replace(Path::new(path), b"old", 0).unwrap();
        }
        for dir in ["/", "/d"] {
            fs.sync_dir(Path::new(dir)).unwrap();
        }
        fs
    }

    fn change(fs: &CrashFs) -> io::Result<()> {
        let [a, b, key] = PATHS.map(Path::new);
        let files = [(a.to_owned(), b"new".to_vec()), (b.to_owned(), b"new".to_vec())];
        together(fs, &files, (key, b"new"))
    }

    /// The files after [`resume`]: all old or all new, and no others.
    fn found(fs: &CrashFs) -> Vec<u8> {
        let [a, b, key] = PATHS.map(Path::new);
        resume(fs, &[a, b], key).unwrap();
        let files: Vec<_> = fs.files();
        assert_eq!(files.len(), PATHS.len(), "{files:?}");
        let [a, b, key] = [a, b, key].map(|path| fs.read(path).unwrap());
        assert!(a == b && b == key, "{a:?} {b:?} {key:?}");
        a
    }

    #[test]
    fn a_crash_leaves_all_of_the_old_or_all_of_the_new() {
        let sound = disk();
        let before = sound.operations();
        change(&sound).unwrap();
        assert_eq!(found(&sound.crash(1)), b"new");
        for n in 1..=sound.operations() - before {
            let fs = disk();
            fs.fail_at(n, Fault::Freeze);
            let done = change(&fs).is_ok();
            assert!(!done);
            found(&fs.kill());
            for seed in 0..16 {
                let after = fs.crash(seed);
                let content = found(&after);
                // The result must also survive another crash right afterwards.
                assert_eq!(found(&after.crash(seed)), content);
            }
        }
    }

    #[test]
    fn an_interrupted_end_can_be_interrupted() {
        let fs = disk();
        let before = fs.operations();
        let sound = disk();
        change(&sound).unwrap();
        let operations = sound.operations() - before;
        for at in 1..=operations {
            let fs = disk();
            fs.fail_at(at, Fault::Freeze);
            assert!(change(&fs).is_err());
            for n in 1..12 {
                let again = fs.crash(n);
                again.fail_at(n, Fault::Freeze);
                let [a, b, key] = PATHS.map(Path::new);
                let _ = resume(&again, &[a, b], key);
                found(&again.crash(n));
            }
        }
    }

    #[test]
    fn a_file_is_old_or_new_whatever_happens() {
        let path = Path::new("/d/a");
        for durable in [false, true] {
            let sound = disk();
            let before = sound.operations();
            whole(&sound, path, b"newer", durable).unwrap();
            for n in 1..=sound.operations() - before + 1 {
                let fs = disk();
                fs.fail_at(n, Fault::Freeze);
                let done = whole(&fs, path, b"newer", durable).is_ok();
                let found = fs.kill().read(path).unwrap();
                assert!(found == b"newer" || (found == b"old" && !done), "{n}: {found:?}");
                for seed in 0..16 {
                    let found = fs.crash(seed).read(path).unwrap();
                    let is_old = found == b"old" && !(durable && done);
                    assert!(is_old || found == b"newer", "{n}: {found:?}");
                }
            }
        }
    }

    #[test]
    fn a_file_that_is_not_durable_survives_the_death_of_the_process() {
        let path = Path::new("/d/a");
        let write = |fs: &CrashFs| file(fs, path, b"new", false);
        let sound = disk();
        let before = sound.operations();
        write(&sound).unwrap();
        for n in 1..=sound.operations() - before {
            let fs = disk();
            fs.fail_at(n, Fault::Freeze);
            assert!(write(&fs).is_err());
            assert_eq!(fs.kill().read(path).unwrap(), b"old");
            let fs = disk();
            fs.fail_at(n, Fault::NoSpace);
            assert!(write(&fs).is_err());
            assert_eq!(fs.files().len(), PATHS.len(), "nothing is left aside");
        }
    }
}
