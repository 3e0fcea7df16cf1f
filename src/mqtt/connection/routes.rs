//! Sets up and takes down the NATS subscriptions and consumers behind an MQTT subscription.
//!
//! A topic filter with QoS 0 is one subscription. With QoS 1 or 2 it also has a consumer, and a
//! second subscription for the consumer's deliveries. `a/#` also matches `a`, so it becomes two
//! such filters, `a.>` and `a`.

use super::Connection;
use crate::base::Mono;
use crate::base::limits::MQTT_CONSUMERS_MAX;
use crate::broker::Posts;
use crate::broker::sub::listed_queue;
use crate::model::ConsumerConfig;
use crate::model::api::errors;
use crate::mqtt::api::{Api, RequestError, kind};
use crate::mqtt::consumers::Durable;
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::delivery::{Route, Way};
use crate::mqtt::names::{DELIVER, MESSAGES, RELEASES};
use crate::mqtt::session::subs::{Filter, Terms};
use crate::mqtt::{consumers, shared};
use crate::wire::mqtt::{Reason, Version};
use serde::Deserialize;

/// What a consumer has left to do.
#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
struct Left {
    num_pending: u64,
    num_ack_pending: u64,
}

impl Connection {
    /// Subscribes to live messages. If the subscription lacks its consumer, publishers wait for that
    /// until `holds_until`, or until [`Self::stop_holding`].
    pub(super) fn listen(
        &self,
        link: &Link,
        filter: &Filter,
        terms: Terms,
        holds_until: Mono,
    ) -> Result<(), Reason> {
        let group = filter.group();
        for (subject, sid) in filter.parts() {
            let has_consumer = link.session.lock().consumers.contains_key(&sid);
            let route = Route {
                terms,
                pattern: subject.as_bytes().into(),
                way: if group.is_some() { Way::Group } else { Way::Direct },
                keeps_consumer: has_consumer && terms.qos == 0,
                holds_until: if has_consumer { Mono(0) } else { holds_until },
            };
            self.add_route(link, subject, group.as_deref(), &sid, route)?;
        }
        Ok(())
    }

    /// Holds no further publishers for this subscription.
    pub(super) fn stop_holding(&self, link: &Link, filter: &Filter) {
        for (_, sid) in filter.parts() {
            self.change_route(link, &sid, |route| route.holds_until = Mono(0));
        }
    }

    fn change_route(&self, link: &Link, sid: &str, change: impl FnOnce(&mut Route)) {
        let mut state = link.session.lock();
        if state.is_held_by(&self.client)
            && let Some(route) = state.live.routes.get_mut(sid.as_bytes())
        {
            change(route);
        }
    }

    fn add_route(
        &self,
        link: &Link,
        subject: &str,
        group: Option<&str>,
        sid: &str,
        route: Route,
    ) -> Result<(), Reason> {
        let (who, subject, group) = (&self.inner.who, subject.as_bytes(), group.map(str::as_bytes));
        {
            // Subscribe under the lock, so that no delivery runs before its route exists.
            let mut state = link.session.lock();
            if state.is_held_by(&self.client)
                && who.subscribe_to(
                    &self.inner.state,
                    subject,
                    group.unwrap_or_default(),
                    sid.as_bytes(),
                )
            {
                state.live.routes.insert(sid.as_bytes().into(), route);
                return Ok(());
            }
        }
        let group = group.map(|group| listed_queue(group, sid.as_bytes()));
        let is_denied =
            who.client.permissions().is_some_and(|user| !user.can_subscribe(subject, group));
        Err(if is_denied { Reason::NOT_AUTHORIZED } else { Reason::QUOTA })
    }

    fn remove_route(&self, link: &Link, sid: &str) {
        self.inner.who.unsubscribe_from(sid.as_bytes());
        let mut state = link.session.lock();
        if state.is_held_by(&self.client)
            && let Some(Route { way: Way::Consumer(name), .. }) =
                state.live.routes.remove(sid.as_bytes())
        {
            state.outbox.unfollow(&name);
        }
    }

    /// Subscribes to what a consumer delivers for `pattern`.
    fn receive(
        &self,
        link: &Link,
        inbox: &str,
        pattern: &str,
        terms: Terms,
        way: Way,
    ) -> Result<(), Reason> {
        let pattern = pattern.as_bytes().into();
        let route = Route { terms, pattern, way, keeps_consumer: false, holds_until: Mono(0) };
        self.add_route(link, inbox, None, inbox, route)
    }

    /// What the options say about new consumers.
    fn configured(&self) -> ConsumerConfig {
        consumers::configured(&self.inner.who.ctx().settings.load().options.mqtt)
    }

