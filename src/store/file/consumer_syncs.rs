//! Moves what the shared log has of a server's consumers to their files, in rounds. A consumer takes part in
//! the round after it has written, so idle ones cost nothing.
//!
//! A round syncs the folders of new consumers, or the whole file system once if there are many. It also folds the
//! longest few journals into their state files, which takes two syncs each. That keeps the log
//! short, and on a server with few busy consumers it keeps the files that upstream reads current.

use super::consumer_store::{FOLDER_SYNCS, FileConsumerStore, finish_deletion, sync_folder};
use crate::base::Env;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{Sort as _, SortedSet};
use crate::base::tasks::{TaskScope, for_each_in_parallel};
use crate::store::consumer::core::validate;
use crate::store::redo::{Redo, SYNCS_MAX};
use crate::store::stream::StoreError;
use std::cmp::Reverse;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A round folds this many journals,
const FOLDS_MIN: usize = 16;
/// and one more for each of this many consumers in it.
const CONSUMERS_PER_FOLD: usize = 32;
/// A shorter pause would keep a thread busy with a disk that fails.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// Whoever has a consumer's store.
pub(crate) trait Owner: Send + Sync {
    /// Runs `work` on the store unless that was closed, and reports its error. Blocks.
    fn with_store(&self, work: &mut dyn FnMut(&mut FileConsumerStore) -> Result<(), StoreError>);
}

/// The rounds of a server. Clones share them.
#[derive(Clone)]
pub(crate) struct ConsumerSyncs(Arc<Shared>);

impl std::fmt::Debug for ConsumerSyncs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsumerSyncs").finish_non_exhaustive()
    }
}

struct Shared {
    env: Env,
    tasks: TaskScope,
    interval: Duration,
    /// `None` while no task runs rounds.
    waiting: Mutex<Option<Waiting>>,
}

/// The work of the next round.
#[derive(Default)]
struct Waiting {
    owners: Vec<Weak<dyn Owner>>,
    /// The folders and records of deleted consumers.
    deleted: Vec<(PathBuf, Redo)>,
}

impl ConsumerSyncs {
    /// Rounds that begin `interval` after a write.
    pub fn new(env: &Env, tasks: &TaskScope, interval: Duration) -> Self {
        let (interval, waiting) = (interval.max(PAUSE_MIN), Mutex::new(Rank::Leaf, None));
        Self(Arc::new(Shared { env: env.clone(), tasks: tasks.clone(), interval, waiting }))
    }

    /// Adds a store to the next round, if it needs one. Call it from within the runtime.
    pub fn add(&self, store: &mut FileConsumerStore, owner: Weak<dyn Owner>) {
        if store.has_work() && !std::mem::replace(&mut store.is_listed, true) {
            self.plan(|waiting| waiting.owners.push(owner));
        }
    }

    /// Has the next round finish the deletion of a store. Call it from within the runtime.
    pub fn add_deleted(&self, store: &FileConsumerStore) {
        if let Some(redo) = store.redo() {
            self.plan(|waiting| waiting.deleted.push((store.dir().to_owned(), redo.clone())));
        }
    }

    fn plan(&self, add: impl FnOnce(&mut Waiting)) {
        let mut waiting = self.0.waiting.lock();
        let is_first = waiting.is_none();
        add(waiting.get_or_insert_default());
        drop(waiting);
        if is_first {
            self.0.tasks.spawn_abortable(self.clone().run());
        }
    }

    /// Runs rounds until nobody waits.
    async fn run(self) {
        let Shared { env, tasks, interval, waiting } = &*self.0;
        let mut pause = *interval;
        let is_empty = |it: &mut Waiting| it.owners.is_empty() && it.deleted.is_empty();
        while waiting.lock().take_if(is_empty).is_none() {
            env.clock().sleep(pause).await;
            let (syncs, start) = (self.clone(), env.clock().now());
            tasks.blocking(move || syncs.round()).await;
            pause = interval.saturating_sub(env.clock().now().since(start)).max(PAUSE_MIN);
        }
    }

    /// Blocks.
    fn round(&self) {
        let waiting = self.0.waiting.lock().as_mut().map(std::mem::take).unwrap_or_default();
        self.finish_deletions(&waiting.deleted);
        let owners: Vec<_> = waiting.owners.iter().filter_map(Weak::upgrade).collect();
        self.sync_folders(&owners);
        // A store that has refused changes waits for its owner's next whole state.
        let fold = |owner: &&Arc<dyn Owner>| {
            owner.with_store(&mut |store| {
                validate(store.core()?.state()).and_then(|()| store.fold())
            });
        };
        for_each_in_parallel(&self.0.env, &to_fold(&owners), fold);
        for owner in &owners {
            owner.with_store(&mut |store| {
                store.is_listed = false;
                if store.is_dirty() || store.unsynced().is_some() || store.foldable().is_some() {
                    self.add(store, Arc::downgrade(owner));
                }
                Ok(())
            });
        }
    }

    /// After an error the records stay, and the next start repeats the deletion.
    fn finish_deletions(&self, deleted: &[(PathBuf, Redo)]) {
        let fs = self.0.env.fs();
        let mut lists = SortedSet::from_iter(deleted.iter().filter_map(|(dir, _)| dir.parent()));
        // The list may be gone with its stream.
        lists.retain(|obs| fs.sync_dir(obs).err().is_none_or(|e| e.kind() == ErrorKind::NotFound));
        for (dir, redo) in
            deleted.iter().filter(|(dir, _)| dir.parent().is_some_and(|it| lists.contains(&it)))
        {
            if redo.sync().is_ok() {
                _ = (finish_deletion(fs, dir), redo.trim(redo.begin_checkpoint()));
            }
        }
    }

