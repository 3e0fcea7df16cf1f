//! Compares the store with a list of messages, for all operations.

use super::*;
use crate::base::Env;
use crate::base::fs::{CrashFs, Fault};
use crate::config::Secret;
use crate::config::jetstream::StoreCipher;
use crate::model::{ExternalStream, FileStreamInfo, StorageType, StreamConfig, StreamSource};
use crate::store::file::crypt::KeyRing;
use crate::store::model_tests::{Harness, follows_a_list, scenario};
use crate::store::s2_stream::Chunks;
use crate::store::stream::{Effects, Filter, NewMessage, StoreError, StoredMessage, StreamStore};
use proptest::prelude::*;
use std::io;
use std::path::Path;
use std::sync::Arc;

const NOW_NS: i64 = 1_790_000_000_000_000_000;

/// A store with small blocks on an in-memory disk.
struct Files {
    env: Env,
    options: Options,
    store: FileStore,
}

impl Files {
    fn new(config: &StreamConfig, cipher: Option<StoreCipher>) -> Self {
        Self::on(Env::simulated(1), config, cipher)
    }

    fn on(env: Env, config: &StreamConfig, cipher: Option<StoreCipher>) -> Self {
        let key: Secret = "key".into();
        let ring = |cipher| KeyRing::new("A", &key, &Secret::default(), cipher).map(Arc::new);
        let options = Options { keys: cipher.and_then(ring), block_len_max: Some(400) };
        let info = FileStreamInfo { config: config.clone(), ..FileStreamInfo::default() };
        env.fs().create_dir_all(Path::new("/streams")).unwrap();
        let dir = Path::new("/streams/S");
        let store = FileStore::create(&env, dir, &info, options.clone(), NOW_NS).unwrap();
        Self { env, options, store }
    }
}

impl Harness for Files {
    fn store(&mut self) -> &mut dyn StreamStore {
        &mut self.store
    }

    fn reopen(&mut self, config: &StreamConfig) -> bool {
        self.store.stop().unwrap();
        let dir = self.store.dir.clone();
        let opened = FileStore::open(&self.env, &dir, self.options.clone(), 0).unwrap();
        assert!(opened.fixes.is_empty(), "{:?}", opened.fixes);
        self.store = opened.store;
        assert_eq!(self.store.config(), config);
        true
    }

    fn size(&self) -> fn(usize, usize, usize) -> u64 {
        |subject, headers, payload| {
            crate::store::file::record::message_len(subject, headers, payload) as u64
        }
    }
}

proptest! {
    #[test]
    fn does_what_a_list_does(
        scenario in scenario(StorageType::File),
        cipher in prop_oneof![
            3 => Just(None), 1 => Just(Some(StoreCipher::ChaCha)), 1 => Just(Some(StoreCipher::Aes)),
        ],
        budget in prop_oneof![Just(0), Just(2000), Just(usize::MAX)],
        rules in 0..2_u64,
    ) {
        let env = Env::simulated_on(1, Arc::new(CrashFs::either(rules)));
        let mut files = Files::on(env, &scenario.config, cipher);
        files.env.cache().set_budget(budget);
        follows_a_list(&mut files, &scenario);
    }
}

fn files() -> Files {
    Files::new(&StreamConfig { name: "S".into(), ..StreamConfig::default() }, None)
}

impl Files {
    fn put(&mut self, count: u64) {
        let new = NewMessage { subject: b"a", payload: b"12345", ..NewMessage::default() };
        (0..count).for_each(|_| _ = self.store.store(new, NOW_NS).unwrap());
    }

    fn remove(&mut self, seqs: impl IntoIterator<Item = u64>) {
        seqs.into_iter().for_each(|seq| assert!(self.store.remove(seq).unwrap()));
    }

