//! The reserve of the store holds on volumes that do not behave as ext4 does.

use crate::metrics::refusals::assert_alerts;
use crate::metrics::scrape::Scrape;
use nats_testkit::{Client, JETSTREAM, Server, eventually, server_binary, skips};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Command;

const RESERVE: &str = "jetstream/.snap-staging/reserve";

/// A server whose store is a volume in a namespace of its own, and the way to that volume from outside.
/// `None` if this machine cannot `mount` it with these flags of `unshare`.
fn on_volume(unshare: &str, mount: &str) -> Option<(Server, PathBuf)> {
    // The default limit would refuse messages before a small volume does.
    let mut server =
        Server::stopped("n1", &JETSTREAM.replace("store_dir", "max_file_store: 1GB, store_dir"));
    fs::create_dir(server.store()).unwrap();
    let with_volume =
        |then: &str| format!("exec unshare --mount {unshare} sh -c '{mount} && {then}'");
    let mut trial = Command::new("sh");
    trial.args(["-c", &with_volume("true")]).current_dir(server.path(""));
    if !trial.output().unwrap().status.success() {
        skips::note(&format!("needs namespaces, and the tools and rights for: {mount}"));
        return None;
    }
    let start = with_volume(&format!("exec {} -c server.conf", server_binary().display()));
    fs::write(server.path("start"), format!("#!/bin/sh\n{start}\n")).unwrap();
    fs::set_permissions(server.path("start"), fs::Permissions::from_mode(0o700)).unwrap();
    server.program = Some(server.path("start"));
    server.run();
    let volume = format!("/proc/{}/root{}", server.pid(), server.store().display());
    Some((server, volume.into()))
}

fn with_streams(server: &Server) -> Client {
    let mut client = server.client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    client.api_ok("STREAM.CREATE.M", &json!({"name": "M", "storage": "memory"}));
    client.request("M", "", "kept");
    client
}

/// Publishes to the stream in files until that refuses a message for lack of room.
fn publish_until_refused(client: &mut Client) {
    let errors = (0..200).map(|_| client.request("S", "", vec![7; 400_000]).json()["error"].take());
    assert_eq!({ errors }.find(|it| !it.is_null()).unwrap()["err_code"], 10023);
}

fn await_room(client: &mut Client) {
    eventually("messages are taken", || client.request("S", "", "x").json()["error"].as_null());
    assert_eq!(client.api_ok("STREAM.INFO.M", &Value::Null)["state"]["messages"], 1);
}

#[test]
fn a_reserve_that_was_copied_as_a_hole_gets_its_room_back() {
    let mut server = Server::start(JETSTREAM);
    server.stop();
    let reserve = server.store().join(RESERVE);
    let len = reserve.metadata().unwrap().len();
    File::create(&reserve).unwrap().set_len(len).unwrap();
    server.run();
    eventually("it takes room", || (reserve.metadata().ok()?.blocks() * 512 >= len).then_some(()));
}

#[test]
fn a_volume_without_free_inodes_counts_as_full() {
    let mount = "mount -t tmpfs -o size=160m,nr_inodes=200 none store";
    let Some((server, volume)) = on_volume("--map-root-user", mount) else { return };
    let mut client = with_streams(&server);
    let others = volume.join("others");
    fs::create_dir(&others).unwrap();
    assert!((0..200).any(|number| File::create(others.join(number.to_string())).is_err()));
    publish_until_refused(&mut client);
    eventually("the log names the cause", || server.log().contains("no free inodes").then_some(()));
    client.api_ok("STREAM.PURGE.S", &json!({"keep": 1}));
    fs::remove_dir_all(&others).unwrap();
    await_room(&mut client);
}

#[test]
fn xfs_takes_messages_again_with_less_room_than_the_whole_reserve() {
    let mount = "truncate -s 320M image && mkfs.xfs -qf image && mount -o loop image store";
    let Some((server, volume)) = on_volume("", mount) else { return };
    let mut client = with_streams(&server);
    client.request("S", "", "first");
    let (others, mut len) = (File::create(volume.join("others")).unwrap(), 0);
    for step in [1 << 20, 4096] {
        while rustix::fs::fallocate(&others, rustix::fs::FallocateFlags::empty(), len, step).is_ok()
        {
            len += step;
        }
    }
    publish_until_refused(&mut client);
    others.set_len(len - (7 << 20)).unwrap();
    await_room(&mut client);
}

#[test]
fn a_disk_that_refuses_only_large_messages_counts_as_full() {
    let Some((server, _)) = on_volume("--map-root-user", "mount -t tmpfs -o size=32m none store")
    else {
        return;
    };
    let mut client = with_streams(&server);
    publish_until_refused(&mut client);
    let scrape = eventually("the gauge and the log say so", || {
        publish_until_refused(&mut client);
        let scrape = Scrape::of(&server, "");
        let is_full = scrape.one("nats_jetstream_disk_full", "") == 1.0;
        (is_full && server.log().contains("disk is full")).then_some(scrape)
    });
    assert!(scrape.one("nats_stream_refused_messages_total", "disk_full") >= 2.0);
    assert_alerts(&scrape, &[r#"alertname="NatsDiskFull""#.to_owned()]);
    client.api_ok("STREAM.PURGE.S", &Value::Null);
    eventually("it has room again", || server.get("/varz")["disk_full"].as_null());
}

#[test]
fn a_disk_that_is_full_only_for_a_moment_is_logged() {
    let Some((server, _)) = on_volume("--map-root-user", "mount -t tmpfs -o size=32m none store")
    else {
        return;
    };
    let mut client = with_streams(&server);
    publish_until_refused(&mut client);
    client.api_ok("STREAM.PURGE.S", &Value::Null);
    eventually("the log says so", || server.log().contains("disk is full").then_some(()));
    eventually("it has room again", || server.get("/varz")["disk_full"].as_null());
}
