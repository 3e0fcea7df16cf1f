//! An archive is checked and counted like the requests that would have made its stream, and its
//! transfer holds nothing that other accounts need.

use nats_server::base::limits::MAX_ACCOUNT_ASSIGNMENT_BYTES;
use nats_server::jetstream::plan::table::{Change, Op, Table};
use nats_server::model::{ConsumerState, Pending};
use nats_server::store::archive::{Entry, Writer};
use nats_server::store::consumer::codec;
use nats_server::store::file::compress::compress;
use nats_server::store::file::hash::KeyedHash;
use nats_server::store::file::index::Index;
use nats_server::store::file::record::{append_message, append_skipped, append_tombstone};
use nats_server::store::file::state::{BlockState, Totals};
use nats_server::wire::s2;
use nats_testkit::{
    ACCOUNTS, Client, JETSTREAM, PATIENCE, Server, cluster, eventually, eventually_after,
};
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

/// Account A has small limits, B has none.
fn server() -> Server {
    Server::start(&format!(
        "{JETSTREAM}accounts {{
            A {{
                jetstream {{ max_file: 2M, max_mem: 2M, max_streams: 2, max_consumers: 2 }}
                users: [{{user: a, password: a}}]
            }}
            B {{ jetstream: on, users: [{{user: b, password: b}}] }}
        }}"
    ))
}

/// An entry of an archive, and its content.
type Part = (Entry, Vec<u8>);

fn document(name: &str, content: &Value) -> Part {
    let content = content.to_string().into_bytes();
    (Entry { name: name.into(), payload_size: content.len() as u64, ..Entry::default() }, content)
}

fn message(sequence: u64, subject: &str, headers: &str, payload: &[u8]) -> Part {
    let entry = Entry {
        name: subject.into(),
        timestamp: SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as i64,
        sequence,
        header_size: headers.len() as u64,
        payload_size: payload.len() as u64,
    };
    (entry, [headers.as_bytes(), payload].concat())
}

fn packed(content: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    s2::encode(content, &mut packed);
    packed
}

/// An archive without its end.
fn unfinished(consumers: &[Value], messages: Vec<Part>) -> Writer<Vec<u8>> {
    let state = document("state.json", &json!({"consumer_count": consumers.len()}));
    let consumers = consumers.iter().enumerate().map(|(n, config)| {
        document(&format!("consumers/c{n}"), &json!({"config": config, "state": {}}))
    });
    let mut writer = Writer::new(Vec::new());
    for (entry, content) in [state].into_iter().chain(consumers).chain(messages) {
        writer.entry(&entry).unwrap();
        writer.write(&content).unwrap();
    }
    writer
}

fn archive(consumers: &[Value], messages: Vec<Part>) -> Vec<u8> {
    let mut writer = unfinished(consumers, messages);
    writer.entry(&Entry::default()).unwrap();
    packed(&writer.finish().unwrap())
}

fn begin(client: &mut Client, name: &str) -> Value {
    client.api(&format!("STREAM.RESTORE.{name}"), &json!({"config": {"name": name}}))
}

/// Restores the stream `S`; returns the last answer.
fn restore(client: &mut Client, archive: &[u8]) -> Value {
    let begun = begin(client, "S");
    let to = begun["deliver_subject"].as_str().unwrap();
    archive.chunks(500_000).for_each(|chunk| _ = client.request(to, "", chunk));
    client.request(to, "", "").json()
}

#[track_caller]
fn assert_refused(answer: &Value, why: &str) {
    let description = answer["error"]["description"].as_str().unwrap_or_default();
    assert!(description.contains(why), "{answer:.300}");
}

#[test]
fn a_long_gap_between_two_messages_costs_nothing() {
    let server = server();
    let mut a = server.client("a");
    let messages = vec![message(1, "S", "", b"m"), message(1 << 60, "S", "", b"m")];
    assert_eq!(restore(&mut a, &archive(&[], messages))["state"]["messages"], 2);
    let details = a.api("STREAM.INFO.S", &json!({"deleted_details": true}));
    assert_refused(&details, "deleted details would exceed");
}

