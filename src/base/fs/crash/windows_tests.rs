//! Tests Windows' rules, and that [`MovableFiles`] hides those about open files.

use super::*;
use crate::base::Env;
use proptest::prelude::*;
use std::sync::atomic::{AtomicBool, Ordering};

const READ: OpenMode = OpenMode {
    write: false,
    no_read: false,
    create: false,
    create_new: false,
    truncate: false,
    append: false,
    pinned: false,
    direct: false,
    behind: false,
    mode: 0,
};
const CREATE: OpenMode = OpenMode { write: true, create: true, ..READ };
const APPEND: OpenMode = OpenMode { append: true, create: true, ..READ };

fn path(text: &str) -> &Path {
    Path::new(text)
}

/// A disk with the files `/a/x` and `/a/y`, and what another program sees of it.
fn disk() -> (CrashFs, Windows) {
    let fs = CrashFs::windows();
    fs.create_dir_all(path("/a")).unwrap();
    fs.write(path("/a/x"), b"x", 0).unwrap();
    fs.write(path("/a/y"), b"y", 0).unwrap();
    fs.sync_tree(path("/")).unwrap();
    let plain = Windows(Bare(fs.disk.clone()));
    (fs, plain)
}

fn content(file: &dyn File) -> Vec<u8> {
    let mut content = vec![0; file.len().unwrap() as usize];
    assert_eq!(file.read_at(&mut content, 0).unwrap(), content.len());
    content
}

#[test]
fn an_open_file_keeps_its_name_and_its_folder() {
    let changes: [fn(&Windows) -> io::Result<()>; 5] = [
        |fs| fs.rename(path("/a"), path("/b")),
        |fs| fs.rename(path("/a/x"), path("/a/z")),
        |fs| fs.rename(path("/a/y"), path("/a/x")),
        |fs| fs.remove_file(path("/a/x")),
        |fs| fs.remove_dir_all(path("/a")),
    ];
    for change in changes {
        let (_, fs) = disk();
        let open = fs.open(path("/A/X"), READ).unwrap();
        assert_eq!(change(&fs).unwrap_err().kind(), ErrorKind::PermissionDenied);
        drop(open);
        change(&fs).unwrap();
    }
}

#[test]
fn a_file_that_another_program_holds_is_no_fault_of_the_disk() {
    let (fs, other) = disk();
    let held = other.open(path("/a/x"), READ).unwrap();
    let refusal = fs.rename(path("/a/y"), path("/a/x")).unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::ResourceBusy);
    assert!(refusal.to_string().starts_with("x is read-only, or open"), "{refusal}");
    drop(held);
    fs.rename(path("/a/y"), path("/a/x")).unwrap();
}

#[test]
fn handles_do_only_what_they_were_opened_for() {
    let (_, fs) = disk();
    fs.open(path("/a/x"), APPEND).unwrap().set_len(0).unwrap_err();
    fs.open(path("/a/x"), READ).unwrap().sync_all().unwrap_err();
    fs.lock_dir(path("/a"), Sharing::Exclusive).unwrap();
    fs.read(&path("/a").join(SCRATCH).join("lock")).unwrap_err();
}

#[test]
fn case_is_ignored_and_some_names_are_forbidden() {
    let (fs, _) = disk();
    fs.write(path("/A/Ä"), b"1", 0).unwrap();
    fs.write(path("/a/ä"), b"2", 0).unwrap();
    assert_eq!(fs.read_dir(path("/A")).unwrap(), ["/A/x", "/A/y", "/A/Ä"].map(path));
    assert_eq!(fs.read(path("/a/Ä")).unwrap(), b"2");
    assert_eq!(fs.create_dir_all(path("/a:b/c")).unwrap_err().kind(), ErrorKind::InvalidFilename);
    assert_eq!(fs.forbidden_paths(), [path("/a:b/c")]);
}

