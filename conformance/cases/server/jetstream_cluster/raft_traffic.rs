//! Reading and writing the logs of Raft groups through the system account, and holding up their members.

use super::cluster::{Cluster, ELECTION, name};
use super::js::Js;
use super::replicas::log_dir;
use crate::kit::{PATIENCE, eventually};
use async_nats::Subscriber;
use futures_util::{FutureExt, StreamExt};
use nats_server::jetstream::plan::table::Change;
use nats_server::jetstream::stream::replica::Message;
use nats_server::raft::wire::{AppendEntry, Batch, EntryKind, Header, PeerId};
use rustix::process::Signal;
use serde_json::Value;
use std::collections::BTreeMap;

pub(crate) const META: &str = "_meta_";

// The first byte of an entry of the meta log.
pub(crate) const ASSIGN_STREAM: u8 = 0;
pub(crate) const ASSIGN_CONSUMER: u8 = 1;
pub(crate) const REMOVE_CONSUMER: u8 = 3;
pub(crate) const REASSIGN_STREAM: u8 = 11;

/// What the leaders of a group have sent to their followers.
pub(crate) struct LogTap {
    sub: Subscriber,
    seen: BTreeMap<u64, AppendEntry>,
}

impl LogTap {
    /// Listens on the server of `sys`, which must be a member of the group.
    pub(crate) async fn on(sys: &Js, group: &str) -> Self {
        let sub = sys.subscribe(&format!("$NRG.AE.{group}")).await;
        // The answer shows that the server has the subscription.
        sys.client.request("$SYS.REQ.SERVER.PING.IDZ", "".into()).await.unwrap();
        Self { sub, seen: BTreeMap::new() }
    }

    /// The index, kind and data of the entries so far.
    pub(crate) fn entries(&mut self) -> Vec<(u64, EntryKind, Vec<u8>)> {
        while let Some(Some(sent)) = tokio::task::unconstrained(self.sub.next()).now_or_never() {
            let sent = AppendEntry::decode(sent.payload).expect("an append entry");
            if !sent.is_empty() {
                self.seen.insert(sent.index(), sent);
            }
        }
        let all = self.seen.iter().flat_map(|(index, sent)| {
            sent.entries().map(move |entry| (*index, entry.kind, entry.data.to_vec()))
        });
        all.collect()
    }

    /// The latest assignment of a stream, or of a consumer if `asset` is `<stream>.<consumer>`, without
    /// the request that led to it.
    pub(crate) async fn assignment(&mut self, asset: &str) -> Value {
        let of_asset = |data: &[u8]| match Change::decode(data).ok()? {
            Change::Stream(one) | Change::StreamUpdate(one) if one.config.name == asset => {
                serde_json::to_value(one.without_request()).ok()
            }
            Change::Consumer(one) if format!("{}.{}", one.stream, one.name) == asset => {
                serde_json::to_value(one.without_request()).ok()
            }
            _ => None,
        };
        let mut found = None;
        eventually(PATIENCE, async || {
            let mut normal =
                self.entries().into_iter().rev().filter(|one| one.1 == EntryKind::Normal);
            found = normal.find_map(|(.., data)| of_asset(&data));
            found.is_some()
        })
        .await;
        found.unwrap()
    }
}

/// What a server says of a group: the meta group, or one of the global account.
pub(crate) async fn member(cluster: &Cluster, at: usize, group: &str) -> Value {
    let account = if group == META { "$SYS" } else { "$G" };
    cluster.server(at).json(&format!("/raftz?acc={account}")).await[account][group].take()
}

/// The last index of a member's log.
pub(crate) async fn last_index(cluster: &Cluster, at: usize, group: &str) -> u64 {
    member(cluster, at, group).await["pindex"].as_u64().expect("a member of the group")
}

/// Forwards a proposal to a group's leader, and waits until it is in that server's log.
pub(crate) async fn forward(cluster: &Cluster, leader: usize, group: &str, entry: Vec<u8>) {
    let (sys, before) = (cluster.sys(leader).await, last_index(cluster, leader, group).await);
    sys.client.publish(format!("$NRG.P.{group}"), entry.into()).await.unwrap();
    // An entry may end the member.
    eventually(PATIENCE, async || member(cluster, leader, group).await["pindex"] != before).await;
}

