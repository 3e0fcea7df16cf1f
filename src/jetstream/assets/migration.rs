//! Drives the groups that this server leads towards their desired state. One task serves all of
//! them, and sleeps while no group changes.

use super::Assets;
use super::progress::Progress;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{Sort as _, SortedMap};
use crate::base::{Mono, json};
use crate::jetstream::common::subjects::{CONSUMER_RECONCILE, STREAM_RECONCILE};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::group::{self, Group};
use crate::jetstream::plan::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, StreamAssignment, consumer_replicas,
};
use crate::jetstream::plan::desired::{Report, among, same, without};
use crate::jetstream::plan::migration::{Asset, Step, View};
use crate::jetstream::plan::table::{Change, Table};
use crate::raft::wire::PeerId;
use serde::Serialize;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Time between two steps.
const ROUND: Duration = Duration::from_millis(25);
/// The retry interval for reports and progress requests.
const REPEAT: Duration = Duration::from_millis(200);
/// The same for the end of a legacy move, where a needless repetition could undo a later change.
const REPEAT_END: Duration = Duration::from_secs(2);

#[derive(Serialize)]
struct Message<'a> {
    #[serde(flatten)]
    asset: &'a Asset,
    #[serde(flatten)]
    report: &'a Report,
}

/// What the task shares with the rest of the server.
#[derive(Debug)]
pub(super) struct Migrations {
    reassigned: Mutex<Vec<Asset>>,
    wake: Notify,
}

impl Default for Migrations {
    fn default() -> Self {
        Self { reassigned: Mutex::new(Rank::Leaf, Vec::new()), wake: Notify::new() }
    }
}

impl Migrations {
    /// Watches a group until it matches its assignment. `consumer` is empty for a stream.
    pub fn watch(&self, account: &str, stream: &str, consumer: &str) {
        self.reassigned.lock().push(Asset::new(account, stream, consumer));
        self.wake.notify_one();
    }
}

/// What a leader remembers from step to step.
#[derive(Default)]
struct Migration {
    /// The term and members that the other fields are valid for.
    of: (u64, Vec<PeerId>),
    /// The log index and the stream sequence that a peer has to reach. They are fixed, so that busy
    /// publishers do not move the goal.
    goal: (u64, u64),
    /// Peers that have stored the messages up to the goal.
    stored: Vec<String>,
    asked: Option<Mono>,
    reported: Option<(Report, Mono)>,
    /// When the final assignment of a legacy move was proposed.
    ended: Option<Mono>,
}

/// A group of this server at one moment.
struct LocalGroup<'a> {
    asset: &'a Asset,
    known: &'a Assigned,
    assigned: &'a RaftGroup,
    replicas: usize,
    group: Arc<Group>,
    status: group::Status,
    /// The last sequence that the stream has stored, or the consumer has delivered.
    last_seq: u64,
    /// The group changes without a desired state, for the sake of servers before 2.15.
    is_legacy: bool,
}

fn names(peers: &[PeerId]) -> Vec<String> {
    peers.iter().map(PeerId::to_string).collect()
}

impl Assets {
    /// Runs migrations, forever.
    pub(super) async fn run_migrations(self: Arc<Self>) {
        let mut running = SortedMap::new();
        loop {
            match running.is_empty() {
                true => self.migrations.wake.notified().await,
                false => self.ctx.hub.env.clock().sleep(ROUND).await,
            }
            let assets = self.clone();
            let round = async move { assets.round(running).await };
            running = self.ctx.tasks.blocking_task(round).await.unwrap_or_default();
        }
    }

    /// Takes one step in each migration, and returns those that go on. Blocks.
    async fn round(&self, mut running: SortedMap<Asset, Migration>) -> SortedMap<Asset, Migration> {
        for asset in self.migrations.reassigned.lock().drain(..) {
            running.entry(asset).or_default();
        }
        let (mut progress, mut statuses) = (Progress::default(), SortedMap::new());
        let mut settled = Vec::new();
        for (asset, migration) in &mut running {
            let table = self.node.table();
            let Some(local) = self.unsettled(&table, asset) else {
                settled.push(asset.clone());
                continue;
            };
            if local.status.is_leader {
                let view = self.view(&local, migration, &mut progress).await;
                let name = |peer: &str| {
                    self.node
                        .peers()
                        .find(peer)
                        .map_or_else(|| format!("with id {peer}"), |peer| peer.name)
                };
                if !local.is_legacy {
                    let (step, status) = view.next(&name);
                    self.take_step(&local, migration, step);
                    statuses.insert(local.assigned.name.clone(), status);
                } else if let Some(step) = view.next_legacy(&name) {
                    self.take_step(&local, migration, step);
                } else {
                    self.end_legacy_move(&local, migration);
                }
            } else if local.status.leader.is_none() {
                self.evict_removed(&local);
            }
        }
        settled.iter().for_each(|asset| _ = running.remove(asset));
        *self.node.migrations.lock() = statuses;
        running
    }

