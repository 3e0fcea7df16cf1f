//! Mirrors and sources go on after a restore, and a bucket's copy is a bucket.

use super::{backed_up, config, create, info, messages, publish, restore};
use nats_testkit::s3::Store;
use nats_testkit::{Client, Server, cluster, eventually};
use serde_json::{Value, json};

fn await_messages(client: &mut Client, stream: &str, last_seq: u64) -> Vec<String> {
    eventually("it has copied", || {
        (info(client, stream)["state"]["last_seq"].as_u64() >= Some(last_seq)).then_some(())
    });
    messages(client, stream)
}

#[test]
fn an_emptied_stream_does_not_copy_its_source_again() {
    for (size, storage) in [(1, "file"), (1, "memory"), (3, "file")] {
        let target = Store::start();
        let config = config(&target, "");
        let start =
            || if size == 1 { vec![Server::start(&config)] } else { cluster(size, &config) };
        let lost = start();
        let mut client = lost[0].client("a");
        create(&mut client, "ORIGIN", &json!({}));
        create(
            &mut client,
            "JOBS",
            &json!({"sources": [{"name": "ORIGIN"}], "storage": storage, "num_replicas": size}),
        );
        publish(&mut client, "ORIGIN.a", "done");
        await_messages(&mut client, "JOBS", 1);
        client.api_ok("STREAM.PURGE.JOBS", &Value::Null);
        backed_up(&mut client, "ORIGIN");
        backed_up(&mut client, "JOBS");
        drop(lost);

        let servers = start();
        assert_eq!(restore(&servers[0], &json!({}))["restored"][0]["stream"], "ORIGIN");
        let mut client = servers[0].client("a");
        publish(&mut client, "ORIGIN.a", "new");
        assert_eq!(await_messages(&mut client, "JOBS", 2), ["2 new"], "{size} in {storage}");
    }
}

#[test]
fn a_mirror_returns_no_further_than_its_origin() {
    let target = Store::start();
    let config = config(&target, "");
    let lost = Server::start(&config);
    let mut client = lost.client("a");
    create(&mut client, "ORIGIN", &json!({}));
    create(&mut client, "MIRROR", &json!({"subjects": [], "mirror": {"name": "ORIGIN"}}));
    let mut step = |body: &str| {
        let seq = publish(&mut client, "ORIGIN.a", body);
        await_messages(&mut client, "MIRROR", seq);
        backed_up(&mut client, "ORIGIN");
        backed_up(&mut client, "MIRROR");
        target.state().bucket.clone()
    };
    let (before, _) = (step("kept"), step("lost"));
    drop(lost);
    // The origin's last run has not come in time.
    target.state().bucket.0.retain(|key, _| key.contains("MIRROR") || before.0.contains_key(key));

    let server = Server::start(&config);
    assert!(restore(&server, &json!({}))["warnings"].to_string().contains("A > MIRROR"));
    let mut client = server.client("a");
    publish(&mut client, "ORIGIN.a", "new");
    assert_eq!(await_messages(&mut client, "MIRROR", 2), ["1 kept", "2 new"]);
}

#[test]
fn the_copy_of_a_bucket_has_its_keys() {
    let target = Store::start();
    let server = Server::start(&config(&target, ""));
    let mut client = server.client("a");
    create(&mut client, "KV_B", &json!({"subjects": ["$KV.B.>"], "allow_direct": true}));
    publish(&mut client, "$KV.B.key", "value");
    backed_up(&mut client, "KV_B");
    restore(&server, &json!({"account": "A", "stream": "KV_B", "as": "KV_OLD"}));
    assert_eq!(client.request("$JS.API.DIRECT.GET.KV_OLD.$KV.OLD.key", "", "").body, b"value");
    assert_eq!(publish(&mut client, "$KV.OLD.key", "other"), 2);
    assert_eq!(messages(&mut client, "KV_B"), ["1 value"]);
}
