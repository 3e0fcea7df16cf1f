//! A store that is mended with the messages of its twin equals that twin, also after a crash.

use nats_server::base::fs::{CrashFs, Fs};
use nats_server::base::{Env, Rng};
use nats_server::model::{FileStreamInfo, StorageType, StoreCompression, StreamConfig};
use nats_server::store::file::store::{FileStore, Options};
use nats_server::store::memory::MemoryStore;
use nats_server::store::stream::{Filter, NewMessage, StoredMessage, StreamStore};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

const DIR: &str = "/streams/S";
const COUNT: u64 = 120;

fn options() -> Options {
    Options { block_len_max: Some(1000), ..Options::default() }
}

fn create(disk: &CrashFs, config: &StreamConfig) -> FileStore {
    disk.create_dir_all(Path::new("/streams")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let info = FileStreamInfo { config: config.clone(), ..FileStreamInfo::default() };
    let env = Env::simulated_on(1, Arc::new(disk.clone()));
    FileStore::create(&env, Path::new(DIR), &info, options(), 1).unwrap()
}

fn open(disk: &CrashFs) -> (FileStore, usize) {
    let env = Env::simulated_on(1, Arc::new(disk.clone()));
    let opened = FileStore::open(&env, Path::new(DIR), options(), 1).unwrap();
    (opened.store, opened.fixes.len())
}

fn fill(store: &mut dyn StreamStore, seed: u64) {
    let mut rng = Rng::from_seed(seed);
    for seq in 1..=COUNT {
        let (subject, payload) =
            (format!("s.{}", rng.below(9)), vec![b'x'; rng.below(60) as usize]);
        let message =
            NewMessage { subject: subject.as_bytes(), payload: &payload, ..NewMessage::default() };
        store.store(message, 100 + seq as i64).unwrap();
        if rng.below(4) == 0 {
            store.remove(1 + rng.below(seq)).unwrap();
        }
    }
}

fn sound_messages(store: &mut dyn StreamStore) -> Vec<StoredMessage> {
    let mut all = Vec::new();
    let mut keep = |_, message: Option<&StoredMessage>| {
        all.extend(message.cloned());
        ControlFlow::Continue(())
    };
    store.inspect((0, u64::MAX), &mut keep).unwrap();
    all
}

/// All that readers can tell of a store.
fn view(store: &mut dyn StreamStore) -> String {
    let (state, mut found) = (store.state(), StoredMessage::default());
    let loaded = Vec::from_iter(
        (1..=COUNT).map(|seq| store.load(seq, &mut found).map(|()| found.clone()).ok()),
    );
    let totals = (
        state.messages,
        state.bytes,
        state.first_seq,
        state.first_ts,
        state.last_seq,
        state.deleted,
    );
    format!("{totals:?}\n{:?}\n{loaded:?}", store.subjects_state(Filter::All).unwrap())
}

/// Gives `store` what it lacks of its twin, in batches of any size, and removes what it has too much.
fn mend(store: &mut dyn StreamStore, twin: &mut dyn StreamStore, rng: &mut Rng) {
    let (wanted, own) = (sound_messages(twin), sound_messages(store));
    let lacks =
        |all: &[StoredMessage], it: &StoredMessage| all.iter().all(|other| other.seq != it.seq);
    let missing = Vec::from_iter(wanted.iter().filter(|it| lacks(&own, it)).cloned());
    for batch in missing.chunks(1 + rng.below(40) as usize) {
        store.mend(batch, 1).unwrap();
    }
    own.iter().filter(|it| lacks(&wanted, it)).for_each(|it| _ = store.remove(it.seq).unwrap());
}

#[test]
fn a_file_store_is_mended() {
    for seed in 0..60 {
        let compression = if seed % 3 == 0 { StoreCompression::S2 } else { StoreCompression::None };
        let config = StreamConfig {
            name: "S".into(),
            num_replicas: 3,
            compression,
            ..StreamConfig::default()
        };
        let (disk, mut rng) = (CrashFs::default(), Rng::from_seed(seed));
        let (mut store, mut twin) = (create(&disk, &config), create(&CrashFs::default(), &config));
        fill(&mut store, seed);
        fill(&mut twin, seed);
        let first = 1 + rng.below(COUNT);
        (first..first + rng.below(50)).for_each(|seq| _ = store.remove(seq).unwrap());
        store.stop().unwrap();
        let mut blocks = disk.files();
        blocks.retain(|(path, content)| {
            path.extension().is_some_and(|it| it == "blk") && !content.is_empty()
        });
        for (path, content) in blocks {
            match rng.below(10) {
                0 => disk.remove_file(&path).unwrap(),
                1 => disk.truncate(&path, rng.below(content.len() as u64)).unwrap(),
                2 | 3 => disk.flip_bit(&path, rng.below(8 * content.len() as u64)).unwrap(),
                _ => {}
            }
        }
        let (mut store, _) = open(&disk);
        mend(&mut store, &mut twin, &mut rng);
        assert_eq!(view(&mut store), view(&mut twin), "seed {seed}");
        sound_messages(&mut store);
        assert_eq!(store.content_sum(), Some(twin.content_sum().unwrap()), "seed {seed}");
        store.sync().unwrap();
        let crashed = disk.crash(seed);
        _ = crashed.remove_file(Path::new("/streams/S/msgs/index.db"));
        let kept = sound_messages(&mut open(&crashed).0);
        // Damage that readers have not met may have taken tombstones.
        for message in sound_messages(&mut twin) {
            assert!(kept.iter().any(|it| it.seq == message.seq), "seed {seed}: {}", message.seq);
        }
    }
}

#[test]
fn a_memory_store_is_mended() {
    let config = StreamConfig { storage: StorageType::Memory, ..StreamConfig::default() };
    for seed in 0..30 {
        let mut rng = Rng::from_seed(seed);
        let [mut store, mut twin] =
            [(); 2].map(|()| MemoryStore::new(&Env::simulated(1), &config).unwrap());
        fill(&mut store, seed);
        fill(&mut twin, seed);
        (1..=COUNT)
            .filter(|_| rng.below(30) <= seed)
            .for_each(|seq| _ = store.remove(seq).unwrap());
        mend(&mut store, &mut twin, &mut rng);
        assert_eq!(view(&mut store), view(&mut twin), "seed {seed}");
        for subject in (0..9).map(|key| format!("s.{key}")) {
            let filter = Filter::Literal(subject.as_bytes());
            assert_eq!(store.purge_ex(filter, 0, 2).unwrap(), twin.purge_ex(filter, 0, 2).unwrap());
        }
        assert_eq!(view(&mut store), view(&mut twin), "seed {seed}");
    }
}
