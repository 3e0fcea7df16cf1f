//! Looks at the single replicas of streams and consumers.

use super::cluster::{Cluster, ELECTION, name};
use super::js::{Js, named};
use super::log_folders::groups_dir;
use crate::kit::eventually;
use data_encoding::BASE64;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use std::path::PathBuf;

/// A message as a replica has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredCopy {
    pub(crate) seq: u64,
    pub(crate) subject: String,
    pub(crate) headers: String,
    pub(crate) payload: String,
}

/// Makes a server the leader of a stream, or of a consumer if `asset` is `<stream>.<consumer>`.
/// Returns that server's info.
pub(crate) async fn hand_lead(js: &Js, asset: &str, to: usize) -> Value {
    let kind = if asset.contains('.') { "CONSUMER" } else { "STREAM" };
    let mut info = Value::Null;
    eventually(ELECTION, async || {
        info = js.poll(&format!("{kind}.INFO.{asset}"), Value::Null).await.unwrap_or_default();
        let leads = info["cluster"]["leader"] == named(to);
        let mut peers = info["cluster"]["replicas"].as_array().into_iter().flatten();
        if !leads && peers.any(|peer| peer["name"] == named(to) && peer["current"] == true) {
            let request = json!({"placement": {"preferred": name(to)}});
            js.poll(&format!("{kind}.LEADER.STEPDOWN.{asset}"), request).await;
            // Nobody answers during the election, and waiting for an answer takes longer than it does.
            tokio::time::sleep(std::time::Duration::from_millis(150)).await;
        }
        leads
    })
    .await;
    info
}

/// A message of the leader.
pub(crate) async fn stored_copy(js: &Js, stream: &str, seq: u64) -> Option<StoredCopy> {
    const TEMPORARILY_UNAVAILABLE: u64 = 10008;
    let mut answer = Value::Null;
    // A follower that has not heard of a new leader yet may answer first. That is no missing message.
    eventually(ELECTION, async || {
        answer = js.try_ask(&format!("STREAM.MSG.GET.{stream}"), json!({"seq": seq})).await;
        answer["error"]["err_code"] != TEMPORARILY_UNAVAILABLE
    })
    .await;
    let field = |name: &str| answer["message"][name].as_str();
    let text = |name| {
        let bytes = BASE64.decode(field(name).unwrap_or_default().as_bytes()).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    };
    let subject = field("subject")?.to_owned();
    Some(StoredCopy { seq, subject, headers: text("hdrs"), payload: text("data") })
}

/// All messages of one replica, which has to lead for that.
pub(crate) async fn read_replica(js: &Js, name: &str, at: usize) -> Vec<StoredCopy> {
    let [_, first, last] = extent(&hand_lead(js, name, at).await["state"]);
    let gets = stream::iter(first.max(1)..=last).map(|seq| stored_copy(js, name, seq));
    gets.buffered(64).collect::<Vec<_>>().await.into_iter().flatten().collect()
}

/// The number of messages in a stream's state, and its first and last sequence.
pub(crate) fn extent(state: &Value) -> [u64; 3] {
    ["messages", "first_seq", "last_seq"].map(|field| state[field].as_u64().unwrap_or(u64::MAX))
}

/// Waits until the replicas on all running servers have this [`extent`].
#[track_caller]
pub(crate) fn replicas_hold(
    cluster: &Cluster,
    name: &str,
    wanted: [u64; 3],
) -> impl Future<Output = ()> {
    eventually(ELECTION, async move || {
        for at in cluster.running() {
            if extent(&cluster.copy(at, name).await["state"]) != wanted {
                return false;
            }
        }
        true
    })
}

/// The name of the Raft group in the info of a stream or consumer.
pub(crate) fn raft_group(info: &Value) -> String {
    info["cluster"]["raft_group"].as_str().expect("a Raft group").to_owned()
}

/// What a server says of a Raft group.
pub(crate) async fn raft_state(cluster: &Cluster, at: usize, group: &str) -> Value {
    cluster.server(at).json("/raftz?acc=$G").await["$G"][group].take()
}

/// The folder of a group's log on a server; see [`groups_dir`].
pub(crate) fn log_dir(cluster: &Cluster, at: usize, group: &str) -> PathBuf {
    groups_dir(cluster, at, "$SYS").join(group)
}

/// The folder of a stream's messages on a server.
pub(crate) fn messages_dir(cluster: &Cluster, at: usize, stream: &str) -> PathBuf {
    cluster.store(at).join("$G/streams").join(stream).join("msgs")
}

/// Stops the running servers, which then write snapshots, and starts all. A server that was down before
/// cannot get what it lacks from the logs any more. Returns a new client.
pub(crate) async fn restart_with_snapshots(cluster: &mut Cluster) -> Js {
    cluster.stop_all().await;
    cluster.start_all().await;
    cluster.ready().await;
    cluster.js(0).await
}

/// Creates a stream of three replicas whose leader is server 0. Returns its info.
pub(crate) async fn stream_led_by_first(js: &Js, name: &str, config: Value) -> Value {
    js.stream(name, 3, config).await;
    hand_lead(js, name, 0).await
}

/// Creates a consumer `C` whose leader is server 0. Returns its info.
pub(crate) async fn consumer_led_by_first(js: &Js, stream: &str, config: Value) -> Value {
    js.consumer(stream, "C", config).await;
    hand_lead(js, &format!("{stream}.C"), 0).await
}
