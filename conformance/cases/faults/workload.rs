//! Clients that publish to a stream and consume it through whichever server answers, and remember what
//! they were told.

use super::checker::{Anomalies, Id, anomalies};
use super::fleet::{Clients, Fleet};
use crate::cases::server::jetstream_cluster::cluster::ELECTION;
use crate::cases::server::jetstream_cluster::js::{Js, MS, SECOND, consumer, stream, with};
use crate::cases::server::jetstream_cluster::replicas::{extent, read_replica};
use crate::kit::eventually;
use async_nats::{HeaderMap, Message};
use futures_util::future::join_all;
use futures_util::{StreamExt, join};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const WRITERS: usize = 2;
/// Subjects of each writer.
const KEYS: u64 = 5;
/// How long a client waits for an answer before it turns to the next server.
const ANSWER: Duration = Duration::from_secs(1);
/// Time between two requests of a client.
const PACE: Duration = Duration::from_millis(30);

/// What a stream keeps. It is named after this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keeps {
    /// All messages.
    Log,
    /// Messages until they are acknowledged, with a filtered consumer for each writer.
    Queue,
    /// The last message of each subject.
    Bucket,
    /// The same in memory.
    Cache,
}

/// The clients of one stream.
pub(super) struct Workload {
    pub(super) name: String,
    keeps: Keeps,
    clients: Clients,
    /// The acknowledged messages with their sequences.
    acked: RefCell<BTreeMap<Id, u64>>,
    last_seq: Cell<u64>,
    delivered: RefCell<BTreeSet<Id>>,
    writes: Cell<bool>,
    reads: Cell<bool>,
}

/// Runs `faults` while clients use a stream of each kind on all servers, then checks every replica.
pub(super) async fn under_load(
    fleet: &mut Fleet,
    kinds: &[Keeps],
    faults: impl AsyncFnOnce(&mut Fleet, &[Workload]),
) {
    let loads = join_all(kinds.iter().map(|keeps| Workload::create(fleet, *keeps))).await;
    let story = async {
        progress(&loads).await;
        faults(fleet, &loads).await;
        progress(&loads).await;
        loads.iter().for_each(|load| load.writes.set(false));
    };
    join!(Box::pin(story), join_all(loads.iter().map(Workload::run)));
    join_all(loads.iter().map(|load| load.check(fleet))).await;
}

/// Waits until each stream has acknowledged some more messages.
pub(super) async fn progress(loads: &[Workload]) {
    let wait = async |load: &Workload| {
        let wanted = load.last_seq.get() + 20;
        eventually(ELECTION, async || load.last_seq.get() >= wanted).await;
    };
    join_all(loads.iter().map(wait)).await;
}

/// Waits until a server has all that is acknowledged by now, and knows the leaders of its consumers.
pub(super) async fn caught_up(fleet: &Fleet, loads: &[Workload], at: usize) {
    for load in loads {
        let wanted = Some(load.last_seq.get());
        eventually(ELECTION, async || {
            sleep(PACE).await;
            let replica = fleet.replica(at, &load.name).await;
            let assets =
                replica["consumer_detail"].as_array().into_iter().flatten().chain([&replica]);
            let led = assets.filter(|asset| asset["cluster"]["leader"].is_string()).count();
            replica["state"]["last_seq"].as_u64() >= wanted && led > load.consumers().len()
        })
        .await;
    }
}

/// Every 16th message is long enough for upstream's leaders to compress it.
fn payload((writer, number): Id) -> String {
    format!("{writer} {number} {}", "x".repeat(if number % 16 == 0 { 9000 } else { 50 }))
}

fn id_of(text: &str) -> Id {
    let mut numbers = text.split(' ').map_while(|number| number.parse::<u64>().ok());
    let id = (numbers.next().unwrap_or(0) as usize, numbers.next().unwrap_or(0));
    assert_eq!(text, payload(id), "a message has changed");
    id
}

