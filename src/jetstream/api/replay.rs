//! `CONSUMER.REPLAY.<stream>.<consumer>`: the messages of dead letters go back into their stream.
//!
//! The leader of the stream that stores the letters does it. It sends one message at a time, to that
//! stream alone, and deletes the letter after the ack. The message's id names its letter, so the
//! stream drops what is sent again after a failure. A header names the consumer, so that others pass over it.

use super::Call;
use crate::base::json::Decoder;
use crate::base::{Mono, json};
use crate::broker::acknowledger::{REPEAT_PREFIX, REPLAY_TOKEN};
use crate::broker::{Acknowledger, Hears, Replies, Requester};
use crate::jetstream::common::response::Answer;
use crate::jetstream::consumer::{LETTER_PREFIX, StreamExt, revived_headers};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::catalog::Catalog;
use crate::jetstream::plan::consumer_config::filters;
use crate::jetstream::stream::replica::Delete;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::{ConsumerConfig, RetentionPolicy, StreamConfig};
use crate::store::stream::{Filter, StoreError, StoredMessage};
use crate::wire::subject;
use crate::wire::transform::Transform;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The response type.
pub(super) const REPLAY: &str = "consumer_replay";
/// For how long after a request has arrived further letters are begun.
const WORK_TIME: Duration = Duration::from_secs(2);
/// Until when it waits for the streams; less than the request timeout of clients.
const ANSWER_TIME: Duration = Duration::from_millis(3500);
/// A message without an ack is sent again after this time: its stream may have a new leader.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiConsumerReplayRequest")]
struct ReplayRequest {
    seq: Option<u64>,
}

#[derive(Serialize)]
struct Replayed {
    replayed: u64,
    remaining: u64,
}

/// A stream's answer to a message.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Ack {
    stream: String,
    seq: u64,
    error: Option<ApiError>,
}

/// One request that is being carried out.
struct Replay {
    account: Arc<JsAccount>,
    /// The stream that gets the messages.
    target: Arc<StreamConfig>,
    /// The consumer that has given them up.
    consumer: String,
    letters: Arc<Stream>,
    /// The subjects of the consumer's letters; ends with `.>`.
    pattern: String,
    arrived: Mono,
    requester: Arc<Requester>,
    /// Begins the reply subjects of the messages.
    inbox: String,
    /// If the letters have replicas, the entry that deletes one, and the answers to such entries.
    deletions: Option<(Delete, Replies)>,
    replayed: u64,
}

fn refused(text: impl std::fmt::Display) -> ApiError {
    errors::BAD_REQUEST.saying(text)
}

/// Whether a message may well be stored if it is sent again.
fn is_passing(error: &ApiError) -> bool {
    let passing = [errors::CLUSTER_NOT_AVAIL, errors::STREAM_DUPLICATE_MESSAGE_CONFLICT];
    error.code == 429 || passing.iter().any(|it| it.err_code == error.err_code)
}

fn catalog(account: &JsAccount) -> Arc<Catalog> {
    let of_cluster = account.node().map(|node| node.table().configs(&account.account.name));
    of_cluster.unwrap_or_else(|| account.catalog())
}

fn pattern(call: &Call<'_>) -> String {
    format!("{LETTER_PREFIX}{}.>", call.rest(2))
}

/// The stream that stores the letters that a request is about.
pub(super) fn letters_stream(call: &Call<'_>) -> Result<Arc<StreamConfig>, ApiError> {
    if !subject::is_valid_literal_subject(call.rest(2).as_bytes()) {
        return Err(refused("name one stream and one consumer, without wildcards"));
    }
    let (catalog, pattern) = (catalog(call.account), pattern(call));
    let overlaps = |own: &String| subject::collide(own.as_bytes(), pattern.as_bytes());
    let candidates = catalog.candidates(std::slice::from_ref(&pattern));
    let mut stores = candidates.filter(|config| config.subjects.iter().any(overlaps));
    match (stores.next(), stores.next()) {
        (Some(only), None) => Ok(only.clone()),
        (Some(one), Some(other)) => Err(refused(format_args!(
            "the streams {} and {} both store letters under {pattern}; replay needs them in one",
            one.name, other.name
        ))),
        (None, _) => Err(errors::STREAM_NOT_FOUND.saying(format_args!(
            "no stream stores letters under {pattern}; check the names, or create one"
        ))),
    }
}

/// Refuses a replay that could not finish any letter.
fn check(target: &StreamConfig, letters: &StreamConfig, pattern: &str) -> Result<(), ApiError> {
    let (name, store) = (&target.name, &letters.name);
    let renames = letters.subject_transform.as_ref().is_some_and(|it| {
        let is_touched =
            it.src.is_empty() || subject::collide(it.src.as_bytes(), pattern.as_bytes());
        is_touched && it.src != it.dest
    });
    let problem = if target.mirror.is_some() {
        format!("stream {name} is a mirror; publish the messages to its origin")
    } else if target.no_ack {
        format!("stream {name} would not confirm the messages; turn off its no_ack")
    } else if letters.sealed || letters.deny_delete {
        format!("stream {store} denies deleting letters; store them in a stream that allows it")
    } else if renames {
        format!("stream {store} renames letters; replay needs them under {pattern}")
    } else {
        return Ok(());
    };
    Err(refused(problem))
}