    /// Opens the store without an index, as after a crash of the process.
    fn reopen_without_index(&mut self) {
        let before = self.store.state();
        self.store.stop().unwrap();
        self.env.fs().remove_file(&self.store.disk.dir.join("index.db")).unwrap();
        let dir = self.store.dir.clone();
        let opened = FileStore::open(&self.env, &dir, self.options.clone(), NOW_NS).unwrap();
        assert!(opened.fixes.is_empty(), "{:?}", opened.fixes);
        self.store = opened.store;
        let after = self.store.state();
        assert_eq!((after.messages, after.last_seq), (before.messages, before.last_seq));
        assert_eq!(after.deleted, before.deleted);
    }
}

#[test]
fn many_blocks_of_tombstones_do_not_all_have_the_last_sequence() {
    let mut files = files();
    files.put(200);
    // Remove less than half of each block, so that its file is not rewritten, and the last message.
    files.remove((1..200).filter(|seq| seq % 3 == 0));
    files.remove([200]);
    let blocks = files.store.blocks.iter();
    assert!(blocks.filter(|block| block.messages == 0 && block.last.0 == 200).count() > 3);
    files.store.maintain().unwrap();
    files.reopen_without_index();
    files.put(1);
    files.reopen_without_index();
}

#[test]
fn a_snapshot_and_a_sync_outlast_the_files_of_their_stream() {
    for fs in [CrashFs::default(), CrashFs::windows()] {
        let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
        let mut files = Files::on(Env::simulated_on(1, Arc::new(fs.clone())), &config, None);
        files.put(50);
        let (frozen, sync) = (files.store.freeze().unwrap(), files.store.begin_sync().unwrap());
        let archive = || {
            let mut archive = Vec::new();
            let mut sink = |chunk: &[u8]| io::Write::write_all(&mut archive, chunk);
            frozen.archive(&[], NOW_NS, Chunks::new(1024, &mut sink)).unwrap();
            archive
        };
        let before = archive();
        assert!(files.store.erase(3).unwrap());
        super::sweep_tests::sweep_all(&mut files.store, NOW_NS).unwrap();
        files.store.purge().unwrap();
        files.put(50);
        files.store.delete().unwrap();
        assert_eq!(sync.run().unwrap(), 50);
        assert!(archive() == before);
    }
}

#[test]
fn tombstones_go_after_their_records() {
    let mut files = files();
    files.put(600);
    for is_third in [true, false] {
        files.remove((2..=600).filter(|seq| (seq % 3 == 0) == is_third));
        files.put(1);
        (0..3).for_each(|_| files.store.maintain().unwrap());
    }
    let len: u64 = files.store.blocks.iter().map(|block| block.len()).sum();
    assert!(len < 1200, "{len}");
    files.reopen_without_index();
}

#[test]
fn what_was_removed_before_a_truncation_does_not_come_back_with_it() {
    let mut files = files();
    files.put(25);
    // A tombstone for the first block keeps this block even without messages.
    files.remove([3]);
    let at = files.store.blocks.len() - 1;
    files.put(40);
    let block = &files.store.blocks[at];
    let (first, last) = (block.first.0, block.last.0);
    files.remove(first..=last);
    assert_eq!((files.store.blocks[at].messages, files.store.blocks[at].last.0), (0, last));
    // After a restart, the block does not know which sequences it had.
    files.reopen_without_index();
    assert!(files.store.blocks[at].last.0 < first);
    let seq = first + 1;
    files.store.truncate(seq, NOW_NS).unwrap();
    assert_eq!(files.store.fast_state().last_seq, seq);
    files.reopen_without_index();
    files.put(20);
    files.reopen_without_index();
}

#[test]
fn blocks_of_a_purged_subject_leave_no_tombstones() {
    let mut files = files();
    files.put(46);
    let new = NewMessage { subject: b"b", ..NewMessage::default() };
    files.store.store(new, NOW_NS).unwrap();
    assert!(files.store.blocks.len() > 4);
    assert_eq!(files.store.purge_ex(Filter::Literal(b"a"), 0, 0).unwrap(), 46);
    assert_eq!((files.store.fast_state().first_seq, files.store.blocks.len()), (47, 1));
    files.reopen_without_index();
}

