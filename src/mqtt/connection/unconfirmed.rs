//! A client's messages with QoS 1 and 2 until the user's own stream has confirmed them.
//!
//! The stream gets the live message, with a reply subject. If its leader fails or it asks to wait,
//! it gets a [repeat](crate::broker::acknowledger). The client's acks wait for all of that.

use super::Connection;
use super::ended::Ended;
use super::publish::{Cause, Message};
use crate::base::text::quote;
use crate::base::{Mono, Rng};
use crate::broker::{Acknowledger, CloseReason, Matched, Post, Posts};
use crate::model::api::errors;
use crate::mqtt::api::{LOOK_INTERVAL, RequestError, kind, timed_out};
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::leader_changes::{Leader, subscriptions};
use crate::mqtt::session::table::Sessions;
use crate::mqtt::user_streams::UserStreams;
use crate::wire::mqtt::{Version, topic};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The first and the longest pause before the repeat of a message whose stream has asked to wait.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(500));

/// The stream that a message goes to, and its leader at that time.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    stream: Arc<Acknowledger>,
    leader: Leader,
}

impl Destination {
    /// That of a message to the mapped subject `to`, whose targets are `result`.
    pub(super) fn of(sessions: &Arc<Sessions>, to: &[u8], result: &Matched) -> Option<Self> {
        let stream = Arc::new(sessions.stream_for(to, result.own_subs())?);
        Some(Self { leader: Leader::among(result.own_subs(), &stream.pattern), stream })
    }
}

/// Which messages their stream gets again.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Repeat {
    /// Those that its last leader has lost.
    Lost,
    /// Also those that it has refused for now.
    Refused,
    /// The oldest one. Later ones could pass it when the stream has room for a few.
    First,
    /// All that it has not answered.
    All,
}

/// A message that its stream has not confirmed.
#[derive(Debug)]
struct Sent {
    /// What its reply subject ends with.
    number: u64,
    cause: Cause,
    destination: Destination,
    /// Its subject after mappings.
    subject: Box<[u8]>,
    headers: Box<[u8]>,
    payload: Box<[u8]>,
    /// When it was last sent.
    at: Mono,
}

/// Those of one connection, the oldest first.
#[derive(Debug)]
pub(super) struct Unconfirmed {
    sessions: Arc<Sessions>,
    sent: VecDeque<Sent>,
    rng: Rng,
}

impl Unconfirmed {
    /// Whether the last message must be confirmed before the next one leaves. Otherwise that could pass
    /// a rate limit which the earlier one has not.
    pub(super) fn goes_singly(&self) -> bool {
        self.sent.back().is_some_and(|last| last.destination.stream.has_rate_limit)
    }

    /// Whether a message with QoS 2 is among them.
    pub(super) fn has_release(&self) -> bool {
        self.sent.iter().any(|sent| matches!(sent.cause, Cause::Release(_)))
    }

    /// Forgets the oldest message.
    fn pop(&mut self) -> Option<Sent> {
        self.sent.pop_front().inspect(|sent| self.sessions.user_streams.forget(sent.number))
    }
}

impl Drop for Unconfirmed {
    fn drop(&mut self) {
        while self.pop().is_some() {}
    }
}

impl Connection {
    /// Awaits the stream's answer to a message that is about to be delivered with these `headers`.
    /// Returns the reply subject that it needs for that. A `request` has a number and one already.
    pub(super) fn expect_confirmation(
        &mut self,
        message: &Message<'_>,
        headers: &[u8],
        (cause, request): (Cause, Option<(u64, String)>),
        destination: &Destination,
    ) -> Option<String> {
        let sessions = &self.link.as_ref()?.sessions;
        let api = &sessions.api;
        let all = self.unconfirmed.get_or_insert_with(|| {
            let (sessions, rng) = (sessions.clone(), api.hub.rng());
            Box::new(Unconfirmed { sessions, sent: VecDeque::new(), rng })
        });
        let (number, reply) = request.unwrap_or_else(|| {
            // Subscribers see the number, and must not guess those of other clients.
            let number = all.rng.next_u64() >> 2;
            (number, UserStreams::reply(api, number))
        });
        sessions.user_streams.expect(number, &self.client.endpoint, &destination.stream);
        self.client.withhold();
        let [subject, headers, payload] =
            [message.subject, headers, message.payload].map(Box::from);
        let (destination, at) = (destination.clone(), api.hub.env.clock().now());
        all.sent.push_back(Sent { number, cause, destination, subject, headers, payload, at });
        Some(reply)
    }

