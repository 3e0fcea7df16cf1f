//! What a tenant does to its own streams' files, memory and Raft logs stays within its account.

use nats_server::store::archive::{Entry, Writer};
use nats_server::wire::s2;
use nats_testkit::{ACCOUNTS, Client, JETSTREAM, Server, cluster, eventually};
use serde_json::{Value, json};

#[track_caller]
fn assert_jetstream_runs(server: &Server) {
    assert!(!server.log().contains("critical write error"));
    server.client("b").api_ok("INFO", &Value::Null);
}

#[test]
fn deleting_or_purging_a_stream_during_its_sync_is_no_disk_failure() {
    let jetstream = "jetstream { store_dir: \"<store>\", sync_interval: always }";
    let server = Server::start(&format!("{jetstream}{ACCOUNTS}"));
    let mut a = server.client("a");
    for _ in 0..100 {
        a.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
        a.publish("S", "", "", "m");
        a.api_ok("STREAM.DELETE.S", &Value::Null);
    }
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S", "max_bytes": 100_000}));
    for _ in 0..30 {
        // The second message begins a block, so the folder needs a sync.
        (0..2).for_each(|_| a.publish("S", "", "", [0; 20_000]));
        a.api_ok("STREAM.PURGE.S", &Value::Null);
    }
    assert_jetstream_runs(&server);
}

#[test]
fn a_message_cannot_make_its_block_read_as_compressed() {
    let server = Server::start(&format!("max_payload: 32MB\n{JETSTREAM}{ACCOUNTS}"));
    let mut writer = Writer::new(Vec::new());
    writer
        .entry(&Entry { name: "state.json".into(), payload_size: 2, ..Entry::default() })
        .unwrap();
    writer.write(b"{}").unwrap();
    // The record's length reads as the mark, and its sequence and time as the identifier of S2.
    let payload = vec![0; u32::from_le_bytes(*b"cmp\x01") as usize - 31];
    let message = Entry {
        name: "S".into(),
        sequence: u64::from_le_bytes(*b"\0\0\xff\x06\0\0S2"),
        timestamp: i64::from_le_bytes(*b"sTwO\0\0\0\x18"),
        header_size: 0,
        payload_size: payload.len() as u64,
    };
    writer.entry(&message).unwrap();
    writer.write(&payload).unwrap();
    writer.entry(&Entry::default()).unwrap();
    let mut archive = Vec::new();
    s2::encode(&writer.finish().unwrap(), &mut archive);

    let mut a = server.client("a");
    let begun = a.api_ok("STREAM.RESTORE.S", &json!({"config": {"name": "S", "max_msgs": 1}}));
    let to = begun["deliver_subject"].as_str().unwrap();
    a.request(to, "", archive);
    let restored = a.request(to, "", "").json();
    // This would evict the message, and read its block for that.
    a.publish("S", "", "", "m");
    a.flush();
    assert_jetstream_runs(&server);
    assert!(restored["error"].is_object(), "{restored}");
}

#[test]
fn scattered_messages_in_memory_take_little_more_than_they_count() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = server.client("a");
    let subjects = ["often", "once.*"];
    let config =
        json!({"name": "S", "subjects": subjects, "storage": "memory", "max_msgs_per_subject": 1});
    a.api_ok("STREAM.CREATE.S", &config);
    let mut keep = |numbers: std::ops::Range<u32>| {
        for n in numbers {
            a.send("PUB often 0\r\n\r\n".repeat(511));
            a.request(&format!("once.{n}"), "", "");
        }
        server.peak_memory()
    };
    let (before, after) = (keep(0..50), keep(50..650));
    assert!(after < before + 10, "from {before} to {after} MiB");
}

