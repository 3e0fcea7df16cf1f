//! What a backup has, and how it returns.

use super::{
    backed_up, command, config, config_for, create, info, messages, messages_at, publish, restore,
    try_restore, upload,
};
use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::Key;
use nats_testkit::s3::Store;
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually, oracle};
use serde_json::{Value, json};

const ID: &str = "NATS/1.0\r\nNats-Msg-Id: one\r\n\r\n";

/// Gives `S` the messages 2 to 4. Its consumer C has acked 1 and 3, and has yet to ack 2; NEW began after all.
fn fill(client: &mut Client, more: &Value) {
    create(client, "S", more);
    let add = |client: &mut Client, name: &str, policy: &str| {
        let config = json!({"durable_name": name, "ack_policy": "explicit", "deliver_policy": policy, "ack_wait": 1_000_000_000});
        client.api_ok(
            &format!("CONSUMER.CREATE.S.{name}"),
            &json!({"stream_name": "S", "config": config}),
        );
    };
    add(client, "EARLY", "new");
    client.request("S.a", ID, "one");
    for body in ["two", "three", "four"] {
        publish(client, "S.a", body);
    }
    add(client, "C", "all");
    add(client, "NEW", "new");
    let delivered = [(); 3].map(|()| client.request("$JS.API.CONSUMER.MSG.NEXT.S.C", "", "1"));
    for message in delivered.iter().filter(|it| it.body != b"two") {
        client.request(&message.reply, "", "+ACK");
    }
    client.api_ok("STREAM.MSG.DELETE.S", &json!({"seq": 1, "no_erase": true}));
    backed_up(client, "S");
}

/// The bodies that a consumer delivers next, in order of the alphabet.
fn next(client: &mut Client, consumer: &str, count: usize) -> Vec<String> {
    let pull = |_| {
        let message = client.request(&format!("$JS.API.CONSUMER.MSG.NEXT.S.{consumer}"), "", "1");
        client.request(&message.reply, "", "+ACK");
        String::from_utf8(message.body).unwrap()
    };
    let mut bodies = Vec::from_iter((0..count).map(pull));
    bodies.sort();
    bodies
}

fn assert_filled(client: &mut Client) {
    assert_eq!(messages(client, "S"), ["2 two", "3 three", "4 four"]);
    assert_eq!(next(client, "C", 2), ["four", "two"]);
    assert_eq!(next(client, "EARLY", 3), ["four", "three", "two"]);
    assert_eq!(publish(client, "S.a", "five"), 5);
    assert_eq!(next(client, "NEW", 1), ["five"]);
}

#[test]
fn a_new_cluster_gets_all_streams_of_all_accounts_with_ids_and_consumers() {
    let target = Store::start();
    let config = config(&target, "key: secret");
    let lost = cluster(3, &config);
    fill(&mut lost[0].client("a"), &json!({"num_replicas": 3, "description": "mine"}));
    let mut b = lost[1].client("b");
    fill(&mut b, &json!({"storage": "memory"}));
    create(&mut b, "LEFT_OUT", &json!({"metadata": {"ext.backup": "off"}}));
    create(&mut b, "EMPTY", &json!({}));
    create(&mut b, "DELETED", &json!({}));
    backed_up(&mut b, "EMPTY");
    backed_up(&mut b, "DELETED");
    b.api_ok("STREAM.DELETE.DELETED", &Value::Null);
    eventually("the target knows of the deletion", || {
        target.state().bucket.0.keys().any(|key| key.ends_with(".ended")).then_some(())
    });
    drop(lost);

    let servers = cluster(3, &config);
    assert_eq!(restore(&servers[2], &json!({}))["restored"].as_array().unwrap().len(), 3);
    assert_eq!(restore(&servers[1], &json!({}))["restored"], json!([]));
    for user in ["a", "b"] {
        let mut client = servers[0].client(user);
        assert_filled(&mut client);
        assert_eq!(client.request("S.a", ID, "one").json()["duplicate"], true);
    }
    let config = info(&mut servers[0].client("a"), "S")["config"].take();
    assert_eq!([&config["description"], &config["num_replicas"]], [&json!("mine"), &json!(3)]);
    assert_eq!(
        servers[0].client("b").api_ok("STREAM.NAMES", &Value::Null)["streams"],
        json!(["EMPTY", "S"])
    );
    assert!(
        servers[2]
            .log()
            .contains(r#"User "sys" of account "SYS" at "127.0.0.1" restores the stream "B > S""#)
    );
}

#[test]
fn a_stream_returns_as_it_was_at_a_time() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&config_for(folder.path().to_str().unwrap(), ""));
    let mut client = server.client("a");
    let before = client.api("STREAM.CREATE.OTHER", &json!({"name": "OTHER"}))["created"].take();
    create(&mut client, "S", &json!({"max_msgs_per_subject": 1}));
    let mut states = Vec::new();
    for step in 0..8 {
        match step {
            3 => _ = client.api_ok("STREAM.PURGE.S", &json!({"filter": "S.0"})),
            6 => _ = client.api_ok("STREAM.PURGE.S", &Value::Null),
            _ => _ = publish(&mut client, &format!("S.{}", step % 2), step.to_string()),
        }
        states.push((backed_up(&mut client, "S"), messages(&mut client, "S")));
    }
    for (at, had) in &states {
        assert_eq!(&messages_at(&server, at), had, "at {at}");
    }
    for (request, why) in [
        (json!({"account": "A", "stream": "S"}), "exists"),
        (json!({"account": "A", "stream": "S", "as": "COPY", "at": before}), "backup"),
        (json!({"account": "A", "stream": "S", "as": "../x"}), "cannot be the name"),
        (json!({"account": "A", "stream": "S", "at": "noon"}), "no time"),
        (json!({"streem": "S"}), "streem"),
    ] {
        let answer = try_restore(&server, &request);
        assert!(
            answer["error"]["description"].as_str().is_some_and(|it| it.contains(why)),
            "{answer}"
        );
    }
    assert!(client.request("$SYS.REQ.BACKUP.RESTORE", "", "{}").is_status());
}

