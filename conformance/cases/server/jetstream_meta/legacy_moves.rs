//! Moves that a server before 2.15 has begun: it appends the target to the peers, and records nothing else.

use super::assets::{placed, refusal, settled, tags};
use super::sites::supercluster;
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION};
use crate::cases::server::jetstream_cluster::js::{Js, stream, with};
use crate::cases::server::jetstream_cluster::meddling::{Entries, peer, servers_in};
use crate::cases::server::jetstream_cluster::raft_traffic::{
    LogTap, META, REASSIGN_STREAM, forward, freeze, last_index, member, thaw,
};
use crate::kit::eventually;
use serde_json::{Value, json};
use std::ops::Range;

crate::cases! {
    "server/jetstream_super_cluster_test.go",
    cluster is_taken_over_and_ends => ["TestJetStreamSuperClusterLegacyMoveCompletes", "TestJetStreamSuperClusterLegacyMoveInitializesDesiredState"],
    cluster is_cancelled => ["TestJetStreamSuperClusterLegacyMoveCancel"],
    cluster is_cancelled_without_a_leader => ["TestJetStreamSuperClusterLegacyMoveCancelWithoutReconcile"],
    cluster excludes_other_changes_of_the_peers => ["TestJetStreamSuperClusterLegacyMoveRejectsMoveAndScale"],
    cluster a_report_alone_is_no_move => ["TestJetStreamSuperClusterReconcileWithoutMoveRecordsNoOrigin"],
}

const CANCEL: &str = "ACCOUNT.STREAM.CANCEL_MOVE.$G.S";

/// Clusters A and B with stream `S` of 100 messages in A, clients of the meta leader, and its log.
struct Scene {
    servers: Cluster,
    js: Js,
    sys: Js,
    log: LogTap,
    origin: Vec<usize>,
}

impl Scene {
    async fn new(cx: &Cx, size_of_a: usize, replicas: u8, tag: &str) -> Self {
        let servers = supercluster(cx, &[(size_of_a, ""), (3, "")]).await;
        let (js, sys) = (servers.js(0).await, servers.sys(0).await);
        let mut log = LogTap::on(&sys, META).await;
        assert_eq!(placed(&js, "S", replicas, tags(&[tag])).await, "A");
        js.publish_many("S", 100).await;
        let origin = servers_in(&log.assignment("S").await["group"]["peers"]);
        assert_eq!(origin.len(), usize::from(replicas));
        Self { servers, js, sys, log, origin }
    }

    /// The only replica is down, so nobody asks the meta leader to take the move over.
    async fn stalled(cx: &Cx) -> Self {
        let mut scene = Self::new(cx, 3, 1, "S-1").await;
        scene.js.consumer("S", "C", json!({})).await;
        scene.servers.stop(1).await;
        scene.begin_move(3..6).await;
        assert!(scene.group().await["desired"].is_null());
        scene
    }

    /// Returns when the meta leader has applied the longer list of peers.
    async fn begin_move(&mut self, target: Range<usize>) {
        let mut moving = self.log.assignment("S").await;
        moving["group"]["peers"].as_array_mut().unwrap().extend(target.map(|at| json!(peer(at))));
        let entry = [&[REASSIGN_STREAM], moving.to_string().as_bytes()].concat();
        forward(&self.servers, 0, META, entry).await;
        let index = last_index(&self.servers, 0, META).await;
        let applied = async || member(&self.servers, 0, META).await["applied"].as_u64();
        eventually(ELECTION, async || applied().await >= Some(index)).await;
    }

    async fn group(&mut self) -> Value {
        self.log.assignment("S").await["group"].take()
    }

    /// Waits for a desired state whose origin is where the stream was created. Returns the group.
    async fn with_origin(&mut self) -> Value {
        eventually(ELECTION, async || self.group().await["desired"].is_object()).await;
        let group = self.group().await;
        self.assert_origin(&group);
        group
    }

    fn assert_origin(&self, group: &Value) {
        let origin = &group["desired"]["origin"];
        assert_eq!(servers_in(&origin["peers"]), self.origin, "{group}");
        assert!(origin["cluster"] == "A" && origin["replicas"] == self.origin.len(), "{group}");
    }

