//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! A topic filter with QoS 0 is one subscription. With QoS 1 or 2 it also has a consumer, and a
//! second subscription for the consumer's deliveries. `a/#` also matches `a`, so it becomes two
//! such filters, `a.>` and `a`.

use super::Pace;
use super::api::{Api, Nothing, kind};
use super::connection::{Connection, Ended, Link};
use super::consumers::{self, LEVEL_ABOVE, UNCONFIRMED_MAX};
use super::matches::{Loaded, Matches, TooMuch};
use super::names::{MESSAGES, RELEASES};
use super::session::{Route, Session, Way, delete_consumer};
use super::sessions::Sessions;
use super::streams::NewConsumer;
use crate::base::limits::MQTT_SESSION_MAX;
use crate::broker::CloseReason;
use crate::config::mqtt::MqttOptions;
use crate::model::ConsumerConfig;
use crate::wire::mqtt::answer::{SUBACK_FAILURE, suback, unsuback};
use crate::wire::mqtt::topic::{self, Pattern};
use crate::wire::mqtt::{Filter, Publish, Qos, subscribe};
use std::sync::Arc;
use std::time::Duration;

/// Subscriptions that take longer than this to set up are logged.
const LONG: Duration = Duration::from_millis(100);

/// A subscription that a client asks for.
pub(super) struct Asked {
    subject: Pattern,
    /// The granted QoS, or [`SUBACK_FAILURE`].
    qos: Qos,
    /// Whether it changed the session.
    changed: bool,
}

impl Asked {
    pub(super) fn new(subject: Pattern, qos: Qos) -> Self {
        Self { subject, qos, changed: false }
    }
}

impl Connection {
    /// Handles a SUBSCRIBE.
    pub(super) async fn subscribe(&mut self, body: &[u8]) -> Result<(), Ended> {
        let (identifier, filters) = subscribe::subscribe(body)?;
        let asked = self.subjects(&filters);
        if self.inner.who.traced() {
            let args = describe(&filters, &asked, |qos| format!(" QoS={qos}"), identifier);
            self.trace_in("SUBSCRIBE", &args);
        }
        let valid: Vec<bool> = asked.iter().map(Option::is_some).collect();
        let mut asked: Vec<Asked> = asked.into_iter().flatten().collect();
        let Some(Link { sessions, session }) = self.link.clone() else { return Ok(()) };
        let _reserved = sessions.reserve_own(&session, &self.client)?;
        self.subscribe_to(&mut asked, true).await?;
        if asked.iter().any(|asked| asked.changed) {
            session.save(&sessions.api, &sessions.domain).await?;
        }
        let mut granted = asked.iter().map(|asked| asked.qos);
        let code = |valid: bool| valid.then(|| granted.next()).flatten().unwrap_or(SUBACK_FAILURE);
        let granted: Vec<Qos> = valid.into_iter().map(code).collect();
        self.client.send(&suback(identifier, &granted));
        self.send_retained(&session, &asked);
        Ok(())
    }

    /// Converts topic filters to subjects, or to `None` if they are invalid.
    fn subjects(&self, filters: &[Filter<'_>]) -> Vec<Option<Asked>> {
        let subject = |filter: &Filter<'_>| match topic::to_pattern(filter.topic) {
            Ok(subject) => Some(Asked::new(subject, filter.qos)),
            Err(problem) => {
                let topic = crate::base::text::quote(filter.topic);
                let client = &self.inner.who.client;
                client.log_error(&format!("invalid topic {topic}: {problem}"));
                None
            }
        };
        filters.iter().map(subject).collect()
    }

