//! No flipped bit in the lengths of a record changes a message unnoticed.

use nats_server::base::Env;
use nats_server::base::fs::{CrashFs, Fs};
use nats_server::model::{FileStreamInfo, StreamConfig};
use nats_server::store::file::manifest::Manifests;
use nats_server::store::file::record::HEADER_LEN;
use nats_server::store::file::recover;
use nats_server::store::file::store::{FileStore, Options, Watch};
use nats_server::store::stream::{NewMessage, StoredMessage, StreamStore};
use std::path::Path;
use std::sync::Arc;

const DIR: &str = "/streams/S";
const BLOCK: &str = "/streams/S/msgs/1.blk";
const MESSAGE: NewMessage<'static> = NewMessage {
    subject: b"orders.paid",
    headers: b"NATS/1.0\r\nUnit: cent\r\n\r\n",
    payload: b"1000000 EUR, and some more text",
    ttl_s: 0,
};

fn open(disk: &CrashFs) -> FileStore {
    let env = Env::simulated_on(1, Arc::new(disk.clone()));
    FileStore::open(&env, Path::new(DIR), Options::default(), 1).unwrap().store
}

/// Opens the store with a manifest, as a server does.
fn open_listed(disk: &CrashFs) -> FileStore {
    let env = Env::simulated_on(1, Arc::new(disk.clone()));
    let manifest = Manifests::new(&env, Path::new("/"), "A", None).open("S").ok();
    let watch = Watch { manifest, ..Watch::default() };
    FileStore::open_with(&env, Path::new(DIR), Options::default(), 1, watch).unwrap().store
}

fn add(mut store: FileStore, count: usize) {
    (0..count).for_each(|_| _ = store.store(MESSAGE, 1).unwrap());
    store.checkpoint().unwrap();
}

/// A disk with three messages, of which two came after a restart.
fn written() -> CrashFs {
    let disk = CrashFs::default();
    let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    disk.create_dir_all(Path::new("/streams")).unwrap();
    let env = Env::simulated_on(1, Arc::new(disk.clone()));
    add(FileStore::create(&env, Path::new(DIR), &info, Options::default(), 1).unwrap(), 1);
    add(open(&disk), 2);
    disk
}

/// Flips a bit of a byte of the second record.
fn flip(disk: &CrashFs, at: usize, bit: u8) {
    let mut block = disk.read(Path::new(BLOCK)).unwrap();
    let second = block.len() / 3;
    block[second + at] ^= 1 << bit;
    disk.write(Path::new(BLOCK), &block, 0o600).unwrap();
}

/// The sequences that can be read. They must have the message as it was stored.
fn readable(store: &mut FileStore) -> Vec<u64> {
    let mut found = StoredMessage::default();
    let mut is_readable = |seq: &u64| {
        store.load(*seq, &mut found).is_ok() && {
            let parts = (found.subject(), found.headers(), found.payload());
            assert_eq!(parts, (MESSAGE.subject, MESSAGE.headers, MESSAGE.payload), "{seq}");
            true
        }
    };
    (1..=4).filter(&mut is_readable).collect()
}

const SUBJECT_LEN: usize = HEADER_LEN - 2;
const HEADERS_LEN: usize = HEADER_LEN + MESSAGE.subject.len();

#[test]
fn a_wrong_length_costs_its_own_message() {
    for at in [SUBJECT_LEN, SUBJECT_LEN + 1, HEADERS_LEN, HEADERS_LEN + 1] {
        for (bit, has_index) in (0..8).flat_map(|bit| [(bit, true), (bit, false)]) {
            let disk = written();
            flip(&disk, at, bit);
            let verify = recover::Options { verify: true, ..recover::Options::default() };
            assert!(!recover::stream(&disk, Path::new(DIR), verify).unwrap().damage.is_empty());
            if !has_index {
                disk.remove_file(Path::new("/streams/S/msgs/index.db")).unwrap();
            }
            assert_eq!(readable(&mut open(&disk)), [1, 3], "byte {at}, bit {bit}");
        }
    }
}

#[test]
fn other_damage_in_its_block_does_not_hide_it() {
    // In the third record: its payload, a length of its headers that exceeds it, and its own length.
    for other in [HEADERS_LEN + 40, HEADERS_LEN + 2, 0] {
        let disk = written();
        let record_len = disk.read(Path::new(BLOCK)).unwrap().len() / 3;
        add(open(&disk), 1);
        for (record, at) in [(1, HEADERS_LEN), (2, other)] {
            disk.flip_bit(Path::new(BLOCK), 8 * (record * record_len + at) as u64 + 1).unwrap();
        }
        disk.remove_file(Path::new("/streams/S/msgs/index.db")).unwrap();
        assert_eq!(readable(&mut open(&disk)), [1, 4], "byte {other}");
    }
}

#[test]
fn later_writes_do_not_hide_it() {
    let disk = written();
    flip(&disk, HEADERS_LEN, 1);
    add(open(&disk), 1);
    let mut store = open(&disk);
    assert_eq!(readable(&mut store), [1, 3, 4]);
    store.erase(3).unwrap();
    store.checkpoint().unwrap();
    assert_eq!(readable(&mut open(&disk)), [1, 4]);
}

