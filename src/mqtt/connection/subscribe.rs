//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! A subscription takes effect before the server waits for JetStream: it listens first, then gets
//! its consumer, and then the retained messages. What comes meanwhile waits behind those.

use super::Connection;
use super::ended::Ended;
use super::matches::{Matches, TooMuch};
use crate::base::Mono;
use crate::base::limits::{MQTT_SESSION_MAX, MQTT_SHARED_MAX};
use crate::base::sorted::SortedSet;
use crate::base::text::{go_duration, quote};
use crate::broker::CloseReason;
use crate::mqtt::Pace;
use crate::mqtt::delivery::outbox::Source;
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::session::subs::{Filter, Terms};
use crate::mqtt::subscribe_barrier::BARRIER_MAX;
use crate::wire::mqtt::answer::{suback, unsuback};
use crate::wire::mqtt::subscribe::SendRetained;
use crate::wire::mqtt::{self, Qos, Reason, Subscribe, Unsubscribe, Version};
use std::sync::Arc;
use std::time::Duration;

/// Subscriptions that take longer than this to set up are logged.
const LONG: Duration = Duration::from_secs(1);

/// A subscription that a client asks for.
pub(super) struct Asked {
    filter: Filter,
    terms: Terms,
    gets_retained: bool,
    failure: Option<Reason>,
}

impl Asked {
    /// One that the session has already.
    pub(super) fn restored(filter: Filter, terms: Terms) -> Self {
        Self { filter, terms, gets_retained: false, failure: None }
    }

    /// Whether it failed because JetStream is unavailable.
    pub(super) fn has_met_outage(&self) -> bool {
        self.failure == Some(Reason::UNSPECIFIED)
    }
}

impl Connection {
    /// Handles a SUBSCRIBE.
    pub(super) async fn subscribe(&mut self, body: &[u8]) -> Result<(), Ended> {
        let Subscribe { identifier, id, filters: entries } = Subscribe::read(self.version, body)?;
        let filters: Vec<_> = entries.iter().map(|entry| self.filter(entry.topic)).collect();
        self.trace_in("SUBSCRIBE", || {
            describe(
                entries.iter().map(|entry| (entry.topic, Some(entry.qos))),
                &filters,
                identifier,
            )
        });
        let Some(link) = self.link.clone() else { return Ok(()) };
        let _reserved = link.sessions.reserve_own(&link.session, &self.client)?;
        let valid: Vec<bool> = filters.iter().map(Option::is_some).collect();
        let mut earlier = SortedSet::new();
        let asked = |(filter, entry): (Option<Filter>, _)| {
            Some(self.asked(&link, filter?, entry, id, &mut earlier))
        };
        let mut asked: Vec<Asked> = filters.into_iter().zip(&entries).filter_map(asked).collect();
        let paused_at = self.client.deliver_now(|delivery| delivery.outbox.pause()).unwrap_or(0);
        if self.subscribe_to(&link, &mut asked, true).await {
            // A search removes the markers of shared subscriptions that the record lacks.
            let saved = link.session.save_subs(&link.sessions).await;
            saved.inspect_err(|_| link.sessions.watch.search_again())?;
        }
        self.add_retained(&link, &asked, paused_at).await?;
        let mut outcomes = asked.iter().map(|one| one.failure.map_or(Ok(one.terms.qos), Err));
        let outcome = |valid: bool| {
            valid.then(|| outcomes.next()).flatten().unwrap_or(Err(Reason::BAD_FILTER))
        };
        let outcomes: Vec<Result<Qos, Reason>> = valid.into_iter().map(outcome).collect();
        self.client.send(&suback(self.version, identifier, &outcomes));
        self.client.deliver_now(|delivery| delivery.outbox.resume());
        Ok(())
    }

    /// Reads a topic filter; `None` if it is invalid.
    fn filter(&self, topic: &str) -> Option<Filter> {
        let client = &self.inner.who.client;
        let shares = self.version == Version::V5
            || client.ctx().settings.load().options.mqtt.v3_shared_subscriptions;
        let log = |problem: &_| {
            client.log_error(&format!("invalid topic {}: {problem}", quote(topic.as_bytes())))
        };
        Filter::read(topic, shares).inspect_err(log).ok()
    }

