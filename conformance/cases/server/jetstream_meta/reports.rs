//! What servers of a cluster report about their requests, streams and consumers while those change.

use super::assets::{ask_at, group_of, insist, placed, settled, tags, update};
use super::sites::{ACCOUNTS, lead_meta};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{
    Cluster, ELECTION, cluster, cluster_with, name,
};
use crate::cases::server::jetstream_cluster::js::{Js, next, next_json, stream, take};
use crate::cases::server::jetstream_cluster::replicas::{
    extent, hand_lead, replicas_hold, stream_led_by_first,
};
use crate::kit::{PATIENCE, eventually, never};
use async_nats::HeaderMap;
use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster varz_while_streams_start => ["TestJetStreamClusterDeadlockOnVarz"],
    cluster waiting_requests => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterPendingRequestsInJsz"],
    cluster default_queue_limits => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterAPILimitDefault"],
    cluster advisories_follow_interest => ["server/jetstream_cluster_4_test.go::TestJetStreamClusterOnlyPublishAdvisoriesWhenInterest"],
    cluster last_activity_of_consumers => ["TestJetStreamClusterConsumerLastActiveReporting"],
    cluster origins_never_heard_from => ["TestJetStreamClusterMirrorOrSourceNotActiveReporting"],
    cluster the_lag_warning => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamLagWarning"],
    cluster state_after_scaling_and_replay => ["TestJetStreamClusterReplicasChangeStreamInfo"],
    cluster info_through_a_server_that_lags => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterConsumerInfoAfterCreate"],
    cluster info_while_a_stream_starts => ["server/jetstream_cluster_3_test.go::TestJetStreamClusterNoPanicOnStreamInfoWhenNoLeaderYet", "server/jetstream_cluster_3_test.go::TestJetStreamClusterNoTimeoutOnStreamInfoOnPreferredLeader"],
    cluster too_few_servers_are_no_migration => ["server/jetstream_cluster_1_test.go::TestJetStreamClusterUnderReplicatedNotMigrating"],
}

const TAGGED: &str = "server_tags: ['{name}']";

/// Sends a request so many times, and does not wait for the answers.
async fn burst(
    js: &Js,
    subject: &'static str,
    reply: &'static str,
    body: &'static str,
    count: usize,
) {
    for _ in 0..count {
        js.client.publish_with_reply(subject, reply, body.into()).await.unwrap();
    }
    js.client.flush().await.unwrap();
}

async fn varz_while_streams_start(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "first", 3, json!({})).await;
    let creations = join_all((0..10).map(|n| js.stream(&format!("S{n}"), 3, json!({}))));
    let watch = async |at: usize| {
        eventually(ELECTION, async || {
            let jetstream = servers.server(at).varz().await["jetstream"].take();
            assert_eq!(jetstream["meta"]["cluster_size"], 3);
            // The meta group counts, too.
            jetstream["stats"]["ha_assets"] == 12
        })
        .await;
    };
    tokio::join!(creations, watch(0), watch(1), watch(2));
}

