//! Clients that read a stream through consumers, and check that every message comes once and in
//! order.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::api::Api;
use super::requester::{SENT, clock};
use super::stream::LOAD;
use crate::Result;
use crate::conn::Target;
use crate::frames::{Message, Messages, TAG};
use crate::subscribe::{self, Receive, Shared, Subscriber};

/// Messages of one pull request, if nothing else is said. A reader always has a second request waiting.
const BATCH: u64 = 500;

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    /// Pushed, with flow control, without acks.
    Push,
    /// Pulled, without acks.
    Pull,
    /// Pulled, every message acknowledged.
    PullAck,
    /// The same with order per key, which upstream's server ignores.
    PullAckInOrder,
    /// Pulled in batches of this size, every message acknowledged.
    PullAckBy(u64),
}

impl Kind {
    fn has_acks(self) -> bool {
        !matches!(self, Self::Push | Self::Pull)
    }

    fn batch(self) -> u64 {
        if let Self::PullAckBy(batch) = self { batch } else { BATCH }
    }
}

/// One reader, with a fresh consumer for every pass over the stream.
pub struct Reader {
    number: usize,
    kind: Kind,
    /// Messages after which the next pass begins; without them the reader follows the stream.
    history: Option<u64>,
    shared: Arc<Shared>,
    pass: usize,
    /// The message of this pass that is due, and how many were asked for.
    next: u64,
    asked: u64,
    /// Nanoseconds from publishing to delivery while the window was open, when following.
    times: Vec<u32>,
    carry: Vec<u8>,
    answers: Vec<u8>,
}

/// The name of a reader's consumer. Passes count from 1.
pub fn consumer(reader: usize, pass: usize) -> String {
    format!("reader{reader}-{pass}")
}

impl Reader {
    fn consumer(&self) -> String {
        consumer(self.number, self.pass)
    }

    /// Where the consumer of this pass delivers to. Upstream's server notices interest in it only
    /// if the subscription has no wildcard.
    fn deliver(&self) -> String {
        format!("deliver.{}.{}", self.number, self.pass)
    }

    fn publish(&mut self, subject: &str, reply: &str, body: &Value) {
        let body = body.to_string();
        // A Vec takes everything.
        let _ = write!(self.answers, "PUB {subject} {reply} {}\r\n{body}\r\n", body.len());
    }

    /// Makes the consumer of the next pass and subscribes to what it delivers.
    fn begin(&mut self) {
        let (number, last) = (self.number, self.pass);
        if last == 0 {
            let _ = write!(self.answers, "SUB _INBOX.{number} 0\r\n");
        } else {
            let _ = write!(self.answers, "UNSUB {last}\r\n");
        }
        (self.pass, self.next, self.asked) = (last + 1, 0, 0);
        let (consumer, deliver) = (self.consumer(), self.deliver());
        let _ = write!(self.answers, "SUB {deliver} {}\r\n", self.pass);
        let mut config = json!({ "name": consumer, "deliver_policy": "all", "ack_policy": "none" });
        match self.kind {
            Kind::Push => {
                config["deliver_subject"] = deliver.into();
                config["flow_control"] = true.into();
                config["idle_heartbeat"] = 5_000_000_000_u64.into();
            }
            Kind::Pull => {}
            Kind::PullAck | Kind::PullAckInOrder | Kind::PullAckBy(_) => {
                config["ack_policy"] = "explicit".into();
                config["durable_name"] = consumer.as_str().into();
            }
        }
        if self.kind == Kind::PullAckInOrder {
            config["metadata"] = json!({ "ext.max_ack_pending_per_subject": "1" });
        }
        let subject = format!("$JS.API.CONSUMER.CREATE.{}.{consumer}", LOAD.name);
        let body = json!({ "stream_name": LOAD.name, "config": config });
        self.publish(&subject, &format!("_INBOX.{number}"), &body);
    }

    /// Takes the API's answer to [`Reader::begin`].
    fn created(&mut self, answer: &[u8]) -> Result<()> {
        if memchr::memmem::find(answer, b"\"error\"").is_some() {
            return Err(format!("no consumer: {}", answer.escape_ascii()));
        }
        if self.kind != Kind::Push {
            self.pull();
            self.pull();
        }
        Ok(())
    }

    /// Asks for another batch, if this pass has more.
    fn pull(&mut self) {
        let batch = self.kind.batch().min(self.history.map_or(u64::MAX, |all| all - self.asked));
        if batch > 0 {
            self.asked += batch;
            let subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.{}", LOAD.name, self.consumer());
            let body = json!({ "batch": batch, "expires": 30_000_000_000_u64 });
            self.publish(&subject, &self.deliver(), &body);
        }
    }

    /// Takes what is no message of the stream: requests of flow control and heartbeats.
    fn status(&mut self, message: &Message) -> Result<()> {
        if !message.headers.starts_with(b"NATS/1.0 100") {
            return Err(format!("the server says {}", message.headers.escape_ascii()));
        }
        // A heartbeat repeats a request that it still waits for.
        let mut lines = message.headers.split(|b| *b == b'\n');
        let stalled = lines.find_map(|line| line.strip_prefix(b"Nats-Consumer-Stalled: "));
        if let Some(reply) = message.reply().or(stalled.map(<[u8]>::trim_ascii)) {
            self.answers.extend_from_slice(b"PUB ");
            self.answers.extend_from_slice(reply);
            self.answers.extend_from_slice(b" 0\r\n\r\n");
        }
        Ok(())
    }