    /// Creates the subscriptions and marks the failed ones. `is_new` is true for a SUBSCRIBE, which
    /// gets retained messages, and false when a session is restored.
    pub(super) async fn subscribe_to(
        &mut self,
        asked: &mut [Asked],
        is_new: bool,
    ) -> Result<(), Ended> {
        let Some(Link { sessions, session }) = self.link.clone() else { return Ok(()) };
        let client = self.inner.who.client.clone();
        let (clock, options) = (self.inner.who.hub.env.clock().clone(), self.options());
        let mut pace = Pace::new(&clock);
        for one in asked.iter_mut().filter(|one| one.qos == 2 && self.downgrades_qos2) {
            let subject = &*one.subject;
            client.log_warn(&format!(
                "Downgrading subscription QoS2 to QoS1 for {subject:?}, as configured"
            ));
            one.qos = 1;
        }
        if asked.iter().any(|one| one.qos == 2)
            && !self.receive_releases(&session, &sessions.api, &options).await
        {
            asked.iter_mut().filter(|one| one.qos == 2).for_each(|one| one.qos = SUBACK_FAILURE);
        }
        let mut matches = match is_new {
            true => self.retained_matches(&sessions, asked, &mut pace).await?,
            false => Matches::default(),
        };
        let mut has_failed = false;
        for one in asked.iter_mut().filter(|one| one.qos != SUBACK_FAILURE) {
            // A client can write a record whose filters lack their consumers. Each login would make
            // a request for each of them.
            let lacks_consumer =
                one.qos > 0 && !session.lock().consumers.contains_key(&*one.subject);
            if !is_new && has_failed && lacks_consumer {
                one.qos = SUBACK_FAILURE;
                continue;
            }
            let (start, api) = (clock.now(), &sessions.api);
            let mut done = self.has_room_for(&session, &one.subject);
            let mut identifiers = Vec::new();
            for (subject, sid) in all_of(&one.subject) {
                let retained = matches.next_pattern();
                if done {
                    let packets = self
                        .retained_packets(&session, &sid, one.qos, retained, &mut identifiers)
                        .await;
                    done = self.listen(&session, subject, &sid, one.qos, packets)
                        && self.consume(&session, api, &options, subject, &sid, one.qos).await;
                }
            }
            if !done {
                self.withdraw(&session, api, &one.subject, &identifiers).await;
                one.qos = SUBACK_FAILURE;
                has_failed = true;
            } else if is_new {
                one.changed = session.lock().subs.insert(&one.subject, one.qos);
            }
            let took = clock.now().since(start);
            if took > LONG {
                let (subject, took) = (&*one.subject, crate::base::text::go_duration(took));
                client.log_warn(&format!(
                    "Took too long to process subscription for {subject:?}: {took}"
                ));
            }
            pace.keep().await;
        }
        Ok(())
    }

    /// Loads the retained messages for a SUBSCRIBE, unless they would exceed `max_pending`.
    async fn retained_matches(
        &self,
        sessions: &Sessions,
        asked: &[Asked],
        pace: &mut Pace,
    ) -> Result<Matches, Ended> {
        let client = &self.inner.who.client;
        let max = client.ctx().settings.load().options.max_pending;
        let too_much = |TooMuch| {
            let text = format!(
                "retained messages for one SUBSCRIBE exceed max_pending of {max} bytes: subscribe \
                 to fewer topics at once, or raise max_pending"
            );
            Ended(CloseReason::SlowConsumerPendingBytes, Some(text))
        };
        let mut matches = Matches::with_room(usize::try_from(max).unwrap_or(usize::MAX));
        let permissions = client.permissions();
        for one in asked.iter().filter(|one| one.qos != SUBACK_FAILURE) {
            if let Some(reason) = client.endpoint.closing() {
                return Err(Ended(reason, None));
            }
            for (subject, _) in all_of(&one.subject) {
                matches.find(sessions, subject, permissions.as_deref()).map_err(too_much)?;
            }
            pace.keep().await;
        }
        matches.load(sessions, client, pace).await.map_err(too_much)?;
        Ok(matches)
    }

    fn has_room_for(&self, session: &Session, subject: &Pattern) -> bool {
        let has_room = session.lock().subs.has_room_for(subject);
        if !has_room {
            self.inner.who.client.log_error(&format!(
                "Unable to subscribe to {:?}: the session's topic filters would exceed \
                 {MQTT_SESSION_MAX} bytes; unsubscribe from some, or use wildcards",
                &**subject
            ));
        }
        has_room
    }

