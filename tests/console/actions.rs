//! Each action is done in the page, and then checked over the API.

use super::scene::{Scene, add_consumer, add_stream, info, last, pull, store};
use nats_testkit::{Client, eventually};
use serde_json::{Value, json};

/// Moves the leader that `leader` reads to another server, by the button `verb`.
fn move_leader(scene: &mut Scene, verb: &str, leader: impl Fn(&mut Scene) -> Value) {
    let before = leader(scene);
    let wanted = if before == "n2" { "n3" } else { "n2" };
    scene.tab.act(verb, &[("preferred", wanted)]);
    eventually("the leader has moved", || (leader(scene) == wanted).then_some(()));
}

/// The leader of a stream or consumer, from the server's own view, which needs no leader.
fn leader_at(scene: &Scene, pointer: &str) -> Value {
    let jsz = scene.servers[0].get("/jsz?acc=A&streams=true&consumers=true");
    let path = format!("/account_details/0/stream_detail/0{pointer}/cluster/leader");
    jsz.pointer(&path).cloned().unwrap_or_default()
}

#[test]
fn streams_are_created_changed_and_deleted() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, .. } = &mut scene;
    add_stream(client, "Z", json!({"num_replicas": 3}));
    client.api_ok("STREAM.DELETE.Z", &Value::Null);
    tab.go("streams");
    tab.see(".blank", "No streams yet");
    tab.prepare("Create", &[("name", "S"), ("subjects", "s.>"), ("max_age", "soon")]);
    tab.see(".request", "“soon” is not a duration");
    tab.fill("max_age", "365d");
    tab.fill("subjects", "s.a, s.b");
    tab.see(".request", "The comma would be part of “s.a,”");
    tab.fill("subjects", "s.>");
    tab.fill("num_replicas", "3");
    tab.fill("others", r#"{"metadata": {"team": "x"}, "description": "two\nlines "}"#);
    tab.see(".request", "$JS.API.STREAM.CREATE.S");
    tab.confirm("Create");
    tab.see("h1", "S");

    tab.prepare("Edit", &[("subjects", "s.> s.a"), ("confirm", "S")]);
    tab.click("Edit");
    tab.see("dialog .notice", "10052");
    tab.fill("subjects", "s.> t,");
    tab.fill("max_bytes", "1.5 MiB");
    tab.confirm("Edit");
    let config = &info(client, "STREAM.INFO.S")["config"];
    assert_eq!(config["subjects"], json!(["s.>", "t,"]));
    assert_eq!(config["max_age"], 365 * 86_400_000_000_000_u64);
    assert_eq!((&config["max_bytes"], &config["num_replicas"]), (&json!(1_572_864), &json!(3)));
    assert_eq!(config["metadata"]["team"], "x");
    assert_eq!(config["description"], "two\nlines ");

    ["s.a", "s.a", "s.b"].iter().for_each(|subject| store(client, subject, "", "x"));
    tab.prepare("Purge", &[("filter", "s.a"), ("confirm", "wrong")]);
    tab.until("document.querySelector('dialog button.danger').disabled");
    tab.fill("confirm", "S");
    tab.confirm("Purge");
    tab.see(".toast", "Purged 2 messages from S");
    assert_eq!(info(client, "STREAM.INFO.S")["state"]["messages"], 1);

    move_leader(&mut scene, "Step down", |scene| leader_at(scene, ""));
    // Without a login the page has only the view of n1, a follower, which does not list itself.
    scene.tab.click("Log out");
    scene.tab.see("dd .badge.plain", "n1");
    scene.tab.log_in("a");
    scene.tab.act("Delete", &[("confirm", "S")]);
    assert_eq!(info(&mut scene.client, "STREAM.NAMES")["total"], 0);
    scene.tab.see(".blank", "No streams yet");
}

