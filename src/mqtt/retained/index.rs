//! Keeps a server's index of retained messages in step with their stream.
//!
//! A consumer delivers the stream. In a cluster that consumer can end with another server or lose
//! deliveries, so a SUBSCRIBE first fetches what the index lacks. If that is much, a new consumer
//! takes over. The messages themselves are loaded when a client subscribes, and then cached.

use super::backlog::Backlog;
use super::position::Position;
use super::subjects::{Entry, Subjects};
use super::{Retained, is_storable};
use crate::base::Mono;
use crate::base::cache::Cached;
use crate::base::limits::MQTT_INDEX_SLACK;
use crate::base::lock::{Mutex, Rank};
use crate::base::long_step;
use crate::broker::Arrival;
use crate::model::api::errors;
use crate::mqtt::api::{Api, Get, Message, RequestError, unless};
use crate::mqtt::names::{DELIVER, Delivered, RETAINED};
use crate::mqtt::{all, streams, wall_ms};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// How long a delete marker stays in the stream. Other servers, and streams that source this one,
/// keep the deleted message for good unless they read its marker.
const MARKER_LIFE: Duration = Duration::from_secs(5);
/// Time between two searches for markers that are due.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Which subjects have a retained message.
#[derive(Debug)]
pub(crate) struct Index {
    /// The deliver subject of its consumers.
    pub(crate) inbox: String,
    /// Locked while a message is indexed, so that those keep their order.
    position: Mutex<Position>,
    subjects: Mutex<Subjects>,
    pub(crate) backlog: Arc<Backlog>,
    /// Whether the consumer has delivered all messages that existed at its start.
    complete: watch::Sender<bool>,
    marker_added: Notify,
    /// How many delete markers the stream may have, and until when.
    markers: Mutex<(u64, Mono)>,
}

impl Index {
    pub(crate) fn new(api: &Api) -> Self {
        let position = Position::new(consumer_name(api));
        Self {
            inbox: format!("{DELIVER}{}", api.unique()),
            position: Mutex::new(Rank::Session, position),
            subjects: Mutex::new(Rank::Retained, Subjects::new()),
            backlog: Backlog::new(),
            complete: watch::Sender::new(false),
            marker_added: Notify::new(),
            markers: Mutex::new(Rank::Leaf, (0, Mono(0))),
        }
    }

    /// Creates the consumer, which delivers all retained messages.
    pub(crate) async fn start(&self, api: &Api) -> Result<(), RequestError> {
        let consumer = self.position.lock().consumer.clone();
        if streams::read_retained(api, &consumer, &self.inbox).await? == 0 {
            self.complete();
        }
        Ok(())
    }

