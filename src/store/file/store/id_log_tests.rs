//! Which ids a store knows after a restart.

use super::*;
use crate::base::Env;
use crate::base::duration::GoDuration;
use crate::base::fs::{CrashFs, Fs};
use crate::config::Secret;
use crate::config::jetstream::StoreCipher;
use crate::model::FileStreamInfo;
use crate::store::file::crypt::KeyRing;
use crate::store::stream::{NewMessage, StreamStore};
use std::path::Path;

const NOW_NS: i64 = 1_790_000_000_000_000_000;
const WINDOW_NS: i64 = 1_000_000_000;
const DIR: &str = "/streams/S";
const LOG: &str = "/streams/S/ids.log";
const COUNT: u64 = 60;

/// A store with small blocks, on a disk that loses what was not synced.
struct Rig {
    disk: CrashFs,
    options: Options,
    store: FileStore,
}

impl Rig {
    fn new(config: StreamConfig, is_encrypted: bool) -> Self {
        let ring = KeyRing::new("A", &"key".into(), &Secret::default(), StoreCipher::ChaCha);
        let keys = ring.filter(|_| is_encrypted).map(Arc::new);
        let (disk, options) = (CrashFs::default(), Options { keys, block_len_max: Some(1000) });
        let duplicate_window = GoDuration(WINDOW_NS);
        let config = StreamConfig { name: "S".into(), duplicate_window, ..config };
        let info = FileStreamInfo { config, ..FileStreamInfo::default() };
        disk.create_dir_all(Path::new("/streams")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let env = Env::simulated_on(1, Arc::new(disk.clone()));
        let store = FileStore::create(&env, Path::new(DIR), &info, options.clone(), NOW_NS);
        Self { disk, options, store: store.unwrap() }
    }

    fn publish(&mut self, ids: impl IntoIterator<Item = u64>) {
        ids.into_iter().for_each(|id| self.store_at(&id.to_string(), NOW_NS));
        self.store.flush().unwrap();
    }

    fn store_at(&mut self, id: &str, now_ns: i64) {
        let headers = format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n").into_bytes();
        let new = NewMessage { subject: b"a", headers: &headers, ..NewMessage::default() };
        self.store.store(new, now_ns).unwrap();
        self.store.note_id(id.as_bytes(), now_ns);
    }

    fn cut_power(&mut self, seed: u64) {
        self.disk = self.disk.crash(seed);
        let env = Env::simulated_on(seed, Arc::new(self.disk.clone()));
        let opened = FileStore::open(&env, Path::new(DIR), self.options.clone(), NOW_NS);
        self.store = opened.unwrap().store;
    }

    fn known(&self) -> Vec<u64> {
        let get = |id: &u64| self.store.ids().get(id.to_string().as_bytes(), WINDOW_NS, NOW_NS);
        (1..=3 * COUNT).filter(|id| get(id).is_some()).collect()
    }

    fn has_log(&self) -> bool {
        self.disk.metadata(Path::new(LOG)).is_ok()
    }
}

#[test]
fn ids_outlast_every_kind_of_removal() {
    let removals: [fn(&mut FileStore); 5] = [
        |_| (),
        |store| (1..=COUNT).for_each(|seq| _ = store.remove(seq).unwrap()),
        |store| (1..=COUNT).step_by(2).for_each(|seq| _ = store.erase(seq).unwrap()),
        |store| _ = store.compact(COUNT - 3).unwrap(),
        |store| _ = store.purge().unwrap(),
    ];
    for (at, remove) in removals.into_iter().enumerate() {
        for (max_msgs, is_encrypted) in [(0, false), (0, true), (5, false)] {
            let mut rig = Rig::new(StreamConfig { max_msgs, ..Default::default() }, is_encrypted);
            rig.publish(1..=COUNT);
            remove(&mut rig.store);
            for seed in 0..3 {
                rig.store.sync().unwrap();
                rig.cut_power(seed);
                assert!(rig.known().into_iter().eq(1..=COUNT), "removal {at}, {max_msgs}, {seed}");
                rig.store.maintain().unwrap();
            }
            assert_eq!(rig.has_log(), at > 0 || max_msgs > 0);
            assert_eq!(rig.store.expire_ids(NOW_NS + WINDOW_NS).unwrap(), None);
            assert!(!rig.has_log());
        }
    }
}

#[test]
fn lasting_ids_outlast_a_long_outage_also_far_from_the_last_block() {
    let mut rig = Rig::new(StreamConfig::default(), false);
    let mut now_ns = NOW_NS - 1000 * WINDOW_NS;
    let lasting = |slot: u64| format!("q2/{slot}/1");
    for slot in 0..3 {
        now_ns += 100 * WINDOW_NS;
        rig.store.expire_ids(now_ns).unwrap();
        for id in [lasting(slot)].into_iter().chain((1..=COUNT).map(|id| id.to_string())) {
            rig.store_at(&id, now_ns);
        }
    }
    rig.store.sync().unwrap();
    assert!(rig.has_log());
    rig.cut_power(1);
    rig.store.expire_ids(NOW_NS).unwrap();
    rig.cut_power(2);
    let seqs =
        [0, 1, 2].map(|slot| rig.store.ids().get(lasting(slot).as_bytes(), WINDOW_NS, NOW_NS));
    assert_eq!(seqs, [1, COUNT + 2, 2 * COUNT + 3].map(Some));
    assert!(rig.known().is_empty());
}

#[test]
fn the_first_lasting_id_outlasts_a_crash_that_follows_at_once() {
    let mut rig = Rig::new(StreamConfig::default(), false);
    rig.store_at("q2/a/1", NOW_NS - 1000 * WINDOW_NS);
    rig.store.sync().unwrap();
    rig.cut_power(1);
    assert_eq!(rig.store.ids().get(b"q2/a/1", WINDOW_NS, NOW_NS), Some(1));
}

#[test]
fn no_id_is_known_whose_message_a_power_cut_has_taken() {
    for seed in 0..20 {
        let mut rig = Rig::new(StreamConfig { max_msgs: 5, ..Default::default() }, false);
        rig.publish(1..=COUNT);
        rig.cut_power(seed);
        let kept = rig.store.last_seq();
        rig.publish(2 * COUNT + 1..=3 * COUNT);
        rig.store.sync().unwrap();
        rig.cut_power(seed);
        assert!(rig.known().into_iter().eq((1..=kept).chain(2 * COUNT + 1..=3 * COUNT)), "{seed}");
    }
}

#[test]
fn a_truncation_takes_the_ids_of_its_messages() {
    for kept in [0, COUNT - 2] {
        let mut rig = Rig::new(StreamConfig::default(), false);
        rig.publish(1..=COUNT);
        rig.store.compact(COUNT - 20).unwrap();
        rig.store.truncate(kept, NOW_NS).unwrap();
        rig.publish(COUNT + 1..=2 * COUNT);
        rig.store.sync().unwrap();
        rig.cut_power(1);
        assert!(rig.known().into_iter().eq((1..=kept).chain(COUNT + 1..=2 * COUNT)));
    }
}

#[test]
fn a_damaged_log_costs_only_its_own_ids() {
    let mut rig = Rig::new(StreamConfig::default(), false);
    rig.publish(1..=COUNT);
    rig.store.purge().unwrap();
    let log = rig.disk.read(Path::new(LOG)).unwrap();
    rig.disk.replace(Path::new(LOG), &log[..log.len() - 1], 0o600).unwrap();
    rig.cut_power(1);
    rig.publish(COUNT + 1..=2 * COUNT);
    rig.store.purge().unwrap();
    rig.cut_power(2);
    assert!(rig.known().into_iter().eq(COUNT + 1..=2 * COUNT));
}

#[test]
fn a_truncation_keeps_the_ids_of_earlier_messages_that_are_removed() {
    for last_seq in 3..COUNT {
        let mut rig = Rig::new(StreamConfig::default(), false);
        rig.publish(1..=COUNT);
        rig.store.remove(last_seq - 1).unwrap();
        rig.store.truncate(last_seq, NOW_NS).unwrap();
        rig.store.sync().unwrap();
        rig.cut_power(1);
        assert!(rig.known().into_iter().eq(1..=last_seq), "{last_seq}");
    }
}
