//! A consumer with an extension, its publisher and its workers, and the checks of their promises.

use crate::client::{Client, NO_MESSAGE, Refusal};
use crate::context::{Checked, PATIENCE, Phase, SECOND, Sim};
use crate::ensure;
use crate::plan::Extension;
use nats_testkit::Message;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

const KEYS: u64 = 4;
const WORKERS: usize = 3;
/// A duplicate window that outlasts every run.
const HOUR_NS: u64 = 3_600_000_000_000;

pub struct Crew {
    sim: Rc<Sim>,
    extension: Extension,
    /// The name of the stream, and the first token of its subjects.
    stream: &'static str,
    /// The stream has acknowledged the messages with the ids from 1 to this, in that order.
    published: Cell<u64>,
    is_publishing: Cell<bool>,
    /// The messages for which a worker has sent `+ACK`.
    acked: RefCell<BTreeSet<u64>>,
    /// The highest id of each key that was delivered.
    latest: Cell<[u64; KEYS as usize]>,
}

fn key_of(id: u64) -> usize {
    (id * id / 3 % KEYS) as usize
}

impl Crew {
    pub fn start(sim: &Rc<Sim>, extension: Extension) -> Rc<Self> {
        let (published, acked, latest) = Default::default();
        let is_publishing = Cell::new(true);
        let stream = match extension {
            Extension::DeadLetters => "JOBS",
            Extension::OrderPerKey => "KEYS",
        };
        let crew =
            Self { sim: sim.clone(), extension, stream, published, is_publishing, acked, latest };
        let crew = Rc::new(crew);
        let own = crew.clone();
        sim.spawn(async move |sim| {
            sim.set_up(own.create_consumer()).await;
            for _ in 0..WORKERS {
                let crew = own.clone();
                sim.spawn(async move |_| crew.work().await);
            }
            own.publish_all().await;
            Ok(())
        });
        if extension == Extension::DeadLetters {
            let crew = crew.clone();
            sim.spawn(async move |sim| {
                // Until then, letters have no target.
                sim.sleep(sim.up_to(sim.plan.length)).await;
                sim.set_up(crew.create_stream("DEAD", "$DLQ.>", "limits")).await;
                Ok(())
            });
        }
        crew
    }

    async fn insist(&self, what: &str, body: &Value) {
        let mut client = Client::new(&self.sim);
        while client.api(what, body).await.is_err() {
            self.sim.sleep(SECOND).await;
        }
    }

    async fn create_stream(&self, name: &str, subject: &str, retention: &str) {
        let config = json!({
            "name": name, "subjects": [subject], "retention": retention,
            "num_replicas": self.sim.plan.servers.min(3), "duplicate_window": HOUR_NS,
            "storage": self.sim.plan.lasting_storage(),
        });
        self.insist(&format!("STREAM.CREATE.{name}"), &config).await;
    }

    async fn create_consumer(&self) {
        let (retention, max_deliver, metadata) = match self.extension {
            Extension::DeadLetters => {
                ("workqueue", 3, json!({"ext.dead_letter": "max_deliver,term"}))
            }
            Extension::OrderPerKey => {
                ("limits", -1, json!({"ext.max_ack_pending_per_subject": "1"}))
            }
        };
        let stream = self.stream;
        self.create_stream(stream, &format!("{stream}.*"), retention).await;
        let config = json!({
            "durable_name": "W", "ack_policy": "explicit", "ack_wait": 2 * SECOND.as_nanos() as u64,
            "max_ack_pending": self.sim.pick(&[4, 1000]), "max_deliver": max_deliver,
            "metadata": metadata,
        });
        let request = json!({"stream_name": stream, "config": config});
        self.insist(&format!("CONSUMER.CREATE.{stream}.W"), &request).await;
    }

    async fn pause(&self) {
        let sim = &self.sim;
        // Messages come in bursts.
        if sim.one_in(3) {
            sim.sleep(sim.up_to(4 * SECOND)).await;
        }
        sim.until(|| !sim.is_quiet.get()).await;
    }

    async fn publish_all(&self) {
        let mut client = Client::new(&self.sim);
        loop {
            let id = self.published.get() + 1;
            let (subject, headers) =
                (format!("{}.{}", self.stream, key_of(id)), format!("Nats-Msg-Id: {id}\r\n"));
            let payload = id.to_string();
            if client.request_json(&subject, &headers, payload.as_bytes(), 2 * SECOND).await.is_ok()
            {
                self.published.set(id);
                if self.sim.phase.get() >= Phase::Verifying {
                    return self.is_publishing.set(false);
                }
            }
            self.pause().await;
        }
    }

