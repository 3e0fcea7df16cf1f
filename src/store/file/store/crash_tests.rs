//! Cuts the power at every single disk operation. Synced messages must still exist afterwards, and none
//! may count as lost.

use super::*;
use crate::base::Env;
use crate::base::fs::{CrashFs, Fault};
use crate::config::Secret;
use crate::config::jetstream::StoreCipher;
use crate::model::{FileStreamInfo, StoreCompression, StreamConfig};
use crate::store::file::crypt::KeyRing;
use crate::store::file::manifest::Manifests;
use crate::store::file::recover::{Cause, Remedy};
use crate::store::redo::{RedoLog, tests as log};
use crate::store::stream::{Filter, NewMessage, StoredMessage, StreamStore};
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

const NOW_NS: i64 = 1_790_000_000_000_000_000;
const DIR: &str = "/streams/S";

#[derive(Clone, Debug)]
enum Step {
    Store(u8, u8),
    Sync,
    /// Syncs only the shared log, if the store uses it.
    SyncLog,
    Flush,
    Skip(u8),
    Remove(Index),
    Erase(Index),
    Purge,
    PurgeSubject(u8),
    Compact(Index),
    Truncate(Index),
    Maintain,
    Sweep,
    Checkpoint,
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..4u8, 0..90u8).prop_map(|(subject, len)| Step::Store(subject, len)),
        4 => Just(Step::Sync),
        6 => Just(Step::SyncLog),
        1 => Just(Step::Flush),
        1 => (1..5u8).prop_map(Step::Skip),
        5 => any::<Index>().prop_map(Step::Remove),
        1 => any::<Index>().prop_map(Step::Erase),
        1 => Just(Step::Purge),
        1 => (0..4u8).prop_map(Step::PurgeSubject),
        1 => any::<Index>().prop_map(Step::Compact),
        1 => any::<Index>().prop_map(Step::Truncate),
        2 => Just(Step::Maintain),
        2 => Just(Step::Sweep),
        1 => Just(Step::Checkpoint),
        1 => Just(Step::Reopen),
    ]
}

/// The visible content of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Seen {
    last_seq: u64,
    messages: BTreeMap<u64, (Vec<u8>, Vec<u8>)>,
}

fn look(store: &mut FileStore) -> Result<Seen, StoreError> {
    let mut seen = Seen { last_seq: store.fast_state().last_seq, ..Seen::default() };
    let (mut next, mut out) = (0, StoredMessage::default());
    while store.load_next(Filter::All, next, &mut out).map(|()| true).or_else(at_end)? {
        seen.messages.insert(out.seq, (out.subject().to_vec(), out.payload().to_vec()));
        next = out.seq + 1;
    }
    assert_eq!(store.fast_state().messages, seen.messages.len() as u64);
    let subjects: BTreeSet<_> = seen.messages.values().map(|(subject, _)| subject).collect();
    assert_eq!(store.fast_state().num_subjects, subjects.len() as u64);
    Ok(seen)
}

fn at_end(error: StoreError) -> Result<bool, StoreError> {
    if matches!(error, StoreError::Eof) { Ok(false) } else { Err(error) }
}

fn watch(env: &Env, log: Option<&Arc<RedoLog>>) -> Result<Watch<'static>, OpenError> {
    let manifest = Manifests::new(env, Path::new("/"), "A", log).open("S")?;
    Ok(Watch { manifest: Some(manifest), ..Watch::default() })
}

struct Run {
    options: Options,
    config: StreamConfig,
    /// The content at the last sync, followed by what was seen since.
    seen: Vec<Seen>,
    uses_log: bool,
    log: Option<Arc<RedoLog>>,
}

impl Run {
    fn new(config: StreamConfig, options: Options, uses_log: bool) -> Self {
        Self { options, config, seen: Vec::new(), uses_log, log: None }
    }

    fn open(&self, env: &Env, log: Option<&Arc<RedoLog>>) -> Result<Opened, OpenError> {
        FileStore::open_with(env, Path::new(DIR), self.options.clone(), NOW_NS, watch(env, log)?)
    }