/// An archive of a server before 2.15, with these files after the configuration.
fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    tar_with_meta(br#"{"name":"S"}"#, files)
}

fn tar_header(name: &str, size: u64) -> [u8; 512] {
    let mut head = [0_u8; 512];
    head[..name.len()].copy_from_slice(name.as_bytes());
    head[124..135].copy_from_slice(format!("{size:011o}").as_bytes());
    head[148..156].fill(b' ');
    let sum: u32 = head.iter().map(|byte| u32::from(*byte)).sum();
    head[148..154].copy_from_slice(format!("{sum:06o}").as_bytes());
    head
}

fn tar_file(name: &str, content: &[u8]) -> Vec<u8> {
    let mut out = [&tar_header(name, content.len() as u64)[..], content].concat();
    out.resize(out.len().next_multiple_of(512), 0);
    out
}

fn tar_with_meta(meta: &[u8], files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut out = tar_file("meta.inf", meta);
    out.extend(files.iter().flat_map(|(name, content)| tar_file(name, content)));
    out.resize(out.len() + 1024, 0);
    packed(&out)
}

/// The first block of the stream `S`, with a message for each sequence.
fn block(seqs: &[u64], subject: &str, payload: &[u8]) -> Vec<u8> {
    let (mut block, hash) = (Vec::new(), KeyedHash::for_block("S", 1));
    for seq in seqs {
        append_message(&mut block, &hash, *seq, 1, subject.as_bytes(), b"", payload).unwrap();
    }
    block
}

#[test]
fn messages_that_nobody_could_publish_are_refused() {
    let server = server();
    let mut a = server.client("a");
    for subject in ["s 0\r\n\r\nRMSG B x", "a b", "", "a..b"] {
        let new = archive(&[], vec![message(1, subject, "", b"m")]);
        let old = tar(&[("msgs/1.blk", &block(&[1], subject, b"m"))]);
        for archive in [new, old] {
            assert_refused(&restore(&mut a, &archive), "invalid subject");
        }
    }
    let headers = format!("NATS/1.0\r\nK: {}\r\n\r\n", "v".repeat(70_000));
    let long = archive(&[], vec![message(1, "S", &headers, b"m")]);
    assert_refused(&restore(&mut a, &long), "64 KB of headers");
    let large = tar(&[("msgs/1.blk", &block(&[1], "S", &vec![0; 1_500_000]))]);
    assert_refused(&restore(&mut a, &large), "exceeds maximum size");
    let odd = archive(&[], vec![message(1, "a.*", "", b"m"), message(2, "a.>.b", "", b"m")]);
    assert_eq!(restore(&mut a, &odd)["state"]["messages"], 2);
}

#[test]
fn consumers_that_nobody_could_create_are_refused() {
    let server = server();
    let mut a = server.client("a");
    for (consumers, why) in [
        (vec![json!({}); 3], "maximum consumers limit reached"),
        (vec![json!({"deliver_subject": "a b"})], "failed to add consumer"),
        (vec![json!({"deliver_subject": "S"})], "cycle"),
        (vec![json!({"filter_subject": "a..b"})], "failed to add consumer"),
        (vec![json!({"durable_name": "../x"})], "under its name"),
    ] {
        assert_refused(&restore(&mut a, &archive(&consumers, vec![])), why);
    }
    let meta = br#"{"deliver_subject":"a b"}"#;
    let sum = KeyedHash::named("S/c").hex(meta);
    let old = tar(&[("obs/c/meta.inf", meta), ("obs/c/meta.sum", sum.as_bytes())]);
    assert_refused(&restore(&mut a, &old), "failed to add consumer");
    let allowed = archive(&[json!({"durable_name": "c0"}), json!({"num_replicas": 3})], vec![]);
    assert_eq!(restore(&mut a, &allowed)["state"]["consumer_count"], 2);
}

