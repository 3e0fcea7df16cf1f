//! Imports that come and go with a reload.

use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::{Client, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;

const PAIRS: usize = 60;

fn claims(operator: &Key, account: &Key, issued_at: u64, field: &str, list: Value) -> String {
    let limits = json!({
        "subs": -1, "payload": -1, "conn": -1, "imports": -1, "exports": -1, "wildcards": true,
    });
    let mut nats = json!({"type": "account", "version": 2, "limits": limits});
    nats[field] = list;
    operator.sign(json!({"iat": issued_at, "sub": account.public, "nats": nats}))
}

fn client(server: &Server, account: &Key) -> Client {
    let fields = r#""bearer_token":true,"subs":-1,"payload":-1"#;
    let jwt = account.issue("user", &Key::new(Kind::User).public, fields);
    Client::connect(server.port, &json!({"jwt": jwt}))
}

#[test]
fn an_export_that_is_withdrawn_during_a_reload_stays_so() {
    let (operator, system) = (Key::new(Kind::Operator), Key::new(Kind::Account));
    let mut keys: Vec<Key> = (0..2 + 2 * PAIRS).map(|_| Key::new(Kind::Account)).collect();
    // Accounts are applied in this order. The first has many imports, which makes a reload long.
    keys.sort_by(|one, other| one.public.cmp(&other.public));
    let pairs: Vec<(&Key, &Key)> = keys.chunks(2).map(|pair| (&pair[0], &pair[1])).collect();
    let own = operator.issue("operator", &operator.public, "");
    let config = format!(
        "operator: {own}\nsystem_account: {}\nresolver {{ type: full, dir: jwt }}",
        system.public
    );
    let mut server = Server::stopped("n1", &config);
    fs::create_dir(server.path("jwt")).unwrap();
    let save = |account: &Key, field: &str, list: Value| {
        let path = server.path(&format!("jwt/{}.jwt", account.public));
        fs::write(path, claims(&operator, account, 1, field, list)).unwrap();
    };
    save(&system, "exports", json!([]));
    for (at, &(importer, exporter)) in pairs.iter().enumerate() {
        let import = |n: u32| json!({"type": "stream", "account": exporter.public, "subject": format!("e.{n}")});
        let count = if at == 0 { 5000 } else { 1 };
        save(importer, "imports", (0..count).map(import).collect());
        save(exporter, "exports", json!([{"type": "stream", "subject": "e.*"}]));
    }
    server.run();
    let connect = |pair: &(&Key, &Key)| (client(&server, pair.0), client(&server, pair.1));
    let mut clients: Vec<(Client, Client)> = pairs.iter().map(connect).collect();

    let mut admin = client(&server, &system);
    server.signal(Signal::HUP);
    for &(_, exporter) in &pairs[1..] {
        let jwt = claims(&operator, exporter, 2, "exports", json!([]));
        assert_eq!(admin.request("$SYS.REQ.CLAIMS.UPDATE", "", jwt).json()["data"]["code"], 200);
    }
    eventually("it has reloaded", || server.log().contains("Reloaded server").then_some(()));
    for (importer, exporter) in &mut clients[1..] {
        let sid = importer.subscribe("e.0");
        importer.flush();
        exporter.publish("e.0", "", "", "private");
        exporter.flush();
        assert!(importer.drain(sid).is_empty());
    }
}

#[test]
fn a_push_consumer_follows_the_imports_of_its_deliver_subject() {
    let accounts = |imports: &str| {
        format!(
            "jetstream {{ store_dir: '<store>' }}
            accounts {{
                A {{ users: [{{user: a, password: a}}], jetstream: on, exports: [{{stream: d}}] }}
                B {{ users: [{{user: b, password: b}}], imports: [{imports}] }}
            }}"
        )
    };
    let server = Server::start(&accounts(""));
    let (mut owner, mut reader) = (server.client("a"), server.client("b"));
    owner.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let config = json!({"durable_name": "C", "deliver_subject": "d"});
    owner.api_ok("CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": config}));
    let sid = reader.subscribe("d");
    reader.flush();
    for round in 0..2 {
        owner.request("S", "", round.to_string());
        server.configure(&accounts("{stream: {account: A, subject: d}}"));
        server.signal(Signal::HUP);
        assert_eq!(reader.next(sid).json(), round);
        server.configure(&accounts(""));
        server.signal(Signal::HUP);
        eventually("the consumer is unbound", || {
            (owner.api_ok("CONSUMER.INFO.S.C", &Value::Null)["push_bound"] != true).then_some(())
        });
    }
}