#[test]
fn consumers_are_steered_and_their_letters_sent_again() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, .. } = &mut scene;
    add_stream(client, "S", json!({"num_replicas": 3}));
    add_consumer(client, "S", "c", json!({"max_deliver": 1}));
    store(client, "s.first", "Nats-Msg-Id: 1\r\nOwn: kept\r\n", "poison");
    store(client, "s.second", "", "fine");
    tab.go("consumers/A/S/c?tab=dead-letters");
    tab.see(".blank", "No dead letters");
    tab.act("Keep them", &[("max_bytes", "1 MiB")]);
    assert_eq!(info(client, "STREAM.INFO.DEAD_LETTERS")["config"]["max_bytes"], 1 << 20);
    pull(client, "S.c", "+TERM unreadable");
    tab.see("td", "Terminated: unreadable");
    tab.act("Send again", &[]);
    let (headers, payload) = last(client, "S", "s.first");
    assert!(headers.contains("Own: kept") && !headers.contains("Nats-Msg-Id"), "{headers}");
    assert_eq!(payload, "poison");
    assert_eq!(info(client, "STREAM.INFO.S")["state"]["messages"], 3);

    // A later login has the letters from the stream that keeps them.
    tab.click("Log out");
    pull(client, "S.c", "-NAK");
    pull(client, "S.c", "+ACK");
    eventually("both are kept", || {
        (info(client, "STREAM.INFO.DEAD_LETTERS")["state"]["messages"] == 2).then_some(())
    });
    tab.log_in("a");
    tab.see("td", "Out of deliveries");
    tab.see("td", "Terminated: unreadable");
    let mut config = info(client, "STREAM.INFO.S")["config"].take();
    config["subject_transform"] = json!({"src": "s.>", "dest": "s.moved.>"});
    client.api_ok("STREAM.UPDATE.S", &config);
    tab.click("Send again");
    tab.see(".toast", "S would transform s.");
    client.api_ok("STREAM.DELETE.DEAD_LETTERS", &Value::Null);

    let shows = |client: &mut Client, field: &str, value: Value| {
        eventually(field, || (info(client, "CONSUMER.INFO.S.c")[field] == value).then_some(()));
    };
    tab.act("Pause", &[("time", "1h")]);
    shows(client, "paused", json!(true));
    tab.act("Resume", &[]);
    shows(client, "paused", Value::Null);
    tab.prepare("Reset", &[("seq", "2"), ("confirm", "c")]);
    tab.see("dialog", "removes the skipped messages for good");
    tab.confirm("Reset");
    shows(client, "num_pending", json!(2));
    move_leader(&mut scene, "Step down", |scene| leader_at(scene, "/consumer_detail/0"));
    scene.tab.act("Delete", &[("confirm", "c")]);
    assert_eq!(info(&mut scene.client, "CONSUMER.NAMES.S")["total"], 0);
}

