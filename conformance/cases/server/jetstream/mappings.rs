//! Which messages of JetStream an account's mappings apply to.

use super::reading::consumer;
use crate::Cx;
use crate::cases::js::{Js, ON, ack};
use crate::cases::sites::subscribed;
use serde_json::json;

crate::cases! {
    "server/jetstream_test.go",
    wire only_api_responses_are_mapped => [],
}

async fn only_api_responses_are_mapped(cx: Cx) {
    crate::exercises!("config_keys", "top|mappings");
    let server = cx.server(&format!("{ON}\nmappings {{ 'my.>': 'other.>' }}")).await;
    let mut js = Js::new(&server).await;
    let republish = json!({"src": "s", "dest": "my.republished"});
    js.create("S", json!({"subjects": ["s"], "allow_direct": true, "republish": republish})).await;
    consumer(&mut js, "S", "PULL", json!({})).await;
    let mut c = subscribed(server.raw_connected().await, &["my.>", "other.>"]).await;

    c.send("PUB s my.ack 2\r\nhi\r\n").await;
    let mut both = c.read_msgs(2).await;
    both.sort_by(|one, other| one.subject.cmp(&other.subject));
    assert_eq!((&*both[0].subject, &both[0].payload), ("my.ack", &ack("S", 1)));
    assert_eq!(both[1].subject, "my.republished");

    // A push consumer needs a subscription without wildcards.
    let _interested = subscribed(server.raw_connected().await, &["my.pushed"]).await;
    consumer(&mut js, "S", "PUSH", json!({"deliver_subject": "my.pushed"})).await;
    assert_eq!(c.read_msg().await.sid, "1");
    // The same subject is mapped for some senders, so repeat until the results are cached.
    for _ in 0..3 {
        for (request, sid) in [
            ("$JS.API.DIRECT.GET.S.s my.reply 0\r\n", "1"),
            ("$JS.API.STREAM.NAMES my.reply 0\r\n", "2"),
            ("$JS.API.CONSUMER.MSG.NEXT.S.PULL my.reply 16\r\n{\"no_wait\":true}", "1"),
            ("my.reply 0\r\n", "2"),
        ] {
            c.send(format!("PUB {request}\r\n")).await;
            assert_eq!(c.read_msg().await.sid, sid, "{request}");
        }
    }
}
