//! A hub with leaf nodes of other domains, or without JetStream.

use super::assets::{ask_at, placed};
use super::sites::{ACCOUNTS, Sites, formed, launch, login, remotes};
use crate::Cx;
use crate::cases::leafs::is_told;
use crate::cases::server::jetstream_cluster::js::stream;
use crate::kit::{PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_cluster_2_test.go",
    cluster copies_across_domains => ["TestJetStreamClusterDomains": "only the leaf node of the hub's domain joins its meta group, and a message travels to a mirror on a spoke and back to a source", "TestJetStreamClusterDomainsAndSameNameSources": "two sources of one name in two domains both deliver, and INFO shows their prefixes", "server/jetstream_cluster_3_test.go::TestJetStreamClusterMirrorCrossDomainOnLeadnodeNoSystemShare": "a mirror without a shared system account keeps its limit per subject", "TestJetStreamClusterDirectGetFromLeafnode": "a bucket of the hub is read from a spoke by its domain"],
    cluster who_answers => ["TestJetStreamClusterLeafNodesWithoutJS", "TestJetStreamClusterDomainsAndAPIResponses", "TestJetStreamClusterSingleLeafNodeEnablingJetStream"],
}

async fn copies_across_domains(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 2, "domain: hub", "", ACCOUNTS);
    let (both, own) =
        (remotes(sites.leaf_ports[0], &["a", "sys"]), remotes(sites.leaf_ports[1], &["a"]));
    for (jetstream, links) in [
        ("domain: hub, extension_hint: will_extend", &both),
        ("domain: one", &both),
        ("domain: two", &own),
    ] {
        sites.site("L", 1, jetstream, links, ACCOUNTS);
    }
    let mut servers = sites.unstarted(&cx);
    launch(&mut servers, 0..2).await;
    formed(&servers, 0..2).await;
    launch(&mut servers, 2..5).await;
    assert!(formed(&servers, 0..3).await < 2);
    let (hub, spokes) =
        (servers.js(1).await, [(servers.js(3).await, "one"), (servers.js(4).await, "two")]);
    let origin = |stream: &str, domain: &str| json!({"name": stream, "external": {"api": format!("$JS.{domain}.API")}});
    let bucket = stream("KV_B", 2, json!({"subjects": ["$KV.B.>"], "allow_direct": true}));
    for (js, domain) in &spokes {
        assert_eq!(
            ask_at(js, "$JS.hub.API.STREAM.CREATE.KV_B", bucket.clone()).await["cluster"]["name"],
            "H"
        );
        ask_at(&hub, &format!("$JS.{domain}.API.INFO"), Value::Null).await;
        let mirror = js
            .stream("M", 1, json!({"mirror": origin("KV_B", "hub"), "max_msgs_per_subject": 2}))
            .await;
        assert!(mirror["cluster"].is_null(), "{mirror}");
    }
    hub.stream("S", 1, json!({"sources": [origin("M", "one"), origin("M", "two")]})).await;
    for (count, js) in (1..).zip([&hub, &spokes[0].0, &spokes[1].0]) {
        assert_eq!(js.publish("$JS.hub.API.$KV.B.key", &count.to_string()).await, count);
        hub.holds("S", 2 * count).await;
    }
    let sources = hub.info("S").await["sources"].take();
    for (js, domain) in &spokes {
        assert!(
            sources
                .as_array()
                .unwrap()
                .iter()
                .any(|source| source["external"]["api"] == format!("$JS.{domain}.API")),
            "{sources}"
        );
        assert_eq!(js.holds("M", 2).await["mirror"]["external"]["api"], "$JS.hub.API");
        eventually(PATIENCE, async || {
            ask_at(js, "$JS.hub.API.DIRECT.GET.KV_B.$KV.B.key", Value::Null).await == 3
        })
        .await;
    }
    assert!(
        !is_told(servers.server(3), "$NRG.AE._meta_").await
            && is_told(servers.server(2), "$NRG.AE._meta_").await
    );
}

async fn who_answers(cx: Cx) {
    let mut sites = Sites::default();
    sites.site("H", 2, "domain: hub", "", ACCOUNTS);
    let links = remotes(sites.leaf_ports[0], &["a", "sys"]);
    sites.site("L", 3, "domain: leaf", &links, ACCOUNTS);
    sites.site("plain", 1, "enabled: false", &links, ACCOUNTS);
    sites.site(
        "own",
        1,
        "",
        &remotes(sites.leaf_ports[0], &["b"]),
        &ACCOUNTS.replace("B { ", "B { jetstream: enabled, "),
    );
    let mut servers = sites.unstarted(&cx);
    servers.configure(4, "jetstream { ", "jetstream { enabled: false, ");
    launch(&mut servers, 0..6).await;
    tokio::join!(formed(&servers, 0..2), formed(&servers, 2..4));
    for (at, api, domain) in [(5, "hub.API", "hub"), (4, "hub.API", "hub"), (4, "API", "leaf")] {
        assert_eq!(
            ask_at(&servers.js(at).await, &format!("$JS.{api}.INFO"), Value::Null).await["domain"],
            domain
        );
    }
    let js = servers.js(1).await;
    assert_eq!(placed(&js, "S", 2, json!({})).await, "H");
    assert_eq!(
        ask_at(&js, "$JS.leaf.API.STREAM.CREATE.S", stream("S", 2, json!({}))).await["cluster"]["name"],
        "L"
    );

    // Once an account without JetStream has a leaf node, the hub no longer refuses its requests.
    let without = login(servers.server(1), "b").await;
    assert_eq!(without.try_ask("INFO", Value::Null).await["error"]["err_code"], 10039);
    launch(&mut servers, 6..7).await;
    login(servers.server(6), "b").await.ask("INFO", Value::Null).await;
    eventually(PATIENCE, async || without.soon("INFO", Value::Null).await.is_none()).await;
}
