//! A server whose logs may lack entries, as after a power cut, passes nothing off as sound.

use nats_testkit::{JETSTREAM, Server, cluster, eventually, server_binary};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

fn kill(server: &mut Server) {
    server.signal(Signal::KILL);
    eventually("the server has ended", || (!server.is_running()).then_some(()));
}

/// The folder of the log whose name begins with `prefix`.
fn log_folder(server: &Server, prefix: &str) -> PathBuf {
    let logs = fs::read_dir(server.store().join("jetstream/$SYS/_js_")).unwrap();
    let mut logs = logs.map(|entry| entry.unwrap());
    logs.find(|log| log.file_name().to_string_lossy().starts_with(prefix)).unwrap().path()
}

/// Gives a killed server's logs their folders, and damages the last entry of one.
fn damage(server: &Server, prefix: &str) {
    let mut export = std::process::Command::new(server_binary());
    assert!(
        export.args(["store", "export"]).arg(server.store()).output().unwrap().status.success()
    );
    let block = log_folder(server, prefix).join("msgs/1.blk");
    let mut bytes = fs::read(&block).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(block, bytes).unwrap();
}

fn await_last_seq(server: &Server, seq: u64) {
    eventually("the replica has its messages", || {
        let stream = &server.get("/jsz?streams=1")["account_details"][0]["stream_detail"][0];
        (stream["state"]["last_seq"] == seq).then_some(())
    });
}

fn await_health(server: &Server, query: &str) {
    eventually("the server is healthy", || {
        (server.get(&format!("/healthz{query}"))["status"] == "ok").then_some(())
    });
}

/// Three servers with five messages in the stream `S`.
fn five_messages() -> Vec<Server> {
    let servers = cluster(3, JETSTREAM);
    let mut client = servers[0].client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3}));
    (0..5).for_each(|_| drop(client.request("S", "", "old")));
    servers.iter().for_each(|server| await_last_seq(server, 5));
    servers
}

#[test]
fn a_replica_is_unhealthy_while_its_vote_does_not_count() {
    let mut servers = five_messages();
    servers.iter_mut().for_each(kill);
    damage(&servers[0], "S-R3F");
    servers[..2].iter_mut().for_each(Server::run);
    await_health(&servers[0], "?js-meta-only=true");
    // The two are a majority, but the damaged log's vote elects nobody.
    eventually("the other replica says for whom it waits", || {
        let error = servers[1].get("/healthz")["error"].to_string();
        // It names n3, or only its id if it was killed before it had saved that name.
        (error.contains("waiting for") && error.contains("SERVER.REMOVE")).then_some(())
    });
    assert_ne!(servers[0].get("/healthz")["status"], "ok");
    servers[2].run();
    servers.iter().for_each(|server| await_health(server, ""));
    servers.iter().for_each(|server| await_last_seq(server, 5));
}

#[test]
fn a_folder_that_has_lost_its_identity_does_not_pass_for_its_successor() {
    let mut servers = five_messages();
    let stream = servers[0].client("").api_ok("STREAM.INFO.S", &Value::Null);
    let leaders = [&stream["cluster"]["leader"], &servers[0].get("/jsz")["meta_cluster"]["leader"]];
    let follower = ["n1", "n2", "n3"].iter().position(|name| leaders.iter().all(|it| *it != name));
    servers.swap(2, follower.unwrap());
    kill(&mut servers[2]);
    damage(&servers[2], "_meta_");
    fs::remove_file(servers[2].store().join("jetstream/$G/streams/S/identity.idx")).unwrap();
    let mut client = servers[0].client("");
    client.api_ok("STREAM.DELETE.S", &Value::Null);
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3}));
    client.request("S", "", "new");
    // A stop writes a snapshot, which hides the deletion.
    servers[..2].iter_mut().for_each(Server::stop);
    servers[..2].iter_mut().for_each(Server::run);
    await_health(&servers[0], "");
    servers[2].run();
    await_last_seq(&servers[2], 1);
    await_health(&servers[2], "");
}

