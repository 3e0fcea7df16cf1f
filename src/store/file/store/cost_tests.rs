//! What operations read and keep, in bytes: it must not grow with the stream.

use super::*;
use crate::base::fs::CrashFs;
use crate::base::{Env, Rng, long_step};
use crate::config::Secret;
use crate::config::jetstream::StoreCipher;
use crate::ds::generic_sublist::SimpleSublist;
use crate::model::{FileStreamInfo, StoreCompression};
use crate::store::file::crypt::KeyRing;
use crate::store::stream::{Filter, NewMessage, StoredMessage, StreamStore};
use std::path::Path;

const BLOCK_LEN: u64 = 256 * 1024;
const PAYLOAD_LEN: usize = 1000;
/// They fill 40 blocks.
const KEYS: u64 = 10_000;
const STREAM_LEN: u64 = KEYS * PAYLOAD_LEN as u64;
const PAGE: u64 = 4096;

struct Bucket {
    disk: CrashFs,
    env: Env,
    options: Options,
    store: FileStore,
    rng: Rng,
}

fn subject(key: u64) -> String {
    format!("k.{key}.v")
}

/// A payload that compresses to about half.
fn payload(key: u64) -> Vec<u8> {
    let mut payload = vec![0; PAYLOAD_LEN];
    Rng::from_seed(key).fill(&mut payload[..PAYLOAD_LEN / 2]);
    payload
}

impl Bucket {
    fn filled(compression: StoreCompression, cipher: Option<StoreCipher>) -> Self {
        let disk = CrashFs::default();
        let env = Env::simulated_on(1, Arc::new(disk.clone()));
        let ring = |cipher| KeyRing::new("A", &"key".into(), &Secret::default(), cipher);
        let options =
            Options { keys: cipher.and_then(ring).map(Arc::new), block_len_max: Some(BLOCK_LEN) };
        let name = "S".into();
        let config =
            StreamConfig { name, max_msgs_per_subject: 1, compression, ..Default::default() };
        let info = FileStreamInfo { config, ..FileStreamInfo::default() };
        env.fs().create_dir_all(Path::new("/streams")).unwrap();
        let store = FileStore::create(&env, Path::new("/streams/S"), &info, options.clone(), 1);
        let mut bucket = Self { disk, env, options, store: store.unwrap(), rng: Rng::from_seed(1) };
        // Encryption is slow without optimisation.
        let keys = if cipher.is_some() { KEYS / 20 } else { KEYS };
        (0..keys).for_each(|key| bucket.put(key));
        bucket.restart();
        bucket
    }

    fn plain() -> Self {
        Self::filled(StoreCompression::None, None)
    }

    fn restart(&mut self) {
        self.store.stop().unwrap();
        assert_eq!(self.env.cache().held(), 0);
        let opened = FileStore::open(&self.env, &self.store.dir, self.options.clone(), 1);
        self.store = opened.unwrap().store;
    }

    fn put(&mut self, key: u64) {
        let (subject, payload) = (subject(key), &payload(key)[..]);
        let new = NewMessage { subject: subject.as_bytes(), payload, ..NewMessage::default() };
        self.store.store(new, 1).unwrap();
    }

    fn get(&mut self, key: u64) {
        let mut out = StoredMessage::default();
        self.store.load_last(Filter::Literal(subject(key).as_bytes()), &mut out).unwrap();
        assert_eq!(out.payload(), payload(key));
    }

    /// The bytes that `work` reads.
    fn reads(&mut self, work: impl FnOnce(&mut Self)) -> u64 {
        let before = self.disk.bytes_read();
        work(self);
        self.disk.bytes_read() - before
    }

    /// The bytes that `work` reads for a random key, on average.
    fn reads_each(&mut self, work: fn(&mut Self, u64)) -> u64 {
        let keys: Vec<u64> = (0..400).map(|_| self.rng.next_u64() % KEYS).collect();
        self.reads(|bucket| keys.iter().for_each(|key| work(bucket, *key))) / 400
    }
}

