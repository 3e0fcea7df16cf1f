//! Handles an MQTT client's CONNECT and the cleanup after its disconnect.

use super::connection::{Connection, Ended, Link};
use super::max_ack_pending;
use super::session::{Session, Unusable};
use super::sessions::Sessions;
use super::subscribe::Asked;
use crate::auth::claims::{User, decode};
use crate::broker::CloseReason;
use crate::conn::context::Phase;
use crate::wire::connect::Connect as Options;
use crate::wire::mqtt::answer::{code, connack};
use crate::wire::mqtt::{Connect, Refused};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

impl Connection {
    /// Handles a CONNECT: authenticates the client and gives it its session.
    pub(super) async fn connect(&mut self, body: &[u8]) -> Result<(), Ended> {
        let client = self.inner.who.client.clone();
        let mut connect = Connect::read(body, self.refuses_qos2).map_err(|refused| {
            let Refused { code, client_id, problem } = refused;
            client.name_mqtt(&client_id);
            if let Some(code) = code {
                self.client.send(&connack(code, false));
            }
            Ended::from(problem)
        })?;
        if connect.client_id.is_empty() {
            connect.client_id = client.ctx().hub.rng().letters(22);
        }
        client.name_mqtt(&connect.client_id);
        self.trace_in("CONNECT", &describe(&connect));
        let reads_jwts = client.ctx().operator.is_some() || self.inner.admits_strangers();
        let identified = self.inner.identify_by(credentials(&connect, reads_jwts)).await;
        identified.map_err(|reason| Ended(reason, None))?;
        let account = client.account();
        let unable = |problem: String| Ended::from(format!("unable to connect: {problem}"));
        let opened = client.ctx().mqtt.sessions(client.ctx(), &account).await;
        let sessions = opened.map_err(unable)?;
        let reserved = sessions.reserve(&connect.client_id).await;
        let _reserved = reserved.map_err(|(reason, problem)| {
            Ended(reason, problem.map(|problem| format!("unable to connect: {problem}")))
        })?;
        let about = |problem: String| {
            unable(format!(
                "{problem} for account {:?}, session {:?}",
                account.name, connect.client_id
            ))
        };
        let found = match sessions.find(&connect.client_id).await {
            Ok(found) => found,
            Err(Unusable::Record(problem)) => return Err(about(problem)),
            Err(Unusable::Collision) => {
                self.client.send(&connack(code::CLIENT_ID, false));
                return Err(about("stored session does not match client ID".to_owned()));
            }
        };
        let (session, present) = self.take(&sessions, found, &connect).await.map_err(unable)?;
        let max = max_ack_pending(&client.ctx().settings.load().options.mqtt);
        self.client.max_inflight.store(max, Ordering::Relaxed);
        self.client.enter(&session, &account);
        self.link = Some(Link { sessions, session: session.clone() });
        self.will = connect.will.take();
        if connect.keep_alive_s > 0 {
            client.expect_every(Duration::from_millis(u64::from(connect.keep_alive_s) * 1500));
        }
        self.client.send(&connack(code::ACCEPTED, present));
        client.log_debug("Client connected");
        let mut subs: Vec<Asked> = {
            let state = session.lock();
            state.subs.iter().map(|(subject, qos)| Asked::new(subject.clone(), *qos)).collect()
        };
        self.subscribe_to(&mut subs, false).await
    }

    /// Attaches the client to its session, disconnecting any previous holder. Also returns
    /// CONNACK's "session present" flag.
    async fn take(
        &self,
        sessions: &Arc<Sessions>,
        found: Option<Arc<Session>>,
        connect: &Connect,
    ) -> Result<(Arc<Session>, bool), String> {
        let (id, mut present) = (&connect.client_id, false);
        let session = found.unwrap_or_else(|| Arc::new(Session::new(id)));
        let (had_record, was_clean) = {
            let state = session.lock();
            (state.record > 0, state.clean)
        };
        if had_record {
            present = !connect.clean && !was_clean;
            if !present && let Err(problem) = session.clear(&sessions.api, true).await {
                sessions.remove(&session);
                return Err(problem);
            }
        }
        let before = {
            let mut state = session.lock();
            state.clean = connect.clean;
            state.inflight.end_retained();
            state.routes = Default::default();
            std::mem::replace(&mut state.holder, Arc::downgrade(&self.client)).upgrade()
        };
        if let Some(before) = before {
            sessions.replaced(id);
            let label = before.endpoint.label();
            self.inner.who.client.log_warn(&format!(
                "Replacing old client {label:?} since both have the same client ID {id:?}"
            ));
            before.endpoint.close(CloseReason::DuplicateClientId);
        }
        sessions.add(&session);
        // Save even if nothing changed, so that other servers see the takeover.
        if let Err(problem) = session.save(&sessions.api, &sessions.domain).await {
            sessions.remove(&session);
            return Err(problem);
        }
        Ok((session, present))
    }

    /// Releases the session after a disconnect, and publishes the will.
    pub(super) async fn leave(&mut self) {
        let Some(Link { sessions, session }) = self.link.clone() else { return };
        // If another client took the session over, skip both the cleanup and the will.
        let Ok(_reserved) = sessions.reserve_own(&session, &self.client) else { return };
        sessions.api.forget(&self.client);
        let clean = {
            let mut state = session.lock();
            state.holder = Weak::new();
            state.inflight.end_retained();
            state.routes = Default::default();
            state.clean
        };
        sessions.left(&session.id);
        if self.inner.who.ctx().phase() == Phase::ShuttingDown {
            // JetStream may have stopped already. The session is cleaned up when its client
            // returns.
            return;
        }
        // Before anything is awaited, since no reload reaches the connection any more.
        if let Some(will) = self.will.take()
            && let Err(Ended(_, Some(problem))) = self.publish_will(&will)
        {
            self.inner.who.client.log_error(&problem);
        }
        if clean {
            sessions.remove(&session);
            if let Err(problem) = session.clear(&sessions.api, false).await {
                self.inner.who.client.log_error(&problem);
            }
        }
    }
}

/// The credentials in a CONNECT. The password may also be a token or, if the server `reads_jwts`,
/// a JWT.
fn credentials(connect: &Connect, reads_jwts: bool) -> Options {
    let password = connect.password.clone().unwrap_or_default();
    let is_jwt = reads_jwts && decode::<User>(&password).is_ok();
    let jwt = if is_jwt { password.clone() } else { Default::default() };
    Options {
        user: connect.user.clone().unwrap_or_default(),
        auth_token: password.clone(),
        pass: password,
        jwt,
        verbose: false,
        pedantic: false,
        headers: true,
        ..Options::default()
    }
}

fn describe(connect: &Connect) -> String {
    let mut text = format!("clientID={}", connect.client_id);
    if connect.keep_alive_s > 0 {
        let longest = Duration::from_secs(u64::from(connect.keep_alive_s) * 3 / 2);
        text.push_str(&format!(" keepAlive={}", crate::base::text::go_duration(longest)));
    }
    if let Some(will) = &connect.will {
        let (topic, qos, retain) = (String::from_utf8_lossy(&will.topic), will.qos, will.retain);
        text.push_str(&format!(" will=(topic={topic} QoS={qos} retain={retain})"));
    }
    if connect.clean {
        text.push_str(" clean");
    }
    if let Some(user) = &connect.user {
        text.push_str(&format!(" username={user}"));
    }
    if connect.password.is_some() {
        text.push_str(" password=****");
    }
    text
}
