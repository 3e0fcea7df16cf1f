//! The meta group: all servers with JetStream. It agrees on the table of streams and consumers, and
//! its leader decides about changes.

use super::Cluster;
use super::assignment::{ConsumerAssignment, StreamAssignment};
use super::lifecycle::Lifecycle;
use super::peers::PeerCapacity;
use super::placement::Placer;
use super::table::{BadEntry, Change, Table};
use crate::broker::{Posts, service};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, DomainLeader, ServerRemoved};
use crate::jetstream::group::{ApplyResult, Event, Group, Owner};
use crate::model::StorageType;
use crate::raft::wire::{AppendEntry, Batch, EntryKind, PeerId};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// The table, and what the leader has proposed for it.
#[derive(Debug, Default)]
pub struct Meta {
    table: Arc<Table>,
    /// Only on the leader.
    proposed: Option<Proposed>,
    lifecycle: Lifecycle,
    /// The last entry that the table includes.
    applied: u64,
    /// The log was empty at the start, so it says nothing about the streams in the store.
    is_blank: bool,
    /// The last entry that removed this server came while it was live.
    is_removal_new: bool,
    /// Streams that replayed entries deleted, with their accounts.
    deleted: BTreeSet<(String, String)>,
}

/// The table as it will be when all proposals are committed.
#[derive(Debug)]
struct Proposed {
    term: u64,
    table: Table,
    /// Indexes of the leader's own proposals.
    own: BTreeSet<u64>,
}

impl Meta {
    /// Begins with a log whose last change is at `index`.
    pub fn begin(&mut self, index: u64, is_doubtful: bool) {
        self.is_blank = index == 0;
        if !self.is_blank && !is_doubtful {
            self.lifecycle.enter(Lifecycle::Replaying { until: index });
        }
    }

    /// Whether the store may still hold an earlier stream of this name.
    pub fn may_be_stale(&self, account: &str, stream: &str) -> bool {
        self.is_blank || self.deleted.contains(&(account.to_owned(), stream.to_owned()))
    }
}

/// The assignments before a change.
#[derive(Clone, Debug, Default)]
pub struct Previous {
    /// The stream.
    pub stream: Option<Arc<StreamAssignment>>,
    /// The consumer, if the change is about one.
    pub consumer: Option<Arc<ConsumerAssignment>>,
}

impl Previous {
    fn new(table: &Table, change: &Change) -> Self {
        let (account, name) = change.place();
        let Some(known) = table.get(account, name) else { return Self::default() };
        let consumer = match change {
            Change::Consumer(one) | Change::ConsumerGone(one) => known.consumers.get(&one.name),
            _ => None,
        };
        Self { stream: Some(known.stream.clone()), consumer: consumer.cloned() }
    }
}

impl Cluster {
    /// The committed assignments of all streams and consumers.
    pub fn table(&self) -> Arc<Table> {
        self.meta.lock().table.clone()
    }

    /// The state of this server in the meta group.
    pub fn lifecycle(&self) -> Lifecycle {
        self.meta.lock().lifecycle
    }

    /// Whether this server carries out assignments.
    pub(super) fn is_live(&self) -> bool {
        self.lifecycle() == Lifecycle::Live
    }

    /// Whether this server leads the meta group.
    pub fn is_leader(&self) -> bool {
        self.meta.lock().proposed.is_some()
    }

    /// Whether this server has a meta leader, has caught up and has applied its whole log.
    pub(super) fn is_current(&self) -> bool {
        self.group().map(|group| group.status()).is_some_and(|status| {
            status.leader.is_some() && status.is_current && status.applied >= status.last.1
        })
    }

    /// Whether no leader is known.
    pub fn is_leaderless(&self) -> bool {
        self.group().is_none_or(|group| group.is_leaderless())
    }

    /// On the leader, reads the table including uncommitted proposals.
    ///
    /// # Errors
    /// When this server does not lead.
    pub fn read_proposed_table<R>(&self, read: impl FnOnce(&Table) -> R) -> Result<R, ApiError> {
        let meta = self.meta.lock();
        let proposed = meta.proposed.as_ref().ok_or(errors::CLUSTER_NOT_LEADER)?;
        Ok(read(&proposed.table))
    }

