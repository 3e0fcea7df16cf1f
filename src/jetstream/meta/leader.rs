//! The meta leader's part: it gathers the inputs of `plan`'s decisions, and proposes their changes.

use super::Cluster;
use crate::base::json;
use crate::broker::{Posts, service};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::desired::Report;
use crate::jetstream::plan::migration::Asset;
use crate::jetstream::plan::peers::PeerCapacity;
use crate::jetstream::plan::planner::Planner;
use crate::jetstream::plan::table::{Change, Table};
use crate::model::{StorageType, Time};
use crate::raft::wire::{Batch, EntryKind, PeerId};

type Decision<'a> = Box<dyn FnOnce(&Table) -> Result<Vec<Change>, ApiError> + 'a>;

impl Cluster {
    /// On the leader, waits while too many of an account's changes are not applied. A request of a
    /// few bytes proposes a whole configuration.
    pub async fn await_proposals(&self, account: &str) {
        if let Some(group) = self.node.meta_group() {
            group.wait_until(None, || !self.is_full(account)).await;
        }
    }

    /// Whether an account's next change has to wait.
    fn is_full(&self, account: &str) -> bool {
        self.node.meta.lock().proposed.as_ref().is_some_and(|it| it.own.is_full(account))
    }

    /// On the leader, reads the table including uncommitted proposals.
    ///
    /// # Errors
    /// When this server does not lead.
    pub fn read_proposed_table<R>(&self, read: impl FnOnce(&Table) -> R) -> Result<R, ApiError> {
        let meta = self.node.meta.lock();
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
        self.decide_dyn(Box::new(decide))
    }

    fn decide_dyn(&self, decide: Decision<'_>) -> Result<(), ApiError> {
        let mut outcome = Err(errors::CLUSTER_NOT_LEADER);
        service::publish(&self.ctx.hub, self.node.endpoint(), |posts| {
            let _deciding = self.deciding.lock();
            outcome = self.changes_of(decide).and_then(|(term, changes)| {
                changes.iter().try_for_each(|change| self.propose_change(term, change, posts))
            });
        });
        outcome
    }

    /// Runs a decision. Returns the term that it holds in, and its changes.
    fn changes_of(&self, decide: Decision<'_>) -> Result<(u64, Vec<Change>), ApiError> {
        let meta = self.node.meta.lock();
        let proposed = meta.proposed.as_ref().ok_or(errors::CLUSTER_NOT_LEADER)?;
        let mut changes = decide(&proposed.table)?;
        changes.retain(|change| !proposed.table.undoes_deletion(change));
        let (changes, unanswered) = self.planner().for_legacy_servers(&proposed.table, changes);
        for update in unanswered {
            let assets = self.assets.clone();
            self.ctx.tasks.spawn_abortable(async move { assets.respond_for_leader(&update).await });
        }
        Ok((proposed.term, changes))
    }

