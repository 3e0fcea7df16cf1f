//! Moves, scaling and usage in a cluster that also has servers of upstream.

use super::assets::{placed, settled, tags, update};
use super::sites::{ACCOUNTS, Sites, hand_meta_to, login};
use crate::Cx;
use crate::cases::server::jetstream_cluster::cluster::name;
use crate::cases::server::jetstream_cluster::js::sequences;
use crate::kit::target::{ORACLE_VERSION, Target};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_3_test.go",
    cluster either_side_leads => [],
}

async fn either_side_leads(cx: Cx) {
    crate::exercises!("gap_areas", "2.4", "2.10");
    let (mut sites, mut servers) = (Sites::default(), Vec::new());
    sites.site("C", 3, "", "", ACCOUNTS);
    let upstream = Target::upstream_release(ORACLE_VERSION);
    for (config, target) in sites.configs.iter().zip([cx.target(), &upstream, &upstream]) {
        let server = cx.launch().config(config).start_as(target).await;
        server.allow_errors("Error trying to connect to route");
        servers.push(server);
    }
    let (js, sys) = (login(&servers[0], "a").await, login(&servers[0], "sys").await);
    for meta_leader in [0, 1] {
        hand_meta_to(&sys, meta_leader).await;
        placed(&js, "S", 3, json!({})).await;
        js.consumer("S", "c", json!({})).await;
        // Each kind of server hands the stream to the other kind, and scales it up and down.
        let steps = [
            (1, None),
            (1, Some(0)),
            (3, None),
            (1, None),
            (1, Some(1)),
            (3, None),
            (1, None),
            (1, Some(0)),
        ];
        for (seq, (replicas, host)) in (1..).zip(steps) {
            assert_eq!(js.publish("S", "").await, seq);
            update(&js, "S", replicas, host.map_or(json!({}), |at| tags(&[&name(at)]))).await;
            for asset in ["S", "S.c"] {
                settled(&js, asset, replicas.into(), |at| host.is_none_or(|host| at == host)).await;
            }
            let messages = js.fetch("S", "c", 1).await;
            assert_eq!(sequences(&messages), [seq]);
            js.ack_all(&messages).await;
            if replicas == 3 {
                js.await_answer("INFO", |info| info["storage"] == 3 * 31 * seq).await;
            }
        }
        js.ask("STREAM.DELETE.S", Value::Null).await;
    }
}
