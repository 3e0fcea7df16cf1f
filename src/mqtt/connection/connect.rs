//! Handles an MQTT client's CONNECT.

use super::Connection;
use super::ended::Ended;
use super::pings::Pings;
use crate::auth::claims::{User, decode};
use crate::base::Mono;
use crate::base::limits::{MQTT_ALIASES_MAX, MQTT_RECEIVE_MAX};
use crate::broker::CloseReason;
use crate::config::mqtt::MqttOptions;
use crate::conn::input::poll_once;
use crate::mqtt::api::kind;
use crate::mqtt::delivery::receiver::Link;
use crate::mqtt::delivery::requests::Requests;
use crate::mqtt::names::SESSIONS;
use crate::mqtt::session::table::{Reserved, Sessions};
use crate::mqtt::session::{Live, NEVER, Session, Unusable};
use crate::mqtt::{max_ack_pending, wall_ms, will};
use crate::wire::connect::{Connect as Options, is_signed_token};
use crate::wire::mqtt::answer::{code, connack, connack5};
use crate::wire::mqtt::packet::LENGTH_MAX;
use crate::wire::mqtt::{Connect, Property, Reason, Refused, Version};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// After this long, a client may have given up its CONNECT.
const SLOW_CONNECT: Duration = Duration::from_millis(500);

/// How often a new connection reads a record that another server is working on, and the pause before
/// each repetition.
const ATTEMPTS: (usize, Duration) = (40, Duration::from_millis(25));
/// The pauses, in milliseconds, in which another server may finish a will. They grow, since the
/// record is read after each, and may be large.
const WILL_PAUSES_MS: [u64; 11] = [10, 15, 25, 50, 100, 200, 400, 700, 1000, 1000, 1500];

/// What the server grants, if that is not what the client asked for.
#[derive(Default)]
struct Granted {
    has_assigned_id: bool,
    keep_alive_s: Option<u16>,
    session_expiry_s: Option<u32>,
}

impl Granted {
    /// Changes a CONNECT to what the server grants.
    fn apply(
        connect: &mut Connect,
        options: &MqttOptions,
        new_id: impl FnOnce() -> String,
    ) -> Self {
        let mut granted = Self { has_assigned_id: connect.client_id.is_empty(), ..Self::default() };
        if granted.has_assigned_id {
            connect.client_id = new_id();
        }
        if connect.version == Version::V3 {
            connect.session_expiry_s = if connect.clean { 0 } else { NEVER };
            return granted;
        }
        let max = options.max_keep_alive_s;
        if max > 0 && !(1..=max).contains(&connect.keep_alive_s) {
            (connect.keep_alive_s, granted.keep_alive_s) = (max, Some(max));
        }
        let expiry_s = capped_expiry(connect.session_expiry_s, options);
        if expiry_s != connect.session_expiry_s {
            (connect.session_expiry_s, granted.session_expiry_s) = (expiry_s, Some(expiry_s));
        }
        granted
    }
}

/// The session expiry that a client of MQTT 5 gets.
pub(super) fn capped_expiry(seconds: u32, options: &MqttOptions) -> u32 {
    if options.max_session_expiry_s == 0 {
        seconds
    } else {
        seconds.min(options.max_session_expiry_s)
    }
}

fn unable(problem: impl std::fmt::Display) -> Ended {
    Ended::because(Reason::UNAVAILABLE, format!("unable to connect: {problem}"))
}

impl Connection {
    /// Handles a CONNECT: authenticates the client and gives it its session.
    pub(super) async fn connect(&mut self, body: &[u8]) -> Result<(), Ended> {
        let client = self.inner.who.client.clone();
        let (ctx, mut connect) = (client.ctx(), self.read_connect(body)?);
        let options = ctx.settings.load().options.clone();
        let granted = Granted::apply(&mut connect, &options.mqtt, || ctx.hub.rng().letters(22));
        client.name_mqtt(&connect.client_id, self.version);
        self.trace_in("CONNECT", || describe(&connect));
        let reads_jwts = ctx.operator.is_some() || self.inner.admits_strangers();
        let own = || Arc::new(credentials(&connect, reads_jwts));
        let is_anonymous = connect.user.is_none() && connect.password.is_none();
        let login = if is_anonymous { self.mqtt.anonymous.get_or_init(own).clone() } else { own() };
        // Logins of all accounts share their threads, so this must not wait for one's allowance.
        self.inner.identify_by(login).await?;
        if let Some(will) = connect.will.as_ref().filter(|_| self.version == Version::V5) {
            self.check_payload(will.size(), 0)?;
        }
        if let Some(throttle) = self.inner.who.client.throttle().filter(|_| connect.will.is_some())
            && throttle.is_empty(self.inner.who.hub.env.clock().now())
        {
            drop(Box::pin(self.inner.pause(&throttle)).await);
        }
        self.allowance().admit(pin!(self.enter(connect, &granted, &options.mqtt))).await
    }

