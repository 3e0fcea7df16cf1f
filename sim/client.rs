//! A client of the wire protocol. It connects to any server, and to another after a failure.

use crate::context::{SECOND, Sim, TICK};
use crate::node::{CLIENT_PORT, Node};
use nats_server::base::net::Stream;
use nats_testkit::nats::{self, Decoder, Message, Operation};
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;

/// The subscription for all responses.
const RESPONSES: u64 = 0;
/// The error of a get that finds nothing.
pub const NO_MESSAGE: u64 = 10037;

/// Why a request to JetStream did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It has reached nobody.
    Unsent,
    /// It may have taken effect, or may still do so.
    Unknown(String),
    /// The error's code and description.
    Error(u64, String),
}

pub struct Client {
    pub sim: Rc<Sim>,
    user: &'static str,
    /// A leaf node may take minutes to notice that its hub is cut off.
    pub avoids_leaf: bool,
    stream: Option<Stream>,
    input: Decoder,
    chunk: Vec<u8>,
    inbox: String,
    last_id: u64,
}

impl Client {
    pub fn new(sim: &Rc<Sim>) -> Self {
        let inbox = format!("_INBOX.{}", sim.env.rng().letters(8));
        let (sim, input, chunk) = (sim.clone(), Decoder::default(), vec![0; 16 << 10]);
        Self { sim, user: "app", avoids_leaf: false, stream: None, input, chunk, inbox, last_id: 0 }
    }

    /// A client of the system account.
    pub fn system(sim: &Rc<Sim>) -> Self {
        Self::of_user(sim, "sys")
    }

    /// A client of that user, which connects to the cluster itself.
    pub fn of_user(sim: &Rc<Sim>, user: &'static str) -> Self {
        Self { user, avoids_leaf: true, ..Self::new(sim) }
    }

