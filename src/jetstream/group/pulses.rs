//! Sends this server's pulse (`plan::failure_detector`), and tells the groups which servers are gone: those whose route has
//! closed, that have fallen silent, or whose disk has stalled.
//!
//! That only makes followers ask for pre-votes, so a leader that a majority still hears stays.
//!
//! Another cluster may send all its traffic through the silent server. The pulses therefore name that server to the
//! other clusters, whose gateways then connect to another one.

use super::input::Input;
use super::{Group, Node};
use crate::base::disk::DiskUse;
use crate::base::{Mono, json};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Post, Posts, Service, service};
use crate::jetstream::plan::failure_detector::{INTERVAL, Pulse};
use crate::jetstream::plan::peers::Peers;
use crate::raft::core::Core;
use crate::raft::wire::PeerId;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The subject, followed by the peer that receives it.
const PULSES: &[u8] = b"$NRG.L.";

/// Sends and takes the pulses of this server.
#[derive(Debug)]
pub struct Pulser(Arc<Node>);

impl Pulser {
    /// Sends and takes pulses, forever.
    pub async fn run(node: Arc<Node>) {
        let pulser = Arc::new(Self(node));
        let (node, hub) = (&pulser.0, &pulser.0.ctx.hub);
        let endpoint = service::endpoint(hub, Arc::<Self>::downgrade(&pulser));
        node.subscribe(&endpoint, &[PULSES, &node.id.0].concat(), PULSES);
        let (clock, disk, mut was_stalled) = (hub.env.clock(), hub.env.disk(), false);
        loop {
            let (now, is_stalled) = (clock.now(), disk.is_stalled());
            if is_stalled != std::mem::replace(&mut was_stalled, is_stalled) {
                hub.log.warn(format_args!(
                    "{}",
                    match is_stalled {
                        true =>
                            "JetStream's disk takes no writes; other servers will lead its groups",
                        false => "JetStream's disk takes writes again",
                    }
                ));
            }
            // The reader of a route may be waiting for the disk, and pulses behind it.
            if !disk.has_overdue_step() {
                pulser.replace_silent_leaders(now);
            }
            service::publish_using(hub, &endpoint, DiskUse::Never, &mut |posts| {
                pulser.send(now, is_stalled, posts);
            });
            clock.sleep_until(now.after(INTERVAL).floor(INTERVAL)).await;
        }
    }

    fn send(&self, now: Mono, stalled: bool, posts: &mut Posts) {
        let node = &self.0;
        let Some(account) = &node.ctx.system else { return };
        let full = node.is_disk_full();
        let hears = node.failure_detector.lock().heard(now).map(|id| id.to_string()).collect();
        let leads = node.balance.offered_room().filter(|_| !full && !stalled);
        let (peers, cluster) = (node.peers(), node.ctx.cluster_name());
        let silent = Vec::from_iter(
            node.failure_detector.lock().silent(now).filter_map(|id| peers.name(id)),
        );
        let has_fault = full || stalled || !silent.is_empty();
        let pulse = Pulse { from: node.id.to_string(), full, stalled, hears, leads, silent };
        let payload = &json::compact(&pulse);
        let leads_meta =
            node.meta_group().is_some_and(|it| it.led_term.load(Ordering::Acquire) != 0);
        let others = node.ctx.hub.other_clusters.load();
        for (id, peer) in peers.iter().filter(|(id, _)| *id != node.id && peers.is_ours(*id)) {
            // The pulses of all servers would burden the links between clusters, and only the meta group spans them.
            let is_followed = leads_meta && others.contains(&peer.cluster);
            if peer.cluster == cluster || is_followed || has_fault {
                let to = &[PULSES, &id.0].concat();
                posts.post_internal(&Post {
                    account,
                    to,
                    subject: to,
                    reply: b"",
                    headers: b"",
                    payload,
                });
            }
        }
    }

