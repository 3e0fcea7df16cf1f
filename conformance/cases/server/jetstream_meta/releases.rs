//! Moves, scaling and restores among servers of upstream's releases. Server 0 is the one under
//! test.

use super::assets::{insist, peers_of, placed, settled, tags};
use super::sites::{ACCOUNTS, Sites, hand_meta_to, login};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::{ELECTION, name};
use crate::cases::server::jetstream_cluster::js::{Js, consumer, next, sequences, stream};
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use crate::cases::server::jetstream_cluster::snapshots::{backup, restore};
use crate::kit::target::{ORACLE_VERSION, Target};
use crate::kit::{Server, eventually, never};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    better led_by_2_12 => "moves-before-2-15",
    better led_by_2_14 => "moves-before-2-15",
    better leading_2_12 => "moves-before-2-15",
    better leading_2_14 => "moves-before-2-15",
    better evacuating_2_12 => "moves-before-2-15",
    better evacuating_2_14 => "moves-before-2-15",
    better a_late_cancellation => "moves-before-2-15",
    cluster restores_among_2_14 => [],
    cluster restores_among_2_15 => [],
}

/// Three servers, of which two are of this release, and a client.
async fn among(cx: &Cx, release: &str, meta_leader: usize) -> (Vec<Server>, Js) {
    let (mut sites, mut servers) = (Sites::default(), Vec::new());
    sites.site("C", 3, "", "", ACCOUNTS);
    let upstream = Target::upstream_release(release);
    for (config, target) in sites.configs.iter().zip([cx.target(), &upstream, &upstream]) {
        let server = cx.launch().config(config).start_as(target).await;
        server.allow_errors("Error trying to connect to route");
        server.allow_errors("Error flushing");
        servers.push(server);
    }
    crate::cases::traffic::meshed(&servers, &[8; 3]).await;
    hand_meta_to(&login(&servers[0], "sys").await, meta_leader).await;
    let js = login(&servers[0], "a").await;
    placed(&js, "probe", 3, json!({"storage": "memory"})).await;
    (servers, js)
}

async fn led_by_2_12(cx: Cx) {
    moves_and_scales(&cx, "2.12.8", 1).await;
}

async fn led_by_2_14(cx: Cx) {
    moves_and_scales(&cx, "2.14.6", 1).await;
}

async fn leading_2_12(cx: Cx) {
    moves_and_scales(&cx, "2.12.8", 0).await;
}

async fn leading_2_14(cx: Cx) {
    moves_and_scales(&cx, "2.14.6", 0).await;
}

async fn moves_and_scales(cx: &Cx, release: &str, meta_leader: usize) {
    let (servers, js) = among(cx, release, meta_leader).await;
    let on = |at| tags(&[&name(at)]);
    // Never repeated: under an older meta leader, a second update breaks the move of a single
    // replica.
    let update =
        async |replicas, more| js.ask("STREAM.UPDATE.S", stream("S", replicas, more)).await;
    // Waits for the new peers, which must have every message and the consumer's position.
    let mut seq = 0;
    let mut arrives = async |replicas: [usize; 2], fits: &dyn Fn(usize) -> bool| {
        settled(&js, "S", replicas[0], fits).await;
        settled(&js, "S.c", replicas[1], fits).await;
        seq += 1;
        assert_eq!(js.publish("S", "").await, seq);
        let messages = js.fetch("S", "c", 1).await;
        assert_eq!(sequences(&messages), [seq]);
        js.ack_all(&messages).await;
        copies(&servers, replicas[0], seq).await;
    };
    // The stream begins on the other kind of server than the meta leader is.
    let first = 1 - meta_leader;
    placed(&js, "S", 1, on(first)).await;
    js.consumer("S", "c", json!({})).await;
    arrives([1, 1], &|at| at == first).await;
    if cx.on_upstream() {
        update(1, on(meta_leader)).await;
        return never(Duration::from_secs(5), async || {
            servers[first].json("/jsz").await["messages"] == 0
        })
        .await;
    }
    for host in [meta_leader, first] {
        update(1, on(host)).await;
        arrives([1, 1], &|at| at == host).await;
    }
    update(3, json!({})).await;
    arrives([3, 3], &|_| true).await;
    hand_lead(&js, "S", first).await;
    for (replicas, peers) in [(1, 1), (0, 3)] {
        let config = consumer("c", json!({"num_replicas": replicas}));
        insist(&js, "CONSUMER.CREATE.S.c", json!({"stream_name": "S", "config": config})).await;
        arrives([3, peers], &|_| true).await;
    }
    hand_lead(&js, "S.c", first).await;
    update(1, json!({})).await;
    arrives([1, 1], &|_| true).await;
    // A replicated stream, whose leader has to leave.
    update(2, json!({})).await;
    arrives([2, 2], &|_| true).await;
    let leader = js.stream_leader("S").await;
    update(2, tags(&[&format!("!{}", name(leader))])).await;
    arrives([2, 2], &|at| at != leader).await;
}

