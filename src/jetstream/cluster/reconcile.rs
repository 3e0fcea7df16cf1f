//! The meta leader's part in changing the peers of groups: it takes the reports of their leaders,
//! replaces peers, and keeps consumers on the peers of their streams.

use super::Cluster;
use super::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, StreamAssignment, consumer_replicas,
};
use super::desired::{Report, Stamp, among, union, without};
use super::migration::Asset;
use super::placement::shuffle;
use super::table::{Change, Table};
use crate::base::json;
use crate::jetstream::stream::Offline;
use crate::model::{ConsumerConfig, StreamConfig, Time};
use std::borrow::Cow;
use std::sync::Arc;

/// How a peer leaves a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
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

impl Cluster {
    pub(super) fn stamp(&self) -> Stamp {
        Stamp { now: Time::from_unix_ns(self.ctx.now_ns()), rng: self.ctx.hub.rng() }
    }

    /// The members of the meta group.
    pub(super) fn members(&self) -> Vec<String> {
        self.group().iter().flat_map(|group| group.peers()).map(|id| id.to_string()).collect()
    }

    /// Takes the report of a group's leader. Not to be called from within a delivery.
    pub(super) fn reconcile(&self, message: &[u8]) {
        let Ok(asset) = json::from_slice::<Asset>(message) else { return };
        let Ok(report @ Report { term: 1.., .. }) = json::from_slice(message) else { return };
        self.propose(|table| match table.get(&asset.account, &asset.stream) {
            Some(known) if asset.consumer.is_empty() => self.reconcile_stream(known, &report),
            Some(known) => Vec::from_iter(self.reconcile_consumer(known, &asset.consumer, &report)),
            None => Vec::new(),
        });
    }

    fn reconcile_stream(&self, known: &Assigned, report: &Report) -> Vec<Change> {
        let (stream, before) = (&*known.stream, &known.stream.group);
        let has_target = before.desired.is_some() && !before.is_scaling_down();
        let mut changes = if has_target { self.remap_consumers(known, stream) } else { Vec::new() };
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
    pub(super) fn remap_consumers(
        &self,
        known: &Assigned,
        stream: &StreamAssignment,
    ) -> Vec<Change> {
        let remap = |consumer: &Arc<ConsumerAssignment>| {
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
        known.consumers.values().filter_map(remap).collect()
    }

    /// A consumer's group, heading for enough peers of its stream other than the `avoided`. `None`
    /// if it needs no change.
    pub(super) fn consumer_group(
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
        spare.sort_by_cached_key(|peer| {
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
    pub(super) fn replace_peers(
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
    pub(super) fn regroup(&self, known: &Assigned, group: RaftGroup) -> Vec<Change> {
        let stream = StreamAssignment { group, ..known.stream.without_request() };
        let mut changes = self.remap_consumers(known, &stream);
        changes.insert(0, Change::Stream(Arc::new(stream)));
        changes
    }

    /// Moves all streams off a server.
    pub(super) fn evacuate(&self, peer: &str) {
        let old = [peer.to_owned()];
        self.propose(|table| {
            for_each_stream(table, |table, known| {
                match known.stream.group.target().0.contains(&old[0]) {
                    true => self.refill(table, known, &old, Departure::Evacuated),
                    false => Vec::new(),
                }
            })
        });
    }

    /// Replaces peers that have left the meta group, and fills groups that lack peers. A new leader
    /// does so too, since the last one may have ended half way.
    pub(super) fn heal(&self) {
        // A removal that is not committed may still be undone, and this runs again when it is
        // committed.
        let changing = self.group().and_then(|group| group.status().changing);
        let mut members = self.members();
        members.extend(changing.map(|peer| peer.to_string()));
        self.propose(|table| {
            for_each_stream(table, |table, known| {
                let stream = &*known.stream;
                let gone = without(&stream.group.involved(), &members);
                if stream.awaits_archive() {
                    Vec::new()
                } else if !gone.is_empty() || stream.group.target().0.len() < stream.replicas() {
                    self.refill(table, known, &gone, Departure::Removed)
                } else if stream.group.desired.is_some() && !stream.group.is_scaling_down() {
                    self.remap_consumers(known, stream)
                } else {
                    Vec::new()
                }
            })
        });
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
            self.ctx.hub.log.warn(format_args!(
                "JetStream cluster could not replace peer for stream '{account} > {name}'"
            ));
        }
        group.map(|group| self.regroup(known, group)).unwrap_or_default()
    }
}
