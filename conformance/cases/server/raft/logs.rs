//! A group's directory after a restart.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use nats_server::base::Env;
use nats_server::base::fs::{Fs, MemFs};
use nats_server::model::{FileStreamInfo, StorageType};
use nats_server::raft::core::{Position, Snapshot};
use nats_server::raft::log::{Log, Opened, Options};
use nats_server::raft::wire::AppendEntry;
use nats_server::store::file::store::FileStore;
use nats_server::store::stream::{NewMessage, StreamStore};

use super::node::{NATS0, NATS1, SELF, message, state};

crate::cases! {
    "server/raft_test.go",
    library a_short_vote_file_is_no_vote => ["TestNRGInvalidTAVDoesntPanic"],
    library an_empty_log_has_no_term => ["TestNRGRecoverPindexPtermOnlyIfLogNotEmpty"],
    library a_log_in_memory_has_no_snapshots => ["TestNRGMemoryWALEmptiesSnapshotsDir"],
    library a_snapshot_of_nothing_is_removed => ["TestNRGLoadLastSnapshotCleansLegacyZeroIndexSnapshot"],
    library unfinished_snapshots_do_not_count => ["TestNRGSetupLastSnapshotIgnoresTmpFile"],
    library the_log_ends_before_the_first_gap => ["TestNRGTruncateOnStartup"],
    library entries_must_follow_the_snapshot => ["TestNRGTruncateLogWithMisalignedSnapshotGap", "TestNRGTruncateLogWithMissingSnapshot"],
    library a_damaged_snapshot_is_not_sent => ["TestNRGNoLogResetOnCorruptedSendToFollower"],
    library the_size_of_a_log => ["TestNRGSizeAndApplied"],
    library snapshots_are_written_beside_each_other => ["TestNRGCheckpointInstallSnapshotAbortDuringWrite", "TestNRGDirectInstallSnapshotWaitsForInFlightWrite", "TestNRGCheckpointInstallSnapshotWaitsForInFlightWrite"],
    not_applicable "TestNRGMultipleStopsDontPanic" => "stopping a log consumes it; the compiler refuses a second time",
    not_applicable "TestNRGKeepRunningOnServerShutdown" => "clears a flag of Go's server struct and checks that a goroutine does not end by it; a member has no loop of its own and knows no server",
}

const NOW: i64 = 1_795_478_400_000_000_000;
const DIR: &str = "/TEST";

struct Files {
    fs: Arc<MemFs>,
    options: Options,
}

impl Files {
    fn new() -> Self {
        let files = Self { fs: Arc::new(MemFs::default()), options: Options::default() };
        let (info, peers) = (FileStreamInfo::default(), state(&[SELF, NATS0, NATS1]));
        Log::create(&files.env(), Path::new(DIR), info, &peers, &files.options, NOW).unwrap();
        files
    }

    /// With this many entries of the first term.
    fn with(entries: u64) -> Self {
        let files = Self::new();
        let mut log = files.open().log;
        log.save_vote(1, Some(NATS0)).unwrap();
        (0..entries).for_each(|index| log.append(&entry(index), NOW).unwrap());
        log.stop().unwrap();
        files
    }

    fn env(&self) -> Env {
        Env::simulated_on(1, self.fs.clone())
    }

    fn open(&self) -> Opened {
        Log::open(&self.env(), Path::new(DIR), &self.options, NOW).unwrap()
    }

    fn store(&self) -> FileStore {
        FileStore::open(&self.env(), Path::new(DIR), Default::default(), NOW).unwrap().store
    }

    fn snapshots(&self) -> Vec<String> {
        let paths = self.fs.read_dir(&Path::new(DIR).join("snapshots")).unwrap();
        paths.iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect()
    }
}

/// The entry after `index`.
fn entry(index: u64) -> AppendEntry {
    message((NATS0, 1, 0), (index.min(1), index))
}

fn snapshot(index: u64, data: &'static [u8]) -> Snapshot {
    let (peers, data) = (state(&[SELF, NATS0, NATS1]), Bytes::from_static(data));
    Snapshot { term: 1, index, peers, data }
}

fn a_short_vote_file_is_no_vote() {
    let files = Files::with(2);
    let path = Path::new(DIR).join("tav.idx");
    files.fs.write(&path, &[1, 2, 3, 4], 0).unwrap();
    let saved = files.open().saved;
    assert_eq!((saved.terms.last().index, saved.term, saved.forgot_vote), (2, 1, false));
    // Without the file that only this server writes, the vote is lost.
    files.fs.remove_file(&Path::new(DIR).join("trust.idx")).unwrap();
    let saved = files.open().saved;
    assert_eq!((saved.terms.last().index, saved.forgot_vote), (2, true));
}

fn an_empty_log_has_no_term() {
    let files = Files::with(2);
    files.fs.remove_dir_all(&Path::new(DIR).join("msgs")).unwrap();
    files.fs.create_dir_all(&Path::new(DIR).join("msgs")).unwrap();
    files.fs.remove_dir_all(&Path::new(DIR).join("snapshots")).unwrap();
    let saved = files.open().saved;
    assert_eq!((saved.term, saved.terms.last()), (1, Position::default()));
}