    fn replace_silent_leaders(&self, now: Mono) {
        let (node, timeout) = (&self.0, self.0.ctx.options.load().failover_timeout);
        let silent = node.failure_detector.lock().listen(timeout);
        for peer in silent {
            // On a route with a backlog, its pulses wait behind its entries.
            let heard = |group: &Arc<Group>| group.state_unless_busy()?.core.last_heard(peer);
            let silence = node.groups.all().iter().filter_map(heard).max().map(|at| now.since(at));
            match silence.filter(|silence| *silence < timeout - INTERVAL) {
                Some(silence) => node.failure_detector.lock().excuse(peer, silence + INTERVAL),
                None => {
                    node.failure_detector.lock().note_silent(now, peer);
                    node.lose(peer);
                    // Direct gets go to a queue group.
                    if let Some((system, name)) =
                        node.ctx.system.as_ref().zip(node.peers().name(peer))
                    {
                        system.sublist.avoid_server(&name, &node.ctx.tasks);
                    }
                }
            }
        }
    }
}

impl Service for Pulser {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        let node = &self.0;
        let (now, peers) = (node.ctx.hub.env.clock().now(), node.peers());
        for arrival in arrivals {
            let Ok(pulse) = json::from_slice_exactly::<Pulse>(arrival.payload) else { continue };
            let from = PeerId::decode(pulse.from.as_bytes()).filter(|id| *id != node.id);
            let Some((from, peer)) = peers.iter().find(|(id, _)| Some(*id) == from) else {
                continue;
            };
            if pulse.stalled {
                node.replace_leader(from, |it| it.disk_use == DiskUse::Usual && !it.is_stalled());
            }
            if peer.cluster == **node.ctx.hub.cluster.load() {
                node.failure_detector.lock().record(now, node.id, from, pulse);
                continue;
            }
            if let Some(system) = node.ctx.system.as_ref().filter(|_| !pulse.silent.is_empty()) {
                system.sublist.leave_silent_gateway(&peer.cluster, &pulse.silent);
            }
            node.failure_detector.lock().record_afar(now, from, pulse);
        }
    }
}

impl Node {
    /// Whether the route to a server of this cluster has closed. A route's subscriptions end with
    /// it, and every server has one for its statistics.
    pub fn lacks_route(&self, peers: &Peers, id: PeerId) -> bool {
        let own = self.ctx.cluster_name();
        let peer = peers.get(id).filter(|peer| id != self.id && peer.cluster == own);
        peer.zip(self.ctx.system.as_ref()).is_some_and(|(peer, system)| {
            let subject = format!("$SYS.REQ.SERVER.{}.STATSZ", peer.id);
            !system.sublist.has_interest(subject.as_bytes())
        })
    }

    /// Has the groups that a server leads look for another leader, if it is out of reach now.
    pub fn route_closed(&self, server_name: &str) {
        let peer = PeerId::of_server(server_name);
        if peer != self.id && self.lacks_route(&self.peers(), peer) {
            self.lose(peer);
        }
    }

    /// The other servers whose disks have no room for messages.
    pub(in crate::jetstream) fn full_disks(&self) -> Vec<PeerId> {
        self.failure_detector.lock().full(self.ctx.hub.env.clock().now()).collect()
    }

    /// Whether this server's has none.
    pub(in crate::jetstream) fn is_disk_full(&self) -> bool {
        !self.ctx.hub.env.space().admits(0)
    }

    fn lose(&self, peer: PeerId) {
        self.failure_detector.lock().lose(self.ctx.hub.env.clock().now(), peer);
        self.replace_leader(peer, |_| true);
    }

    fn replace_leader(&self, leader: PeerId, concerns: impl Fn(&Group) -> bool) {
        for group in self.groups.all().iter().filter(|group| concerns(group)) {
            if group.state_unless_busy().is_none_or(|it| it.core.leader() == Some(leader)) {
                // The mailbox may hold the leader's last messages, which would pass for signs of life.
                group.defer([Input::Disconnected(leader)]);
            }
        }
    }
}

impl Group {
    /// A server may have been replaced by another implementation since the last election.
    pub(super) fn update_pre_voters(&self, core: &mut Core) {
        let Some(known) = self.node.upgrade().map(|node| node.peers()) else { return };
        core.set_pre_voters(core.peers().iter().copied().filter(|id| known.is_ours(*id)).collect());
    }
}