    /// `earlier` collects the filters of the packet, which count as subscribed for later ones.
    fn asked(
        &self,
        link: &Link,
        filter: Filter,
        entry: &mqtt::Filter<'_>,
        id: u32,
        earlier: &mut SortedSet<Filter>,
    ) -> Asked {
        let is_first = earlier.insert(filter.clone());
        let mqtt::Filter { qos, no_local, retain_as_published, retained, .. } = *entry;
        // A group is not its member's own.
        let no_local = no_local || self.is_bridge && filter.share.is_none();
        let retain_as_published = retain_as_published || self.is_bridge;
        let gets_retained = match retained {
            _ if filter.share.is_some() => false,
            SendRetained::Always => true,
            SendRetained::IfNew => is_first && !link.session.lock().subs.contains(&filter),
            SendRetained::Never => false,
        };
        Asked {
            filter,
            terms: Terms { qos, no_local, retain_as_published, id },
            gets_retained,
            failure: None,
        }
    }

    /// Creates the subscriptions and marks the failed ones. `is_new` is true for a SUBSCRIBE, and
    /// false when a session is restored. Returns whether the session has changed.
    pub(super) async fn subscribe_to(
        &mut self,
        link: &Link,
        asked: &mut [Asked],
        is_new: bool,
    ) -> bool {
        let (client, clock) =
            (self.inner.who.client.clone(), self.inner.who.hub.env.clock().clone());
        let mut pace = Pace::new(&clock);
        self.has_no_local |= asked.iter().any(|one| one.terms.no_local);
        let holds_until = if is_new { clock.now().after(BARRIER_MAX) } else { Mono(0) };
        for one in asked.iter_mut() {
            self.grant(one);
            one.failure = self.listen(link, &one.filter, one.terms, holds_until).err();
            pace.keep().await;
        }
        self.prepare_qos2(link, asked, is_new).await;
        let (mut has_failed, mut has_changed) = (false, false);
        for one in asked.iter_mut() {
            // A client can write a record whose filters lack their consumers. Each login would make
            // a request for each of them.
            let lacks_consumer = one.terms.qos > 0
                && one.filter.share.is_none()
                && !link.session.lock().consumers.contains_key(&*one.filter.pattern);
            if !is_new && has_failed && lacks_consumer && one.failure.is_none() {
                continue;
            }
            let start = clock.now();
            if one.failure.is_none() {
                one.failure = self.set_up(link, one).await.err();
            }
            self.stop_holding(link, &one.filter);
            if one.failure.is_some() {
                let is_stored = link.session.lock().subs.contains(&one.filter);
                // By now the marker of a shared subscription may be that of the client's next connection.
                // A search removes it if the record lacks the subscription.
                let is_shared = one.filter.share.is_some();
                self.take_down(link, &one.filter, is_stored || is_shared).await;
                if is_shared {
                    link.sessions.watch.search_again();
                }
                has_failed = true;
            } else if is_new {
                has_changed |= link.session.lock().subs.insert(&one.filter, one.terms);
            }
            let took = clock.now().since(start);
            if took > LONG && client.ctx().first_in_a_while("Took too long to process subscription")
            {
                let (subject, took) = (&*one.filter.pattern, go_duration(took));
                client.log_warn(&format!(
                    "Took too long to process subscription for {subject:?}: {took}"
                ));
            }
            pace.keep().await;
        }
        link.sessions.subscribe_barrier.release(self.client.endpoint.id);
        has_changed
    }

    /// Lowers the QoS to what the server grants.
    fn grant(&self, one: &mut Asked) {
        if one.terms.qos < 2 {
            return;
        }
        if self.downgrades_qos2 {
            let subject = &*one.filter.pattern;
            self.inner.who.client.log_warn(&format!(
                "Downgrading subscription QoS2 to QoS1 for {subject:?}, as configured"
            ));
        }
        // A member's message goes to another one when it leaves, which rules out QoS 2. A client of
        // MQTT 5 could not ack above the CONNACK's maximum.
        let is_capped = self.refuses_qos2 && self.version == Version::V5;
        if self.downgrades_qos2 || is_capped || one.filter.share.is_some() {
            one.terms.qos = 1;
        }
    }