    /// Gives a client that has logged in its session, and answers its CONNECT.
    async fn enter(
        &mut self,
        mut connect: Connect,
        granted: &Granted,
        options: &MqttOptions,
    ) -> Result<(), Ended> {
        let client = self.inner.who.client.clone();
        let ctx = client.ctx();
        let began = ctx.hub.env.clock().now();
        let account = client.account();
        let sessions = self.mqtt.of(&account).sessions(ctx, &account).await.map_err(unable)?;
        if self.version == Version::V5 {
            sessions.listen_for_replies();
        }
        let reserved = sessions.reserve(&connect.client_id).await?;
        let (session, present) = self.claim(&sessions, &reserved, &connect, began).await?;
        self.stored_will = session.lock().will.as_ref().map(|will| will.seq);
        let link = Link { sessions, session };
        self.client.set_max_inflight(max_ack_pending(options));
        self.client.enter(link.clone());
        (self.link, self.will) = (Some(link.clone()), connect.will.take().map(Box::new));
        self.pings = Pings::new(connect.keep_alive_s, began);
        if connect.keep_alive_s > 0 {
            client.expect_every(Duration::from_millis(u64::from(connect.keep_alive_s) * 1500));
        }
        self.accept(&connect, granted, &link.session, present)?;
        client.log_debug("Client connected");
        if present {
            Box::pin(self.resume(&link)).await?;
        }
        Ok(())
    }

    fn read_connect(&mut self, body: &[u8]) -> Result<Connect, Ended> {
        match Connect::read(body, self.refuses_qos2) {
            Ok(connect) => {
                self.version = connect.version;
                (self.is_3_1, self.is_bridge) = (connect.is_3_1, connect.is_bridge);
                self.client.meet(&connect);
                Ok(connect)
            }
            Err(Refused { version, code, client_id, packet_max, problem }) => {
                self.version = version;
                self.client.meet(&Connect { version, packet_max, ..Connect::default() });
                self.inner.who.client.name_mqtt(&client_id, version);
                if let (Version::V3, Some(code)) = (version, code) {
                    self.client.send(&connack(code, false));
                }
                Err(problem.into())
            }
        }
    }

    /// Gives the client its session. Also returns CONNACK's "session present" flag.
    async fn claim(
        &mut self,
        sessions: &Sessions,
        reserved: &Reserved,
        connect: &Connect,
        began: Mono,
    ) -> Result<(Arc<Session>, bool), Ended> {
        let (mut attempts, mut waits) = (1..ATTEMPTS.0, WILL_PAUSES_MS.into_iter());
        let (clock, repeats) = (sessions.api.hub.env.clock(), sessions.api.repeats(kind::STORE));
        loop {
            let session = self.find(sessions, &connect.client_id).await?;
            // The will must come before all that this connection publishes.
            if sessions.is_will_published_elsewhere(&session)
                && let Some(pause) = waits.next()
            {
                clock.sleep(Duration::from_millis(pause)).await;
                continue;
            }
            if self.has_given_up(began).await {
                return Err(CloseReason::ClientClosed.into());
            }
            if let Some(label) = sessions.replace_holder(&session).await {
                let id = &session.id;
                self.inner.who.client.log_warn(&format!(
                    "Replacing old client {label:?} since both have the same client ID {id:?}"
                ));
            }
            reserved.begin_claim();
            let (present, will_is_due) = {
                let (state, now_ms) = (session.lock(), wall_ms(&sessions.api.hub));
                let present = !connect.clean && state.is_present(now_ms);
                let has_passed = state.will_due_ms().is_some_and(|at| at <= now_ms);
                let is_begun = state.will.as_ref().is_some_and(|will| will.published);
                (present, !present || has_passed || is_begun || state.will_delay_s() == Some(0))
            };
            let taken = match Box::pin(will::end_stored(sessions, &session, will_is_due)).await {
                // The server that the client comes from has been faster, or a stream has changed its leader.
                Err(problem)
                    if problem.is_conflict() && attempts.next().is_some()
                        || repeats.follow(&problem).await =>
                {
                    sessions.remove(&session);
                    continue;
                }
                Err(problem) => Err(unable(problem)),
                Ok(()) => self.take(sessions, &session, connect, (present, began)).await,
            };
            taken.inspect_err(|_| sessions.abandon(&session))?;
            // Save even if nothing changed, so that other servers see the takeover.
            let Err(unsaved) = session.save(sessions).await else {
                {
                    let mut state = session.lock();
                    state.connection = state.record;
                }
                reserved.end_claim(&session);
                return Ok((session, present));
            };
            let will = session.lock().will.take();
            will.iter().for_each(|will| sessions.api.delete_only(SESSIONS.0, will.seq));
            // The server that the client comes from may just have noted that it has left, or
            // another one may be adopting the session.
            if !unsaved.cause.is_conflict() || attempts.next().is_none() {
                sessions.abandon(&session);
                return Err(unable(unsaved));
            }
            sessions.remove(&session);
            clock.sleep(ATTEMPTS.1).await;
        }
    }

