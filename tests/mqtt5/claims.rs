//! Stored wills of users from JWTs.

use super::Broker;
use super::client::Hello;
use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::mqtt::packets::*;
use nats_testkit::{Client, JETSTREAM, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn a_stored_will_obeys_the_claims_of_the_day_when_it_is_due() {
    let [account, system, signer] = [Kind::Account; 3].map(Key::new);
    let (operator, [revoked, other]) = (Key::new(Kind::Operator), [Kind::User; 2].map(Key::new));
    let own = operator.issue("operator", &operator.public, "");
    let config = |payload: i64, mut nats: Value| {
        nats["limits"] = json!({"subs": -1, "payload": payload, "conn": -1, "mem_storage": -1,
            "disk_storage": -1, "streams": -1, "consumer": -1});
        (nats["type"], nats["version"]) = (json!("account"), json!(2));
        let (key, system) = (&account.public, &system.public);
        let jwt = operator.sign(json!({"sub": key, "nats": nats}));
        format!(
            "operator: {own}\nsystem_account: {system}\nresolver: MEMORY
             resolver_preload {{ {key}: {jwt}, {system}: {} }}",
            operator.issue("account", system, "")
        )
    };
    let jwt = |signer: &Key, user: &Key, payload: i64| {
        let of = &account.public;
        let fields =
            format!(r#""bearer_token":true,"subs":-1,"payload":{payload},"issuer_account":"{of}""#);
        &*signer.issue("user", &user.public, &fields).leak()
    };
    let broker = Broker::with("", &config(-1, json!({"signing_keys": [signer.public]})));
    let hello = |id: &str, jwt, len| {
        let will = Message::new(id, &"x".repeat(len), 0).with(&[long(WILL_DELAY, 600)]);
        Hello::new(id).user("", jwt).keep(600).will(will)
    };
    assert_eq!(hello("refused", jwt(&account, &other, 1000), 1001).answer(&broker).code, 0x95);
    let allowed = jwt(&account, &other, -1);
    let wills = [
        ("revoked", jwt(&account, &revoked, -1), 1),
        ("unsigned", jwt(&signer, &other, -1), 1),
        ("large", allowed, 5001),
        ("allowed", allowed, 5000),
    ];
    for (id, jwt, len) in wills {
        // A DISCONNECT that keeps the will.
        hello(id, jwt, len).connect(&broker).leave_with(&[4]);
    }
    let withdrawn = config(5000, json!({"revocations": {&revoked.public: 4_000_000_000_u64}}));
    broker.configure(&format!(
        "{JETSTREAM}mqtt {{ listen: 127.0.0.1:{} }}\n{withdrawn}",
        broker.mqtt
    ));
    broker.signal(Signal::HUP);
    eventually("it has reloaded", || broker.log().contains("Reloaded server").then_some(()));
    let mut reader = Client::connect(broker.port, &json!({"jwt": allowed}));
    let published = reader.subscribe("*");
    reader.flush();
    for (id, ..) in wills {
        // The end of its session makes a will due.
        Hello::new(id).user("", allowed).connect(&broker);
    }
    assert_eq!(reader.next(published).subject, "allowed");
}