    /// Logs the problem. The reason is [`Reason::UNSPECIFIED`] if another try may succeed.
    fn lacks_consumer(&self, purpose: &str, problem: &RequestError) -> Reason {
        self.inner
            .who
            .client
            .log_error(&format!("Unable to add JetStream consumer for {purpose}: err={problem}"));
        if matches!(problem, RequestError::Refused(_)) && !problem.is_temporary() {
            Reason::QUOTA
        } else {
            Reason::UNSPECIFIED
        }
    }

    /// Creates or reuses the consumer of a subscription with QoS 1 or 2.
    pub(super) async fn consume(
        &self,
        link: &Link,
        subject: &str,
        sid: &str,
        terms: Terms,
    ) -> Result<(), Reason> {
        let (api, session) = (&link.sessions.api, &link.session);
        let (known, count) = {
            let state = session.lock();
            (state.consumers.get(sid).cloned(), state.consumers.len())
        };
        let config = match known {
            Some(config) => {
                self.revive(api, MESSAGES.0, &config).await;
                config
            }
            None if count >= MQTT_CONSUMERS_MAX => {
                self.inner.who.client.log_error(&format!(
                    "Unable to subscribe to {subject:?}: the session has {MQTT_CONSUMERS_MAX} consumers; use QoS 0, or wildcards"
                ));
                return Err(Reason::QUOTA);
            }
            None => {
                let name = format!("{}_{}", session.hash, api.unique());
                let mut like = self.configured();
                like.mem_storage |= session.is_volatile(&link.sessions);
                let config = Box::new(consumers::of_messages(sid, &name, &api.unique(), &like));
                let created = consumers::create(api, MESSAGES.0, &config.full()).await;
                created.map_err(|e| {
                    if e.is_lost() {
                        consumers::discard(&link.sessions, config.durable_name.clone());
                    }
                    self.lacks_consumer(&format!("subscription on {subject:?}"), &e)
                })?;
                session.lock().consumers.insert(sid.to_owned(), config.clone());
                config
            }
        };
        let way = Way::Consumer(config.durable_name.clone());
        self.receive(link, &config.deliver_subject, subject, terms, way)
    }

    /// Deletes the consumer of a subscription that has QoS 0 now, unless it still has messages. It
    /// then goes on with QoS 0, until a later SUBSCRIBE or connection finds it empty.
    pub(super) async fn retire_consumer(
        &self,
        link: &Link,
        subject: &str,
        sid: &str,
        terms: Terms,
    ) -> Result<(), Reason> {
        let Some(config) = link.session.lock().consumers.get(sid).cloned() else { return Ok(()) };
        let (api, name) = (&link.sessions.api, &*config.durable_name);
        self.change_route(link, &config.deliver_subject, |route| route.terms = terms);
        if self.version == Version::V3 {
            // As on upstream, the client need not ack what it has got.
            self.client.deliver_now(|delivery| {
                let writer = &mut delivery.writer;
                delivery.outbox.presume_acked(|source| source.is_of(sid, name), writer);
            });
        }
        let names = [MESSAGES.0, name];
        let left = api.request::<Left>(kind::CONSUMER_INFO, "CONSUMER.INFO", &names, &()).await;
        let is_empty =
            left.map_or_else(|e| e.is(&errors::CONSUMER_NOT_FOUND), |left| left == Left::default());
        if !is_empty {
            return self.consume(link, subject, sid, terms).await;
        }
        link.session.lock().consumers.remove(sid);
        // The route stays to the end, for messages that have come since the question.
        delete_consumer(link, &config).await;
        self.remove_route(link, &config.deliver_subject);
        self.change_route(link, sid, |route| route.keeps_consumer = false);
        Ok(())
    }

    /// Creates a session's consumer again, if a restart or inactivity may have ended it.
    async fn revive(&self, api: &Api, stream: &str, config: &Durable) {
        if config.mem_storage || config.inactive_threshold.0 > 0 {
            self.restore_consumer(api, stream, config).await;
        }
    }

    /// Creates a session's consumer unless it exists.
    pub(super) async fn restore_consumer(&self, api: &Api, stream: &str, config: &Durable) {
        if let Err(problem) = consumers::create(api, stream, &config.full()).await {
            let name = &config.durable_name;
            self.inner
                .who
                .client
                .log_warn(&format!("Unable to restore consumer {name:?}: {problem}"));
        }
    }

    /// Sets up the consumer that delivers PUBRELs, which QoS 2 needs.
    pub(super) async fn receive_releases(&self, link: &Link) -> Result<(), Reason> {
        let (api, session) = (&link.sessions.api, &link.session);
        let config = consumers::of_releases(&session.hash, &self.configured());
        let way = Way::Releases(config.durable_name.clone());
        self.receive(link, &config.deliver_subject, "", Terms::default(), way)?;
        let known = session.lock().releases.clone();
        if let Some(config) = known {
            self.revive(api, RELEASES.0, &config).await;
            return Ok(());
        }
        let created = consumers::create(api, RELEASES.0, &config.full()).await;
        created
            .map_err(|e| self.lacks_consumer(&format!("PUBREL for client {:?}", session.id), &e))?;
        session.lock().releases = Some(Box::new(config));
        Ok(())
    }

