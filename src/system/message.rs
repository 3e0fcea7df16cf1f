//! Encodes system messages and publishes them in order.

use super::System;
use super::queues::{Job, Place};
use crate::base::json;
use crate::base::queue::{ONE_LINE, Worker};
use crate::broker::{Account, Post, service};
use crate::config::feature_flags;
use crate::jetstream::plan::extensions;
use crate::jetstream::plan::peers::{DELETIONS_KEY, STAMPS_KEY};
use crate::model::Time;
use crate::wire::{headers, s2};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The `server` object in system messages.
#[derive(Debug, Serialize)]
struct ServerInfo<'a> {
    name: &'a str,
    host: &'a str,
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    cluster: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    domain: &'a str,
    ver: &'a str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    tags: &'a [String],
    metadata: BTreeMap<String, String>,
    feature_flags: BTreeMap<String, bool>,
    jetstream: bool,
    #[serde(rename = "flags")]
    capabilities: u64,
    /// Other servers expect this to increase with every message.
    #[serde(rename = "seq")]
    sequence: u64,
    time: Time,
}

/// Capability bits of a JetStream server: JetStream, binary snapshots, and Raft traffic in the
/// owning account.
const WITH_JETSTREAM: u64 = 1 | 2 | 4;

/// A message in the outbox.
#[derive(Debug)]
pub(super) struct Message {
    pub(super) account: Arc<Account>,
    pub(super) subject: Vec<u8>,
    /// The reply subject; empty if there is none.
    pub(super) reply: Vec<u8>,
    pub(super) encoding: Encoding,
    pub(super) body: Body,
}

impl Message {
    /// The memory that its texts take.
    pub(super) fn bytes(&self) -> usize {
        let body = match &self.body {
            Body::Plain(text) => text.len(),
            Body::Around(head, tail) => head.len() + tail.len(),
        };
        self.subject.len() + self.reply.len() + body
    }
}

/// The content encoding of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    /// Uncompressed, without a header.
    Plain,
    /// Uncompressed and labelled `identity`: the requester accepts no supported encoding.
    Identity,
    Snappy,
    Gzip,
}

impl Encoding {
    /// The preferred encoding for a request with these headers.
    pub(super) fn accepted(request: &[u8]) -> Self {
        let accepted = headers::value(request, b"Accept-Encoding").map(String::from_utf8_lossy);
        Self::of(accepted.as_deref())
    }

    /// The preferred encoding among those in an `Accept-Encoding` value.
    pub(super) fn of(accepted: Option<&str>) -> Self {
        let Some(accepted) = accepted.map(str::to_lowercase) else { return Self::Plain };
        // Readers of S2 also read Snappy.
        if accepted.contains("snappy") || accepted.contains("s2") {
            Self::Snappy
        } else if accepted.contains("gzip") {
            Self::Gzip
        } else {
            Self::Identity
        }
    }

    fn headers(self) -> &'static [u8] {
        match self {
            Self::Plain => b"",
            Self::Identity => b"NATS/1.0\r\nContent-Encoding: identity\r\n\r\n",
            Self::Snappy => b"NATS/1.0\r\nContent-Encoding: snappy\r\n\r\n",
            Self::Gzip => b"NATS/1.0\r\nContent-Encoding: gzip\r\n\r\n",
        }
    }
}

/// A message body. The server info is inserted on publishing, to keep sequence numbers in order.
#[derive(Debug)]
pub(super) enum Body {
    /// A body without server info.
    Plain(Vec<u8>),
    /// The bytes before and after the server info.
    Around(Vec<u8>, Vec<u8>),
}

impl Body {
    /// `{"server":...}`, extended by the members of the JSON object `fields`.
    pub(super) fn with_server(fields: &[u8]) -> Self {
        Self::around("{\"server\":", fields)
    }

    /// `head`, the server info, then the members of the JSON object `fields`.
    pub(super) fn around(head: impl Into<Vec<u8>>, fields: &[u8]) -> Self {
        let mut tail = Vec::with_capacity(fields.len() + 1);
        if fields.len() > 2 {
            tail.push(b',');
        }
        tail.extend_from_slice(&fields[1..]);
        Self::Around(head.into(), tail)
    }
}

