//! Gives a returning client what it has not acked, and a connected one what its consumers have lost
//! on the way: at once, in order, and before newer messages.
//!
//! The consumers would repeat those deliveries only after `ack_wait`. So the outbox waits, each
//! of them gets a NAK, and the outbox starts again when they have come. If JetStream stays
//! unavailable the connection ends, since newer messages would overtake them.

use super::Connection;
use super::ended::Ended;
use super::matches;
use super::subscribe::Asked;
use crate::base::limits::POSTS_MAX;
use crate::base::sorted::SortedSet;
use crate::broker::Posts;
use crate::model::SequencePair;
use crate::model::api::errors;
use crate::mqtt::api::{Api, Get, RequestError, kind};
use crate::mqtt::consumers::Durable;
use crate::mqtt::delivery::outbox::{Progress, Source};
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::names::{MESSAGES, RELEASES};
use crate::mqtt::{Pace, all};
use crate::wire::mqtt::Reason;
use serde::Deserialize;
use std::time::Duration;

/// How long a client waits for the repeated deliveries after each request. A NAK or its delivery is lost
/// if the consumer's leader changes. The first wait is short, since a consumer also counts deliveries
/// whose acks are on their way.
const ROUNDS_MS: [u64; 4] = [400, 1600, 2000, 2000];
/// Finding a delivery takes a round trip. So a range gets a NAK for each sequence instead, if it has at
/// most this many for each pending delivery, and in all.
const NAKS_PER_GET: u64 = 32;
const NAKS_MAX: u64 = 16_384;
/// How long a client waits for the leaders of consumers and streams, and the pause between its questions.
const ELECTION_MAX: Duration = Duration::from_secs(15);
const ELECTION_PAUSE: Duration = Duration::from_millis(250);
/// The first and the last pause between the questions whether a consumer has delivered its backlog.
const BACKLOG_PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(512));

#[derive(Default, Deserialize)]
#[serde(default)]
struct Info {
    delivered: SequencePair,
    ack_floor: SequencePair,
    num_ack_pending: usize,
    num_pending: u64,
    cluster: Option<Cluster>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cluster {
    leader: String,
    replicas: Vec<Follower>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Follower {
    current: bool,
    /// It is assigned, but no member yet.
    pending: bool,
    /// Nanoseconds since its leader heard it; 0 if that never happened.
    active: i64,
}

/// Whether a recall still has time.
type MayWait<'a> = &'a (dyn Fn() -> bool + Sync);

/// The consumers that a recall asks.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    All,
    /// Those that have lost deliveries.
    Lost,
}

/// A consumer, and the state of its deliveries.
struct Pending {
    stream: &'static str,
    config: Box<Durable>,
    info: Info,
}

impl Connection {
    /// Restores the subscriptions of a session that was present, and whose outbox is paused.
    pub(super) async fn resume(&mut self, link: &Link) -> Result<(), Ended> {
        let mut subs: Vec<Asked> = {
            let state = link.session.lock();
            state
                .subs
                .iter()
                .map(|(filter, terms)| Asked::restored(filter.clone(), *terms))
                .collect()
        };
        self.subscribe_to(link, &mut subs, false).await;
        if subs.iter().any(Asked::has_met_outage) {
            // The CONNACK has told the client that it is subscribed, so it would not ask again.
            let text = "unable to restore the session's subscriptions: JetStream is unavailable";
            return Err(Ended::because(Reason::UNSPECIFIED, text.to_owned()));
        }
        self.reload_retained(link).await;
        if self.recall(link, Scope::All).await? {
            self.client.deliver_now(|delivery| delivery.outbox.restart(&mut delivery.writer));
        }
        Ok(())
    }

    /// Acks the messages whose PUBRELs are stored, until their consumers have confirmed that. A PUBCOMP
    /// removes the PUBREL, and then nothing else would keep a message from being sent again.
    pub(super) async fn ack_released(&self) -> Result<(), Ended> {
        let (released, endpoint) = (self.client.released(), &self.client.endpoint);
        let Some(Link { sessions, session }) = self.link.as_ref().filter(|_| !released.is_empty())
        else {
            return Ok(());
        };
        // A client may have written the PUBREL, and the subscription may have ended.
        let own: SortedSet<_> =
            session.lock().consumers.values().map(|it| it.durable_name.clone()).collect();
        let acks = released.iter().filter(|(name, _)| own.contains(name));
        let acks = acks.map(|(name, seq)| ack_subject(MESSAGES.0, name, *seq, 1)).collect();
        if sessions.api.acknowledge_surely(acks, || endpoint.closing().is_some()).await? {
            self.client.forget_released(released.len());
        }
        Ok(())
    }

