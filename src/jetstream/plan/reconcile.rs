//! The meta leader's part in changing the peers of groups: it takes the reports of their leaders,
//! replaces peers, and keeps consumers on the peers of their streams.

use super::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, StreamAssignment, consumer_replicas,
};
use super::desired::{Report, among, union, without};
use super::migration::Asset;
use super::offline::Offline;
use super::placement::shuffle;
use super::planner::Planner;
use super::table::{Change, Table};
use super::table_size;
use crate::base::limits::REMAPPED_BYTES_MAX;
use crate::base::sorted::Sort as _;
use crate::model::{ConsumerConfig, StreamConfig};
use std::borrow::Cow;
use std::sync::Arc;

/// How a peer leaves a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// Immediately; data that only this peer has is lost.
    Removed,
    /// When its replacement has caught up.
    Evacuated,
}

/// Collects the changes for each stream. `decide` gets the table with the changes so far, so that
/// placement does not give the same free room to all streams.
fn for_each_stream(
    table: &Table,
    decide: impl Fn(&Table, &Assigned) -> Vec<Change>,
) -> Vec<Change> {
    let (mut proposed, mut all) = (Cow::Borrowed(table), Vec::new());
    for known in table.all() {
        let changes = decide(&proposed, known);
        changes.iter().for_each(|change| proposed.to_mut().apply(change));
        all.extend(changes);
    }
    all
}

impl Planner {
    /// The changes that follow from the report of a group's leader.
    pub fn reconcile(&self, table: &Table, asset: &Asset, report: &Report) -> Vec<Change> {
        match table.get(&asset.account, &asset.stream) {
            Some(known) if asset.consumer.is_empty() => self.reconcile_stream(known, report),
            Some(known) => Vec::from_iter(self.reconcile_consumer(known, &asset.consumer, report)),
            None => Vec::new(),
        }
    }

    fn reconcile_stream(&self, known: &Assigned, report: &Report) -> Vec<Change> {
        let (stream, before) = (&*known.stream, &known.stream.group);
        let has_target = before.desired.is_some() && !before.is_scaling_down();
        // The stream's leader reports until all consumers have followed.
        let mut changes = match has_target {
            true => table_size::first_within(self.remappings(known, stream), REMAPPED_BYTES_MAX),
            false => Vec::new(),
        };
        let may_finish =
            changes.is_empty() && known.consumers.values().all(|one| one.group.desired.is_none());
        if let Some(mut group) =
            before.reconciled(report, stream.replicas(), may_finish, &mut self.stamp())
        {
            if let Some(desired) = group.desired.as_mut().filter(|_| before.desired.is_none()) {
                desired.origin = stream.origin();
                if let Some(peer) = desired.peers.first().and_then(|peer| self.peers.find(peer)) {
                    desired.cluster = peer.cluster;
                }
            }
            changes.insert(
                0,
                Change::StreamUpdate(Arc::new(StreamAssignment {
                    group,
                    ..stream.without_request()
                })),
            );
        }
        changes
    }

    fn reconcile_consumer(&self, known: &Assigned, name: &str, report: &Report) -> Option<Change> {
        let consumer = known.consumers.get(name)?;
        let allowed = union(&consumer.group.peers, &known.stream.group.peers);
        if !without(&report.meta_peers, &allowed).is_empty() {
            return None;
        }
        let replicas = consumer_replicas(&consumer.config, &known.stream.config);
        let group = consumer.group.reconciled(report, replicas, true, &mut self.stamp())?;
        Some(Change::Consumer(Arc::new(ConsumerAssignment { group, ..consumer.without_request() })))
    }

    /// The changes that bring the consumers of `known` onto the peers that `stream` is heading for.
    pub fn remap_consumers(&self, known: &Assigned, stream: &StreamAssignment) -> Vec<Change> {
        self.remappings(known, stream).collect()
    }

    fn remappings(
        &self,
        known: &Assigned,
        stream: &StreamAssignment,
    ) -> impl Iterator<Item = Change> {
        let remap = move |consumer: &Arc<ConsumerAssignment>| {
            let group = self.consumer_group(consumer, stream, &[])?;
            let is_lost = among(&consumer.group.peers, &stream.group.peers).is_empty();
            if is_lost && consumer.config.durable_name.is_empty() {
                return Some(Change::ConsumerGone(Arc::new(consumer.without_request())));
            }
            let mut new = ConsumerAssignment { group, ..consumer.without_request() };
            let num_replicas = consumer_replicas(&new.config, &stream.config) as i64;
            // Writing a newer server's configuration anew would lose the fields that are unknown
            // here.
            if ![0, num_replicas].contains(&new.config.num_replicas)
                && Offline::consumer_reason(consumer).is_none()
            {
                new = new.with_config(ConsumerConfig {
                    num_replicas,
                    ..ConsumerConfig::clone(&consumer.config)
                });
            }
            Some(Change::Consumer(Arc::new(new)))
        };
        known.consumers.values().filter_map(remap)
    }

