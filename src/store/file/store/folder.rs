//! Tells disk work that runs without the store whether its folder was taken away on purpose.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The time for which one folder of blocks is at its path. A purge, a stop or a deletion ends it,
/// possibly in the middle of a sync or a checkpoint.
#[derive(Clone, Debug, Default)]
pub(super) struct Folder(Arc<AtomicBool>);

impl Folder {
    /// Call this before the folder moves.
    pub fn leave(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    pub fn is_left(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    /// Runs `work`, which finds files by their paths. Once the store has left the folder, a missing
    /// path does not mean that the disk failed.
    pub fn run(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        match work() {
            Err(e) if e.kind() == io::ErrorKind::NotFound && self.is_left() => Ok(()),
            done => done,
        }
    }
}