async fn waiting_requests(cx: Cx) {
    let servers = cluster_with(&cx, 2, "", TAGGED).await;
    let (js, sys) = (servers.js(1).await, servers.sys(1).await);
    placed(&js, "S", 1, json!({"subjects": ["s.*"], "placement": {"tags": ["S-0"]}})).await;
    js.publish("s.first", "").await;
    for n in 1..3000 {
        js.client.publish(format!("s.{n}"), "".into()).await.unwrap();
    }
    js.holds("S", 3000).await;
    let id = servers.server(0).varz().await["server_id"].as_str().unwrap().to_owned();
    let by_http = async || servers.meta(0).await;
    let by_request = async || {
        let statsz = ask_at(&sys, &format!("$SYS.REQ.SERVER.{id}.STATSZ"), Value::Null).await;
        statsz["statsz"]["jetstream"]["meta"].clone()
    };
    let _answers = js.subscribe("answers").await;
    for over_http in [true, false] {
        let meta = async || if over_http { by_http().await } else { by_request().await };
        eventually(ELECTION, async || {
            // Each answer lists all subjects, which takes far longer than the request.
            burst(&js, "$JS.API.STREAM.INFO.S", "answers", r#"{"subjects_filter":">"}"#, 30).await;
            let meta = meta().await;
            let [all, changes, infos] = ["pending", "pending_requests", "pending_infos"]
                .map(|field| meta[field].as_u64().unwrap());
            assert_eq!(all, changes + infos, "{meta}");
            infos > 0
        })
        .await;
        eventually(ELECTION, async || meta().await["pending"] == 0).await;
    }
}

async fn default_queue_limits(cx: Cx) {
    let servers = cluster(&cx, 2).await;
    for at in 0..2 {
        let server = servers.server(at);
        let config = std::fs::read_to_string(server.config_path()).unwrap();
        for key in ["request", "info"] {
            // The limits cannot be reloaded, and the refusal names the one in force.
            let limit = format!("jetstream {{ {key}_queue_limit: 8,");
            let line = server.reload_refused(&config.replace("jetstream {", &limit)).await;
            assert!(line.ends_with("QueueLimit: old=10000, new=8"), "{key}: {line}");
        }
    }
    let js = servers.js(servers.follower().await).await;
    let mut answers = js.subscribe("answers").await;
    burst(&js, "$JS.API.STREAM.NAMES", "answers", "", 9_900).await;
    take(&mut answers, 9_900).await;
}

async fn advisories_follow_interest(cx: Cx) {
    let mut servers = Cluster::planned(&cx, 2, "", &format!("{ACCOUNTS}\n{TAGGED}"));
    // The account has a route of its own, which counts its messages.
    (0..2).for_each(|at| servers.configure(at, "name: C,", "name: C, accounts: [A],"));
    servers.start_all().await;
    servers.ready().await;
    let (near, far) = (servers.js(0).await, servers.js(1).await);
    placed(&near, "S", 1, tags(&["S-0"])).await;
    near.consumer("S", "c", json!({})).await;
    near.publish_many("S", 2).await;
    let messages = near.fetch("S", "c", 2).await;
    let route = async || {
        let routez = servers.server(0).json("/routez?subs=true").await;
        let mut routes = routez["routes"].as_array().unwrap().iter();
        routes.find(|route| route["account"] == "A").cloned().unwrap_or_default()
    };
    let subject = "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.S.c";
    let mut local = near.subscribe(subject).await;
    eventually(PATIENCE, async || !route().await.is_null()).await;
    let sent = route().await["out_msgs"].as_u64().unwrap();
    near.answer(&messages[0], "+TERM").await;
    assert_eq!(next_json(&mut local).await["stream_seq"], 1);
    local.unsubscribe().await.unwrap();

    let mut remote = far.subscribe(subject).await;
    eventually(PATIENCE, async || route().await.to_string().contains(subject)).await;
    near.answer(&messages[1], "+TERM").await;
    assert_eq!(next_json(&mut remote).await["stream_seq"], 2);
    assert_eq!(route().await["out_msgs"], sent + 1);
}

async fn last_activity_of_consumers(cx: Cx) {
    let servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    placed(&js, "S", 2, json!({})).await;
    let times = |info: &Value| {
        ["delivered", "ack_floor"].map(|field| {
            info[field]["last_active"].as_str().map(|time| time.parse::<Timestamp>().unwrap())
        })
    };
    let of = async |name: &str| times(&js.consumer_info("S", name).await);
    // Stored times are whole seconds.
    let slack = SignedDuration::from_secs(1);
    let is_since = |time: Option<Timestamp>, start: Timestamp| {
        time.is_some_and(|time| (start - slack..=Timestamp::now() + slack).contains(&time))
    };
    let mut pushed = js.subscribe("out").await;
    js.consumer("S", "push", json!({"deliver_subject": "out"})).await;
    js.consumer("S", "pull", json!({})).await;
    assert_eq!(of("push").await, [None, None]);
    let start = Timestamp::now();
    js.publish("S", "").await;
    for name in ["push", "pull"] {
        let message = if name == "push" {
            next(&mut pushed).await
        } else {
            assert_eq!(of(name).await, [None, None]);
            js.fetch("S", name, 1).await.remove(0)
        };
        let [delivered, acked] = of(name).await;
        assert!(is_since(delivered, start) && acked.is_none(), "{delivered:?}, {acked:?}");
        let before_ack = Timestamp::now();
        js.ack(&message).await;
        eventually(PATIENCE, async || is_since(of(name).await[1], before_ack)).await;
    }
    // The other replica has noted the same times.
    let before = of("pull").await;
    let other = 1 - js.consumer_leader("S", "pull").await;
    let end = Timestamp::now();
    let after = times(&hand_lead(&js, "S.pull", other).await);
    for (before, after) in before.into_iter().zip(after) {
        let range = before.unwrap() - slack..=end + slack;
        assert!(after.is_some_and(|after| range.contains(&after)), "{before:?}, {after:?}");
    }
}

async fn origins_never_heard_from(cx: Cx) {
    let servers = cluster(&cx, 2).await;
    let js = servers.js(0).await;
    placed(&js, "O", 2, json!({})).await;
    let start = std::time::Instant::now();
    let is_recent = |link: &Value| {
        link["active"]
            .as_i64()
            .is_some_and(|ago| (0..start.elapsed().as_nanos() as i64).contains(&ago))
    };
    let created = js.stream("M", 1, json!({"mirror": {"name": "O"}})).await;
    assert!(created["mirror"]["active"] == -1 || is_recent(&created["mirror"]), "{created}");
    // Nobody answers under this prefix.
    let absent = json!({"name": "X", "external": {"api": "nowhere.API"}});
    js.stream("N", 2, json!({"mirror": absent})).await;
    js.stream("S", 2, json!({"sources": [{"name": "O"}, absent]})).await;
    js.publish("O", "").await;
    assert!(is_recent(&js.holds("M", 1).await["mirror"]));
    assert_eq!(js.info("N").await["mirror"]["active"], -1);
    let info = js.holds("S", 1).await;
    let sources = info["sources"].as_array().unwrap();
    let source = |name: &str| sources.iter().find(|source| source["name"] == name).unwrap();
    assert!(is_recent(source("O")) && source("X")["active"] == -1, "{info}");
}

async fn the_lag_warning(cx: Cx) {
    const WARNING: &str = "JetStream stream '$G > S' has high message lag";
    let servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "probe", 3, json!({})).await;
    stream_led_by_first(&js, "S", json!({})).await;
    // Duplicates get no sequence, and are no lag.
    let mut headers = HeaderMap::new();
    headers.insert("Nats-Msg-Id", "same");
    js.publish_with("S", &[("Nats-Msg-Id", "same")], "").await;
    let mut acks = js.subscribe("acks").await;
    for _ in 0..11 {
        for _ in 0..1000 {
            let sent =
                js.client.publish_with_reply_and_headers("S", "acks", headers.clone(), "".into());
            sent.await.unwrap();
        }
        take(&mut acks, 1000).await;
    }
    assert_eq!(js.publish("S", "").await, 2);
    assert!(!servers.server(0).log().contains(WARNING));

    // Messages that no follower confirms are.
    (1..3).for_each(|at| servers.server(at).signal(Signal::STOP));
    for _ in 0..11_000 {
        js.client.publish("S", "".into()).await.unwrap();
    }
    servers.server(0).log_line(WARNING).await;
    (1..3).for_each(|at| servers.server(at).signal(Signal::CONT));
    assert!(servers.server(0).log().matches(WARNING).count() < 100, "a warning for each message");
}