    /// A consumer's group, heading for enough peers of its stream other than the `avoided`. `None`
    /// if it needs no change.
    pub fn consumer_group(
        &self,
        consumer: &ConsumerAssignment,
        stream: &StreamAssignment,
        avoided: &[String],
    ) -> Option<RaftGroup> {
        let (before, hosts) = (&consumer.group, without(stream.consumer_hosts(), avoided));
        let wanted = consumer_replicas(&consumer.config, &stream.config).min(hosts.len());
        let mut peers = among(before.target().0, &hosts);
        let dropped = without(&before.peers, &stream.group.peers);
        let scale_down = peers.len() > wanted;
        let has_size = peers.len() == wanted || scale_down && before.is_scaling_down();
        if wanted == 0 || has_size && peers == before.target().0 && dropped.is_empty() {
            return None;
        }
        let (mut stamp, mut spare) = (self.stamp(), without(&hosts, &peers));
        shuffle(&mut spare, &mut stamp.rng);
        spare.order_by_cached_key(|peer| {
            (
                self.peers.all_offline([peer]),
                !before.peers.contains(peer),
                !stream.group.peers.contains(peer),
            )
        });
        spare.truncate(wanted.saturating_sub(peers.len()));
        peers.append(&mut spare);
        let mut group = before.clone();
        let desired = group.set_target(peers, &mut stamp);
        (desired.scale_down, desired.cluster) = (scale_down, stream.group.target().1.to_owned());
        group.remove(&dropped);
        Some(group)
    }

    /// A stream's group without the `old` peers, heading for as many of its replicas as can be
    /// placed. `None` if nothing would change, or no peer would be left.
    pub fn replace_peers(
        &self,
        table: &Table,
        stream: &StreamAssignment,
        old: &[String],
        departure: Departure,
    ) -> Option<RaftGroup> {
        let (mut group, mut stamp) = (stream.group.clone(), self.stamp());
        let (target, cluster) = stream.group.target();
        let (kept, ignored) = (without(target, old), union(old, &group.excluded));
        let grown = self.placer(table, |placer| {
            (kept.len() + 1..=stream.replicas()).rev().find_map(|size| {
                let config = StreamConfig {
                    num_replicas: size as i64,
                    ..StreamConfig::clone(&stream.config)
                };
                placer.grow(cluster, &config, &kept, &ignored, &mut stamp.rng).ok()
            })
        });
        let peers = grown.unwrap_or(kept);
        let removes = departure == Departure::Removed && !old.is_empty();
        if peers.is_empty() || peers == target && !removes {
            return None;
        }
        // Otherwise the evacuated peer would be picked to fill its own gap.
        group.excluded = match peers.len() < stream.replicas() {
            true => among(&ignored, &self.members()),
            false => Vec::new(),
        };
        let desired = group.set_target(peers, &mut stamp);
        desired.scale_down = desired.peers.len() > stream.replicas();
        desired.moves = stream.is_moving();
        if removes {
            group.remove(old);
        }
        Some(group)
    }

    /// The changes that give a stream this group, and have its consumers follow.
    pub fn regroup(&self, known: &Assigned, group: RaftGroup) -> Vec<Change> {
        let stream = StreamAssignment { group, ..known.stream.without_request() };
        let mut changes = self.remap_consumers(known, &stream);
        changes.insert(0, Change::Stream(Arc::new(stream)));
        changes
    }

    /// The changes that move all streams off a server.
    pub fn evacuate(&self, table: &Table, peer: &str) -> Vec<Change> {
        let old = [peer.to_owned()];
        for_each_stream(table, |table, known| {
            match known.stream.group.target().0.contains(&old[0]) {
                true => self.refill(table, known, &old, Departure::Evacuated),
                false => Vec::new(),
            }
        })
    }

    /// The changes that replace peers which are not among the `members`, and fill groups that lack
    /// peers.
    pub fn heal(&self, table: &Table, members: &[String]) -> Vec<Change> {
        for_each_stream(table, |table, known| {
            let stream = &*known.stream;
            let gone = without(&stream.group.involved(), members);
            // A meta leader may have lost its lead between a stream's entry and its consumers'.
            let is_stranded = |consumer: &Arc<ConsumerAssignment>| {
                consumer.group.peers.iter().any(|peer| !members.contains(peer))
            };
            let remaps =
                || stream.group.desired.is_some() || known.consumers.values().any(is_stranded);
            if stream.awaits_archive() {
                Vec::new()
            } else if !gone.is_empty() || stream.group.target().0.len() < stream.replicas() {
                self.refill(table, known, &gone, Departure::Removed)
            } else if !stream.group.is_scaling_down() && remaps() {
                self.remap_consumers(known, stream)
            } else {
                Vec::new()
            }
        })
    }

    fn refill(
        &self,
        table: &Table,
        known: &Assigned,
        old: &[String],
        departure: Departure,
    ) -> Vec<Change> {
        let stream = &*known.stream;
        if Offline::stream_reason(stream).is_some() {
            return Vec::new();
        }
        let group = self.replace_peers(table, stream, old, departure);
        if !old.is_empty()
            && group.as_ref().is_none_or(|group| group.target().0.len() < stream.replicas())
        {
            let (account, name) = (stream.account(), &stream.config.name);
            self.warnings.borrow_mut().push(format!(
                "JetStream cluster could not replace peer for stream '{account} > {name}'"
            ));
        }
        group.map(|group| self.regroup(known, group)).unwrap_or_default()
    }
}
