//! Priority groups: overflow, a pinned client, priorities.

use super::client::{Js, MS, SECOND, payloads, start, status};
use crate::Cx;
use crate::cases::server::deployments::{Deployment, Topology};
use crate::kit::{Msg, PATIENCE, eventually};
use serde_json::{Value, json};

crate::cases! {
    "server/jetstream_consumer_test.go",
    wire one_client_is_pinned => ["TestJetStreamConsumerPinned", "TestJetStreamConsumerPinnedTTL", "TestJetStreamConsumerPinnedUnsetsAfterAtMostPinnedTTL"],
    wire a_pin_is_taken_back => ["TestJetStreamConsumerUnpinNoMessages", "TestJetStreamConsumerUnpinPickDifferentRequest"],
    wire a_pin_ends_with_its_client => ["TestJetStreamConsumerPinnedUnsubscribeOnPinned"],
    wire requests_without_a_group => ["TestJetStreamConsumerPinnedPlainRequestNoPanic"],
    wire bytes_of_who_stands_by => ["TestJetStreamConsumerPinnedStandbyMaxBytesNotEroded", "TestJetStreamConsumerPinnedMaxBytesRejectDoesNotOrphanPin"],
    wire only_when_much_is_pending => ["TestJetStreamConsumerOverflow"],
    wire lowest_numbers_first => ["TestJetStreamConsumerPrioritized", "TestSortingConsumerPullRequests", "TestWaitQueuePopAndRequeue"],
    cluster wrong_requests => ["TestJetStreamConsumerPriorityPullRequests", "TestJetStreamConsumerInvalidPriorityGroupRequestNotServed"],
    cluster who_may_unpin_what => ["TestJetStreamConsumerUnpin"],
}

async fn consumer(js: &mut Js, policy: &str, more: Value) {
    js.stream("TEST", &["foo"], json!({})).await;
    let mut config = json!({"priority_groups": ["A"], "priority_policy": policy});
    super::client::merge(&mut config, more);
    js.consumer("TEST", "C", config).await;
}

fn wish(batch: u32, more: Value) -> Value {
    let mut body = json!({"batch": batch, "expires": 60 * SECOND, "group": "A"});
    super::client::merge(&mut body, more);
    body
}

fn pin(msg: &Msg) -> String {
    let headers = msg.headers.as_deref().unwrap_or_default();
    let line = headers.lines().find_map(|line| line.strip_prefix("Nats-Pin-Id: "));
    line.unwrap_or_else(|| panic!("no pin: {msg:?}")).to_owned()
}

async fn one_client_is_pinned(cx: Cx) {
    crate::exercises!(
        "events",
        "$JS.EVENT.ADVISORY.CONSUMER.PINNED.<stream>.<consumer>",
        "$JS.EVENT.ADVISORY.CONSUMER.UNPINNED.<stream>.<consumer>"
    );
    crate::exercises!("gap_areas", "3.6");
    let (_server, mut js) = start(&cx).await;
    consumer(&mut js, "pinned_client", json!({"priority_timeout": SECOND})).await;
    js.raw.send("SUB $JS.EVENT.ADVISORY.CONSUMER.*.TEST.C adv\r\n").await;
    js.publish("foo", &["1", "2", "3", "4", "5"]).await;
    let one = js.pull("TEST", "C", wish(2, json!({}))).await;
    let pinned = js.msg().await;
    assert_eq!(pinned.subject, "$JS.EVENT.ADVISORY.CONSUMER.PINNED.TEST.C");
    let first = js.msg().await;
    let id = pin(&first);
    assert!(pinned.payload.contains(&format!("\"pinned_id\":\"{id}\"")), "{pinned:?}");
    assert_eq!(pin(&js.msg().await), id);
    // The other one stands by.
    let two = js.pull("TEST", "C", wish(1, json!({}))).await;
    js.nothing(100).await;
    let info = js.info("TEST", "C").await;
    let group = &info["priority_groups"][0];
    assert_eq!((&group["group"], &group["pinned_client_id"]), (&json!("A"), &json!(id)));
    js.pull("TEST", "C", wish(1, json!({"id": "wrong"}))).await;
    let headers = js.msg().await.headers;
    assert_eq!(headers.as_deref(), Some("NATS/1.0 423 Nats-Pin-Id mismatch\r\n\r\n"));
    js.pull("TEST", "C", wish(1, json!({"id": id}))).await;
    assert_eq!(js.msg().await.payload, "3");
    // Who does not ask for more is pinned no longer.
    let unpinned = js.msg().await;
    assert_eq!(unpinned.subject, "$JS.EVENT.ADVISORY.CONSUMER.UNPINNED.TEST.C");
    assert!(unpinned.payload.contains("\"reason\":\"timeout\""));
    assert_eq!(js.msg().await.subject, "$JS.EVENT.ADVISORY.CONSUMER.PINNED.TEST.C");
    let next = js.msg().await;
    assert_eq!(next.payload, "4");
    assert_ne!(pin(&next), id);
    assert_ne!(one, two);
}

