//! The messages that were erased from streams on this server, until they have left the backups, too.
//!
//! Every replica keeps its own list, in a file, so the death of a leader loses no erasure.

use super::context::Context;
use crate::base::fs::{SCRATCH, reason};
use crate::base::json;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::store::file::state::Gaps;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const FILE: &str = "erasures.json";

/// One incarnation of a stream.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamId {
    /// The name of its account.
    pub account: String,
    /// Its name.
    pub stream: String,
    /// When it was created, in nanoseconds since the Unix epoch.
    pub created_ns: i64,
}

/// The first and the last sequence of each range.
type Ranges = Vec<(u64, u64)>;

/// The erased sequences, by stream.
#[derive(Debug)]
pub struct Erasures {
    /// With whether the file differs.
    pending: Mutex<(SortedMap<StreamId, Ranges>, bool)>,
    /// Whether the file of the last process was read. It is held while the file is written.
    is_loaded: Mutex<bool>,
}

impl Default for Erasures {
    fn default() -> Self {
        let pending = Mutex::new(Rank::Leaf, Default::default());
        Self { pending, is_loaded: Mutex::new(Rank::Creating, false) }
    }
}

impl Erasures {
    /// Notes an erased message, in memory.
    pub fn add(&self, stream: StreamId, seq: u64) {
        let (all, is_changed) = &mut *self.pending.lock();
        all.entry(stream).or_default().push((seq, seq));
        *is_changed = true;
    }

    /// The erased messages of a stream.
    pub fn of(&self, stream: &StreamId) -> Gaps {
        let ranges = self.pending.lock().0.get(stream).cloned();
        ranges.into_iter().flatten().collect()
    }

    /// The streams that have any.
    pub fn streams(&self) -> Vec<StreamId> {
        self.pending.lock().0.keys().cloned().collect()
    }

    /// Forgets messages that have left the backups.
    pub fn remove(&self, stream: &StreamId, seqs: &Gaps) {
        let (all, is_changed) = &mut *self.pending.lock();
        let left = all.remove(stream).into_iter().flatten().collect::<Gaps>().without(seqs);
        if !left.is_empty() {
            all.insert(stream.clone(), left.ranges().to_vec());
        }
        *is_changed = true;
    }

    /// Makes the list and its file equal. The next call tries again after an error. Blocks.
    pub fn save(&self, ctx: &Context) -> Result<(), String> {
        let mut is_loaded = self.is_loaded.lock();
        if !*is_loaded {
            for (stream, ranges) in ctx.read_list::<(StreamId, Vec<(u64, u64)>)>(FILE)? {
                self.pending.lock().0.entry(stream).or_default().extend(ranges);
            }
            *is_loaded = true;
        }
        if !std::mem::take(&mut self.pending.lock().1) {
            return Ok(());
        }
        let ranges = |stream: StreamId| (self.of(&stream).ranges().to_vec(), stream);
        let all = self.streams().into_iter().map(ranges).map(|(ranges, stream)| (stream, ranges));
        ctx.write_list(FILE, &Vec::from_iter(all)).inspect_err(|_| self.pending.lock().1 = true)
    }
}

impl Context {
    /// Reads a list that backups keep in the store. A damaged file is reported, and counts as empty. Blocks.
    pub(in crate::jetstream) fn read_list<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Vec<T>, String> {
        let path = self.dir.join(SCRATCH).join(name);
        match self.hub.env.fs().read(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(e) => Err(format!("cannot read {}: {}", path.display(), reason(&e))),
            Ok(content) => Ok(json::from_slice_exactly(&content).unwrap_or_else(|_| {
                self.hub.log.warn(format_args!(
                    "{} is damaged, so backups may keep what was deleted or erased",
                    path.display()
                ));
                Vec::new()
            })),
        }
    }

    /// Durably replaces such a list. Blocks.
    pub(in crate::jetstream) fn write_list(
        &self,
        name: &str,
        list: &impl Serialize,
    ) -> Result<(), String> {
        let (fs, dir) = (self.hub.env.fs(), self.dir.join(SCRATCH));
        let written = fs
            .create_dir_all(&dir)
            .and_then(|()| fs.replace(&dir.join(name), &json::compact(list), 0));
        written.map_err(|e| format!("cannot write {}: {}", dir.join(name).display(), reason(&e)))
    }
}