    /// Fetches the deliveries that are missing before a gap in the outbox.
    pub(super) async fn recall_lost(&mut self) -> Result<(), Ended> {
        // The client's acks must reach the consumers first, or their messages would come again.
        self.settle().await?;
        if let Some(link) = &self.link
            && self.recall(link, Scope::Lost).await?
        {
            self.client.deliver_now(|delivery| delivery.outbox.close_gap());
        }
        Ok(())
    }

    /// Loads the retained messages that the client has not acked, unless they were replaced. As for a
    /// SUBSCRIBE, they take at most `max_pending`.
    async fn reload_retained(&self, Link { sessions, session }: &Link) {
        let client = &self.inner.who.client;
        let room = usize::try_from(client.ctx().settings.load().options.max_pending);
        let absent = session.lock().outbox.absent_retained(room.unwrap_or(usize::MAX));
        let mut pace = Pace::new(self.inner.who.hub.env.clock());
        for (number, source) in absent {
            pace.keep().await;
            if client.endpoint.closing().is_some() {
                return;
            }
            let Source::Retained { sid, subject, seq } = source else { continue };
            // The session may have gone to a user with other permissions.
            let terms = session.lock().live.routes.get(sid.as_bytes()).map(|route| route.terms);
            let Some(terms) =
                terms.filter(|_| !matches::is_denied(client.permissions().as_deref(), &subject))
            else {
                continue;
            };
            let loaded = matches::load(sessions, &subject, seq, client, false).await;
            if let Some(loaded) = loaded.ok().flatten().filter(|loaded| loaded.seq == seq) {
                let mut state = session.lock();
                if state.is_held_by(&self.client) {
                    state.outbox.supply(number, loaded.outgoing(terms));
                }
            }
        }
    }

    /// Has the consumers repeat what is pending and has not come, and waits a while for it. Returns
    /// whether the outbox may go on: a closing connection still writes, but has not waited.
    async fn recall(&self, link: &Link, scope: Scope) -> Result<bool, Ended> {
        match self.recall_in_rounds(link, scope).await {
            _ if self.client.endpoint.closing().is_some() => Ok(false),
            Ok(()) => Ok(true),
            Err(problem) => {
                Err(format!("unable to recall unacknowledged messages: {problem}").into())
            }
        }
    }

    /// Fails if JetStream is unavailable. What a leader with a quorum does not repeat in any round is
    /// taken to be gone, or its client could never connect again.
    async fn recall_in_rounds(&self, link: &Link, scope: Scope) -> Result<(), RequestError> {
        let (clock, endpoint) = (self.inner.who.hub.env.clock(), &self.client.endpoint);
        let mut consumers = consumers_in(link, scope);
        for wait in ROUNDS_MS.map(Duration::from_millis) {
            let end = clock.now().after(ELECTION_MAX);
            // A closed connection must not keep the session from its client's next one.
            let may_wait = || clock.now() < end && endpoint.closing().is_none();
            let ask = |(stream, config)| self.ask(link, scope, stream, config, &may_wait);
            let answers: Vec<_> = consumers.into_iter().map(ask).collect();
            let answers = all(answers).await.into_iter().filter_map(Result::transpose);
            let pending = answers.collect::<Result<Vec<_>, _>>()?;
            self.client.deliver_now(|delivery| delivery.outbox.drop_outdated());
            if pending.is_empty() {
                break;
            }
            self.reject_missing(link, &pending, &may_wait).await?;
            let has_found_all = may_wait();
            let has_all = self.client.until(|| !link.session.lock().outbox.is_expecting());
            let has_all = clock.timeout(wait, has_all).await.is_some();
            if has_found_all && has_all || endpoint.closing().is_some() {
                break;
            }
            consumers = pending.into_iter().map(|one| (one.stream, one.config)).collect();
        }
        Ok(())
    }

