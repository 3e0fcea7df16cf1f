//! Retained messages: a new subscriber gets the last one of each matching subject.
//!
//! A stream stores them. Each server has a consumer on it, from which it builds an index of
//! subjects; the messages are loaded when a client subscribes. In a cluster that consumer can end
//! with another server or lose deliveries, so a SUBSCRIBE first fetches what the index lacks.
//!
//! A message without a payload is a delete marker. The server that stored it removes it a little
//! later. Expired messages are removed in the same way.

use super::api::{Api, ApiError, Get, Message, unless};
use super::backlog::Backlog;
use super::connection::publish::Message as Published;
use super::extras::Extras;
use super::names::{Delivered, RETAINED};
use super::wall_ms;
use crate::base::Mono;
use crate::base::limits::MQTT_NAME_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::broker::Arrival;
use crate::ds::subject_tree::SubjectTree;
use crate::wire::json;
use crate::wire::json::Decoder;
use crate::wire::mqtt::Qos;
use data_encoding::BASE64;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long a delete marker stays in the stream. Other servers, and streams that source this one,
/// keep the deleted message for good unless they read its marker.
const MARKER_LIFE: Duration = Duration::from_secs(5);
/// Time between two searches for markers that are due.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

const TOPIC: &str = "Nmqtt-RTopic";
const FLAGS: &str = "Nmqtt-RFlags";
const ORIGIN: &str = "Nmqtt-ROrigin";
const SOURCE: &str = "Nmqtt-RSource";

/// A retained message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Retained<'a> {
    /// The flags of its PUBLISH.
    pub(super) flags: u8,
    /// The server that received the PUBLISH.
    pub(super) origin: Cow<'a, str>,
    /// The user who published it.
    pub(super) source: Cow<'a, str>,
    pub(super) payload: Cow<'a, [u8]>,
    pub(super) extras: Extras,
}

impl<'a> Retained<'a> {
    /// A message that the server `origin` has received from the user `source`.
    pub(super) fn of(message: &Published<'a>, origin: &'a str, source: &'a str) -> Self {
        Self {
            flags: message.qos << 1 | 1,
            origin: origin.into(),
            source: source.into(),
            payload: message.payload.into(),
            extras: message.extras.clone(),
        }
    }

    pub(super) fn qos(&self) -> Qos {
        self.flags >> 1 & 3
    }

    /// The header block under which the message is stored.
    pub(super) fn headers(&self, topic: &[u8]) -> Vec<u8> {
        let mut block = format!("NATS/1.0\r\n{TOPIC}:").into_bytes();
        block.extend_from_slice(topic);
        // A `-` before the flags denotes a delete marker. Older servers cannot parse such flags.
        let mark = if self.payload.is_empty() { "-" } else { "" };
        let flags = format!("\r\n{FLAGS}:{mark}{:x}\r\n", self.flags);
        block.extend_from_slice(flags.as_bytes());
        for (name, value) in [(ORIGIN, &self.origin), (SOURCE, &self.source)] {
            if is_storable(value) {
                block.extend_from_slice(format!("{name}:{value}\r\n").as_bytes());
            }
        }
        block.extend_from_slice(b"\r\n");
        self.extras.write(&mut block);
        block
    }

    /// Reads a stored message. Old servers stored one as JSON, without headers.
    pub(super) fn read(block: &'a [u8], payload: &'a [u8]) -> Option<Self> {
        let text = |name| value(block, name).map(String::from_utf8_lossy).unwrap_or_default();
        let flags = text(FLAGS);
        let message = match &*flags {
            "" => Self::read_json(payload)?,
            flags => {
                let flags = match flags.strip_prefix('-') {
                    Some(flags) if !flags.is_empty() => flags,
                    _ => flags,
                };
                Self {
                    flags: u8::from_str_radix(flags, 16).ok()?,
                    origin: text(ORIGIN),
                    source: text(SOURCE),
                    payload: Cow::Borrowed(payload),
                    extras: Extras::stored(block),
                }
            }
        };
        (message.qos() <= 2 && message.flags < 0x0f).then_some(message)
    }