    /// An asset's group, if it runs here and has not reached its assigned state.
    fn unsettled<'a>(&self, table: &'a Table, asset: &'a Asset) -> Option<LocalGroup<'a>> {
        let known = table.get(&asset.account, &asset.stream)?;
        let stream = self.account(&asset.account)?.stream(&asset.stream).ok()?;
        let (assigned, replicas, group) = if asset.consumer.is_empty() {
            (&known.stream.group, known.stream.replicas(), stream.replica()?.group()?)
        } else {
            let consumer = known.consumers.get(&asset.consumer)?;
            let group = stream.consumer(&asset.consumer).ok()?.replica()?.group()?;
            (&consumer.group, consumer_replicas(&consumer.config, &known.stream.config), group)
        };
        // While a stream changes, the meta leader decides which peers its consumers give up.
        let has_surplus = assigned.peers.len() > replicas && known.stream.group.desired.is_none();
        let differs = assigned.desired.is_some()
            || has_surplus
            || !same(&names(&group.peers()), &assigned.peers);
        (differs && group.name == assigned.name && assigned.has(self.node.id)).then(|| {
            let status = group.status();
            let last_seq = match stream.consumer(&asset.consumer).ok().and_then(|it| it.replica()) {
                Some(consumer) => consumer.delivered_seq(),
                None => stream.state().last_seq,
            };
            let is_legacy = assigned.desired.is_none() && self.node.is_legacy(&known.stream.group);
            LocalGroup { asset, known, assigned, replicas, group, status, last_seq, is_legacy }
        })
    }

