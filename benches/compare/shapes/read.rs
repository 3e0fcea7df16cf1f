//! Gets, consumers and watchers, which check the number of every message.

use std::time::Instant;

use serde_json::{Value, json};

use super::run::{PATIENCE, Run, connect, merged, same, until};
use crate::Result;
use crate::client::{Client, Request};
use crate::frames::Message;

pub const SECOND_NS: u64 = 1_000_000_000;
/// Messages of one pull request.
const BATCH: usize = 500;

/// The number with which a payload begins.
pub fn number(message: &Message) -> Result<u64> {
    let number = message.payload.first_chunk().map(|bytes| u64::from_le_bytes(*bytes));
    number.ok_or_else(|| format!("the server says {}", message.headers.escape_ascii()))
}

pub fn reply(message: &Message) -> Option<String> {
    message.reply().map(|reply| String::from_utf8_lossy(reply).into_owned())
}

/// The request that creates a durable pull consumer whose acks may take any time.
pub fn durable(stream: &str, number: u64, config: Value) -> (String, Value) {
    let base = json!({
        "durable_name": format!("C{number}"), "ack_policy": "explicit",
        "max_ack_pending": -1, "ack_wait": 3600 * SECOND_NS,
    });
    let body = json!({ "stream_name": stream, "config": merged(base, config) });
    (format!("CONSUMER.CREATE.{stream}.C{number}"), body)
}

impl Run<'_> {
    /// Sends `count` direct gets; `due` is the number that each must find.
    pub fn get(
        &mut self,
        count: u64,
        body: impl Fn(u64) -> Value,
        due: impl Fn(u64) -> u64,
    ) -> Result<()> {
        let gets = (0..count).map(|n| Request::api("DIRECT.GET.S", &body(n)));
        self.api.client.ask_all(64, gets, |n, answer| same("a get", number(answer)?, due(n)))
    }

    /// Creates so many [`durable`] consumers of `S`.
    pub fn add_consumers(&mut self, count: u64, config: impl Fn(u64) -> Value) -> Result<()> {
        self.api.all((0..count).map(|n| durable("S", n, config(n))))
    }

    /// Pulls the messages with these numbers; the subjects for their acks.
    pub fn pull(&mut self, consumer: u64, due: impl Iterator<Item = u64>) -> Result<Vec<String>> {
        let (client, mut acks) = (&mut self.api.client, Vec::new());
        let subject = format!("CONSUMER.MSG.NEXT.S.C{consumer}");
        for batch in due.collect::<Vec<_>>().chunks(BATCH) {
            let request = Request::api(&subject, &json!({ "batch": batch.len() }));
            let mut take = |message: &Message, due: u64| {
                acks.extend(reply(message));
                same("a delivery", number(message)?, due)
            };
            // Upstream's answer may overtake a new consumer's subscription on its way to this server.
            until(|| {
                client.send(&request, Some(0));
                client.receive(|first| match first.headers.starts_with(b"NATS/1.0 503") {
                    true => Err("no server takes pull requests".into()),
                    false => Ok(take(first, batch[0])),
                })
            })??;
            batch[1..].iter().try_for_each(|due| client.receive(|message| take(message, *due)))?;
        }
        Ok(acks)
    }

    /// Pulls the messages with these numbers, and acknowledges each batch.
    pub fn consume(&mut self, consumer: u64, due: impl Iterator<Item = u64>) -> Result<()> {
        for batch in due.collect::<Vec<_>>().chunks(BATCH) {
            for subject in self.pull(consumer, batch.iter().copied())? {
                self.api.client.send(&Request::new(subject, "+ACK"), None);
            }
        }
        Ok(())
    }

    /// Waits until a field of a consumer's info is `due`.
    pub fn await_consumer(&mut self, consumer: u64, field: &str, due: u64) -> Result<()> {
        self.await_answer(&format!("CONSUMER.INFO.S.C{consumer}"), &format!("/{field}"), due)
    }

    pub fn watcher(&self) -> Result<Watcher> {
        Ok(Watcher(connect(&self.target)?.client))
    }

    /// Has an ordered push consumer of `S`, as clients make it, deliver to the watcher.
    pub fn watch(&mut self, watcher: &mut Watcher, number: u64, config: Value) -> Result<()> {
        let name = format!("W{number}");
        watcher.0.subscribe(&name)?;
        let base = json!({
            "name": name, "deliver_subject": name, "ack_policy": "none", "max_deliver": 1,
            "flow_control": true, "idle_heartbeat": 5 * SECOND_NS,
            "mem_storage": true, "num_replicas": 1,
        });
        let body = json!({ "stream_name": "S", "config": merged(base, config) });
        self.api.request(&format!("CONSUMER.CREATE.S.{name}"), &body).map(drop)
    }
}

/// A connection to which push consumers deliver.
pub struct Watcher(Client);

impl Watcher {
    /// Passes the next message of the stream to `take`, and serves flow control on the way.
    pub fn next<T>(&mut self, take: impl Fn(&Message) -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            let (taken, control) =
                self.0.receive(|message| match message.headers.starts_with(b"NATS/1.0 100") {
                    true => Ok((None, reply(message))),
                    false => Ok((Some(take(message)?), None)),
                })?;
            if let Some(taken) = taken {
                return Ok(taken);
            }
            if let Some(subject) = control {
                self.0.send(&Request::new(subject, ""), None);
            }
        }
        Err("a watcher gets only heartbeats".into())
    }

    /// Fails unless the next messages have these numbers.
    pub fn expect(&mut self, mut due: impl Iterator<Item = u64>) -> Result<()> {
        due.try_for_each(|due| same("a watcher's message", self.next(number)?, due))
    }
}