#[test]
fn all_that_an_archive_brings_counts_against_the_account() {
    let server = server();
    let mut a = server.client("a");
    let mut compressed = Vec::new();
    compress(&block(&[1, 2, 3], "S", &vec![0; 900_000]), &mut compressed);
    let sparse_seqs: Vec<u64> = (1..3000).map(|n| n * 60_000).collect();
    let sparse = sparse_seqs.iter().map(|seq| message(*seq, "S", "", b""));
    for archive in [
        tar(&[("msgs/1.blk", &compressed)]),
        tar(&[("msgs/1.blk", &block(&sparse_seqs, "S", b""))]),
        tar(&[("obs/c/o.dat", &vec![0; 20 << 20])]),
        archive(&[], sparse.collect()),
    ] {
        assert_refused(&restore(&mut a, &archive), "insufficient storage");
    }
    assert_eq!(a.api_ok("INFO", &json!(null))["storage"], 0);
}

#[test]
fn an_archive_counts_while_it_arrives() {
    let server = server();
    let mut a = server.client("a");
    let large =
        || vec![message(1, "S", "", &vec![0; 700_000]), message(2, "S", "", &vec![0; 700_000])];
    let begun = begin(&mut a, "T");
    let first = packed(&unfinished(&[], large()).finish().unwrap());
    a.request(begun["deliver_subject"].as_str().unwrap(), "", first);
    assert_refused(&restore(&mut a, &archive(&[], large())), "insufficient storage");
}

#[test]
fn an_archived_index_is_not_believed() {
    let server = server();
    let block = block(&[1], "S", &[0; 10_000]);
    let totals =
        Totals { messages: 5, bytes: 1, first_seq: 1, first_ns: 1, last_seq: 5, last_ns: 1 };
    let state = BlockState {
        index: 1,
        messages: 5,
        bytes: 1,
        first_seq: 1,
        first_ns: 1,
        last_seq: 5,
        last_ns: 1,
        ..BlockState::default()
    };
    let last_hash = *block.last_chunk().unwrap();
    let mut index = Vec::new();
    Index { totals, blocks: vec![state], last_block: 1, last_hash, ..Index::default() }
        .encode(&mut index);
    index.extend(KeyedHash::named("S").sum(&[&index]));
    let archive = tar(&[("msgs/1.blk", &block), ("msgs/index.db", &index)]);
    let state = &restore(&mut server.client("a"), &archive)["state"];
    assert_eq!((&state["messages"], &state["bytes"]), (&json!(1), &json!(block.len())));
    assert_eq!(state["last_seq"], 5, "sequences never go back");
}

#[test]
fn restores_under_way_count_as_streams() {
    let server = server();
    let mut a = server.client("a");
    assert!(begin(&mut a, "R1")["error"].is_null() && begin(&mut a, "R2")["error"].is_null());
    assert_refused(&begin(&mut a, "R3"), "maximum number of streams");
    assert_refused(&a.api("STREAM.CREATE.S", &json!({"name": "S"})), "maximum number of streams");
}

#[test]
fn an_account_has_a_limited_number_of_transfers() {
    let server = server();
    let mut b = server.client("b");
    b.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    let begun: Vec<Value> = (0..17).map(|n| begin(&mut b, &format!("R{n}"))).collect();
    assert_refused(&begun[16], "too many snapshots and restores");
    let snapshot = json!({"deliver_subject": "backup"});
    assert_refused(&b.api("STREAM.SNAPSHOT.S", &snapshot), "too many snapshots and restores");
    assert!(restore(&mut server.client("a"), &archive(&[], vec![]))["error"].is_null());
    b.request(begun[0]["deliver_subject"].as_str().unwrap(), "", "");
    b.api_ok("STREAM.SNAPSHOT.S", &snapshot);
}

