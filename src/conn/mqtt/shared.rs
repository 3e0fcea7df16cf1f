//! Shared subscriptions.
//!
//! Messages with QoS 0 go through a queue group. Those with QoS 1 and 2 go through one consumer,
//! from which every member pulls as many as its window takes. Each member has a marker in the
//! stream of sessions, and the last one to leave deletes the consumer.

use super::api::{ApiError, Get, kind};
use super::consumers;
use super::delivery::outbox::{Outbox, Sink};
use super::delivery::writer::Writer;
use super::names::{MESSAGES, SESSIONS};
use super::session::table::Sessions;
use crate::base::Mono;
use crate::model::ConsumerConfig;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a pull request waits for messages.
const PULL_LIFE: Duration = Duration::from_secs(5);
/// Time between two searches for pull requests that got lost.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Most messages of one pull request.
const BATCH_MAX: usize = 256;

fn marker(sessions: &Sessions, group: &str, member: &str) -> String {
    sessions.subject(&format!("{group}.{member}"))
}

/// Makes the session with this hash a member, and creates the consumer if it is missing.
pub(super) async fn join(
    sessions: &Sessions,
    config: &ConsumerConfig,
    hash: &str,
) -> Result<(), ApiError> {
    let api = &sessions.api;
    api.put((kind::STORE, ""), &marker(sessions, &config.durable_name, hash), b"", b"").await?;
    consumers::create(api, MESSAGES.0, config).await
}

/// Ends the membership of the session with this hash. A failure leaves the consumer in place.
pub(super) async fn leave(sessions: &Sessions, group: &str, hash: &str) {
    let (api, any) = (&sessions.api, marker(sessions, group, "*"));
    let _ = api.purge(SESSIONS.0, &marker(sessions, group, hash), 0).await;
    let other = api.get(SESSIONS.0, Get { next_by_subj: &any, ..Get::default() }).await;
    if other.is_err_and(|e| e.is(ApiError::NO_MESSAGE)) {
        let _ = consumers::delete(api, MESSAGES.0, group).await;
    }
}

/// The pull requests of a connection, by the name of their consumer.
#[derive(Debug, Default)]
pub(super) struct Pulls(BTreeMap<Arc<str>, Pull>);

/// A member has one request at a time.
#[derive(Debug)]
struct Pull {
    config: Box<ConsumerConfig>,
    inbox: String,
    /// Messages that the request may still bring; 0 if there is no request.
    left: usize,
    /// When the request counts as lost.
    until: Mono,
}

impl Pulls {
    /// Starts pulling from a consumer to `inbox`.
    pub(super) fn start(&mut self, config: ConsumerConfig, inbox: String) {
        let name = config.durable_name.as_str().into();
        self.0.insert(name, Pull { config: Box::new(config), inbox, left: 0, until: Mono(0) });
    }

    /// Stops pulling from a consumer, and returns the inbox.
    pub(super) fn stop(&mut self, consumer: &str) -> Option<String> {
        self.0.remove(consumer).map(|pull| pull.inbox)
    }

    pub(super) fn inbox(&self, consumer: &str) -> Option<&str> {
        self.0.get(consumer).map(|pull| pull.inbox.as_str())
    }

    pub(super) fn has(&self, consumer: &str) -> bool {
        self.0.contains_key(consumer)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts what came from a consumer: a message, or else a status with these headers. After any
    /// status but the normal end, the request counts as lost, so that errors cause no tight loop.
    pub(super) fn answered(&mut self, consumer: &str, is_message: bool, headers: &[u8]) {
        let Some(pull) = self.0.get_mut(consumer) else { return };
        if is_message {
            pull.left = pull.left.saturating_sub(1);
        } else if headers.starts_with(b"NATS/1.0 408") {
            pull.left = 0;
        }
    }

    /// Asks for as many messages as the window takes.
    #[inline]
    pub(super) fn ask(&mut self, outbox: &Outbox, writer: &mut Writer<'_>) {
        if self.0.is_empty() || writer.client.endpoint.closing().is_some() {
            return;
        }
        let batch = outbox.room(writer.window()).min(BATCH_MAX);
        for (name, pull) in self.0.iter_mut().filter(|(_, pull)| pull.left == 0 && batch > 0) {
            (pull.left, pull.until) = (batch, writer.now().after(PULL_LIFE + CHECK_INTERVAL / 2));
            let request = format!(r#"{{"batch":{batch},"expires":{}}}"#, PULL_LIFE.as_nanos());
            writer.api.pull(writer.posts, name, &pull.inbox, &request);
        }
    }

    /// Gives up requests that a crash or a deletion has lost. Returns their consumers.
    pub(super) fn take_lost(&mut self, now: Mono) -> Vec<ConsumerConfig> {
        let lost = self.0.values_mut().filter(|pull| pull.left > 0 && pull.until <= now);
        lost.map(|pull| {
            pull.left = 0;
            (*pull.config).clone()
        })
        .collect()
    }
}