    async fn work(&self) -> Checked {
        let mut client = Client::new(&self.sim);
        while self.sim.phase.get() < Phase::Over {
            let before = self.latest.get();
            let mut answers = Vec::new();
            for message in client.fetch(&format!("{}.W", self.stream)).await {
                let id = self.id_in(&message.body)?;
                if self.extension == Extension::OrderPerKey {
                    self.check_order(id, before[key_of(id)])?;
                }
                answers.push((id, message));
            }
            for (id, message) in answers {
                self.answer(&mut client, id, &message).await;
            }
            self.pause().await;
        }
        Ok(())
    }

    fn id_in(&self, payload: &[u8]) -> Checked<u64> {
        let text = String::from_utf8_lossy(payload);
        let id = text.parse().unwrap_or(u64::MAX);
        ensure!(
            id <= self.published.get() + 1,
            "foreign message",
            "{} serves {text:?}",
            self.stream
        );
        Ok(id)
    }

    /// `latest` is the last message of the key that was delivered before this one was asked for.
    fn check_order(&self, id: u64, latest: u64) -> Checked {
        let earlier = (1..id).rfind(|other| key_of(*other) == key_of(id));
        let is_free = earlier.is_none_or(|earlier| self.acked.borrow().contains(&earlier));
        ensure!(is_free, "key overtaken", "{id} is delivered before the ack of {earlier:?}");
        // A single server forgets its last acks and deliveries when it is killed.
        let is_in_order = id >= latest || self.sim.plan.servers == 1;
        ensure!(is_in_order, "key goes back", "{id} is delivered after {latest}");
        let mut all = self.latest.get();
        all[key_of(id)] = all[key_of(id)].max(id);
        self.latest.set(all);
        self.sim.world.count("delivered in order");
        Ok(())
    }

    async fn answer(&self, client: &mut Client, id: u64, message: &Message) {
        let answer = match (self.extension, id % 3, self.sim.world.below(12)) {
            (_, _, 0) => return,
            (Extension::DeadLetters, 1, _) => "+TERM",
            (Extension::DeadLetters, 2, _) | (_, _, 1) => "-NAK",
            _ => "+ACK",
        };
        if answer == "+ACK" {
            self.acked.borrow_mut().insert(id);
        }
        client.publish(&message.reply, "", "", answer.as_bytes()).await;
    }

    pub async fn verify(&self) -> Checked {
        let (sim, mut client) = (&self.sim, Client::new(&self.sim));
        let is_done = async || {
            let info =
                client.api(&format!("CONSUMER.INFO.{}.W", self.stream), &Value::Null).await?;
            let is_idle = info["num_pending"] == 0 && info["num_ack_pending"] == 0;
            (is_idle && !self.is_publishing.get()).then_some(()).ok_or(info.to_string())
        };
        sim.within(4 * PATIENCE, "jobs stay", is_done).await?;
        let letters = match self.extension {
            Extension::DeadLetters => self.read_letters().await?,
            Extension::OrderPerKey => BTreeSet::new(),
        };
        let acked = self.acked.borrow();
        let lost =
            (1..=self.published.get()).find(|id| !acked.contains(id) && !letters.contains(id));
        ensure!(lost.is_none(), "job lost", "{lost:?} has neither an ack nor a letter");
        Ok(())
    }

    /// The ids in the letters, once the work queue is empty.
    async fn read_letters(&self) -> Checked<BTreeSet<u64>> {
        let (sim, mut client) = (&self.sim, Client::new(&self.sim));
        let is_empty = async || {
            let state = client.api("STREAM.INFO.JOBS", &Value::Null).await?["state"].take();
            (state["messages"] == 0).then_some(()).ok_or(state.to_string())
        };
        sim.within(PATIENCE, "jobs stay", is_empty).await?;
        let (mut ids, mut origins) = (BTreeSet::new(), BTreeSet::new());
        let mut seq = 1;
        loop {
            let request = json!({"seq": seq, "next_by_subj": ">"}).to_string();
            let get = async || {
                let (subject, headers) =
                    ("$JS.API.STREAM.MSG.GET.DEAD", "Nats-Read: linearizable\r\n");
                match client.request_json(subject, headers, request.as_bytes(), 3 * SECOND).await {
                    Err(Refusal::Error(NO_MESSAGE, _)) => Ok(None),
                    answer => Ok(Some(answer?["message"].take())),
                }
            };
            let Some(letter) = sim.within(PATIENCE, "unreadable", get).await? else {
                return Ok(ids);
            };
            let [headers, payload] = ["hdrs", "data"].map(|field| {
                let text = letter[field].as_str().unwrap_or_default();
                data_encoding::BASE64.decode(text.as_bytes()).unwrap_or_default()
            });
            let headers = String::from_utf8_lossy(&headers);
            let origin = headers.lines().find(|line| line.starts_with("Dlq-Sequence:"));
            let is_first = origin.is_some_and(|origin| origins.insert(origin.to_owned()));
            ensure!(is_first, "letter twice", "letter {seq} has {origin:?}");
            ids.insert(self.id_in(&payload)?);
            sim.world.count("dead letter");
            seq = letter["seq"].as_u64().unwrap_or(seq) + 1;
        }
    }
}
