//! What leaves the files when, and what is not rewritten for it.

use super::*;
use crate::base::Env;
use crate::base::duration::GoDuration;
use crate::base::fs::{CrashFs, File, Fs, Metadata, OpenMode};
use crate::config::Secret;
use crate::config::jetstream::StoreCipher;
use crate::model::{FileStreamInfo, StoreCompression};
use crate::store::file::crypt::KeyRing;
use crate::store::stream::{Filter, NewMessage, StreamStore};
use std::path::Path;
use std::sync::atomic::Ordering;

const SECOND_NS: i64 = 1_000_000_000;
const NOW_NS: i64 = 1_790_000_000 * SECOND_NS;
const DIR: &str = "/streams/S";

/// Sweeps each planned block once, as if its deadline had passed. Returns how many have changed.
pub(super) fn sweep_all(store: &mut FileStore, now_ns: i64) -> Result<usize, StoreError> {
    let planned = store.blocks.iter_mut().filter_map(|block| block.sweep_at.as_mut());
    let steps = planned.map(|due| *due = Mono(0)).count();
    (0..steps).try_fold(0, |changed, _| {
        store.sweep_at = Some(Mono(0));
        Ok(changed + usize::from(store.sweep(now_ns)?))
    })
}

fn create(env: &Env, config: StreamConfig, options: Options) -> FileStore {
    let config = StreamConfig { name: "S".into(), ..config };
    let info = FileStreamInfo { config, ..FileStreamInfo::default() };
    env.fs().create_dir_all(Path::new("/streams")).unwrap();
    env.fs().sync_dir(Path::new("/")).unwrap();
    let mut store = FileStore::create(env, Path::new(DIR), &info, options, NOW_NS).unwrap();
    store.leave_spent_blocks();
    store
}

fn small_blocks() -> Options {
    Options { keys: None, block_len_max: Some(1000) }
}

/// Stores a message a second, each tenth with the subject `b`. A small block takes 20 of them.
fn fill(store: &mut FileStore, count: i64) {
    for n in 0..count {
        let subject = if n % 10 == 5 { b"b" } else { b"a" };
        let new = NewMessage { subject, payload: &[b'x'; 19], ..NewMessage::default() };
        store.store(new, NOW_NS + n * SECOND_NS).unwrap();
    }
    store.flush().unwrap();
}

fn has_removed(store: &mut FileStore) -> bool {
    store.blocks.iter_mut().any(|block| block.has_removed(&mut store.disk).unwrap())
}

#[test]
fn a_purge_is_swept_also_after_a_power_cut() {
    for compression in [StoreCompression::None, StoreCompression::S2] {
        let disk = CrashFs::default();
        let config = StreamConfig { compression, ..StreamConfig::default() };
        let mut store =
            create(&Env::simulated_on(1, Arc::new(disk.clone())), config, small_blocks());
        fill(&mut store, 90);
        store.purge_ex(Filter::Literal(b"b"), 0, 0).unwrap();
        store.sync().unwrap();
        let env = Env::simulated_on(1, Arc::new(disk.crash(1)));
        let open = || FileStore::open(&env, Path::new(DIR), small_blocks(), NOW_NS).unwrap().store;
        let mut store = open();
        assert_eq!(sweep_all(&mut store, NOW_NS).unwrap(), 5);
        assert!(!has_removed(&mut store) && store.sweep_at().is_none());
        store.stop().unwrap();
        let store = open();
        assert_eq!((store.fast_state().messages, store.sweep_at()), (81, None));
    }
}

#[test]
fn plain_deletions_and_limits_cause_no_sweep() {
    let config = StreamConfig { max_msgs_per_subject: 30, max_msgs: 35, ..Default::default() };
    let mut store = create(&Env::simulated(1), config, small_blocks());
    fill(&mut store, 90);
    assert!(store.remove(80).unwrap());
    assert_eq!(store.sweep_at(), None);
}

#[test]
fn a_block_that_is_about_to_expire_is_not_rewritten() {
    let config = StreamConfig { max_age: GoDuration(100 * SECOND_NS), ..StreamConfig::default() };
    let mut store = create(&Env::simulated(1), config, small_blocks());
    fill(&mut store, 90);
    let now_ns = NOW_NS + 105 * SECOND_NS;
    store.expire(now_ns).unwrap();
    assert_eq!(sweep_all(&mut store, now_ns).unwrap(), 0);
    // Now it stays.
    let config = StreamConfig { max_age: GoDuration(0), ..store.config.clone() };
    store.update_config(&config, now_ns).unwrap();
    assert_eq!(sweep_all(&mut store, now_ns).unwrap(), 1);
    assert!(!has_removed(&mut store));
}

#[test]
fn what_has_expired_stays_so_if_the_clock_goes_back() {
    let max_age = GoDuration(100 * SECOND_NS);
    // The messages with a TTL go first, then the oldest ones, and then all.
    for (age_s, left) in [(10, 30), (110, 19), (200, 0)] {
        let disk = CrashFs::default();
        let config = StreamConfig { max_age, allow_msg_ttl: true, ..StreamConfig::default() };
        let mut store =
            create(&Env::simulated_on(1, Arc::new(disk.clone())), config, small_blocks());
        fill(&mut store, 30);
        let headers = b"NATS/1.0\r\nNats-TTL: 5\r\n\r\n";
        let new = NewMessage { subject: b"a", headers, ttl_s: 5, ..NewMessage::default() };
        store.store(new, NOW_NS).unwrap();
        store.expire(NOW_NS + age_s * SECOND_NS).unwrap();
        store.sync().unwrap();
        let env = Env::simulated_on(1, Arc::new(disk.crash(1)));
        let opened = FileStore::open(&env, Path::new(DIR), small_blocks(), NOW_NS).unwrap();
        let state = opened.store.fast_state();
        assert_eq!((state.messages, state.last_seq), (left, 31));
    }
}

