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
    let [account, system, signer, scoped] = [Kind::Account; 4].map(Key::new);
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
    let scope = |allowed: &str| {
        let template =
            json!({"pub": {"allow": [allowed]}, "bearer_token": true, "subs": -1, "payload": -1});
        json!({"kind": "user_scope", "key": scoped.public, "role": "device", "template": template})
    };
    let of_scope = |name: &str| {
        let nats = json!({"type": "user", "version": 2, "issuer_account": account.public});
        &*scoped.sign(json!({"sub": other.public, "name": name, "nats": nats})).leak()
    };
    let broker =
        Broker::with("", &config(-1, json!({"signing_keys": [signer.public, scope("*")]})));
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
        ("by_default", allowed, 1),
        ("unnamed", of_scope("named"), 1),
        ("named", of_scope("named"), 1),
        ("allowed", allowed, 5000),
    ];
    for (id, jwt, len) in wills {
        // A DISCONNECT that keeps the will.
        hello(id, jwt, len).connect(&broker).leave_with(&[4]);
    }
    let today = json!({
        "revocations": {&revoked.public: 4_000_000_000_u64},
        "default_permissions": {"pub": {"deny": ["by_default"]}},
        "signing_keys": [scope("{{name()}}")],
    });
    let withdrawn = config(5000, today);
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
    assert_eq!([0; 2].map(|_| reader.next(published).subject), ["named", "allowed"]);
}