async fn evacuating_2_12(cx: Cx) {
    evacuates(&cx, "2.12.8").await;
}

async fn evacuating_2_14(cx: Cx) {
    evacuates(&cx, "2.14.6").await;
}

/// The only copy of a stream leaves an older server.
async fn evacuates(cx: &Cx, release: &str) {
    let (servers, js) = among(cx, release, 0).await;
    placed(&js, "S", 1, tags(&[&name(1)])).await;
    insist(&js, "STREAM.UPDATE.S", stream("S", 1, json!({}))).await;
    js.publish_many("S", 20).await;
    js.ask("STREAM.PEER.EVACUATE.S", json!({"peer": name(1)})).await;
    if cx.on_upstream() {
        return never(Duration::from_secs(2), async || {
            servers[1].json("/jsz").await["messages"] == 0
        })
        .await;
    }
    assert_eq!(settled(&js, "S", 1, |at| at != 1).await["state"]["messages"], 20);
}

/// A move is cancelled while an older server proposes the final assignments of its consumers.
async fn a_late_cancellation(cx: Cx) {
    let (servers, js) = among(&cx, "2.14.6", 0).await;
    placed(&js, "S", 2, tags(&["!S-2"])).await;
    js.publish_at_last("S", "").await;
    for n in 0..12 {
        js.consumer("S", &format!("c{n}"), json!({})).await;
        hand_lead(&js, &format!("S.c{n}"), 1).await;
    }
    copies(&servers, 2, 1).await;
    let sys = login(&servers[0], "sys").await;
    let mut proposals = sys.subscribe("$NRG.P._meta_").await;
    js.ask("STREAM.UPDATE.S", stream("S", 2, tags(&["!S-0"]))).await;
    if cx.on_upstream() {
        return never(Duration::from_secs(2), async || {
            servers[0].json("/jsz").await["messages"] == 0
        })
        .await;
    }
    next(&mut proposals).await;
    // Whether or not the cancellation is in time, the consumers end where their stream does.
    js.soon("STREAM.CANCEL_MOVE.S", Value::Null).await;
    let peers = peers_of(&settled(&js, "S", 2, |_| true).await);
    for n in 0..12 {
        settled(&js, &format!("S.c{n}"), 2, |at| peers.contains(&at)).await;
    }
}

/// Waits until so many servers have these messages, and the others have none.
async fn copies(servers: &[Server], count: usize, messages: u64) {
    eventually(ELECTION, async || {
        let mut found = Vec::new();
        for server in servers {
            found.extend(server.json("/jsz").await["messages"].as_u64().filter(|n| *n > 0));
        }
        found == vec![messages; count]
    })
    .await;
}

async fn restores_among_2_14(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    restores(&cx, "2.14.6", 0).await;
}

async fn restores_among_2_15(cx: Cx) {
    crate::exercises!("gap_areas", "7.4");
    restores(&cx, ORACLE_VERSION, 1).await;
}

async fn restores(cx: &Cx, release: &str, meta_leader: usize) {
    let (servers, js) = among(cx, release, meta_leader).await;
    // The meta leader draws the server that takes the archive.
    let mut takers = BTreeSet::new();
    // A second after a restore, 2.14 proposes the consumers again unless it finds them, also into
    // a later restore of that name. So each round has a stream of its own, which stays.
    for round in 0..8 {
        let own = &format!("S{round}");
        // Older servers cannot read the archives of newer ones.
        placed(&js, own, 1, tags(&[&name(1)])).await;
        js.consumer(own, "c", json!({})).await;
        js.publish_many(own, 20).await;
        js.ack_all(&js.fetch(own, "c", 5).await).await;
        let info = format!("CONSUMER.INFO.{own}.c");
        js.await_answer(&info, |info| info["ack_floor"]["stream_seq"] == 5).await;
        let backup = backup(&js, own).await;
        js.ask(&format!("STREAM.DELETE.{own}"), Value::Null).await;
        copies(&servers, 0, 0).await;
        restore(&js, own, &backup, json!({"num_replicas": 3, "placement": null})).await;
        copies(&servers, 3, 20).await;
        takers.insert(js.stream_leader(own).await == 0);
        settled(&js, &format!("{own}.c"), 3, |_| true).await;
        assert_eq!(sequences(&js.fetch(own, "c", 1).await), [6]);
        assert_eq!(js.publish(own, "").await, 21);
        copies(&servers, 3, 21).await;
        js.ask(&format!("STREAM.PURGE.{own}"), Value::Null).await;
        if takers.len() == 2 {
            break;
        }
    }
}
