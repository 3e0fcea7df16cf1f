//! Reading is checked at each delivery, so a lost grant ends the consumers that its user has going.

use super::*;
use nats_testkit::cluster;

/// Creates a consumer of the new messages of S, which outlasts the test.
fn attach(maker: &mut Client, name: &str, mut config: Value) {
    config["deliver_policy"] = json!("new");
    config["inactive_threshold"] = json!(3_600_000_000_000_u64);
    maker.api_ok(&format!("CONSUMER.CREATE.S.{name}"), &creation("S", config));
}

/// Leaves a large pull waiting, and returns its subscription.
fn pull(client: &mut Client, admin: &mut Client, name: &str) -> u32 {
    let (inbox, sid) = client.inbox();
    eventually("the pull waits", || {
        client.publish(
            &format!("$JS.API.CONSUMER.MSG.NEXT.S.{name}"),
            &inbox,
            "",
            r#"{"batch":1000}"#,
        );
        client.flush();
        (admin.api_ok(&format!("CONSUMER.INFO.S.{name}"), &Value::Null)["num_waiting"] != 0)
            .then_some(())
    });
    sid
}

/// Waits for the message with this body.
#[track_caller]
fn await_body(client: &mut Client, sid: u32, body: &str) {
    while text(&client.next(sid)) != body {}
}

const BEFORE: [(&str, &str); 7] = [
    ("worker", "$CAN.consume.S.worker"),
    ("puller", "$CAN.read.S"),
    ("watcher", "$CAN.read.S"),
    ("denied", "$CAN.manage.S"),
    ("member", "$CAN.read.S"),
    ("sender", "$CAN.read.S out +out"),
    ("keeper", "$CAN.read.S"),
];
const AFTER: [(&str, &str); 7] = [
    ("worker", "$CAN.consume.S.other"),
    ("puller", "$CAN.info.S"),
    ("watcher", "$CAN.read.S.s.b.>"),
    ("denied", "$CAN.manage.S ?s.a.>"),
    ("member", "$CAN.info.S"),
    ("sender", "$CAN.info.S out +out"),
    ("keeper", "$CAN.read.S.s.a.>"),
];

/// Has the users of [`BEFORE`] read through `server`, and lets `take_away` give them those of [`AFTER`].
fn lose_grants(server: &Server, admin: &mut Client, take_away: impl FnOnce()) {
    let mut readers = BEFORE.map(|(name, _)| {
        let mut client = server.client(name);
        let to = if name == "sender" { "out".to_owned() } else { format!("_INBOX.{name}") };
        let sid = match name {
            "worker" | "puller" => {
                attach(if name == "worker" { &mut *admin } else { &mut client }, name, json!({}));
                pull(&mut client, admin, name)
            }
            "member" => {
                attach(&mut client, name, json!({"deliver_subject": to, "deliver_group": "q"}));
                client.subscribe(&format!("{to} q"))
            }
            _ => {
                attach(&mut client, name, json!({"deliver_subject": to}));
                client.subscribe(&to)
            }
        };
        (client, sid)
    });
    admin.request("s.a.3", "", "first");
    readers.iter_mut().for_each(|(client, sid)| await_body(client, *sid, "first"));
    take_away();
    // A client that returns subscribes again.
    readers[2].0.send(format!("UNSUB {}\r\n", readers[2].1));
    readers[2].0.flush();
    readers[2].0 = server.client("watcher");
    readers[2].1 = readers[2].0.subscribe("_INBOX.watcher");
    readers[2].0.flush();
    admin.request("s.a.4", "", "later");
    let [losers @ .., (keeper, sid)] = &mut readers;
    await_body(keeper, *sid, "later");
    for (client, sid) in losers {
        assert_delivery_refused(client, *sid);
        client.api_ok("INFO", &Value::Null);
    }
    eventually("the consumer has no subscriber", || {
        let info = admin.api_ok("CONSUMER.INFO.S.watcher", &Value::Null);
        (info["push_bound"] != true).then_some(())
    });
}

