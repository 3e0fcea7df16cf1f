//! The inputs of the meta leader's decisions.

use super::assignment::{Assigned, RaftGroup, consumer_replicas};
use super::desired::Stamp;
use super::peers::Peers;
use super::placement::{Placer, group_name, shuffle};
use super::table::Table;
use crate::base::Rng;
use crate::base::sorted::Sort as _;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{ConsumerConfig, StorageType, Time};
use crate::raft::wire::PeerId;
use std::cell::RefCell;
use std::sync::Arc;

/// The servers of the cluster at one moment. Its methods turn a table and a request into changes.
pub struct Planner {
    /// All known servers.
    pub peers: Arc<Peers>,
    /// The members of the meta group.
    pub members: Vec<PeerId>,
    /// The servers that answer in the meta group.
    pub responsive: Vec<PeerId>,
    /// The members that do not answer, or whose route has closed.
    pub unreachable: Vec<PeerId>,
    /// The meta leader.
    pub leader: Option<PeerId>,
    /// See [`Placer::ha_assets_max`].
    pub ha_assets_max: i64,
    /// See [`Placer::unique_tag`].
    pub unique_tag: String,
    /// The wall clock.
    pub now: Time,
    /// Seeds all random choices.
    pub seeds: RefCell<Rng>,
    /// What the decisions so far have to say to the operator.
    pub warnings: RefCell<Vec<String>>,
}

impl Planner {
    pub(super) fn rng(&self) -> Rng {
        Rng::from_seed(self.seeds.borrow_mut().next_u64())
    }

    pub(super) fn stamp(&self) -> Stamp {
        Stamp { now: self.now, rng: self.rng() }
    }

    /// The members of the meta group, as assignments name them.
    pub(super) fn members(&self) -> Vec<String> {
        self.members.iter().map(PeerId::to_string).collect()
    }

    /// See [`Peers::has_legacy`].
    pub(super) fn is_legacy(&self, stream: &RaftGroup) -> bool {
        self.peers.has_legacy(stream, self.leader)
    }

    /// Runs `choose` with the inputs of a placement.
    pub fn placer<R>(&self, table: &Table, choose: impl FnOnce(&Placer<'_>) -> R) -> R {
        choose(&Placer {
            peers: &self.peers,
            members: &self.members,
            unreachable: &self.unreachable,
            table,
            ha_assets_max: self.ha_assets_max,
            unique_tag: &self.unique_tag,
        })
    }

    /// The peers of a new consumer: some of its stream's, first those that are up and have the
    /// messages.
    pub fn new_group(
        &self,
        table: &Table,
        known: &Assigned,
        config: &ConsumerConfig,
    ) -> Result<RaftGroup, ApiError> {
        let (stream, rng) = (&known.stream, &mut self.rng());
        let is_down = |peer: &String| self.peers.all_offline([peer]);
        let is_empty = |peer: &String| {
            stream.group.desired.as_ref().is_some_and(|desired| !desired.members.contains(peer))
        };
        let mut peers = stream.group.peers.clone();
        shuffle(&mut peers, rng);
        self.placer(table, |placer| {
            peers.order_by_cached_key(|peer| {
                let is_leaving = !stream.consumer_hosts().contains(peer);
                (is_down(peer), is_empty(peer), placer.is_unreachable(peer), is_leaving)
            });
        });
        peers.truncate(consumer_replicas(config, &stream.config));
        let has_quorum = peers.iter().filter(|peer| !is_down(peer)).count() > peers.len() / 2;
        if !has_quorum
            || peers.len() > 1
                && self.placer(table, |placer| peers.iter().any(|peer| placer.is_full(peer)))
        {
            return Err(errors::INSUFFICIENT_RESOURCES);
        }
        let store = if config.mem_storage { StorageType::Memory } else { stream.config.storage };
        Ok(RaftGroup {
            name: group_name('C', peers.len(), store, rng),
            preferred: peers.first().cloned().unwrap_or_default(),
            peers,
            store,
            cluster: stream.group.cluster.clone(),
            ..RaftGroup::default()
        })
    }
}
