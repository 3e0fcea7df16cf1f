//! Accounts of an operator in a cluster: limits by the number of replicas, and the account that carries
//! replication.

use super::assets::{consumer_request, insist, placed, refusal, settled, tags, update};
use super::sites::{Sites, formed, launch, login_with};
use crate::Cx;
use crate::cases::jwt::{Account, Operator, now};
use crate::cases::server::jetstream_cluster::cluster::{Cluster, ELECTION};
use crate::cases::server::jetstream_cluster::js::{Js, stream, take, with};
use crate::kit::eventually;
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_jwt_test.go",
    cluster limits => ["TestJetStreamJWTClusteredTiers": "each tier limits its own streams, consumers and bytes, and INFO shows them", "TestJetStreamJWTClusteredTieredR3StreamWithMixedReplicaConsumers": "consumers of one stream count against the tiers of their own replicas", "TestJetStreamJWTClusteredTiersR3StreamWithR1ConsumersAndAccounting": "INFO shows R1 consumers in a tier without streams", "TestJetStreamJWTHAStorageLimitsAndAccounting": "an R3 stream may reserve and fill its tier's limit once, in files and in memory", "TestJetStreamJWTHAStorageLimitsOnScaleAndUpdate": "reservations follow updates and scaling", "server/jetstream_cluster_3_test.go::TestJetStreamClusterAccountFileStoreLimits": "R1 and R3 streams refuse messages at their tier's limit", "server/jetstream_cluster_3_test.go::TestJetStreamClusterStreamLimitsOnScaleUpAndMove": "a stream cannot scale into a tier without storage"],
    cluster changed_claims => ["TestJetStreamJWTClusteredTiersChange": "a stream scales once its new tier is large enough, and counts there", "TestJetStreamJWTClusteredDeleteTierWithStreamAndMove": "a stream without a tier refuses messages until it has scaled into one", "TestJetStreamJWTClusterAccountNRG": "running groups follow cluster_traffic of new claims", "TestJetStreamJWTClusterAccountNRGPersistsAfterRestart": "groups use the owner's account when a server starts with such claims"],
    cluster a_move_within_limits => ["TestJetStreamJWTMove"],
}

const NO_TIER: &str = "no JetStream default or applicable tiered limit present";
const NO_STORAGE: &str = "insufficient storage resources available";

/// Claims with these tiers: name, bytes of each kind of storage, streams, consumers.
fn tiered(tiers: &[(&str, i64, i64, i64)]) -> Value {
    let mut claims = json!({});
    for (tier, bytes, streams, consumers) in tiers {
        claims["nats"]["limits"]["tiered_limits"][tier] = json!({"disk_storage": bytes, "mem_storage": bytes, "streams": streams, "consumer": consumers});
    }
    claims
}

/// A configuration with these accounts, of which the first is the system account.
fn trusting(operator: &Operator, accounts: &[&Account]) -> String {
    let resolver = operator
        .memory(accounts)
        .replace("resolver: MEMORY", "resolver { type: full, dir: '{dir}/jwt-{name}' }");
    format!("{resolver}system_account: {}", accounts[0].key())
}

async fn operated(cx: &Cx, operator: &Operator, accounts: &[&Account]) -> Cluster {
    let mut sites = Sites::default();
    sites.site("C", 3, "", "", &trusting(operator, accounts));
    let servers = sites.launched(cx).await;
    servers.ready().await;
    servers
}