#[test]
fn consumers_are_created_edited_and_freed_of_a_message() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, .. } = &mut scene;
    add_stream(client, "S", json!({"num_replicas": 3}));
    tab.go("streams/A/S");
    let fields = [("name", "c"), ("filter_subjects", "s.a"), ("max_ack_pending", "1")];
    tab.prepare("Add consumer", &fields);
    tab.fill("ack_wait", "1h");
    tab.confirm("Add consumer");
    tab.see("h1", "Caught up");
    // Both kinds of server must take an ack subject that the page has made.
    for (seq, leader) in [(1, "n1"), (2, "n2")] {
        client.move_leader("CONSUMER", "S.c", leader);
        store(client, "s.a", "", format!("poison {seq}"));
        pull(client, "S.c", "");
        tab.see("[data-key='Oldest unacknowledged message']", &format!("poison {seq}"));
        tab.act("Terminate", &[("confirm", &seq.to_string())]);
        eventually("the message is given up", || {
            (info(client, "CONSUMER.INFO.S.c")["ack_floor"]["stream_seq"] == seq).then_some(())
        });
    }
    ["third", "fourth"].iter().for_each(|payload| store(client, "s.a", "", payload));
    pull(client, "S.c", "");
    tab.finds("ack-limit", "max_ack_pending of 1");
    tab.act("Delete message", &[("confirm", "3")]);
    assert_eq!(client.api("STREAM.MSG.GET.S", &json!({"seq": 3}))["error"]["err_code"], 10037);

    tab.act("Edit", &[("max_ack_pending", "50"), ("filter_subjects", "s.a s.b")]);
    let config = &info(client, "CONSUMER.INFO.S.c")["config"];
    assert_eq!(config["filter_subjects"], json!(["s.a", "s.b"]));
    assert_eq!(config["max_ack_pending"], 50);
    assert_eq!(config["ack_wait"], 3_600_000_000_000_u64);

    // Creating never overwrites.
    tab.go("consumers");
    tab.prepare("Create", &[("name", "c")]);
    tab.click("Create");
    tab.see("dialog .notice", "already exists");
    tab.click("Cancel");

    // In a small window, the field that enables the button is in sight with it.
    let window = json!({"width": 1280, "height": 600, "deviceScaleFactor": 1, "mobile": false});
    tab.call("Emulation.setDeviceMetricsOverride", window);
    tab.go("streams/A/S");
    tab.prepare("Edit", &[]);
    let in_sight = "((field) => { const {x, y} = field.getBoundingClientRect(); \
        return document.elementFromPoint(x + 9, y + 9) === field })(document.querySelector('[name=confirm]'))";
    assert_eq!(tab.eval(in_sight), true);
}

#[test]
fn keys_and_objects_are_put_and_deleted() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, .. } = &mut scene;
    tab.go("buckets");
    tab.act("Create", &[("name", "b")]);
    tab.act("Put", &[("key", "a.key"), ("value", "one")]);
    assert_eq!(last(client, "KV_b", "$KV.b.a.key").1, "one");
    tab.click("a.key");
    tab.act("Edit", &[("value", "two")]);
    assert_eq!(last(client, "KV_b", "$KV.b.a.key").1, "two");
    tab.see("[data-key='a.key'] tr:nth-child(2)", "one");
    tab.act("Delete", &[("confirm", "a.key")]);
    assert!(last(client, "KV_b", "$KV.b.a.key").0.contains("KV-Operation: DEL"));

    add_stream(client, "KV_copy", json!({"subjects": [], "mirror": {"name": "KV_b"}}));
    eventually("the mirror has caught up", || {
        (info(client, "STREAM.INFO.KV_copy")["state"]["messages"] == 3).then_some(())
    });
    tab.go("buckets/A/KV_copy");
    tab.click("a.key");
    tab.see("[data-key='a.key'] tr:nth-child(2)", "two");
    assert!(!["Put", "Edit"].iter().any(|verb| tab.text().contains(verb)));

    tab.go("buckets");
    tab.act("Create", &[("name", "o"), ("kind", "OBJ")]);
    let content: String = (0..60_000).map(|n| n.to_string()).collect();
    for content in ["replaced", &content] {
        tab.prepare("Put", &[]);
        tab.choose_file(content);
        tab.confirm("Put");
    }
    let described = |client: &mut Client| -> Value {
        serde_json::from_str(&last(client, "OBJ_o", "$O.o.M.Y2hvc2VuLnR4dA==").1).unwrap()
    };
    assert_eq!(described(client)["size"], content.len());
    assert_eq!(info(client, "STREAM.INFO.OBJ_o")["state"]["messages"], 4);
    tab.see("td", "282 KiB");
    tab.click("Download");
    let saved = tab.dir.path().join("chosen.txt");
    eventually("it is saved", || std::fs::read_to_string(&saved).ok().filter(|s| *s == content));
    tab.act("Delete", &[("confirm", "chosen.txt")]);
    assert_eq!(described(client)["deleted"], true);
    assert_eq!(info(client, "STREAM.INFO.OBJ_o")["state"]["messages"], 1);
}