    async fn ends_on(&mut self, peers: &[usize], cluster: &str) {
        eventually(ELECTION, async || {
            let group = self.group().await;
            group["desired"].is_null() && servers_in(&group["peers"]) == peers
        })
        .await;
        assert_eq!(self.group().await["cluster"], cluster);
        let info = settled(&self.js, "S", peers.len(), |at| peers.contains(&at)).await;
        assert!(info["cluster"]["name"] == cluster && info["state"]["messages"] == 100, "{info}");
        assert_eq!(info["config"]["num_replicas"], peers.len());
    }
}

async fn is_taken_over_and_ends(cx: Cx) {
    let mut scene = Scene::new(&cx, 3, 3, "site:A").await;
    scene.js.consumer("S", "C", json!({})).await;
    let mut entries = Entries::of(&scene.sys, META).await;
    scene.begin_move(3..6).await;
    let taken_over =
        entries.assignment(|one| one["stream"].is_object() && one["group"]["desired"].is_object());
    let group = taken_over.await["group"].take();
    assert_eq!(servers_in(&group["desired"]["peers"]), [3, 4, 5]);
    assert_eq!(group["desired"]["cluster"], "B");
    scene.assert_origin(&group);
    scene.ends_on(&[3, 4, 5], "B").await;
    assert_eq!(settled(&scene.js, "S.C", 3, |at| at >= 3).await["cluster"]["name"], "B");
}

async fn is_cancelled(cx: Cx) {
    // Four servers are a majority without the target, which is held up so that the move cannot end first.
    let mut scene = Scene::new(&cx, 4, 3, "site:A").await;
    freeze(&scene.servers, &[4, 5, 6]).await;
    scene.begin_move(4..7).await;
    scene.sys.ask(CANCEL, Value::Null).await;
    thaw(&scene.servers, &[4, 5, 6]);
    scene.ends_on(&scene.origin.clone(), "A").await;
}

async fn is_cancelled_without_a_leader(cx: Cx) {
    let mut scene = Scene::stalled(&cx).await;
    scene.sys.ask(CANCEL, Value::Null).await;
    assert_eq!(servers_in(&scene.with_origin().await["desired"]["peers"]), [1]);
    super::sites::launch(&mut scene.servers, 1..2).await;
    scene.ends_on(&[1], "A").await;
}

async fn excludes_other_changes_of_the_peers(cx: Cx) {
    let mut scene = Scene::stalled(&cx).await;
    let before = scene.log.assignment("S").await;
    for (replicas, tag) in [(3, "S-1"), (1, "site:B")] {
        let why = refusal(&scene.js, "UPDATE", "S", replicas, tags(&[tag])).await;
        assert_eq!(why, "stream move already in progress");
    }
    assert_eq!(scene.log.assignment("S").await, before);

    // Another retention leaves the peers alone. Only the stream's server would answer.
    let config = stream("S", 1, with(tags(&["S-1"]), json!({"retention": "interest"})));
    let answer = scene.js.soon("STREAM.UPDATE.S", config).await;
    if cx.on_upstream() {
        // The oracle is newer than upstream's test, and refuses this, too.
        return assert_eq!(answer.unwrap()["error"]["err_code"], 10124);
    }
    assert_eq!(answer, None);
    assert_eq!(servers_in(&scene.with_origin().await["peers"]), [1, 3, 4, 5]);
    assert_eq!(scene.log.assignment("S").await["stream"]["retention"], "interest");
}

async fn a_report_alone_is_no_move(cx: Cx) {
    let mut scene = Scene::new(&cx, 3, 3, "site:A").await;
    // No leader of the stream reaches this term, so none can end the desired state.
    let report = json!({"account": "$G", "stream": "S", "term": u64::MAX}).to_string();
    scene.sys.client.publish("$SYS.JSC.STREAM.ASSIGNMENT.RECONCILE", report.into()).await.unwrap();
    eventually(ELECTION, async || scene.group().await["desired"].is_object()).await;
    let group = scene.group().await;
    assert!(group["desired"]["origin"].is_null() && group["cluster"] == "A", "{group}");
    for peers in [&group["peers"], &group["desired"]["peers"]] {
        assert_eq!(servers_in(peers), scene.origin);
    }
    assert_eq!(scene.sys.try_ask(CANCEL, Value::Null).await["error"]["err_code"], 10129);
}