#[test]
fn a_cluster_forgets_the_stream_of_a_refused_restore() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = servers[0].client("a");
    let (inbox, answers) = a.inbox();
    for n in 0..33 {
        a.publish(
            &format!("$JS.API.STREAM.RESTORE.R{n}"),
            &inbox,
            "",
            r#"{"config":{"storage":"file"}}"#,
        );
    }
    let answers: Vec<Value> = (0..33).map(|_| a.next(answers).json()).collect();
    let (begun, refused): (Vec<_>, Vec<_>) = answers.iter().partition(|one| one["error"].is_null());
    assert_refused(refused.first().unwrap_or(&begun[0]), "too many snapshots and restores");
    eventually("only the running restores are left", || {
        let total = a.api_ok("STREAM.NAMES", &json!(null))["total"].as_u64().unwrap();
        (total <= begun.len() as u64).then_some(())
    });
}

#[test]
fn a_cluster_refuses_a_consumer_whose_state_it_could_not_assign() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut state = ConsumerState::default();
    (state.delivered.stream_seq, state.delivered.consumer_seq) = (1_000_000, 1_000_000);
    let pending = |seq| (seq, Pending { sequence: seq, timestamp: 0 });
    state.pending = (1..=1_000_000).map(pending).collect();
    let config = br#"{"Name":"c","durable_name":"c","ack_policy":"explicit"}"#;
    let (sum, state) = (KeyedHash::named("S/c").hex(config), codec::encode(&state, 0));
    let archive = tar(&[
        ("obs/c/meta.inf", config),
        ("obs/c/meta.sum", sum.as_bytes()),
        ("obs/c/o.dat", &state),
    ]);
    assert_refused(&restore(&mut servers[0].client("a"), &archive), "that a cluster restores");
}

#[test]
fn a_restored_consumer_keeps_nothing_beyond_the_last_message() {
    let mut state = ConsumerState::default();
    (state.delivered.stream_seq, state.delivered.consumer_seq) = (1000, 1000);
    state.pending = (1..=1000).map(|seq| (seq, Pending { sequence: seq, timestamp: 0 })).collect();
    state.redelivered = (1..=1000).map(|seq| (seq, 1)).collect();
    let config = json!({"Name": "c", "durable_name": "c", "ack_policy": "explicit"});
    let meta = config.to_string();
    let old = tar(&[
        ("obs/c/meta.inf", meta.as_bytes()),
        ("obs/c/meta.sum", KeyedHash::named("S/c").hex(meta.as_bytes()).as_bytes()),
        ("obs/c/o.dat", &codec::encode(&state, 0)),
        ("msgs/1.blk", &block(&[1, 2], "S", b"m")),
    ]);
    let mut writer = Writer::new(Vec::new());
    for (entry, content) in [
        document("state.json", &json!({"consumer_count": 1, "last_seq": 2})),
        document("consumers/c", &json!({"config": config, "state": state})),
        message(1, "S", "", b"m"),
        message(2, "S", "", b"m"),
        Part::default(),
    ] {
        writer.entry(&entry).unwrap();
        writer.write(&content).unwrap();
    }
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    for (user, archive) in [("a", old), ("b", packed(&writer.finish().unwrap()))] {
        let mut client = servers[0].client(user);
        assert_eq!(restore(&mut client, &archive)["state"]["messages"], 2);
        let info = client.api_ok("CONSUMER.INFO.S.c", &Value::Null);
        assert_eq!([&info["num_ack_pending"], &info["num_redelivered"]], [2, 2], "{user}");
    }
}

#[test]
fn states_that_wait_for_the_last_message_are_limited() {
    let server = server();
    let mut state = ConsumerState::default();
    (state.delivered.stream_seq, state.delivered.consumer_seq) = (5, 5);
    let (mut state, mut files) = (codec::encode(&state, 0), Vec::new());
    // The first version of the format allows padding.
    state.resize(40 << 20, 0);
    state[1] = 1;
    for name in ["c", "d"] {
        let meta =
            json!({"Name": name, "durable_name": name, "ack_policy": "explicit"}).to_string();
        let sum = KeyedHash::named(&format!("S/{name}")).hex(meta.as_bytes());
        files.push((format!("obs/{name}/meta.inf"), meta.into_bytes()));
        files.push((format!("obs/{name}/meta.sum"), sum.into_bytes()));
        files.push((format!("obs/{name}/o.dat"), state.clone()));
    }
    let files = Vec::from_iter(files.iter().map(|(name, content)| (&**name, &**content)));
    assert_refused(&restore(&mut server.client("b"), &tar(&files)), "is too large");
}