#[test]
fn each_sync_covers_its_records_for_a_start_after_a_crash() {
    let disk = written();
    let at = disk.read(Path::new(BLOCK)).unwrap().len() + HEADERS_LEN;
    let mut store = open_listed(&disk);
    store.store(MESSAGE, 1).unwrap();
    store.sync().unwrap();
    // The process dies, and writes nothing more.
    std::mem::forget(store);
    disk.flip_bit(Path::new(BLOCK), 8 * at as u64 + 1).unwrap();
    assert_eq!(readable(&mut open_listed(&disk)), [1, 2, 3]);
}

#[test]
fn checksums_of_other_records_are_ignored() {
    let (disk, path) = (written(), Path::new("/streams/S/lengths.db"));
    let old = disk.read(path).unwrap();
    let mut store = open(&disk);
    store.erase(2).unwrap();
    add(store, 1);
    disk.write(path, &old, 0o600).unwrap();
    assert_eq!(readable(&mut open(&disk)), [1, 3, 4]);
}

#[test]
fn a_wrong_length_of_a_subject_without_headers_is_noticed() {
    let disk = written();
    let mut store = open(&disk);
    let at = disk.read(Path::new(BLOCK)).unwrap().len() + SUBJECT_LEN;
    store.store(NewMessage { headers: b"", ..MESSAGE }, 1).unwrap();
    add(store, 0);
    let mut block = disk.read(Path::new(BLOCK)).unwrap();
    block[at] ^= 4;
    disk.write(Path::new(BLOCK), &block, 0o600).unwrap();
    assert_eq!(readable(&mut open(&disk)), [1, 2, 3]);
}

/// Stores 100 more messages without headers, and flips one of `bytes` in each of the first ones. Returns how many of
/// the 100 can be read after a start.
fn readable_after_flips(bytes: &[usize], is_crashed: bool) -> usize {
    let (disk, message) = (written(), NewMessage { headers: b"", ..MESSAGE });
    // Without the totals of a store that had no manifest, the first write sums the block anew, with its cells.
    disk.remove_file(Path::new("/streams/S/lengths.db")).unwrap();
    let (mut store, start) = (open_listed(&disk), disk.read(Path::new(BLOCK)).unwrap().len());
    (0..100).for_each(|_| _ = store.store(message, 1).unwrap());
    if is_crashed {
        store.sync().unwrap();
        std::mem::forget(store);
    } else {
        add(store, 0);
    }
    let record_len = (disk.read(Path::new(BLOCK)).unwrap().len() - start) / 100;
    for (n, at) in bytes.iter().enumerate() {
        let bit = 8 * (start + n * record_len + at) + n % 3;
        disk.flip_bit(Path::new(BLOCK), bit as u64).unwrap();
    }
    let (mut store, mut found) = (open_listed(&disk), StoredMessage::default());
    let is_readable = |seq: &u64| {
        let is_loaded = store.load(*seq, &mut found).is_ok();
        assert!(
            !is_loaded || found.subject() == message.subject,
            "a wrong message is served: {bytes:?}, {is_crashed}"
        );
        is_loaded
    };
    (4..104).filter(is_readable).count()
}

#[test]
fn several_wrong_lengths_in_one_block_cost_their_own_messages() {
    // The second of each other pair is a record's own length, its sequence and its payload.
    let mixed = [SUBJECT_LEN, 0, SUBJECT_LEN, 4, SUBJECT_LEN, HEADERS_LEN + 8];
    for bytes in [&[SUBJECT_LEN; 2][..], &[SUBJECT_LEN; 3], &[SUBJECT_LEN; 8], &mixed] {
        for is_crashed in [false, true] {
            assert_eq!(readable_after_flips(bytes, is_crashed), 100 - bytes.len(), "{bytes:?}");
        }
    }
}

#[test]
#[should_panic(expected = "a wrong message is served")]
fn known_issue_very_many_wrong_lengths_in_one_block_pass() {
    readable_after_flips(&[SUBJECT_LEN; 60], false);
}

/// Stores a message that one flipped bit at `at` turns into another plausible one. Returns whether that is
/// served, by the store that wrote it or after a restart.
fn serves_flipped(message: NewMessage<'_>, (at, bit): (usize, u8), restarts: bool) -> bool {
    let disk = written();
    let mut store = open(&disk);
    let at = disk.read(Path::new(BLOCK)).unwrap().len() + at;
    store.store(message, 1).unwrap();
    // This pushes the message out of memory.
    store.store(NewMessage { payload: &[0; 300_000], ..MESSAGE }, 1).unwrap();
    store.checkpoint().unwrap();
    disk.flip_bit(Path::new(BLOCK), 8 * at as u64 + u64::from(bit)).unwrap();
    if restarts {
        store = open(&disk);
    }
    store.load(4, &mut StoredMessage::default()).is_ok()
}

#[test]
fn a_wrong_length_is_noticed_although_the_result_is_plausible() {
    let longer_subject = NewMessage { subject: b"orders.paid.eur", headers: b"", ..MESSAGE };
    let empty_line = NewMessage {
        payload: b"text\r\n\r\nand more",
        headers: b"NATS/1.0\r\nA: bcd\r\n\r\n",
        ..MESSAGE
    };
    for restarts in [true, false] {
        assert!(!serves_flipped(longer_subject, (SUBJECT_LEN, 2), restarts));
        assert!(!serves_flipped(empty_line, (HEADERS_LEN, 3), restarts));
    }
}