    /// Whether this server has yet to learn which streams of the user there are.
    pub(super) fn lacks_streams(&self) -> bool {
        let link = self.link.as_ref().filter(|_| self.client.endpoint.closing().is_none());
        link.is_some_and(|Link { sessions, .. }| sessions.user_streams.needs_list(&sessions.api))
    }

    /// A subject that a message to `topic` may get, and whose stream this server has yet to ask for.
    pub(super) fn unasked_subject(&self, topic: &[u8]) -> Option<Vec<u8>> {
        let sessions = &self.link.as_ref()?.sessions;
        if !sessions.user_streams.are_elsewhere() || self.client.endpoint.closing().is_some() {
            return None;
        }
        let subject = topic::to_subject(topic).ok()?;
        let mapped = sessions.api.account.mappings().and_then(|all| all.destinations(&subject));
        let mut subjects = mapped.unwrap_or_else(|| vec![subject.to_vec()]).into_iter();
        subjects.find(|to| sessions.has_to_learn(to))
    }

    /// Asks for the stream of a subject, or else for all.
    pub(super) async fn await_streams(&mut self, subject: Option<Vec<u8>>) -> Result<(), Ended> {
        self.settle().await?;
        let Some(Link { sessions, .. }) = &self.link else { return Ok(()) };
        let is_over = || self.client.endpoint.closing().is_some();
        match subject {
            Some(to) => tokio::select! {
                biased;
                () = sessions.learn(&to) => {}
                () = self.client.woken(is_over) => {}
            },
            None => sessions.user_streams.list(&sessions.api, is_over).await?,
        }
        Ok(())
    }

    /// Waits until the user's streams have stored or refused all messages, or until `is_over`.
    pub(super) async fn await_confirmations(
        &mut self,
        is_over: impl Fn() -> bool,
    ) -> Result<(), Ended> {
        let Some(sessions) = self.unconfirmed.as_ref().map(|all| all.sessions.clone()) else {
            return Ok(());
        };
        let (api, streams, client) = (&sessions.api, &sessions.user_streams, self.client.clone());
        let clock = api.hub.env.clock();
        let (mut since, mut pause, mut lack_of_room) = (clock.now(), PAUSES.0, None);
        while let Some(all) = &mut self.unconfirmed
            && let Some(first) = all.sent.front()
        {
            if is_over() {
                return Ok(());
            }
            streams.list(api, &is_over).await?;
            let (number, has_rate_limit) = (first.number, first.destination.stream.has_rate_limit);
            let is_late = clock.now().since(since) >= api.failover_max();
            match streams.answer(number) {
                None if is_late => {
                    if let Some(problem) = &lack_of_room {
                        self.log_refusal(&sessions, problem);
                        return Err(CloseReason::ProtocolViolation.into());
                    }
                    let subject = String::from_utf8_lossy(&first.subject);
                    return Err(timed_out(api.failover_max(), kind::PUBLISH, &subject).into());
                }
                None => {
                    let has_news = || is_over() || streams.answer(number).is_some();
                    if clock.timeout(LOOK_INTERVAL, client.woken(has_news)).await.is_none() {
                        self.repeat(Repeat::Lost);
                        self.answer_late_pings().await;
                    }
                }
                Some(Err(problem)) if problem.asks_to_wait() => {
                    if has_rate_limit && problem.is(&errors::STREAM_TOO_MANY_REQUESTS) {
                        since = clock.now();
                    } else if is_late {
                        return Err(problem.into());
                    }
                    // Clients that were refused together do not return together.
                    let extra = Duration::from_micros(all.rng.below(pause.as_micros() as u64));
                    clock.timeout(pause + extra, client.woken(&is_over)).await;
                    pause = (pause * 3 / 2).min(PAUSES.1);
                    self.repeat(Repeat::Refused);
                    self.answer_late_pings().await;
                }
                // MQTT 3.1.1 cannot refuse a message, so its client waits for room. If the connection
                // ended at once, it would return in a tight loop.
                Some(Err(problem)) if problem.is_full() && self.version == Version::V3 => {
                    if is_late {
                        self.log_refusal(&sessions, &problem);
                        return Err(CloseReason::ProtocolViolation.into());
                    }
                    lack_of_room = Some(problem);
                    // The answer to a later message may be as old as the wait for an earlier one.
                    let left = pause.saturating_sub(clock.now().since(first.at));
                    clock.timeout(left, client.woken(&is_over)).await;
                    self.acknowledge_confirmed();
                    pause = (pause * 3 / 2).min(PAUSES.1);
                    self.repeat(Repeat::First);
                    self.answer_late_pings().await;
                }
                Some(answer) => {
                    answer.err().iter().for_each(|problem| self.note_refusal(&sessions, problem));
                    self.unconfirmed.iter_mut().for_each(|all| drop(all.pop()));
                    (since, pause, lack_of_room) = (clock.now(), PAUSES.0, None);
                }
            }
        }
        self.unconfirmed = None;
        Ok(())
    }