#[test]
fn an_erased_message_leaves_an_encrypted_block() {
    let key: Secret = "key".into();
    let keys = KeyRing::new("A", &key, &Secret::default(), StoreCipher::ChaCha).map(Arc::new);
    let env = Env::simulated(1);
    let mut store = create(&env, StreamConfig::default(), Options { keys, ..small_blocks() });
    fill(&mut store, 10);
    assert!(store.erase(4).unwrap());
    assert!(store.sweep_at().unwrap() <= env.clock().now().after(sweep::SOON));
    assert_eq!(sweep_all(&mut store, NOW_NS).unwrap(), 1);
    assert!(!has_removed(&mut store));
}

/// A volume of 128 MiB that reports the given free bytes, and has no reserve.
struct Volume(CrashFs, AtomicU64);

macro_rules! passed {
    ($($name:ident($($arg:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($arg: $kind),*) -> io::Result<$result> {
            self.0.$name($($arg),*)
        })*
    };
}

impl Fs for Volume {
    fn available(&self, _: &Path) -> Option<u64> {
        Some(self.1.load(Ordering::Relaxed))
    }

    fn volume_size(&self, _: &Path) -> Option<u64> {
        Some(128 << 20)
    }

    fn allocate(&self, _: &Path, _: u64) -> io::Result<()> {
        Ok(())
    }

    passed! {
        open(path: &Path, mode: OpenMode) -> Box<dyn File>;
        metadata(path: &Path) -> Metadata;
        read_dir(path: &Path) -> Vec<PathBuf>;
        create_dir_all(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        remove_dir_all(path: &Path) -> ();
        sync_dir(path: &Path) -> ();
    }
}

/// A store with two full blocks and most of a third, and a function that sets the free MiB.
fn on_volume() -> (FileStore, impl Fn(u64)) {
    let volume = Arc::new(Volume(CrashFs::default(), AtomicU64::new(u64::MAX)));
    let env = Env::simulated_on(1, volume.clone()).with_space();
    let options = Options { keys: None, block_len_max: Some(400_000) };
    let mut store = create(&env, StreamConfig::default(), options);
    fill(&mut store, 23_000);
    (store, move |free| {
        volume.1.store(free << 20, Ordering::Relaxed);
        env.space().watch(Path::new("/streams"));
    })
}

fn dead(store: &FileStore) -> u64 {
    store.utilization().0 - store.bytes()
}

#[test]
fn small_gains_count_while_the_disk_is_short_of_room() {
    let (mut store, set_free) = on_volume();
    (1..23_000).step_by(8).for_each(|seq| assert!(store.remove(seq).unwrap()));
    let before = dead(&store);
    store.maintain().unwrap();
    assert_eq!(dead(&store), before);
    for (free, compacts) in [(1, false), (20, true)] {
        set_free(free);
        store.check_tight_space();
        assert_eq!(store.wants_maintenance(), compacts, "{free}");
        store.maintain().unwrap();
        assert!(if compacts { dead(&store) < 1000 } else { dead(&store) == before }, "{free}");
    }
    store.check_tight_space();
    assert!(!store.wants_maintenance());
}

#[test]
fn a_purge_frees_room_at_once_while_the_disk_is_short_of_it() {
    let (mut store, set_free) = on_volume();
    set_free(5);
    assert_eq!(store.purge_ex(Filter::Literal(b"b"), 0, 0).unwrap(), 2300);
    assert!(dead(&store) < 1000, "{}", dead(&store));
    let opened = FileStore::open(&store.disk.env, Path::new(DIR), Options::default(), NOW_NS);
    assert_eq!(opened.unwrap().store.fast_state().messages, 20_700);
}

#[test]
fn copies_wait_until_there_is_room() {
    let (mut store, set_free) = on_volume();
    set_free(1);
    assert!(store.erase(7).unwrap());
    assert_eq!(sweep_all(&mut store, NOW_NS).unwrap(), 0);
    store.checkpoint().unwrap();
    assert!(store.disk.env.fs().metadata(&store.disk.dir.join("index.db")).is_err());
    set_free(20);
    assert_eq!(sweep_all(&mut store, NOW_NS).unwrap(), 1);
    assert!(!has_removed(&mut store));
}

/// The thread that brings an ack reads a connection.
#[test]
fn an_ack_that_empties_a_compressed_queue_leaves_its_files_to_maintenance() {
    let fs = CrashFs::default();
    let env = Env::simulated_on(1, Arc::new(fs.clone()));
    let config = StreamConfig { compression: StoreCompression::S2, ..StreamConfig::default() };
    let mut store = create(&env, config, Options::default());
    let new = NewMessage { subject: b"a", payload: &vec![b'x'; 70_000], ..NewMessage::default() };
    store.store(new, NOW_NS).unwrap();
    store.flush().unwrap();
    let longest = || fs.files().iter().map(|(_, content)| content.len()).max().unwrap();
    store.remove(1).unwrap();
    assert!(longest() > 70_000 && store.wants_maintenance());
    store.maintain().unwrap();
    assert!(longest() < 70_000);
    assert_eq!((store.fast_state().messages, store.last_seq()), (0, 1));
}