#[test]
fn an_index_that_names_a_future_record_is_not_believed() {
    let server = server();
    let mut a = server.client("a");
    // A repair would write this record for the last sequence of the index.
    let mut skipped = Vec::new();
    append_skipped(&mut skipped, &KeyedHash::for_block("S", 2), 5, 1).unwrap();
    let first = BlockState {
        index: 1,
        messages: 1,
        bytes: 1 << 50,
        first_seq: 1,
        last_seq: 1,
        first_ns: 1,
        last_ns: 1,
        ..BlockState::default()
    };
    let second =
        BlockState { index: 2, first_seq: 6, last_seq: 5, last_ns: 1, ..BlockState::default() };
    let totals =
        Totals { messages: 1, bytes: 1 << 50, first_seq: 1, first_ns: 1, last_seq: 5, last_ns: 1 };
    let last_hash = *skipped.last_chunk().unwrap();
    let mut index = Vec::new();
    Index { totals, blocks: vec![first, second], last_block: 2, last_hash, ..Index::default() }
        .encode(&mut index);
    index.extend(KeyedHash::named("S").sum(&[&index]));
    let files = [("msgs/1.blk", &block(&[1], "S", b"m")[..]), ("msgs/index.db", &index)];
    let state = restore(&mut a, &tar(&files))["state"].take();
    assert_eq!((&state["bytes"], &state["last_seq"]), (&json!(32), &json!(5)));
}

#[test]
fn only_the_messages_of_archived_blocks_are_kept() {
    let server = server();
    let mut a = server.client("a");
    // The store would keep these tombstones for good, and search every empty block for each.
    let (mut tombstones, hash) = (Vec::new(), KeyedHash::for_block("S", 50));
    (0..30_000).for_each(|_| _ = append_tombstone(&mut tombstones, &hash, 2, 7).unwrap());
    let first = block(&[1, 2, 3], "S", b"m");
    let empty: Vec<String> = (2..50).map(|n| format!("msgs/{n}.blk")).collect();
    let mut files = vec![("msgs/1.blk", &first[..]), ("msgs/50.blk", &tombstones)];
    files.extend(empty.iter().map(|name| (name.as_str(), &b""[..])));
    let state = restore(&mut a, &tar(&files))["state"].take();
    assert_eq!((&state["messages"], &state["last_seq"]), (&json!(2), &json!(3)));
    let list = |dir: &str| -> Vec<_> {
        let all = std::fs::read_dir(server.store().join("jetstream/A/streams").join(dir)).unwrap();
        all.map(|file| file.unwrap().path()).collect()
    };
    assert_eq!(list("").len(), 1, "nothing staged is left");
    let mut blocks = list("S/msgs");
    blocks.retain(|path| path.extension().unwrap() == "blk");
    let sizes: Vec<u64> = blocks.iter().map(|path| path.metadata().unwrap().len()).collect();
    assert_eq!(sizes, [64]);
    assert_eq!(a.request("S", "", "m").json()["seq"], 4);
}