    /// Gathers what the next step depends on.
    async fn view<'a>(
        &self,
        local: &LocalGroup<'a>,
        migration: &mut Migration,
        progress: &mut Progress,
    ) -> View<'a> {
        let &LocalGroup { asset, known, assigned, replicas, ref group, ref status, .. } = local;
        let mut live = names(&group.responsive_peers(&assigned.ids()));
        live.retain(|peer| !self.node.peers().all_offline([peer]));
        let current = self.caught_up(local, &live, migration, progress).await;
        let mut members = status.peers.clone();
        members.order_by_cached_key(|peer| {
            let name = peer.id.to_string();
            (peer.id != self.node.id, !live.contains(&name), !current.contains(&name), peer.lag)
        });
        let is_stream = asset.consumer.is_empty();
        let hosts = match is_stream {
            _ if local.is_legacy => known.stream.consumer_hosts(),
            true => assigned.target().0,
            false => &known.stream.group.peers,
        };
        let mut consumers = known.consumers.values().take_while(|_| is_stream);
        let blocking = consumers.find(|one| !without(&one.group.peers, hosts).is_empty());
        let awaits_stream = local.is_legacy && !is_stream && self.holds_interest(&known.stream);
        View {
            leader: self.node.id.to_string(),
            term: status.term,
            assigned,
            replicas,
            members: members.iter().map(|peer| peer.id.to_string()).collect(),
            is_changing: status.changing.is_some(),
            live,
            current,
            hosts,
            blocked_by: blocking.map(|one| &*one.name).or(awaits_stream.then_some(&*asset.stream)),
        }
    }

    /// The `live` members that have both the log and the stream's messages.
    async fn caught_up(
        &self,
        local: &LocalGroup<'_>,
        live: &[String],
        migration: &mut Migration,
        progress: &mut Progress,
    ) -> Vec<String> {
        let LocalGroup { asset, known, status, .. } = local;
        let of = (status.term, status.peers.iter().map(|peer| peer.id).collect());
        if migration.of != of {
            let (goal, stored) = ((status.last.1, local.last_seq), vec![self.node.id.to_string()]);
            *migration = Migration { of, goal, stored, ..Migration::default() };
        }
        let logged = status
            .peers
            .iter()
            .filter(|peer| peer.id == self.node.id || peer.index >= migration.goal.0);
        let logged: Vec<_> =
            logged.map(|peer| peer.id.to_string()).filter(|peer| live.contains(peer)).collect();
        // A server before 2.15 ignores a consumer's snapshot if it leads by the time that it
        // applies it, so there the log is not enough.
        if !asset.consumer.is_empty() && !local.is_legacy {
            return match &known.stream.group.desired {
                Some(desired) if !desired.members.is_empty() => among(&logged, &desired.members),
                _ => logged,
            };
        }
        if migration.asked.is_none_or(|at| status.now.since(at) >= REPEAT) {
            // A consumer may have been reset meanwhile.
            let goal = migration.goal.1.min(local.last_seq);
            for peer in without(&logged, &migration.stored) {
                match progress.last_seq(&self.node, &peer, asset).await >= Some(goal) {
                    true => migration.stored.push(peer),
                    false => migration.asked = Some(status.now),
                }
            }
        }
        among(&logged, &migration.stored)
    }

    /// A step that the group refuses now is decided again in the next round.
    fn take_step(&self, local: &LocalGroup<'_>, migration: &mut Migration, step: Step) {
        let LocalGroup { asset, group, status, .. } = local;
        let id = |peer: String| PeerId::decode(peer.as_bytes());
        match step {
            Step::Wait => {}
            Step::Add(peer) => _ = id(peer).map(|peer| group.add_peer(peer)),
            Step::Remove(peer) => _ = id(peer).map(|peer| group.remove_peer(peer)),
            Step::TransferLeadership(peer) => _ = group.transfer_leadership(peer.and_then(id)),
            Step::Report(report) => {
                let is_repeated =
                    |(last, at): &(Report, Mono)| *last == report && status.now.since(*at) < REPEAT;
                if migration.reported.as_ref().is_some_and(is_repeated) {
                    return;
                }
                // A single peer gives up its log, so its store has to be durable first.
                if report.matches
                    && report.meta_peers.len() == 1
                    && let Err(e) = self.save_asset(local)
                {
                    self.ctx.hub.log.warn(format_args!("RAFT [{}] Error syncing: {e}", group.name));
                } else {
                    let to = if asset.consumer.is_empty() {
                        STREAM_RECONCILE
                    } else {
                        CONSUMER_RECONCILE
                    };
                    self.node.send(to, b"", &json::compact(&Message { asset, report: &report }));
                }
                migration.reported = Some((report, status.now));
            }
        }
    }

    /// Saves what only the group's log holds, which upstream's server would not read after a restart with
    /// the final assignment. Blocks.
    fn save_asset(&self, local: &LocalGroup<'_>) -> io::Result<()> {
        let Asset { account, stream, consumer } = local.asset;
        let stream = self.account(account).and_then(|account| account.stream(stream).ok());
        match stream.and_then(|stream| stream.consumer(consumer).ok()) {
            Some(consumer) => consumer.save_now().map_err(io::Error::other),
            None => local.group.save_owner(),
        }
    }

    /// Proposes the assignment that names only the target. Blocks.
    fn end_legacy_move(&self, local: &LocalGroup<'_>, migration: &mut Migration) {
        let LocalGroup { asset, known, assigned, group, status, .. } = local;
        // The proposal replaces the whole assignment, so an outdated one would undo an update.
        if !self.node.is_current()
            || migration.ended.is_some_and(|at| status.now.since(at) < REPEAT_END)
        {
            return;
        }
        migration.ended = Some(status.now);
        if let Err(e) = self.save_asset(local) {
            return self.ctx.hub.log.warn(format_args!("RAFT [{}] Error syncing: {e}", group.name));
        }
        let target = assigned.with_legacy_target(local.replicas);
        let group = RaftGroup {
            preferred: self.node.id.to_string(),
            cluster: self.ctx.cluster_name(),
            ..target.arrived(local.replicas, &mut self.node.stamp())
        };
        self.node.forward(&match known.consumers.get(&asset.consumer) {
            Some(one) => {
                Change::Consumer(Arc::new(ConsumerAssignment { group, ..one.without_request() }))
            }
            None => {
                let stream =
                    StreamAssignment { group, restore: None, ..known.stream.without_request() };
                Change::StreamUpdate(Arc::new(stream))
            }
        });
    }

    /// Gives a group its quorum back by dropping the peers that an operator has removed.
    fn evict_removed(&self, local: &LocalGroup<'_>) {
        let LocalGroup { assigned, group, .. } = local;
        let was_removed = |peer: &PeerId| match &assigned.desired {
            Some(desired) => desired.removed.contains(&peer.to_string()),
            // Servers before 2.15 only leave the peer out.
            None => local.is_legacy,
        };
        let mut removed = group.peers();
        removed.extend(local.status.changing);
        removed.retain(|peer| was_removed(peer) && !assigned.has(*peer));
        if !removed.is_empty()
            && self.node.is_current()
            && let Ok(evicted) = group.evict(&removed)
            && !evicted.is_empty()
        {
            let (evicted, name) = (names(&evicted).join(" "), &group.name);
            self.ctx
                .hub
                .log
                .info(format_args!("JetStream cluster evicted peers [{evicted}] for group {name}"));
            // A new peer only observes until it has data, which nobody is left to send.
            if local.status.last.1 == 0 && (!assigned.scale_up || assigned.peers.len() == 1) {
                group.set_observer(false);
            }
            group.campaign();
        }
    }
}