    fn sync_folders(&self, owners: &[Arc<dyn Owner>]) {
        let (env, mut due) = (&self.0.env, Vec::new());
        for owner in owners {
            owner.with_store(&mut |store| {
                due.extend(
                    store.unsynced().map(|unsynced| (owner, store.dir().to_owned(), unsynced)),
                );
                Ok(())
            });
        }
        let dirs = || Vec::from_iter(due.iter().map(|(_, dir, _)| dir.clone()));
        // After an error, each file's own sync tells whether it is concerned.
        let are_synced =
            due.len() * FOLDER_SYNCS > SYNCS_MAX && env.fs().sync_volumes(&dirs()).is_ok();
        for_each_in_parallel(env, &due, |(owner, dir, unsynced)| {
            let mut outcome = Some(if are_synced { Ok(()) } else { sync_folder(env.fs(), dir) });
            owner.with_store(&mut |store| {
                Ok(store.folder_synced(*unsynced, outcome.take().unwrap_or(Ok(())))?)
            });
        });
    }
}

/// The stores whose state is not written, and those with the longest journals.
fn to_fold(owners: &[Arc<dyn Owner>]) -> Vec<&Arc<dyn Owner>> {
    let (mut dirty, mut by_len) = (Vec::new(), Vec::new());
    for owner in owners {
        owner.with_store(&mut |store| {
            match store.is_dirty() {
                true => dirty.push(owner),
                false => by_len.extend(store.foldable().map(|len| (len, owner))),
            }
            Ok(())
        });
    }
    by_len.order_by_key(|(len, _)| Reverse(*len));
    let longest = by_len.into_iter().take(FOLDS_MIN + owners.len() / CONSUMERS_PER_FOLD);
    dirty.into_iter().chain(longest.map(|(_, owner)| owner)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::fs::{CrashFs, Fault, Fs};
    use crate::model::{ConsumerState, FileConsumerInfo, SequencePair};
    use crate::store::file::consumer_store::Place;
    use crate::store::file::consumers::consumers;
    use crate::store::redo::{RedoLog, tests as log};
    use std::path::Path;

    const STREAM: &str = "/S";

    impl Owner for Mutex<FileConsumerStore> {
        fn with_store(
            &self,
            work: &mut dyn FnMut(&mut FileConsumerStore) -> Result<(), StoreError>,
        ) {
            let _ = work(&mut self.lock());
        }
    }

    struct Bench {
        fs: CrashFs,
        log: Arc<RedoLog>,
        syncs: ConsumerSyncs,
        stores: Vec<Arc<Mutex<FileConsumerStore>>>,
    }

    impl Bench {
        /// New consumers that are synced.
        fn new(count: usize) -> Self {
            let fs = CrashFs::default();
            fs.create_dir_all(Path::new(STREAM))
                .and_then(|()| fs.sync_dir(Path::new("/")))
                .unwrap();
            let env = Env::simulated_on(1, Arc::new(fs.clone()));
            let log = log::start(&fs).unwrap();
            let open = |n: usize| {
                let (fs, entropy) = (env.shared_fs(), Box::new(|_: &mut [u8]| {}));
                let stream_dir = Path::new(STREAM);
                let place = Place { fs, stream_dir, keys: None, entropy, log: Some(&log) };
                let info = FileConsumerInfo { name: n.to_string(), ..Default::default() };
                let store = FileConsumerStore::open(place, &info).unwrap();
                Arc::new(Mutex::new(Rank::ConsumerStore, store))
            };
            let syncs = ConsumerSyncs::new(&env, &TaskScope::new(), Duration::MAX);
            let bench = Self { stores: (0..count).map(open).collect(), fs, log, syncs };
            bench.deliver(0);
            bench.syncs.round();
            bench
        }

        fn deliver(&self, seq: u64) {
            let delivered = SequencePair { consumer_seq: seq, stream_seq: seq };
            for owner in &self.stores {
                let store = &mut *owner.lock();
                store.save(&ConsumerState { delivered, ..Default::default() }).unwrap();
                self.syncs.add(store, Arc::<Mutex<_>>::downgrade(owner));
            }
            self.log.wal().sync().unwrap();
        }

        fn survives_with(&self, seq: u64) -> bool {
            (0..4).all(|seed| {
                let found =
                    consumers(&log::replayed(self.fs.crash(seed)), Path::new(STREAM), "S", None)
                        .unwrap();
                found.len() == self.stores.len()
                    && found.iter().all(|it| it.state.as_ref().unwrap().delivered.stream_seq == seq)
            })
        }
    }

    #[tokio::test]
    async fn a_round_rewrites_few_in_turn() {
        let bench = Bench::new(64);
        let states = || bench.fs.files().into_iter().filter(|(path, _)| path.ends_with("o.dat"));
        let first = Vec::from_iter(states());
        for seq in 1..=4 {
            let before = Vec::from_iter(states());
            bench.deliver(seq);
            bench.syncs.round();
            assert!(bench.survives_with(seq));
            assert_eq!(states().filter(|file| !before.contains(file)).count(), FOLDS_MIN + 2);
        }
        assert!(states().all(|file| !first.contains(&file)));
    }

    #[tokio::test]
    async fn no_error_in_a_round_loses_a_state() {
        for n in 1..130 {
            let bench = Bench::new(FOLDS_MIN + 1);
            bench.deliver(1);
            bench.fs.fail_at(n, Fault::Io);
            (0..2).for_each(|_| bench.syncs.round());
            // Whatever was trimmed is gone now. A sync that meets the error is repeated.
            bench.log.wal().sync().or_else(|_| bench.log.wal().sync()).unwrap();
            assert!(bench.survives_with(1), "{n}");
        }
    }
}