#[test]
fn scattered_tombstones_and_listed_blocks_count_with_their_memory() {
    let server = server();
    let (mut tombstones, hash) = (Vec::new(), KeyedHash::for_block("S", 1));
    (1..50_000).for_each(|n| _ = append_tombstone(&mut tombstones, &hash, n << 20, 7).unwrap());
    let listed = |index: u32| {
        let seq = u64::from(index);
        BlockState { index, messages: 1, first_seq: seq, last_seq: seq, ..BlockState::default() }
    };
    let totals = Totals { messages: 50_000, first_seq: 1, last_seq: 50_000, ..Totals::default() };
    let mut index = Vec::new();
    Index { totals, blocks: (1..=50_000).map(listed).collect(), ..Index::default() }
        .encode(&mut index);
    index.extend(KeyedHash::named("S").sum(&[&index]));
    for file in [("msgs/1.blk", &tombstones[..]), ("msgs/index.db", &index)] {
        assert_refused(&restore(&mut server.client("a"), &tar(&[file])), "insufficient storage");
    }
}

#[test]
fn documents_take_no_more_memory_than_they_count() {
    let server = server();
    let mut a = server.client("a");
    // A tree of these objects takes a hundred times the text's length.
    let objects = format!("[{}0]", r#"{"":{"":{"":0}}},"#.repeat(200_000));
    let wide = format!(r#"{{"name":"S","x":{objects}}}"#);
    let archive_of = |documents: &[(&str, &str)]| {
        let mut writer = Writer::new(Vec::new());
        for (name, text) in documents {
            let (name, payload_size) = (name.as_bytes().to_vec(), text.len() as u64);
            writer.entry(&Entry { name, payload_size, ..Entry::default() }).unwrap();
            writer.write(text.as_bytes()).unwrap();
        }
        packed(&writer.finish().unwrap())
    };
    let consumer = |text: &str| {
        archive_of(&[("state.json", r#"{"consumer_count":1}"#), ("consumers/c", text)])
    };
    let sum = KeyedHash::named("S/c").hex(wide.as_bytes());
    let files = [("obs/c/meta.inf", wide.as_bytes()), ("obs/c/meta.sum", sum.as_bytes())];
    for (archive, why) in [
        (archive_of(&[("state.json", &wide)]), "truncated"),
        (consumer(&format!(r#"{{"state":{wide}}}"#)), "truncated"),
        (tar_with_meta(wide.as_bytes(), &[("errors.txt", b"no luck")]), "no luck"),
        (consumer(&format!(r#"{{"config":{wide}}}"#)), "is too large"),
        (tar(&files), "is too large"),
    ] {
        let answer = restore(&mut a, &archive);
        assert!(server.peak_memory() < 200, "{} MiB", server.peak_memory());
        assert_refused(&answer, why);
    }
}

#[test]
fn expired_messages_count_too() {
    let server = server();
    let expired = (1..=4).map(|seq| {
        let (entry, content) =
            message(seq, "S", "NATS/1.0\r\nNats-TTL: 1\r\n\r\n", &vec![0; 900_000]);
        (Entry { timestamp: 1, ..entry }, content)
    });
    let answer = restore(&mut server.client("a"), &archive(&[], expired.collect()));
    assert_refused(&answer, "insufficient storage");
}

#[test]
fn earlier_gaps_cost_a_message_no_time() {
    let server = server();
    let seqs = (1..=60_000).map(|n| 2 * n).chain(120_001..=180_000);
    let archive = archive(&[], seqs.map(|seq| message(seq, "S", "", b"")).collect());
    assert_eq!(restore(&mut server.client("b"), &archive)["state"]["messages"], 120_000);
}

#[test]
fn snapshots_keep_no_multiple_of_what_an_account_stores() {
    let server = server();
    let mut b = server.client("b");
    b.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    // The start of each message does not compress, so that a snapshot waits for acks.
    for n in 0..6 {
        let hash = KeyedHash::for_block("S", n);
        let mut payload: Vec<u8> =
            (0..2000_u32).flat_map(|at| hash.sum(&[&at.to_le_bytes()])).collect();
        payload.resize(1_000_000, 0);
        b.request("S", "", payload);
    }
    b.subscribe("backup");
    let (inbox, answers) = b.inbox();
    let request = r#"{"deliver_subject":"backup","chunk_size":1024,"window_size":1024}"#;
    (0..16).for_each(|_| b.publish("$JS.API.STREAM.SNAPSHOT.S", &inbox, "", request));
    let answers: Vec<Value> = (0..16).map(|_| b.next(answers).json()).collect();
    let refused = answers.iter().find(|one| !one["error"].is_null());
    assert_refused(refused.unwrap_or(&answers[0]), "too many snapshots and restores");
}

#[test]
fn a_restored_state_takes_room_in_the_table_of_assignments() {
    let state = ConsumerState {
        redelivered: (1..=1000).map(|seq| (seq, 1)).collect(),
        ..ConsumerState::default()
    };
    let read = |op: Op, assignment: Value| {
        Change::decode(&[&[op as u8], assignment.to_string().as_bytes()].concat()).unwrap()
    };
    let (mut table, client) = (Table::default(), json!({"acc": "A"}));
    table.apply(&read(Op::AssignStream, json!({"client": client, "stream": {"name": "S"}})));
    let consumer =
        json!({"client": client, "stream": "S", "name": "c", "consumer": {}, "state": state});
    let rest = MAX_ACCOUNT_ASSIGNMENT_BYTES - 10_000;
    table.apply(&read(Op::AssignConsumer, consumer.clone()));
    assert!(table.check_room("A", rest).is_err());
    table.apply(&read(Op::RemoveConsumer, consumer));
    assert!(table.check_room("A", rest).is_ok());
}

#[test]
fn a_batch_cannot_multiply_a_restored_counter() {
    let server = server();
    let mut client = server.client("a");
    let config = json!({
        "name": "S", "subjects": ["k"], "allow_msg_counter": true, "allow_atomic": true,
        "max_bytes": 1_000_000,
    });
    let counter = json!({"val": "1".repeat(200_000)}).to_string();
    let begun = client.api_ok("STREAM.RESTORE.S", &json!({"config": config}));
    let to = begun["deliver_subject"].as_str().unwrap();
    client.request(to, "", archive(&[], vec![message(1, "k", "", counter.as_bytes())]));
    assert!(client.request(to, "", "").json()["error"].is_null());
    let block = |seq: usize, more: &str| {
        let batch = format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {seq}");
        format!("NATS/1.0\r\nNats-Incr: +1\r\n{batch}\r\n{more}\r\n")
    };
    (1..50).for_each(|seq| client.publish("k", "", &block(seq, ""), ""));
    let answer = client.request("k", &block(50, "Nats-Batch-Commit: 1\r\n"), "").json();
    assert_refused(&answer, "resource limits exceeded for account");
}

#[test]
fn an_index_cannot_list_more_blocks_than_messages() {
    const BLOCKS: usize = 1 << 21;
    let server = server();
    // Version 1, empty totals, no subjects, and the number of blocks.
    let mut index = vec![11, 1, 0, 0, 0, 0, 0, 0, 0, 0x80, 0x80, 0x80, 1];
    index.extend([1, 0, 1, 0, 1, 0, 0].repeat(BLOCKS));
    index.extend([0; 9]);
    index.extend(KeyedHash::named("S").sum(&[&index]));
    restore(&mut server.client("a"), &tar(&[("msgs/index.db", &index)]));
    assert!(server.peak_memory() < 150, "{} MiB", server.peak_memory());
}

#[test]
fn what_would_take_a_stream_offline_is_refused() {
    let server = server();
    let mut a = server.client("a");
    let needs = |level: &str| json!({"metadata": {"_nats.req.level": level}});
    for level in ["99", "x"] {
        let why = "required API level";
        assert_refused(&restore(&mut a, &archive(&[needs(level)], vec![])), why);
        assert_refused(&a.api("STREAM.RESTORE.S", &json!({"config": needs(level)})), why);
    }
    assert_eq!(restore(&mut a, &archive(&[needs("1")], vec![]))["state"]["consumer_count"], 1);
}

#[test]
fn an_offline_stream_counts_against_its_account() {
    let mut server = server();
    let messages = vec![message(1, "S", "", &vec![0; 900_000])];
    let bytes = restore(&mut server.client("a"), &archive(&[], messages))["state"]["bytes"].take();
    server.stop();
    // A newer server has added a consumer.
    let dir = server.store().join("jetstream/A/streams/S/obs/c");
    let config = br#"{"Name":"c","durable_name":"c","metadata":{"_nats.req.level":"99"}}"#;
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("meta.inf"), config).unwrap();
    std::fs::write(dir.join("meta.sum"), KeyedHash::named("S/c").hex(config)).unwrap();
    server.run();
    let mut a = server.client("a");
    assert_refused(&a.api("STREAM.INFO.S", &json!(null)), "stream is offline");
    assert_eq!(a.api_ok("INFO", &json!(null))["storage"], bytes);
    a.api_ok("STREAM.DELETE.S", &json!(null));
    assert_eq!(a.api_ok("INFO", &json!(null))["storage"], 0);
}

#[test]
fn an_archive_counts_until_its_stream_does() {
    let server = server();
    let mut b = server.client("b");
    let archive = archive(&[], (1..=50_000).map(|seq| message(seq, "S", "", b"")).collect());
    let begun = b.api_ok("STREAM.RESTORE.S", &json!({"config": {"storage": "memory"}}));
    let to = begun["deliver_subject"].as_str().unwrap();
    archive.chunks(500_000).for_each(|chunk| b.publish(to, "_INBOX.unheard", "", chunk));
    let (inbox, end) = b.inbox();
    b.publish(to, &inbox, "", "");
    let mut has_counted = false;
    let end = eventually("the restore has ended", || {
        let counts = b.api_ok("INFO", &json!(null))["memory"] != 0;
        assert!(counts || !has_counted);
        has_counted = counts;
        b.drain(end).pop()
    });
    assert_eq!(end.json()["state"]["messages"], 50_000);
}

#[test]
fn the_restores_of_an_account_share_the_limit_on_indexes() {
    const INDEX: u64 = 300 << 20;
    let server = server();
    let mut b = server.client("b");
    let [first, second] = ["S", "T"].map(|name| {
        let mut start = tar_file("meta.inf", format!(r#"{{"name":"{name}"}}"#).as_bytes());
        start.extend(tar_header("msgs/index.db", INDEX));
        let to = begin(&mut b, name)["deliver_subject"].as_str().unwrap().to_owned();
        // A chunk is answered once it has been read.
        b.request(&to, "", packed(&start));
        to
    });
    assert_refused(&b.request(&second, "", "").json(), "too many consumers");
    assert!(!b.request(&first, "", "").json().to_string().contains("too many consumers"));
}

#[test]
fn the_filters_of_an_archive_are_refused_before_they_are_indexed() {
    let server = server();
    let consumer = |n| {
        let filters: Vec<_> = (0..64).map(|at| format!("c{n}f{at}{}", ".a".repeat(2040))).collect();
        json!({"durable_name": format!("c{n}"), "filter_subjects": filters})
    };
    let archive = archive(&(0..33).map(consumer).collect::<Vec<_>>(), Vec::new());
    let mut b = server.client("b");
    b.stretch_patience(4);
    assert_refused(&restore(&mut b, &archive), "tokens in the filters");
    assert!(server.peak_memory() < 250, "{} MiB", server.peak_memory());
}

#[test]
fn a_cluster_assigns_more_restored_consumers_than_fit_into_one_step() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let metadata = json!({"filler": "x".repeat(120_000)});
    let consumer = |n| json!({"durable_name": format!("c{n}"), "metadata": metadata});
    let archive = archive(&(0..150).map(consumer).collect::<Vec<_>>(), Vec::new());
    let mut a = servers[0].client("a");
    a.stretch_patience(4);
    assert_eq!(restore(&mut a, &archive)["error"], Value::Null);
    eventually_after(3 * PATIENCE, "all are assigned", || {
        (a.api("CONSUMER.NAMES.S", &Value::Null)["total"] == 150).then_some(())
    });
}
