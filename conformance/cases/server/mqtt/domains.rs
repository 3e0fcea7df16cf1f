//! MQTT on leaf nodes, with their own JetStream domain or the hub's.

use super::clusters::{anonymous, mqtt, persistent, receives, retains};
use crate::Cx;
use crate::cases::leafs::{joined, told, url};
use crate::cases::mqtt::{Hello, packet, text, try_connect};
use crate::kit::Server;

crate::cases! {
    "server/mqtt_test.go",
    cluster each_domain_has_its_own_sessions => ["TestMQTTSessionMovingDomains", "TestMQTTSessionsDifferentDomains"],
    cluster leaf_nodes_use_the_hub => ["TestMQTTLeafnodeWithoutJSToClusterWithJSNoSharedSysAcc"],
    cluster mappings_lead_to_the_hub => ["TestMQTTJSApiMapping"],
    cluster topics_that_leaf_nodes_cannot_carry => ["TestMQTTPublishSubjectLeafNodeParserFailures"],
}

const LISTEN: &str = "leafnodes { listen: '127.0.0.1:-1' }\n";

/// JetStream in a folder of its own; `domain` may be empty.
fn jetstream(folder: &str, domain: &str) -> String {
    format!("jetstream {{ store_dir: '{{dir}}/{folder}', domain: '{domain}' }}\n")
}

async fn start(cx: &Cx, name: &str, options: &str, more: &str) -> Server {
    let server = cx.server(&format!("server_name: {name}\n{}{more}", mqtt(options))).await;
    server.allow_lost_peers();
    server
}

async fn hub(cx: &Cx, domain: &str) -> Server {
    start(cx, "hub", "", &(jetstream(&format!("hub{domain}"), domain) + LISTEN)).await
}

async fn leaf(cx: &Cx, hub: &Server, name: &str, options: &str, more: &str) -> Server {
    let more = format!("leafnodes {{ remotes: [{{url: '{}'}}] }}\n{more}", url(hub, "").await);
    let leaf = start(cx, name, options, &more).await;
    joined(&leaf, 1).await;
    leaf
}

async fn each_domain_has_its_own_sessions(cx: Cx) {
    let hub = hub(&cx, "HUB").await;
    let one = leaf(&cx, &hub, "one", "", &jetstream("one", "ONE")).await;
    let two = leaf(&cx, &hub, "two", "", &jetstream("two", "TWO")).await;
    let mut stays = persistent(&one, "sub", false).await;
    // The records of the other domains get higher sequences than that of the client which stays.
    for (server, visits) in [(&hub, 0..7), (&two, 0..3), (&hub, 7..8)] {
        for visit in visits {
            let mut client = persistent(server, "sub", visit > 0).await;
            assert_eq!(client.subscribe(&[("foo", 1)]).await, [1]);
            client.disconnect().await;
        }
    }
    stays.ping().await;
    assert!(!one.log().contains("same client ID"));
}

async fn leaf_nodes_use_the_hub(cx: Cx) {
    let hubs = [hub(&cx, "").await, hub(&cx, "HUB").await];
    // With another account, the global one has no JetStream on the leaf node.
    let own = jetstream("leaf", "OTHER") + "accounts { UNUSED {} }\n";
    let ways = [
        (&hubs[0], "", "default_js_domain { '$G': '' }"),
        (&hubs[1], "", "default_js_domain { '$G': HUB }"),
        (&hubs[1], "js_domain: HUB", ""),
    ];
    for (way, (hub, options, default)) in ways.into_iter().enumerate() {
        for own in ["", &own] {
            let name = format!("leaf{way}{}", own.len());
            let leaf = leaf(&cx, hub, &name, options, &format!("{own}{default}")).await;
            let mut subs = [anonymous(hub).await, anonymous(&leaf).await];
            for sub in &mut subs {
                assert_eq!(sub.subscribe(&[(&name, 1)]).await, [1]);
            }
            for from in [&leaf, hub] {
                anonymous(from).await.publish(1, &name, "hello").await;
                for sub in &mut subs {
                    receives(sub, 1, &name, "hello").await;
                }
            }
        }
    }
}

async fn mappings_lead_to_the_hub(cx: Cx) {
    // The permissions also apply to the leaf node, which needs `$MQTT.` without being allowed it.
    let accounts = "system_account: SYS
        accounts {
            SYS { users: [{user: s, password: x}] }
            HUB { jetstream: true, users: [{
                user: h, password: x, permissions { subscribe { allow: [foo, '_INBOX.>'], deny: baz } }
            }] }
        }";
    let hub = start(&cx, "hub", "", &(jetstream("hub", "HUB") + LISTEN + accounts)).await;
    let (system, account) = (url(&hub, "s:x@").await, url(&hub, "h:x@").await);
    let config = |mapping: &str| {
        format!(
            "server_name: leaf\nsystem_account: SYS\n{}{}
            leafnodes {{ remotes: [{{url: '{system}', account: SYS}}, {{url: '{account}', account: HUB}}] }}
            accounts {{
                SYS {{}}
                LEAF {{ jetstream: true, users: [{{user: l, password: x}}] }}
                HUB {{
                    users: [{{user: h, password: x}}]
                    mappings {{ '$JS.API.>': '$JS.HUB.API.>'\n{mapping} }}
                }}
            }}",
        jetstream("leaf", "LEAF"), mqtt("js_api_timeout: '2s'"))
    };
    let leaf = cx.server(&config("")).await;
    leaf.allow_lost_peers();
    joined(&leaf, 2).await;
    let user = |name| Hello::new("").user(name, "x");
    for (server, name) in [(&leaf, "l"), (&hub, "h")] {
        super::clusters::insist(server, &user(name)).await.0.retain(1, "foo", name).await;
        retains(server, &user(name), "foo", name).await;
    }
    assert!(try_connect(&leaf, &user("h")).await.is_none(), "no stream takes the session");
    leaf.reload(&config("'$MQTT.sess.LEAF.>': '$MQTT.sess.HUB.>'")).await;
    retains(&leaf, &user("h"), "foo", "h").await;
}

async fn topics_that_leaf_nodes_cannot_carry(cx: Cx) {
    const LONGEST: usize = nats_server::base::limits::MQTT_SUBJECT_MAX;
    let hub = hub(&cx, "HUB").await;
    let leaf = leaf(&cx, &hub, "leaf", "", &jetstream("leaf", "LEAF")).await;
    for line in [
        "character not supported for MQTT topics",
        "invalid null character in topic",
        "invalid utf8 for topic",
        "wildcards not allowed in publish's topic",
    ] {
        leaf.allow_errors(line);
    }
    let mut sub = hub.raw_connected().await;
    sub.send("SUB * 1\r\nSUB a.> 2\r\n").await;
    told(&leaf, "a.>", true).await;
    let refused: [&[u8]; 8] =
        [b"a\tb", b"a\rb", b"a\nb", b"a\r\nb", b"a\0b", b"\xff", b"a/+", b"a/#"];
    for topic in refused {
        let mut client = anonymous(&leaf).await;
        client.send(&packet(0x30, &text(topic))).await;
        client.expect_closed().await;
    }
    let mut publisher = anonymous(&leaf).await;
    publisher.publish(0, &"a".repeat(LONGEST), "").await;
    assert_eq!(sub.read_msg().await.subject.len(), LONGEST);
    sub.flush().await;
}
