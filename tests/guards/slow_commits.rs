//! Slow work of a stream holds up no route, and what waits for a stream counts against its account.

use nats_server::store::archive::{Entry, Writer};
use nats_server::wire::s2;
use nats_testkit::{
    ACCOUNTS, Client, JETSTREAM, Server, cluster, cluster_of, eventually, eventually_reaches,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// So many subjects make a rollup with a wildcard slow, also in an optimised build.
const SUBJECTS: u64 = 12_000;
const ROLLUP: &str = "NATS/1.0\r\nNats-Rollup: sub\r\n\r\n";

fn create(client: &mut Client, name: &str, mut config: Value) -> Value {
    config["name"] = json!(name);
    client.api_ok(&format!("STREAM.CREATE.{name}"), &config)
}

/// Creates the stream S on all servers. Returns a client of its leader.
fn replicated(servers: &[Server], mut config: Value) -> Client {
    config["num_replicas"] = json!(servers.len());
    let info = create(&mut servers[0].client("a"), "S", config);
    let leader = ["n1", "n2", "n3"].iter().position(|name| info["cluster"]["leader"] == *name);
    servers[leader.unwrap()].client("a")
}

/// Stores a message on each of [`SUBJECTS`] subjects below `prefix`. It sends few at a time, since
/// the events that follow a slow one leave the route anyway.
fn fill(client: &mut Client, prefix: &str) {
    for n in 1..=SUBJECTS {
        let subject = format!("{prefix}.{n}{}", tokens(n % 2 * u64::MAX));
        match n % 20 {
            0 => assert_eq!(client.request(&subject, "", "").json()["seq"], n),
            _ => client.publish(&subject, "", "", ""),
        }
    }
}

/// Ten tokens that spell these bits.
fn tokens(bits: u64) -> String {
    (0..10).map(|at| if (bits >> at) & 1 == 0 { ".a" } else { ".b" }).collect()
}

/// A pattern that matches none of the subjects of [`fill`], for `n` from 1 to 1,022. Half of them
/// have each of its tokens, so the store's Bloom filters do not rule it out.
fn slow_pattern(n: u64) -> String {
    format!("s.*{}", tokens(n))
}

fn state(client: &mut Client, name: &str) -> Value {
    client.api_ok(&format!("STREAM.INFO.{name}"), &Value::Null)["state"].take()
}

#[test]
fn one_slow_commit_holds_up_no_other_stream() {
    const ROLLUPS: u64 = 500;
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut bystander = servers[0].client("b");
    create(&mut bystander, "B", json!({"num_replicas": 2, "storage": "memory"}));
    let mut client = replicated(
        &servers,
        json!({"subjects": ["s.>"], "allow_atomic": true, "allow_rollup_hdrs": true}),
    );
    fill(&mut client, "s");
    let (inbox, sid) = client.inbox();
    for n in 1..=ROLLUPS {
        let (reply, end) =
            if n == ROLLUPS { (&*inbox, "Nats-Batch-Commit: 1\r\n") } else { ("", "") };
        let batch = format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {n}\r\n{end}");
        let headers = format!("NATS/1.0\r\nNats-Rollup: sub\r\n{batch}\r\n");
        client.publish(&slow_pattern(n), reply, &headers, "");
    }
    client.flush();
    (1..=10).for_each(|seq| assert_eq!(bystander.request("B", "", "").json()["seq"], seq));
    let early = client.drain(sid);
    assert!(early.is_empty(), "the bystander waited for {:?}", early[0].json());
    client.stretch_patience(4);
    assert_eq!(client.next(sid).json()["seq"], SUBJECTS + ROLLUPS);
}

#[test]
fn a_commit_that_a_task_finishes_is_acknowledged_in_order() {
    const MESSAGES: u64 = 3000;
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = replicated(&servers, json!({"allow_rollup_hdrs": true, "storage": "memory"}));
    let (inbox, sid) = client.inbox();
    for n in 1..=MESSAGES {
        client.publish("S", &inbox, if n % 70 == 0 { ROLLUP } else { "" }, "");
    }
    (1..=MESSAGES).for_each(|seq| assert_eq!(client.next(sid).json()["seq"], seq));
    for server in &servers {
        eventually("the replica has the last rollup and what follows it", || {
            (server.get("/jsz")["messages"] == MESSAGES % 70 + 1).then_some(())
        });
    }
}

#[test]
fn a_slow_source_does_not_hold_its_route() {
    const ROLLUPS: u64 = 500;
    let servers = cluster_of(2, &format!("{JETSTREAM}{ACCOUNTS}"), |server, at, config| {
        server.configure(&format!("server_tags: [t{at}]\n{config}"));
    });
    let (mut near, mut far) = (servers[0].client("a"), servers[1].client("a"));
    let on = |tag| json!({"tags": [tag]});
    create(
        &mut near,
        "O",
        json!({"subjects": ["s.>"], "allow_rollup_hdrs": true, "placement": on("t0")}),
    );
    let mut config = json!({
        "name": "C", "subjects": ["c.>"], "allow_rollup_hdrs": true, "placement": on("t1"),
        "subject_transform": {"src": "c.>", "dest": "s.>"},
    });
    create(&mut far, "C", config.clone());
    fill(&mut far, "c");
    // An account always takes the same route, so its own messages show whether that one is read.
    let hops = far.subscribe("hop");
    eventually("the interest is known", || {
        near.publish("hop", "", "", "");
        far.drain(hops).pop()
    });
    config["sources"] = json!([{"name": "O"}]);
    far.stretch_patience(4);
    far.api_ok("STREAM.UPDATE.C", &config);
    near.request("s.first", "", "");
    eventually("the source follows", || {
        (state(&mut far, "C")["last_seq"] != SUBJECTS).then_some(())
    });
    // The origin has few subjects, so it is much faster.
    (2..ROLLUPS).for_each(|n| near.publish(&slow_pattern(n), "", ROLLUP, ""));
    assert_eq!(near.request(&slow_pattern(ROLLUPS), ROLLUP, "").json()["seq"], ROLLUPS);
    near.publish("hop", "", "", "last");
    while far.next(hops).body != b"last" {}
    let all = SUBJECTS + ROLLUPS;
    let mut stored = || state(&mut far, "C")["last_seq"].as_u64().unwrap();
    assert!(stored() < all, "the route waited for all of them");
    eventually_reaches(all, "all are stored", stored);
    // Each has a subject of its own, so a repeat would have replaced its first copy.
    let state = state(&mut far, "C");
    assert_eq!([&state["messages"], &state["last_seq"]], [all; 2]);
}

#[test]
fn messages_that_wait_for_streams_count_against_their_account() {
    const STREAMS: usize = 6;
    let jetstream = JETSTREAM.replace('{', "{ max_buffered_size: 100000,");
    let accounts = ACCOUNTS.replacen("jetstream: on", "jetstream: {max_mem: 100K, max_file: 0}", 1);
    let servers = cluster(2, &format!("{jetstream}{accounts}"));
    let mut client = servers[0].client("a");
    let names: Vec<String> = (0..STREAMS).map(|n| format!("S{n}")).collect();
    for name in &names {
        create(&mut client, name, json!({"num_replicas": 2, "storage": "memory"}));
        client.move_leader("STREAM", name, "n1");
    }
    servers[1].signal(Signal::STOP);
    let (inbox, sid) = client.inbox();
    for name in &names {
        // The first is not committed, and the others wait for it. They fit into one stream's queue.
        client.publish(name, "", "", "");
        let headers = "NATS/1.0\r\nNats-Expected-Last-Sequence: 7\r\n\r\n";
        (0..9).for_each(|_| client.publish(name, &inbox, headers, [b'x'; 10_000]));
    }
    let mut refused = vec![client.next(sid)];
    refused.extend(client.drain(sid));
    servers[1].signal(Signal::CONT);
    refused.iter().for_each(|answer| assert_eq!(answer.json()["error"]["code"], 429));
    // 39 of the 54 fit. Messages count twice while they move from one queue to the next.
    assert!(refused.len() <= 36, "{} are refused", refused.len());
}

#[test]
fn old_source_headers_are_not_compared_with_every_source() {
    const MESSAGES: u64 = 100_000;
    let mut writer = Writer::new(Vec::new());
    let state = Entry { name: "state.json".into(), payload_size: 2, ..Entry::default() };
    writer.entry(&state).unwrap();
    writer.write(b"{}").unwrap();
    let headers = b"NATS/1.0\r\nNats-Stream-Source: O 7\r\n\r\n";
    for sequence in 1..=MESSAGES {
        let (name, header_size) = ("x".into(), headers.len() as u64);
        writer
            .entry(&Entry { name, timestamp: 1, sequence, header_size, payload_size: 0 })
            .unwrap();
        writer.write(headers).unwrap();
    }
    writer.entry(&Entry::default()).unwrap();
    let mut archive = Vec::new();
    s2::encode(&writer.finish().unwrap(), &mut archive);

    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    let source = |n| json!({"name": "O", "filter_subject": format!("f{n}")});
    let config = json!({"name": "S", "sources": (0..2000).map(source).collect::<Vec<_>>()});
    let begun = client.api_ok("STREAM.RESTORE.S", &json!({"config": config}));
    let to = begun["deliver_subject"].as_str().unwrap();
    archive.chunks(500_000).for_each(|chunk| _ = client.request(to, "", chunk));
    assert_eq!(client.request(to, "", "").json()["state"]["messages"], MESSAGES);
}

#[test]
fn headers_that_outgrow_an_entry_of_the_log_are_refused() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let config = json!({"allow_atomic": true, "allow_msg_ttl": true, "subject_delete_marker_ttl": 1_000_000_000_000_u64});
    let mut client = replicated(&servers, config);
    let longest = |lines: &str| {
        let head = format!("NATS/1.0\r\n{lines}\r\nFill: ");
        format!("{head}{}\r\n\r\n", "x".repeat(usize::from(u16::MAX) - head.len() - 4))
    };
    let raised = client.request("S", &longest("Nats-TTL: 1"), "").json();
    client.publish("S", "", &longest("Nats-Batch-Id: b\r\nNats-Batch-Sequence: 1"), "");
    let end =
        "NATS/1.0\r\nNats-Batch-Id: b\r\nNats-Batch-Sequence: 2\r\nNats-Batch-Commit: eob\r\n\r\n";
    for answer in [raised, client.request("S", end, "").json()] {
        assert_eq!(answer["error"]["err_code"], 10097, "{answer}");
    }
}

