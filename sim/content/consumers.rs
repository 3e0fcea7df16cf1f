//! The steps with the stream's consumers, and what those may deliver.

use super::model::{Acks, Start};
use super::{Author, STREAM, unserved};
use crate::client::Refusal;
use crate::context::{Checked, Failure, PATIENCE, SECOND};
use crate::ensure;
use crate::ledger::KEYS;
use nats_server::model::Time;
use nats_testkit::Message;
use serde_json::{Value, json};

const CONSUMER_NOT_FOUND: u64 = 10014;

impl Author {
    /// Creates one of the consumers, or deletes it, and perhaps creates it again.
    pub(super) async fn toggle_consumer(&mut self) -> Checked {
        let sim = self.sim.clone();
        let key = sim.world.below(KEYS);
        let name = format!("C{key}");
        if self.model.consumers.remove(&name).is_some() {
            self.history.restarted.insert(name.clone());
            self.drain_acks().await;
            let what = format!("CONSUMER.DELETE.{STREAM}.{name}");
            self.change(&what, &Value::Null, &[CONSUMER_NOT_FOUND]).await?;
            self.model.drop_unwanted();
            sim.world.count("content: delete consumer");
            if sim.one_in(2) {
                return Ok(());
            }
        }
        let (consumer, mut config) = self.setting.consumer(&sim, &self.model, key);
        let start = consumer.start;
        config["durable_name"] = json!(name);
        let request = json!({"stream_name": STREAM, "config": config});
        self.change(&format!("CONSUMER.CREATE.{STREAM}.{name}"), &request, &[]).await?;
        self.model.add_consumer(name, consumer, start);
        Ok(())
    }

    /// Pauses one of the consumers for a moment, or resets it to an earlier message.
    pub(super) async fn steer_consumer(&mut self) -> Checked {
        let sim = self.sim.clone();
        let name = format!("C{}", sim.world.below(KEYS));
        let Some(consumer) = self.model.consumers.get(&name) else { return Ok(()) };
        if matches!(consumer.start, Start::All) && self.setting.is_log(&self.model) {
            let seq = self.model.last_seq.saturating_sub(sim.world.below(20)).max(1);
            self.history.restarted.insert(name.clone());
            self.drain_acks().await;
            self.change(&format!("CONSUMER.RESET.{STREAM}.{name}"), &json!({"seq": seq}), &[])
                .await?;
            let consumer = self.model.consumers.remove(&name).expect("it was there");
            self.model.add_consumer(name, consumer, Start::At(seq));
            sim.world.count("content: reset");
            return Ok(());
        }
        let until = Time::from_unix_ns(sim.env.clock().wall_ns() + 3_000_000_000);
        sim.world.count("content: pause");
        self.change(&format!("CONSUMER.PAUSE.{STREAM}.{name}"), &json!({"pause_until": until}), &[])
            .await
    }

    /// Waits out the acks without an answer, which might count for a later delivery.
    async fn drain_acks(&mut self) {
        if let Some(sent) = self.unanswered.take() {
            self.sim.drain(sent).await;
        }
    }

    /// Fetches a batch, or takes the messages that are pushed within a moment.
    async fn receive(&mut self, name: &str) -> Vec<Message> {
        let Some(subject) = &self.model.consumers[name].pushes_to else {
            return self.client.fetch(&format!("{STREAM}.{name}")).await;
        };
        let Some(sid) = self.client.subscribe_to(subject).await else { return Vec::new() };
        let (mut messages, deadline) = (Vec::new(), self.sim.now() + SECOND);
        while let Some(message) = self.client.next(sid, deadline).await {
            if !message.is_status() {
                messages.push(message);
            } else if !message.reply.is_empty() {
                self.client.publish(&message.reply, "", "", b"").await;
            }
        }
        self.client.unsubscribe(sid).await;
        messages
    }

    pub(super) async fn consume_any(&mut self) -> Checked {
        let names: Vec<_> = self.model.consumers.keys().cloned().collect();
        if names.is_empty() { Ok(()) } else { self.consume(self.sim.pick::<String>(&names)).await }
    }

    /// Fetches a batch, and acks most of it.
    async fn consume(&mut self, name: &str) -> Checked {
        let mut delivered = Vec::new();
        for message in self.receive(name).await {
            let seq = message.reply.rsplit('.').nth(3).and_then(|seq| seq.parse().ok());
            let seq = seq.expect("a reply subject for acks");
            self.sim.trace(format_args!("{STREAM} delivers {}", message.reply));
            let consumer = &self.model.consumers[name];
            let body = consumer.sends_bodies.then_some(&message.body[..]);
            self.check_message(seq, &message.subject, body)?;
            // A pushed message may have been on its way since before its ack.
            let due =
                if consumer.pushes_to.is_some() { &consumer.selected } else { &consumer.open };
            ensure!(
                due.contains(&seq),
                "delivered but not due",
                "{} by {consumer:?}",
                message.reply
            );
            if consumer.acks != Acks::None && consumer.open.contains(&seq) {
                delivered.push((seq, message.reply));
            }
        }
        for (seq, reply) in delivered {
            if self.sim.one_in(6) {
                let answer = *self.sim.pick(&["+WPI", "-NAK", r#"-NAK {"delay": 1000000000}"#]);
                self.client.publish(&reply, "", "", answer.as_bytes()).await;
                continue;
            }
            let answer = if self.model.consumers[name].acks == Acks::All || !self.sim.one_in(8) {
                "+ACK"
            } else {
                "+TERM"
            };
            let acknowledge = async |me: &mut Self| {
                let outcome = me.client.request(&reply, "", answer.as_bytes(), SECOND).await;
                if let Err(Refusal::Unknown(_)) = outcome {
                    me.unanswered = Some(me.sim.now());
                    // A consumer that has forgotten the delivery takes no ack before the next one.
                    me.receive(name).await;
                }
                outcome.map_err(|refusal| unserved(&reply, &refusal))
            };
            self.insist(acknowledge).await?;
            self.sim.trace(format_args!("{STREAM} confirms {answer} for {reply}"));
            self.model.acknowledge(name, seq);
            self.sim.world.count("content: ack");
        }
        Ok(())
    }

    /// Lets each consumer deliver all that is due.
    pub(super) async fn drain_consumers(&mut self) -> Checked {
        for name in Vec::from_iter(self.model.consumers.keys().cloned()) {
            let (mut due, mut since) = (self.model.due(&name), self.sim.now());
            while !due.is_empty() {
                if self.sim.now() - since > PATIENCE + 2 * self.sim.clock_skew() {
                    let text = format!("{STREAM}.{name} owes {due:?}");
                    return Err(Failure { check: "not delivered", text });
                }
                self.consume(&name).await?;
                if due != self.model.due(&name) {
                    (due, since) = (self.model.due(&name), self.sim.now());
                }
            }
        }
        Ok(())
    }
}