#[test]
fn random_gets_and_puts_read_a_page_and_keep_little() {
    let mut bucket = Bucket::plain();
    assert!(bucket.reads_each(Bucket::get) * 400 < 3 * STREAM_LEN);
    assert!(bucket.env.cache().held() < STREAM_LEN as usize / 50);
    // The first reading of a block has told the sequences of all its keys.
    bucket.store.blocks.iter_mut().for_each(|block| block.postings.clear());
    bucket.reads_each(Bucket::get);
    for work in [Bucket::get, Bucket::put, Bucket::put, Bucket::get] {
        let read = bucket.reads_each(work);
        assert!(read < 2 * PAGE, "{read}");
    }
    assert!(bucket.env.cache().held() < STREAM_LEN as usize / 100);
}

#[test]
fn encrypted_blocks_are_read_in_parts_too() {
    for (compression, most) in
        [(StoreCompression::None, 2 * PAGE), (StoreCompression::S2, BLOCK_LEN / 3)]
    {
        let mut bucket = Bucket::filled(compression, Some(StoreCipher::ChaCha));
        bucket.get(100);
        let read = bucket.reads(|bucket| bucket.get(200));
        assert!(read < most, "{read}");
    }
}

#[test]
fn a_put_after_a_restart_reads_only_the_block_of_its_key() {
    let mut bucket = Bucket::plain();
    bucket.put(7);
    (KEYS..KEYS + 1000).for_each(|key| bucket.put(key));
    bucket.restart();
    assert!(bucket.reads(|bucket| bucket.put(7)) < 4 * BLOCK_LEN);
}

#[test]
fn a_get_decompresses_one_chunk_and_the_cache_keeps_its_budget() {
    let mut bucket = Bucket::filled(StoreCompression::S2, None);
    bucket.env.cache().set_budget(STREAM_LEN as usize / 4);
    bucket.reads_each(Bucket::get);
    let read = bucket.reads_each(Bucket::get);
    assert!(read < BLOCK_LEN / 4, "{read}");
    assert!(bucket.env.cache().held() <= STREAM_LEN as usize / 4);
    bucket.env.cache().set_budget(usize::MAX);
    (0..3).for_each(|_| _ = bucket.reads_each(Bucket::get));
    assert!(bucket.reads_each(Bucket::get) < PAGE / 4);
}

#[test]
fn a_reader_of_the_whole_stream_reads_it_once_and_leaves_little() {
    for compression in [StoreCompression::None, StoreCompression::S2] {
        let (mut bucket, mut out) = (Bucket::filled(compression, None), StoredMessage::default());
        let files = bucket.store.utilization().0;
        let read =
            bucket.reads(|b| (1..=KEYS).for_each(|seq| b.store.load(seq, &mut out).unwrap()));
        assert!(read < files + files / 50, "{read} of {files}");
        assert!(bucket.env.cache().held() < STREAM_LEN as usize / 20);
    }
}

#[test]
fn many_filters_check_few_messages() {
    let (mut bucket, mut out) = (Bucket::plain(), StoredMessage::default());
    let mut set = SimpleSublist::new();
    (KEYS - 40..KEYS).for_each(|key| _ = set.insert(format!("k.{key}.*").as_bytes(), ()).unwrap());
    (0..5).for_each(|nth| _ = set.insert(format!("k.{}.*", nth * 2000).as_bytes(), ()).unwrap());
    let (before, mut found) = (bucket.store.reads, Vec::new());
    while bucket.store.load_next(Filter::Set(&set), out.seq + 1, &mut out).is_ok() {
        found.push(out.seq - 1);
    }
    assert!(found.into_iter().eq((0..5).map(|nth| nth * 2000).chain(KEYS - 40..KEYS)));
    assert!(bucket.store.reads - before < KEYS / 2);
}

