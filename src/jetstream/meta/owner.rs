//! Applies the meta group's events to the table, and hands each change to the assets.

use super::Cluster;
use crate::broker::Posts;
use crate::jetstream::common::request::request_id;
use crate::jetstream::events::{DomainLeader, ServerRemoved};
use crate::jetstream::group::{ApplyResult, Drain, Event, Group, LeadershipTransfer, Owner};
use crate::jetstream::plan::lifecycle::Lifecycle;
use crate::jetstream::plan::meta_state::{Previous, Proposed, Unapplied};
use crate::jetstream::plan::table::{BadEntry, Change, Table};
use crate::raft::wire::{AppendEntry, EntryKind, PeerId};
use std::io;
use std::sync::Arc;

impl Cluster {
    async fn handle(self: &Arc<Self>, event: Event) -> Result<(), BadEntry> {
        match event {
            Event::Restore(snapshot) => {
                let table = Table::decode(&snapshot.data)?;
                self.node.meta.lock().restore(table);
                for account in self.assets.accounts() {
                    account.account.awaited_inboxes.announce_all();
                }
                if self.node.is_live() {
                    self.assets.reconcile_all();
                }
                self.advance(snapshot.index);
            }
            Event::Committed(entries) => {
                for entry in &entries {
                    self.apply(entry).await?;
                }
            }
            Event::Leader { leader, leading, term } => {
                match leader.is_some_and(|leader| leader != self.node.id) {
                    true => self.fence.close(),
                    false => self.ctx.open_fence(&self.fence),
                }
                self.on_leader_change(leader, leading, term);
            }
            Event::LeaderAt(last) => {
                let applied = {
                    let mut meta = self.node.meta.lock();
                    if matches!(meta.lifecycle, Lifecycle::CatchingUp { .. }) {
                        meta.lifecycle.enter(Lifecycle::CatchingUp { until: Some(last) });
                    }
                    if !meta.is_confirmed() {
                        meta.leader_at = Some(last);
                    }
                    meta.applied
                };
                self.advance(applied);
            }
            Event::QuorumLost => {}
            // An earlier removal concerned a predecessor of this name. The leader adds this server
            // once it accepts the name again.
            Event::Removed if !self.node.meta.lock().is_removal_new => {}
            Event::Removed => {
                let mut meta = self.node.meta.lock();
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
        let (all, with_jetstream) = self.node.peers().counts();
        // A new group waits for as many servers as are configured, and some of them may have no
        // JetStream.
        if all >= self.expected
            && with_jetstream < all
            && let Some(group) = self.node.meta_group()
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
        let Some(peer) = self.node.peers().get(peer) else { return };
        self.node.publish_system_event(&ServerRemoved {
            server: &peer.name,
            server_id: &peer.id,
            cluster: &peer.cluster,
        });
    }

    fn fail(&self, problem: BadEntry) -> ApplyResult {
        let log = &self.ctx.hub.log;
        log.error(format_args!("JetStream cluster meta group critical write error: {problem}"));
        self.node.meta.lock().lifecycle.enter(Lifecycle::Failed);
        ApplyResult::Unreadable
    }

    async fn apply(self: &Arc<Self>, entry: &AppendEntry) -> Result<(), BadEntry> {
        let (index, is_live) = (entry.index(), self.node.is_live());
        let removed = entry.entries().filter(|item| item.kind == EntryKind::RemovePeer);
        for peer in removed.filter_map(|item| PeerId::decode(item.data)) {
            if peer == self.node.id {
                self.node.meta.lock().is_removal_new = is_live;
            }
            self.assets.forget_usage(peer);
            // A leader that removes itself has stepped down by now.
            if self.node.meta.lock().proposed.is_some() {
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
                && stream.group.has(self.node.id)
                && is_live
            {
                // Load the account before applying the change, so that the stream is treated as
                // new.
                self.assets.fetch_account(stream.account()).await;
            }
            let mut is_forwarded = false;
            let before = {
                let mut meta = self.node.meta.lock();
                if let Some(id) = request_id(change.reply().as_bytes()) {
                    meta.note_request(self.ctx.hub.seed.hash(id.as_bytes()));
                }
                change.mark_growth(&meta.table);
                if let Some(proposed) = &mut meta.proposed
                    && !proposed.own.remove(index)
                    && !proposed.table.is_overtaken(&change)
                {
                    proposed.table.apply(&change);
                    is_forwarded = true;
                }
                if meta.table.is_overtaken(&change) {
                    continue;
                }
                let before = Previous::new(&meta.table, &change);
                Arc::make_mut(&mut meta.table).apply(&change);
                if let Change::StreamGone(gone) = &change {
                    meta.note_deleted(gone);
                }
                before
            };
            if let Change::Consumer(new) = &change
                && !new.config.deliver_subject.is_empty()
                && let Some(account) = self.assets.account(new.account())
            {
                account.account.awaited_inboxes.announce(new.config.deliver_subject.as_bytes());
            }
            if let Change::StreamUpdate(stream) = &change {
                self.follow_deletion(stream, index);
            }
            if is_live {
                self.assets.apply_change(&change, &before);
            }
            if is_forwarded && matches!(change, Change::Consumer(_) | Change::StreamUpdate(_)) {
                self.plan(|planner, table| planner.recall_consumers(table, change.place()));
            }
        }
        self.advance(index);
        Ok(())
    }

    /// Records that the table has the entries up to `index`. Opens the streams if that is recent
    /// enough. Blocks.
    fn advance(self: &Arc<Self>, index: u64) {
        self.node.meta.lock().applied = index;
        self.node.meta_group().inspect(|group| group.changes.announce());
        if self.node.meta.lock().is_confirmed() {
            self.assets.open_unconfirmed();
        }
        let Some(group) = self.node.meta_group().filter(|_| !self.node.is_live()) else { return };
        if self.node.lifecycle().is_due(index, group.status().last.1) {
            self.node.meta.lock().lifecycle.enter(Lifecycle::Live);
            self.assets.reconcile_all();
        }
    }

    fn on_leader_change(self: &Arc<Self>, leader: Option<PeerId>, leading: bool, term: u64) {
        let log = &self.ctx.hub.log;
        match leader {
            _ if leading => {
                log.info(format_args!("Self is new JetStream cluster metadata leader"));
            }
            None => log.info(format_args!("JetStream cluster no metadata leader")),
            // This server must first apply the entries of earlier leaders.
            Some(id) if id == self.node.id => {}
            Some(id) => match self.node.peers().get(id) {
                Some(peer) => log.info(format_args!(
                    "JetStream cluster new metadata leader: {}/{}",
                    peer.name, peer.cluster
                )),
                None => log.info(format_args!("JetStream cluster new remote metadata leader")),
            },
        }
        {
            let mut meta = self.node.meta.lock();
            let table = Table::clone(&meta.table);
            meta.proposed = leading.then(|| Proposed { term, table, own: Unapplied::default() });
        }
        if leading {
            self.node.request_statsz();
            self.publish_leader_elected();
            self.heal();
            let (table, index) = (self.node.table(), self.node.applied_index());
            table.all().for_each(|one| self.follow_deletion(&one.stream, index));
        }
    }

    fn publish_leader_elected(&self) {
        let Some(group) = self.node.meta_group() else { return };
        let replicas = self.node.members_of(group);
        let (leader, cluster) = (&self.node.id.to_string(), &self.ctx.cluster_name());
        self.node.publish_system_event(&DomainLeader { leader, replicas: &replicas, cluster });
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
        Some(self.node.table().encode())
    }

    fn save(&self) -> io::Result<()> {
        Ok(())
    }

    /// The next leader must have got the requests that this one has handled, or it would repeat them.
    fn drain<'a>(&'a self, transfer: &'a LeadershipTransfer) -> Drain<'a> {
        Box::pin(async {
            if let Some(system) = &self.ctx.system {
                transfer.flush(system).await;
            }
        })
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