impl Workload {
    async fn create(fleet: &Fleet, keeps: Keeps) -> Self {
        let load = Self {
            name: format!("{keeps:?}"),
            keeps,
            clients: fleet.clients.clone(),
            acked: RefCell::default(),
            last_seq: Cell::new(0),
            delivered: RefCell::default(),
            writes: Cell::new(true),
            reads: Cell::new(true),
        };
        let name = &load.name;
        load.insist(&format!("STREAM.CREATE.{name}"), load.config(fleet.size())).await;
        for (durable, filter) in load.consumers() {
            let config =
                consumer(&durable, json!({"filter_subject": filter, "ack_wait": 2 * SECOND}));
            let request = json!({"stream_name": name, "config": config});
            load.insist(&format!("CONSUMER.DURABLE.CREATE.{name}.{durable}"), request).await;
        }
        load
    }

    pub(super) fn config(&self, replicas: usize) -> Value {
        let own = match self.keeps {
            Keeps::Log => json!({}),
            Keeps::Queue => json!({"retention": "workqueue"}),
            Keeps::Bucket => json!({"max_msgs_per_subject": 1}),
            Keeps::Cache => json!({"max_msgs_per_subject": 1, "storage": "memory"}),
        };
        let all =
            json!({"subjects": [format!("{}.>", self.name)], "duplicate_window": 3600 * SECOND});
        stream(&self.name, replicas as u8, with(all, own))
    }

    /// The names and filters of the consumers.
    pub(super) fn consumers(&self) -> Vec<(String, String)> {
        match self.keeps {
            Keeps::Log => vec![("C".to_owned(), String::new())],
            Keeps::Queue => {
                (0..WRITERS).map(|at| (format!("C{at}"), format!("{}.{at}.*", self.name))).collect()
            }
            Keeps::Bucket | Keeps::Cache => Vec::new(),
        }
    }

    /// The client of a running server. Consecutive turns lead to different ones.
    async fn client(&self, turn: usize) -> Js {
        loop {
            sleep(PACE).await;
            let clients = self.clients.borrow();
            if let Some(js) = clients.values().nth(turn % clients.len().max(1)) {
                return js.clone();
            }
        }
    }

    /// Asks the API until it agrees.
    pub(super) async fn insist(&self, subject: &str, request: Value) {
        eventually(ELECTION, async || {
            self.client(0).await.poll(subject, request.clone()).await.is_some()
        })
        .await;
    }

    async fn run(&self) {
        let consumers = self.consumers();
        let writing = async {
            join_all((0..WRITERS).map(|writer| self.write(writer))).await;
            let js = self.client(0).await;
            for (name, _) in &consumers {
                let last_seq = self.last_seq.get();
                js.await_answer(&format!("CONSUMER.INFO.{}.{name}", self.name), |info| {
                    let is_idle = info["num_pending"] == 0 && info["num_ack_pending"] == 0;
                    is_idle
                        && (self.keeps == Keeps::Queue
                            || info["delivered"]["stream_seq"] == last_seq)
                })
                .await;
            }
            if self.keeps == Keeps::Queue {
                js.holds(&self.name, 0).await;
            }
            self.reads.set(false);
        };
        join!(writing, join_all(consumers.iter().map(|(name, _)| self.read(name))));
    }

    /// Publishes one message after the other, each until it is acknowledged.
    async fn write(&self, writer: usize) {
        let mut turn = writer;
        for number in (0..).take_while(|_| self.writes.get()) {
            let (id, before) = ((writer, number), self.last_seq.get());
            let seq = loop {
                match self.publish(&self.client(turn).await, id).await {
                    Some(seq) => break seq,
                    None => turn += 1,
                }
            };
            assert!(seq > before, "{}: {id:?} got sequence {seq} after {before}", self.name);
            self.last_seq.set(self.last_seq.get().max(seq));
            self.acked.borrow_mut().insert(id, seq);
            if self.keeps == Keeps::Log && number % 8 == 0 {
                let again = self.publish(&self.client(turn).await, id).await;
                assert_eq!(again.unwrap_or(seq), seq, "{id:?} is stored twice");
            }
        }
    }

