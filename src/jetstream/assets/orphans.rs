//! Streams and logs on disk that the table does not assign to this server.
//!
//! A server that ran alone brings its streams into the cluster. What the cluster has deleted is
//! removed (see `identity.rs`). Other orphans are set aside, because only an operator can tell
//! whether their messages exist elsewhere. Those of a stream that has gone on with one replica stay as
//! long as that stream does.

use super::identity::SavedIdentity;
use super::{Assets, open};
use crate::base::json;
use crate::base::sorted::SortedSet;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::common::subjects::META;
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::plan::assignment::{Assigned, RaftGroup, StreamAssignment};
use crate::jetstream::plan::placement::group_name;
use crate::jetstream::plan::stream_config::check_new;
use crate::jetstream::plan::table::{Change, Table};
use crate::jetstream::stream::JsAccount;
use crate::jetstream::stream::configure::remove_folder;
use crate::jetstream::stream::losses::release_folder;
use crate::model::StreamConfig;
use crate::store::file::{layout, spelling};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// This many bytes of a name leave room for the time within a file name's 255.
const SET_ASIDE_NAME_MAX: usize = 230;
/// An account has this empty folder until the cluster has adopted its streams, so that a restart in
/// between does not make them orphans.
const ADOPT: &str = "adopt";
/// In a folder that was set aside, the identity of the stream with which it goes.
const SPARE: &str = "spare.idx";