async fn state_after_scaling_and_replay(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    let js = servers.js(0).await;
    placed(&js, "S", 3, json!({})).await;
    js.publish_many("S", 10).await;
    for replicas in [1, 3] {
        update(&js, "S", replicas, json!({})).await;
        let info = settled(&js, "S", replicas.into(), |_| true).await;
        assert_eq!(extent(&info["state"]), [10, 1, 10]);
    }
    replicas_hold(&servers, "S", [10, 1, 10]).await;
    // Killed servers write no snapshot, so they replay both changes.
    (0..3).for_each(|at| servers.kill(at));
    servers.start_all().await;
    servers.ready().await;
    let js = servers.js(0).await;
    assert_eq!(extent(&settled(&js, "S", 3, |_| true).await["state"]), [10, 1, 10]);
    replicas_hold(&servers, "S", [10, 1, 10]).await;
}

async fn info_through_a_server_that_lags(cx: Cx) {
    let mut servers = cluster_with(&cx, 3, "", TAGGED).await;
    lead_meta(&servers, 0).await;
    let js = servers.js(2).await;
    placed(&js, "S", 1, tags(&["S-1"])).await;
    let index = async |servers: &Cluster, at: usize| {
        servers.server(at).json("/raftz").await["$SYS"]["_meta_"]["applied"].as_u64().unwrap()
    };
    eventually(PATIENCE, async || index(&servers, 2).await == index(&servers, 0).await).await;
    // The client's server gets no more entries of the meta log. Upstream tells only one of the other
    // servers of a changed import, so it may take several reloads to reach the leader.
    let (open, deaf) = ("name: C,", "name: C, permissions { import { deny: '$NRG.AE._meta_' } },");
    let sys = servers.sys(2).await;
    let id = servers.server(0).varz().await["server_id"].as_str().unwrap().to_owned();
    eventually(ELECTION, async || {
        servers.configure(2, open, deaf);
        servers.reload(2).await;
        // This request follows the change on the same route.
        let subject = format!("$SYS.REQ.SERVER.{id}.ROUTEZ");
        let routez = ask_at(&sys, &subject, json!({"subscriptions": true})).await;
        let hears = routez["data"]["routes"].as_array().unwrap().iter().any(|route| {
            route["remote_name"] == "S-2"
                && route["subscriptions_list"].to_string().contains("AE._meta_")
        });
        servers.configure(2, deaf, open);
        if hears {
            servers.reload(2).await;
        }
        !hears
    })
    .await;
    js.consumer("S", "c", json!({})).await;
    assert_eq!(js.consumer_info("S", "c").await["cluster"]["leader"], "S-1");
    assert!(index(&servers, 2).await < index(&servers, 1).await);

    servers.stop(2).await;
    servers.start(2).await;
    eventually(ELECTION, async || index(&servers, 2).await >= index(&servers, 1).await).await;
    assert_eq!(insist(&js, "CONSUMER.INFO.S.c", Value::Null).await["name"], "c");
}