    /// Takes back what a failed subscription has set up. `identifiers` are those of its retained
    /// messages.
    async fn withdraw(&self, session: &Session, api: &Api, subject: &Pattern, identifiers: &[u16]) {
        let is_stored = {
            let mut state = session.lock();
            identifiers.iter().for_each(|identifier| state.inflight.end_one_retained(*identifier));
            state.subs.contains(subject)
        };
        for (_, sid) in all_of(subject) {
            match is_stored {
                true => self.suspend(session, &sid),
                false => self.end(session, api, &sid).await,
            }
        }
    }

    /// Subscribes to live messages. The `retained` packets are held until [`Self::send_retained`]
    /// or the first live message, whichever comes first.
    fn listen(
        &self,
        session: &Session,
        subject: &str,
        sid: &str,
        qos: Qos,
        retained: Vec<u8>,
    ) -> bool {
        let hides = topic::begins_with_wildcard(subject.as_bytes());
        // Subscribe under the lock, so that no delivery runs before its route exists.
        let mut state = session.lock();
        if !self.inner.who.subscribe_to(&self.inner.state, subject.as_bytes(), sid.as_bytes()) {
            return false;
        }
        let new = || Route { qos, hides, way: Way::Direct, retained: Vec::new() };
        let route = state.routes.entry(sid.as_bytes().into()).or_insert_with(new);
        route.qos = qos;
        match route.retained.is_empty() {
            true => route.retained = retained,
            false => route.retained.extend_from_slice(&retained),
        }
        true
    }

    /// The packets with a subscription's retained messages. Adds to `identifiers` those they take.
    async fn retained_packets(
        &self,
        session: &Session,
        sid: &str,
        qos: Qos,
        messages: Vec<&Loaded>,
        identifiers: &mut Vec<u16>,
    ) -> Vec<u8> {
        let (client, mut packets) = (&self.inner.who.client, Vec::new());
        let (consumer, mut pace) = (retained_for(sid), Pace::new(self.inner.who.hub.env.clock()));
        for retained in messages {
            pace.keep().await;
            let qos = retained.qos.min(qos);
            if qos == 2 && self.refuses_qos2 {
                let pattern = sid.strip_suffix(LEVEL_ABOVE).unwrap_or(sid);
                client.log_warn(&format!(
                    "Rejecting retained message with QoS2 for subscription {pattern:?}, as configured"
                ));
                continue;
            }
            let identifier = match qos {
                0 => None,
                _ => session.lock().inflight.retained(&consumer),
            };
            identifiers.extend(identifier);
            let message = Publish {
                topic: &retained.topic,
                identifier: identifier.unwrap_or(0),
                qos: identifier.map_or(0, |_| qos),
                dup: false,
                retain: true,
                payload: &retained.payload,
            };
            message.write(&mut packets);
            if self.inner.who.traced() {
                client.trace_out("PUBLISH", message.to_string().as_bytes());
            }
        }
        packets
    }

    /// Sends the held retained messages, in the order of the topic filters.
    fn send_retained(&self, session: &Session, asked: &[Asked]) {
        // Send under the lock, so that no live message overtakes them.
        let mut state = session.lock();
        for (_, sid) in asked.iter().flat_map(|asked| all_of(&asked.subject)) {
            let Some(route) = state.routes.get_mut(sid.as_bytes()) else { continue };
            let packets = std::mem::take(&mut route.retained);
            if !packets.is_empty() {
                let endpoint = &self.client.endpoint;
                endpoint.out.send_bytes(endpoint, &packets);
            }
        }
    }