    /// Proposes one change. Routes and `/healthz` need the table's lock, so the entry is built
    /// without it.
    fn propose_change(
        &self,
        term: u64,
        change: &Change,
        posts: &mut Posts,
    ) -> Result<(), ApiError> {
        let entry = change.encode();
        // An entry that nobody can read would stop all servers.
        let readable = Change::decode(&entry).map(drop).map_err(|_| errors::BAD_REQUEST);
        let batch = Batch::of(EntryKind::Normal, &entry);
        let mut meta = self.node.meta.lock();
        let proposed = meta.proposed.as_mut().filter(|proposed| proposed.term == term);
        let (proposed, group) =
            proposed.zip(self.node.meta_group()).ok_or(errors::CLUSTER_NOT_LEADER)?;
        proposed.table.check_size(change).and(readable)?;
        let index = group.propose(term, batch, posts).map_err(|_| errors::CLUSTER_NOT_LEADER)?;
        proposed.own.insert(index, change.place().0, entry.len());
        proposed.table.apply(change);
        Ok(())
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
                // The change would have to copy what the input shares with the table.
                drop(input);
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

    /// Takes the report of a group's leader. Not to be called from within a delivery.
    pub(super) fn reconcile(&self, message: &[u8]) {
        let Ok(asset) = json::from_slice::<Asset>(message) else { return };
        let Ok(report @ Report { term: 1.., .. }) = json::from_slice(message) else { return };
        // The group's leader repeats its report until it sees the effect.
        if !self.is_full(&asset.account) {
            self.plan(|planner, table| planner.reconcile(table, &asset, &report));
        }
    }

    /// Moves all streams off a server.
    pub fn evacuate(&self, peer: &str) {
        self.plan(|planner, table| planner.evacuate(table, peer));
    }

    /// Replaces peers that have left the meta group, and fills groups that lack peers. A new leader
    /// does so too, since the last one may have ended half way.
    pub(super) fn heal(&self) {
        let Some(group) = self.node.meta_group() else { return };
        // A removal that is not committed may still be undone, and this runs again when it is
        // committed.
        let changing = group.status().changing;
        let members: Vec<_> =
            group.peers().into_iter().chain(changing).map(|id| id.to_string()).collect();
        self.plan(|planner, table| planner.heal(table, &members));
    }

    /// Proposes the changes of a decision, and logs its warnings.
    pub(super) fn plan(&self, decide: impl FnOnce(&Planner, &Table) -> Vec<Change>) {
        self.propose(|table| {
            let planner = self.planner();
            let changes = decide(&planner, table);
            for warning in planner.warnings.take() {
                self.ctx.hub.log.warn(format_args!("{warning}"));
            }
            changes
        });
    }

    /// The current inputs of a decision.
    pub fn planner(&self) -> Planner {
        let node = &self.node;
        let capacity = self.capacity();
        node.update_peers(|peers| peers.set_capacity(node.id, capacity));
        let (peers, group) = (node.peers(), node.meta_group());
        let members = group.map(|group| group.peers()).unwrap_or_default();
        let mut known = members.clone();
        known.extend(peers.ids().filter(|id| !members.contains(id)));
        let responsive = group.map(|group| group.responsive_peers(&known)).unwrap_or_default();
        let is_unreachable =
            |id: &PeerId| !responsive.contains(id) || self.node.lacks_route(&peers, *id);
        Planner {
            unreachable: members.iter().copied().filter(is_unreachable).collect(),
            peers,
            members,
            responsive,
            leader: group.and_then(|group| group.leader()),
            ha_assets_max: self.ctx.options.load().limits.max_ha_assets,
            unique_tag: self.unique_tag.clone(),
            now: Time::from_unix_ns(self.ctx.now_ns()),
            seeds: self.ctx.hub.rng().into(),
            warnings: Vec::new().into(),
        }
    }

    /// Whether a member takes part in the meta group, but has not reported its capacity yet.
    pub fn lacks_statsz(&self) -> bool {
        let Planner { peers, members, responsive, .. } = self.planner();
        let mut active = members.into_iter().filter(|id| responsive.contains(id));
        active.any(|id| peers.get(id).is_none_or(|peer| !peer.offline && peer.room.is_none()))
    }

    /// Whether enough members are online to elect a leader, this server not being the only one.
    pub(super) fn reaches_majority(&self) -> bool {
        let members = self.node.meta_group().map(|group| group.peers()).unwrap_or_default();
        let peers = self.node.peers();
        let is_online = |id: &&PeerId| {
            peers.get(**id).is_some_and(|peer| !peer.offline)
                && !self.node.lacks_route(&peers, **id)
        };
        members.iter().filter(is_online).count() > (members.len() / 2).max(1)
    }

    /// This server's storage limits and usage.
    fn capacity(&self) -> PeerCapacity {
        let (options, usage) = (self.ctx.options.load(), &self.ctx.usage);
        PeerCapacity {
            max: (options.max_memory, options.max_store),
            used: (usage.get(StorageType::Memory), usage.get(StorageType::File)),
        }
    }
}