async fn info_while_a_stream_starts(cx: Cx) {
    let servers = cluster(&cx, 3).await;
    let js = servers.js(servers.follower().await).await;
    placed(&js, "probe", 3, json!({})).await;
    let mut answers = js.subscribe("answers").await;
    for round in 0..8 {
        let name = format!("S{round}");
        let subject = format!("$JS.API.STREAM.INFO.{name}");
        // Some of these arrive before the group has a leader, and may remain unanswered.
        let early = eventually(ELECTION, async || {
            js.client.publish_with_reply(subject.clone(), "answers", "".into()).await.unwrap();
            false
        });
        let created = js.ask(&format!("STREAM.CREATE.{name}"), stream(&name, 3, json!({})));
        tokio::select! { () = early => {}, _ = created => {} }
        assert_eq!(js.info(&name).await["config"]["name"], name);
    }
    answers.drain().await.unwrap();
    while let Some(answer) = futures_util::StreamExt::next(&mut answers).await {
        let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
        let is_absent = answer["error"]["err_code"] == 10059;
        assert!(is_absent || answer["config"]["num_replicas"] == 3, "{answer}");
    }
}

async fn too_few_servers_are_no_migration(cx: Cx) {
    let mut servers = cluster(&cx, 3).await;
    lead_meta(&servers, 0).await;
    let (js, sys) = (servers.js(0).await, servers.sys(0).await);
    placed(&js, "S", 3, json!({})).await;
    js.consumer("S", "c", json!({})).await;
    for asset in ["S", "S.c"] {
        hand_lead(&js, asset, 1).await;
    }
    servers.server(2).allow_errors("JetStream being DISABLED, our server was removed");
    sys.ask("SERVER.REMOVE", json!({"peer": name(2)})).await;
    let mut groups = Vec::new();
    for asset in ["S", "S.c"] {
        settled(&js, asset, 2, |at| at != 2).await;
        groups.push(group_of(servers.server(0), asset).await);
    }
    servers.stop(2).await;
    // A migration that began again would add entries to the meta log.
    let logged = async || servers.server(0).json("/raftz").await["$SYS"]["_meta_"]["pindex"].take();
    let before = logged().await;
    never(Duration::from_secs(2), async || {
        let infos = [js.info("S").await, js.consumer_info("S", "c").await];
        assert_eq!(infos[0]["config"]["num_replicas"], 3);
        infos.iter().any(|info| !info["cluster"]["desired"].is_null()) || logged().await != before
    })
    .await;
    for (asset, group) in ["S", "S.c"].into_iter().zip(groups) {
        assert_eq!(group_of(servers.server(0), asset).await, group);
    }
}