#[test]
fn what_could_not_be_written_is_not_there() {
    let disk = CrashFs::default();
    let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
    let mut files = Files::on(Env::simulated_on(1, Arc::new(disk.clone())), &config, None);
    let (mut effects, mut out) = (Effects::default(), StoredMessage::default());
    files.put(3);
    files.store.flush().unwrap();
    files.store.take_effects(&mut effects);
    let before = files.store.state();
    files.put(2);
    files.store.skip(0, NOW_NS + 1, true).unwrap();
    disk.fail_at(1, Fault::NoSpace);
    assert!(matches!(files.store.flush(), Err(StoreError::Io(_))));
    assert_eq!(files.store.state(), before);
    files.store.take_effects(&mut effects);
    assert_eq!((effects.messages, effects.bytes), (0, 0));
    assert!(matches!(files.store.load(4, &mut out), Err(StoreError::Eof)));
    files.store.load(3, &mut out).unwrap();
    assert_eq!(files.store.subjects_totals(Filter::All).into_values().sum::<u64>(), 3);
    // The store accepts nothing more, and nothing of the failed message is visible.
    let new = NewMessage { subject: b"a", ..NewMessage::default() };
    assert!(matches!(files.store.store(new, NOW_NS), Err(StoreError::Io(_))));
    assert_eq!(files.store.state(), before);
}

#[test]
fn a_record_that_was_read_wrongly_is_read_again() {
    let mut files = files();
    files.put(30);
    files.store.flush().unwrap();
    let path = files.store.disk.block_path(1);
    let right = files.env.fs().read(&path).unwrap();
    let mut out = StoredMessage::default();
    // Damage the sequence of the first record, and its payload.
    for at in [4, 24] {
        files.reopen_without_index();
        let fs = files.env.fs();
        let mut wrong = right.clone();
        wrong[at] ^= 1 << 4;
        fs.write(&path, &wrong, 0).unwrap();
        assert!(matches!(files.store.load(1, &mut out), Err(StoreError::BadMessage(1))));
        fs.write(&path, &right, 0).unwrap();
        files.store.load(1, &mut out).unwrap();
        assert_eq!(out.payload(), b"12345");
    }
}

#[test]
fn a_caller_that_cannot_wait_leaves_a_full_block_to_the_next() {
    let plain = StreamConfig { name: "S".into(), ..StreamConfig::default() };
    let compression = crate::model::StoreCompression::S2;
    let compressed = StreamConfig { compression, ..plain.clone() };
    for (config, cipher) in [(compressed, None), (plain, Some(StoreCipher::Aes))] {
        let mut files = Files::new(&config, cipher);
        files.put(1);
        assert!(!files.store.waits_for_disk(6));
        files.store.avoid_waits(true);
        files.put(30);
        files.remove([2]);
        assert_eq!(files.store.blocks.len(), 1);
        assert!(files.store.waits_for_disk(6));
        files.store.avoid_waits(false);
        files.put(1);
        assert_eq!(files.store.blocks.len(), 2);
        files.reopen_without_index();
        assert_eq!(files.store.state().messages, 31);
    }
}

#[test]
fn maintenance_closes_the_files_that_are_not_read() {
    let mut files = files();
    files.put(500);
    let firsts: Vec<u64> = files.store.blocks.iter().map(|block| block.first.0).collect();
    let open = |files: &Files| files.store.blocks.iter().filter_map(|b| b.open_file()).count();
    files.store.maintain().unwrap();
    assert_eq!(open(&files), 1);
    files.store.load(firsts[10] + 2, &mut StoredMessage::default()).unwrap();
    files.store.maintain().unwrap();
    assert_eq!(open(&files), 2);
    files.store.maintain().unwrap();
    assert_eq!(open(&files), 1);
}