#[test]
fn erasing_a_message_reads_its_block_once() {
    let mut bucket = Bucket::plain();
    assert!(bucket.store.erase(10).unwrap());
    let read = bucket.reads(|bucket| assert!(bucket.store.erase(100).unwrap()));
    assert!(read <= BLOCK_LEN + 2 * PAGE, "{read}");
    [8, 10, 98, 100].into_iter().for_each(|key| bucket.get(key));
}

#[test]
fn a_list_of_matches_ends_with_a_truncation() {
    let mut bucket = Bucket::plain();
    let filter = Filter::Pattern(b"*.7.v");
    [7, 8, 9].into_iter().for_each(|key| bucket.put(key));
    let list = bucket.store.list_matches(filter, 1).unwrap();
    let next = |bucket: &Bucket, seq| list.next(seq, bucket.store.epoch());
    assert_eq!([1, KEYS + 2].map(|seq| next(&bucket, seq)), [Some(KEYS + 1), Some(KEYS + 4)]);
    bucket.store.truncate(KEYS + 1, 1).unwrap();
    bucket.put(7);
    assert_eq!(next(&bucket, KEYS + 2), None);
}

#[test]
fn a_count_near_the_end_visits_few_subjects() {
    let (mut bucket, filter) = (Bucket::plain(), Filter::Pattern(b"k.>"));
    let (pending, work) = long_step::measure(|| bucket.store.num_pending(KEYS - 9, filter, false));
    assert_eq!(pending.unwrap(), (10, KEYS));
    assert!(work < KEYS / 2, "{work}");
}

#[test]
fn a_count_drops_the_subjects_that_a_limit_has_emptied() {
    let (mut bucket, filter) = (Bucket::plain(), Filter::Pattern(b"k.>"));
    bucket.get(KEYS - 1);
    let config = StreamConfig { max_msgs: 500, ..bucket.store.config.clone() };
    bucket.store.update_config(&config, 1).unwrap();
    assert_eq!(bucket.store.num_pending(1, filter, false).unwrap(), (500, KEYS));
    assert_eq!(bucket.store.subjects.dead(), 0);
    (KEYS - 500..KEYS).for_each(|key| bucket.get(key));
}

#[test]
fn many_subjects_on_both_sides_of_a_start_are_counted() {
    let (mut store, filter) = (Bucket::plain().store, Filter::Pattern(b"a.*"));
    let config = StreamConfig { max_msgs_per_subject: 2, ..store.config.clone() };
    store.update_config(&config, 1).unwrap();
    for n in 0..4000 {
        let subject = format!("a.{}", n % 2000);
        store
            .store(NewMessage { subject: subject.as_bytes(), ..NewMessage::default() }, 1)
            .unwrap();
    }
    assert_eq!(store.num_pending(KEYS + 1501, filter, false).unwrap().0, 2500);
}

#[test]
fn whole_blocks_of_few_subjects_go_unread() {
    let mut bucket = Bucket::plain();
    let config = StreamConfig { max_msgs_per_subject: 0, ..bucket.store.config.clone() };
    bucket.store.purge().unwrap();
    bucket.store.update_config(&config, 1).unwrap();
    (0..KEYS).for_each(|n| bucket.put(n / 2000 * 10 + n % 10));
    let read = bucket.reads(|Bucket { store, .. }| {
        assert_eq!(store.purge_ex(Filter::All, 0, 6000).unwrap(), 4000);
        store.update_config(&StreamConfig { max_msgs: 1000, ..config }, 1).unwrap();
        store.maintain().unwrap();
    });
    assert!(read < STREAM_LEN / 4, "{read}");
    for _ in 0..2 {
        let counts = bucket.store.subjects_totals(Filter::All);
        assert!(counts.into_iter().eq((40..50).map(|key| (subject(key).into_bytes(), 100))));
        let state = bucket.store.filtered_state(0, Filter::Literal(b"k.40.v")).unwrap();
        assert_eq!((state.first_seq, state.last_seq), (2 * KEYS - 999, 2 * KEYS - 9));
        bucket.restart();
    }
}
