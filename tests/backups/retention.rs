//! What leaves the target, and when.

use super::{backed_up, config, create, messages_at, noise, publish, restore};
use nats_server::store::s2_stream::Unpacker;
use nats_testkit::s3::Store;
use nats_testkit::{Server, cluster, eventually};
use serde_json::{Value, json};
use std::io::Read;

/// Whether an object that is not encrypted has a text.
fn has(target: &Store, text: &str) -> bool {
    let has = |object: &[u8]| {
        let start = memchr::memmem::find(object, b"\xff\x06\0\0S2sTwO").unwrap_or(0);
        let mut content = Vec::new();
        // The checksum may follow.
        let _ = Unpacker::new(&object[start..]).read_to_end(&mut content);
        memchr::memmem::find(&content, text.as_bytes()).is_some()
    };
    target.state().bucket.0.values().any(|object| has(object))
}

#[test]
fn what_was_removed_leaves_after_keep_and_the_newest_state_stays() {
    let target = Store::start();
    let server = Server::start(&config(&target, "keep: '1s'"));
    let mut client = server.client("a");
    for (name, body) in [("GONE", "of a deleted stream"), ("S", "purged later")] {
        create(&mut client, name, &json!({}));
        publish(&mut client, &format!("{name}.a"), body);
    }
    publish(&mut client, "S.b", "stays");
    backed_up(&mut client, "GONE");
    backed_up(&mut client, "S");
    assert!(has(&target, "purged later") && has(&target, "of a deleted stream"));
    client.api_ok("STREAM.PURGE.S", &json!({"filter": "S.a"}));
    client.api_ok("STREAM.DELETE.GONE", &Value::Null);
    eventually("the purged message has left", || (!has(&target, "purged later")).then_some(()));
    eventually("the deleted stream has left", || {
        target.state().bucket.0.keys().all(|key| !key.contains("GONE")).then_some(())
    });
    assert_eq!(messages_at(&server, "0s"), ["2 stays"]);
}

#[test]
fn a_bucket_that_is_overwritten_does_not_grow() {
    const LEN: usize = 10_000;
    let target = Store::start();
    let server = Server::start(&config(&target, "keep: '400ms'"));
    let mut client = server.client("a");
    create(&mut client, "S", &json!({"max_msgs_per_subject": 1}));
    // Each run has one value that stays, beside many that do not.
    for round in 0..12 {
        publish(&mut client, &format!("S.stays.{round}"), "x");
        (0..20).for_each(|key| {
            _ = publish(&mut client, &format!("S.{key}"), noise(round * 20 + key, LEN))
        });
        backed_up(&mut client, "S");
    }
    eventually("the target has at most twice the stream", || {
        (target.state().bucket.size() < 40 * LEN).then_some(())
    });
    assert_eq!(messages_at(&server, "0s").len(), 32);
}

#[test]
fn an_erasure_reaches_all_backups() {
    let target = Store::start();
    let servers = cluster(3, &config(&target, ""));
    let mut client = servers[0].client("a");
    create(&mut client, "S", &json!({"num_replicas": 3}));
    for body in ["first", "a secret", "last"] {
        publish(&mut client, "S.a", body);
    }
    let before = backed_up(&mut client, "S");
    assert!(has(&target, "a secret"));
    client.api_ok("STREAM.MSG.DELETE.S", &json!({"seq": 2}));
    eventually("it has left the target", || (!has(&target, "a secret")).then_some(()));
    assert_eq!(messages_at(&servers[1], &before), ["1 first", "3 last"]);
}

#[test]
fn a_server_that_starts_empty_removes_nothing() {
    let target = Store::start();
    let config = config(&target, "keep: '200ms'");
    let lost = Server::start(&config);
    let mut client = lost.client("a");
    create(&mut client, "S", &json!({}));
    publish(&mut client, "S.a", "kept");
    backed_up(&mut client, "S");
    drop(lost);

    let server = Server::start(&config);
    let mut client = server.client("a");
    create(&mut client, "OTHER", &json!({}));
    for _ in 0..5 {
        backed_up(&mut client, "OTHER");
    }
    assert_eq!(restore(&server, &json!({}))["restored"][0]["messages"], 1);
}
