//! The restores and snapshots of an account that are under way. Their clients set the pace, so each
//! runs on a thread of its own, and their number, memory and disk space are limited.

use super::JsAccount;
use crate::base::limits::{TRANSFER_BYTES_MAX, TRANSFERS_MAX};
use crate::base::lock::{Mutex, Rank};
use crate::base::tasks::OwnThread;
use crate::model::{StorageType, StreamConfig};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The transfers of an account.
#[derive(Debug)]
pub struct Transfers {
    running: Mutex<Vec<Arc<Kind>>>,
    /// Bytes of the chunks that restores have received but not read.
    pub unread: Arc<AtomicU64>,
}

/// What a transfer does.
#[derive(Debug)]
pub enum Kind {
    /// It creates this stream.
    Restore(Arc<StreamConfig>),
    /// It archives a stream, and keeps this many bytes of it, even if they are purged meanwhile.
    Snapshot(StorageType, u64),
}

/// Why a transfer cannot begin now.
#[derive(Debug, thiserror::Error)]
pub enum Busy {
    /// The account has reached its limit.
    #[error("too many snapshots and restores of this account are in progress, try again later")]
    Account,
    /// The system has no more threads.
    #[error("the server cannot start a thread, try again later")]
    Server,
}

/// A transfer's place among those of its account, until it is dropped.
pub struct Permit {
    account: Arc<JsAccount>,
    kind: Arc<Kind>,
}

impl Default for Transfers {
    fn default() -> Self {
        Self { running: Mutex::new(Rank::Leaf, Vec::new()), unread: Arc::default() }
    }
}

impl Transfers {
    /// Whether no backup or restore runs.
    pub(super) fn is_idle(&self) -> bool {
        self.running.lock().is_empty()
    }

    /// The streams that are being restored.
    pub fn restoring(&self) -> Vec<Arc<StreamConfig>> {
        let config = |kind: &Arc<Kind>| match &**kind {
            Kind::Restore(config) => Some(config.clone()),
            Kind::Snapshot(..) => None,
        };
        self.running.lock().iter().filter_map(config).collect()
    }
}

impl Kind {
    fn kept(&self, storage: StorageType) -> u64 {
        match self {
            Self::Snapshot(own, bytes) if *own == storage => *bytes,
            _ => 0,
        }
    }
}

impl JsAccount {
    /// Whether a restore or a running stream may use the folder of this stream name. A restore has
    /// the folder before its stream is registered, and removes it if it fails.
    pub(in crate::jetstream) fn uses_folder(&self, name: &str) -> bool {
        // In this order, because a restore registers its stream before it ends.
        self.transfers.restoring().iter().any(|config| config.name == name)
            || self.stream(name).is_ok()
    }

    /// Counts a transfer, and starts its thread.
    ///
    /// # Errors
    /// If others have to end first.
    pub fn begin_transfer(self: &Arc<Self>, kind: Kind) -> Result<(Permit, OwnThread), Busy> {
        let kind = Arc::new(kind);
        {
            let mut running = self.transfers.running.lock();
            // Files are shared until they change, so a stream may have two snapshots at once.
            let fits =
                [(StorageType::Memory, 1), (StorageType::File, 2)].map(|(storage, times)| {
                    let kept: u64 = running.iter().map(|other| other.kept(storage)).sum();
                    let room = times * self.usage.get(storage) + TRANSFER_BYTES_MAX;
                    kind.kept(storage) <= room.saturating_sub(kept)
                });
            if running.len() >= TRANSFERS_MAX || fits.contains(&false) {
                return Err(Busy::Account);
            }
            running.push(kind.clone());
        }
        let permit = Permit { account: self.clone(), kind };
        let thread = self.ctx.tasks.own_thread(&self.ctx.hub.env, "transfer");
        Ok((permit, thread.ok_or(Busy::Server)?))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.account.transfers.running.lock().retain(|other| !Arc::ptr_eq(other, &self.kind));
    }
}
