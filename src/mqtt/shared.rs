//! Shared subscriptions.
//!
//! Messages with QoS 0 go through a queue group. Those with QoS 1 and 2 go through one consumer,
//! from which every member pulls as many as its window takes. Each member has a marker in the
//! stream of sessions, and the last one to leave deletes the consumer. A marker counts only while its
//! session's record has the subscription: a crash, or a takeover by upstream's server, leaves it behind.

use super::api::{Get, Message, RequestError, unless};
use super::consumers;
use super::delivery::outbox::{Outbox, Sink};
use super::delivery::writer::Writer;
use super::names::{MESSAGES, SESSIONS};
use super::session::table::Sessions;
use super::session::{Memberships, read_part};
use super::{Pace, wall_ms};
use crate::base::Mono;
use crate::base::sorted::SortedMap;
use crate::base::text::parse_u64;
use crate::model::ConsumerConfig;
use crate::model::api::errors;
use std::sync::Arc;
use std::time::Duration;

/// How long a pull request waits for messages.
const PULL_LIFE: Duration = Duration::from_secs(5);
/// Time between two searches for pull requests that got lost.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Most messages of one pull request.
const BATCH_MAX: usize = 256;
/// How long a marker counts without its record, which is written after it.
const JOINING_MS: u64 = 60_000;
/// Begins the name of each group.
pub(super) const GROUP: &str = "$MQTT_share_";

fn marker(sessions: &Sessions, group: &str, member: &str) -> String {
    sessions.subject(&format!("{group}.{member}"))
}

/// Makes the session with this hash a member, and creates the consumer if it is missing.
pub(super) async fn join(
    sessions: &Sessions,
    config: &ConsumerConfig,
    hash: &str,
) -> Result<(), RequestError> {
    let (api, marker) = (&sessions.api, marker(sessions, &config.durable_name, hash));
    api.put(&marker, b"", wall_ms(&api.hub).to_string().as_bytes()).await?;
    consumers::create(api, MESSAGES.0, config).await
}

/// Like [`join`] for a member, which often returns amid an election. It needs no answers: it has
/// stored a marker before, and asks again for a consumer that stays silent.
pub(super) fn rejoin(sessions: &Sessions, config: &ConsumerConfig, hash: &str) {
    let (api, marker) = (&sessions.api, marker(sessions, &config.durable_name, hash));
    api.send_only(&marker, wall_ms(&api.hub).to_string().as_bytes());
    consumers::create_only(api, MESSAGES.0, config);
}

/// Ends the membership of the session with this hash. What a failure leaves, [`sweep`] removes.
pub(super) async fn leave(sessions: &Sessions, group: &str, hash: &str) {
    let purged = sessions.api.purge(SESSIONS.0, &marker(sessions, group, hash), 0).await;
    if purged.is_err() || end_if_empty(sessions, group).await.is_err() {
        sessions.watch.search_again();
    }
}

/// Deletes the consumer of a group that has no member.
async fn end_if_empty(sessions: &Sessions, group: &str) -> Result<(), RequestError> {
    let (any, mut seq) = (marker(sessions, group, "*"), 0);
    while let Some(marker) = next_marker(sessions, &any, seq).await? {
        if is_new(sessions, &marker) || !is_left_behind(sessions, &marker).await? {
            return Ok(());
        }
        seq = marker.seq;
        sessions.api.delete(SESSIONS.0, seq).await?;
    }
    consumers::delete(&sessions.api, MESSAGES.0, group).await
}

/// Removes the markers that were left behind, and the consumers that only they kept.
pub(super) async fn sweep(sessions: &Sessions) -> Result<(), RequestError> {
    let (all, mut seq) = (marker(sessions, "*", "*"), 0);
    let mut pace = Pace::new(sessions.api.hub.env.clock());
    while let Some(marker) = next_marker(sessions, &all, seq).await? {
        seq = marker.seq;
        pace.keep().await;
        let Some((group, _)) = names(&marker) else { continue };
        if !is_left_behind(sessions, &marker).await? {
            continue;
        }
        if is_new(sessions, &marker) {
            sessions.watch.search_again();
        } else {
            sessions.api.delete(SESSIONS.0, seq).await?;
            end_if_empty(sessions, group).await?;
        }
    }
    Ok(())
}

async fn next_marker(
    sessions: &Sessions,
    filter: &str,
    after: u64,
) -> Result<Option<Message>, RequestError> {
    let next = Get { seq: after.saturating_add(1), next_by_subj: filter, ..Get::default() };
    unless(sessions.api.get(SESSIONS.0, next).await, &errors::NO_MESSAGE_FOUND)
}

/// The group and the member of a marker. Clients can write markers, so no other consumer passes for
/// a group.
fn names(marker: &Message) -> Option<(&str, &str)> {
    let mut tokens = marker.subject.rsplit('.');
    let member = tokens.next()?;
    Some((tokens.next().filter(|group| group.starts_with(GROUP))?, member))
}

fn is_new(sessions: &Sessions, marker: &Message) -> bool {
    parse_u64(&marker.data).is_some_and(|at| at.abs_diff(wall_ms(&sessions.api.hub)) < JOINING_MS)
}

/// Whether the member's record is gone, or lacks the subscription.
async fn is_left_behind(sessions: &Sessions, marker: &Message) -> Result<bool, RequestError> {
    let Some((group, member)) = names(marker) else { return Ok(false) };
    let subject = sessions.subject(member);
    let last = Get { last_by_subj: &subject, ..Get::default() };
    let stored = unless(sessions.api.get(SESSIONS.0, last).await, &errors::NO_MESSAGE_FOUND)?;
    let Some(stored) = stored else { return Ok(true) };
    Ok(read_part::<Memberships>(stored.seq, &stored.data).is_ok_and(|all| !all.has(group)))
}

/// The pull requests of a connection, by the name of their consumer.
#[derive(Debug, Default)]
pub(super) struct Pulls(SortedMap<Arc<str>, Pull>);

/// A member has one request at a time.
#[derive(Debug)]
struct Pull {
    config: Box<ConsumerConfig>,
    /// The name of the shared subscription.
    share: Box<str>,
    inbox: String,
    /// Messages that the request may still bring; 0 if there is no request.
    left: usize,
    /// When the request counts as lost.
    until: Mono,
}

impl Pulls {
    /// Starts pulling from a consumer to `inbox`.
    pub(super) fn start(&mut self, config: ConsumerConfig, share: Box<str>, inbox: String) {
        let name = config.durable_name.as_str().into();
        self.0
            .insert(name, Pull { config: Box::new(config), share, inbox, left: 0, until: Mono(0) });
    }

    /// Stops pulling from a consumer, and returns the inbox.
    pub(super) fn stop(&mut self, consumer: &str) -> Option<String> {
        self.0.remove(consumer).map(|pull| pull.inbox)
    }

    pub(super) fn inbox(&self, consumer: &str) -> Option<&str> {
        self.0.get(consumer).map(|pull| pull.inbox.as_str())
    }

    /// The name by which permissions know the group of a consumer.
    pub(super) fn share_name(&self, consumer: &str) -> &str {
        self.0.get(consumer).map_or("", |pull| &pull.share)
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