fn gzip(text: &[u8]) -> Vec<u8> {
    /// Other accounts wait meanwhile, so a longer text gets the fastest level.
    const LONG: usize = 1024 * 1024;
    let level = if text.len() > LONG { Compression::fast() } else { Compression::default() };
    let mut packer = GzEncoder::new(Vec::new(), level);
    // Writing to memory does not fail.
    let _ = packer.write_all(text);
    packer.finish().unwrap_or_default()
}

impl System {
    /// Publishes a message after those that came before it in its account. Returns at once if
    /// another thread is publishing.
    pub(super) fn send(&self, message: Message) {
        if let Some(worker) = self.enqueue(message) {
            self.publish_waiting(worker);
        }
    }

    /// [`System::send`] from within a delivery.
    pub(super) fn send_later(&self, message: Message) {
        if let Some(worker) = self.enqueue(message)
            && let Some(system) = self.me.upgrade()
        {
            self.ctx.tasks.spawn(async move { system.publish_waiting(worker) });
        }
    }

    /// Returns a worker if the caller must publish what is in the outbox.
    fn enqueue(&self, message: Message) -> Option<Worker<Message>> {
        if message.account.is_system {
            return self.outbox.push(&[ONE_LINE], message, 0);
        }
        let account = message.account.clone();
        self.queue(Place::Of(&account.name), Job::Publish(message));
        None
    }

    fn publish_waiting(&self, worker: Worker<Message>) {
        worker.for_each(|message| self.publish(&message));
        self.outbox_emptied.notify_waiters();
    }

    /// Publishes a message now. Not to be called from within a delivery.
    pub(super) fn publish(&self, message: &Message) {
        // A panic would otherwise leave the caller's queue busy forever.
        if catch_unwind(AssertUnwindSafe(|| self.encode_and_post(message))).is_err() {
            let subject = String::from_utf8_lossy(&message.subject);
            self.ctx.hub.log.error(format_args!("Publishing to {subject} panicked"));
        }
    }

    fn encode_and_post(&self, message: &Message) {
        let Message { account, subject, reply, encoding, body } = message;
        let text = match body {
            Body::Plain(text) => text,
            Body::Around(head, tail) => &[&head[..], &self.server_info(), tail].concat(),
        };
        let mut packed = Vec::new();
        let payload = match encoding {
            Encoding::Plain | Encoding::Identity => text,
            Encoding::Snappy => {
                s2::encode_snappy(text, &mut packed);
                &packed
            }
            Encoding::Gzip => {
                packed = gzip(text);
                &packed
            }
        };
        let headers = encoding.headers();
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            posts.post(&Post { account, to: subject, subject, reply, headers, payload });
        });
    }

    /// The server info as JSON. Each call takes a new sequence number.
    pub fn server_info(&self) -> Vec<u8> {
        let (info, settings) = (self.ctx.info.load(), self.ctx.settings.load());
        let options = &settings.options;
        let (mut metadata, names) = (options.metadata(), Vec::from_iter(extensions::supported()));
        if info.jetstream && !names.is_empty() {
            metadata.insert(extensions::SERVER_KEY.to_owned(), names.join(","));
            metadata
                .extend([STAMPS_KEY, DELETIONS_KEY].map(|key| (key.to_owned(), "1".to_owned())));
        }
        json::compact(&ServerInfo {
            name: &info.server_name,
            host: &info.host,
            id: &info.server_id,
            cluster: &info.cluster,
            domain: &info.domain,
            ver: &info.version,
            tags: &options.server_tags,
            metadata,
            feature_flags: feature_flags::merged(&options.feature_flags),
            jetstream: info.jetstream,
            capabilities: if info.jetstream { WITH_JETSTREAM } else { 0 },
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed) + 1,
            time: Time::from_unix_ns(self.now_ns()),
        })
    }
}
