//! Streams and their messages. A shape's main stream is `S`, and every payload begins with a number.

use serde_json::{Value, json};

use super::run::{Run, connect, merged};
use crate::Result;
use crate::client::Request;
use crate::jetstream::requester::acknowledged;

/// The second token of a subject is one of so many groups.
pub const GROUPS: u64 = 100;
const IN_FLIGHT: usize = 256;

/// The n-th subject of `S`.
pub fn key(n: u64) -> String {
    format!("S.{}.{n}", n % GROUPS)
}

/// Maps the numbers below `count` to each other, in no order.
pub fn shuffled(n: u64, count: u64) -> u64 {
    n * 2_654_435_761 % count
}

/// A message of 128 bytes.
pub fn message(subject: String, number: u64) -> Request {
    sized(subject, number, 128)
}

pub fn sized(subject: String, number: u64, size: usize) -> Request {
    let mut payload = vec![b'x'; size];
    payload[..8].copy_from_slice(&number.to_le_bytes());
    Request::new(subject, payload)
}

/// Messages with these numbers, which take so many subjects in turn.
pub fn messages(
    numbers: impl Iterator<Item = u64>,
    subjects: u64,
) -> impl Iterator<Item = Request> {
    numbers.map(move |n| message(key(n % subjects), n))
}

pub fn memory() -> Value {
    json!({ "storage": "memory" })
}

impl Run<'_> {
    /// The request that creates a stream for the subjects that begin with its name.
    pub fn stream(&self, name: &str, config: Value) -> (String, Value) {
        let base = json!({
            "name": name, "subjects": [format!("{name}.>")], "storage": "file",
            "num_replicas": self.replicas, "allow_direct": true,
        });
        (format!("STREAM.CREATE.{name}"), merged(base, config))
    }

    pub fn create(&mut self, name: &str, config: Value) -> Result<Value> {
        let (subject, config) = self.stream(name, config);
        self.api.request(&subject, &config)
    }

    /// Creates `S0`, `S1` and so on.
    pub fn add_streams(&mut self, count: u64) -> Result<()> {
        let all: Vec<_> = (0..count).map(|n| self.stream(&format!("S{n}"), json!({}))).collect();
        self.api.all(all.into_iter())
    }

    /// Creates `S`, and connects to its leader, so that chance adds no hop to one of the lanes.
    pub fn begin(&mut self, config: Value) -> Result<()> {
        let info = self.create("S", config)?;
        let leader = info["cluster"]["leader"].as_str();
        let node = leader.and_then(|name| name.strip_prefix('n')?.parse::<usize>().ok());
        self.target = self.server.targets[node.unwrap_or(0)].clone();
        self.api = connect(&self.target)?;
        Ok(())
    }

    /// Creates `S` with as many messages as the size says, on so many subjects.
    pub fn begin_filled(&mut self, config: Value, subjects: u64) -> Result<()> {
        self.begin(config)?;
        self.fill(messages(0..self.size, subjects))
    }

    /// Fails unless each message is acknowledged as a new one.
    pub fn publish(&mut self, messages: impl Iterator<Item = Request>) -> Result<()> {
        self.api.client.ask_all(IN_FLIGHT, messages, |_, ack| acknowledged(ack.payload).map(drop))
    }

    /// Publishes, and waits for the replicas.
    pub fn fill(&mut self, messages: impl Iterator<Item = Request>) -> Result<()> {
        self.publish(messages)?;
        self.await_replicas()
    }

    /// Waits until a stream holds so many messages.
    pub fn await_messages(&mut self, stream: &str, due: u64) -> Result<()> {
        self.await_answer(&format!("STREAM.INFO.{stream}"), "/state/messages", due)
    }
}