#[test]
fn a_message_that_is_refused_for_want_of_space_is_not_known() {
    let disk = CrashFs::default();
    let env = Env::simulated_on(1, Arc::new(disk.clone()));
    env.fs().create_dir_all(Path::new("/streams")).unwrap();
    let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    let dir = Path::new("/streams/S");
    let mut store = FileStore::create(&env, dir, &info, Options::default(), NOW_NS).unwrap();
    let payload = &[0; 600_000][..];
    let new = NewMessage { subject: b"a", payload, ..NewMessage::default() };
    let state = store.state();
    store.store(new, NOW_NS).unwrap();
    // The failed write also drops the buffered messages.
    disk.fail_at(1, Fault::NoSpace);
    let new = NewMessage { subject: b"b", payload, ..NewMessage::default() };
    assert!(matches!(store.store(new, NOW_NS), Err(StoreError::Io(_))));
    assert_eq!(store.state(), state);
    assert!(store.subjects.find(b"b").is_none());
}

#[test]
fn behind_the_last_message_there_is_where_the_stream_is() {
    let mut files = files();
    files.put(10);
    let filtered = |files: &mut Files, seq| {
        let state = files.store.filtered_state(seq, Filter::All).unwrap();
        (state.messages, state.first_seq, state.last_seq)
    };
    assert_eq!(filtered(&mut files, 11), (0, 1, 10));
    files.store.purge().unwrap();
    assert_eq!(filtered(&mut files, 0), (0, 11, 10));
}

#[test]
fn sources_of_older_servers_are_found_again() {
    let source = |name: &str, external: Option<&str>| StreamSource {
        name: name.into(),
        external: external.map(|api| ExternalStream { api: api.into(), deliver: "".into() }),
        ..StreamSource::default()
    };
    let sources = vec![source("A", None), source("B", None), source("A", Some("$JS.hub.API"))];
    let config = StreamConfig { name: "S".into(), sources, ..StreamConfig::default() };
    let mut files = Files::new(&config, None);
    let mut reopened = |value: &str| {
        let headers = format!("NATS/1.0\r\nNats-Stream-Source: {value}\r\n\r\n");
        let new = NewMessage { headers: headers.as_bytes(), ..NewMessage::default() };
        files.store.store(new, NOW_NS).unwrap();
        files.store.stop().unwrap();
        // As after a crash, the file is older than the last message.
        let known = files.env.fs().remove_file(Path::new("/streams/S/sources.db"));
        assert!(known.is_ok() || known.is_err_and(|e| e.kind() == io::ErrorKind::NotFound));
        let opened =
            FileStore::open(&files.env, Path::new("/streams/S"), Options::default(), NOW_NS);
        files.store = opened.unwrap().store;
        let names = ["A > >", "B > >", "A:bTMUkJQk > >"];
        let state = files.store.sources_state();
        names.map(|name| state.0.get(name.as_bytes()).map_or(0, |source| source.seq))
    };
    assert_eq!(reopened("B 3 > > x"), [0, 3, 0]);
    assert_eq!(reopened("A 9"), [9, 3, 9]);
    assert_eq!(reopened("A:bTMUkJQk 11"), [9, 3, 11]);
    assert_eq!(reopened("$JS.ACK.B.C.1.4.4.1.0"), [9, 4, 11]);
}

#[test]
fn a_position_that_came_without_messages_survives_a_crash() {
    use crate::store::sources::{SourceState, Sources};
    let source = StreamSource { name: "A".into(), ..StreamSource::default() };
    let name = source.index_name().into_bytes();
    let config =
        StreamConfig { name: "S".into(), sources: vec![source], ..StreamConfig::default() };
    let mut files = Files::new(&config, None);
    files.store.track_sources(std::slice::from_ref(&name));
    files.store.skip_many(1, 9, NOW_NS).unwrap();
    let read = Sources([(name, SourceState { seq: 9, ident: Vec::new() })].into());
    files.store.apply_sources_state(&read).unwrap();
    let opened = FileStore::open(&files.env, Path::new("/streams/S"), Options::default(), NOW_NS);
    assert_eq!(opened.unwrap().store.sources_state(), read);
}