fn a_log_in_memory_has_no_snapshots() {
    let mut files = Files::new();
    files.options.storage = StorageType::Memory;
    let mut log = files.open().log;
    log.append(&entry(0), NOW).unwrap();
    log.save_snapshot(&snapshot(1, b""), true, NOW).unwrap();
    assert_eq!(files.snapshots(), ["snap.1.1"]);
    log.stop().unwrap();
    files.open();
    assert!(files.snapshots().is_empty());
}

fn a_snapshot_of_nothing_is_removed() {
    let files = Files::new();
    let mut log = files.open().log;
    let writer = log.snapshot_writer();
    writer.write(&snapshot(0, b"legacy")).unwrap();
    log.adopt_snapshot(&writer, Position { term: 1, index: 0 }).unwrap();
    log.stop().unwrap();
    assert_eq!(files.snapshots(), ["snap.1.0"]);
    assert!(files.open().snapshot.is_none());
    assert!(files.snapshots().is_empty());
}

fn unfinished_snapshots_do_not_count() {
    let files = Files::with(2);
    let mut log = files.open().log;
    log.save_snapshot(&snapshot(1, b"snapshot"), true, NOW).unwrap();
    log.stop().unwrap();
    let unfinished = Path::new(DIR).join("snapshots/snap.1.2.tmp");
    files.fs.write(&unfinished, b"", 0).unwrap();
    assert_eq!(files.open().snapshot, Some(snapshot(1, b"snapshot")));
}

fn the_log_ends_before_the_first_gap() {
    let files = Files::with(2);
    let mut store = files.store();
    assert!(store.remove(2).unwrap());
    store.stop().unwrap();
    assert_eq!(files.open().saved.terms.last().index, 1);
    // An entry that says that it is another one.
    let mut store = files.store();
    let wrong = entry(0);
    let message = NewMessage { payload: wrong.bytes(), ..Default::default() };
    assert_eq!(store.store(message, NOW).unwrap(), 2);
    store.stop().unwrap();
    let mut opened = files.open();
    assert_eq!(opened.saved.terms.last().index, 1);
    opened.log.append(&entry(1), NOW).unwrap();
}

fn entries_must_follow_the_snapshot() {
    for has_snapshot in [true, false] {
        let files = Files::with(3);
        if has_snapshot {
            let mut log = files.open().log;
            log.save_snapshot(&snapshot(1, b""), true, NOW).unwrap();
            log.stop().unwrap();
        }
        let mut store = files.store();
        store.compact(if has_snapshot { 3 } else { 2 }).unwrap();
        store.stop().unwrap();
        let Opened { mut log, saved, .. } = files.open();
        let last = u64::from(has_snapshot);
        assert_eq!((saved.terms.last().index, saved.doubtful), (last, true));
        // The missing entries can come again.
        (last..3).for_each(|index| log.append(&entry(index), NOW).unwrap());
        assert_eq!(log.load(3).unwrap(), entry(2));
    }
}

fn a_damaged_snapshot_is_not_sent() {
    let files = Files::with(10);
    let mut log = files.open().log;
    log.save_snapshot(&snapshot(10, b"state"), true, NOW).unwrap();
    log.append(&entry(10), NOW).unwrap();
    let path = Path::new(DIR).join("snapshots/snap.1.10");
    let mut content = files.fs.read(&path).unwrap();
    content.pop();
    files.fs.write(&path, &content, 0).unwrap();
    // The driver then steps down; the log is as it was.
    assert_eq!(log.load_snapshot().unwrap(), None);
    assert_eq!(log.load(11).unwrap(), entry(10));
}

fn the_size_of_a_log() {
    let files = Files::new();
    let mut log = files.open().log;
    assert_eq!(log.bytes(), 0);
    log.append(&entry(0), NOW).unwrap();
    let one = log.bytes();
    assert_eq!(one, 30 + entry(0).bytes().len() as u64);
    log.append(&entry(1), NOW).unwrap();
    assert_eq!(log.bytes(), 2 * one);
    for (index, left) in [(1, one), (2, 0)] {
        log.save_snapshot(&snapshot(index, b""), true, NOW).unwrap();
        assert_eq!(log.bytes(), left);
    }
}

fn snapshots_are_written_beside_each_other() {
    let files = Files::with(3);
    let mut log = files.open().log;
    let (slow, other) = (log.snapshot_writer(), log.snapshot_writer());
    slow.write(&snapshot(2, b"slow")).unwrap();
    other.write(&snapshot(2, b"other")).unwrap();
    log.adopt_snapshot(&other, Position { term: 1, index: 2 }).unwrap();
    assert_eq!(log.load_snapshot().unwrap(), Some(snapshot(2, b"other")));
    // The one that nobody wants any more is given up, and does not come back.
    slow.discard().unwrap();
    assert_eq!(files.snapshots(), ["snap.1.2"]);
    log.stop().unwrap();
    assert_eq!(files.open().snapshot, Some(snapshot(2, b"other")));
}