#[test]
fn a_lost_grant_ends_pulls_and_pushes() {
    let (server, mut admin) = start(&BEFORE);
    lose_grants(&server, &mut admin, || reload(&server, &config(&AFTER)));
}

#[test]
fn a_lost_grant_ends_the_deliveries_of_another_server() {
    let servers = cluster(3, &config(&BEFORE));
    let mut admin = servers[0].client("admin");
    fill(&mut admin, 1);
    let leader = admin.api_ok("STREAM.INFO.S", &Value::Null)["cluster"]["leader"].clone();
    let server = &servers[usize::from(leader == "n1")];
    lose_grants(server, &mut admin, || replace_users(server, &BEFORE, &AFTER));
}

/// Reloads a server for the first time, with other users and the rest of its file as it is.
fn replace_users(server: &Server, before: &[(&str, &str)], after: &[(&str, &str)]) {
    let path = server.path("server.conf");
    let file = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, file.replace(&account(before, ""), &account(after, ""))).unwrap();
    server.signal(Signal::HUP);
    eventually("it has reloaded", || server.log().contains("Reloaded server").then_some(()));
}

const WORKER: [(&str, &str); 1] = [("u", "$CAN.consume.S.* out.> +out.>")];
const FORMER_WORKER: [(&str, &str); 1] = [("u", "$CAN.info.S out.> +out.>")];
/// The consumers that [`WORKER`] reads, and the subscription for each. The first two are for pulls.
const SHARED: [(&str, &str); 4] = [
    ("stays", "_INBOX.stays"),
    ("returns", "_INBOX.returns"),
    ("push", "out.push"),
    ("group", "out.group q"),
];
/// More messages than a consumer sends at once, so that some are under way when the first is refused.
const BACKLOG: u64 = 900;

/// Has a user of `server` lose its grant for consumers that deliver each message once, and fills their stream.
/// `place` may move a new consumer.
fn strand_readers(server: &Server, admin: &mut Client, place: impl Fn(&mut Client, &str)) {
    let mut clients = SHARED.map(|(name, to)| {
        let mut config = json!({"durable_name": name, "ack_policy": "explicit", "max_deliver": 1,
            "ack_wait": 3_600_000_000_000_u64});
        if to.starts_with("out.") {
            let (subject, group) = to.split_once(' ').unwrap_or((to, ""));
            (config["deliver_subject"], config["deliver_group"]) = (json!(subject), json!(group));
        }
        attach(admin, name, config);
        place(admin, name);
        let mut client = server.client("u");
        let sid = client.subscribe(to);
        let has_reader = |admin: &mut Client| {
            let info = served(admin, &format!("$JS.API.CONSUMER.INFO.S.{name}"), "").json();
            (info["num_waiting"].as_u64() > Some(0) || info["push_bound"] == true).then_some(())
        };
        eventually("the consumer has a reader", || {
            if to.starts_with("_INBOX.") {
                client.publish(&format!("$JS.API.CONSUMER.MSG.NEXT.S.{name}"), to, "", "1000");
            }
            client.flush();
            has_reader(admin)
        });
        (client, sid)
    });
    replace_users(server, &WORKER, &FORMER_WORKER);
    // A client with a new token subscribes again, and its old pull still waits.
    clients[1].0.send(format!("UNSUB {}\r\n", clients[1].1));
    clients[1].0.flush();
    let mut returned = server.client("u");
    let sid = returned.subscribe(SHARED[1].1);
    returned.flush();
    clients[1] = (returned, sid);
    (1..BACKLOG).for_each(|_| admin.publish("s.a.3", "", "", "later"));
    admin.request("s.a.3", "", "later");
    clients.iter_mut().for_each(|(client, sid)| assert_delivery_refused(client, *sid));
}