fn name_of(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl Assets {
    fn list(&self, dir: &Path) -> Vec<PathBuf> {
        self.ctx.hub.env.fs().read_dir(dir).unwrap_or_default()
    }

    /// Marks the store's streams for adoption if it was never part of a cluster. Blocks.
    pub fn mark_for_adoption(&self) {
        let fs = self.ctx.hub.env.fs();
        let mut accounts = self.list(&self.ctx.dir);
        accounts.retain(|dir| !self.list(&dir.join(layout::STREAMS)).is_empty());
        let lacks = |name| fs.metadata(&self.ctx.system_dir().join(name)).is_err();
        let was_alone = lacks(layout::GROUPS) && lacks(layout::SHARED_LOG);
        for dir in accounts.iter().filter(|_| was_alone) {
            if let Err(e) = fs.create_dir_all(&dir.join(ADOPT)).and_then(|()| fs.sync_dir(dir)) {
                self.ctx.hub.log.warn(format_args!("Streams in {dir:?} will not be adopted: {e}"));
            }
        }
    }

    /// Moves the folder of a stream or log out of the way, and returns where it is then. Blocks.
    pub fn set_aside(&self, account: &str, dir: &Path) -> io::Result<PathBuf> {
        let (fs, name) = (self.ctx.hub.env.fs(), name_of(dir));
        let place = self.ctx.account_dir(account).join(layout::SET_ASIDE);
        let short = &name[..name.floor_char_boundary(SET_ASIDE_NAME_MAX)];
        let to = place.join(format!("{short}.{}", self.ctx.now_ns()));
        self.ctx
            .hub
            .log
            .warn(format_args!("Detected orphan '{account} > {name}', keeping it in {to:?}"));
        release_folder(&self.ctx, dir)?;
        fs.create_dir_all(&place).and_then(|()| fs.rename(dir, &to))?;
        self.ctx.log.forget(dir).map(|()| to)
    }

    /// Removes the folder of a stream or log that was deleted for certain, and sets any other
    /// aside. Returns where that is. Blocks.
    pub(super) fn discard(
        &self,
        account: &str,
        dir: &Path,
        is_deleted: bool,
    ) -> io::Result<Option<PathBuf>> {
        if !is_deleted {
            return self.set_aside(account, dir).map(Some);
        }
        let (log, name) = (&self.ctx.hub.log, name_of(dir));
        log.info(format_args!("Removing '{account} > {name}', which the cluster has deleted"));
        remove_folder(&self.ctx, dir).map(|()| None)
    }

    /// Discards a stream or log that has left this server. It may hold messages that its stream lacks if
    /// that has one replica now, so it is kept until the stream is deleted. Blocks.
    fn discard_replica(
        &self,
        table: &Table,
        saved: Option<SavedIdentity>,
        discard: impl FnOnce(bool) -> io::Result<Option<PathBuf>>,
    ) -> io::Result<()> {
        let Some(saved) = saved.filter(|saved| self.is_of_this_history(saved)) else {
            return discard(false).map(drop);
        };
        let mut alone = table.all().filter(|one| one.stream.replicas() == 1);
        let is_spare = alone.any(|one| one.stream.identity().is_same(&saved.identity));
        let Some(kept) = discard(!is_spare)? else { return Ok(()) };
        self.ctx.hub.env.fs().replace(&kept.join(SPARE), &json::compact(&saved), 0o600)
    }

    /// Removes what [`Assets::discard_replica`] has kept in an account's folder for streams that are deleted.
    fn sweep_spares(&self, table: &Table, account_dir: &Path) -> io::Result<()> {
        for dir in self.list(&account_dir.join(layout::SET_ASIDE)) {
            let saved = self.ctx.hub.env.fs().read(&dir.join(SPARE)).ok();
            if let Some(saved) = saved.and_then(|it| json::from_slice::<SavedIdentity>(&it).ok())
                && self.is_of_this_history(&saved)
                && !table.all().any(|one| one.stream.identity().is_same(&saved.identity))
            {
                self.discard(&name_of(account_dir), &dir, true)?;
            }
        }
        Ok(())
    }

    /// Like [`Assets::discard`], for the log of a group that does not run.
    pub fn discard_log(
        &self,
        system: &str,
        group: &str,
        is_deleted: bool,
    ) -> io::Result<Option<PathBuf>> {
        self.node.shared_logs().discard(system, group, is_deleted).map_err(io::Error::other)
    }

    /// Discards the folder of a purged stream whose account has no JetStream here. The next sweep
    /// finds its logs. Blocks.
    pub(super) fn purge_unopened(&self, gone: &StreamAssignment) {
        let (account, name) = (gone.account(), &gone.config.name);
        if !layout::is_account_name(account) || !layout::is_asset_name(name) {
            return;
        }
        let _assigned = self.reconciling.lock();
        self.needs_sweep.store(true, Ordering::Relaxed);
        let streams = self.ctx.account_dir(account).join(layout::STREAMS);
        let dir = spelling::folder(self.ctx.hub.env.fs(), &streams, name);
        // Without the stream's identity, the folder may be that of another one of this name.
        if let Some(saved) = self.saved_identity(&dir)
            && saved.identity.is_same(&gone.identity())
            && let Err(e) = self.discard(account, &dir, self.is_of_this_history(&saved))
        {
            self.ctx.hub.log.warn(format_args!("Purge of stream {account} > {name} failed: {e}"));
        }
    }

    /// Compares the store with the table, which has to be current. Blocks.
    pub async fn sweep(self: &Arc<Self>) {
        let Some(meta) = self.node.meta_group().filter(|meta| meta.peers().contains(&self.node.id))
        else {
            return;
        };
        self.needs_sweep.store(false, Ordering::Relaxed);
        let table = self.node.table();
        let here = table.all().filter(|one| one.stream.group.has(self.node.id));
        let accounts: SortedSet<_> = here.map(|one| one.stream.account()).collect();
        for account in accounts {
            self.fetch_account(account).await;
        }
        let _assigned = self.reconciling.lock();
        let table = self.node.table();
        self.accounts().iter().for_each(|account| self.sweep_consumers(&table, account));
        let mut results: Vec<_> =
            self.accounts().iter().map(|account| self.sweep_streams(&table, account)).collect();
        results.push(self.sweep_logs(&table, &meta.account));
        results.extend(self.list(&self.ctx.dir).iter().map(|dir| self.sweep_spares(&table, dir)));
        for e in results.into_iter().filter_map(Result::err) {
            self.ctx
                .hub
                .log
                .warn(format_args!("JetStream cluster can not set an orphan aside: {e}"));
        }
    }

    /// Deletes consumers whose deletion this server has missed. They would hold messages back.
    fn sweep_consumers(&self, table: &Table, account: &JsAccount) {
        // Restored consumers look the same until they are assigned.
        if account.counts.assigning.holders() > 0 {
            return self.needs_sweep.store(true, Ordering::Relaxed);
        }
        let account_name = &account.account.name;
        for stream in account.streams().iter().filter(|stream| stream.replica().is_some()) {
            for consumer in
                stream.client_consumers().iter().filter(|consumer| consumer.replica().is_none())
            {
                if table.consumer(account_name, &stream.name, &consumer.name).is_none()
                    && let Err(e) = stream.delete_consumer(&consumer.name)
                {
                    self.warn(account_name, &stream.name, &e);
                }
            }
        }
    }

    fn sweep_streams(self: &Arc<Self>, table: &Table, account: &Arc<JsAccount>) -> io::Result<()> {
        let (fs, account_name) = (self.ctx.hub.env.fs(), &account.account.name);
        let marker = self.ctx.account_dir(account_name).join(ADOPT);
        let (adopts, mut is_done) = (fs.metadata(&marker).is_ok(), true);
        for dir in self.list(&account.dir()) {
            let name = name_of(&dir);
            let assigned = table.get(account_name, &name);
            // Folders that begin with a dot are being restored or deleted.
            let is_in_use = name.starts_with('.') || account.uses_folder(&name);
            if is_in_use || assigned.is_some_and(|one| one.stream.group.has(self.node.id)) {
                continue;
            }
            let here =
                table.of_account(account_name).filter(|it| it.stream.group.has(self.node.id));
            let namesakes: Vec<_> =
                here.filter(|it| spelling::are_alike(&it.stream.config.name, &name)).collect();
            // Some disks list all names in lower case.
            let is_of = |other: &str| {
                spelling::is_misspelt(fs, &dir.with_file_name(other))
                    && !open::is_folder_of_another(account, other)
            };
            if namesakes.iter().any(|other| is_of(&other.stream.config.name)) {
                continue;
            }
            if adopts
                && assigned.is_none()
                && let Some(changes) = self.adoption(table, account, &dir)
            {
                changes.iter().for_each(|change| self.node.forward(change));
                // The proposal may get lost.
                self.needs_sweep.store(true, Ordering::Relaxed);
                is_done = false;
            } else {
                let discard = |is_deleted| self.discard(account_name, &dir, is_deleted);
                self.discard_replica(table, self.saved_identity(&dir), discard)?;
                // The folder may have been in their way.
                namesakes.iter().for_each(|other| self.reconcile_with_consumers(account, other));
            }
        }
        // No stream opens the manifest of one that was both lost and deleted.
        for name in account.find_lost_streams() {
            let is_here = |one: &Assigned| one.stream.group.has(self.node.id);
            if !table.get(account_name, &name).is_some_and(is_here) && !account.uses_folder(&name) {
                release_folder(&self.ctx, &account.stream_dir(&name))?;
            }
        }
        if adopts && is_done {
            fs.remove_dir_all(&marker)?;
            fs.sync_dir(&self.ctx.account_dir(account_name))?;
        }
        Ok(())
    }

    /// The assignments of a stream on disk and of its consumers, if it fits among the cluster's
    /// streams.
    fn adoption(&self, table: &Table, account: &Arc<JsAccount>, dir: &Path) -> Option<Vec<Change>> {
        if open::offline_on_disk(account, dir).is_some() {
            return None;
        }
        let stream = open::recover(account, dir).ok()?;
        let (account_name, cluster) = (&account.account.name, &self.ctx.cluster_name());
        let config = StreamConfig::clone(&stream.config());
        let unsealed = StreamConfig { sealed: false, ..config.clone() };
        let checked = account.check_among(&table.configs(account_name), false, |setting| {
            check_new(unsealed, setting)
        });
        let fits = checked.is_ok() && config.num_replicas <= 1;
        let group = RaftGroup {
            name: group_name('S', 1, config.storage, &mut self.ctx.hub.rng()),
            peers: vec![self.node.id.to_string()],
            store: config.storage,
            cluster: cluster.clone(),
            ..RaftGroup::default()
        };
        let new = StreamAssignment::new(
            Requester::of_account(account_name, cluster),
            stream.created,
            config,
            group,
        );
        let assignment = StreamAssignment { sync: self.node.inbox("SYNC"), ..new };
        let mut changes = self.assign_consumers(&assignment, &stream);
        changes.insert(0, Change::Stream(Arc::new(assignment)));
        stream.stop();
        fits.then_some(changes)
    }

    fn sweep_logs(&self, table: &Table, system: &str) -> io::Result<()> {
        let running = self.node.groups.all();
        let assigned =
            table.groups().filter(|group| group.has(self.node.id)).map(|group| &*group.name);
        let used: SortedSet<_> =
            assigned.chain(running.iter().map(|group| &*group.name)).chain([META]).collect();
        let logs = self.node.shared_logs().names();
        // Some disks list all names in lower case.
        let is_used = |name: &str| {
            used.contains(name) || used.iter().any(|group| group.eq_ignore_ascii_case(name))
        };
        logs.iter().filter(|name| !is_used(name)).try_for_each(|name| {
            let discard = |is_deleted| self.discard_log(system, name, is_deleted);
            self.discard_replica(table, self.identity_of_log(name), discard)
        })
    }
}
