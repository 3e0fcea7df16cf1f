//! The subjects by which clients name a JetStream domain.

use crate::Cx;
use crate::cases::jwt::{Realm, now};
use crate::cases::sites::{leaf, settle, with_system};
use serde_json::{Value, json};

crate::cases! {
    "server/leafnode_test.go",
    cluster buckets_of_one_name_stay_apart => ["TestLeafNodeJetStreamDomainMapCrossTalk"],
    wire new_claims_keep_the_domain => ["server/jwt_test.go::TestJWTSystemAccountJetStreamDomainMapping"],
}

async fn buckets_of_one_name_stay_apart(cx: Cx) {
    let accounts = with_system("A { jetstream: enabled, users: [{user: a, password: a}] }");
    let config = |domain: &str| {
        format!("{accounts}jetstream {{ domain: {domain}, store_dir: '{{dir}}/{domain}' }}\n")
    };
    let hub = cx.server(&(config("hub") + "leafnodes { listen: '127.0.0.1:-1' }")).await;
    let edge = leaf(&cx, "edge", &hub, &["a", "sys"], &config("edge")).await;
    let mut clients = Vec::new();
    for server in [&hub, &edge] {
        let options = async_nats::ConnectOptions::with_user_and_password("a".into(), "a".into());
        clients.push(options.connect(server.url()).await.unwrap());
    }
    for (round, domains) in [["", ""], ["edge", "hub"], ["hub", "edge"]].into_iter().enumerate() {
        let ask = async |at: usize, subject: &str, body: Value| {
            let subject = match domains[at] {
                "" if subject.starts_with("$KV") => subject.to_owned(),
                "" => format!("$JS.API.{subject}"),
                domain => format!("$JS.{domain}.API.{subject}"),
            };
            let answer = clients[at].request(subject, body.to_string().into()).await.unwrap();
            serde_json::from_slice::<Value>(&answer.payload).unwrap()
        };
        let stream = json!({"name": format!("KV_{round}"), "subjects": [format!("$KV.{round}.>")]});
        for at in 0..2 {
            ask(at, &format!("STREAM.CREATE.KV_{round}"), stream.clone()).await;
        }
        settle(&[&hub, &edge], "a").await;
        for at in 0..2 {
            assert_eq!(ask(at, &format!("$KV.{round}.{at}"), json!(1)).await["seq"], 1);
        }
        settle(&[&hub, &edge], "a").await;
        for at in 0..2 {
            let info =
                ask(at, &format!("STREAM.INFO.KV_{round}"), json!({"subjects_filter": ">"})).await;
            assert_eq!(info["state"]["subjects"], json!({format!("$KV.{round}.{at}"): 1}));
        }
    }
}

async fn new_claims_keep_the_domain(cx: Cx) {
    let realm = Realm::start(&cx, "jetstream { domain: hub, store_dir: '{dir}/js' }").await;
    let before = realm.request("$JS.hub.API.INFO", "").await;
    assert_eq!(before["type"], "io.nats.jetstream.api.v1.account_info_response");
    let mappings = json!({"old": [{"subject": "answer"}]});
    realm.update(&realm.system, json!({"iat": now() + 1, "nats": {"mappings": mappings}})).await;
    assert_eq!(realm.ask("old", "mapped").await, "mapped");
    assert_eq!(realm.request("$JS.hub.API.INFO", "").await, before);
}
