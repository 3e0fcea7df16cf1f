//! Requests that give a stream a desired state: moves, scaling, changes of the retention, and their
//! cancellation.

use super::assignment::{RaftGroup, StreamAssignment, consumer_replicas};
use super::bounds;
use super::desired::{among, without};
use super::placement::Placer;
use super::planner::Planner;
use super::table::Table;
use crate::base::sorted::SortedSet;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{RetentionPolicy, StreamConfig};
use serde::Deserialize;

/// Moves a stream off a server.
#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiMetaServerStreamMoveRequest")]
pub struct MoveRequest {
    server: String,
    cluster: String,
    domain: String,
    /// Extra placement tags, for this move only.
    tags: Vec<String>,
}

fn check_no_migration(stream: &StreamAssignment) -> Result<(), ApiError> {
    match stream.group.desired {
        _ if stream.is_moving() => Err(errors::STREAM_MOVE_IN_PROGRESS),
        Some(_) => Err(errors::STREAM_RECONFIGURE_IN_PROGRESS),
        None => Ok(()),
    }
}

impl Planner {
    /// The stream's group after an update to the `new` configuration.
    pub fn updated_group(
        &self,
        table: &Table,
        stream: &StreamAssignment,
        new: &StreamConfig,
        client: &Requester,
    ) -> Result<RaftGroup, ApiError> {
        let old = &stream.config;
        let moves = new.placement.is_some() && new.placement != old.placement;
        let mut group = match (moves, new.num_replicas != old.num_replicas) {
            (true, true) => return Err(errors::STREAM_MOVE_AND_SCALE),
            (true, false) => {
                check_no_migration(stream)?;
                let target =
                    self.placer(table, |placer| placer.group(client, new, &mut self.rng()))?;
                self.moving(stream, target.peers, target.cluster)
            }
            (false, true) => self.scaling(table, stream, new)?,
            (false, false) => RaftGroup { preferred: String::new(), ..stream.group.clone() },
        };
        let changes_retention = new.retention != old.retention;
        if changes_retention && group.is_replicated() && group.desired.is_none() {
            group.set_target(stream.consumer_hosts().to_vec(), &mut self.stamp()).moves =
                stream.is_moving();
        }
        if let Some(desired) = &mut group.desired {
            let origin = desired.origin.get_or_insert_with(|| stream.as_origin());
            if changes_retention {
                // A replica without all consumers would remove messages that they still need.
                let waits = new.retention != RetentionPolicy::Limits;
                origin.retention = waits.then_some(origin.retention.unwrap_or(old.retention));
            }
        }
        Ok(group)
    }

    fn moving(&self, stream: &StreamAssignment, peers: Vec<String>, cluster: String) -> RaftGroup {
        let mut group = stream.group.clone();
        let desired = group.set_target(peers, &mut self.stamp());
        (desired.cluster, desired.moves, desired.origin) =
            (cluster, true, Some(stream.as_origin()));
        group
    }

    fn scaling(
        &self,
        table: &Table,
        stream: &StreamAssignment,
        new: &StreamConfig,
    ) -> Result<RaftGroup, ApiError> {
        if stream.is_moving() {
            return Err(errors::STREAM_MOVE_IN_PROGRESS);
        }
        let (mut group, mut stamp) = (stream.group.clone(), self.stamp());
        let (peers, cluster) = stream.group.target();
        if new.num_replicas <= peers.len() as i64 {
            group.set_target(peers.to_vec(), &mut stamp).scale_down = true;
            return Ok(group);
        }
        // Old assignments name no cluster.
        let cluster = peers
            .iter()
            .find_map(|peer| self.peers.find(peer))
            .filter(|_| cluster.is_empty())
            .map_or_else(|| cluster.to_owned(), |peer| peer.cluster);
        let known = table.get(stream.account(), &new.name);
        let consumers = known.into_iter().flat_map(|known| known.consumers.values());
        let following = consumers.filter(|one| consumer_replicas(&one.config, new) > peers.len());
        let groups = 1 + following.count();
        let peers = self.placer(table, |placer| {
            // If only full servers are left, the check below names the reason.
            let unlimited = Placer { ha_assets_max: 0, ..*placer };
            let grown = placer
                .grow(&cluster, new, peers, &[], &mut stamp.rng)
                .or_else(|_| unlimited.grow(&cluster, new, peers, &[], &mut stamp.rng))?;
            placer.check_scaling(peers, &grown, groups).map(|()| grown)
        })?;
        group.set_target(peers, &mut stamp).cluster = cluster;
        Ok(group)
    }

    /// The assignment that moves a stream off one server. If its cluster has no replacement, the
    /// whole stream moves to another cluster.
    pub fn moved(
        &self,
        table: &Table,
        stream: &StreamAssignment,
        request: MoveRequest,
    ) -> Result<StreamAssignment, ApiError> {
        bounds::check_tags(&request.tags)?;
        let (peers, own) = stream.group.target();
        let old = match request.server.is_empty() {
            true => peers.first().cloned(),
            false => Some(self.server_of(&request)?).filter(|peer| peers.contains(peer)),
        };
        let old = [old.ok_or(errors::CLUSTER_PEER_NOT_MEMBER)?];
        let mut config = StreamConfig::clone(&stream.config);
        config.placement.get_or_insert_default().tags.extend(request.tags);
        let others: SortedSet<_> = self
            .peers
            .all()
            .into_iter()
            .map(|(_, peer)| peer.cluster)
            .filter(|other| other != own)
            .collect();
        let (peers, cluster) = self.placer(table, |placer| {
            let place = |cluster: &str, kept: &[String]| {
                placer
                    .grow(cluster, &config, kept, &old, &mut self.rng())
                    .map(|peers| (peers, cluster.to_owned()))
            };
            place(own, &without(peers, &old))
                .or_else(|e| others.iter().find_map(|other| place(other, &[]).ok()).ok_or(e))
        })?;
        check_no_migration(stream)?;
        if self.peers.all_offline(&stream.group.peers) {
            return Err(errors::STREAM_OFFLINE);
        }
        Ok(StreamAssignment { group: self.moving(stream, peers, cluster), ..stream.clone() })
    }

    fn server_of(&self, request: &MoveRequest) -> Result<String, ApiError> {
        let fits = |wanted: &str, has: &str| wanted.is_empty() || wanted == has;
        let is_named = |peer: &String| {
            self.peers.find(peer).is_some_and(|peer| {
                peer.name == request.server
                    && fits(&request.cluster, &peer.cluster)
                    && fits(&request.domain, &peer.domain)
            })
        };
        self.members().into_iter().find(is_named).ok_or(errors::CLUSTER_SERVER_NOT_MEMBER)
    }

    /// The assignment that restores the peers and configuration from before the pending changes.
    pub fn cancelled(&self, stream: &StreamAssignment) -> Result<StreamAssignment, ApiError> {
        let origin = stream.origin().ok_or(errors::STREAM_RECONFIGURE_NOT_IN_PROGRESS)?;
        let config = StreamConfig {
            num_replicas: origin.replicas,
            placement: origin.placement.clone(),
            ..stream.running_config()
        };
        let peers = among(&origin.peers, &self.members());
        if peers.is_empty() {
            return Err(errors::PEER_REMAP);
        }
        let mut group = stream.group.clone();
        let desired = group.set_target(peers, &mut self.stamp());
        (desired.moves, desired.cancel_move) = (stream.is_moving(), true);
        desired.cluster.clone_from(&origin.cluster);
        desired.origin = Some(origin);
        Ok(StreamAssignment { group, ..stream.clone() }.with_config(config))
    }
}