async fn limits(cx: Cx) {
    let operator = Operator::new();
    let accounts = [
        json!({}),
        tiered(&[("R1", 1100, 2, 2), ("R3", 1100, 1, 3)]),
        tiered(&[("R1", 5000, -1, -1), ("R2", 0, -1, -1), ("R3", 5000, -1, -1)]),
    ]
    .map(|claims| operator.account(claims));
    let servers = operated(&cx, &operator, &accounts.each_ref()).await;
    let server = servers.server(servers.follower().await);
    let js = login_with(server, &accounts[1]).await;
    placed(&js, "T", 3, json!({})).await;
    for (consumer, (replicas, code)) in
        [(3, 0), (3, 0), (1, 0), (3, 0), (1, 0), (3, 10026), (1, 10026)].into_iter().enumerate()
    {
        assert_eq!(
            consumer_request(&js, &format!("T.c{consumer}"), json!({"num_replicas": replicas}))
                .await,
            code
        );
    }
    let counts = |tier: &Value| json!([tier["streams"], tier["consumers"], tier["storage"]]);
    js.await_answer("INFO", |info| counts(&info["tiers"]["R1"]) == json!([0, 2, 0])).await;
    js.stream("A", 1, json!({})).await;
    js.stream("B", 1, json!({})).await;
    let too_many = "maximum number of streams reached";
    for (replicas, why) in [(1, too_many), (2, NO_TIER), (3, too_many), (5, NO_TIER)] {
        assert_eq!(refusal(&js, "CREATE", "more", replicas, json!({})).await, why);
    }
    // Each takes 550 bytes.
    for stream in ["A", "B", "T", "T"] {
        js.publish(stream, &"x".repeat(519)).await;
    }
    known_everywhere(&servers, &accounts[1], "storage", 4400).await;
    let info = js.ask("INFO", Value::Null).await;
    assert_eq!(
        json!([&info, &info["tiers"]["R1"], &info["tiers"]["R3"]].map(counts)),
        json!([[3, 5, 4400], [2, 2, 1100], [1, 3, 3300]])
    );
    assert!(
        info["limits"]["max_storage"] == 0 && info["tiers"]["R3"]["limits"]["max_storage"] == 1100,
        "{info}"
    );
    for stream in ["A", "T"] {
        assert_eq!(js.publish_with(stream, &[], "x").await["error"]["err_code"], 10002);
    }

    let js = login_with(server, &accounts[2]).await;
    for (storage, field) in [("file", "storage"), ("memory", "memory")] {
        placed(&js, "all", 3, json!({"storage": storage, "max_bytes": 5000})).await;
        update(&js, "all", 3, json!({"storage": storage})).await;
        js.publish("all", &"x".repeat(4900)).await;
        known_everywhere(
            &servers,
            &accounts[2],
            field,
            3 * js.info("all").await["state"]["bytes"].as_u64().unwrap(),
        )
        .await;
        assert_eq!(js.publish_with("all", &[], &"x".repeat(100)).await["error"]["err_code"], 10002);
        js.ask("STREAM.DELETE.all", Value::Null).await;
    }
    reservations(&js).await;
}

/// Waits until each server knows what an account uses on all of them.
async fn known_everywhere(servers: &Cluster, account: &Account, field: &str, bytes: u64) {
    let path = format!("/jsz?acc={}", account.key());
    for at in servers.running() {
        eventually(ELECTION, async || {
            servers.server(at).json(&path).await["account_details"][0][field] == bytes
        })
        .await;
    }
}

async fn reservations(js: &Js) {
    let bytes = |max: u64| json!({"max_bytes": max});
    js.stream("A", 3, bytes(2500)).await;
    js.stream("B", 3, bytes(2500)).await;
    assert_eq!(refusal(js, "CREATE", "C", 3, bytes(1000)).await, NO_STORAGE);
    js.stream("C", 1, bytes(1000)).await;
    update(js, "A", 3, bytes(1500)).await;
    update(js, "C", 3, bytes(1000)).await;
    js.stream("D", 1, bytes(2000)).await;
    for (stream, replicas, max) in [("E", 1, 256), ("F", 3, 22)] {
        js.stream(stream, replicas, with(bytes(max), json!({"storage": "memory"}))).await;
    }
    js.await_answer("INFO", |info| {
        let reserved = |tier: &str| {
            ["reserved_memory", "reserved_storage"].map(|field| info["tiers"][tier][field].clone())
        };
        reserved("R1") == [256, 2000] && reserved("R3") == [22, 5000]
    })
    .await;
    js.stream("G", 1, json!({})).await;
    assert_eq!(refusal(js, "UPDATE", "G", 2, json!({})).await, NO_STORAGE);
}

