//! Wall clocks that jump. Whole servers run in memory on virtual time, each with a clock of its
//! own.

use nats_server::Server;
use nats_server::base::fs::CrashFs;
use nats_server::base::net::Stream;
use nats_server::base::{Env, Rng};
use nats_server::config::{Command, parse_args};
use nats_server::logging::{Captured, LogOptions, Logger, Target};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

crate::cases! {
    "server/jetstream_cluster_long_test.go",
    library nothing_acknowledged_is_lost => [],
    library syncs_keep_their_interval => [],
}

const SECOND_NS: i64 = 1_000_000_000;

fn simulate(script: impl Future<Output = ()>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap().block_on(async {
        // The runtime would stop the time while any thread blocks, also one that waits for a timer.
        tokio::spawn(async {
            loop {
                for _ in 0..20 {
                    tokio::task::yield_now().await;
                }
                std::thread::sleep(Duration::from_micros(200));
                tokio::time::advance(Duration::from_millis(25)).await;
            }
        });
        script.await;
    });
}

async fn start(env: &Env, at: usize, more: &str) -> Server {
    let config = format!(
        "server_name: S-{at}\nport: 400{at}\njetstream {{ store_dir: /js, sync_interval: 2s, max_file: 1GB }}\n{more}"
    );
    env.fs().write(Path::new("/conf"), config.as_bytes(), 0o644).unwrap();
    let Ok(Command::Run { options, .. }) = parse_args(env, &["-c".into(), "/conf".into()]) else {
        panic!("refused: {config}")
    };
    let log = LogOptions { target: Target::Capture(Captured::default()), ..LogOptions::default() };
    Server::start_with_log(env.clone(), Logger::new(env, &log).unwrap(), *options).await.unwrap()
}

async fn start_member(env: &Env, at: usize) -> Server {
    let routes = [0, 1, 2].map(|at| format!("'nats://127.0.0.1:600{at}'")).join(", ");
    start(
        env,
        at,
        &format!("cluster {{ name: C, listen: '127.0.0.1:600{at}', routes: [{routes}] }}"),
    )
    .await
}

/// Sends each request on a new connection to server 0.
struct Asker(Env);

impl Asker {
    /// The reply subject and the payload of the answer, if one comes soon.
    async fn request(&self, subject: &str, payload: &str) -> Option<(String, String)> {
        let stream = self.0.net().connect("127.0.0.1", 4000).await.ok()?;
        let (inbox, len) = (self.0.rng().letters(12), payload.len());
        let text = format!(
            "CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\nPUB {subject} {inbox} {len}\r\n{payload}\r\n"
        );
        stream.write_all(text.as_bytes()).await.ok()?;
        timeout(Duration::from_secs(2), first_message(&stream)).await.ok()?
    }

    async fn attempt(&self, subject: &str, payload: &str) -> Option<Value> {
        let answer: Value = serde_json::from_str(&self.request(subject, payload).await?.1).ok()?;
        answer["error"].is_null().then_some(answer)
    }

    /// Repeats a request until it succeeds.
    async fn insist(&self, subject: &str, payload: &str) -> Value {
        for _ in 0..500 {
            if let Some(answer) = self.attempt(subject, payload).await {
                return answer;
            }
            sleep(Duration::from_millis(200)).await;
        }
        panic!("{subject} {payload}: {:?}", self.request(subject, payload).await)
    }
}

pub(super) async fn first_message(stream: &Stream) -> Option<(String, String)> {
    let (mut seen, mut chunk) = (String::new(), [0; 4096]);
    loop {
        let len = stream.read(&mut chunk).await.ok().filter(|len| *len > 0)?;
        seen += &String::from_utf8_lossy(&chunk[..len]);
        if let Some((_, message)) = seen.split_once("\r\nMSG ")
            && let [head, payload, _, ..] = Vec::from_iter(message.split("\r\n"))[..]
        {
            return Some((head.split(' ').nth(2)?.to_owned(), payload.to_owned()));
        }
    }
}

/// What the client was told.
#[derive(Default)]
struct History {
    stored: BTreeMap<u64, String>,
    delivered: BTreeSet<String>,
    /// Sequences whose acknowledgement was confirmed.
    confirmed: BTreeSet<String>,
}

impl History {
    async fn consume(&mut self, asker: &Asker, acknowledges: bool) {
        let pull = json!({"expires": SECOND_NS}).to_string();
        let message = asker.request("$JS.API.CONSUMER.MSG.NEXT.S.c", &pull).await;
        let Some((reply, payload)) = message.filter(|it| !it.1.is_empty()) else { return };
        let seq = reply.rsplit('.').nth(3).unwrap().to_owned();
        assert!(!self.confirmed.contains(&seq), "message {seq} came again");
        if acknowledges {
            self.delivered.insert(payload);
            self.confirmed.extend(asker.request(&reply, "+ACK").await.map(|_| seq));
        }
    }
}