    /// Creates, reuses or deletes a subscription's consumer, as its QoS requires.
    #[allow(clippy::too_many_arguments)]
    async fn consume(
        &self,
        session: &Session,
        api: &Api,
        options: &MqttOptions,
        subject: &str,
        sid: &str,
        qos: Qos,
    ) -> bool {
        let known = session.lock().consumers.get(sid).cloned();
        let config = match (known, qos) {
            (None, 0) => return true,
            (Some(_), 0) => {
                self.end_consumer(session, api, sid).await;
                return true;
            }
            (Some(config), _) => {
                self.revive(api, MESSAGES.0, &config).await;
                config
            }
            (None, _) => {
                let name = format!("{}_{}", session.hash, api.unique());
                let like = consumers::configured(options);
                let config = consumers::of_messages(sid, &name, &api.unique(), &like);
                let pending = session.lock().max_ack_pending();
                let created = self.create(api, MESSAGES.0, &config, pending).await;
                if let Err(problem) = created {
                    self.inner.who.client.log_error(&format!(
                        "Unable to add JetStream consumer for subscription on {subject:?}: err={problem}"
                    ));
                    return false;
                }
                session.lock().consumers.insert(sid.to_owned(), Box::new(config.clone()));
                Box::new(config)
            }
        };
        let name = config.durable_name.as_str().into();
        let way = Way::Consumer { name, pattern: subject.as_bytes().into() };
        let hides = topic::begins_with_wildcard(subject.as_bytes());
        self.receive(
            session,
            &config.deliver_subject,
            Route { qos, hides, way, retained: Vec::new() },
        )
    }

    /// Subscribes to what a consumer delivers.
    fn receive(&self, session: &Session, inbox: &str, route: Route) -> bool {
        let inbox = inbox.as_bytes();
        let mut state = session.lock();
        state.routes.insert(inbox.into(), route);
        let subscribed = self.inner.who.subscribe_to(&self.inner.state, inbox, inbox);
        if !subscribed {
            state.routes.remove(inbox);
        }
        subscribed
    }

    /// Creates a consumer. `pending` is the total `max_ack_pending` of the session's other ones.
    async fn create(
        &self,
        api: &Api,
        stream: &str,
        config: &ConsumerConfig,
        pending: i64,
    ) -> Result<(), String> {
        let pending = pending + config.max_ack_pending;
        if pending > UNCONFIRMED_MAX {
            return Err(format!(
                "max_ack_pending for all consumers would be {pending} which exceeds the limit of \
                 {UNCONFIRMED_MAX}"
            ));
        }
        let (operation, names) = ("CONSUMER.DURABLE.CREATE", [stream, &config.durable_name]);
        let new = NewConsumer { stream_name: stream, config, action: "" };
        let created = api.request::<Nothing>(kind::CREATE_CONSUMER, operation, &names, &new).await;
        created.map(drop).map_err(|e| e.to_string())
    }

    /// Creates a session's consumer again, if a restart or inactivity may have ended it.
    async fn revive(&self, api: &Api, stream: &str, config: &ConsumerConfig) {
        if (config.mem_storage || config.inactive_threshold.0 > 0)
            && let Err(problem) = self.create(api, stream, config, 0).await
        {
            let name = &config.durable_name;
            self.inner
                .who
                .client
                .log_warn(&format!("Unable to restore consumer {name:?}: {problem}"));
        }
    }

    /// Sets up the consumer that delivers PUBRELs, which QoS 2 needs.
    async fn receive_releases(&self, session: &Session, api: &Api, options: &MqttOptions) -> bool {
        let config = consumers::of_releases(&session.hash, &consumers::configured(options));
        let inbox = &config.deliver_subject;
        let (known, pending, subscribed) = {
            let state = session.lock();
            let subscribed = state.routes.contains_key(inbox.as_bytes());
            (state.releases.clone(), state.max_ack_pending(), subscribed)
        };
        if !subscribed {
            let way = Way::Releases(config.durable_name.as_str().into());
            let route = Route { qos: 2, hides: false, way, retained: Vec::new() };
            if !self.receive(session, inbox, route) {
                return false;
            }
        }
        if let Some(config) = known {
            self.revive(api, RELEASES.0, &config).await;
            return true;
        }
        match self.create(api, RELEASES.0, &config, pending).await {
            Ok(()) => {
                session.lock().releases = Some(Box::new(config));
                true
            }
            Err(problem) => {
                let id = &session.id;
                self.inner.who.client.log_error(&format!(
                    "Unable to add JetStream consumer for PUBREL for client {id:?}: err={problem}"
                ));
                false
            }
        }
    }