    /// The state of a consumer, if it has deliveries without an ack.
    async fn ask(
        &self,
        Link { sessions, session }: &Link,
        scope: Scope,
        stream: &'static str,
        config: Box<Durable>,
        may_wait: MayWait<'_>,
    ) -> Result<Option<Pending>, RequestError> {
        let (api, name) = (&sessions.api, &*config.durable_name);
        let lost = session.lock().outbox.lost(name);
        let info = match scope {
            Scope::All => info_after_backlog(api, stream, &config, may_wait).await,
            Scope::Lost => info_of_leader(api, &[stream, name], may_wait).await,
        };
        if scope == Scope::All && info.as_ref().is_err_and(|e| e.is(&errors::CONSUMER_NOT_FOUND)) {
            self.restore_consumer(api, stream, &config).await;
        }
        let info = match info {
            Err(problem) if problem.is_temporary() => return Err(problem),
            info => info.ok(),
        };
        // The gap of a consumer that is gone is given up.
        let covered = info.as_ref().map(|info| info.delivered.consumer_seq).max(lost);
        let mut state = session.lock();
        if let Some(covered) = covered.filter(|_| state.is_held_by(&self.client)) {
            let ack_floor = info.as_ref().map_or(0, |info| info.ack_floor.stream_seq);
            state.outbox.recalled(name, covered, ack_floor);
            let route = state.live.routes.get(config.deliver_subject.as_bytes());
            if scope == Scope::All
                && !sessions.is_standalone
                && route.is_some_and(|route| route.terms.qos == 2)
                && let Some(Info { delivered, .. }) =
                    info.as_ref().filter(|it| it.may_have_later_acks())
            {
                state.outbox.void(name, delivered.consumer_seq, delivered.stream_seq);
            }
        }
        Ok(info.filter(|info| info.num_ack_pending > 0).map(|info| Pending {
            stream,
            config,
            info,
        }))
    }

    /// Sends a NAK for each delivery that has not come.
    async fn reject_missing(
        &self,
        Link { sessions, session }: &Link,
        consumers: &[Pending],
        may_wait: MayWait<'_>,
    ) -> Result<(), RequestError> {
        let api = &sessions.api;
        let (mut progress, mut posts, mut expected) =
            (session.lock().outbox.progress(), Posts::default(), 0);
        let (mut pace, mut room) = (Pace::new(api.hub.env.clock()), POSTS_MAX);
        for consumer in consumers {
            pace.keep().await;
            let Pending { stream, config, info } = consumer;
            let mut progress = match *stream == RELEASES.0 {
                true => session.lock().outbox.progress_of_releases(),
                false => progress.remove(&*config.durable_name).unwrap_or_default(),
            };
            // The consumer's answer does not count what it has delivered since.
            progress.present.retain(|seq| *seq <= info.delivered.stream_seq);
            let missing = info.num_ack_pending.saturating_sub(progress.present.len());
            let seqs = consumer.candidates(api, progress, missing, may_wait).await?;
            expected += missing.min(seqs.len());
            let (name, last) = (&config.durable_name, info.delivered.consumer_seq);
            // The others get their turn in the next round.
            for seq in seqs.into_iter().take(room) {
                room -= 1;
                api.reject(&mut posts, ack_subject(stream, name, seq, last).as_bytes());
            }
        }
        self.client.deliver_now(|delivery| delivery.outbox.expect(expected));
        api.send(posts);
        Ok(())
    }
}

/// Where a consumer takes the ack or NAK for its message with the sequence `seq`.
fn ack_subject(stream: &str, consumer: &str, seq: u64, consumer_seq: u64) -> String {
    format!("$JS.ACK.{stream}.{consumer}.1.{seq}.{consumer_seq}.0.0")
}

/// The consumers that a recall asks, each with its stream.
fn consumers_in(link: &Link, scope: Scope) -> Vec<(&'static str, Box<Durable>)> {
    let state = link.session.lock();
    let messages = state.consumers.values().map(|config| (MESSAGES.0, config));
    let all = messages.chain(state.releases.iter().map(|config| (RELEASES.0, config)));
    let is_asked = |config: &Durable| match scope {
        Scope::All => state.live.routes.contains_key(config.deliver_subject.as_bytes()),
        Scope::Lost => state.outbox.lost(&config.durable_name).is_some(),
    };
    all.filter(|(_, config)| is_asked(config))
        .map(|(stream, config)| (stream, config.clone()))
        .collect()
}

/// The state of a consumer. Waits a while until it has delivered its backlog, or a SUBSCRIBE could
/// put a retained message before older ones of its topic.
async fn info_after_backlog(
    api: &Api,
    stream: &str,
    config: &Durable,
    may_wait: MayWait<'_>,
) -> Result<Info, RequestError> {
    let mut pause = BACKLOG_PAUSES.0;
    loop {
        let info = info_of_leader(api, &[stream, &config.durable_name], may_wait).await?;
        let has_room =
            i64::try_from(info.num_ack_pending).is_ok_and(|n| n < config.max_ack_pending);
        if info.num_pending == 0 || !has_room || pause > BACKLOG_PAUSES.1 || !may_wait() {
            return Ok(info);
        }
        api.hub.env.clock().sleep(pause).await;
        pause *= 2;
    }
}

/// Waits out an election: a client often returns because its consumer's server has failed.
async fn info_of_leader(
    api: &Api,
    names: &[&str],
    may_wait: MayWait<'_>,
) -> Result<Info, RequestError> {
    loop {
        match api.request::<Info>(kind::CONSUMER_INFO, "CONSUMER.INFO", names, &()).await {
            Ok(info) if info.cluster.as_ref().is_none_or(Cluster::is_led) => return Ok(info),
            Err(problem) if !problem.is_temporary() || !may_wait() => return Err(problem),
            // Without a leader, the figures say nothing.
            Ok(_) if !may_wait() => return Err(RequestError::no_leader()),
            _ => api.hub.env.clock().sleep(ELECTION_PAUSE).await,
        }
    }
}

impl Info {
    /// Whether the consumer may have acks above its ack floor.
    fn may_have_later_acks(&self) -> bool {
        let above = self.delivered.consumer_seq.saturating_sub(self.ack_floor.consumer_seq);
        self.num_ack_pending > 0 && above > self.num_ack_pending as u64
    }
}

impl Cluster {
    fn is_led(&self) -> bool {
        self.replicas.is_empty() || !self.leader.is_empty() && self.has_quorum()
    }