#[test]
fn what_is_pending_of_the_only_subject_is_not_looked_for() {
    let mut files = files();
    files.put(500);
    files.remove([7, 123]);
    let before = files.store.reads;
    for (seq, count) in [(1, 498), (8, 492), (124, 377), (500, 1)] {
        let pending = files.store.num_pending(seq, Filter::Literal(b"a"), false).unwrap();
        assert_eq!(pending, (count, 500));
    }
    assert!(files.store.reads < before + 20);
}

#[test]
fn a_configuration_that_may_be_damaged_removes_nothing() {
    use crate::store::file::recover::Cause;
    let mut files = files();
    files.put(5);
    files.store.stop().unwrap();
    let (fs, dir) = (files.env.fs(), files.store.dir.clone());
    let meta = dir.join("meta.inf");
    let sound = fs.read_to_string(&meta).unwrap();
    let open = || FileStore::open(&files.env, &dir, files.options.clone(), NOW_NS + 2);
    let change = |from: &str, to: &str| {
        assert!(sound.contains(from), "{sound}");
        fs.write(&meta, sound.replace(from, to).as_bytes(), 0).unwrap();
    };
    for (from, to) in [
        ("\"max_msgs\":0", "\"max_msgs\":4"),
        ("\"max_bytes\":0", "\"max_bytes\":9"),
        ("\"max_msgs_per_subject\":0", "\"max_msgs_per_subject\":1"),
        ("\"max_age\":0", "\"max_age\":1"),
    ] {
        change(from, to);
        assert!(matches!(open().err(), Some(OpenError::Limits(_))), "{to}");
        fs.remove_file(&dir.join("msgs/index.db")).unwrap();
        assert!(matches!(open().err(), Some(OpenError::Limits(_))), "{to} after a kill");
        fs.write(&meta, sound.as_bytes(), 0).unwrap();
        let mut store = open().unwrap().store;
        assert_eq!(store.state().messages, 5, "{to}");
        store.stop().unwrap();
    }
    // A mismatch that removes nothing can come from a crash between writing the two files.
    change("\"max_msgs\":0", "\"max_msgs\":5");
    let opened = open().unwrap();
    assert!(matches!(opened.fixes[0].damage.cause, Cause::MetaSum), "{:?}", opened.fixes);
    assert_eq!((opened.store.config().max_msgs, opened.store.state().messages), (5, 5));
}

#[test]
fn the_directory_of_another_stream_is_left_alone() {
    use crate::store::file::recover::RecoverError;
    let mut files = files();
    files.put(5);
    files.store.stop().unwrap();
    let (fs, dir) = (files.env.fs(), files.store.dir.clone());
    let other = dir.with_file_name("T");
    fs.rename(&dir, &other).unwrap();
    let open = |dir: &Path| FileStore::open(&files.env, dir, files.options.clone(), NOW_NS);
    let refused = open(&other).err();
    let Some(OpenError::Recover(RecoverError::Name { name, .. })) = refused else {
        panic!("{refused:?}")
    };
    assert_eq!(name, "S");
    fs.rename(&other, &dir).unwrap();
    let opened = open(&dir).unwrap();
    assert!(opened.fixes.is_empty(), "{:?}", opened.fixes);
    assert_eq!(opened.store.state().messages, 5);
}

#[test]
fn upstreams_expiries_are_known_below_the_next_sequence() {
    use crate::ds::expiries::Expiries;
    use crate::store::stream::StoredMessage;
    let config = StreamConfig { name: "S".into(), allow_msg_ttl: true, ..StreamConfig::default() };
    let mut files = Files::new(&config, None);
    let headers = b"NATS/1.0\r\nNats-TTL: 5\r\n\r\n";
    let new = NewMessage { subject: b"a", headers, ttl_s: 5, ..NewMessage::default() };
    for _ in 0..3 {
        files.store.store(new, NOW_NS).unwrap();
    }
    files.store.stop().unwrap();
    let path = files.store.disk.dir.join("thw.db");
    let fs = files.env.fs();
    let (known, next) = Expiries::decode(&fs.read(&path).unwrap()).unwrap();
    assert_eq!((known.len(), next), (3, 4));
    // As if the file had been written before the last message.
    let mut older = known.clone();
    assert!(older.remove(3, NOW_NS + 5_000_000_000));
    fs.write(&path, &older.encode(3), 0).unwrap();
    let opened = FileStore::open(&files.env, &files.store.dir, files.options.clone(), NOW_NS);
    let mut store = opened.unwrap().store;
    assert!(store.load(3, &mut StoredMessage::default()).is_ok());
    store.expire(NOW_NS + 6_000_000_000).unwrap();
    assert_eq!((store.state().messages, store.state().last_seq), (0, 3));
}