fn nothing_acknowledged_is_lost() {
    crate::exercises!("gap_areas", "2.5");
    simulate(schedule(1));
}

/// Clocks jump by a second up to a year, between changes of the leaders and restarts.
async fn schedule(seed: u64) {
    let (asker, mut rng) = (Asker(Env::simulated(seed)), Rng::from_seed(seed));
    let machines = [(); 3].map(|()| asker.0.neighbour(Arc::new(CrashFs::default())));
    let (mut servers, mut history) = (Vec::new(), History::default());
    for (at, machine) in machines.iter().enumerate() {
        servers.push(start_member(machine, at).await);
    }
    asker.insist("$JS.API.STREAM.CREATE.S", r#"{"name":"S","num_replicas":3}"#).await;
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "ack_wait": 3 * SECOND_NS});
    asker
        .insist(
            "$JS.API.CONSUMER.CREATE.S.c",
            &json!({"stream_name": "S", "config": config}).to_string(),
        )
        .await;
    let mut latest = 0;
    for round in 0..9 {
        for number in 0..5 {
            let by = (SECOND_NS << rng.below(26)) * [1, -1][rng.below(2) as usize];
            machines[rng.below(3) as usize].clock().step_wall(by);
            latest = machines.iter().map(|it| it.clock().wall_ns()).fold(latest, i64::max);
            let payload = format!("{round}.{number}");
            let seq = asker.insist("S", &payload).await["seq"].as_u64().unwrap();
            assert!(
                history.stored.keys().all(|earlier| *earlier < seq),
                "seed {seed}: {seq} again"
            );
            history.stored.insert(seq, payload);
            history.consume(&asker, number < 4).await;
        }
        match round % 3 {
            0 => _ = asker.attempt("$JS.API.STREAM.LEADER.STEPDOWN.S", "").await,
            1 => _ = asker.attempt("$JS.API.CONSUMER.LEADER.STEPDOWN.S.c", "").await,
            _ => {
                let at = rng.below(3) as usize;
                servers[at].shutdown().await;
                servers[at] = start_member(&machines[at], at).await;
            }
        }
    }
    // A new leader takes over the deadlines of pending messages in wall time, so these only come
    // again under a leader whose clock has got there.
    for clock in machines.iter().map(Env::clock) {
        clock.step_wall(latest - clock.wall_ns());
    }
    asker.insist("$JS.API.CONSUMER.LEADER.STEPDOWN.S.c", "").await;
    for _ in 0..500 {
        if history.delivered.len() < history.stored.len() {
            history.consume(&asker, true).await;
        }
    }
    assert_eq!(history.delivered, history.stored.values().cloned().collect(), "seed {seed}");
    for at in 0..3 {
        check_replica(&asker, &format!("S-{at}"), &history).await;
    }
    for server in servers {
        server.shutdown().await;
    }
}

async fn check_replica(asker: &Asker, server: &str, history: &History) {
    let request = json!({"placement": {"preferred": server}}).to_string();
    let mut tries = 0..100;
    while asker.insist("$JS.API.STREAM.INFO.S", "").await["cluster"]["leader"] != server {
        assert!(tries.next().is_some(), "{server} does not lead");
        asker.attempt("$JS.API.STREAM.LEADER.STEPDOWN.S", &request).await;
        sleep(Duration::from_secs(1)).await;
    }
    for (seq, payload) in &history.stored {
        let found =
            asker.insist("$JS.API.STREAM.MSG.GET.S", &json!({"seq": seq}).to_string()).await;
        assert_eq!(found["message"]["data"], data_encoding::BASE64.encode(payload.as_bytes()));
    }
}

/// The clock goes back a day after a message was stored. A power cut soon after must not lose that.
fn syncs_keep_their_interval() {
    crate::exercises!("config_keys", "jetstream|sync");
    simulate(async {
        let (asker, disk) = (Asker(Env::simulated(1)), CrashFs::default());
        let machine = asker.0.neighbour(Arc::new(disk.clone()));
        let server = start(&machine, 0, "").await;
        asker.insist("$JS.API.STREAM.CREATE.S", r#"{"name":"S"}"#).await;
        asker.insist("S", "precious").await;
        machine.clock().step_wall(-86_400 * SECOND_NS);
        let survives = |seed| {
            let files = disk.crash(seed).files();
            files.iter().any(|(_, bytes)| String::from_utf8_lossy(bytes).contains("precious"))
        };
        let mut seconds = 0..300;
        while !(0..20).all(survives) {
            assert!(seconds.next().is_some(), "the message was not synced");
            sleep(Duration::from_secs(1)).await;
        }
        server.shutdown().await;
    });
}