#[test]
fn messages_are_published_requested_and_traced() {
    let Some(mut scene) = Scene::of("a") else { return };
    let Scene { tab, client, servers } = &mut scene;
    add_stream(client, "S", json!({"num_replicas": 3}));
    let mut far =
        Client::connect(servers[1].port, &json!({"user": "a", "pass": "a", "name": "far"}));
    let sid = far.subscribe("help");
    eventually("n1 knows the subscriber", || {
        client.publish("help", "", "", "");
        far.drain(sid).pop()
    });

    add_stream(client, "FULL", json!({"max_msgs": 1, "discard": "new"}));
    store(client, "full.a", "", "x");
    tab.go("live?tab=trace");
    for (subject, seen) in [
        ("help", "to client far, subscribed to help"),
        ("s.a", "S would store it"),
        ("full.a", "FULL would refuse it: maximum messages exceeded"),
        ("lost", "No stream takes lost, and 0 subscribers"),
    ] {
        tab.fill("subject", subject);
        tab.click("Trace");
        tab.see(".trace", seen);
    }
    assert_eq!(info(client, "STREAM.INFO.S")["state"]["messages"], 0);

    far.drain(sid);
    tab.act("Publish", &[("subject", "help"), ("payload", "größer"), ("headers", "A: b:c")]);
    let message = far.next(sid);
    assert_eq!(
        (&*message.headers, &*message.body),
        ("NATS/1.0\r\nA: b:c\r\n\r\n", "größer".as_bytes())
    );

    tab.prepare("Request", &[("subject", "lost")]);
    tab.click("Request");
    tab.see("dialog .notice", "Nobody listens on lost");
    tab.fill("subject", "help");
    tab.click("Request");
    let request = far.next(sid);
    far.publish(&request.reply, "", "", "at your service");
    tab.see("dialog .payload", "at your service");
    tab.click("Cancel");

    tab.go("live?tab=advisories");
    tab.click("Listen");
    let mut n = 0;
    tab.until_with(&super::browser::with_text("td", "CONSUMER.CREATED.S"), || {
        n += 1;
        add_consumer(client, "S", &format!("c{n}"), json!({"num_replicas": 1}));
    });
}

#[test]
fn the_system_account_operates_servers() {
    let Some(mut scene) = Scene::of("sys") else { return };
    let Scene { tab, client, servers } = &mut scene;
    let mut guest =
        Client::connect(servers[1].port, &json!({"user": "b", "pass": "b", "name": "guest"}));
    tab.go("connections");
    tab.click("guest");
    tab.act("Kick", &[("confirm", "guest")]);
    guest.expect_closed();
    tab.see("h1", "Kicked");

    tab.go("servers/n2");
    tab.see(".heading", "Go, version");
    tab.act("Reload", &[]);
    assert!(servers[1].log().contains("Reloaded server configuration"));

    add_stream(client, "S", json!({}));
    add_stream(client, "ALL", json!({"num_replicas": 3}));
    let home = info(client, "STREAM.INFO.S")["cluster"]["leader"].as_str().unwrap().to_owned();
    tab.go(&format!("servers/{home}"));
    tab.prepare("Evacuate", &[("confirm", &home)]);
    tab.see("dialog", "loses this replica");
    tab.confirm("Evacuate");
    eventually("the stream has moved", || {
        let name = home.as_str();
        let left = servers[name[1..].parse::<usize>().unwrap() - 1].get("/jsz")["streams"] == 0;
        (left && info(client, "STREAM.INFO.S")["cluster"]["leader"] != name).then_some(())
    });

    tab.go("overview");
    tab.see("[data-kind=few-replicas]", "Stream ALL has only 2 of its 3 replicas");

    tab.go("servers");
    move_leader(&mut scene, "Move the meta leader", |scene| {
        scene.servers[0].get("/jsz")["meta_cluster"]["leader"].take()
    });
}