    fn read_json(text: &[u8]) -> Option<Self> {
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct Old {
            origin: String,
            msg: String,
            flags: u8,
            source: String,
        }
        json::members(text)?;
        let Old { origin, msg, flags, source } = Decoder::default().decode(text).ok()?;
        let payload = BASE64.decode(msg.as_bytes()).ok()?.into();
        Some(Self {
            flags,
            origin: origin.into(),
            source: source.into(),
            payload,
            extras: Extras::default(),
        })
    }
}

/// What the index knows about a retained message.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) seq: u64,
    /// Bytes of its stored payload and properties.
    pub(super) size: usize,
    /// The user who published it on this server.
    source: Option<Arc<str>>,
}

/// How far the index has read its stream.
#[derive(Debug, Default)]
struct Position {
    /// The index has every message up to this sequence.
    indexed: u64,
    /// The last sequence that was fetched. Deliveries up to it are outdated.
    fetched: u64,
    /// The consumer's last delivery: its number, and its sequence in the stream.
    delivered: (u64, u64),
}

impl Position {
    /// Notes a delivery. Returns whether it is the next message for the index.
    fn admits(&mut self, delivered: Delivered) -> bool {
        let is_next = delivered.consumer_seq <= self.delivered.0.saturating_add(1)
            && !self.is_behind()
            && delivered.seq > self.fetched;
        self.delivered = (delivered.consumer_seq, delivered.seq);
        if is_next {
            self.indexed = delivered.seq;
        }
        is_next
    }

    /// Whether deliveries are left out, because earlier ones were lost.
    fn is_behind(&self) -> bool {
        self.indexed < self.delivered.1
    }
}

/// Which subjects have a retained message.
#[derive(Debug)]
pub(super) struct Index {
    /// The name of the consumer that it follows.
    pub(super) consumer: String,
    /// Locked while a message is indexed, so that those keep their order.
    position: Mutex<Position>,
    subjects: Mutex<SubjectTree<Entry>>,
    pub(super) backlog: Arc<Backlog>,
    /// Whether the consumer has delivered all messages that existed at its start.
    complete: watch::Sender<bool>,
    /// This server's delete markers, and messages that expire, by subject: the sequence, and when to remove it.
    markers: Mutex<BTreeMap<Vec<u8>, (u64, Mono)>>,
    marker_added: Notify,
}

impl Index {
    pub(super) fn new(unique: &str) -> Self {
        Self {
            consumer: format!("{}_{unique}", RETAINED.0),
            position: Mutex::new(Rank::Session, Position::default()),
            subjects: Mutex::new(Rank::Leaf, SubjectTree::new()),
            backlog: Backlog::new(),
            complete: watch::Sender::new(false),
            markers: Mutex::new(Rank::Leaf, BTreeMap::new()),
            marker_added: Notify::new(),
        }
    }