/// `CONSUMER.REPLAY.<stream>.<consumer>`.
pub(super) fn replay(call: &Call<'_>) -> Answer {
    // A misspelled field must not replay all letters.
    let request: ReplayRequest = call.read(&Decoder { strict: true, ..call.decoder("") })?;
    let (account, pattern) = (call.account.clone(), pattern(call));
    let target = catalog(&account).get(&call.name(2)).cloned().ok_or(errors::STREAM_NOT_FOUND)?;
    let store = letters_stream(call)?;
    check(&target, &store, &pattern)?;
    let letters = account.stream(&store.name)?;
    if !letters.leads() {
        return Err(errors::CLUSTER_NOT_AVAIL);
    }
    let hub = &account.ctx.hub;
    let deletions = account.node().filter(|_| letters.is_replicated()).map(|node| {
        let reply = format!("_INBOX.{}", hub.rng().letters(16));
        let delete = Delete {
            client: Some(call.requester().for_proposal()),
            stream: store.name.clone(),
            seq: 0,
            no_erase: true,
            subject: format!("$JS.API.STREAM.MSG.DELETE.{}", store.name),
            reply: reply.clone(),
        };
        (delete, node.subscribe_replies(reply))
    });
    let replay = Replay {
        arrived: call.request.queued.unwrap_or_else(|| hub.env.clock().now()),
        requester: Requester::new(hub, Hears::Account),
        inbox: format!("{REPEAT_PREFIX}{}{REPLAY_TOKEN}", hub.rng().letters(16)),
        account,
        target,
        consumer: call.name(3),
        letters,
        pattern,
        deletions,
        replayed: 0,
    };
    call.answer_after(replay.run(request.seq), |_, outcome| Ok(json::compact(&outcome?)))
}

impl Replay {
    /// Replays the letter at `seq`, or all that time allows. Blocks.
    async fn run(mut self, seq: Option<u64>) -> Result<Replayed, ApiError> {
        let _acks = self.requester.listen(&self.account.account, &format!("{}>", self.inbox));
        let last_seq = self.letters.state().last_seq;
        let outcome = match seq {
            Some(seq) => self.one(seq).await,
            None => self.all(last_seq).await,
        };
        if let Some((_, answers)) = &mut self.deletions {
            for _ in 0..self.replayed {
                answers.before(self.arrived.after(ANSWER_TIME)).await;
            }
        }
        outcome?;
        let mut state = self.letters.lock();
        let mut count = |from| {
            let found = state.store.get_mut().filtered_state(from, self.filter());
            found.map(|it| it.messages).map_err(errors::stream_general_error)
        };
        let remaining = count(1)?.saturating_sub(count(last_seq.saturating_add(1))?);
        Ok(Replayed { replayed: self.replayed, remaining })
    }