    /// Updates the index from the consumer's deliveries.
    pub(crate) fn update(&self, arrivals: &[Arrival<'_>], api: &Api) {
        let mut position = self.position.lock();
        for arrival in arrivals {
            let Some(delivered) = Delivered::read(arrival.reply, RETAINED.0, &position.consumer)
            else {
                continue;
            };
            if position.admits(delivered) {
                self.add(api, arrival.subject, delivered.seq, arrival.headers, arrival.payload);
                self.limit(api, &mut position);
            }
            if delivered.pending == 0 {
                self.complete();
            }
        }
        self.backlog.indexed(position.indexed);
    }

    /// Waits until the index has the messages that were stored or published here so far. Only the
    /// consumer of a standalone server loses none on the way.
    pub(crate) async fn await_current(
        &self,
        api: &Api,
        is_standalone: bool,
    ) -> Result<(), RequestError> {
        let clock = api.hub.env.clock();
        let stored = self.backlog.await_stored(clock).await;
        let catch_up = async || match self.catch_up(api).await {
            Err(problem) if problem.is_temporary() => Err(problem),
            _ => Ok(()),
        };
        if !is_standalone || self.position.lock().may_be_behind() {
            catch_up().await?;
        }
        if !self.backlog.await_indexed(stored, clock).await {
            // Somebody may have deleted the consumer.
            self.position.lock().note_missing(stored);
            catch_up().await?;
        }
        Ok(())
    }

    /// Fetches the messages that the index lacks, up to the stream's present end.
    async fn catch_up(&self, api: &Api) -> Result<(), RequestError> {
        let (all, mut end, mut last, mut rewinds) = (format!("{}>", RETAINED.1), None, 0, 0);
        loop {
            let (from, known_end) = {
                let position = self.position.lock();
                (position.indexed, position.known_end())
            };
            // A stream that holds more than its account allows does not fit into the index at all.
            rewinds += u32::from(from < last);
            last = from;
            if end.is_some_and(|end| from >= end) || rewinds > 1 {
                return Ok(());
            }
            let next = Get { seq: from.saturating_add(1), next_by_subj: &all, ..Get::default() };
            let found = unless(api.get(RETAINED.0, next).await, &errors::NO_MESSAGE_FOUND)?;
            let Some(message) = found.filter(|message| message.seq > from) else {
                // The deliveries that were left out are no longer in the stream.
                self.fetched(api, (from, known_end), None);
                return Ok(());
            };
            self.fetched(api, (from, message.seq), Some(&message));
            self.replace_overtaken_consumer(api);
            if end.is_none() {
                let last = Get { last_by_subj: &all, ..Get::default() };
                end = Some(api.get(RETAINED.0, last).await?.seq);
            }
        }
    }

    /// Moves the index on to `seq`, unless it has got there meanwhile.
    fn fetched(&self, api: &Api, (from, seq): (u64, u64), message: Option<&Message>) {
        let mut position = self.position.lock();
        if position.admits_fetched(from, seq) {
            if let Some(Message { subject, hdrs, data, .. }) = message {
                self.add(api, subject.as_bytes(), seq, hdrs, data);
                self.limit(api, &mut position);
            }
            self.backlog.indexed(seq);
        }
    }

    /// Awaits no answer: if the new consumer does not come to be, it is overtaken in its turn.
    fn replace_overtaken_consumer(&self, api: &Api) {
        let now = api.hub.env.clock().now();
        let (old, new, first) = {
            let mut position = self.position.lock();
            if !position.needs_new_consumer(now) {
                return;
            }
            let new = consumer_name(api);
            (position.replace_consumer(new.clone(), now), new, position.indexed.saturating_add(1))
        };
        streams::replace_retained_reader(api, (&old, &new), &self.inbox, first);
    }

    /// Empties an index that is larger than its stream can be, since nothing tells it of purges and
    /// of the stream's limits. The next SUBSCRIBE fills it again.
    fn limit(&self, api: &Api, position: &mut Position) {
        let bytes = self.subjects.lock().bytes();
        let Some(excess) = bytes.checked_sub(MQTT_INDEX_SLACK) else { return };
        if api.account.limits().storage.is_none_or(|storage| excess as u64 <= storage) {
            return;
        }
        position.rewind();
        let old = std::mem::replace(&mut *self.subjects.lock(), Subjects::new());
        long_step::run(|| drop(old));
        api.warn(format_args!(
            "The index of retained MQTT messages of account {:?} is larger than its storage, reading the stream anew",
            api.account.name
        ));
    }

    /// Indexes a stored message or delete marker.
    fn add(&self, api: &Api, stored: &[u8], seq: u64, headers: &[u8], payload: &[u8]) {
        let subject = stored.strip_prefix(RETAINED.1.as_bytes()).unwrap_or_default();
        // The subject tree reserves the byte 0x7f (DEL).
        if subject.is_empty() || subject.contains(&0x7f) {
            let subject = String::from_utf8_lossy(subject);
            return api.warn(format_args!(
                "Skipping retained message for subject {subject:?}: unsupported character 0x7f"
            ));
        }
        let Some(message) = Retained::read(headers, payload) else { return };
        let is_ours = message.origin == api.server;
        let (entry, life) = if payload.is_empty() {
            let (now, mut markers) = (api.hub.env.clock().now(), self.markers.lock());
            *markers =
                (if now < markers.1 { markers.0 + 1 } else { 1 }, now.after(2 * MARKER_LIFE));
            (None, is_ours.then_some(MARKER_LIFE))
        } else {
            let has_source = is_ours && is_storable(&message.source);
            let source = has_source.then(|| Arc::from(&*message.source));
            let size = payload.len() + message.extras.properties().bytes().len();
            let left_ms =
                |at: u64| at.saturating_sub(wall_ms(&api.hub)).min(u64::from(u32::MAX) * 1000);
            let life = message.extras.expires_ms.map(left_ms).map(Duration::from_millis);
            (Some(Entry { seq, size, source, copy: Cached::default() }), life)
        };
        let removal = life.map(|life| (seq, api.hub.env.clock().now().after(life)));
        self.subjects.lock().set(subject, entry, removal);
        if removal.is_some() {
            self.marker_added.notify_one();
        }
    }

    /// Removes delete markers and expired messages from the stream as they come due. Never returns.
    pub(crate) async fn sweep_markers(&self, api: &Api) {
        let clock = api.hub.env.clock();
        loop {
            while !self.subjects.lock().has_removals() {
                self.marker_added.notified().await;
            }
            clock.sleep(SWEEP_INTERVAL).await;
            let due = self.subjects.lock().take_due(clock.now());
            // A marker that cannot be deleted does no harm, and the next start finds it again.
            all(due.into_iter().map(|seq| api.delete(RETAINED.0, seq))).await;
        }
    }

    fn complete(&self) {
        self.complete.send_replace(true);
    }

    /// Waits until the index holds all messages that existed at the start.
    pub(crate) async fn completed(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.complete.subscribe().wait_for(|complete| *complete).await;
    }

    /// Calls `found` for the subjects that match `pattern`, until it breaks. It may take no lock.
    pub(crate) fn find(
        &self,
        pattern: &str,
        found: impl FnMut(&[u8], &Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.subjects.lock().entries().try_for_each_match(pattern.as_bytes(), found)
    }

    /// The subjects of the messages that this server received from a named user, with that user.
    pub(crate) fn sources(&self) -> Vec<(Vec<u8>, Arc<str>)> {
        let mut sources = Vec::new();
        self.subjects.lock().entries().for_each(|subject, entry| {
            sources.extend(entry.source.clone().map(|source| (subject.to_vec(), source)));
        });
        sources
    }

    /// Caches a message that [`Index::load`] has returned. `size` is as in [`Entry`].
    pub(crate) fn keep_copy(&self, api: &Api, subject: &[u8], message: Message, size: usize) {
        let env = &api.hub.env;
        self.subjects.lock().keep_copy(
            subject,
            (message, size),
            env.clock().now(),
            &env.cache().data,
        );
    }

    /// Whether the stream has as many messages as the index, besides newer ones and delete markers.
    /// If not, it may have been purged.
    pub(crate) async fn agrees_with_stream(&self, api: &Api) -> bool {
        let Ok(state) = api.state(RETAINED.0).await else { return false };
        let position = self.position.lock();
        let (markers, until) = *self.markers.lock();
        let markers = if api.hub.env.clock().now() < until { markers } else { 0 };
        let newer = state.last_seq.saturating_sub(position.indexed);
        let count = self.subjects.lock().entries().len() as u64;
        state.last_seq >= position.indexed
            && state.messages >= count.saturating_add(markers).saturating_add(newer)
    }

    /// Loads the last message of a subject, which was `seq` in the index.
    pub(crate) async fn load(
        &self,
        api: &Api,
        subject: &[u8],
        seq: u64,
    ) -> Result<Option<Message>, RequestError> {
        let stored = format!("{}{}", RETAINED.1, String::from_utf8_lossy(subject));
        let last = Get { last_by_subj: &stored, ..Get::default() };
        let message = api.get(RETAINED.0, last).await.inspect_err(|e| {
            if e.is(&errors::NO_MESSAGE_FOUND) {
                self.subjects.lock().remove(subject, seq);
            }
        })?;
        // JetStream reads a `*` or `>` in the topic as a wildcard, and may find another topic. A
        // message without data is a delete marker that the index has not seen yet.
        Ok((message.subject == stored && !message.data.is_empty()).then_some(message))
    }
}

fn consumer_name(api: &Api) -> String {
    format!("{}_{}", RETAINED.0, api.unique())
}
