use super::*;
use crate::base::fs::{CrashFs, Fault};
use crate::store::wal::Options;

const DIR: &str = "/A/S/obs/C";

/// Opens the log of the store in `/`, and repeats its writes, as a server does at its start.
pub(crate) fn start_in(env: &Env) -> Result<Arc<RedoLog>, FileError> {
    let (root, dir) = (Path::new("/"), PathBuf::from("/log"));
    env.fs()
        .create_dir_all(&dir)
        .and_then(|()| env.fs().sync_dir(root))
        .map_err(FileError::io(root))?;
    let set_aside = "/aside".into();
    let options = Options {
        dir,
        set_aside,
        keys: None,
        segment_len: 1 << 16,
        always_synced: true,
        boot: None,
    };
    let log = RedoLog::new(env, &Arc::new(Wal::open(env, options)?.0), root);
    assert_eq!(log.replay(root)?, Vec::<PathBuf>::new(), "no records are damaged");
    Ok(log)
}

pub(crate) fn start(fs: &CrashFs) -> Result<Arc<RedoLog>, FileError> {
    start_in(&Env::simulated_on(fs.operations(), Arc::new(fs.clone())))
}

/// The disk after a start.
pub(crate) fn replayed(fs: CrashFs) -> CrashFs {
    start(&fs).unwrap();
    fs
}

/// A disk with the records of `writes`, none of which has reached its file.
fn recorded(writes: &[Write<'_>]) -> CrashFs {
    let fs = CrashFs::default();
    fs.create_dir_all(Path::new("/A/S")).and_then(|()| fs.sync_tree(Path::new("/"))).unwrap();
    let redo = start(&fs).unwrap().folder(Path::new(DIR));
    writes.iter().for_each(|write| _ = redo.record(*write).unwrap());
    redo.sync().unwrap();
    fs.crash(1)
}

fn content(fs: &CrashFs, file: &str) -> Option<Vec<u8>> {
    fs.read(&Path::new(DIR).join(file)).ok()
}

const BEGUN: [Write<'_>; 2] = [Write::Create, Write::Replace { file: "f", bytes: b"12345678" }];

#[test]
fn a_power_cut_at_any_operation_of_a_replay_loses_no_write() {
    let append = Write::Append { file: "f", offset: 8, after: *b"12345678", bytes: b"9" };
    for n in 1.. {
        let fs = recorded(&[BEGUN[0], BEGUN[1], append]);
        fs.fail_at(n, Fault::Freeze);
        let is_done = start(&fs).is_ok();
        for seed in 0..4 {
            assert_eq!(content(&replayed(fs.crash(seed)), "f").unwrap(), b"123456789", "{n}");
        }
        if is_done {
            break;
        }
    }
}

#[test]
fn a_write_is_repeated_only_once() {
    let fs = replayed(recorded(&BEGUN));
    fs.replace(&Path::new(DIR).join("f"), b"later", 0).unwrap();
    assert_eq!(content(&replayed(fs.crash(2)), "f").unwrap(), b"later");
}

#[test]
fn an_append_does_not_reach_a_file_that_was_exchanged() {
    let append = Write::Append { file: "f", offset: 8, after: *b"abcdefgh", bytes: b"i" };
    assert_eq!(
        content(&replayed(recorded(&[BEGUN[0], BEGUN[1], append])), "f").unwrap(),
        b"12345678"
    );
}

#[test]
fn a_replay_brings_back_no_folder_that_was_removed() {
    assert_eq!(content(&replayed(recorded(&[BEGUN[0], BEGUN[1], Write::Remove])), "f"), None);
    let fs = recorded(&BEGUN);
    fs.remove_dir_all(Path::new("/A/S")).unwrap();
    assert!(replayed(fs).metadata(Path::new("/A/S")).is_err());
}

#[test]
fn a_record_names_no_file_outside_its_folder() {
    for file in ["../f", "/f", "a/f", "..", ""] {
        assert_eq!(Write::decode(&Write::Replace { file, bytes: b"" }.encode().0), None, "{file}");
    }
}

#[test]
fn a_failed_sync_of_the_log_is_made_up_for_by_the_next() {
    // The write and the sync.
    for n in 1..=2 {
        let fs = recorded(&[]);
        let redo = start(&fs).unwrap().folder(Path::new(DIR));
        BEGUN.iter().for_each(|write| _ = redo.record(*write).unwrap());
        fs.fail_at(n, Fault::Io);
        assert!(redo.sync().is_err());
        redo.sync().unwrap();
        assert!((0..8).all(|seed| content(&replayed(fs.crash(seed)), "f").is_some()), "{n}");
    }
}