#[test]
fn the_damaged_record_of_a_removed_message_hides_no_others() {
    // The bytes are in the second record's length and sequence.
    for byte in [0, 2, 6] {
        let mut files = files();
        files.put(4);
        files.remove([2]);
        files.store.stop().unwrap();
        let (fs, path) = (files.env.fs(), Path::new("/streams/S/msgs/1.blk"));
        let mut block = fs.read(path).unwrap();
        block[files.size()(1, 0, 5) as usize + byte] ^= 8;
        fs.write(path, &block, 0).unwrap();
        let opened = FileStore::open(&files.env, &files.store.dir, files.options.clone(), NOW_NS);
        files.store = opened.unwrap().store;
        files.put(2);
        let load = |files: &mut Files, seq| files.store.load(seq, &mut StoredMessage::default());
        [5, 1, 3, 4, 6].into_iter().for_each(|seq| load(&mut files, seq).unwrap());
        // This rewrites the block.
        files.store.truncate(5, NOW_NS).unwrap();
        [1, 3, 4, 5].into_iter().for_each(|seq| load(&mut files, seq).unwrap());
    }
}

#[test]
fn a_mirror_ends_before_a_sector_that_was_never_written() {
    let cases = [(true, 0, 14), (true, 1, 100), (false, 0, 100)];
    for ((is_mirror, byte, last_seq), earlier_damage) in
        cases.into_iter().flat_map(|case| [(case, 0), (case, 1)])
    {
        let mirror =
            is_mirror.then(|| StreamSource { name: "O".into(), ..StreamSource::default() });
        let config = StreamConfig { name: "S".into(), mirror, ..StreamConfig::default() };
        let mut files = Files::new(&config, None);
        files.options.block_len_max = None;
        files.reopen(&config);
        files.put(100);
        files.store.stop().unwrap();
        let (fs, path) = (files.env.fs(), Path::new("/streams/S/msgs/1.blk"));
        let mut block = fs.read(path).unwrap();
        block[512..1024].fill(byte);
        block[100] ^= earlier_damage;
        fs.write(path, &block, 0).unwrap();
        fs.remove_file(&path.with_file_name("index.db")).unwrap();
        let opened = FileStore::open(&files.env, &files.store.dir, Options::default(), NOW_NS);
        assert_eq!(opened.unwrap().store.last_seq(), last_seq);
        assert_eq!(fs.read(&path.with_extension("blk.damaged")).unwrap(), block);
    }
}

#[test]
fn a_replica_explains_the_gaps_of_its_compaction() {
    for num_replicas in [1, 3] {
        let config = StreamConfig { num_replicas, ..files().store.config.clone() };
        let mut files = Files::new(&config, None);
        files.put(100);
        (1..=100).filter(|seq| seq % 7 > 0).for_each(|seq| _ = files.store.remove(seq).unwrap());
        files.put(20);
        files.store.maintain().unwrap();
        files.store.flush().unwrap();
        let opened = FileStore::open(&files.env, &files.store.dir, files.options, NOW_NS);
        assert_eq!(opened.unwrap().store.take_unexplained().is_empty(), num_replicas == 3);
    }
}

#[test]
fn skipped_sequences_are_compacted() {
    let mut store = files().store;
    store.block_len_max = 1 << 20;
    for _ in 0..crate::base::limits::DEAD_BYTES_MIN / 29 {
        store.skip_many(0, 1, NOW_NS).unwrap();
    }
    assert!(store.wants_maintenance());
    store.maintain().unwrap();
    assert_eq!(store.blocks(), 1);
}
