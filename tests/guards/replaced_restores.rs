//! A restore that ends after its stream was replaced or updated leaves that change alone.

use nats_server::store::archive::{Entry, Writer};
use nats_server::wire::s2;
use nats_testkit::{ACCOUNTS, JETSTREAM, Server, cluster, eventually};
use serde_json::{Value, json};

fn archive(messages: u64) -> Vec<u8> {
    let mut writer = Writer::new(Vec::new());
    let mut add = |name: &str, sequence: u64| {
        let entry = Entry { name: name.into(), sequence, payload_size: 2, ..Entry::default() };
        writer.entry(&entry).unwrap();
        writer.write(b"{}").unwrap();
    };
    add("state.json", 0);
    (1..=messages).for_each(|sequence| add("S", sequence));
    writer.entry(&Entry::default()).unwrap();
    let mut packed = Vec::new();
    s2::encode(&writer.finish().unwrap(), &mut packed);
    packed
}

#[test]
fn a_stream_that_replaces_a_restore_keeps_its_folder() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut a, mut restorer) = (servers[0].client("a"), servers[0].client("a"));
    // So many messages take a while to move into memory.
    let archive = archive(60_000);
    for name in ["S0", "S1", "S2", "S3"] {
        let folder = |server: &Server| server.store().join("jetstream/A/streams").join(name);
        let has_folder = || servers.iter().any(|server| folder(server).exists());
        let config = json!({"config": {"name": name, "storage": "memory"}});
        let begun = restorer.api_ok(&format!("STREAM.RESTORE.{name}"), &config);
        let to = begun["deliver_subject"].as_str().unwrap();
        let (inbox, ended) = restorer.inbox();
        archive.chunks(500_000).for_each(|chunk| restorer.publish(to, "unread", "", chunk));
        restorer.publish(to, &inbox, "", "");
        let mut has_ended = false;
        eventually("the archive is unpacked", || {
            has_ended = !restorer.drain(ended).is_empty();
            (has_ended || has_folder()).then_some(())
        });
        a.publish(&format!("$JS.API.STREAM.DELETE.{name}"), "unread", "", "");
        let created = a.api(&format!("STREAM.CREATE.{name}"), &json!({"name": name}));
        if !has_ended {
            restorer.next(ended);
        }
        if created["error"].is_null() {
            assert!(has_folder(), "{created}");
            a.api_ok(&format!("STREAM.DELETE.{name}"), &Value::Null);
        }
    }
    for server in &servers {
        assert!(!server.log().contains("critical write error"), "{}", server.log());
    }
}

#[test]
fn the_end_of_a_restore_does_not_undo_an_update() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let mut a = servers[0].client("a");
    let config = |max_bytes: u64| json!({"name": "S", "max_bytes": max_bytes});
    let begun = a.api_ok("STREAM.RESTORE.S", &json!({"config": config(50 << 20)}));
    let to = begun["deliver_subject"].as_str().unwrap();
    a.request(to, "", archive(1));
    eventually("the archive is unpacked", || {
        servers.iter().any(|server| server.get("/jsz")["streams"] == 1).then_some(())
    });
    a.api_ok("STREAM.UPDATE.S", &config(1000));
    a.request(to, "", "");
    // This comes after the restore's last change in the cluster's log.
    a.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": {}}));
    assert_eq!(a.api_ok("STREAM.INFO.S", &Value::Null)["config"]["max_bytes"], 1000);
}

#[test]
fn an_update_does_not_leave_a_restored_stream_on_one_server() {
    let servers = cluster(2, &format!("{JETSTREAM}{ACCOUNTS}"));
    let (mut a, config) = (servers[0].client("a"), json!({"name": "S", "num_replicas": 2}));
    let begun = a.api_ok("STREAM.RESTORE.S", &json!({"config": config}));
    let to = begun["deliver_subject"].as_str().unwrap();
    // This comes after the restore's first change in the cluster's log.
    a.api_ok("STREAM.CREATE.T", &json!({"name": "T"}));
    let refusal = a.api("STREAM.UPDATE.S", &config).to_string();
    assert!(refusal.contains("is being restored"), "{refusal}");
    a.request(to, "", archive(1));
    a.request(to, "", "");
    eventually("both servers have the message", || {
        servers.iter().all(|server| server.get("/jsz")["messages"] == 1).then_some(())
    });
}
