//! The clients of a family: publishers, a worker that fetches and acks, and a reader.

use crate::client::{Client, NO_MESSAGE, Refusal};
use crate::context::{Checked, Phase, SECOND, Sim};
use crate::ensure;
use crate::family::{CONSUMER, Family, Stream};
use crate::ledger::KEYS;
use crate::plan::{Change, Shape};
use nats_testkit::Message;
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;

const CONSUMER_NOT_FOUND: u64 = 10014;
const WRONG_LAST_SEQUENCE: u64 = 10071;
const CONSUMER_EXISTS: u64 = 10148;

/// A client of a family.
pub struct User {
    pub sim: Rc<Sim>,
    pub client: Client,
    pub family: Rc<Family>,
}

pub fn start(sim: &Rc<Sim>, family: &Rc<Family>) {
    for _ in 0..=sim.world.below(2) {
        spawn(sim, family, User::publish_all);
    }
    if family.consumed().is_some() {
        spawn(sim, family, User::work);
    }
    if family.shape == Shape::KeyValue {
        spawn(sim, family, User::read_keys);
    }
}

fn spawn(
    sim: &Rc<Sim>,
    family: &Rc<Family>,
    workload: impl AsyncFnOnce(&mut User) -> Checked + 'static,
) {
    family.workloads.update(|count| count + 1);
    let mut user = User::new(sim, family);
    sim.spawn(async move |_| {
        workload(&mut user).await?;
        user.family.workloads.update(|count| count - 1);
        Ok(())
    });
}

impl User {
    pub fn new(sim: &Rc<Sim>, family: &Rc<Family>) -> Self {
        Self { sim: sim.clone(), client: Client::new(sim), family: family.clone() }
    }

    fn runs_before(&self, phase: Phase) -> bool {
        self.sim.phase.get() < phase && !self.family.is_ending.get()
    }

    async fn pause(&self) {
        // Messages come in bursts.
        if !self.sim.one_in(3) {
            self.sim.sleep(self.sim.up_to(self.sim.plan.publish_pause)).await;
        }
        self.sim.until(|| !self.sim.is_quiet.get()).await;
    }

    async fn publish_all(&mut self) -> Checked {
        while self.runs_before(Phase::Verifying) {
            // A swap has no id.
            let tries = if self.family.shape == Shape::KeyValue { 1 } else { 5 };
            let _ = self.publish(tries, 2 * SECOND).await?;
            self.pause().await;
        }
        Ok(())
    }

    /// Publishes a new message, and tells whether it was acknowledged.
    pub async fn publish(&mut self, tries: usize, limit: Duration) -> Checked<Result<(), Refusal>> {
        let family = self.family.clone();
        let id = family.ledger.borrow_mut().next_id();
        let (epoch, floor, payload, expected) = {
            let ledger = family.ledger.borrow();
            let swaps = family.shape == Shape::KeyValue && self.sim.one_in(2);
            let expected = swaps.then(|| ledger.last_seq_of(id % KEYS));
            (
                ledger.epoch,
                ledger.last_seq(),
                ledger.payload(id, self.sim.plan.payload_max),
                expected,
            )
        };
        let headers = match expected {
            Some(seq) => format!("Nats-Expected-Last-Subject-Sequence: {seq}\r\n"),
            None if tries > 1 => format!("Nats-Msg-Id: {id}\r\n"),
            None => String::new(),
        };
        let (subject, mut answer) = (family.subject(id % KEYS), Err(Refusal::Unsent));
        for _ in 0..tries {
            answer = self.client.request_json(&subject, &headers, &payload, limit).await;
            if answer.is_ok() || !family.counts(epoch) {
                break;
            }
        }
        if let Ok(ack) = &answer
            && family.counts(epoch)
        {
            let seq = ack["seq"].as_u64().unwrap_or(0);
            self.sim.trace(format_args!("{} message {id} is acknowledged: {ack}", family.mark()));
            family.ledger.borrow_mut().acknowledge(id, seq, floor, expected)?;
            self.sim.world.count("acknowledged");
        }
        if let (Err(Refusal::Error(WRONG_LAST_SEQUENCE, _)), Some(expected)) = (&answer, expected)
            && family.counts(epoch)
        {
            family.ledger.borrow_mut().refuse_swap(id, expected);
            self.sim.world.count("refused swap");
        }
        Ok(answer.map(drop))
    }