    /// Handles an UNSUBSCRIBE.
    pub(super) async fn unsubscribe(&mut self, body: &[u8]) -> Result<(), Ended> {
        let (identifier, filters) = subscribe::unsubscribe(body)?;
        let ended = self.subjects(&filters);
        if self.inner.who.traced() {
            let args = describe(&filters, &ended, |_| String::new(), identifier);
            self.trace_in("UNSUBSCRIBE", &args);
        }
        let Some(Link { sessions, session }) = self.link.clone() else { return Ok(()) };
        let _reserved = sessions.reserve_own(&session, &self.client)?;
        let (mut changed, mut pace) = (false, Pace::new(self.inner.who.hub.env.clock()));
        for Asked { subject, .. } in ended.iter().flatten() {
            for (_, sid) in all_of(subject) {
                self.end(&session, &sessions.api, &sid).await;
            }
            changed |= session.lock().subs.remove(subject);
            pace.keep().await;
        }
        if changed {
            session.save(&sessions.api, &sessions.domain).await?;
        }
        self.client.send(&unsuback(identifier));
        Ok(())
    }

    /// Stops the deliveries of a subscription. Its consumer and messages stay with the session.
    fn suspend(&self, session: &Session, sid: &str) {
        let inbox = session.lock().consumers.get(sid).map(|config| config.deliver_subject.clone());
        for sid in inbox.as_deref().into_iter().chain([sid]) {
            self.inner.who.unsubscribe_from(sid.as_bytes());
            session.lock().routes.remove(sid.as_bytes());
        }
    }

    /// Stops the QoS 1 and 2 deliveries of subscriptions that new permissions have removed.
    pub(super) fn suspend_forbidden(&self) {
        let Some(Link { session, .. }) = &self.link else { return };
        let sids: Vec<String> = match session.lock() {
            state if state.is_held_by(&self.client) => state.consumers.keys().cloned().collect(),
            _ => return,
        };
        let (endpoint, seed) = (&self.client.endpoint, self.inner.who.hub.seed);
        for sid in sids.iter().filter(|sid| endpoint.sub(seed, sid.as_bytes()).is_none()) {
            self.suspend(session, sid);
        }
    }

    /// Ends a subscription and its consumer.
    async fn end(&self, session: &Session, api: &Api, sid: &str) {
        session.lock().routes.remove(sid.as_bytes());
        self.inner.who.unsubscribe_from(sid.as_bytes());
        self.end_consumer(session, api, sid).await;
    }

    async fn end_consumer(&self, session: &Session, api: &Api, sid: &str) {
        let config = {
            let mut state = session.lock();
            let Some(config) = state.consumers.remove(sid) else { return };
            state.inflight.end(&retained_for(sid));
            state.inflight.end(&config.durable_name);
            state.routes.remove(config.deliver_subject.as_bytes());
            config
        };
        self.inner.who.unsubscribe_from(config.deliver_subject.as_bytes());
        // Await the deletion, so that a shutdown right after the UNSUBACK leaks no consumer. The
        // client is unsubscribed even if the deletion fails.
        let _ = delete_consumer(api, MESSAGES.0, &config.durable_name).await;
    }
}

/// Subject and id of each subscription that a filter needs. The ids are upstream's.
fn all_of(subject: &str) -> Vec<(&str, String)> {
    let mut all = vec![(subject, subject.to_owned())];
    if let Some(above) = topic::level_above(subject.as_bytes()) {
        let above = &subject[..above.len()];
        all.push((above, format!("{above}{LEVEL_ABOVE}")));
    }
    all
}

/// The pseudo consumer name under which a subscription's retained messages are tracked in flight.
fn retained_for(sid: &str) -> Arc<str> {
    format!("$MQTT_rmsgs/{sid}").into()
}

/// Filters as trace lines show them.
fn describe(
    filters: &[Filter<'_>],
    asked: &[Option<Asked>],
    more: impl Fn(Qos) -> String,
    identifier: u16,
) -> String {
    let one = |(filter, asked): (&Filter<'_>, &Option<Asked>)| {
        let (subject, qos) =
            asked.as_ref().map_or(("", SUBACK_FAILURE), |one| (&*one.subject, one.qos));
        format!("{} ({subject}){}", String::from_utf8_lossy(filter.topic), more(qos))
    };
    let all: Vec<String> = filters.iter().zip(asked).map(one).collect();
    format!("[{}] pi={identifier}", all.join(", "))
}