/// Checks that another reader gets each message of [`strand_readers`], as its first delivery.
fn assert_nothing_is_used_up(reader: &mut Client) {
    for (name, to) in &SHARED {
        let sid = match to.starts_with("out.") {
            true => reader.subscribe(to),
            false => pull_all(reader, name),
        };
        let mut seqs = std::collections::BTreeSet::new();
        while (seqs.len() as u64) < BACKLOG {
            let message = reader.next(sid);
            let numbers: Vec<_> = message.reply.rsplit('.').map(str::to_owned).collect();
            assert_eq!(numbers[4], "1", "{name}: {message:?}");
            assert!(seqs.insert(numbers[3].clone()), "{name}: {message:?}");
        }
    }
}

fn pull_all(reader: &mut Client, name: &str) -> u32 {
    let (inbox, sid) = reader.inbox();
    reader.publish(&format!("$JS.API.CONSUMER.MSG.NEXT.S.{name}"), &inbox, "", "1000");
    sid
}

#[test]
fn a_lost_grant_costs_other_readers_no_delivery() {
    let (server, mut admin) = start(&WORKER);
    strand_readers(&server, &mut admin, |_, _| ());
    assert_nothing_is_used_up(&mut admin);
}

#[test]
fn a_lost_grant_costs_no_delivery_of_a_leader_on_another_server() {
    let servers = cluster(3, &config(&WORKER));
    let mut admin = servers[1].client("admin");
    fill(&mut admin, 3);
    strand_readers(&servers[0], &mut admin, |admin, name| {
        admin.move_leader("CONSUMER", &format!("S.{name}"), "n2");
    });
    assert_nothing_is_used_up(&mut admin);
}

#[test]
fn the_loss_of_the_last_grant_ends_deliveries_too() {
    let with = |publish: &str| {
        let user = format!(
            "user: u, password: u, permissions {{ publish: '{publish}', subscribe: '_INBOX.u.>' }}"
        );
        format!(
            "{JETSTREAM}authorization {{ users: [{{user: admin, password: admin}}, {{{user}}}] }}"
        )
    };
    let (server, mut admin) = start_with(&with("$CAN.consume.S.c"));
    attach(&mut admin, "c", json!({"deliver_subject": "_INBOX.u.1"}));
    let mut client = server.client("u");
    let sid = client.subscribe("_INBOX.u.1");
    client.flush();
    reload(&server, &with("other"));
    admin.request("s.a.3", "", "later");
    assert_delivery_refused(&mut client, sid);
}

#[test]
fn a_lost_grant_ends_a_pull_to_any_reply_subject() {
    let (server, mut admin) = start(&[("u", "$CAN.consume.S.c +reply.>")]);
    attach(&mut admin, "c", json!({}));
    let mut client = server.client("u");
    let sid = client.subscribe("reply.*");
    client.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", "reply.1", "", "10");
    client.flush();
    admin.request("s.a.3", "", "first");
    await_body(&mut client, sid, "first");
    reload(&server, &config(&[("u", "$CAN.info.S +reply.>")]));
    admin.request("s.a.4", "", "later");
    assert_delivery_refused(&mut client, sid);
}

#[test]
fn ordinary_permissions_beside_grants_get_their_deliveries() {
    let (server, mut admin) = start(&[
        ("puller", "$CAN.info.KV_B $JS.API.CONSUMER.MSG.NEXT.S.puller"),
        ("maker", "$CAN.info.KV_B $JS.API.CONSUMER.CREATE.S.*"),
        ("subscriber", "$CAN.info.KV_B +jobs"),
    ]);
    let [mut puller, mut maker, mut subscriber] =
        ["puller", "maker", "subscriber"].map(|user| server.client(user));
    attach(&mut admin, "puller", json!({}));
    attach(&mut maker, "maker", json!({"deliver_subject": "_INBOX.maker"}));
    attach(&mut admin, "jobs", json!({"deliver_subject": "jobs"}));
    let sids = [
        pull(&mut puller, &mut admin, "puller"),
        maker.subscribe("_INBOX.maker"),
        subscriber.subscribe("jobs"),
    ];
    admin.request("s.a.3", "", "later");
    for (client, sid) in [&mut puller, &mut maker, &mut subscriber].into_iter().zip(sids) {
        await_body(client, sid, "later");
    }
}