    /// Sends messages to the stream of the oldest one again.
    pub(super) fn repeat(&mut self, which: Repeat) {
        let Some(all) = &mut self.unconfirmed else { return };
        let Unconfirmed { sessions, sent, .. } = &mut **all;
        let (api, streams) = (&sessions.api, &sessions.user_streams);
        let Some(first) = sent.front_mut() else { return };
        let subs = subscriptions(&api.account, &first.subject);
        let Some(stream) = sessions.stream_for(&first.subject, subs.iter()).map(Arc::new) else {
            if streams.knows_all(api) {
                // No stream takes the subject any more.
                all.pop();
            }
            return;
        };
        let now = api.hub.env.clock().now();
        // A client with the same subject on its server hides the subscription of a new leader.
        let is_lost = first.destination.leader.replace(Leader::among(subs.iter(), &stream.pattern))
            || now.since(first.at) >= api.timeout
            || which == Repeat::All;
        if which == Repeat::Lost && !is_lost {
            return;
        }
        let (before, mut posts) = (first.destination.clone(), Posts::default());
        let count = if which == Repeat::First { 1 } else { sent.len() };
        let same = |one: &&mut Sent| one.destination.stream == before.stream;
        for one in sent.iter_mut().take(count).filter(same) {
            let is_due = match streams.answer(one.number) {
                None => is_lost,
                Some(answer) => answer.is_err_and(|it| it.asks_to_wait() || which == Repeat::First),
            };
            if is_due {
                streams.expect(one.number, &self.client.endpoint, &stream);
                one.destination = Destination { stream: stream.clone(), ..before.clone() };
                one.at = now;
                let reply = &stream.address(UserStreams::reply(api, one.number).as_bytes());
                let Sent { subject: to, headers, payload, .. } = &*one;
                let account = &api.account;
                posts.post_unmapped(&Post { account, to, subject: to, reply, headers, payload });
            }
        }
        api.send(posts);
    }

    /// Sends the PUBACKs of the messages before the oldest one, which the client would otherwise send again.
    fn acknowledge_confirmed(&self) {
        if self.client.has_stored_all() && self.client.endpoint.closing().is_none() {
            let mut sent = self.unconfirmed.iter().flat_map(|all| &all.sent);
            let oldest = sent.find_map(|sent| match sent.cause {
                Cause::Packet(identifier) => Some(identifier),
                _ => None,
            });
            self.client.send_acks(&self.client.take_withheld_before(oldest));
        }
    }

    fn oldest_unconfirmed(&self) -> Option<&Sent> {
        self.unconfirmed.as_ref()?.sent.front()
    }

    /// Logs and counts the refusal of the oldest message.
    fn log_refusal(&self, sessions: &Sessions, problem: &RequestError) {
        let Some(sent) = self.oldest_unconfirmed() else { return };
        let (stream, subject) = (sent.destination.stream.stream.as_bytes(), quote(&sent.subject));
        let text =
            format!("Stream {} has refused a message to {subject}: {problem}", quote(stream));
        self.client.log_error(&sessions.api.account, &text);
        sessions.api.count_refusal();
    }

    /// Handles the refusal of the oldest message. A client of MQTT 3.1.1 gets a plain ack for one that
    /// no stream will ever take, or it would repeat that without end.
    #[cold]
    fn note_refusal(&mut self, sessions: &Sessions, problem: &RequestError) {
        self.log_refusal(sessions, problem);
        match (self.oldest_unconfirmed().map(|sent| sent.cause), &mut self.unreleased) {
            (Some(Cause::Packet(identifier)), _) => {
                self.client.refuse_withheld(identifier, problem.reason())
            }
            (Some(Cause::Release(seq)), Some(unreleased)) => unreleased.note_refusal(seq),
            _ => {}
        }
    }
}
