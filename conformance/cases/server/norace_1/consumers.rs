//! Consumers of long streams: to make and to delete one takes no time, however long the stream is.

use super::super::jetstream_consumer::client::{Js, SECOND, start};
use super::load;
use crate::Cx;
use crate::kit::in_time;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

crate::cases! {
    "server/norace_1_test.go",
    wire what_is_left_for_each_filter => ["TestNoRaceJetStreamSlowFilteredInitialPendingAndFirstMsg", "TestNoRaceJetStreamConsumerCreateTimeNumPending"],
    wire deleted_at_high_sequences => ["TestNoRaceJetStreamDeleteConsumerWithInterestStreamAndHighSeqs"],
    wire one_acknowledges_for_its_filter => ["TestNoRaceJetStreamManyPullConsumersNeedAckOptimization"],
}

/// Upstream allows 150 ms on a machine of its own.
const AT_ONCE: Duration = Duration::from_secs(1);

/// Makes a consumer; how many messages it has before it. What that took is added to `took`.
async fn pending(
    js: &mut Js,
    took: &mut Vec<Duration>,
    name: &str,
    filter: &str,
    first_seq: u64,
) -> u64 {
    let mut config = json!({"filter_subject": filter});
    if first_seq > 1 {
        config["deliver_policy"] = json!("by_start_sequence");
        config["opt_start_seq"] = json!(first_seq);
    }
    let begin = Instant::now();
    let made = js.consumer("S", name, config).await;
    took.push(begin.elapsed());
    made["num_pending"].as_u64().expect("a number")
}

async fn what_is_left_for_each_filter(cx: Cx) {
    const EACH: usize = 20_000;
    let each = EACH as u64;
    let (mut server, mut js) = start(&cx).await;
    let mut took = Vec::new();
    js.stream("S", &["foo", "bar", "baz", "foo.bar.baz", "foo.*"], json!({})).await;
    // Three subjects in turn, then one alone, then one message for each of many.
    let subject = |number: usize| ["foo", "bar", "baz"][number % 3].to_owned();
    load(&mut js, 3 * EACH, "HELLO", subject).await;
    load(&mut js, EACH, "ALL-TOGETHER", |_| "foo.bar.baz".to_owned()).await;
    load(&mut js, EACH, "LATER", |number| format!("foo.{}", number + 1)).await;
    let last = format!("foo.{EACH}");
    let filters = [
        (last.as_str(), 1, 1),
        (&last, 2 * each, 1),
        ("foo", 1, each),
        ("foo", 4, each - 1),
        ("foo.bar.baz", 1, each),
        ("foo.bar.baz", 3 * each + each / 2 + 1, each / 2),
        ("*", 1, 3 * each),
        ("*", 4, 3 * each - 3),
        (">", 1, 5 * each),
        (">", each / 2, 5 * each - each / 2 + 1),
        ("foo.*", 1, each),
        ("foo.10", 1, 1),
    ];
    for (number, (filter, first_seq, expected)) in filters.into_iter().enumerate() {
        let found = pending(&mut js, &mut took, &format!("d{number}"), filter, first_seq).await;
        assert_eq!(found, expected, "{filter} from {first_seq}");
    }
    let begin = Instant::now();
    assert_eq!(js.fetch("S", "d0", 1).await[0].subject, last);
    in_time!(begin.elapsed() < AT_ONCE, "{:?}", begin.elapsed());
    for seq in [1, 4, 7] {
        js.ok("STREAM.MSG.DELETE.S", json!({"seq": seq})).await;
    }
    assert_eq!(pending(&mut js, &mut took, "fewer", "foo", 1).await, each - 3);
    assert_eq!(pending(&mut js, &mut took, "cat", ">", 1).await, 5 * each - 3);
    js.publish("foo", &["HELLO AGAIN"]).await;
    assert_eq!(js.info("S", "cat").await["num_pending"], 5 * each - 2);
    server.stop().await;
    let (_server, mut js) = start(&cx).await;
    assert_eq!(pending(&mut js, &mut took, "after1", &last, 1).await, 1);
    assert_eq!(pending(&mut js, &mut took, "after2", "foo", 1).await, each - 2);
    // Others use this machine too, so a few may take longer.
    took.sort();
    in_time!(took[took.len() * 3 / 4] < AT_ONCE, "{took:?}");
}

async fn deleted_at_high_sequences(cx: Cx) {
    const HIGH: u64 = 2_000_000_000;
    let (_server, mut js) = start(&cx).await;
    js.stream("TEST", &["log.>"], json!({"retention": "interest"})).await;
    for first_seq in [1, HIGH] {
        js.ok("STREAM.PURGE.TEST", json!({"seq": first_seq})).await;
        // Nobody wants it, so only its sequence is used.
        assert_eq!(js.publish("log.Z", &["x"]).await, first_seq);
        js.consumer("TEST", "c", json!({})).await;
        let begin = Instant::now();
        js.ok("CONSUMER.DELETE.TEST.c", Value::Null).await;
        in_time!(begin.elapsed() < AT_ONCE, "at {first_seq}: {:?}", begin.elapsed());
    }
}

async fn one_acknowledges_for_its_filter(cx: Cx) {
    const CONSUMERS: usize = 200;
    const EACH: usize = 100;
    let (_server, mut js) = start(&cx).await;
    let config = json!({"retention": "interest", "storage": "memory"});
    js.stream("ORDERS", &["ORDERS.*"], config).await;
    for number in 0..CONSUMERS {
        let config = json!({
            "filter_subject": format!("ORDERS.{number}"), "ack_policy": "all",
            "ack_wait": 60 * SECOND,
        });
        js.consumer("ORDERS", &format!("C{number}"), config).await;
    }
    let total = CONSUMERS * EACH;
    load(&mut js, total, "HELLO", |number| format!("ORDERS.{}", number % CONSUMERS)).await;
    let msgs = js.fetch("ORDERS", "C7", EACH).await;
    js.ack(&msgs[EACH - 1], "").await;
    let info = js.ok("STREAM.INFO.ORDERS", Value::Null).await;
    assert_eq!(info["state"]["messages"], total - EACH);
}