    /// Gets a stored message, and returns its sequence and id.
    pub async fn get(
        &mut self,
        stream: &Stream,
        request: &Value,
    ) -> Checked<Result<Option<(u64, u64)>, Refusal>> {
        let (subject, body) =
            (format!("$JS.API.STREAM.MSG.GET.{}", stream.name), request.to_string());
        let epoch = self.family.ledger.borrow().epoch;
        let message =
            match self.client.request_json(&subject, "", body.as_bytes(), 3 * SECOND).await {
                _ if !self.family.counts(epoch) => return Ok(Err(Refusal::Unsent)),
                Ok(mut response) => response["message"].take(),
                Err(Refusal::Error(NO_MESSAGE, _)) => return Ok(Ok(None)),
                Err(refusal) => return Ok(Err(refusal)),
            };
        let data = message["data"].as_str().unwrap_or_default().as_bytes();
        let payload = data_encoding::BASE64.decode(data).unwrap_or_default();
        let seq = message["seq"].as_u64().unwrap_or(0);
        Ok(Ok(Some((seq, self.observe(stream, seq, &payload)?))))
    }

    /// Gets the last message of a subject from any replica, as key-value clients do.
    async fn get_directly(
        &mut self,
        stream: &Stream,
        subject: &str,
    ) -> Checked<Result<Option<(u64, u64)>, Refusal>> {
        let to = format!("$JS.API.DIRECT.GET.{}.{subject}", stream.name);
        let epoch = self.family.ledger.borrow().epoch;
        let message = match self.client.request(&to, "", b"", 3 * SECOND).await {
            _ if !self.family.counts(epoch) => return Ok(Err(Refusal::Unsent)),
            Ok(message) => message,
            Err(Refusal::Error(NO_MESSAGE, _)) => return Ok(Ok(None)),
            Err(refusal) => return Ok(Err(refusal)),
        };
        let seq = message.headers.lines().find_map(|it| it.strip_prefix("Nats-Sequence: "));
        let seq = seq.and_then(|seq| seq.parse().ok()).expect("a sequence");
        self.sim.world.count("direct get");
        Ok(Ok(Some((seq, self.observe(stream, seq, &message.body)?))))
    }

    fn observe(&self, stream: &Stream, seq: u64, payload: &[u8]) -> Checked<u64> {
        let mut ledger = self.family.ledger.borrow_mut();
        let id = ledger.id_in(payload, self.sim.plan.payload_max)?;
        // A mirror has its origin's sequences.
        let index = if self.family.shape == Shape::Mirrored { 0 } else { stream.index };
        ledger.observe(index, seq, id)?;
        Ok(id)
    }

    async fn read_keys(&mut self) -> Checked {
        let family = self.family.clone();
        while self.runs_before(Phase::Verifying) {
            let key = self.sim.world.below(KEYS);
            let known = family.ledger.borrow().last_seq_of(key);
            let request = json!({"last_by_subj": family.subject(key)});
            let found = match self.sim.one_in(2) {
                true => self.get_directly(family.origin(), &family.subject(key)).await?,
                false => self.get(family.origin(), &request).await?,
            };
            if let Ok(found) = found {
                let (seq, mark) = (found.map_or(0, |(seq, _)| seq), family.mark());
                ensure!(
                    seq >= known,
                    "stale read",
                    "{mark} has {seq} for key {key}, after it had {known}"
                );
                self.sim.world.count("linearizable get");
            }
            self.pause().await;
        }
        Ok(())
    }