#[test]
fn an_only_replica_starts_without_a_meta_leader_and_says_so() {
    let mut servers = cluster(3, JETSTREAM);
    let mut client = servers[0].client("");
    let stream = client.api_ok("STREAM.CREATE.S", &json!({"name": "S"}));
    client.request("S", "", "kept");
    let host = ["n1", "n2", "n3"].iter().position(|name| stream["cluster"]["leader"] == *name);
    servers.iter_mut().for_each(Server::stop);
    let host = &mut servers[host.unwrap()];
    host.run();
    await_last_seq(host, 1);
    let line = "Stream '$G > S' starts without a metadata leader";
    eventually("the start is logged", || host.log().contains(line).then_some(()));
}

#[test]
fn a_late_ack_of_a_lost_message_does_not_remove_its_successor() {
    let mut servers = cluster(3, JETSTREAM);
    let mut client = servers[0].client("");
    client.api_ok("STREAM.CREATE.S", &json!({"name": "S", "retention": "workqueue"}));
    let consumer = json!({"durable_name": "c", "ack_policy": "explicit", "ack_wait": 1u64 << 42});
    client.api_ok("CONSUMER.CREATE.S.c", &json!({"stream_name": "S", "config": consumer}));
    client.request("S", "", "old");
    let late_ack = client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", "1").reply;

    let messages = |server: &Server| server.store().join("jetstream/$G/streams/S/msgs");
    let host = servers.iter_mut().find(|server| messages(server).exists()).unwrap();
    host.stop();
    fs::remove_dir_all(messages(host)).unwrap();
    // With its manifest, the stream would not use the sequence again.
    fs::remove_dir_all(host.store().join("jetstream/.snap-staging")).unwrap();
    host.run();
    await_health(host, "");
    // The health check passes once a stream with one replica is open, a moment before it subscribes.
    eventually("the stream takes messages", || {
        let subs = host.get("/subsz?subs=1")["subscriptions_list"].take();
        subs.as_array()?.iter().any(|sub| sub["subject"] == "S").then_some(())
    });

    let mut client = host.client("");
    let (inbox, sid) = client.inbox();
    // In one write, so that the consumer gets no turn between them.
    client.send(format!("PUB S {inbox} 3\r\nnew\r\nPUB {late_ack} 0\r\n\r\n"));
    assert_eq!(client.next(sid).json()["seq"], 1);
    client.flush();
    assert_eq!(client.api_ok("STREAM.INFO.S", &Value::Null)["state"]["messages"], 1);
    assert_eq!(client.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", "1").body, b"new");
}

#[test]
fn a_damaged_term_does_not_end_the_elections_of_a_group() {
    let mut servers = five_messages();
    servers[0].stop();
    // The highest term that servers accept from each other.
    let term = 1_u64 << 48;
    fs::write(log_folder(&servers[0], "S-R3F").join("tav.idx"), term.to_le_bytes()).unwrap();
    let mut client = servers[1].client("");
    client.await_leader("STREAM", "S", |leader| ["n2", "n3"].contains(&leader));
    servers[0].run();
    client.move_leader("STREAM", "S", "n1");
    assert_eq!(servers[0].client("").request("S", "", "new").json()["seq"], 6);
}

#[test]
fn the_dump_of_a_killed_replica_says_that_it_may_lack_messages() {
    let mut servers = five_messages();
    kill(&mut servers[0]);
    servers[1].stop();
    for (server, warns) in servers.iter().zip([true, false]) {
        let mut dump = std::process::Command::new(server_binary());
        dump.args(["store", "dump"]).arg(server.store().join("jetstream/$G/streams/S"));
        let dump = dump.output().unwrap();
        assert!(dump.status.success());
        assert_eq!(String::from_utf8_lossy(&dump.stderr).contains("only in the Raft log"), warns);
    }
}