    async fn publish(&self, js: &Js, id: Id) -> Option<u64> {
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", format!("{}-{}", id.0, id.1));
        let subject = format!("{}.{}.{}", self.name, id.0, id.1 % KEYS);
        let asked = js.client.request_with_headers(subject, headers, payload(id).into());
        let answer = timeout(ANSWER, asked).await.ok()?.ok()?;
        let answer: Value = serde_json::from_slice(&answer.payload).expect("an answer in JSON");
        // The only error is upstream's for an id that is still in flight.
        assert!(answer["error"].is_null() || answer["error"]["err_code"] == 10158, "{answer}");
        answer["seq"].as_u64().filter(|seq| *seq > 0)
    }

    /// Consumes and acknowledges. No message may come again after its acknowledgement was confirmed.
    async fn read(&self, consumer: &str) {
        let (mut turn, mut confirmed) = (WRITERS, BTreeSet::new());
        while self.reads.get() {
            let (js, mut messages) = (self.client(turn).await, Vec::new());
            let pulled = timeout(ANSWER, self.pull(&js, consumer, &mut messages)).await;
            turn += usize::from(pulled.is_err() || messages.is_empty());
            let acks = messages.iter().map(async |message| {
                let id = id_of(&String::from_utf8_lossy(&message.payload));
                let seq = message.reply.as_ref()?.split('.').nth(5)?.to_owned();
                assert!(!confirmed.contains(&seq), "{}: {id:?} came again", self.name);
                self.delivered.borrow_mut().insert(id);
                let asked = js.client.request(message.reply.clone()?, "+ACK".into());
                timeout(ANSWER, asked).await.ok()?.ok().map(|_| seq)
            });
            let acks = join_all(acks).await;
            confirmed.extend(acks.into_iter().flatten());
        }
    }

    /// Unlike [`Js::pull`], this bears a connection that is closed.
    async fn pull(&self, js: &Js, consumer: &str, messages: &mut Vec<Message>) -> Option<()> {
        let (inbox, batch) = (js.client.new_inbox(), 100);
        let mut answers = js.client.subscribe(inbox.clone()).await.ok()?.take(batch);
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{consumer}", self.name);
        let request = json!({"batch": batch, "expires": 200 * MS}).to_string();
        js.client.publish_with_reply(subject, inbox, request.into()).await.ok()?;
        loop {
            messages.push(answers.next().await.filter(|message| message.status.is_none())?);
        }
    }

    async fn check(&self, fleet: &Fleet) {
        let (name, acked, delivered) = (&self.name, self.acked.take(), self.delivered.take());
        if !self.consumers().is_empty() {
            let skipped: Vec<_> = acked.keys().filter(|id| !delivered.contains(id)).collect();
            assert!(skipped.is_empty(), "{name}: never delivered: {skipped:?}");
        }
        let mut expected = acked.clone();
        expected.retain(|&(writer, number), _| match self.keeps {
            Keeps::Log => true,
            Keeps::Queue => false,
            Keeps::Bucket | Keeps::Cache => !acked.contains_key(&(writer, number + KEYS)),
        });
        let mut states = Vec::new();
        for at in 0..fleet.size() {
            let copies = read_replica(&fleet.js(at), name, at).await;
            let stored: Vec<_> =
                copies.iter().map(|copy| (id_of(&copy.payload), copy.seq)).collect();
            assert_eq!(
                anomalies(&expected, &stored),
                Anomalies::default(),
                "{name} on server {at}"
            );
            let state = fleet.replica(at, name).await["state"].take();
            states.push((extent(&state), state["bytes"].as_u64()));
        }
        assert!(states.iter().all(|state| *state == states[0]), "{name}: {states:?}");
    }
}