    #[inline]
    fn delivered(&mut self, message: &Message, following_since: Option<u64>) -> Result<()> {
        let tag = message.payload.first_chunk::<TAG>().map(|tag| u64::from_le_bytes(*tag));
        if tag != Some(self.next) {
            let (due, line) = (self.next, message.line.escape_ascii());
            return Err(format!("message {tag:?} came where {due} was due: {line}"));
        }
        self.next += 1;
        if let (Some(now), Some(sent)) = (following_since, message.payload.get(SENT)) {
            let sent = sent.try_into().map_or(0, u64::from_le_bytes);
            self.times.push(now.saturating_sub(sent).try_into().unwrap_or(u32::MAX));
        }
        if self.kind.has_acks() {
            self.answers.extend_from_slice(b"PUB ");
            self.answers.extend_from_slice(message.reply().ok_or("a message without reply")?);
            self.answers.extend_from_slice(b" 4\r\n+ACK\r\n");
        }
        if self.history == Some(self.next) {
            self.begin();
        } else if self.kind != Kind::Push && self.next.is_multiple_of(self.kind.batch()) {
            self.pull();
        }
        Ok(())
    }
}

impl Receive for Reader {
    fn carry(&self) -> &[u8] {
        &self.carry
    }

    fn feed(&mut self, bytes: &[u8], fresh: &mut [u64]) -> Result<()> {
        if self.pass == 0 {
            self.begin();
        }
        let is_timed = self.history.is_none() && self.shared.open.load(SeqCst);
        let now = is_timed.then(|| clock(Instant::now()));
        let mut messages = Messages::new(bytes);
        while let Some(message) = messages.next(&mut self.answers)? {
            if message.line.starts_with(b"MSG _INBOX.") {
                self.created(message.payload)?;
            } else if message.headers.starts_with(b"NATS/1.0 ") {
                self.status(&message)?;
            } else {
                self.delivered(&message, now)?;
                fresh[0] += 1;
            }
        }
        self.carry.clear();
        self.carry.extend_from_slice(messages.rest());
        Ok(())
    }

    fn answers(&mut self) -> &mut Vec<u8> {
        &mut self.answers
    }
}

/// Readers that are running.
pub struct Readers {
    pub shared: Arc<Shared>,
    reader: JoinHandle<Result<Vec<Subscriber<Reader>>>>,
}

impl Readers {
    /// Starts `count` readers of a stream that has `history` messages, or else of one that grows.
    pub fn start(target: &Target, count: usize, kind: Kind, history: Option<u64>) -> Result<Self> {
        let shared = Shared::new(1);
        let mut ready = Vec::with_capacity(count);
        for number in 0..count {
            let inbox = Reader {
                number,
                kind,
                history,
                shared: shared.clone(),
                pass: 0,
                next: 0,
                asked: 0,
                times: Vec::new(),
                carry: Vec::new(),
                answers: Vec::new(),
            };
            ready.push(Subscriber { conn: target.connect()?, inbox });
        }
        Ok(Readers { reader: subscribe::start(ready, shared.clone()), shared })
    }

    /// Ends readers that follow when each has all `published` messages, and fails unless exactly
    /// those came; their sorted times of delivery.
    pub fn finish_at(self, published: u64, followers: u64) -> Result<Vec<u32>> {
        let (due, reader) = (published * followers, &self.reader);
        self.shared.wait(|| reader.is_finished() || self.shared.arrived() >= due);
        sleep(Duration::from_millis(20)); // Time for a duplicate of the last one to show up.
        let shared = self.shared.clone();
        let readers = self.finish()?;
        if shared.arrived() != due {
            return Err(format!("{due} deliveries were due and {} came", shared.arrived()));
        }
        let mut times: Vec<u32> =
            readers.iter().flat_map(|reader| reader.inbox.times.iter().copied()).collect();
        times.sort_unstable();
        Ok(times)
    }

    /// Ends readers wherever they are.
    pub fn finish(self) -> Result<Vec<Subscriber<Reader>>> {
        self.shared.done.store(true, SeqCst);
        self.reader.join().map_err(|_| "a thread of the generator panicked".to_owned())?
    }
}

/// Fails unless the server has taken every ack of this reader.
pub fn verify_acks(api: &mut Api, reader: &Reader) -> Result<()> {
    if !reader.kind.has_acks() || reader.next == 0 {
        return Ok(());
    }
    let subject = format!("CONSUMER.INFO.{}.{}", LOAD.name, reader.consumer());
    let since = Instant::now();
    loop {
        let info = api.request(&subject, &Value::Null)?;
        if info["ack_floor"]["stream_seq"] == reader.next {
            return Ok(());
        }
        // The server may take acks after it has answered the request.
        if since.elapsed() > Duration::from_secs(2) {
            let floor = &info["ack_floor"];
            return Err(format!("{} messages were acknowledged: {floor}", reader.next));
        }
        sleep(Duration::from_millis(10));
    }
}