    /// Updates the index from the consumer's deliveries.
    pub(super) fn update(&self, arrivals: &[Arrival<'_>], api: &Api) {
        let mut position = self.position.lock();
        for arrival in arrivals {
            let Some(delivered) = Delivered::read(arrival.reply, RETAINED.0, &self.consumer) else {
                continue;
            };
            if position.admits(delivered) {
                self.add(api, arrival.subject, delivered.seq, arrival.headers, arrival.payload);
            }
            if delivered.pending == 0 {
                self.complete();
            }
        }
        self.backlog.indexed(position.indexed);
    }

    /// Waits until the index has the messages that were stored or published here so far. Only the
    /// consumer of a standalone server is certain to bring them.
    pub(super) async fn await_current(
        &self,
        api: &Api,
        is_standalone: bool,
    ) -> Result<(), ApiError> {
        let clock = api.hub.env.clock();
        let stored = self.backlog.await_stored(clock).await;
        if !is_standalone || self.position.lock().is_behind() {
            self.catch_up(api).await.or_else(|e| if e.is_temporary() { Err(e) } else { Ok(()) })?;
        }
        self.backlog.await_indexed(stored, clock).await;
        Ok(())
    }

    /// Fetches the messages that the index lacks, up to the stream's present end.
    async fn catch_up(&self, api: &Api) -> Result<(), ApiError> {
        let (all, mut end) = (format!("{}>", RETAINED.1), None);
        loop {
            let (from, delivered) = {
                let position = self.position.lock();
                (position.indexed, position.delivered.1)
            };
            if end.is_some_and(|end| from >= end) {
                return Ok(());
            }
            let next = Get { seq: from.saturating_add(1), next_by_subj: &all, ..Get::default() };
            let found = unless(api.get(RETAINED.0, next).await, ApiError::NO_MESSAGE)?;
            let Some(message) = found.filter(|message| message.seq > from) else {
                // The deliveries that were left out are no longer in the stream.
                self.fetched(api, delivered, None);
                return Ok(());
            };
            self.fetched(api, message.seq, Some(&message));
            if end.is_none() {
                let last = Get { last_by_subj: &all, ..Get::default() };
                end = Some(api.get(RETAINED.0, last).await?.seq);
            }
        }
    }

    /// Moves the index on to `seq`, unless it has got there meanwhile.
    fn fetched(&self, api: &Api, seq: u64, message: Option<&Message>) {
        let mut position = self.position.lock();
        if seq > position.indexed {
            (position.indexed, position.fetched) = (seq, seq);
            if let Some(Message { subject, hdrs, data, .. }) = message {
                self.add(api, subject.as_bytes(), seq, hdrs, data);
            }
            self.backlog.indexed(seq);
        }
    }

    /// Indexes a stored message or delete marker.
    fn add(&self, api: &Api, stored: &[u8], seq: u64, headers: &[u8], payload: &[u8]) {
        let subject = stored.strip_prefix(RETAINED.1.as_bytes()).unwrap_or_default();
        // The subject tree reserves the byte 0x7f (DEL).
        if subject.is_empty() || subject.contains(&0x7f) {
            let subject = String::from_utf8_lossy(subject);
            return api.hub.log.warn(format_args!(
                "Skipping retained message for subject {subject:?}: unsupported character 0x7f"
            ));
        }
        let Some(message) = Retained::read(headers, payload) else { return };
        // The stream keeps one message per subject, so an earlier marker is gone.
        self.markers.lock().remove(subject);
        if payload.is_empty() {
            self.subjects.lock().remove(subject);
            if message.origin == api.server {
                self.remove_after(api, subject, seq, MARKER_LIFE);
            }
            return;
        }
        let is_ours = message.origin == api.server && is_storable(&message.source);
        let source = is_ours.then(|| Arc::from(&*message.source));
        let size = payload.len() + message.extras.properties().bytes().len();
        self.subjects.lock().insert(subject, Entry { seq, size, source });
        if let Some(at) = message.extras.expires_ms {
            let left_ms = at.saturating_sub(wall_ms(&api.hub)).min(u64::from(u32::MAX) * 1000);
            self.remove_after(api, subject, seq, Duration::from_millis(left_ms));
        }
    }

    fn remove_after(&self, api: &Api, subject: &[u8], seq: u64, wait: Duration) {
        self.markers.lock().insert(subject.to_vec(), (seq, api.hub.env.clock().now().after(wait)));
        self.marker_added.notify_one();
    }

    /// Removes delete markers and expired messages from the stream as they come due. Never returns.
    pub(super) async fn sweep_markers(&self, api: &Api) {
        let clock = api.hub.env.clock();
        loop {
            while self.markers.lock().is_empty() {
                self.marker_added.notified().await;
            }
            clock.sleep(SWEEP_INTERVAL).await;
            let (now, mut deletions) = (clock.now(), Vec::new());
            self.markers.lock().retain(|subject, (seq, due)| {
                if *due <= now {
                    deletions.push((subject.clone(), *seq));
                }
                *due > now
            });
            deletions.iter().for_each(|(subject, seq)| self.remove(subject, *seq));
            // A marker that cannot be deleted does no harm, and the next start finds it again.
            super::all(deletions.into_iter().map(|(_, seq)| api.delete(RETAINED.0, seq))).await;
        }
    }

    pub(super) fn complete(&self) {
        self.complete.send_replace(true);
    }

    /// Waits until the index holds all messages that existed at the start.
    pub(super) async fn completed(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.complete.subscribe().wait_for(|complete| *complete).await;
    }

    /// Calls `found` for the subjects that match `pattern`, until it breaks. It may take no lock.
    pub(super) fn find(
        &self,
        pattern: &str,
        found: impl FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.subjects.lock().try_for_each_match(pattern.as_bytes(), found)
    }

    /// The subjects of the messages that this server received from a named user, with that user.
    pub(super) fn sources(&self) -> Vec<(Vec<u8>, Arc<str>)> {
        let mut sources = Vec::new();
        self.subjects.lock().for_each(|subject, entry| {
            sources.extend(entry.source.clone().map(|source| (subject.to_vec(), source)));
        });
        sources
    }

    /// Forgets a subject, unless it has a newer message.
    fn remove(&self, subject: &[u8], seq: u64) {
        let mut subjects = self.subjects.lock();
        if subjects.get(subject).is_some_and(|entry| entry.seq == seq) {
            subjects.remove(subject);
        }
    }

    /// Loads the last message of a subject, which was `seq` in the index.
    pub(super) async fn load(
        &self,
        api: &Api,
        subject: &[u8],
        seq: u64,
    ) -> Result<Option<Message>, ApiError> {
        let stored = format!("{}{}", RETAINED.1, String::from_utf8_lossy(subject));
        let last = Get { last_by_subj: &stored, ..Get::default() };
        let message = api.get(RETAINED.0, last).await.inspect_err(|e| {
            if e.is(ApiError::NO_MESSAGE) {
                self.remove(subject, seq);
            }
        })?;
        // JetStream reads a `*` or `>` in the topic as a wildcard, and may find another topic. A
        // message without data is a delete marker that the index has not seen yet.
        Ok((message.subject == stored && !message.data.is_empty()).then_some(message))
    }
}

/// Whether a name can be the value of a header. A server without configured users takes any user
/// name.
fn is_storable(name: &str) -> bool {
    (1..=MQTT_NAME_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// The value of a header. Other programs may write these messages, with spaces around the colon.
fn value<'a>(block: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let lines =
        block.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut values = lines.filter_map(|line| {
        let colon = memchr::memchr(b':', line)?;
        let is_it = line[..colon].trim_ascii_end() == name.as_bytes();
        is_it.then(|| line[colon + 1..].trim_ascii_start())
    });
    values.next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_they_were_stored() {
        let message = |payload: &'static [u8]| Retained {
            flags: 3,
            origin: "server".into(),
            source: "user".into(),
            payload: payload.into(),
            extras: Extras::default(),
        };
        let full = message(b"on");
        let headers = full.headers(b"home/lamp");
        let text = "NATS/1.0\r\nNmqtt-RTopic:home/lamp\r\nNmqtt-RFlags:3\r\nNmqtt-ROrigin:server\r\n\
                    Nmqtt-RSource:user\r\n\r\n";
        assert_eq!(String::from_utf8_lossy(&headers), text);
        assert_eq!(Retained::read(&headers, b"on"), Some(full));
        let empty = message(b"");
        let headers = empty.headers(b"home/lamp");
        assert!(String::from_utf8_lossy(&headers).contains("Nmqtt-RFlags:-3\r\n"));
        assert_eq!(Retained::read(&headers, b""), Some(empty));
    }

    #[test]
    fn what_old_servers_stored_and_what_nobody_did() {
        let old = br#"{"origin":"s","subject":"a","topic":"a","msg":"b24=","flags":1}"#;
        let read = Retained::read(b"", old).unwrap();
        assert_eq!((&*read.payload, read.flags, &*read.origin), (&b"on"[..], 1, "s"));
        for other in [&b""[..], b"null", b"[]", b"{\"msg\":\"*\"}", b"{\"flags\":7}"] {
            assert_eq!(Retained::read(b"", other), None, "{other:?}");
        }
        let flags = |text: &str| format!("NATS/1.0\r\nNmqtt-RFlags:{text}\r\n\r\n").into_bytes();
        for wrong in ["x", "-", "100", "7"] {
            assert_eq!(Retained::read(&flags(wrong), b"a"), None, "{wrong}");
        }
    }
}