#[test]
fn a_crash_leaves_the_old_file_or_the_new_and_no_other() {
    for at in 1.. {
        let (fs, _) = disk();
        let _old = fs.open(path("/a/x"), READ).unwrap();
        fs.fail_at(at, Fault::Freeze);
        let is_done = fs.replace(path("/a/x"), b"new", 0).is_ok();
        for after in (0..16).map(|seed| fs.crash(seed)).chain([fs.kill()]) {
            let found = after.read(path("/a/x")).unwrap();
            assert!(found == b"new" || found == b"x" && !is_done, "operation {at}");
            assert!(after.read_dir(&path("/").join(SCRATCH)).unwrap().is_empty());
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn a_change_outlasts_another_program() {
    let (fs, _) = disk();
    (1..=3).for_each(|at| fs.fail_at(at, Fault::Busy));
    fs.remove_file(path("/a/x")).unwrap();
    assert_eq!(fs.read_dir(path("/a")).unwrap(), [path("/a/y")]);
}

#[test]
fn a_file_is_removed_even_without_room_to_keep_it() {
    let (fs, _) = disk();
    let old = fs.open(path("/a/x"), CREATE).unwrap();
    fs.fail_at(1, Fault::NoSpace);
    fs.remove_file(path("/a/x")).unwrap();
    fs.write(path("/a/x"), b"another", 0).unwrap();
    assert_eq!(old.len().unwrap_err().kind(), ErrorKind::NotFound);
    old.sync_data().unwrap();
}

#[test]
fn files_are_used_while_other_threads_move_them() {
    let ((fs, _), is_done) = (disk(), AtomicBool::new(false));
    let [x, y] = ["/a/x", "/a/y"].map(|name| fs.open(path(name), READ).unwrap());
    std::thread::scope(|scope| {
        for (file, expected) in [(&x, b"x"), (&y, b"y")] {
            let (fs, is_done) = (&fs, &is_done);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    assert_eq!(content(&**file), expected);
                    file.sync_all().unwrap();
                    drop(fs.open(path("/a/x"), READ));
                    drop(fs.read(path("/b/y")));
                }
            });
        }
        let moved = (0..300).try_for_each(|round| {
            fs.rename(path("/a"), path("/b"))?;
            fs.rename(path("/b"), path("/a"))?;
            if round > 150 { fs.replace(path("/a/x"), b"new", 0) } else { Ok(()) }
        });
        is_done.store(true, Ordering::Relaxed);
        moved.unwrap();
    });
    drop((x, y));
    assert_eq!(fs.files().len(), 2);
}

#[test]
fn the_server_learns_the_rules_through_all_layers() {
    let env = Env::simulated_on(1, Arc::new(CrashFs::windows())).with_space();
    let gated = env.gated(&crate::base::fs::Gate::new(4, env.clock()));
    assert!(crate::base::fs::FilePool::new(gated.shared_fs(), 1).has_windows_names());
}

const PATHS: [&str; 8] = ["/a", "/ab", "/a/x", "/a/y", "/ab/x", "/a/d", "/a/d/x", "/x"];

/// Does one of several things to a disk or to its open files. Returns whether that has worked.
fn act(
    fs: &CrashFs,
    open: &mut Vec<Box<dyn File>>,
    (what, one, other): (u8, usize, usize),
) -> bool {
    let (from, to, file) = (path(PATHS[one]), path(PATHS[other]), open.get(one));
    let done = match what {
        0 => fs.create_dir_all(from),
        1 | 2 => fs.open(from, [READ, CREATE, APPEND][other % 3]).map(|file| open.push(file)),
        3 | 4 if !to.starts_with(from) => fs.rename(from, to),
        5 => fs.remove_file(from),
        6 => fs.remove_dir_all(from),
        7 | 8 => file.map_or(Ok(()), |file| file.append(&[other as u8])),
        9 => file.map_or(Ok(()), |file| file.set_len(other as u64).and_then(|()| file.sync_all())),
        10 => file.map_or(Ok(()), |file| file.sync_data()),
        _ if one < open.len() => {
            open.remove(one);
            Ok(())
        }
        _ => Ok(()),
    };
    done.is_ok()
}

proptest! {
    #[test]
    fn open_files_behave_as_on_unix(
        steps in prop::collection::vec((0..12_u8, 0..PATHS.len(), 0..PATHS.len()), 0..120),
    ) {
        let mut both = [CrashFs::default(), CrashFs::windows()].map(|fs| (fs, Vec::new()));
        for step in [(0, 0, 0), (0, 1, 0)].into_iter().chain(steps) {
            let [unix, windows] = both.each_mut().map(|(fs, open)| {
                let is_done = act(fs, open, step);
                (is_done, Vec::from_iter(open.iter().map(|file| content(&**file))))
            });
            prop_assert_eq!(unix, windows, "{:?}", step);
        }
        let [unix, windows] = both.map(|(fs, open)| {
            drop(open);
            fs.files()
        });
        prop_assert_eq!(unix, windows);
    }
}