    /// Sets up the delivery of PUBRELs, if a subscription or an earlier one needs it.
    async fn prepare_qos2(&self, link: &Link, asked: &mut [Asked], is_new: bool) {
        let needs = |one: &Asked| one.terms.qos == 2 && one.failure.is_none();
        let has_had = !is_new && link.session.lock().releases.is_some();
        if (has_had || asked.iter().any(needs))
            && let Err(reason) = self.receive_releases(link).await
        {
            asked.iter_mut().filter(|one| needs(one)).for_each(|one| one.failure = Some(reason));
        }
    }

    /// Queues the retained messages for a SUBSCRIBE, before those that came since `paused_at`.
    async fn add_retained(
        &self,
        link: &Link,
        asked: &[Asked],
        paused_at: u64,
    ) -> Result<(), Ended> {
        let asked: Vec<&Asked> =
            asked.iter().filter(|one| one.failure.is_none() && one.gets_retained).collect();
        if asked.is_empty() {
            return Ok(());
        }
        // Other threads may be amid messages whose recipients they picked before this client listened.
        let (hub, account) = (&self.inner.who.hub, link.sessions.api.account.id);
        hub.rounds.under_way(|id| id == account).over().await;
        link.sessions
            .retained
            .await_current(&link.sessions.api, link.sessions.is_standalone)
            .await?;
        let (mut pace, mut has_any) = (Pace::new(hub.env.clock()), false);
        let mut matches = self.retained_matches(link, &asked, &mut pace).await?;
        for one in asked {
            for (subject, sid) in one.filter.parts() {
                let positions = matches.next_pattern();
                has_any |= !positions.is_empty();
                self.queue_retained(link, (subject, &sid), one.terms, &matches, &positions).await;
            }
            pace.keep().await;
        }
        if has_any {
            self.client.deliver_now(|delivery| delivery.outbox.put_retained_first(paused_at));
            // No consumer would repeat one with QoS 2 after a crash, so the record lists its identifier.
            if link.session.lock().has_open_identifiers() {
                link.session.save_quietly(&link.sessions).await?;
            }
        }
        Ok(())
    }

    /// Loads the retained messages for a SUBSCRIBE, unless they would exceed `max_pending`.
    async fn retained_matches(
        &self,
        link: &Link,
        asked: &[&Asked],
        pace: &mut Pace,
    ) -> Result<Matches, Ended> {
        let client = &self.inner.who.client;
        let max = client.ctx().settings.load().options.max_pending;
        let too_much = |TooMuch| {
            let text = format!(
                "retained messages for one SUBSCRIBE exceed max_pending of {max} bytes: subscribe \
                 to fewer topics at once, or raise max_pending"
            );
            Ended { text: Some(text), ..CloseReason::SlowConsumerPendingBytes.into() }
        };
        let waiting = link.session.lock().outbox.bytes();
        let mut matches =
            Matches::with_room(usize::try_from(max).unwrap_or(usize::MAX).saturating_sub(waiting));
        let permissions = client.permissions();
        for one in asked {
            if let Some(reason) = client.endpoint.closing() {
                return Err(reason.into());
            }
            for (subject, _) in one.filter.parts() {
                matches.find(&link.sessions, subject, permissions.as_deref()).map_err(too_much)?;
            }
            pace.keep().await;
        }
        matches.load(&link.sessions, client, pace).await.map_err(too_much)?;
        // After a SUBACK, the client would not ask again.
        match matches.failure.take() {
            Some(problem) => Err(problem.into()),
            None => Ok(matches),
        }
    }