    /// Runs the steps until the disk fails; returns whether it did.
    fn go(&mut self, fs: &CrashFs, steps: &[Step]) -> bool {
        let env = Env::simulated_on(1, Arc::new(fs.clone()));
        let info = FileStreamInfo { config: self.config.clone(), ..FileStreamInfo::default() };
        let Ok(log) = self.uses_log.then(|| log::start(fs)).transpose() else { return true };
        self.log = log;
        let created = watch(&env, self.log.as_ref()).and_then(|watch| {
            FileStore::create_with(&env, Path::new(DIR), &info, self.options.clone(), NOW_NS, watch)
        });
        let Ok(Opened { mut store, .. }) = created else { return true };
        self.seen = vec![Seen::default()];
        self.log.iter().for_each(|_| store.leave_spent_blocks());
        if store.use_log(self.log.as_ref()).is_err() {
            return true;
        }
        for (at, step) in steps.iter().enumerate() {
            if self.step(&env, &mut store, step, at as i64).is_err() {
                return true;
            }
        }
        false
    }

    fn step(
        &mut self,
        env: &Env,
        store: &mut FileStore,
        step: &Step,
        at: i64,
    ) -> Result<(), StoreError> {
        let mut now = look(store)?;
        let last = now.last_seq;
        let pick = |index: &Index| 1 + index.index(last as usize + 1) as u64;
        let mut durable = false;
        // Record the expected result before trying, because a failing step may be done in part.
        let mut next = now.clone();
        let subject = |subject: &u8| vec![b'a' + subject];
        match step {
            Step::Store(of, len) => {
                next.last_seq += 1;
                // The payload differs each time a sequence is used.
                let payload = [vec![b'x'; usize::from(*len)], at.to_le_bytes().to_vec()].concat();
                next.messages.insert(next.last_seq, (subject(of), payload));
            }
            Step::Skip(count) => next.last_seq += u64::from(*count),
            Step::Remove(index) | Step::Erase(index) => _ = next.messages.remove(&pick(index)),
            Step::Purge => next.messages.clear(),
            Step::PurgeSubject(of) => next.messages.retain(|_, (name, _)| *name != subject(of)),
            Step::Compact(index) => {
                next.messages = next.messages.split_off(&pick(index));
                next.last_seq = next.last_seq.max(pick(index) - 1);
            }
            Step::Truncate(index) if last > 0 => {
                next.last_seq = next.last_seq.min(pick(index));
                next.messages.split_off(&(next.last_seq + 1));
            }
            _ => {}
        }
        self.seen.push(next.clone());
        match step {
            Step::Store(of, _) => {
                let payload = &next.messages[&next.last_seq].1;
                let subject = &subject(of);
                store
                    .store(NewMessage { subject, payload, ..NewMessage::default() }, NOW_NS + at)?;
            }
            Step::Sync => {
                store.sync()?;
                durable = true;
            }
            Step::SyncLog => {
                store.flush()?;
                store.redo().map(|redo| redo.sync()).transpose()?;
                durable = self.uses_log;
            }
            Step::Flush => store.flush()?,
            Step::Skip(count) => store.skip_many(0, u64::from(*count), NOW_NS)?,
            Step::Remove(index) => _ = store.remove(pick(index))?,
            Step::Erase(index) => _ = store.erase(pick(index))?,
            Step::Purge => {
                store.purge()?;
                durable = true;
            }
            Step::PurgeSubject(of) => _ = store.purge_ex(Filter::Literal(&subject(of)), 0, 0)?,
            Step::Compact(index) => _ = store.compact(pick(index))?,
            Step::Truncate(index) if last > 0 => store.truncate(pick(index), NOW_NS)?,
            Step::Truncate(_) => {}
            Step::Maintain => store.maintain()?,
            Step::Sweep => {
                (0..store.blocks()).for_each(|at| store.plan_sweep(at, sweep::SOON));
                sweep_tests::sweep_all(store, NOW_NS)?;
            }
            Step::Checkpoint => {
                store.checkpoint()?;
                durable = true;
            }
            Step::Reopen => {
                store.stop()?;
                durable = true;
                self.log
                    .iter()
                    .try_for_each(|log| log.replay(Path::new(DIR)).map(drop))
                    .map_err(std::io::Error::other)?;
                let opened = self.open(env, self.log.as_ref()).map_err(std::io::Error::other)?;
                assert!(opened.fixes.is_empty(), "{:?}", opened.fixes);
                *store = opened.store;
                store.use_log(self.log.as_ref())?;
            }
        }
        now = look(store)?;
        assert_eq!(now, next, "{step:?}");
        if durable {
            self.seen = vec![now];
        }
        Ok(())
    }