    async fn work(&mut self) -> Checked {
        let (family, sim) = (self.family.clone(), self.sim.clone());
        let Some(stream) = family.consumed() else { return Ok(()) };
        let recreates =
            family.shape == Shape::Log && sim.plan.changes.contains(&Change::RecreateConsumer);
        let mut due = sim.now() + sim.up_to(2 * sim.plan.change_pause);
        while self.runs_before(Phase::Over) {
            if recreates && due < sim.now() && sim.phase.get() == Phase::Faults {
                self.recreate_consumer(stream).await;
                due = sim.now() + sim.up_to(2 * sim.plan.change_pause);
            }
            let epoch = family.ledger.borrow().epoch;
            let (messages, mut ids) =
                (self.client.fetch(&format!("{}.{CONSUMER}", stream.name)).await, Vec::new());
            for message in messages.iter().filter(|_| family.counts(epoch)) {
                ids.push(self.take(stream, message)?);
            }
            for (message, id) in messages.iter().zip(ids) {
                self.answer(message, id, epoch).await;
            }
            self.pause().await;
        }
        Ok(())
    }

    /// Checks and records a delivery, and returns the id of its message.
    fn take(&self, stream: &Stream, message: &Message) -> Checked<u64> {
        let seq = message.reply.rsplit('.').nth(3).and_then(|seq| seq.parse().ok());
        let id = self.observe(stream, seq.expect("a reply subject for acks"), &message.body)?;
        let mut ledger = self.family.ledger.borrow_mut();
        self.sim
            .trace(format_args!("{} message {id} is delivered: {}", ledger.mark, message.reply));
        ensure!(
            !ledger.done.contains(&id),
            "delivered after ack",
            "{} delivers message {id} as {}",
            ledger.mark,
            message.reply
        );
        ledger.delivered.insert(id);
        self.sim.world.count("delivered");
        Ok(id)
    }

    /// Acks a message, or now and then does not.
    async fn answer(&mut self, message: &Message, id: u64, epoch: u64) {
        let family = &self.family;
        let answer = match self.sim.world.below(20) {
            _ if !family.counts(epoch) => return,
            0 => return,
            1 => "-NAK",
            _ => "+ACK",
        };
        match self.client.request(&message.reply, "", answer.as_bytes(), SECOND).await {
            Ok(_) if answer == "+ACK" && family.counts(epoch) => {
                self.sim.trace(format_args!("{} message {id} is done", family.mark()));
                family.ledger.borrow_mut().done.insert(id);
            }
            Ok(_) | Err(Refusal::Unsent) => {}
            Err(_) => family.unanswered.set(Some(self.sim.now())),
        }
    }

    /// Replaces the consumer by a new one, which has to deliver everything again.
    async fn recreate_consumer(&mut self, stream: &Stream) {
        let (family, name) = (self.family.clone(), format!("{}.{CONSUMER}", stream.name));
        if let Some(sent) = family.unanswered.take() {
            self.sim.drain(sent).await;
        }
        let (request, mut exists) = (Family::consumer_request(&self.sim, stream), true);
        // Only the end of the family may leave it without a consumer.
        while !family.is_lost.get() {
            if exists {
                let deleted =
                    self.client.settle(&format!("CONSUMER.DELETE.{name}"), &Value::Null).await;
                exists = deleted.is_err_and(|(code, _)| code != CONSUMER_NOT_FOUND);
                let mut ledger = family.ledger.borrow_mut();
                (ledger.delivered, ledger.done) = Default::default();
            }
            if !exists {
                match self.client.settle(&format!("CONSUMER.CREATE.{name}"), &request).await {
                    Ok(_) => return self.sim.world.count("recreate consumer"),
                    Err((code, _)) => exists = code == CONSUMER_EXISTS,
                }
            }
            self.sim.sleep(SECOND).await;
        }
    }
}