    fn filter(&self) -> Filter<'_> {
        Filter::of(self.pattern.as_bytes())
    }

    fn now(&self) -> Mono {
        self.account.ctx.hub.env.clock().now()
    }

    /// The consumer's first letter from `seq` on.
    fn next_letter(&self, seq: u64) -> Result<Option<StoredMessage>, ApiError> {
        let mut letter = StoredMessage::default();
        let loaded = self.letters.lock().store.get_mut().load_next(self.filter(), seq, &mut letter);
        match loaded {
            Ok(()) => Ok(Some(letter)),
            Err(StoreError::Eof | StoreError::NotFound) => Ok(None),
            Err(error) => Err(errors::stream_general_error(error)),
        }
    }

    async fn one(&mut self, seq: u64) -> Result<(), ApiError> {
        if let Some(letter) = self.next_letter(seq)?.filter(|letter| letter.seq == seq) {
            return self.put_back(&letter).await;
        }
        let (store, pattern) = (&self.letters.name, &self.pattern);
        let exists = self.letters.lock().store.get_mut().subject_for_seq(seq).is_ok();
        Err(match exists {
            true => refused(format_args!(
                "message {seq} of stream {store} is no letter of this consumer, which has those \
                 under {pattern}"
            )),
            false => errors::NO_MESSAGE_FOUND.saying(format_args!(
                "stream {store} has no letter {seq}; it may have been replayed already"
            )),
        })
    }

    async fn all(&mut self, last_seq: u64) -> Result<(), ApiError> {
        let mut next = 1;
        while let Some(letter) = self.next_letter(next)?.filter(|letter| letter.seq <= last_seq) {
            match self.put_back(&letter).await {
                // The next request goes on here.
                Err(error) if self.replayed > 0 && is_passing(&error) => break,
                outcome => outcome?,
            }
            if self.now() >= self.arrived.after(WORK_TIME) || !self.letters.leads() {
                break;
            }
            next = letter.seq + 1;
        }
        Ok(())
    }

    /// Has the target store the message of a letter, and then deletes the letter.
    async fn put_back(&mut self, letter: &StoredMessage) -> Result<(), ApiError> {
        let (seq, name) = (letter.seq, &self.target.name);
        self.store(letter).await.map_err(|error| {
            let (why, before) = (error.description.clone(), self.replayed);
            let advice = if is_passing(&error) { "ask again" } else { "mend that, or delete it" };
            error.saying(format_args!(
                "stream {name} has not stored letter {seq}: {why}; the letter stays, so {advice} \
                 ({before} replayed before it)"
            ))
        })?;
        self.replayed += 1;
        if let Some((delete, _)) = &mut self.deletions {
            delete.seq = seq;
            // Without a leader the letter stays, and counts as remaining.
            self.letters.propose(&delete.encode());
            return Ok(());
        }
        match self.letters.delete_message(seq, false).await {
            Ok(_) | Err(StoreError::NotFound) => Ok(()),
            Err(error) => Err(errors::stream_msg_delete_failed(error)),
        }
    }

    async fn store(&self, letter: &StoredMessage) -> Result<(), ApiError> {
        let to = letter.subject().get(self.pattern.len() - 1..).unwrap_or_default();
        let id = format!("replay.{}.{}.{}", self.letters.name, letter.seq, letter.time_ns);
        let headers = revived_headers(letter.headers(), &id, &self.target, &self.consumer);
        // Clients can overhear acks, and must not guess the subject of the next one.
        let reply = format!("{}{}", self.inbox, self.account.ctx.hub.rng().letters(12));
        let reply = self.acknowledger(to)?.address(reply.as_bytes());
        let mut acks = self.requester.expect(String::from_utf8_lossy(&reply).into_owned());
        let window = Duration::from_nanos(self.target.duplicate_window.0.unsigned_abs());
        let pause = if window > ANSWER_TIME { REPEAT_AFTER } else { ANSWER_TIME };
        let mut problem = errors::CLUSTER_NOT_AVAIL.saying("no ack came in time");
        let end = self.arrived.after(ANSWER_TIME);
        while self.now() < end {
            acks.ask(&self.account.account, to, &headers, letter.payload());
            let again = self.now().after(pause).min(end);
            while let Some(ack) = acks.before(again).await {
                let ack: Ack = json::from_slice(&ack.payload).unwrap_or_default();
                match ack.error {
                    _ if ack.stream != self.target.name => {}
                    Some(error) if is_passing(&error) => problem = error,
                    Some(error) => return Err(error),
                    None if ack.seq > 0 => return Ok(()),
                    None => {}
                }
            }
        }
        Err(problem)
    }

    /// The target, if it would keep a message to `to` under that subject.
    fn acknowledger(&self, to: &[u8]) -> Result<Acknowledger, ApiError> {
        let (ctx, shown) = (&self.account.ctx, String::from_utf8_lossy(to));
        let Some(target) = Acknowledger::of(&self.target, &ctx.options.load().domain, to) else {
            return Err(refused(format_args!("it does not take the subject {shown}")));
        };
        let transform = self.target.subject_transform.as_ref();
        let transform = transform.and_then(|it| Transform::new(&it.src, &it.dest).ok().flatten());
        let renamed = transform.and_then(|it| it.match_subject(to, &mut ctx.hub.rng()).ok());
        if renamed.is_some_and(|renamed| renamed != to) {
            return Err(refused(format_args!("its transform would rename {shown} again")));
        }
        if self.target.retention != RetentionPolicy::WorkQueue && !self.is_wanted(to) {
            let name = &self.consumer;
            return Err(refused(format_args!("it has no consumer {name} that takes {shown}")));
        }
        Ok(target)
    }

    /// Whether the consumer exists and gets messages to `to`.
    fn is_wanted(&self, to: &[u8]) -> bool {
        let wants = |config: &ConsumerConfig| {
            filters(config).next().is_none()
                || filters(config).any(|filter| subject::matches(to, filter.as_bytes()))
        };
        let (account, name) = (&self.account, &self.target.name);
        let Some(node) = account.node() else {
            let consumer = account.stream(name).and_then(|it| it.consumer(&self.consumer));
            return consumer.is_ok_and(|consumer| wants(&consumer.config()));
        };
        let table = node.table();
        let assigned = table.get(&account.account.name, name);
        assigned.and_then(|it| it.consumers.get(&self.consumer)).is_some_and(|it| wants(&it.config))
    }
}