    /// A leader without a quorum answers questions for a while, but delivers nothing.
    fn has_quorum(&self) -> bool {
        /// One and a half heartbeats.
        const SILENCE_NS: i64 = 1_500_000_000;
        let is_heard = |one: &&Follower| one.active < SILENCE_NS && (one.active > 0 || one.current);
        let members = self.replicas.iter().filter(|one| !one.pending);
        2 * members.clone().filter(is_heard).count() >= members.count()
    }
}

impl Pending {
    /// Sequences among which the `missing` deliveries are. A consumer ignores a NAK for others.
    async fn candidates(
        &self,
        api: &Api,
        progress: Progress,
        missing: usize,
        may_wait: MayWait<'_>,
    ) -> Result<Vec<u64>, RequestError> {
        let Progress { mut present, absent } = progress;
        if missing == 0 || absent.len() == missing {
            return Ok(if missing == 0 { Vec::new() } else { absent });
        }
        // Another server has sent them, or they came between two connections. The API does not list
        // them, but they are among the consumer's messages behind its ack floor.
        present.sort_unstable();
        let (mut seqs, mut seq) = (absent, self.info.ack_floor.stream_seq);
        let last = self.info.delivered.stream_seq;
        let pending = self.info.num_ack_pending as u64;
        if last.saturating_sub(seq) <= pending.saturating_mul(NAKS_PER_GET).min(NAKS_MAX) {
            let all = (seq..last).map(|before| before + 1);
            return Ok(all.filter(|seq| present.binary_search(seq).is_err()).collect());
        }
        let mut left = self.config.max_ack_pending.saturating_mul(2);
        while left > 0 && may_wait() {
            let next = Get {
                seq: seq.saturating_add(1),
                next_by_subj: &self.config.filter_subject,
                ..Get::default()
            };
            match api.get(self.stream, next).await {
                Ok(next) if next.seq <= last => seq = next.seq,
                Err(problem) if problem.is_temporary() => {
                    api.hub.env.clock().sleep(ELECTION_PAUSE).await;
                    if !may_wait() {
                        return Err(problem);
                    }
                    continue;
                }
                _ => break,
            }
            left -= 1;
            if present.binary_search(&seq).is_err() {
                seqs.push(seq);
            }
        }
        seqs.sort_unstable();
        seqs.dedup();
        Ok(seqs)
    }
}