#[test]
fn a_source_names_the_message_that_holds_it_up() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    create(&mut client, "O", json!({}));
    for payload in ["", &"x".repeat(500), ""] {
        assert!(client.request("O", "", payload).json()["error"].is_null());
    }
    create(&mut client, "S", json!({"sources": [{"name": "O"}], "max_msg_size": 400}));
    eventually("it warns", || server.log().contains("of 'O' after sequence 1,").then_some(()));
    client.api_ok("STREAM.MSG.DELETE.O", &json!({"seq": 2}));
    eventually("it goes on", || (state(&mut client, "S")["messages"] == 2).then_some(()));
}

/// Sends 24 MB of reply subjects to a stream that commits nothing, and expects a refusal.
fn assert_replies_are_bounded(first: &str, others: &str) {
    let jetstream = JETSTREAM.replace('{', "{ max_buffered_size: 1MB,");
    let servers = cluster(2, &format!("{jetstream}{ACCOUNTS}"));
    let mut client = servers[0].client("a");
    create(&mut client, "S", json!({"num_replicas": 2, "allow_batched": true}));
    client.move_leader("STREAM", "S", "n1");
    servers[1].signal(Signal::STOP);
    let (inbox, sid) = (format!("in.{}", "x".repeat(3000)), client.subscribe("in.>"));
    client.publish("S", &format!("{inbox}{first}"), "", "");
    (0..8000).for_each(|_| client.publish("S", &format!("{inbox}{others}"), "", ""));
    assert_eq!(client.next(sid).json()["error"]["code"], 429);
    servers[1].signal(Signal::CONT);
}

#[test]
fn reply_subjects_count_as_in_flight() {
    assert_replies_are_bounded("", "");
}

#[test]
fn answers_to_the_pings_of_a_fast_batch_count_as_in_flight() {
    assert_replies_are_bounded(".b.10.ok.1.0.$FI", ".b.10.ok.1.4.$FI");
}
