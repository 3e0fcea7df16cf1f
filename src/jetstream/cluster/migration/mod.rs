//! Drives the groups that this server leads towards their desired state. One task serves all of
//! them, and sleeps while no group changes.

mod progress;
mod step;

pub use step::Status;

use super::assignment::{Assigned, RaftGroup, consumer_replicas};
use super::desired::{Report, among, same, without};
use super::table::Table;
use super::{CONSUMER_RECONCILE, Cluster, STREAM_RECONCILE};
use crate::base::Mono;
use crate::base::json::{self, is_zero};
use crate::base::lock::{Mutex, Rank};
use crate::jetstream::group::{self, Group};
use crate::raft::wire::PeerId;
use progress::Progress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use step::{Step, View};
use tokio::sync::Notify;

/// Time between two steps.
const ROUND: Duration = Duration::from_millis(25);
/// The retry interval for reports and progress requests.
const REPEAT: Duration = Duration::from_millis(200);

/// A stream, or one of its consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Asset {
    pub account: String,
    pub stream: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub consumer: String,
}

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
    /// By the name of the group.
    statuses: Mutex<BTreeMap<String, Status>>,
}

impl Default for Migrations {
    fn default() -> Self {
        Self {
            reassigned: Mutex::new(Rank::Leaf, Vec::new()),
            wake: Notify::new(),
            statuses: Mutex::new(Rank::Leaf, BTreeMap::new()),
        }
    }
}

impl Migrations {
    /// Watches a group until it matches its assignment. `consumer` is empty for a stream.
    pub fn watch(&self, account: &str, stream: &str, consumer: &str) {
        let [account, stream, consumer] = [account, stream, consumer].map(str::to_owned);
        self.reassigned.lock().push(Asset { account, stream, consumer });
        self.wake.notify_one();
    }

    /// What this server is doing as the leader of a group.
    pub fn status(&self, group: &str) -> Option<Status> {
        self.statuses.lock().get(group).cloned()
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
}

/// A group of this server at one moment.
struct Watched<'a> {
    asset: &'a Asset,
    known: &'a Assigned,
    assigned: &'a RaftGroup,
    replicas: usize,
    group: Arc<Group>,
    status: group::Status,
    last_seq: u64,
}

fn names(peers: &[PeerId]) -> Vec<String> {
    peers.iter().map(PeerId::to_string).collect()
}

impl Cluster {
    /// Runs migrations, forever.
    pub(super) async fn run_migrations(self: Arc<Self>) {
        let mut running = BTreeMap::new();
        loop {
            match running.is_empty() {
                true => self.migrations.wake.notified().await,
                false => self.ctx.hub.env.clock().sleep(ROUND).await,
            }
            let cluster = self.clone();
            running =
                self.ctx.tasks.blocking(move || cluster.round(running)).await.unwrap_or_default();
        }
    }

    /// Takes one step in each migration, and returns those that go on. Blocks.
    fn round(&self, mut running: BTreeMap<Asset, Migration>) -> BTreeMap<Asset, Migration> {
        for asset in self.migrations.reassigned.lock().drain(..) {
            running.entry(asset).or_default();
        }
        let (mut progress, mut statuses) = (Progress::default(), BTreeMap::new());
        running.retain(|asset, migration| {
            let table = self.table();
            let Some(watched) = self.unsettled(&table, asset) else { return false };
            if watched.status.is_leader {
                let name = |peer: &str| {
                    self.peers
                        .find(peer)
                        .map_or_else(|| format!("with id {peer}"), |peer| peer.name)
                };
                let (step, status) = self.view(&watched, migration, &mut progress).next(&name);
                self.take_step(&watched, migration, step);
                statuses.insert(watched.assigned.name.clone(), status);
            } else if watched.status.leader.is_none() {
                self.evict_removed(&watched);
            }
            true
        });
        *self.migrations.statuses.lock() = statuses;
        running
    }

    /// An asset's group, if it runs here and has not reached its assigned state.
    fn unsettled<'a>(&self, table: &'a Table, asset: &'a Asset) -> Option<Watched<'a>> {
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
        (differs && group.name == assigned.name && assigned.has(self.id)).then(|| {
            let (status, last_seq) = (group.status(), stream.state().last_seq);
            Watched { asset, known, assigned, replicas, group, status, last_seq }
        })
    }