    /// Makes the client pull from the consumer of a shared subscription.
    pub(super) async fn join(
        &self,
        link: &Link,
        filter: &Filter,
        group: &str,
        terms: Terms,
    ) -> Result<(), Reason> {
        let Link { sessions, session } = link;
        let config = consumers::of_share(group, filter, &self.configured());
        if session.lock().subs.contains(filter) {
            shared::rejoin(sessions, &config, &session.hash);
        } else {
            let joined = shared::join(sessions, &config, &session.hash).await;
            joined.map_err(|e| {
                self.lacks_consumer(&format!("shared subscription on {:?}", &*filter.pattern), &e)
            })?;
        }
        let known = session.lock().live.pulls.inbox(group).map(str::to_owned);
        let inbox = known.clone().unwrap_or_else(|| format!("{DELIVER}{}", sessions.api.unique()));
        self.receive(link, &inbox, &filter.pattern, terms, Way::Shared(group.into()))?;
        if known.is_none() {
            let share = filter.share.clone().unwrap_or_default();
            self.client.deliver_now(|delivery| delivery.pulls.start(config, share, inbox));
            sessions.tend_after(session, shared::CHECK_INTERVAL);
        }
        Ok(())
    }

    /// Stops the deliveries of a subscription. Its consumers and their messages stay with the
    /// session if it `keeps` it.
    pub(super) async fn take_down(&self, link: &Link, filter: &Filter, keeps: bool) {
        self.suspend(link, filter);
        match filter.group() {
            _ if keeps => {}
            Some(group) => shared::leave(&link.sessions, &group, &link.session.hash).await,
            None => {
                for (_, sid) in filter.parts() {
                    self.end_consumer(link, &sid).await;
                }
            }
        }
    }

    /// Stops the deliveries of a subscription, also those that wait.
    fn suspend(&self, link: &Link, filter: &Filter) {
        for (_, sid) in filter.parts() {
            let consumer = link.session.lock().consumers.get(&sid).cloned();
            self.remove_route(link, &sid);
            consumer.iter().for_each(|config| self.remove_route(link, &config.deliver_subject));
            self.forget(link, &sid, consumer.as_ref().map_or("", |config| &config.durable_name));
        }
        let Some(group) = filter.group() else { return };
        let Some(Some(inbox)) = self.client.deliver_now(|delivery| delivery.pulls.stop(&group))
        else {
            return;
        };
        self.remove_route(link, &inbox);
        let (api, mut posts) = (&link.sessions.api, Posts::default());
        for ack in link.session.lock().outbox.give_back(|consumer| consumer == group, false) {
            api.reject(&mut posts, &ack);
        }
        api.send(posts);
    }

    /// Forgets the messages of the subscription `sid` and of its `consumer`.
    fn forget(&self, link: &Link, sid: &str, consumer: &str) {
        // In MQTT 5, the client counts what it has not acked against its receive maximum.
        link.session
            .lock()
            .outbox
            .end(|source| source.is_of(sid, consumer), self.version == Version::V5);
    }

    /// Stops the deliveries of subscriptions that new permissions have removed.
    pub(super) fn suspend_forbidden(&self) {
        let Some(link) = self.link.as_ref().filter(|link| link.session.is_held_by(&self.client))
        else {
            return;
        };
        let filters: Vec<Filter> =
            link.session.lock().subs.iter().map(|(filter, _)| filter.clone()).collect();
        let (endpoint, seed) = (&self.client.endpoint, self.inner.who.hub.seed);
        for filter in &filters {
            if filter.parts().iter().any(|(_, sid)| endpoint.sub(seed, sid.as_bytes()).is_none()) {
                self.suspend(link, filter);
            }
        }
    }

    /// Deletes the consumer of a subscription, if it has one.
    async fn end_consumer(&self, link: &Link, sid: &str) {
        let Some(config) = link.session.lock().consumers.remove(sid) else { return };
        self.remove_route(link, &config.deliver_subject);
        self.forget(link, sid, &config.durable_name);
        // Await the deletion, so that a shutdown right after the UNSUBACK leaks no consumer. The
        // client is unsubscribed even if the deletion fails.
        delete_consumer(link, &config).await;
    }
}

/// Deletes a consumer that the session has given up; later if JetStream is unavailable.
async fn delete_consumer(link: &Link, config: &Durable) {
    let deleted = consumers::delete(&link.sessions.api, MESSAGES.0, &config.durable_name).await;
    if deleted.is_err_and(|problem| problem.is_temporary()) {
        consumers::discard(&link.sessions, config.durable_name.clone());
    }
}