#[test]
fn an_export_restores_on_upstreams_server() {
    let Some(upstream) = oracle::binary() else { return };
    let target = Store::start();
    let mut server = Server::start(&config(&target, "key: secret"));
    let mut client = server.client("a");
    fill(&mut client, &json!({}));
    create(&mut client, "HOLES", &json!({}));
    for body in ["kept", "erased", "deleted", "last"] {
        publish(&mut client, "HOLES.a", body);
    }
    backed_up(&mut client, "HOLES");
    for (seq, no_erase) in [(2, false), (3, true)] {
        client.api_ok("STREAM.MSG.DELETE.HOLES", &json!({"seq": seq, "no_erase": no_erase}));
    }
    backed_up(&mut client, "HOLES");
    server.stop();
    let (code, said) = command(&server, "export -c server.conf out");
    assert_eq!(code, 0, "{said}");

    let mut theirs = Server::stopped("up", &format!("{JETSTREAM}{ACCOUNTS}"));
    theirs.program = Some(upstream);
    theirs.run();
    let mut client = theirs.client("a");
    for name in ["S", "HOLES"] {
        upload(&mut client, &server.path("out/A").join(name));
    }
    assert_filled(&mut client);
    assert_eq!(messages(&mut client, "HOLES"), ["1 kept", "4 last"]);
}

#[test]
fn a_new_server_gets_the_accounts_of_the_resolver() {
    let [operator, system, account] = [Kind::Operator, Kind::Account, Kind::Account].map(Key::new);
    let unlimited = r#""subs":-1,"payload":-1,"data":-1"#;
    let limits = |more: &str| {
        format!(r#""limits":{{{unlimited},"conn":-1,"imports":-1,"exports":-1{more}}}"#)
    };
    let storage = r#","disk_storage":-1,"mem_storage":-1,"streams":-1,"consumer":-1"#;
    let jwt = operator.issue("account", &account.public, &limits(storage));
    let login = |server: &Server, of: &Key| {
        let fields = format!(r#"{unlimited},"bearer_token":true"#);
        Client::connect(
            server.port,
            &json!({"jwt": of.issue("user", &Key::new(Kind::User).public, &fields)}),
        )
    };
    let target = Store::start();
    let config = config(&target, "").replace(ACCOUNTS, "")
        + &format!(
            "\noperator: {}\nsystem_account: {system}\nresolver {{ type: full, dir: '<store>/jwt' }}
            resolver_preload {{ {system}: {} }}",
            operator.issue("operator", &operator.public, ""),
            operator.issue("account", &system.public, &limits("")),
            system = system.public,
        );
    let lost = Server::start(&config);
    login(&lost, &system).request("$SYS.REQ.CLAIMS.UPDATE", "", &jwt);
    let mut client = login(&lost, &account);
    fill(&mut client, &json!({}));
    let exported = lost.path(&format!("out/{}.jwt", account.public));
    eventually("the backups have the account", || {
        command(&lost, "export -c server.conf out");
        std::fs::read_to_string(&exported).ok().filter(|found| *found == jwt)
    });
    drop(lost);

    let server = Server::start(&config);
    let answer = login(&server, &system).request("$SYS.REQ.BACKUP.RESTORE", "", "{}").json();
    assert!(answer["error"].is_null(), "{answer}");
    assert_filled(&mut login(&server, &account));
}
