//! A planned change of the leader fails no publish and no pull.

use super::{Cluster, MILLI, SETTLE, leader, start_with, with_uneven_cluster};
use nats_server::base::fs::CrashFs;
use nats_server::base::sim::Death;
use nats_server::jetstream::consumer::StreamExt;
use nats_testkit::nats;
use serde_json::json;

const COUNT: usize = 900;
/// Of [`Cluster::with_accounts`].
const SERVERS: usize = 5;

impl Cluster {
    /// Replaces the servers by empty ones, whose account `A` has the stream `S`. `n3` has no JetStream, and
    /// `n4` is in another cluster.
    async fn with_accounts(&mut self) {
        self.servers.iter().for_each(|(process, _)| process.die(Death::Kill));
        let mut hosts = Vec::from_iter(self.servers.drain(..).map(|it| it.0.host().clone()));
        hosts.extend(["n3", "n4"].map(|name| self.world.add_host(name, 0)));
        for (at, host) in hosts.into_iter().enumerate() {
            host.replace_disk(CrashFs::default());
            let jetstream = if at < 3 { "jetstream { store_dir: /data }" } else { "" };
            let cluster = match at {
                4 => {
                    "gateway { name: D, port: 7222, gateways: [{ name: C, url: nats://n1:7222 }] }"
                }
                _ => {
                    "gateway { name: C, port: 7222 }
                      cluster { name: C, port: 6222, routes: [nats://n0:6222, nats://n1:6222] }"
                }
            };
            let config = format!(
                "server_name: n{at}, http_port: 8222, no_auth_user: a, system_account: SYS
                 {jetstream}
                 {cluster}
                 accounts {{
                   A {{ jetstream: on, users: [{{ user: a, password: a }}], mappings {{ 'mapped.*': 'S.$1' }}
                        exports: [{{ service: 'S.*' }}] }}
                   SYS {{}}
                   B {{ users: [{{ user: b, password: b }}]
                        imports: [{{ service: {{ account: A, subject: 'S.*' }}, to: 'imported.*' }}] }}
                 }}"
            );
            self.servers.push(start_with(host.start(), config).await);
        }
        self.world.sleep(SETTLE).await;
        let config =
            json!({"name": "S", "subjects": ["S.*"], "num_replicas": 3, "allow_direct": true});
        assert!(self.ask("$JS.API.STREAM.CREATE.S", config).await["error"].is_null());
    }

    /// Sends a line each millisecond, and returns the messages that come back.
    async fn repeat(
        &self,
        at: usize,
        user: &str,
        line: impl Fn(usize) -> String,
    ) -> Vec<nats::Message> {
        let login = json!({"user": user, "pass": user, "headers": true, "no_responders": true});
        let mut texts = vec![format!("CONNECT {login}\r\nSUB r{at}.* 1\r\n")];
        texts.resize(20, "PING\r\n".to_owned());
        texts.extend((0..COUNT).map(line));
        nats::messages(self.exchange_paced(at, 4222, &texts).await.as_bytes())
    }

    /// Has a leader step down three times, within the time of [`Cluster::repeat`].
    async fn step_down_thrice(&self, subject: &str) {
        let mut texts = vec!["CONNECT {}\r\nSUB done 1\r\n".to_owned()];
        for _ in 0..3 {
            texts.resize(texts.len() + 250, "PING\r\n".to_owned());
            texts.push(format!("PUB $JS.API.{subject} done 0\r\n\r\n"));
        }
        let answers = nats::messages(self.exchange_paced(0, 4222, &texts).await.as_bytes());
        assert_eq!(answers.iter().filter(|it| it.json()["success"] == true).count(), 3);
    }
}

/// Runs a client on each server.
async fn on_all<F: Future>(client: impl Fn(usize) -> F) -> [F::Output; SERVERS] {
    tokio::join!(client(0), client(1), client(2), client(3), client(4)).into()
}

#[test]
fn each_message_is_stored_once_and_in_order_also_through_mappings_and_imports() {
    for (user, prefix) in [("a", "S"), ("a", "mapped"), ("b", "imported")] {
        with_uneven_cluster(async move |cluster| {
            cluster.with_accounts().await;
            let publish = |at: usize| {
                // Every other message has no reply subject.
                let reply = move |n| if n % 2 == 0 { format!("r{at}.{n}") } else { String::new() };
                cluster.repeat(at, user, move |n| {
                    format!("PUB {prefix}.{at} {} 3\r\n{n:3}\r\n", reply(n))
                })
            };
            let step_downs = cluster.step_down_thrice("STREAM.LEADER.STEPDOWN.S");
            let (answers, ()) = tokio::join!(on_all(publish), step_downs);
            for acks in answers {
                let seqs: Vec<_> = acks
                    .iter()
                    .filter(|it| !it.body.is_empty())
                    .map(|it| it.json()["seq"].as_u64())
                    .collect();
                assert_eq!(seqs.len(), COUNT / 2, "{prefix}");
                assert!(seqs[0].is_some() && seqs.is_sorted(), "{prefix}: {seqs:?}");
            }
            let info = cluster.ask("$JS.API.STREAM.INFO.S", json!({})).await;
            assert_eq!(info["state"]["messages"], SERVERS * COUNT, "{prefix}");
        });
    }
}

#[test]
fn each_pull_gets_a_message() {
    with_uneven_cluster(async |cluster| {
        cluster.with_accounts().await;
        cluster.send(&"PUB S.0 1\r\nx\r\n".repeat(SERVERS * COUNT)).await;
        let config = json!({"durable_name": "C", "ack_policy": "none"});
        cluster
            .ask("$JS.API.CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config}))
            .await;
        let pull = |at: usize| {
            cluster.repeat(at, "a", move |n| {
                format!("PUB $JS.API.CONSUMER.MSG.NEXT.S.C r{at}.{n} 0\r\n\r\n")
            })
        };
        let step_downs = cluster.step_down_thrice("CONSUMER.LEADER.STEPDOWN.S.C");
        let (answers, ()) = tokio::join!(on_all(pull), step_downs);
        let delivered =
            answers.iter().map(|all| all.iter().filter(|it| !it.body.is_empty()).count());
        assert_eq!(Vec::from_iter(delivered), [COUNT; SERVERS]);
    });
}

#[test]
fn each_get_and_purge_succeeds() {
    with_uneven_cluster(async |cluster| {
        cluster.with_accounts().await;
        cluster.send(&"PUB S.0 1\r\nx\r\n".repeat(2)).await;
        for request in ["STREAM.MSG.GET", "DIRECT.GET", "STREAM.PURGE"] {
            let get = |at: usize| {
                cluster.repeat(at, "a", move |n| {
                    format!("PUB $JS.API.{request}.S r{at}.{n} 9\r\n{{\"seq\":2}}\r\n")
                })
            };
            let step_downs = cluster.step_down_thrice("STREAM.LEADER.STEPDOWN.S");
            let (answers, ()) = tokio::join!(on_all(get), step_downs);
            let is_found = |it: &&nats::Message| {
                it.body == b"x" || it.body.starts_with(b"{") && it.json()["error"].is_null()
            };
            let found = answers.iter().map(|all| all.iter().filter(is_found).count());
            assert_eq!(Vec::from_iter(found), [COUNT; SERVERS], "{request}");
        }
    });
}

#[test]
fn each_ack_that_asks_for_the_next_message_gets_one() {
    with_uneven_cluster(async |cluster| {
        cluster.with_accounts().await;
        cluster.send(&"PUB S.0 1\r\nx\r\n".repeat(2 * COUNT)).await;
        let config =
            json!({"durable_name": "C", "ack_policy": "explicit", "ack_wait": 1_u64 << 42});
        cluster
            .ask("$JS.API.CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config}))
            .await;
        let pull = |n| format!("PUB $JS.API.CONSUMER.MSG.NEXT.S.C r0.{n} 0\r\n\r\n");
        let pulled = cluster.repeat(0, "a", pull).await;
        let acks =
            cluster.repeat(1, "a", |n| format!("PUB {} r1.{n} 4\r\n+NXT\r\n", pulled[n].reply));
        let (next, ()) =
            tokio::join!(acks, cluster.step_down_thrice("CONSUMER.LEADER.STEPDOWN.S.C"));
        assert_eq!(next.iter().filter(|it| it.body == b"x").count(), COUNT);
    });
}

#[test]
fn a_publisher_goes_on_within_a_second_if_the_leader_dies_in_its_hand_over() {
    with_uneven_cluster(async |cluster| {
        let at = leader(&cluster.create(3).await);
        let socket =
            cluster.client.env().net().connect(&format!("n{}", (at + 1) % 3), 4222).await.unwrap();
        let group = cluster.stream(at).replica().unwrap().group().unwrap();
        super::within(&cluster.servers[at].0, async move { drop(group.transfer_leadership(None)) })
            .await;
        cluster.world.sleep(5 * MILLI).await;
        cluster.servers[at].0.set_paused(true);
        socket.write_all(b"PUB S 1\r\nx\r\nPING\r\n").await.unwrap();
        let (began, mut seen, mut chunk) = (cluster.world.now(), String::new(), [0; 4096]);
        while !seen.contains("PONG") {
            let len = socket.read(&mut chunk).await.unwrap();
            seen += &String::from_utf8_lossy(&chunk[..len]);
        }
        assert!(cluster.world.now() < began + 1050 * MILLI);
    });
}

/// Has a client of another server wait for three messages, of which two come after `change` of the
/// consumer's leader. Returns what it gets.
async fn pull_over(
    cluster: &Cluster,
    (ack_policy, options): (&str, &str),
    change: impl AsyncFnOnce(usize),
) -> Vec<String> {
    cluster.create(3).await;
    let config = json!({"durable_name": "C", "ack_policy": ack_policy});
    let request = json!({"stream_name": "S", "config": config});
    let at = leader(&cluster.ask("$JS.API.CONSUMER.CREATE.S.C", request).await);
    let (pull, publish) = (format!(r#"{{"batch":3,{options}}}"#), "PUB S 1\r\nx\r\n");
    let mut texts = vec![format!(
        "CONNECT {{\"headers\":true}}\r\nSUB pulled 1\r\n{publish}\
         PUB $JS.API.CONSUMER.MSG.NEXT.S.C pulled {}\r\n{pull}\r\n",
        pull.len()
    )];
    for count in [1, 2] {
        texts.resize(texts.len() + 1500, "PING\r\n".to_owned());
        texts.push(publish.repeat(count));
    }
    texts.resize(texts.len() + 100, "PING\r\n".to_owned());
    let changes = async {
        cluster.world.sleep(100 * MILLI).await;
        change(at).await;
    };
    let (seen, ()) = tokio::join!(cluster.exchange_paced((at + 1) % 3, 4222, &texts), changes);
    let describe = |it: nats::Message| match it.headers.lines().next() {
        Some(status) => status.trim_start_matches("NATS/1.0 ").to_owned(),
        None => String::from_utf8_lossy(&it.body).into_owned(),
    };
    nats::messages(seen.as_bytes()).into_iter().map(describe).collect()
}

#[test]
fn a_waiting_pull_goes_on_with_what_it_has_left_when_its_leader_stops() {
    for (pull, expected) in [
        (("explicit", r#""expires":30000000000"#), &["x", "x", "x"][..]),
        (("none", r#""max_bytes":1000"#), &["x", "x", "x", "409 Batch Completed"]),
        (("explicit", r#""expires":1200000000"#), &["x", "408 Request Timeout"]),
    ] {
        with_uneven_cluster(async move |cluster| {
            let stop = async |at: usize| {
                let (process, server) = &cluster.servers[at];
                let server = server.clone();
                super::within(process, async move { server.shutdown().await }).await;
            };
            assert_eq!(pull_over(cluster, pull, stop).await, expected, "{pull:?}");
        });
    }
}

#[test]
fn a_step_down_by_request_ends_a_waiting_pull_once() {
    with_uneven_cluster(async |cluster| {
        let step_down =
            async |_| _ = cluster.ask("$JS.API.CONSUMER.LEADER.STEPDOWN.S.C", json!({})).await;
        let seen = pull_over(cluster, ("explicit", r#""expires":30000000000"#), step_down).await;
        assert_eq!(seen, ["x", "409 Leadership Change"]);
    });
}

/// Clients give a pull up after two intervals of silence.
#[test]
fn a_pull_that_moves_gets_a_heartbeat_in_each_interval_and_a_half() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        let at = leader(&cluster.ask("$JS.API.CONSUMER.CREATE.S.C", super::consumer("C")).await);
        let socket = cluster.client.env().net().connect("n0", 4222).await.unwrap();
        let body =
            json!({"batch": 1, "expires": 8_000_000_000_u64, "idle_heartbeat": 4_000_000_000_u64});
        let (to, len) = ("$JS.API.CONSUMER.MSG.NEXT.S.C", body.to_string().len());
        let pull =
            format!("CONNECT {{\"headers\":true}}\r\nSUB r 1\r\nPUB {to} r {len}\r\n{body}\r\n");
        socket.write_all(pull.as_bytes()).await.unwrap();
        cluster.world.sleep(2600 * MILLI).await;
        let group = cluster.stream(at).consumer("C").unwrap().replica().unwrap().group().unwrap();
        super::within(&cluster.servers[at].0, async move { drop(group.transfer_leadership(None)) })
            .await;
        cluster.world.sleep(3400 * MILLI).await;
        let mut seen = [0; 4096];
        let len = socket.read(&mut seen).await.unwrap();
        assert!(String::from_utf8_lossy(&seen[..len]).contains("100 Idle Heartbeat"));
    });
}

#[test]
fn what_a_stream_republishes_is_stored_once_and_in_order() {
    with_uneven_cluster(async |cluster| {
        cluster.with_accounts().await;
        let config = json!({"name": "IN", "republish": {"src": "IN", "dest": "S.in"}});
        assert!(cluster.ask("$JS.API.STREAM.CREATE.IN", config).await["error"].is_null());
        let publish = cluster.repeat(0, "a", |n| format!("PUB IN 3\r\n{n:3}\r\n"));
        tokio::join!(publish, cluster.step_down_thrice("STREAM.LEADER.STEPDOWN.S"));
        let batch = json!({"seq": 1, "batch": 2 * COUNT}).to_string();
        let get = format!(
            "CONNECT {{\"headers\":true}}\r\nSUB r 1\r\nPUB $JS.API.DIRECT.GET.S r {}\r\n{batch}\r\n",
            batch.len()
        );
        let stored = nats::messages(cluster.exchange(0, 4222, &get).await.as_bytes());
        let stored =
            stored.iter().filter_map(|it| str::from_utf8(&it.body).ok()?.trim().parse().ok());
        assert_eq!(Vec::<usize>::from_iter(stored), Vec::from_iter(0..COUNT));
    });
}

#[test]
fn a_pinned_client_keeps_its_pin() {
    with_uneven_cluster(async |cluster| {
        cluster.create(3).await;
        let config = json!({
            "durable_name": "C", "ack_policy": "explicit", "ack_wait": 1_u64 << 42,
            "priority_policy": "pinned_client", "priority_groups": ["G"], "priority_timeout": 600_000_000_000_u64,
        });
        let create = json!({"stream_name": "S", "config": config});
        cluster.ask("$JS.API.CONSUMER.CREATE.S.C", create).await;
        cluster.send(&"PUB S 1\r\nx\r\n".repeat(3)).await;
        let pull = async |id: &str| {
            let body =
                json!({"batch": 1, "group": "G", "id": id, "expires": 1_000_000_000}).to_string();
            let text = format!(
                "CONNECT {{\"headers\":true}}\r\nSUB r 1\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.C r {}\r\n{body}\r\n",
                body.len()
            );
            nats::messages(cluster.exchange(0, 4222, &text).await.as_bytes()).remove(0).headers
        };
        let pinned = pull("").await;
        let id = pinned.split_once("Nats-Pin-Id:").unwrap().1.trim();
        cluster.ask("$JS.API.CONSUMER.LEADER.STEPDOWN.S.C", json!({})).await;
        assert!(pull("").await.contains("408 Request Timeout"), "another client stands by");
        assert_eq!(pull(id).await, pinned);

        // No later leader brings a pin back that has ended.
        cluster.ask("$JS.API.CONSUMER.UNPIN.S.C", json!({"group": "G"})).await;
        let at = leader(&cluster.ask("$JS.API.CONSUMER.INFO.S.C", json!({})).await);
        cluster.restart(at).await;
        let info = cluster.ask("$JS.API.CONSUMER.INFO.S.C", json!({})).await;
        assert!(info["priority_groups"][0]["pinned_client_id"].is_null(), "{info}");
    });
}
