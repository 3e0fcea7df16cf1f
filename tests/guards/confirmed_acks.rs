//! A confirmed ack survives a kill, without a write of a large state, and also if upstream's server starts next.

use nats_testkit::{Client, JETSTREAM, Server, eventually, oracle};
use rustix::process::Signal;
use serde_json::{Value, json};

const PENDING: usize = 2_000;

/// A single server without and with encryption.
fn configs() -> [String; 2] {
    [JETSTREAM.to_owned(), JETSTREAM.replace('}', ", key: secret }")]
}

/// Has the consumer `c` of the stream S deliver so many messages, and returns their ack subjects.
fn deliver(client: &mut Client, count: usize) -> Vec<String> {
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    client.send("PUB S 0\r\n\r\n".repeat(count - 1));
    client.request("S", "", "");
    let consumer = json!({
        "durable_name": "c", "ack_policy": "explicit", "max_ack_pending": -1, "ack_wait": 1u64 << 42,
    });
    client.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": consumer}));
    let (inbox, sid) = client.inbox();
    client.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", &inbox, "", count.to_string());
    (0..count).map(|_| client.next(sid).reply).collect()
}

fn kill(server: &mut Server) {
    stop(server, Signal::KILL);
}

fn stop(server: &mut Server, signal: Signal) {
    server.signal(signal);
    eventually("the server has ended", || (!server.is_running()).then_some(()));
}

/// The largest state of default settings needs no export. With any other, upstream refuses until one.
#[test]
fn upstream_has_them_and_all_messages_after_a_kill() {
    let Some(upstream) = oracle::binary() else { return };
    for (config, pending) in configs().iter().flat_map(|it| [(it, 1000), (it, PENDING)]) {
        let mut server = Server::start(config);
        let mut client = Client::connect(server.port, &json!({}));
        let acks = deliver(&mut client, pending);
        for ack in &acks[10..60] {
            client.request(ack, "", "+ACK");
            client.request("S", "", "");
        }
        kill(&mut server);
        server.program = Some(upstream.clone());
        if pending == PENDING {
            server.run();
            let refusal =
                Client::connect(server.port, &json!({})).request("$JS.API.STREAM.INFO.S", "", "");
            assert_eq!(refusal.json()["error"]["err_code"], 10194, "{}", refusal.json());
            assert!(server.log().contains("run nats-server store export first"));
            stop(&mut server, Signal::INT);
            let mut export = std::process::Command::new(nats_testkit::server_binary());
            export.args(["store", "export"]).arg(server.store());
            if config.contains("secret") {
                export.env("NATS_STORE_KEY", "secret");
            }
            let output = export.output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        server.run();
        let mut client = Client::connect(server.port, &json!({}));
        assert_eq!(client.api_ok("STREAM.INFO.S", &Value::Null)["state"]["messages"], pending + 50);
        let info = client.api_ok("CONSUMER.INFO.S.c", &Value::Null);
        assert_eq!(info["num_ack_pending"], pending - 50, "{config}");
    }
}

#[test]
fn a_large_state_is_fenced_only_until_the_next_stop() {
    for config in configs() {
        let mut server = Server::start(&config);
        let mut client = Client::connect(server.port, &json!({}));
        let acks = deliver(&mut client, PENDING);
        acks[10..60].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
        kill(&mut server);
        for program in [None].into_iter().chain(oracle::binary().map(Some)) {
            server.program = program;
            server.run();
            let info =
                Client::connect(server.port, &json!({})).api_ok("CONSUMER.INFO.S.c", &Value::Null);
            assert_eq!(info["num_ack_pending"], PENDING - 50, "{config}");
            stop(&mut server, Signal::INT);
        }
    }
}

#[test]
fn the_log_restores_a_state_file_that_was_overwritten_in_part() {
    let mut server = Server::start(JETSTREAM);
    let mut client = Client::connect(server.port, &json!({}));
    let acks = deliver(&mut client, 100);
    let state_file = server.store().join("jetstream/$G/streams/S/obs/c/o.dat");
    let file = std::fs::File::options().write(true).open(&state_file).unwrap();
    acks[10..60].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
    kill(&mut server);
    // A fold has put a synced file in its place, if one has come in between.
    file.set_len(5).unwrap();
    server.run();
    let info = Client::connect(server.port, &json!({})).api_ok("CONSUMER.INFO.S.c", &Value::Null);
    assert_eq!(info["num_ack_pending"], 50);
}

#[test]
fn they_are_appended_and_survive_a_kill() {
    for config in configs() {
        let mut server = Server::start(&config);
        let mut client = Client::connect(server.port, &json!({}));
        let acks = deliver(&mut client, PENDING);

        let folder = server.store().join("jetstream/$G/streams/S/obs/c");
        let state_file = || std::fs::read(folder.join("o.dat")).unwrap();
        acks[..2].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
        eventually("the deliveries are folded", || (state_file().len() > PENDING).then_some(()));
        let before = state_file();
        acks[10..60].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
        assert!(state_file() == before, "the state was written again");

        kill(&mut server);
        server.run();
        let mut client = Client::connect(server.port, &json!({}));
        let info = client.api_ok("CONSUMER.INFO.S.c", &Value::Null);
        assert_eq!(info["num_ack_pending"], PENDING - 52);
        assert_eq!(info["ack_floor"]["stream_seq"], 2);

        acks[2..10].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
        assert!(folder.join("o.log").exists());
        server.stop();
        assert!(!folder.join("o.log").exists() && state_file().len() < before.len());
    }
}
