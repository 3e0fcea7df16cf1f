//! A single server tells files that are missing from those that were deleted.

use nats_testkit::{ACCOUNTS, Client, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// A stream with three messages in each block, and one in the last.
const MESSAGES: u64 = 10;

fn start() -> Server {
    Server::start(&format!("jetstream {{ store_dir: \"<store>\" }}\n{ACCOUNTS}"))
}

fn folder(server: &Server, stream: &str) -> PathBuf {
    server.store().join("jetstream/A/streams").join(stream)
}

fn publish(client: &mut Client, stream: &str) -> Value {
    client.request(stream, "", [0; 9000]).json()["seq"].clone()
}

fn fill(client: &mut Client, stream: &str) {
    client
        .api_ok(&format!("STREAM.CREATE.{stream}"), &json!({"name": stream, "max_bytes": 120_000}));
    (1..=MESSAGES).for_each(|seq| assert_eq!(publish(client, stream), seq));
}

fn state(server: &Server, stream: &str) -> Value {
    server.client("a").api_ok(&format!("STREAM.INFO.{stream}"), &json!(null))["state"].clone()
}

fn kill(server: &mut Server) {
    server.signal(Signal::KILL);
    eventually("the server has ended", || (!server.is_running()).then_some(()));
}

fn metric(server: &Server, name: &str) -> u64 {
    let page = server.page("/metrics");
    let lines = page.lines().filter(|line| line.starts_with(&format!("{name}{{")));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
fn missing_blocks_are_lost_and_keep_their_sequences() {
    // The blocks, the bytes that are left of each, and the lost sequences.
    let cases: [(&[u32], Option<u64>, Vec<u64>); 7] = [
        (&[1], None, vec![1, 2, 3]),
        (&[2], Some(0), vec![4, 6]),
        (&[3], Some(10_000), vec![8, 9]),
        (&[4], None, vec![10]),
        (&[4], Some(0), vec![10]),
        (&[1, 4], Some(100), vec![1, 2, 3, 10]),
        (&[1, 2, 3, 4], None, vec![1, 2, 3, 4, 6, 7, 8, 9, 10]),
    ];
    for is_killed in [false, true] {
        let mut server = start();
        let names = Vec::from_iter((0..cases.len()).map(|n| format!("S{n}")));
        for name in &names {
            let mut client = server.client("a");
            fill(&mut client, name);
            if name != "S0" {
                client.api_ok(&format!("STREAM.MSG.DELETE.{name}"), &json!({"seq": 5}));
            }
        }
        server.stop();
        if is_killed {
            // A crash leaves no index that is up to date.
            server.run();
            kill(&mut server);
            names
                .iter()
                .for_each(|it| fs::remove_file(folder(&server, it).join("msgs/index.db")).unwrap());
        }
        for (name, (blocks, left, _)) in names.iter().zip(&cases) {
            for block in blocks.iter().map(|n| folder(&server, name).join(format!("msgs/{n}.blk")))
            {
                match left {
                    Some(len) => {
                        fs::File::options().write(true).open(block).unwrap().set_len(*len).unwrap()
                    }
                    None => fs::remove_file(block).unwrap(),
                }
            }
        }
        for next in [MESSAGES + 1, MESSAGES + 2] {
            server.run();
            for (name, (.., lost)) in names.iter().zip(&cases) {
                let (state, deleted) = (state(&server, name), u64::from(name != "S0"));
                assert_eq!(state["lost"]["msgs"], json!(lost), "{name}, killed: {is_killed}");
                assert_eq!(state["messages"], next - 1 - deleted - lost.len() as u64, "{name}");
                assert_eq!(publish(&mut server.client("a"), name), next, "{name}");
            }
            let all: usize = cases.iter().map(|(.., lost)| lost.len()).sum();
            assert_eq!(metric(&server, "nats_stream_lost_messages"), all as u64);
            kill(&mut server);
        }
        server.run();
        server.client("a").api_ok("STREAM.PURGE.S0", &json!(null));
        assert_eq!(state(&server, "S0")["lost"], Value::Null);
    }
}

#[test]
fn the_log_has_the_last_messages_of_a_missing_block() {
    let mut server = start();
    fill(&mut server.client("a"), "S");
    server.stop();
    server.run();
    assert_eq!(publish(&mut server.client("a"), "S"), MESSAGES + 1);
    kill(&mut server);
    fs::remove_dir_all(folder(&server, "S").join("msgs")).unwrap();
    server.run();
    // The last message is lost, too, if its block was synced before the kill.
    let state = state(&server, "S");
    let lost = state["lost"]["msgs"].as_array().unwrap().len() as u64;
    assert_eq!(state["messages"], MESSAGES + 1 - lost);
    assert_eq!(publish(&mut server.client("a"), "S"), MESSAGES + 2);
}

fn add_consumer(server: &Server, name: &str) -> Value {
    let config = json!({"durable_name": name, "ack_policy": "explicit"});
    let request = json!({"stream_name": "S", "config": config});
    server.client("a").api_ok(&format!("CONSUMER.CREATE.S.{name}"), &request)
}

#[test]
fn an_interest_stream_keeps_the_messages_of_a_lost_consumer() {
    let mut server = start();
    server.client("a").api_ok("STREAM.CREATE.S", &json!({"name": "S", "retention": "interest"}));
    ["deleted", "lost", "unwanted"].into_iter().for_each(|name| _ = add_consumer(&server, name));
    publish(&mut server.client("a"), "S");
    server.stop();
    server.run();
    server.client("a").api_ok("CONSUMER.DELETE.S.deleted", &json!(null));
    kill(&mut server);
    fs::remove_dir_all(folder(&server, "S").join("obs")).unwrap();
    server.run();
    publish(&mut server.client("a"), "S");
    server.stop();
    server.run();
    assert_eq!(state(&server, "S")["lost"]["consumers"], json!(["lost", "unwanted"]));
    assert_eq!(metric(&server, "nats_stream_lost_consumers"), 2);
    server.client("a").api_ok("CONSUMER.DELETE.S.unwanted", &json!(null));
    assert_eq!(add_consumer(&server, "lost")["num_pending"], 2);
    assert_eq!(state(&server, "S")["lost"], Value::Null);
    kill(&mut server);
    server.run();
    assert_eq!(state(&server, "S")["lost"], Value::Null);
}

#[test]
fn a_missing_stream_is_reported_until_it_is_deleted_or_created() {
    let mut server = start();
    ["deleted", "S", "T"].into_iter().for_each(|name| fill(&mut server.client("a"), name));
    server.client("a").api_ok("STREAM.DELETE.deleted", &json!(null));
    kill(&mut server);
    fs::remove_dir_all(server.store().join("jetstream/A")).unwrap();
    server.run();
    assert!(server.log().contains("Stream 'A > S' is lost"));
    assert_eq!(metric(&server, "nats_jetstream_lost_streams"), 2);
    server.client("a").api_ok("STREAM.DELETE.S", &json!(null));
    fill(&mut server.client("a"), "T");
    assert_eq!(metric(&server, "nats_jetstream_lost_streams"), 0);
    kill(&mut server);
    server.run();
    assert_eq!(metric(&server, "nats_jetstream_lost_streams"), 0);
}

/// Upstream's server removes the scratch folder when it starts, and then deletes without a note.
#[test]
fn what_another_server_has_deleted_is_not_lost() {
    let mut server = start();
    ["S", "T"].into_iter().for_each(|name| fill(&mut server.client("a"), name));
    add_consumer(&server, "C");
    server.stop();
    for dir in [
        server.store().join("jetstream/.snap-staging"),
        folder(&server, "T"),
        folder(&server, "S").join("obs/C"),
    ] {
        fs::remove_dir_all(dir).unwrap();
    }
    for file in ["msgs/1.blk", "msgs/index.db"] {
        fs::remove_file(folder(&server, "S").join(file)).unwrap();
    }
    server.run();
    assert_eq!(state(&server, "S")["lost"], Value::Null);
    assert!(!server.log().contains("is lost"));
}

/// Flips a bit in the subject of a message, which has 9,031 bytes in a stream with a name of one letter.
fn damage(server: &Server, stream: &str, seq: u64, is_split: bool) {
    let (index, at) = if is_split { (seq.div_ceil(3), (seq - 1) % 3) } else { (1, seq - 1) };
    let path = folder(server, stream).join(format!("msgs/{index}.blk"));
    let mut block = fs::read(&path).unwrap();
    block[at as usize * 9031 + 22] ^= 1;
    fs::write(path, block).unwrap();
}

/// The status with which a backup ends.
fn back_up(server: &Server, stream: &str, is_checked: bool) -> String {
    let mut client = server.client("a");
    let (inbox, sid) = client.inbox();
    let request = json!({"deliver_subject": inbox, "chunk_size": 1 << 20, "jsck": is_checked});
    client.api_ok(&format!("STREAM.SNAPSHOT.{stream}"), &request);
    let end = std::iter::repeat_with(|| client.next(sid)).find(|it| it.body.is_empty()).unwrap();
    end.headers.split_whitespace().nth(1).unwrap_or("204").to_owned()
}

#[test]
fn damage_that_a_start_does_not_read_is_lost_too() {
    for key in ["", ", key: secret"] {
        let config = format!("jetstream {{ store_dir: \"<store>\"{key} }}\n{ACCOUNTS}");
        let mut server = Server::start(&config);
        // A get, a consumer, a backup, a backup with a check, and the server by itself find it.
        let cases: [(&str, &[u64]); 5] =
            [("G", &[1, 10]), ("S", &[4, 5, 6]), ("B", &[2]), ("J", &[9]), ("U", &[5, 7])];
        cases.iter().for_each(|(name, _)| fill(&mut server.client("a"), name));
        server.stop();
        // An encrypted stream has larger blocks.
        let is_split = folder(&server, "G").join("msgs/4.blk").exists();
        for (name, seqs) in cases {
            seqs.iter().for_each(|seq| damage(&server, name, *seq, is_split));
        }
        server.run();
        let mut client = server.client("a");
        assert_eq!(client.api("STREAM.MSG.GET.G", &json!({"seq": 1}))["error"]["err_code"], 10037);
        add_consumer(&server, "C");
        let (inbox, sid) = client.inbox();
        client.publish("$JS.API.CONSUMER.MSG.NEXT.S.C", &inbox, "", "7");
        (0..7).for_each(|_| assert_eq!(client.next(sid).body.len(), 9000));
        back_up(&server, "B", false);
        assert_eq!(back_up(&server, "B", false), "204");
        assert_eq!(back_up(&server, "J", true), "204");
        for next in [MESSAGES + 1, MESSAGES + 2] {
            for (name, seqs) in cases {
                let (count, left) = (seqs.len() as u64, next - 1 - seqs.len() as u64);
                eventually("the loss shows", || state(&server, name).get("lost").cloned());
                let state = state(&server, name);
                assert_eq!(state["lost"], json!({"msgs": seqs, "bytes": 9031 * count}), "{name}");
                assert_eq!([&state["messages"], &state["bytes"]], [left, 9031 * left], "{name}");
                let request = json!({"subjects_filter": ">"});
                let info = server.client("a").api_ok(&format!("STREAM.INFO.{name}"), &request);
                assert_eq!(info["state"]["subjects"], json!({name: left}));
                let block = if is_split { seqs[0].div_ceil(3) } else { 1 };
                assert!(folder(&server, name).join(format!("msgs/{block}.blk.damaged")).exists());
                assert_eq!(back_up(&server, name, false), "204", "{name}");
                assert_eq!(publish(&mut server.client("a"), name), next, "{name}");
            }
            assert_eq!(metric(&server, "nats_stream_lost_messages"), 9);
            kill(&mut server);
            server.run();
        }
    }
}

#[test]
fn a_lost_block_brings_no_deleted_message_back() {
    // The tombstones are in the last block, in an earlier one, or in one without messages.
    let cases: [(&str, &[u64], u64, Value); 3] = [
        ("L", &[1, 5], 0, json!([10])),
        ("M", &[1, 5], 3, json!([10, 11, 12])),
        ("E", &[1, 5, 10], 0, Value::Null),
    ];
    for has_index in [true, false] {
        let mut server = start();
        for (name, deleted, more, _) in &cases {
            fill(&mut server.client("a"), name);
            server.stop();
            server.run();
            let mut client = server.client("a");
            for seq in *deleted {
                let request = json!({"seq": seq, "no_erase": true});
                client.api_ok(&format!("STREAM.MSG.DELETE.{name}"), &request);
            }
            (0..*more).for_each(|_| _ = publish(&mut client, name));
        }
        server.stop();
        for (name, ..) in &cases {
            fs::remove_file(folder(&server, name).join("msgs/4.blk")).unwrap();
            if !has_index {
                fs::remove_file(folder(&server, name).join("msgs/index.db")).unwrap();
            }
        }
        for round in 0..2 {
            server.run();
            for (name, _, more, lost) in &cases {
                let get = |seq| {
                    server.client("a").api(&format!("STREAM.MSG.GET.{name}"), &json!({"seq": seq}))
                };
                let held = Vec::from_iter((1..=10).filter(|seq| get(*seq)["error"].is_null()));
                assert_eq!(
                    held,
                    [2, 3, 4, 6, 7, 8, 9],
                    "{name}, index: {has_index}, round {round}"
                );
                let state = state(&server, name);
                assert_eq!(state["last_seq"], MESSAGES + more, "{name}");
                assert!(round > 0 || state["lost"]["msgs"] == *lost, "{name}: {state}");
            }
            kill(&mut server);
            // The blocks have the tombstones again, as upstream's server needs them.
            fs::remove_dir_all(server.store().join("jetstream/.snap-staging")).unwrap();
        }
    }
}

#[test]
fn the_log_names_what_is_lost_and_nothing_else() {
    let mut server = start();
    fill(&mut server.client("a"), "S");
    add_consumer(&server, "C");
    server.stop();
    fs::remove_file(folder(&server, "S").join("msgs/4.blk")).unwrap();
    for file in fs::read_dir(folder(&server, "S").join("obs/C")).unwrap() {
        fs::write(file.unwrap().path(), "").unwrap();
    }
    server.run();
    let log = server.log();
    assert!(log.contains("4.blk") && !log.contains("index.db"), "{log}");
    assert!(log.contains("Consumer 'S > C' is lost") && !log.contains("not on the disk"), "{log}");
}

#[test]
fn a_block_that_vanishes_from_a_running_server_is_lost() {
    let mut server = start();
    fill(&mut server.client("a"), "S");
    server.stop();
    server.run();
    fs::remove_file(folder(&server, "S").join("msgs/2.blk")).unwrap();
    server.client("a").api("STREAM.SNAPSHOT.S", &json!({"deliver_subject": "nobody"}));
    for _ in 0..2 {
        assert_eq!(state(&server, "S")["lost"]["msgs"], json!([4, 5, 6]));
        assert_eq!(back_up(&server, "S", false), "204");
        kill(&mut server);
        server.run();
    }
}