    /// Whether the client has closed the connection after nothing but its CONNECT. It may be on another
    /// server by now, and must neither lose its session there nor have this will published.
    async fn has_given_up(&mut self, began: Mono) -> bool {
        if self.inner.who.hub.env.clock().now().since(began) < SLOW_CONNECT
            || !self.input.is_empty()
        {
            return false;
        }
        let mut buffer = vec![0; 16 << 10];
        match poll_once(|cx| self.client.endpoint.out.poll_read(cx, &mut buffer)).await {
            None => false,
            Some(Ok(0) | Err(_)) => true,
            Some(Ok(len)) => {
                buffer.truncate(len);
                (self.input, self.at, self.resume) = (buffer, 0, true);
                false
            }
        }
    }

    /// The session of a client id, or a new one.
    async fn find(&self, sessions: &Sessions, id: &str) -> Result<Arc<Session>, Ended> {
        let account = &sessions.api.account.name;
        let about =
            |problem: &str| unable(format!("{problem} for account {account:?}, session {id:?}"));
        match sessions.find(id).await {
            Ok(found) => Ok(found.unwrap_or_else(|| Arc::new(Session::new(id)))),
            Err(Unusable::Record(problem)) => Err(about(&problem)),
            Err(Unusable::Collision) => {
                if self.version == Version::V3 {
                    self.client.send(&connack(code::CLIENT_ID, false));
                }
                let ended = about("stored session does not match client ID");
                Err(Ended { reason: Some(Reason::BAD_CLIENT_ID), ..ended })
            }
        }
    }

    /// Attaches the client to the session, which begins anew unless it is `present`.
    async fn take(
        &mut self,
        sessions: &Sessions,
        session: &Arc<Session>,
        connect: &Connect,
        (present, began): (bool, Mono),
    ) -> Result<(), Ended> {
        if !present && session.lock().record > 0 {
            session.clear(sessions, true).await.map_err(unable)?;
        }
        if self.has_given_up(began).await {
            return Err(CloseReason::ClientClosed.into());
        }
        let will = match &connect.will {
            Some(will) => self
                .store_will(sessions, session, will, connect.session_expiry_s)
                .await
                .map_err(unable)?,
            None => None,
        };
        {
            let mut state = session.lock();
            (state.is_v5, state.expiry_s) = (self.version == Version::V5, connect.session_expiry_s);
            (state.left_ms, state.is_unsaved, state.will) = (None, false, will);
            (state.holder, state.connection) = (Arc::downgrade(&self.client), u64::MAX);
            state.outbox.rewind();
            if present {
                state.outbox.pause_for_recall();
            }
            let requests = Requests::starting_at(sessions.api.hub.rng().below(1 << 48));
            state.live = Live { requests, ..Live::default() };
        }
        sessions.add(session);
        Ok(())
    }

    /// Sends the CONNACK.
    fn accept(
        &self,
        connect: &Connect,
        granted: &Granted,
        session: &Session,
        present: bool,
    ) -> Result<(), Ended> {
        if self.version == Version::V3 {
            // MQTT 3.1 has no such flag.
            self.client.send(&connack(code::ACCEPTED, present && !self.is_3_1));
            return Ok(());
        }
        let inbox = format!("_INBOX/{}", session.hash);
        let properties = [
            Some(Property::ReceiveMaximum(MQTT_RECEIVE_MAX)),
            Some(Property::TopicAliasMaximum(MQTT_ALIASES_MAX)),
            self.max_payload()
                .map(|max| Property::MaximumPacketSize(max.clamp(1, LENGTH_MAX) as u32)),
            self.refuses_qos2.then_some(Property::MaximumQos(1)),
            granted.has_assigned_id.then_some(Property::AssignedClientId(&connect.client_id)),
            granted.keep_alive_s.map(Property::ServerKeepAlive),
            granted.session_expiry_s.map(Property::SessionExpiry),
            connect.wants_response_info.then_some(Property::ResponseInfo(&inbox)),
        ];
        let packet = connack5(
            Reason::SUCCESS,
            present,
            &properties.into_iter().flatten().collect::<Vec<_>>(),
        );
        if packet.len() > self.client.peer().packet_max {
            // No other packet may come first, so the client is told nothing.
            let text = format!(
                "the client's maximum packet size is below the CONNACK's {} bytes",
                packet.len()
            );
            return Err(Ended { text: Some(text), ..CloseReason::ClientClosed.into() });
        }
        self.client.send(&packet);
        Ok(())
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
        // Other services take a token as the user's name, so people try that here.
        let is_secret =
            is_signed_token(user.as_bytes()) || connect.password.as_deref() == Some(user);
        let user = if is_secret { "****" } else { user };
        text.push_str(&format!(" username={user}"));
    }
    if connect.password.is_some() {
        text.push_str(" password=****");
    }
    text
}