    /// Opens what a crash left and compares it with what was seen. `torn` says that writes may have
    /// been lost.
    fn check(&self, fs: &CrashFs, torn: bool, what: &str) {
        let env = Env::simulated_on(2, Arc::new(fs.clone()));
        let open = || self.open(&env, None);
        let Some(synced) = self.seen.first() else { return };
        if self.uses_log {
            log::start(fs).unwrap();
        }
        let opened = open().unwrap_or_else(|e| panic!("{what}: {e}"));
        for fix in &opened.fixes {
            // Any of several blocks that were not synced may be torn.
            let harmless = fix.damage.remedy == Remedy::Rewrite || torn;
            let is_loss = matches!(fix.damage.cause, Cause::Missing | Cause::Tail);
            assert!(harmless && !is_loss, "{what}: {fix:?}");
        }
        let mut store = opened.store;
        assert_eq!(store.manifest().unwrap().lost().seqs.len(), 0, "{what}");
        let found = look(&mut store).unwrap_or_else(|e| panic!("{what}: {e}"));
        let known = |message: &(&u64, &(Vec<u8>, Vec<u8>))| {
            self.seen.iter().any(|seen| seen.messages.get(message.0) == Some(message.1))
        };
        let strange: Vec<_> = found.messages.iter().filter(|message| !known(message)).collect();
        assert!(strange.is_empty(), "{what}: these were gone: {strange:?} of {:?}", self.seen);
        let stays = |message: &(&u64, &(Vec<u8>, Vec<u8>))| {
            self.seen.iter().all(|seen| seen.messages.get(message.0) == Some(message.1))
        };
        for (seq, message) in synced.messages.iter().filter(stays) {
            assert_eq!(found.messages.get(seq), Some(message), "{what}: {seq} was synced");
        }
        let least = self.seen.iter().map(|seen| seen.last_seq).min().unwrap_or(0);
        assert!(found.last_seq >= least, "{what}: {} after {least}", found.last_seq);
        // The stream must accept new messages, and they must survive another restart.
        let new = NewMessage { subject: b"new", ..NewMessage::default() };
        assert_eq!(store.store(new, NOW_NS).unwrap(), found.last_seq + 1, "{what}");
        store.sync().unwrap();
        let now = look(&mut store).unwrap_or_else(|e| panic!("{what}: {e}; {:?}", opened.fixes));
        drop(store);
        let mut again = open().unwrap_or_else(|e| panic!("{what}: {e}")).store;
        assert_eq!(look(&mut again).unwrap(), now, "{what}");
    }
}

/// With the shared log and without. The upper half of `seed` chooses the rules of the disk.
fn crash_everywhere(config: StreamConfig, options: Options, steps: &[Step], seed: u64) {
    for uses_log in [false, true] {
        crash_at_each_operation(Run::new(config.clone(), options.clone(), uses_log), steps, seed);
    }
}

fn crash_at_each_operation(mut run: Run, steps: &[Step], seed: u64) {
    let disk = || CrashFs::either(seed >> 32);
    let whole = disk();
    assert!(!run.go(&whole, steps));
    for at in 1..=whole.operations() {
        let fs = disk();
        fs.fail_at(at, Fault::Freeze);
        run.seen = Vec::new();
        // The step may succeed if the failed operation does not matter.
        run.go(&fs, steps);
        let what = format!("stopped at operation {at}");
        run.check(&fs.kill(), false, &format!("{what}, process killed"));
        run.check(&fs.crash(seed ^ at), true, &format!("{what}, power lost"));
    }
}