    /// On the leader, runs `decide` on the table including uncommitted proposals, and proposes the
    /// changes it returns. Do not call it from within a delivery.
    ///
    /// # Errors
    /// If `decide` fails, or this server no longer leads.
    pub fn decide(
        &self,
        decide: impl FnOnce(&Table) -> Result<Vec<Change>, ApiError>,
    ) -> Result<(), ApiError> {
        let mut outcome = Err(errors::CLUSTER_NOT_LEADER);
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            let mut meta = self.meta.lock();
            let (Some(proposed), Some(group)) = (&mut meta.proposed, self.group()) else { return };
            outcome = decide(&proposed.table).and_then(|changes| {
                for change in self.for_legacy_servers(&proposed.table, changes) {
                    proposed.table.check_size(&change)?;
                    let entry = change.encode();
                    // An entry that nobody can read would stop all servers.
                    Change::decode(&entry).map_err(|_| errors::BAD_REQUEST)?;
                    let batch = Batch::of(EntryKind::Normal, &entry);
                    let index = group.propose(proposed.term, batch, posts);
                    let index = index.map_err(|_| errors::CLUSTER_NOT_LEADER)?;
                    proposed.own.insert(index);
                    proposed.table.apply(&change);
                }
                Ok(())
            });
        });
        outcome
    }

    /// As [`Cluster::decide`], with a slow `check` of what `read` takes from the table. All accounts
    /// need the table's lock, so the check runs without it, and again if its input has changed.
    ///
    /// # Errors
    /// If a step fails, or this server no longer leads.
    pub fn check_and_decide<Read: PartialEq, Checked>(
        &self,
        read: impl Fn(&Table) -> Result<Read, ApiError>,
        check: impl Fn(&Read) -> Result<Checked, ApiError>,
        decide: impl Fn(&Table, Checked) -> Result<Vec<Change>, ApiError>,
    ) -> Result<(), ApiError> {
        loop {
            let input = self.read_proposed_table(&read)??;
            let checked = check(&input)?;
            let mut is_current = false;
            self.decide(|table| {
                is_current = read(table)? == input;
                if is_current { decide(table, checked) } else { Ok(Vec::new()) }
            })?;
            if is_current {
                return Ok(());
            }
        }
    }

    /// As [`Cluster::decide`], for changes that no client waits for and that the next leader would
    /// make, too.
    pub(super) fn propose(&self, changes: impl FnOnce(&Table) -> Vec<Change>) {
        let _ = self.decide(|table| Ok(changes(table)));
    }

    /// Forwards a proposal to the meta leader. Do not call it from within a delivery.
    pub fn forward(&self, change: &Change) {
        if let Some(group) = self.group() {
            service::publish(&self.ctx.hub, self.endpoint(), |posts| {
                group.forward(&change.encode(), posts);
            });
        }
    }

    /// Runs `choose` with the current placement inputs.
    pub fn placer<R>(&self, table: &Table, choose: impl FnOnce(&Placer<'_>) -> R) -> R {
        let members = self.group().map(|group| group.peers()).unwrap_or_default();
        self.peers.set_capacity(self.id, self.room());
        choose(&Placer {
            peers: &self.peers,
            members: &members,
            unreachable: &self.unreachable(&members),
            table,
            ha_assets_max: self.ctx.options.load().limits.max_ha_assets,
            unique_tag: &self.setting.unique_tag,
        })
    }

    /// The members that do not answer this meta leader, or whose route to it has closed.
    fn unreachable(&self, members: &[PeerId]) -> Vec<PeerId> {
        let (Some(group), Some(system)) = (self.group(), &self.ctx.system) else {
            return Vec::new();
        };
        let (answering, own) = (group.responsive_peers(members), self.ctx.cluster_name());
        // A route's subscriptions end with it, and every server has one for its statistics.
        let lacks_route = |id: PeerId| {
            let peer = self.peers.get(id).filter(|peer| id != self.id && peer.cluster == *own);
            let subject = peer.map(|peer| format!("$SYS.REQ.SERVER.{}.STATSZ", peer.id));
            subject.is_some_and(|subject| !system.sublist.has_interest(subject.as_bytes()))
        };
        members.iter().copied().filter(|id| !answering.contains(id) || lacks_route(*id)).collect()
    }

    /// This server's storage limits and usage.
    fn room(&self) -> PeerCapacity {
        let (options, usage) = (self.ctx.options.load(), &self.ctx.usage);
        PeerCapacity {
            max: (options.max_memory, options.max_store),
            used: (usage.get(StorageType::Memory), usage.get(StorageType::File)),
        }
    }

    async fn handle(self: &Arc<Self>, event: Event) -> Result<(), BadEntry> {
        match event {
            Event::Restore(snapshot) => {
                let table = Arc::new(Table::decode(&snapshot.data)?);
                self.meta.lock().table = table;
                if self.is_live() {
                    self.reconcile_all();
                }
                self.advance(snapshot.index);
            }
            Event::Committed(entries) => {
                for entry in &entries {
                    self.apply(entry).await?;
                }
            }
            Event::Leader { leader, leading, term } => self.on_leader_change(leader, leading, term),
            Event::LeaderAt(last) => {
                let applied = {
                    let mut meta = self.meta.lock();
                    if matches!(meta.lifecycle, Lifecycle::CatchingUp { .. }) {
                        meta.lifecycle.enter(Lifecycle::CatchingUp { until: Some(last) });
                    }
                    meta.applied
                };
                self.advance(applied);
            }
            Event::QuorumLost => {}
            // An earlier removal concerned a predecessor of this name. The leader adds this server
            // once it accepts the name again.
            Event::Removed if !self.meta.lock().is_removal_new => {}
            Event::Removed => {
                let mut meta = self.meta.lock();
                meta.is_removal_new = false;
                meta.lifecycle.enter(Lifecycle::Removed);
                drop(meta);
                let log = &self.ctx.hub.log;
                log.error(format_args!(
                    "JetStream being DISABLED, our server was removed from the cluster"
                ));
                self.ctx.end();
            }
        }
        Ok(())
    }

    /// Handles a server that is new or back online.
    pub(super) fn on_server_online(&self) {
        let (all, with_jetstream) = self.peers.counts();
        // A new group waits for as many servers as are configured, and some of them may have no
        // JetStream.
        if all >= self.setting.expected
            && with_jetstream < all
            && let Some(group) = self.group()
        {
            let (size, status) =
                (u32::try_from(with_jetstream).unwrap_or(u32::MAX), group.status());
            group.set_boot_size(size);
            if status.is_leader && (status.peers.len()..status.size).contains(&with_jetstream) {
                group.set_size(size);
            }
        }
        self.heal();
    }

    /// Publishes the server-removed advisory in the system account.
    fn publish_server_removed(&self, peer: PeerId) {
        let Some(peer) = self.peers.get(peer) else { return };
        self.publish_system_event(&ServerRemoved {
            server: &peer.name,
            server_id: &peer.id,
            cluster: &peer.cluster,
        });
    }

    /// Publishes an event in the system account.
    pub(super) fn publish_system_event(&self, event: &impl events::Event) {
        let Some(system) = &self.ctx.system else { return };
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            events::publish(&self.ctx, system, posts, event);
        });
    }

    fn fail(&self, problem: BadEntry) -> ApplyResult {
        let log = &self.ctx.hub.log;
        log.error(format_args!("JetStream cluster meta group critical write error: {problem}"));
        self.meta.lock().lifecycle.enter(Lifecycle::Failed);
        ApplyResult::Unreadable
    }

    async fn apply(self: &Arc<Self>, entry: &AppendEntry) -> Result<(), BadEntry> {
        let (index, is_live) = (entry.index(), self.is_live());
        let removed = entry.entries().filter(|item| item.kind == EntryKind::RemovePeer);
        for peer in removed.filter_map(|item| PeerId::decode(item.data)) {
            if peer == self.id {
                self.meta.lock().is_removal_new = is_live;
            }
            self.forget_usage(peer);
            if self.is_leader() {
                self.publish_server_removed(peer);
            }
        }
        if entry
            .entries()
            .any(|item| matches!(item.kind, EntryKind::AddPeer | EntryKind::RemovePeer))
        {
            self.heal();
        }
        let items: Vec<_> = entry.entries().filter(|item| item.kind == EntryKind::Normal).collect();
        for item in items {
            let mut change = Change::decode(item.data)?;
            if let Change::Stream(stream) | Change::StreamUpdate(stream) = &change
                && stream.group.has(self.id)
                && is_live
            {
                // Load the account before applying the change, so that the stream is treated as
                // new.
                self.fetch_account(stream.account()).await;
            }
            let mut is_forwarded = false;
            let before = {
                let mut meta = self.meta.lock();
                change.mark_growth(&meta.table);
                let before = Previous::new(&meta.table, &change);
                Arc::make_mut(&mut meta.table).apply(&change);
                if let Some(proposed) = &mut meta.proposed
                    && !proposed.own.remove(&index)
                {
                    proposed.table.apply(&change);
                    is_forwarded = true;
                }
                if !is_live && let Change::StreamGone(gone) = &change {
                    meta.deleted.insert((gone.account().to_owned(), gone.config.name.clone()));
                }
                before
            };
            if is_live {
                self.apply_change(&change, &before);
            }
            if is_forwarded && matches!(change, Change::Consumer(_) | Change::StreamUpdate(_)) {
                self.recall_consumers(change.place());
            }
        }
        self.advance(index);
        Ok(())
    }

    /// Records that the table has the entries up to `index`. Opens the streams if that is recent
    /// enough. Blocks.
    fn advance(self: &Arc<Self>, index: u64) {
        self.meta.lock().applied = index;
        let Some(group) = self.group().filter(|_| !self.is_live()) else { return };
        if self.lifecycle().is_due(index, group.status().last.1) {
            self.meta.lock().lifecycle.enter(Lifecycle::Live);
            self.reconcile_all();
        }
    }

    fn on_leader_change(&self, leader: Option<PeerId>, leading: bool, term: u64) {
        let log = &self.ctx.hub.log;
        match leader {
            _ if leading => {
                log.info(format_args!("Self is new JetStream cluster metadata leader"));
            }
            None => log.info(format_args!("JetStream cluster no metadata leader")),
            // This server must first apply the entries of earlier leaders.
            Some(id) if id == self.id => {}
            Some(id) => match self.peers.get(id) {
                Some(peer) => log.info(format_args!(
                    "JetStream cluster new metadata leader: {}/{}",
                    peer.name, peer.cluster
                )),
                None => log.info(format_args!("JetStream cluster new remote metadata leader")),
            },
        }
        {
            let mut meta = self.meta.lock();
            let table = Table::clone(&meta.table);
            meta.proposed = leading.then(|| Proposed { term, table, own: BTreeSet::new() });
        }
        if leading {
            self.request_statsz();
            self.publish_leader_elected();
            self.heal();
        }
    }

    fn publish_leader_elected(&self) {
        let Some(group) = self.group() else { return };
        let replicas = self.members_of(group);
        let (leader, cluster) = (&self.id.to_string(), &self.ctx.cluster_name());
        self.publish_system_event(&DomainLeader { leader, replicas: &replicas, cluster });
    }

    /// The stream of an account.
    pub fn stream(&self, account: &str, stream: &str) -> Option<Arc<StreamAssignment>> {
        self.table().get(account, stream).map(|one| one.stream.clone())
    }

    /// The consumer of a stream.
    pub fn consumer(
        &self,
        account: &str,
        stream: &str,
        consumer: &str,
    ) -> Option<Arc<ConsumerAssignment>> {
        self.table().consumer(account, stream, consumer).cloned()
    }
}

impl Owner for Cluster {
    fn on_event(self: Arc<Self>, group: &Arc<Group>, event: Event, _: &mut Posts) -> ApplyResult {
        // Handling an event may open streams, which can block for long.
        group.finish_in_task(async move {
            let handled = self.handle(event).await;
            handled.map_or_else(|problem| self.fail(problem), |()| ApplyResult::Done)
        })
    }

    fn snapshot(&self) -> Option<Vec<u8>> {
        Some(self.table().encode())
    }

    fn save(&self) -> io::Result<()> {
        Ok(())
    }

    fn waits_for_snapshots(&self) -> bool {
        self.ctx.options.load().meta_compact_sync
    }

    fn log_max(&self) -> (u64, u64) {
        let options = self.ctx.options.load();
        let above = |limit: u64| if limit == 0 { u64::MAX } else { limit.saturating_add(1) };
        match (options.meta_compact, options.meta_compact_size) {
            (0, 0) => (1024, 8 << 20),
            (entries, bytes) => (above(entries), above(bytes)),
        }
    }
}