async fn a_pin_is_taken_back(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    consumer(&mut js, "pinned_client", json!({"priority_timeout": 30 * SECOND})).await;
    let one = js.pull("TEST", "C", wish(30, json!({}))).await;
    js.pull("TEST", "C", wish(30, json!({}))).await;
    js.publish("foo", &["1"]).await;
    let id = pin(&js.msg().await);
    js.ok("CONSUMER.UNPIN.TEST.C", json!({"group": "A"})).await;
    js.publish("foo", &["2", "3"]).await;
    // The old pin is told at the first message that its request could have.
    let msgs = js.msgs(3).await;
    let (wrong, served): (Vec<_>, Vec<_>) = msgs.iter().partition(|msg| msg.payload.is_empty());
    assert_eq!(wrong[0].subject, one);
    assert_eq!(
        wrong[0].headers.as_deref(),
        Some(
            "NATS/1.0 423 Nats-Wrong-Pin-Id\r\nNats-Pending-Messages: 29\r\n\
             Nats-Pending-Bytes: 0\r\n\r\n"
        )
    );
    assert_eq!((served[0].payload.as_str(), served[1].payload.as_str()), ("2", "3"));
    assert_eq!(pin(served[0]), pin(served[1]));
    assert_ne!(pin(served[0]), id);
}

async fn a_pin_ends_with_its_client(cx: Cx) {
    let (server, mut js) = start(&cx).await;
    consumer(&mut js, "pinned_client", json!({"priority_timeout": SECOND})).await;
    js.publish("foo", &["1"]).await;
    let mut other = Js::connect(&server).await;
    other.pull("TEST", "C", wish(3, json!({}))).await;
    let id = pin(&other.msg().await);
    js.pull("TEST", "C", wish(3, json!({"idle_heartbeat": 250 * MS}))).await;
    drop(other);
    // Until the server has noticed, the next message would go there.
    eventually(PATIENCE, async || server.json("/connz").await["num_connections"] == 1).await;
    js.publish("foo", &["2"]).await;
    loop {
        let msg = js.msg().await;
        if status(&msg) != "100 Idle Heartbeat" {
            assert_eq!(msg.payload, "2");
            assert_ne!(pin(&msg), id);
            return;
        }
    }
}

async fn requests_without_a_group(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    consumer(&mut js, "pinned_client", json!({})).await;
    js.publish("foo", &["msg"]).await;
    js.pull("TEST", "C", json!(null)).await;
    let msg = js.msg().await;
    assert_eq!((msg.payload.as_str(), pin(&msg).as_str()), ("msg", ""));
    assert_eq!(js.info("TEST", "C").await["priority_groups"][0]["pinned_client_id"], json!(null));
}

async fn bytes_of_who_stands_by(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    consumer(&mut js, "pinned_client", json!({"priority_timeout": 30 * SECOND})).await;
    let payload = "x".repeat(200);
    js.publish("foo", &[payload.as_str()]).await;
    js.pull("TEST", "C", wish(1, json!({"max_bytes": 10}))).await;
    assert_eq!(status(&js.msg().await), "409 Message Size Exceeds MaxBytes");
    js.pull("TEST", "C", wish(1000, json!({}))).await;
    assert_eq!(js.msg().await.payload, payload);
    js.pull("TEST", "C", wish(100, json!({"max_bytes": 500}))).await;
    js.publish("foo", &[payload.as_str(); 20]).await;
    assert_eq!(payloads(&js.msgs(20).await), [payload.as_str(); 20]);
    js.nothing(100).await;
}

async fn only_when_much_is_pending(cx: Cx) {
    crate::exercises!("gap_areas", "3.6");
    let (_server, mut js) = start(&cx).await;
    consumer(&mut js, "overflow", json!({})).await;
    js.publish("foo", &["1"]).await;
    js.pull("TEST", "C", wish(1, json!({"min_ack_pending": 1}))).await;
    js.nothing(100).await;
    js.pull("TEST", "C", wish(1, json!({"min_pending": 1}))).await;
    assert_eq!(js.msg().await.payload, "1");
    // Now one waits for its acknowledgement.
    js.publish("foo", &["2"]).await;
    assert_eq!(js.msg().await.payload, "2");
    js.pull("TEST", "C", wish(1, json!({"min_pending": 10, "min_ack_pending": 50}))).await;
    js.publish("foo", &["3"]).await;
    js.nothing(100).await;
    js.pull("TEST", "C", wish(1, json!({}))).await;
    assert_eq!(js.msg().await.payload, "3");
    js.publish("foo", &["x"; 10]).await;
    assert_eq!(js.msg().await.payload, "x");
}