fn options(cipher: Option<StoreCipher>) -> Options {
    let key: Secret = "key".into();
    let ring = |cipher| KeyRing::new("A", &key, &Secret::default(), cipher).map(Arc::new);
    Options { keys: cipher.and_then(ring), block_len_max: Some(400) }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5))]
    #[test]
    fn what_was_synced_survives(
        steps in prop::collection::vec(step(), 1..25), seed: u64, packed: bool,
        cipher in prop_oneof![3 => Just(None), 1 => Just(Some(StoreCipher::ChaCha))],
    ) {
        let compression = if packed { StoreCompression::S2 } else { StoreCompression::None };
        let config = StreamConfig { name: "S".into(), compression, ..StreamConfig::default() };
        crash_everywhere(config, options(cipher), &steps, seed);
    }
}

#[test]
fn an_index_of_an_empty_block_does_not_match_one_of_zeros() {
    use Step::{Checkpoint, Purge, Skip, Store};
    let stores = [Store(0, 38), Store(0, 56), Store(0, 36), Skip(1), Store(0, 85)];
    let steps = [&[Purge, Checkpoint][..], &stores].concat();
    let compression = StoreCompression::S2;
    let config = StreamConfig { name: "S".into(), compression, ..StreamConfig::default() };
    crash_everywhere(config, options(None), &steps, 661_012_990_136_103_319);
}

#[test]
fn purges_of_unsynced_blocks_keep_the_last_sequence() {
    use Step::{Purge, Store, Sync};
    let fill = vec![Store(0, 89); 4];
    let steps = [&fill[..], &[Sync], &fill, &[Purge], &fill, &[Purge, Store(1, 1), Sync]].concat();
    for seed in 0..4 {
        let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
        let cipher = (seed == 0).then_some(StoreCipher::ChaCha);
        crash_everywhere(config, options(cipher), &steps, seed << 32);
    }
}

#[test]
fn purges_of_a_lone_block_bring_no_earlier_one_back() {
    use Step::{Checkpoint, Purge, PurgeSubject, Store, Sync};
    let first = [Store(0, 89), Store(2, 89), Store(0, 89), Store(1, 89), PurgeSubject(2), Sync];
    let purges = [PurgeSubject(0), Purge, Store(1, 1), Checkpoint, Store(1, 1), Purge, Purge];
    for seed in 0..8 {
        let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
        crash_everywhere(config, options(None), &[&first[..], &purges].concat(), seed << 32);
    }
}

#[test]
fn a_replay_undoes_no_later_change_of_a_block() {
    use Step::{Maintain, Purge, PurgeSubject, Store, Sweep, SyncLog};
    let fill =
        [Store(0, 89), Store(1, 89), SyncLog, Store(0, 89), Store(0, 89), Store(2, 9), SyncLog];
    let changes = [PurgeSubject(0), SyncLog, Sweep, Maintain, Store(1, 1), SyncLog, Purge];
    for seed in 0..2 {
        let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
        let run = Run::new(config, options((seed == 0).then_some(StoreCipher::ChaCha)), true);
        crash_at_each_operation(run, &[&fill[..], &changes, &fill].concat(), seed << 32);
    }
}

#[test]
fn no_removal_looks_like_a_loss() {
    use Step::{Maintain, Purge, PurgeSubject, Reopen, Store, Sweep, Sync};
    let fill =
        [[Store(0, 89), Store(0, 89), Store(1, 89)], [Store(1, 89), Store(1, 89), Store(1, 89)]];
    let fill = [fill.as_flattened(), &[Store(2, 89), Sync]].concat();
    let removals = [PurgeSubject(1), Sweep, Reopen, PurgeSubject(0), Maintain, Purge];
    for compression in [StoreCompression::None, StoreCompression::S2] {
        let config = StreamConfig { name: "S".into(), compression, ..StreamConfig::default() };
        crash_everywhere(config, options(None), &[&fill[..], &removals].concat(), 1);
    }
}

