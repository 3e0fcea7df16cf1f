//! Syncs the consumers of a server, in rounds. A consumer takes part in the round after it has
//! written, so idle ones cost nothing.
//!
//! A round syncs each journal, or the whole file system once if there are many. It also folds the
//! longest few journals into their state files, which takes three syncs each. That keeps journals
//! short, and on a server with few busy consumers it keeps the files that upstream reads current.

use super::consumer_store::{FileConsumerStore, Syncs};
use crate::base::Env;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{Sort as _, SortedSet};
use crate::base::tasks::{TaskScope, for_each_in_parallel};
use crate::store::consumer::ConsumerStore;
use crate::store::consumer::core::validate;
use crate::store::stream::StoreError;
use std::cmp::Reverse;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A round folds this many journals,
const FOLDS_MIN: usize = 16;
/// and one more for each of this many consumers in it.
const CONSUMERS_PER_FOLD: usize = 32;
/// Beyond this many syncs, one of the file system is cheaper, although it waits for all files.
const SYNCS_MAX: usize = 256;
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
    /// The folders from which consumers were deleted.
    folders: SortedSet<PathBuf>,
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

    /// Has the next round make the deletion of a store durable. Call it from within the runtime.
    pub fn add_deleted(&self, store: &FileConsumerStore) {
        self.plan(|waiting| _ = waiting.folders.insert(store.parent().to_owned()));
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
        let is_empty = |it: &mut Waiting| it.owners.is_empty() && it.folders.is_empty();
        while waiting.lock().take_if(is_empty).is_none() {
            env.clock().sleep(pause).await;
            let (syncs, start) = (self.clone(), env.clock().now());
            tasks.blocking(move || syncs.round()).await;
            pause = interval.saturating_sub(env.clock().now().since(start)).max(PAUSE_MIN);
        }
    }

    /// Makes durable what the waiting stores have written. Blocks.
    fn round(&self) {
        let env = &self.0.env;
        let waiting = self.0.waiting.lock().as_mut().map(std::mem::take).unwrap_or_default();
        // The folder may be gone with its stream. After another error, a power loss may bring a
        // consumer back, which can be deleted again.
        let folders = Vec::from_iter(waiting.folders);
        for_each_in_parallel(env, &folders, |folder| _ = env.fs().sync_dir(folder));
        let owners: Vec<_> = waiting.owners.iter().filter_map(Weak::upgrade).collect();
        // A store that has refused changes waits for its owner's next whole state.
        let fold = |owner: &&Arc<dyn Owner>| {
            owner.with_store(&mut |store| {
                validate(store.core()?.state()).and_then(|()| store.fold())
            });
        };
        for_each_in_parallel(env, &to_fold(&owners), fold);
        let mut due = Vec::with_capacity(owners.len());
        for owner in &owners {
            owner.with_store(&mut |store| {
                store.is_listed = false;
                due.push((owner, store.take_syncs()));
                if store.is_dirty() {
                    self.add(store, Arc::downgrade(owner));
                }
                Ok(())
            });
        }
        if due.iter().map(|(_, syncs)| syncs.count()).sum::<usize>() > SYNCS_MAX {
            let dirs: Vec<_> = due.iter().map(|(_, syncs)| syncs.dir.clone()).collect();
            // After an error, each file's own sync tells whether it is concerned.
            if env.fs().sync_volumes(&dirs).is_ok() {
                return;
            }
        }
        for_each_in_parallel(env, &due, |(owner, syncs)| {
            syncs.run(env.fs()).unwrap_or_else(|e| self.failed(owner, syncs, e));
        });
    }

    /// Has the next round write the state again.
    fn failed(&self, owner: &Arc<dyn Owner>, syncs: &Syncs, error: io::Error) {
        let mut error = Some(error);
        owner.with_store(&mut |store| {
            store.sync_failed(syncs);
            self.add(store, Arc::downgrade(owner));
            error.take().map_or(Ok(()), |e| Err(e.into()))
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
            let open = |n: usize| {
                let (fs, entropy) = (env.shared_fs(), Box::new(|_: &mut [u8]| {}));
                let stream_dir = Path::new(STREAM);
                let place = Place { fs, stream_dir, keys: None, entropy, durable: false };
                let info = FileConsumerInfo { name: n.to_string(), ..Default::default() };
                let store = FileConsumerStore::open_unsynced(place, &info).unwrap();
                Arc::new(Mutex::new(Rank::ConsumerStore, store))
            };
            let syncs = ConsumerSyncs::new(&env, &TaskScope::new(), Duration::MAX);
            let bench = Self { fs, syncs, stores: (0..count).map(open).collect() };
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
        }

        fn survives_with(&self, seq: u64) -> bool {
            (0..4).all(|seed| {
                let found = consumers(&self.fs.crash(seed), Path::new(STREAM), "S", None).unwrap();
                found.len() == self.stores.len()
                    && found.iter().all(|it| it.state.as_ref().unwrap().delivered.stream_seq == seq)
            })
        }
    }

    #[tokio::test]
    async fn a_round_syncs_all_and_rewrites_few_in_turn() {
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
    async fn the_next_round_makes_up_for_any_error() {
        for n in 1..130 {
            let bench = Bench::new(FOLDS_MIN + 1);
            bench.deliver(1);
            bench.fs.fail_at(n, Fault::Io);
            (0..2).for_each(|_| bench.syncs.round());
            assert!(bench.survives_with(1), "{n}");
        }
    }
}
