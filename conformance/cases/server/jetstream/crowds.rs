//! Many consumers, many requests, and clients that misbehave: nobody else suffers.

use super::external::user;
use crate::Cx;
use crate::cases::js::ON;
use crate::cases::server::jetstream_cluster::js::{SECOND, next, sequences};
use async_nats::jetstream::{self, object_store};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;

crate::cases! {
    "server/jetstream_test.go",
    wire each_of_many_consumers_wakes_for_its_subjects => [],
    wire ten_thousand_requests_at_once => [],
    wire a_client_stops_reading => [],
    wire consumers_of_a_stream_that_is_being_deleted => [],
    wire the_longest_durations => [],
    wire objects_of_many_chunks => [],
}

async fn each_of_many_consumers_wakes_for_its_subjects(cx: Cx) {
    crate::exercises!("gap_areas", "3.10", "4.6");
    let server = cx.server(ON).await;
    let js = user(&server, "").await;
    let config = json!({
        "subjects": ["s.>"], "retention": "interest", "storage": "memory",
        "max_msgs_per_subject": 1, "allow_rollup_hdrs": true,
    });
    js.stream("S", 1, config).await;
    let mut sub = js.subscribe("to").await;
    let consume = async |n: u32, filter: &str| {
        let config =
            json!({"deliver_subject": "to", "filter_subject": filter, "max_ack_pending": 1});
        js.consumer("S", &n.to_string(), config).await;
    };
    for n in 0..50 {
        consume(n, &format!("s.{n}.*")).await;
    }
    let mut arrives = async |seq: u64| {
        let message = next(&mut sub).await;
        assert_eq!(sequences(std::slice::from_ref(&message)), [seq]);
        message
    };
    for n in (0..50).rev() {
        js.publish("s.unwanted", "").await;
        js.ack(&arrives(js.publish(&format!("s.{n}.a"), "").await).await).await;
    }
    js.holds("S", 0).await;
    consume(0, "s.moved").await;
    js.publish("s.0.a", "unwanted now").await;
    arrives(js.publish("s.moved", "").await).await;
    // An eviction frees the only place of consumer 1.
    arrives(js.publish("s.1.a", "").await).await;
    arrives(js.publish("s.1.a", "").await).await;
    js.holds("S", 2).await;
    js.ask("CONSUMER.DELETE.S.0", Value::Null).await;
    js.holds("S", 1).await;
    js.publish_with("s.unwanted", &[("Nats-Rollup", "all")], "").await;
    js.holds("S", 0).await;
    arrives(js.publish("s.1.b", "").await).await;
}

async fn ten_thousand_requests_at_once(cx: Cx) {
    crate::exercises!("gap_areas", "7.3");
    let server = cx.server(ON).await;
    let js = user(&server, "").await;
    js.stream("S", 1, json!({})).await;
    let mut flood = server.raw_connected().await;
    flood.send("SUB r 1\r\n").await;
    // One less than the queue's limit, so each must be answered.
    flood.send("PUB $JS.API.STREAM.INFO.NONE r 0\r\n\r\n".repeat(9_999)).await;
    assert_eq!(js.publish("S", "meanwhile").await, 1);
    for _ in 0..9_999 {
        assert!(flood.read_msg().await.payload.contains("10059"));
    }
    js.holds("S", 1).await;
}

async fn a_client_stops_reading(cx: Cx) {
    crate::exercises!("gap_areas", "3.1");
    let server = cx.server(ON).await;
    let js = user(&server, "").await;
    js.stream("S", 1, json!({"storage": "memory"})).await;
    let mut deaf = server.raw_connected().await;
    deaf.send("SUB deaf 1\r\n").await;
    deaf.flush().await;
    js.consumer("S", "deaf", json!({"deliver_subject": "deaf", "ack_wait": 600 * SECOND})).await;
    js.consumer("S", "other", json!({})).await;
    // More than the sockets hold.
    for seq in 1..=48 {
        js.publish("S", &"x".repeat(256 * 1024)).await;
        assert_eq!(sequences(&js.fetch("S", "other", 1).await), [seq]);
    }
    for seq in 1..=48 {
        let reply = deaf.read_msg().await.reply.unwrap();
        assert!(reply.starts_with(&format!("$JS.ACK.S.deaf.1.{seq}.")), "{reply}");
    }
}

async fn consumers_of_a_stream_that_is_being_deleted(cx: Cx) {
    crate::exercises!("js_api", "$JS.API.STREAM.DELETE.*");
    let server = cx.server(ON).await;
    let (js, other) = (user(&server, "").await, user(&server, "").await);
    for round in 0..20 {
        let name = format!("S{round}");
        js.stream(&name, 1, json!({"storage": "memory"})).await;
        let request = json!({"stream_name": name, "config": {"durable_name": "C"}});
        let create = other.try_ask(&format!("CONSUMER.CREATE.{name}.C"), request);
        tokio::join!(create, js.ask(&format!("STREAM.DELETE.{name}"), Value::Null));
        let info = js.try_ask(&format!("CONSUMER.INFO.{name}.C"), Value::Null).await;
        assert_eq!(info["error"]["err_code"], 10059);
    }
    assert_eq!(js.ask("INFO", Value::Null).await["consumers"], 0);
}

async fn the_longest_durations(cx: Cx) {
    crate::exercises!("gap_areas", "3.3");
    let server = cx.server(ON).await;
    let js = user(&server, "").await;
    js.stream("S", 1, json!({})).await;
    js.publish("S", "").await;
    for (field, value) in [("ack_wait", json!(i64::MAX)), ("backoff", json!([i64::MAX]))] {
        js.consumer("S", field, json!({field: value, "max_expires": i64::MAX})).await;
        js.ack_all(&js.fetch("S", field, 1).await).await;
        assert_eq!(js.consumer_info("S", field).await["ack_floor"]["stream_seq"], 1);
    }
}

async fn objects_of_many_chunks(cx: Cx) {
    crate::exercises!("gap_areas", "4.5");
    let content: Vec<u8> = (0..250_000u32).flat_map(u32::to_le_bytes).collect();
    let mut server = cx.server(ON).await;
    let config = object_store::Config { bucket: "B".into(), ..Default::default() };
    let store = jetstream::new(server.client().await).create_object_store(config).await.unwrap();
    store.put("file", &mut &content[..300_000]).await.unwrap();
    store.put("file", &mut &content[..]).await.unwrap();
    server.stop().await;
    let server = cx.server(ON).await;
    let js = user(&server, "").await;
    let store = jetstream::new(js.client.clone()).get_object_store("B").await.unwrap();
    let mut read = Vec::new();
    store.get("file").await.unwrap().read_to_end(&mut read).await.unwrap();
    assert!(read == content);
    store.delete("file").await.unwrap();
    // Only the marker of the deletion is left.
    js.holds("OBJ_B", 1).await;
}
