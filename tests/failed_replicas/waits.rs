//! A group that waits for a dead server, because others are in doubt, names it and the way out.

use super::{Cluster, SETTLE, start_with, with_cluster};
use nats_server::Server;
use nats_server::base::fs::Fs;
use nats_server::base::sim::{Death, Process};
use nats_testkit::nats;
use serde_json::{Value, json};
use std::path::Path;

/// Starts a server of `size` that has a user in the system account, and logs to `/log`.
pub(super) async fn start(process: Process, size: usize) -> (Process, Server) {
    let name = process.host().name();
    let routes: Vec<_> = (0..size).map(|at| format!("nats://n{at}:6222")).collect();
    let config = format!(
        "server_name: {name}, server_tags: [{name}], http_port: 8222, log_file: /log
         jetstream {{ store_dir: /store, sync_interval: 2m }}
         accounts {{ $SYS {{ users: [{{ user: admin, password: x }}] }} }}
         cluster {{ name: C, port: 6222, routes: {routes:?} }}"
    );
    start_with(process, config).await
}

/// Replaces the servers with `size` new ones, which have a stream and a consumer on all of them.
pub(super) async fn begin(cluster: &mut Cluster, size: usize) {
    cluster.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
    let mut hosts: Vec<_> = cluster.servers.drain(..).map(|it| it.0.host().clone()).collect();
    hosts.extend((3..size).map(|at| cluster.world.add_host(&format!("n{at}"), 0)));
    for host in hosts {
        cluster.servers.push(start(host.start(), size).await);
    }
    cluster.world.sleep(SETTLE).await;
    cluster.create(size as u8).await;
    cluster.ask("$JS.API.CONSUMER.CREATE.S.C", super::consumer("C")).await;
    cluster.world.sleep(5 * SETTLE).await;
    assert_eq!(cluster.publish().await, Some(1));
}

async fn health(cluster: &Cluster, at: usize) -> String {
    let response = cluster.exchange(at, 8222, "GET /healthz HTTP/1.0\r\n\r\n").await;
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
    body["error"].as_str().unwrap_or_default().to_owned()
}

/// Sends the requests that `advice` names, and checks that all groups then go on.
async fn follow(cluster: &Cluster, advice: &str, present: usize) {
    for request in advice.split_once("request ").unwrap().1.split(", then ") {
        let (subject, body) = request.split_once(' ').unwrap();
        let login = r#"CONNECT {"user":"admin","pass":"x"}"#;
        let text = format!("{login}\r\nSUB r 1\r\nPUB {subject} r {}\r\n{body}\r\n", body.len());
        let answers = nats::messages(cluster.exchange(0, 4222, &text).await.as_bytes());
        assert!(answers.iter().any(|it| it.json()["error"].is_null()), "{request}: {answers:?}");
    }
    cluster.world.sleep(SETTLE).await;
    assert!(matches!(cluster.publish().await, Some(2..=3)));
    assert!(cluster.request("$JS.API.CONSUMER.MSG.NEXT.S.C", "1").await.is_some());
    for at in 0..present {
        assert_eq!(health(cluster, at).await, "");
    }
}

fn lines(cluster: &Cluster, at: usize, text: &str) -> usize {
    let log = cluster.servers[at].0.host().disk().read(Path::new("/log")).unwrap();
    String::from_utf8_lossy(&log).matches(text).count()
}

#[test]
fn the_requests_that_healthz_names_end_the_wait() {
    // How many servers there are, which lose their power, and whether their disks too.
    for (size, cut, is_wiped) in
        [(3, 1..2, false), (3, 0..2, false), (3, 1..2, true), (5, 2..4, false)]
    {
        with_cluster(async move |cluster| {
            begin(cluster, size).await;
            // The dead server leads, or the others would catch up with their leader.
            let dead = size - 1;
            let successor = json!({"placement": {"preferred": format!("n{dead}")}});
            cluster.ask("$JS.API.STREAM.LEADER.STEPDOWN.S", successor).await;
            // The groups get entries that are not synced.
            let other = json!({"name": "T", "num_replicas": size}).to_string();
            let create = format!("PUB $JS.API.STREAM.CREATE.T r {}\r\n{other}\r\n", other.len());
            cluster
                .send(&format!(
                    "{create}PUB S 0\r\n\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.C r 0\r\n\r\n"
                ))
                .await;
            cluster.servers[dead].0.die(Death::Kill);
            cut.clone().for_each(|at| cluster.servers[at].0.die(Death::PowerCut));
            for at in cut.clone() {
                let host = cluster.servers[at].0.host().clone();
                if is_wiped {
                    host.replace_disk(Default::default());
                }
                cluster.servers[at] = start(host.start(), size).await;
            }
            cluster.world.sleep(4 * SETTLE).await;
            let waiting = format!("waiting for server n{dead},");
            for at in 0..if is_wiped { 1 } else { dead } {
                let error = health(cluster, at).await;
                assert!(error.contains(&waiting), "{size} {cut:?} n{at}: {error}");
                assert_eq!(lines(cluster, at, &format!("No leader: {waiting}")), 1);
            }
            follow(cluster, &health(cluster, 0).await, dead).await;
        });
    }
}