async fn changed_claims(cx: Cx) {
    let operator = Operator::new();
    let issued = |claims: Value, ago: i64| with(claims, json!({"iat": now() - ago}));
    let system = operator.account(json!({}));
    let account = operator.account(issued(tiered(&[("R1", 1000, 1, 1), ("R3", 500, 1, 1)]), 20));
    let mut servers = operated(&cx, &operator, &[&system, &account]).await;
    let (js, sys) = (
        login_with(servers.server(0), &account).await,
        login_with(servers.server(0), &system).await,
    );
    let push = async |jwt: String| {
        let inbox = sys.client.new_inbox();
        let mut answers = sys.subscribe(&inbox).await;
        sys.client.publish_with_reply("$SYS.REQ.CLAIMS.UPDATE", inbox, jwt.into()).await.unwrap();
        take(&mut answers, 3).await;
    };
    let config = || json!({"max_bytes": 1000});
    placed(&js, "S", 1, config()).await;
    js.publish("S", "").await;
    assert_eq!(refusal(&js, "UPDATE", "S", 3, config()).await, NO_STORAGE);
    let mut claims = tiered(&[("R3", 1000, 1, 1)]);
    push(operator.sign(&account, issued(claims.clone(), 10))).await;
    let tiers = js.ask("INFO", Value::Null).await["tiers"].take();
    assert!(
        tiers["R1"]["streams"] == 1 && tiers["R3"]["streams"].as_u64().unwrap_or(0) == 0,
        "{tiers}"
    );
    assert_eq!(js.publish_with("S", &[], "").await["error"]["description"], NO_TIER);
    insist(&js, "STREAM.UPDATE.S", stream("S", 3, config())).await;
    settled(&js, "S", 3, |_| true).await;
    assert_eq!(js.publish("S", "").await, 2);
    js.await_answer("INFO", |info| {
        let tiers = &info["tiers"];
        tiers["R1"].is_null() && tiers["R3"]["streams"] == 1 && tiers["R3"]["storage"] == 6 * 31
    })
    .await;

    let (key, path) = (account.key(), format!("/raftz?acc={}", account.key()));
    let carried_by = async |servers: &Cluster, carrier: String| {
        for at in 0..3 {
            eventually(ELECTION, async || {
                let raftz = servers.server(at).json(&path).await;
                let mut groups = raftz[&key].as_object().into_iter().flatten();
                groups.any(|(_, group)| {
                    group["traffic_account"] == carrier
                        && (group["system_account"] == true) == (carrier != key)
                })
            })
            .await;
        }
        js.publish_at_last("S", "").await;
        settled(&js, "S", 3, |_| true).await;
    };
    carried_by(&servers, system.key()).await;
    claims["nats"]["cluster_traffic"] = json!("owner");
    let owning = operator.sign(&account, claims);
    push(owning.clone()).await;
    carried_by(&servers, account.key()).await;
    servers.stop(2).await;
    servers.configure(2, &account.jwt, &owning);
    servers.start(2).await;
    carried_by(&servers, account.key()).await;
}

async fn a_move_within_limits(cx: Cx) {
    let operator = Operator::new();
    let flat = json!({"nats": {"limits": {"disk_storage": 4400, "streams": 2, "consumer": 2}}});
    let accounts = [json!({}), tiered(&[("R1", 1100, 1, 1), ("R3", 3300, 1, 1)]), flat]
        .map(|claims| operator.account(claims));
    let (config, mut sites) = (trusting(&operator, &accounts.each_ref()), Sites::default());
    sites.site("A", 3, "", "", &config);
    sites.site("B", 4, "", "", &config);
    sites.join_by_gateways();
    let mut servers = sites.unstarted(&cx);
    servers.without_jetstream(6);
    launch(&mut servers, 0..7).await;
    formed(&servers, 0..6).await;
    let moves = async |account: &Account, name: &str, replicas: u8| {
        let js = login_with(servers.server(6), account).await;
        assert_eq!(placed(&js, name, replicas, tags(&["site:A"])).await, "A");
        js.consumer(name, "c", json!({})).await;
        js.publish(name, "moved").await;
        insist(&js, &format!("STREAM.UPDATE.{name}"), stream(name, replicas, tags(&["site:B"])))
            .await;
        assert_eq!(settled(&js, name, replicas.into(), |at| at >= 3).await["state"]["messages"], 1);
        settled(&js, &format!("{name}.c"), replicas.into(), |at| at >= 3).await;
        js.ack_all(&js.fetch(name, "c", 1).await).await;
    };
    for account in &accounts[1..] {
        tokio::join!(moves(account, "R1", 1), moves(account, "R3", 3));
    }
}
