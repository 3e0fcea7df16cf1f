//! The part of the Raft groups in the server's log: its start and end, their notes and their share of its space.

use super::Node;
use super::write_batcher::WriteBatcher;
use crate::base::lock::{Mutex, Rank};
use crate::jetstream::context::Context;
use crate::raft::log::{LogError, Note};
use crate::store::redo::is_folder_name;
use crate::store::wal::Wal;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// A group's log is worth an early snapshot from this size on.
const CROWDING_MIN: u64 = 64 << 10;

/// The shared log of a running server.
#[derive(Debug)]
pub struct SharedLogs {
    ctx: Arc<Context>,
    node: Weak<Node>,
    pub(super) wal: Arc<Wal>,
    pub(super) write_batcher: WriteBatcher,
    /// Keeps the export apart from the removal of imported folders.
    switching: Mutex<()>,
}

impl Node {
    /// Opens the shared log, and imports the groups' folders into it, before any group starts. Blocks.
    ///
    /// # Errors
    /// If they cannot be read or written.
    pub fn open_logs(self: &Arc<Self>) -> Result<(), LogError> {
        let (ctx, options) = (&self.ctx, self.ctx.options.load());
        let wal = ctx.with_layout(|layout| layout.open_shared(options.sync_always))?;
        ctx.use_log(&wal);
        let shared = Arc::new(SharedLogs {
            ctx: ctx.clone(),
            node: Arc::downgrade(self),
            wal,
            write_batcher: WriteBatcher::default(),
            switching: Mutex::new(Rank::Group, ()),
        });
        self.shared_logs.get_or_init(|| shared);
        Ok(())
    }

    /// The shared log.
    ///
    /// # Panics
    /// Before [`Node::open_logs`] has succeeded.
    pub fn shared_logs(&self) -> &Arc<SharedLogs> {
        self.shared_logs.get().expect("the log is opened before any group starts")
    }
}

impl SharedLogs {
    /// Syncs the log and frees its space, forever.
    pub async fn run(self: Arc<Self>) {
        let own = self.clone();
        self.ctx.tasks.spawn_blocking(move || {
            let _switching = own.switching.lock();
            if let Err(e) = own.ctx.with_layout(|layout| layout.tidy_up()) {
                own.ctx.hub.log.warn(format_args!("RAFT Imported logs were not removed: {e}"));
            }
        });
        self.ctx.clone().tend_log(move || self.thin_out()).await;
    }

    /// If too much is live, has the groups with more than their share take a snapshot. Blocks.
    fn thin_out(&self) {
        let (live, max) = (self.wal.live_bytes(), self.wal.live_max());
        if let Some(node) = self.node.upgrade().filter(|_| live > max) {
            let groups = node.groups.all();
            let share = (max / 2 / (groups.len() as u64).max(1)).max(CROWDING_MIN);
            groups.iter().for_each(|group| group.compact_above(share));
        }
    }

    /// Whether the machine may have lost what the last process had not synced.
    pub fn follows_power_cut(&self) -> bool {
        self.wal.follows_power_cut
    }

    /// The groups that have a log here, running or not.
    pub fn names(&self) -> Vec<String> {
        self.wal.names().into_iter().filter(|name| !is_folder_name(name)).collect()
    }

    /// Reads a note of a group; `None` if it is missing or unreadable. Blocks.
    pub fn note(&self, group: &str, note: Note) -> Option<Vec<u8>> {
        self.wal.value(self.wal.find(group)?, note as u8).ok()?.sound()
    }

    /// Saves a note, if the group has a log. It is durable before any later entry or vote, so
    /// their sync reports any error. Blocks.
    pub fn save_note(&self, group: &str, note: Note, content: &[u8]) {
        if let Some(log) = self.wal.find(group)
            && self.note(group, note).is_none_or(|saved| saved != content)
        {
            _ = self
                .wal
                .put(log, note as u8, content)
                .and_then(|()| self.wal.flush_unless_synced());
        }
    }

    /// Makes all changes so far durable, and returns whether they are. After an error, no later change is
    /// durable before them. Blocks.
    pub fn sync(&self) -> bool {
        self.wal.sync().is_ok()
    }

    /// Removes the log of a group that does not run. Unless it `is_deleted`, a copy is set aside, whose
    /// folder is returned. Blocks.
    ///
    /// # Errors
    /// If either cannot be written.
    pub fn discard(
        &self,
        account: &str,
        name: &str,
        is_deleted: bool,
    ) -> Result<Option<PathBuf>, LogError> {
        let log = &self.ctx.hub.log;
        if is_deleted {
            log.info(format_args!("Removing '{account} > {name}', which the cluster has deleted"));
            return Ok(self.wal.delete(name).map(|()| None)?);
        }
        let kept = self.ctx.with_layout(|layout| layout.set_aside(&self.wal, name))?;
        log.warn(format_args!("Detected orphan '{account} > {name}', keeping it in {kept:?}"));
        Ok(Some(kept))
    }

    /// Gives each group its folder again, so that upstream's server can start. They must all have
    /// stopped. Blocks.
    pub fn export(&self) {
        let _switching = self.switching.lock();
        if let Err(e) = self.ctx.with_layout(|layout| layout.export(&self.wal)) {
            self.ctx.hub.log.warn(format_args!(
                "RAFT The shared log was not exported: {e}. Before another release or upstream's \
                 server starts on this store, run `nats-server store export`"
            ));
        }
    }
}