#[test]
fn bytes_whose_sync_has_failed_come_back_only_from_the_log() {
    let (fs, mut store) = with_a_message();
    let log = log::start(&fs).unwrap();
    store.use_log(Some(&log)).unwrap();
    for is_logged in [true, false] {
        store.store(NewMessage { subject: b"a", ..NewMessage::default() }, NOW_NS).unwrap();
        store.flush().unwrap();
        is_logged.then(|| log.wal().sync().unwrap());
    }
    fs.fail_at(1, Fault::Io);
    assert!(store.sync().is_err() && store.stop().is_err());
    assert_eq!(reopen(&fs.kill()).fast_state().last_seq, 1);
    assert_eq!(reopen(&log::replayed(fs.kill())).fast_state().last_seq, 2);
}

fn reopen(fs: &CrashFs) -> FileStore {
    let env = Env::simulated_on(2, Arc::new(fs.clone()));
    FileStore::open(&env, Path::new(DIR), options(None), NOW_NS).unwrap().store
}

fn with_a_message() -> (CrashFs, FileStore) {
    let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
    let (fs, mut run) = (CrashFs::default(), Run::new(config, options(None), false));
    assert!(!run.go(&fs, &[Step::Store(0, 1), Step::Sync]));
    (fs.clone(), reopen(&fs))
}

#[test]
fn a_power_cut_after_a_killed_purge_keeps_later_messages() {
    // With one block and with two.
    [1, 350].into_iter().for_each(kill_purges);
}

fn kill_purges(payload_len: usize) {
    for at in 1.. {
        let (fs, mut store) = with_a_message();
        let payload = &vec![0; payload_len];
        store
            .store(NewMessage { subject: b"a", payload, ..NewMessage::default() }, NOW_NS)
            .unwrap();
        fs.fail_at(at, Fault::Freeze);
        if store.purge().is_ok() {
            break;
        }
        let fs = fs.kill();
        let mut store = reopen(&fs);
        store.store(NewMessage { subject: b"new", ..NewMessage::default() }, NOW_NS).unwrap();
        store.sync().unwrap();
        let synced = look(&mut store).unwrap();
        for seed in 0..16 {
            assert_eq!(look(&mut reopen(&fs.crash(seed))).unwrap(), synced, "killed at {at}");
        }
    }
}

#[test]
fn a_sync_beside_a_failed_purge_reports_only_what_is_durable() {
    for at in 1.. {
        let (fs, mut store) = with_a_message();
        for _ in 0..2 {
            let large = NewMessage { subject: b"a", payload: &[0; 300], ..NewMessage::default() };
            store.store(large, NOW_NS).unwrap();
        }
        let sync = store.begin_sync().unwrap();
        fs.fail_at(at, Fault::Io);
        if store.purge().is_ok() {
            break;
        }
        assert_eq!(sync.run().unwrap(), 3);
        for seed in 0..16 {
            assert_eq!(reopen(&fs.crash(seed)).last_seq(), 3, "failed at {at}");
        }
    }
}

#[test]
fn a_failed_reset_leaves_the_messages_or_none() {
    for at in 1.. {
        let (fs, mut store) = with_a_message();
        fs.fail_at(at, Fault::Io);
        if store.truncate(0, NOW_NS).is_ok() {
            break;
        }
        let state = store.fast_state();
        assert_eq!(state.messages, state.last_seq, "failed at {at}");
    }
}

#[test]
fn a_sweep_keeps_what_remains() {
    use Step::{PurgeSubject, Store, Sweep, Sync};
    let mut steps: Vec<_> = (0..9).map(|n| Store(n % 3, 60)).collect();
    steps.extend([Sync, PurgeSubject(2), Sweep, Store(0, 5), PurgeSubject(0), Sweep]);
    steps.extend([PurgeSubject(1), Sweep]);
    for seed in [1, 1 << 32] {
        let config = StreamConfig { name: "S".into(), ..StreamConfig::default() };
        crash_everywhere(config, options(None), &steps, seed);
    }
}
