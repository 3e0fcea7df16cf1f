//! Raft in `/metrics`. The meta group and the groups of streams have their own series. Those of
//! consumers are too many for that, and only count in the totals.

use super::assets::Assets;
use super::text::{Labels, Rows, Text};
use crate::base::sorted::SortedMap;
use crate::jetstream::common::subjects::META;
use crate::jetstream::events::PeerInfo;
use crate::jetstream::group::{Group, Status};
use crate::jetstream::meta::Cluster;
use std::sync::atomic::Ordering::Relaxed;

pub fn write(assets: &Assets, text: &mut Text) {
    let ctx = assets.jetstream.context();
    let Some(cluster) = assets.jetstream.cluster() else { return };
    let leaders: Vec<_> = cluster.node.groups.all().iter().map(|group| group.leader()).collect();
    let led_by = |leader| leaders.iter().filter(|one| **one == leader).count();
    text.gauge("nats_raft_groups", "Raft groups that this server is a member of.", leaders.len());
    text.gauge("nats_raft_led_groups", "Those that it leads.", led_by(Some(cluster.node.id)));
    text.gauge("nats_raft_leaderless_groups", "Those whose leader it does not know.", led_by(None));
    let help = "Groups that it has handed over for balance, or because of a cut link.";
    text.counter("nats_raft_leader_moves_total", help, cluster.node.balance.moves.load(Relaxed));
    let help = "Hand-overs whose publishers it has let go on before the next leader was ready.";
    text.counter(
        "nats_raft_hold_timeouts_total",
        help,
        cluster.node.pause_notices.timed_out.load(Relaxed),
    );
    let help = "Time from a leader's append of an entry to its commit.";
    let commits = [(Labels::default(), &ctx.latencies.commit)];
    text.histogram("nats_raft_commit_duration_seconds", help, &commits);

    let mut rows = Groups::default();
    if let Some(meta) = cluster.node.meta_group() {
        rows.add(Labels::new(&[("group", META)]), meta, |status| meta_followers(&cluster, status));
    }
    for (account, s) in assets.streams() {
        let Some(group) = s.stream.replica().and_then(|replica| replica.group()) else { continue };
        let pairs = [("group", &*group.name), ("account", account), ("stream", &s.stream.name)];
        // The stream's view also knows of followers that fetch messages outside the log.
        let followers = |_: &Status| s.stream.cluster_info().map(|it| it.replicas);
        rows.add(Labels::new(&pairs), &group, followers);
    }
    rows.write(text);
}

fn meta_followers(cluster: &Cluster, status: &Status) -> Option<Vec<PeerInfo>> {
    let others = status.peers.iter().filter(|peer| peer.id != status.id);
    Some(others.map(|peer| cluster.node.peer_info(peer.id, status)).collect())
}

#[derive(Default)]
struct Groups {
    members: Rows<Status>,
    /// A map, so that the series stay unique whatever names the servers claim.
    followers: SortedMap<Labels, PeerInfo>,
}

impl Groups {
    /// Adds a group, and its followers if this server leads it: others do not know how far they are.
    fn add(
        &mut self,
        labels: Labels,
        group: &Group,
        followers: impl FnOnce(&Status) -> Option<Vec<PeerInfo>>,
    ) {
        let status = group.status();
        if status.is_leader {
            for mut peer in followers(&status).unwrap_or_default() {
                // A follower that was never heard has been silent since this member started.
                if peer.active.0 == 0 {
                    peer.active.0 = status.now.since(group.created).as_nanos() as i64;
                }
                self.followers.insert(labels.with(&[("peer", &peer.name)]), peer);
            }
        }
        self.members.push((labels, status));
    }

    fn write(self, text: &mut Text) {
        let mut t = text.table(&self.members);
        t.gauge("nats_raft_leader", "1 if this server leads the group.", |g| g.is_leader);
        t.gauge("nats_raft_has_leader", "1 if it knows the leader.", |g| g.leader.is_some());
        t.gauge("nats_raft_members", "The size of the group.", |g| g.size);
        t.gauge("nats_raft_term", "The term, which each election increases.", |g| g.term);
        let help = "Elections that this server has won without a hand-over.";
        t.counter("nats_raft_unplanned_elections_total", help, |g| g.unplanned_elections);
        t.gauge("nats_raft_commit_index", "The last committed entry.", |g| g.commit);
        t.gauge("nats_raft_applied_index", "The last entry applied here.", |g| g.applied);
        t.gauge("nats_raft_log_bytes", "The size of the log.", |g| g.log.bytes);
        let rows: Rows<_> = self.followers.into_iter().collect();
        let mut t = text.table(&rows);
        t.gauge("nats_raft_peer_lag_entries", "What a follower lacks.", |p| p.lag);
        t.gauge("nats_raft_peer_current", "1 if it answers and lacks nothing.", |p| p.current);
        t.gauge("nats_raft_peer_silence_seconds", "Time since the leader heard from it.", |p| {
            super::seconds(p.active.0)
        });
    }
}
