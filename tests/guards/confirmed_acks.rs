//! A confirmed ack survives a kill, without a write of the consumer's whole state.

use nats_testkit::{Client, JETSTREAM, Server, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

const PENDING: usize = 2_000;

#[test]
fn they_are_appended_and_survive_a_kill() {
    for config in [JETSTREAM.to_owned(), JETSTREAM.replace('}', ", key: secret }")] {
        let mut server = Server::start(&config);
        let mut client = Client::connect(server.port, &json!({}));
        client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
        client.send("PUB S 0\r\n\r\n".repeat(PENDING - 1));
        client.request("S", "", "");
        let consumer = json!({
            "durable_name": "c", "ack_policy": "explicit", "max_ack_pending": -1, "ack_wait": 1u64 << 42,
        });
        client.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": consumer}));
        let (inbox, sid) = client.inbox();
        client.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", &inbox, "", PENDING.to_string());
        let acks: Vec<_> = (0..PENDING).map(|_| client.next(sid).reply).collect();

        let folder = server.store().join("jetstream/$G/streams/S/obs/c");
        let state_file = || std::fs::read(folder.join("o.dat")).unwrap();
        acks[..2].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
        eventually("the deliveries are folded", || (state_file().len() > PENDING).then_some(()));
        let before = state_file();
        acks[10..60].iter().for_each(|ack| _ = client.request(ack, "", "+ACK"));
        assert!(state_file() == before, "the state was written again");

        server.signal(Signal::KILL);
        eventually("the server has ended", || (!server.is_running()).then_some(()));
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