    /// Gathers what the next step depends on. Blocks.
    fn view<'a>(
        &self,
        watched: &Watched<'a>,
        migration: &mut Migration,
        progress: &mut Progress,
    ) -> View<'a> {
        let &Watched { asset, known, assigned, replicas, ref group, ref status, .. } = watched;
        let mut live = names(&group.answering(&assigned.ids()));
        live.retain(|peer| !self.peers.all_offline([peer]));
        let current = self.caught_up(watched, &live, migration, progress);
        let mut members = status.peers.clone();
        members.sort_by_cached_key(|peer| {
            let name = peer.id.to_string();
            (peer.id != self.id, !live.contains(&name), !current.contains(&name), peer.lag)
        });
        let (is_stream, target) = (asset.consumer.is_empty(), assigned.target().0);
        let mut consumers = known.consumers.values().take_while(|_| is_stream);
        let blocking = consumers.find(|one| !without(&one.group.peers, target).is_empty());
        View {
            leader: self.id.to_string(),
            term: status.term,
            assigned,
            replicas,
            members: members.iter().map(|peer| peer.id.to_string()).collect(),
            is_changing: status.changing.is_some(),
            live,
            current,
            hosts: if is_stream { target } else { &known.stream.group.peers },
            blocked_by: blocking.map(|one| &*one.name),
        }
    }

    /// The `live` members that have both the log and the stream's messages. Blocks.
    fn caught_up(
        &self,
        watched: &Watched<'_>,
        live: &[String],
        migration: &mut Migration,
        progress: &mut Progress,
    ) -> Vec<String> {
        let Watched { asset, known, status, .. } = watched;
        let of = (status.term, status.peers.iter().map(|peer| peer.id).collect());
        if migration.of != of {
            let (goal, stored) = ((status.last.1, watched.last_seq), vec![self.id.to_string()]);
            *migration = Migration { of, goal, stored, ..Migration::default() };
        }
        let logged =
            status.peers.iter().filter(|peer| peer.id == self.id || peer.index >= migration.goal.0);
        let logged: Vec<_> =
            logged.map(|peer| peer.id.to_string()).filter(|peer| live.contains(peer)).collect();
        if !asset.consumer.is_empty() {
            return match &known.stream.group.desired {
                Some(desired) if !desired.members.is_empty() => among(&logged, &desired.members),
                _ => logged,
            };
        }
        if migration.asked.is_none_or(|at| status.now.since(at) >= REPEAT) {
            for peer in without(&logged, &migration.stored) {
                match progress.last_seq(self, &peer, asset) >= Some(migration.goal.1) {
                    true => migration.stored.push(peer),
                    false => migration.asked = Some(status.now),
                }
            }
        }
        among(&logged, &migration.stored)
    }

    /// A step that the group refuses now is decided again in the next round.
    fn take_step(&self, watched: &Watched<'_>, migration: &mut Migration, step: Step) {
        let Watched { asset, group, status, .. } = watched;
        let id = |peer: String| PeerId::decode(peer.as_bytes());
        match step {
            Step::Wait => {}
            Step::Add(peer) => _ = id(peer).map(|peer| group.add_peer(peer)),
            Step::Remove(peer) => _ = id(peer).map(|peer| group.remove_peer(peer)),
            Step::HandOver(peer) => _ = group.step_down(peer.and_then(id)),
            Step::Report(report) => {
                let is_repeated =
                    |(last, at): &(Report, Mono)| *last == report && status.now.since(*at) < REPEAT;
                if migration.reported.as_ref().is_some_and(is_repeated) {
                    return;
                }
                // A single peer gives up its log, so its store has to be durable first.
                if report.matches
                    && report.meta_peers.len() == 1
                    && let Err(e) = group.save_owner()
                {
                    self.ctx.hub.log.warn(format_args!("RAFT [{}] Error syncing: {e}", group.name));
                } else {
                    let to = if asset.consumer.is_empty() {
                        STREAM_RECONCILE
                    } else {
                        CONSUMER_RECONCILE
                    };
                    self.send(to, b"", &json::compact(&Message { asset, report: &report }));
                }
                migration.reported = Some((report, status.now));
            }
        }
    }

    /// Gives a group its quorum back by dropping the peers that an operator has removed.
    fn evict_removed(&self, watched: &Watched<'_>) {
        let Watched { assigned, group, .. } = watched;
        let Some(desired) = assigned.desired.as_ref().filter(|_| self.is_current()) else { return };
        let mut removed = group.peers();
        removed.extend(watched.status.changing);
        removed.retain(|peer| desired.removed.contains(&peer.to_string()) && !assigned.has(*peer));
        if !removed.is_empty()
            && let Ok(evicted) = group.evict(&removed)
            && !evicted.is_empty()
        {
            let (evicted, name) = (names(&evicted).join(" "), &group.name);
            self.ctx
                .hub
                .log
                .info(format_args!("JetStream cluster evicted peers [{evicted}] for group {name}"));
            group.campaign();
        }
    }
}