async fn lowest_numbers_first(cx: Cx) {
    let (_server, mut js) = start(&cx).await;
    consumer(&mut js, "prioritized", json!({})).await;
    let mut open = Vec::new();
    for priority in [3, 1, 2, 1] {
        open.push((priority, js.pull("TEST", "C", wish(2, json!({"priority": priority}))).await));
    }
    eventually(PATIENCE, async || js.info("TEST", "C").await["num_waiting"] == 4).await;
    js.publish("foo", &["x"; 4]).await;
    js.msgs(4).await;
    // The two with the lowest number have all they wanted.
    js.ok("CONSUMER.DELETE.TEST.C", json!(null)).await;
    let mut left: Vec<String> = js.msgs(2).await.into_iter().map(|msg| msg.subject).collect();
    left.sort_unstable();
    open.retain(|(priority, _)| *priority > 1);
    let mut expected: Vec<String> = open.into_iter().map(|(_, reply)| reply).collect();
    expected.sort_unstable();
    assert_eq!(left, expected);
    js.consumer("TEST", "C", json!({"priority_groups": ["A"], "priority_policy": "prioritized"}))
        .await;
    js.pull("TEST", "C", wish(1, json!({"priority": 10}))).await;
    let headers = js.msg().await.headers;
    let text = "NATS/1.0 400 Bad Request - Priority must be between 0 and 9\r\n\r\n";
    assert_eq!(headers.as_deref(), Some(text));
}

async fn wrong_requests(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        let mut js = Js::connect(site.server()).await;
        site.create("TEST", json!({"subjects": ["foo"]})).await;
        js.publish("foo", &["x"]).await;
        site.consumer("TEST", "PLAIN", json!({})).await;
        let group = |policy: &str| json!({"priority_groups": ["A"], "priority_policy": policy});
        site.consumer("TEST", "PINNED", group("pinned_client")).await;
        site.consumer("TEST", "OVERFLOW", group("overflow")).await;
        for (consumer, more, text) in [
            ("PINNED", json!({"group": ""}), "Priority Group missing"),
            ("PINNED", json!({"group": "Bad"}), "Invalid Priority Group"),
            ("PINNED", json!({"min_pending": 10}), "Not a Overflow Priority consumer"),
            ("PLAIN", json!({"min_pending": 10}), "Not a Overflow Priority consumer"),
            ("OVERFLOW", json!({"id": "x"}), "Not a Pinned Client Priority consumer"),
            ("PLAIN", json!({"id": "x"}), "Not a Pinned Client Priority consumer"),
            ("PLAIN", json!({"priority": 10}), "Priority must be between 0 and 9"),
        ] {
            js.pull("TEST", consumer, wish(1, more)).await;
            let headers = format!("NATS/1.0 400 Bad Request - {text}\r\n\r\n");
            assert_eq!(js.msg().await.headers, Some(headers), "{consumer}");
        }
        js.nothing(50).await;
        assert_eq!(js.info("TEST", "PLAIN").await["num_waiting"], 0);
    }
}

async fn who_may_unpin_what(cx: Cx) {
    for topology in [Topology::Single, Topology::R3] {
        let site = Deployment::start(&cx, topology).await;
        site.create("TEST", json!({})).await;
        let config = json!({"priority_groups": ["A"], "priority_policy": "pinned_client"});
        site.consumer("TEST", "C", config).await;
        for (names, group, code) in [
            ("TEST.C", "B", 10160),
            ("NONE.C", "A", 10059),
            ("TEST.NONE", "A", 10014),
            ("TEST.C", "", 10025),
            ("TEST.C", "group  name\r\n", 10162),
        ] {
            let answer = site
                .client
                .try_ask(&format!("CONSUMER.UNPIN.{names}"), json!({"group": group}))
                .await;
            assert_eq!(answer["error"]["err_code"], code, "{names} {group}: {answer}");
        }
        let answer = site.client.ask("CONSUMER.UNPIN.TEST.C", json!({"group": "A"})).await;
        assert_eq!(answer["type"], "io.nats.jetstream.api.v1.consumer_unpin_response");
    }
}
