//! Streams that are read and emptied by subject, as buckets are.

use crate::Cx;
use crate::cases::js::{Js, ON, ack};
use serde_json::json;

crate::cases! {
    "server/jetstream_test.go",
    better a_rollup_in_a_full_stream => "rollup-when-full",
    better the_last_of_each_after_a_restart => "selection-kept",
}

async fn a_rollup_in_a_full_stream(cx: Cx) {
    crate::exercises!("protocol", "header|Nats-Rollup");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    let config =
        json!({"subjects": ["s.*"], "max_msgs": 2, "discard": "new", "allow_rollup_hdrs": true});
    js.create("S", config).await;
    for seq in 1..=2 {
        assert_eq!(js.publish("s.a", "", "value").await, ack("S", seq));
    }
    let rollup = "Nats-Rollup: sub\r\n";
    assert!(js.publish("s.b", rollup, "").await.contains("maximum messages exceeded"));
    js.publish("s.a", rollup, "").await;
    assert_eq!(js.extent("S").await, if cx.on_upstream() { [2, 1, 2] } else { [1, 3, 3] });
}

async fn the_last_of_each_after_a_restart(cx: Cx) {
    crate::exercises!("gap_areas", "4.5");
    let mut server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["s.*"]})).await;
    for subject in ["s.first", "s.a", "s.b", "s.a", "s.b"] {
        js.publish(subject, "", "").await;
    }
    let config = json!({
        "durable_name": "C", "ack_policy": "none",
        "deliver_policy": "last_per_subject", "filter_subject": "s.*",
    });
    js.ask("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    assert_eq!(next_seq(&mut js).await, 1);
    server.stop().await;
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    assert_eq!(next_seq(&mut js).await, if cx.on_upstream() { 2 } else { 4 });
}

/// The stream sequence of the message that the consumer delivers next.
async fn next_seq(js: &mut Js) -> u64 {
    js.send("$JS.API.CONSUMER.MSG.NEXT.S.C", "_R.next", "", "1").await;
    let reply = js.raw.read_msg().await.reply.expect("a delivery");
    reply.rsplit('.').nth(3).and_then(|seq| seq.parse().ok()).expect("a reply subject for acks")
}