#[test]
fn an_entry_from_a_tenants_leaf_node_makes_no_request_in_the_system_account() {
    let accounts = ACCOUNTS.replace("A { jetstream: on", "A { jetstream {cluster_traffic: owner}");
    let servers =
        cluster(2, &format!("{JETSTREAM}{accounts}leafnodes {{listen: \"127.0.0.1:-1\"}}"));
    let config = json!({"name": "S", "num_replicas": 2});
    let group = servers[0].client("a").api_ok("STREAM.CREATE.S", &config)["cluster"].take();
    let leader = &servers[usize::from(group["leader"] == "n2")];
    let port = eventually("leaf nodes are accepted", || {
        let log = leader.log();
        log.split_once("leafnode connections on 127.0.0.1:")?.1.lines().next()?.parse().ok()
    });
    let leaf = |user: &str| {
        let mut leaf = Client::open(port);
        let connect = json!({"user": user, "pass": user, "name": user, "server_id": user});
        leaf.send(format!("CONNECT {connect}\r\n"));
        leaf.flush();
        leaf
    };
    let (_trusted, mut tenant, mut system) = (leaf("sys"), leaf("a"), leader.client("sys"));
    let request = "$JS.API.ACCOUNT.PURGE.B";
    let (requests, last) = (system.subscribe(request), system.subscribe("_INBOX.last"));
    system.flush();
    let group = group["raft_group"].as_str().unwrap();
    // A purge, the deletion of a message, and a purge whose answer shows that all were applied.
    for (op, reply) in [('\x05', request), ('\x06', request), ('\x05', "_INBOX.last")] {
        let entry = format!("{op}{}", json!({"stream": "S", "reply": reply}));
        tenant.send(format!("LMSG $NRG.P.{group} {}\r\n{entry}\r\n", entry.len()));
    }
    system.next(last);
    assert!(system.drain(requests).is_empty());
}

#[test]
fn a_stream_at_its_limit_does_not_write_its_subjects_again_for_each_block() {
    // With a time, the log writes no zeros ahead of its records.
    let jetstream = "jetstream { store_dir: '<store>', sync_interval: '1s' }";
    let server = Server::start(&format!("{jetstream}{ACCOUNTS}"));
    let mut a = server.client("a");
    // Blocks have 32 KB, and the index would have about 100 KB.
    a.api_ok("STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s.*"], "max_bytes": 120_000}));
    let written = || {
        let counts = std::fs::read_to_string(format!("/proc/{}/io", server.pid())).unwrap();
        let line = counts.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap();
        line.parse::<u64>().unwrap()
    };
    let blocks = server.store().join("jetstream/A/streams/S/msgs");
    let before = written();
    for round in 0..16 {
        (0..32).for_each(|n| a.publish(&format!("s.{round}-{n:0960}"), "", "", ""));
        a.request("s.last", "", "");
        if round > 4 {
            let spent = blocks.join(format!("{}.blk", round - 4));
            eventually("the oldest block is removed", || (!spent.exists()).then_some(()));
        }
    }
    assert!(blocks.join("16.blk").exists());
    let (stored, written) = (16 * 32_000, written() - before);
    // Each message goes to the log and to its block.
    assert!(written < stored * 5 / 2, "{written}");
}

#[test]
fn small_messages_do_not_keep_the_space_of_replaced_ones() {
    let server = Server::start(&format!("{JETSTREAM}{ACCOUNTS}"));
    let mut client = server.client("a");
    let config = json!({"name": "S", "subjects": ["s.*"], "max_msgs_per_subject": 1});
    client.api_ok("STREAM.CREATE.S", &config);
    for n in 0..110 {
        client.request("s.large", "", vec![b'x'; 1_000_000]);
        client.request(&format!("s.{n}"), "", "");
    }
    eventually("the blocks are compacted", || {
        let blocks = std::fs::read_dir(server.store().join("jetstream/A/streams/S/msgs")).unwrap();
        let bytes: u64 = blocks.flatten().flat_map(|it| it.metadata()).map(|it| it.len()).sum();
        (bytes < 80_000_000).then_some(())
    });
}