/// Proposes an assignment, and waits until the running servers have applied it.
pub(crate) async fn assign(cluster: &Cluster, op: u8, assignment: &Value) {
    let leader = cluster.leader().await;
    forward(cluster, leader, META, [&[op], assignment.to_string().as_bytes()].concat()).await;
    let index = last_index(cluster, leader, META).await;
    for at in cluster.running() {
        let applied = async || member(cluster, at, META).await["applied"].as_u64();
        eventually(ELECTION, async || applied().await >= Some(index)).await;
    }
}

/// Sends the followers one more entry in the name of a leader that is gone. They store it, and nobody
/// commits it.
pub(crate) async fn last_words(
    cluster: &Cluster,
    (leader, follower): (usize, usize),
    group: &str,
    entry: Batch,
) {
    let (sys, state) = (cluster.sys(follower).await, member(cluster, follower, group).await);
    let [term, commit, prev_term, prev_index] =
        ["term", "committed", "pterm", "pindex"].map(|field| state[field].as_u64().unwrap());
    let leader = Some(PeerId::of_server(&name(leader)));
    let sent = entry.seal(Header { leader, term, commit, prev_term, prev_index, leader_term: 0 });
    let subject = format!("$NRG.AE.{group}");
    sys.client.publish_with_reply(subject, "$NRG.R.gone", sent.bytes().clone()).await.unwrap();
    eventually(PATIENCE, async || last_index(cluster, follower, group).await > prev_index).await;
}

/// The entry of a stream's log for a message.
pub(crate) fn message_entry(message: Message<'_>) -> Vec<u8> {
    let mut entry = vec![nats_server::jetstream::stream::replica::entries::MESSAGE];
    message.encode(&mut entry);
    entry
}

/// The index and the state of a group's newest snapshot on a server's disk.
pub(crate) fn newest_snapshot(cluster: &Cluster, at: usize, group: &str) -> Option<(u64, Vec<u8>)> {
    let files = std::fs::read_dir(log_dir(cluster, at, group).join("snapshots")).ok()?;
    let snapshots = files.flatten().filter_map(|file| {
        let name = file.file_name().into_string().ok()?;
        let index: u64 = name.strip_prefix("snap.")?.split_once('.')?.1.parse().ok()?;
        let bytes = std::fs::read(file.path()).ok()?;
        // Term, index and members come before the state, and a hash comes after it.
        let members = u32::from_le_bytes(bytes.get(16..20)?.try_into().ok()?) as usize;
        Some((index, bytes.get(20 + members..bytes.len() - 8)?.to_vec()))
    });
    snapshots.max()
}

/// What a server itself has of a consumer; null if it has nothing.
pub(crate) async fn consumer_copy(cluster: &Cluster, at: usize, stream: &str, name: &str) -> Value {
    let copy = cluster.copy(at, stream).await;
    let mut consumers = copy["consumer_detail"].as_array().into_iter().flatten();
    consumers.find(|one| one["name"] == name).cloned().unwrap_or_default()
}

/// Waits until a consumer has this ack floor on all running servers.
#[track_caller]
pub(crate) fn floors_reach(
    cluster: &Cluster,
    (stream, name): (&str, &str),
    floor: u64,
) -> impl Future<Output = ()> {
    eventually(ELECTION, async move || {
        for at in cluster.running() {
            if consumer_copy(cluster, at, stream, name).await["ack_floor"]["stream_seq"] != floor {
                return false;
            }
        }
        true
    })
}

/// Stops the processes of these servers. Their connections stay open.
pub(crate) async fn freeze(cluster: &Cluster, servers: &[usize]) {
    for &at in servers {
        cluster.server(at).signal(Signal::STOP);
    }
    for &at in servers {
        let stat = format!("/proc/{}/stat", cluster.server(at).pid());
        let is_stopped = || std::fs::read_to_string(&stat).map_or(true, |s| s.contains(") T "));
        eventually(PATIENCE, async || is_stopped()).await;
    }
}

/// Lets frozen servers go on.
pub(crate) fn thaw(cluster: &Cluster, servers: &[usize]) {
    for &at in servers {
        cluster.server(at).signal(Signal::CONT);
    }
}

/// Letters that no compression shortens much.
pub(crate) fn noise(len: usize) -> String {
    let mut rng = nats_server::base::Rng::from_seed(len as u64);
    (0..len).map(|_| char::from(b'0' + rng.below(40) as u8)).collect()
}