    /// Connects to one of the servers that run, or to the leaf node.
    async fn connect(&mut self) -> Option<()> {
        let sim = self.sim.clone();
        let leaf = sim.leaf.iter().filter(|_| !self.avoids_leaf);
        let is_open = |node: &&Node| node.is_up() && !sim.is_left_out(node);
        let nodes: Vec<_> = sim.nodes.iter().chain(leaf).filter(is_open).collect();
        let node = (!nodes.is_empty()).then(|| sim.pick(&nodes))?;
        let connecting = sim.env.net().connect(node.name(), CLIENT_PORT);
        self.stream = sim.world.timeout(SECOND, connecting).await?.ok();
        self.input = Decoder::default();
        let Self { user, inbox, .. } = &self;
        let options = r#""pass":"p","verbose":false,"headers":true,"no_responders":true"#;
        let hello =
            format!("CONNECT {{\"user\":\"{user}\",{options}}}\r\nSUB {inbox}.* {RESPONSES}\r\n");
        self.write(hello.as_bytes()).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Option<()> {
        let stream = self.stream.take()?;
        self.sim.world.timeout(SECOND, stream.write_all(bytes)).await?.ok()?;
        self.stream = Some(stream);
        Some(())
    }

    /// Connects if necessary. Waits a moment if that fails, so that callers can just try again.
    async fn ensure_connected(&mut self) -> Option<()> {
        if self.stream.is_none() && self.connect().await.is_none() {
            self.sim.sleep(TICK).await;
            return None;
        }
        Some(())
    }

    /// `headers` are whole lines.
    pub async fn publish(
        &mut self,
        subject: &str,
        reply: &str,
        headers: &str,
        body: &[u8],
    ) -> Option<()> {
        self.ensure_connected().await?;
        let block = if headers.is_empty() { "" } else { &format!("NATS/1.0\r\n{headers}\r\n") };
        self.write(&nats::publish(subject, reply, block, body)).await
    }

    /// The next message of a subscription before `deadline`. Those of others are dropped.
    pub async fn next(&mut self, sid: u64, deadline: Duration) -> Option<Message> {
        loop {
            while let Some(operation) = self.input.pop() {
                match operation {
                    Operation::Message(it) if it.sid_number() == sid => {
                        return Some(it.to_message());
                    }
                    Operation::Ping => _ = self.write(b"PONG\r\n").await,
                    Operation::Unknown(line) => panic!("a malformed line: {}", line.escape_ascii()),
                    _ => {}
                }
            }
            let (left, stream) = (deadline.saturating_sub(self.sim.now()), self.stream.as_ref()?);
            match self.sim.world.timeout(left, stream.read(&mut self.chunk)).await {
                Some(Ok(n @ 1..)) => self.input.push(&self.chunk[..n]),
                // The server may be fine, and the request lost.
                None if self.sim.one_in(2) => return None,
                _ => self.stream = None,
            }
        }
    }

    /// Subscribes to a new inbox, and returns it with its id.
    pub async fn subscribe(&mut self) -> Option<(String, u64)> {
        let subject = format!("{}.own.{}", self.inbox, self.last_id + 1);
        let sid = self.subscribe_to(&subject).await?;
        Some((subject, sid))
    }

    /// Subscribes to a subject, which a queue group may follow, and returns the subscription's id.
    pub async fn subscribe_to(&mut self, subject: &str) -> Option<u64> {
        self.ensure_connected().await?;
        self.last_id += 1;
        self.write(format!("SUB {subject} {}\r\n", self.last_id).as_bytes()).await?;
        Some(self.last_id)
    }

    pub async fn unsubscribe(&mut self, sid: u64) {
        self.write(format!("UNSUB {sid}\r\n").as_bytes()).await;
    }

    pub async fn request(
        &mut self,
        subject: &str,
        headers: &str,
        body: &[u8],
        limit: Duration,
    ) -> Result<Message, Refusal> {
        self.ensure_connected().await.ok_or(Refusal::Unsent)?;
        self.last_id += 1;
        let (reply, deadline) =
            (format!("{}.{}", self.inbox, self.last_id), self.sim.now() + limit);
        self.publish(subject, &reply, headers, body).await;
        while let Some(response) = self.next(RESPONSES, deadline).await {
            match response.subject == reply {
                true if response.headers.starts_with("NATS/1.0 404") => {
                    return Err(Refusal::Error(NO_MESSAGE, response.headers));
                }
                true if response.is_status() => {
                    self.sim.sleep(TICK).await;
                    return Err(Refusal::Unsent);
                }
                true => return Ok(response),
                false => {}
            }
        }
        Err(Refusal::Unknown("no answer".to_owned()))
    }

    /// Pulls a batch from `<stream>.<consumer>`. Each pull has an inbox of its own, so its messages were
    /// sent after it began.
    pub async fn fetch(&mut self, consumer: &str) -> Vec<Message> {
        let Some((inbox, sid)) = self.subscribe().await else { return Vec::new() };
        let batch = *self.sim.pick(&[2, 10, 50]);
        let request = json!({"batch": batch, "expires": 500_000_000}).to_string();
        let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{consumer}");
        self.publish(&subject, &inbox, "", request.as_bytes()).await;
        let (mut messages, deadline) = (Vec::new(), self.sim.now() + SECOND);
        while messages.len() < batch
            && let Some(message) = self.next(sid, deadline).await
            && !message.is_status()
        {
            messages.push(message);
        }
        self.unsubscribe(sid).await;
        messages
    }

    /// A request that JetStream answers in JSON.
    pub async fn request_json(
        &mut self,
        subject: &str,
        headers: &str,
        body: &[u8],
        limit: Duration,
    ) -> Result<Value, Refusal> {
        let response = self.request(subject, headers, body, limit).await?.json();
        let Some(error) = response.get("error") else { return Ok(response) };
        let description = error["description"].as_str().unwrap_or_default().to_owned();
        match error["err_code"].as_u64().unwrap_or(0) {
            // A server without a leader says so, while another one may carry the request out.
            10008 | 10118 | 10119 => Err(Refusal::Unknown(description)),
            code => Err(Refusal::Error(code, description)),
        }
    }

    /// One request to `$JS.API.<what>`. `Value::Null` is an empty body.
    pub async fn api(&mut self, what: &str, body: &Value) -> Result<Value, Refusal> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.request_json(&format!("$JS.API.{what}"), "", body.as_bytes(), 3 * SECOND).await
    }

    /// Repeats a request until it has a definite answer. No earlier copy of it is under way then,
    /// so none can undo what the caller does next.
    pub async fn settle(&mut self, what: &str, body: &Value) -> Result<Value, (u64, String)> {
        self.sim.note(format_args!("{what} {body}"));
        loop {
            match self.api(what, body).await {
                Ok(response) => {
                    self.sim.note(format_args!("{what} is done"));
                    return Ok(response);
                }
                Err(Refusal::Error(code, text)) => {
                    self.sim.note(format_args!("{what} is refused: {code} {text}"));
                    return Err((code, text));
                }
                Err(Refusal::Unknown(why)) => {
                    self.sim.note(format_args!("{what}: {why}"));
                    self.sim.drain(self.sim.now()).await;
                }
                Err(Refusal::Unsent) => {}
            }
        }
    }
}

impl From<Refusal> for String {
    fn from(refusal: Refusal) -> Self {
        format!("{refusal:?}")
    }
}