    /// Sets up the consumers of one subscription.
    async fn set_up(&self, link: &Link, asked: &Asked) -> Result<(), Reason> {
        let Asked { filter, terms, .. } = asked;
        if !link.session.lock().subs.has_room_for(filter) {
            self.inner.who.client.log_error(&format!(
                "Unable to subscribe to {:?}: the session would exceed {MQTT_SESSION_MAX} bytes of \
                 topic filters or {MQTT_SHARED_MAX} shared subscriptions; unsubscribe from some, or use wildcards",
                &*filter.pattern
            ));
            return Err(Reason::QUOTA);
        }
        if let Some(group) = filter.group() {
            return self.join(link, filter, &group, *terms).await;
        }
        for (subject, sid) in filter.parts() {
            match terms.qos {
                0 => self.retire_consumer(link, subject, &sid, *terms).await?,
                _ => self.consume(link, subject, &sid, *terms).await?,
            }
        }
        Ok(())
    }

    /// Queues the retained messages at these positions. They wait for the SUBACK.
    async fn queue_retained(
        &self,
        link: &Link,
        (subject, sid): (&str, &str),
        terms: Terms,
        matches: &Matches,
        positions: &[usize],
    ) {
        let (sid, mut pace) = (Arc::<str>::from(sid), Pace::new(self.inner.who.hub.env.clock()));
        for loaded in positions.iter().filter_map(|at| matches.get(*at)) {
            pace.keep().await;
            let message = loaded.outgoing(terms);
            if message.qos == 2 && self.refuses_qos2 {
                self.inner.who.client.log_warn(&format!(
                    "Rejecting retained message with QoS2 for subscription {subject:?}, as configured"
                ));
                continue;
            }
            let source = Source::Retained {
                sid: sid.clone(),
                subject: loaded.subject.clone(),
                seq: loaded.seq,
            };
            let mut state = link.session.lock();
            if state.is_held_by(&self.client) {
                state.outbox.queue(source, message);
            }
        }
    }

    /// Handles an UNSUBSCRIBE.
    pub(super) async fn unsubscribe(&mut self, body: &[u8]) -> Result<(), Ended> {
        let Unsubscribe { identifier, topics } = Unsubscribe::read(self.version, body)?;
        let filters: Vec<_> = topics.iter().map(|topic| self.filter(topic)).collect();
        self.trace_in("UNSUBSCRIBE", || {
            describe(topics.iter().map(|topic| (*topic, None)), &filters, identifier)
        });
        let Some(link) = self.link.clone() else { return Ok(()) };
        let _reserved = link.sessions.reserve_own(&link.session, &self.client)?;
        let (mut reasons, mut pace) = (Vec::new(), Pace::new(self.inner.who.hub.env.clock()));
        for filter in &filters {
            reasons.push(match filter {
                None => Reason::BAD_FILTER,
                Some(filter) if link.session.lock().subs.remove(filter) => Reason::SUCCESS,
                Some(_) => Reason::NO_SUBSCRIPTION,
            });
            if let Some(filter) =
                filter.as_ref().filter(|_| reasons.last() == Some(&Reason::SUCCESS))
            {
                self.take_down(&link, filter, false).await;
            }
            pace.keep().await;
        }
        if reasons.contains(&Reason::SUCCESS) {
            link.session.save_subs(&link.sessions).await?;
        }
        self.client.send(&unsuback(self.version, identifier, &reasons));
        // The window may have room now.
        self.client.deliver_now(|_| ());
        Ok(())
    }
}

/// Topic filters with their subjects and QoS, as trace lines show them.
fn describe<'a>(
    topics: impl Iterator<Item = (&'a str, Option<Qos>)>,
    filters: &[Option<Filter>],
    identifier: u16,
) -> String {
    let one = |((topic, qos), filter): ((&str, Option<Qos>), &Option<Filter>)| {
        let subject = filter.as_ref().map_or("", |filter| &*filter.pattern);
        let qos = qos.map(|qos| if filter.is_some() { qos } else { Reason::UNSPECIFIED.0 });
        format!("{topic} ({subject}){}", qos.map(|qos| format!(" QoS={qos}")).unwrap_or_default())
    };
    let all: Vec<String> = topics.zip(filters).map(one).collect();
    format!("[{}] pi={identifier}", all.join(", "))
}
