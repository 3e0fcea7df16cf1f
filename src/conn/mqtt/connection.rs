//! Reads and processes what an MQTT client sends.
//!
//! PUBLISH packets and acks are handled inline, one batch per read. Packets that need a response
//! from JetStream are handled one at a time, outside of the thread's batch.

use super::Pace;
use super::api::Stored;
use super::names::{RELEASE, release};
use super::publish::Cause;
use super::receiver::Receiver;
use super::session::Session;
use super::sessions::Sessions;
use crate::auth::users::ConnectionType;
use crate::base::Mono;
use crate::base::limits::{BATCHES_PER_TURN, INPUT_PER_FLUSH, MQTT_CONNECT_MAX, TURN_TIME};
use crate::base::net::Stream;
use crate::broker::endpoint::flag;
use crate::broker::{Batch, CloseReason, Endpoint, Posts, Workspace, service};
use crate::conn::client::handshake::{self, Opened, Stay};
use crate::conn::client::{Client, Identified};
use crate::conn::context::Context;
use crate::conn::input::until_closed;
use crate::conn::websocket::{self, Upgraded};
use crate::wire::mqtt::answer::{self, PINGRESP};
use crate::wire::mqtt::{Malformed, Publish, Split, Will, identifier, kind, split, topic};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

/// Upper bound on the bytes of a PUBLISH besides its payload: the longest topic plus framing.
const HEAD_MAX: usize = 65_535 + 16;

/// The reader looks at the clock after this many packets, or when it has delivered.
const PACKETS_PER_LOOK: usize = 1024;

/// An MQTT connection.
pub(super) struct Connection {
    /// Its identity and limits.
    pub(super) inner: Identified,
    /// Its output.
    pub(super) client: Arc<Receiver>,
    /// `None` before CONNECT.
    pub(super) link: Option<Link>,
    pub(super) will: Option<Will>,
    /// `reject_qos2_publish`
    pub(super) refuses_qos2: bool,
    /// `downgrade_qos2_subscribe`
    pub(super) downgrades_qos2: bool,
    /// Messages for JetStream, published after the current batch.
    pub(super) posts: Posts,
    /// Bytes that are not processed yet, from `at` on.
    input: Vec<u8>,
    /// Above 0 only with `resume`.
    at: usize,
    /// Whether `input` may hold complete packets.
    resume: bool,
    /// Length of the packet at the front of `input`; 0 if unknown.
    need: usize,
}

/// The session of a connection.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) sessions: Arc<Sessions>,
    pub(super) session: Arc<Session>,
}

/// Why a connection ends, with a line for the log.
pub(super) struct Ended(pub(super) CloseReason, pub(super) Option<String>);

impl From<Malformed> for Ended {
    fn from(problem: Malformed) -> Self {
        problem.to_string().into()
    }
}

impl From<String> for Ended {
    fn from(text: String) -> Self {
        Self(CloseReason::ProtocolViolation, Some(text))
    }
}

/// Why a turn ended.
enum Turn {
    /// Other tasks should run.
    Yield,
    /// A packet came that is handled outside of the batch.
    Packet(u8, Vec<u8>),
    /// The reader must wait until the client's messages are stored.
    Settle,
    /// The settings changed.
    Reloaded,
    /// The claims of the client's account changed.
    Review,
    /// The publisher should wait for a subscriber that is far behind.
    Stall(Arc<Endpoint>),
    /// The connection ends.
    End(Ended),
}

/// Serves an MQTT connection until it ends.
pub async fn serve(ctx: Arc<Context>, stream: Stream, peer: Option<SocketAddr>) {
    let receiver = Receiver::new(ctx.registry.next_cid(), stream, &ctx.hub);
    let client = Client::new(ctx, receiver.endpoint.clone(), peer, ConnectionType::Mqtt);
    run(client, receiver).await;
}

/// Serves a connection over WebSocket until it ends, from after its HTTP request on.
pub async fn serve_upgraded(
    ctx: Arc<Context>,
    stream: Stream,
    peer: Option<SocketAddr>,
    upgraded: Upgraded,
) {
    let receiver = Receiver::new(ctx.registry.next_cid(), stream, &ctx.hub);
    let endpoint = &receiver.endpoint;
    endpoint.out.set_websocket(endpoint, upgraded.session, upgraded.tls);
    let client = Client::new(ctx, endpoint.clone(), peer, ConnectionType::MqttWs);
    client.set_forwarded_for(upgraded.forwarded_for);
    run(client, receiver).await;
}

async fn run(client: Arc<Client>, receiver: Arc<Receiver>) {
    let ctx = client.ctx().clone();
    let mut stay = Stay::new(&client);
    client.apply_settings();
    client.set_trace();
    client.log_debug("Client connection created");
    let settings = ctx.settings.load_full();
    let opening = Box::pin(handshake::open_mqtt(&client, &settings));
    let following = match until_closed(&client.endpoint, opening).await {
        Ok(Opened { input, nonce }) => {
            let opened = Opened { input: Vec::new(), nonce };
            let inner = Identified::new(client.clone(), opened, &settings);
            let options = &settings.options.mqtt;
            let mut connection = Box::new(Connection {
                inner,
                client: receiver,
                link: None,
                will: None,
                refuses_qos2: options.reject_qos2_pub,
                downgrades_qos2: options.downgrade_qos2_sub,
                posts: Posts::default(),
                resume: !input.is_empty(),
                input,
                at: 0,
                need: 0,
            });
            drop(settings);
            connection.run().await;
            Box::pin(connection.leave()).await;
            Some(connection.inner.into_following())
        }
        Err(reason) => {
            client.close(reason);
            None
        }
    };
    let reason = stay.end(CloseReason::ClientClosed);
    drop(following);
    websocket::say_why(&client.endpoint.out, reason);
    Box::pin(client.endpoint.out.finish(!reason.skips_flush())).await;
}

impl Connection {
    /// Reads until the connection ends.
    async fn run(&mut self) {
        let mut pace = Pace::new(self.inner.who.hub.env.clock());
        loop {
            let turn = std::future::poll_fn(|cx| self.poll_turn(cx)).await;
            let done = match turn {
                Turn::Yield => {
                    tokio::task::yield_now().await;
                    Ok(())
                }
                Turn::Packet(kind, body) => Box::pin(self.packet(kind, &body)).await,
                Turn::Settle => Box::pin(self.settle()).await,
                Turn::Reloaded => {
                    Box::pin(self.inner.take_over_settings()).await;
                    self.follow_identity();
                    Ok(())
                }
                Turn::Review => {
                    self.inner.review();
                    self.follow_identity();
                    Ok(())
                }
                Turn::Stall(target) => {
                    Box::pin(self.inner.who.wait_for(&target)).await;
                    Ok(())
                }
                Turn::End(ended) => Err(ended),
            };
            if let Err(Ended(reason, text)) = done {
                if let Some(text) = text {
                    self.inner.who.client.log_error(&text);
                }
                self.client.endpoint.close(reason);
                return;
            }
            pace.keep().await;
        }
    }

    /// Follows what a new check of the client's credentials has decided.
    fn follow_identity(&mut self) {
        let account = self.inner.who.client.account();
        // The session and its streams are in the account that the client connected to.
        if self.link.as_ref().is_some_and(|link| link.sessions.api.account.id != account.id) {
            self.client.endpoint.close(CloseReason::ClientClosed);
        }
        match self.client.endpoint.closing() {
            None => self.suspend_forbidden(),
            // The connection still has the permissions that its user may have lost.
            Some(_) => (self.will, self.resume) = (None, false),
        }
    }

    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<Turn> {
        self.client.endpoint.set_reader(cx.waker());
        if self.inner.is_outdated() {
            return Poll::Ready(Turn::Reloaded);
        }
        if self.client.endpoint.flags() & flag::REVIEW != 0 {
            return Poll::Ready(Turn::Review);
        }
        std::task::ready!(self.inner.who.account.long_steps.poll_admit(cx));
        let hub = self.inner.who.hub.clone();
        let clock = hub.env.clock();
        let end = clock.now().after(TURN_TIME);
        for _ in 0..BATCHES_PER_TURN {
            // A client may close right after its DISCONNECT. Packets that were read still count.
            let ends = |reason: &_| !self.resume || *reason != CloseReason::WriteError;
            if let Some(reason) = self.client.endpoint.closing().filter(ends) {
                return Poll::Ready(Turn::End(Ended(reason, None)));
            }
            if !self.resume && !self.client.is_settled() {
                return Poll::Ready(Turn::Settle);
            }
            let turn =
                ready!(Workspace::with(&hub, |scratch, batch| self.poll_batch(cx, scratch, batch)));
            self.send_posts();
            match turn {
                None if clock.now() < end => {}
                None => break,
                Some(turn) => return Poll::Ready(turn),
            }
        }
        Poll::Ready(Turn::Yield)
    }

    /// Publishes what the last batch left for JetStream.
    pub(super) fn send_posts(&mut self) {
        if let Some(link) = self.link.as_ref().filter(|_| !self.posts.is_empty()) {
            let (api, posts) = (&link.sessions.api, std::mem::take(&mut self.posts));
            service::publish(&api.hub, &api.endpoint, |all| all.append(posts));
        }
    }

    /// Reads once and processes the input. Returns a value if the turn ends.
    fn poll_batch(
        &mut self,
        cx: &mut TaskContext<'_>,
        scratch: &mut [u8],
        batch: &mut Batch,
    ) -> Poll<Option<Turn>> {
        if self.client.endpoint.is_ahead() {
            return Poll::Pending;
        }
        let kept = self.input.len();
        if std::mem::take(&mut self.resume) {
            return Poll::Ready(self.process_kept(batch));
        }
        // A long packet is collected in `input`.
        let is_long = self.need > scratch.len() || kept >= scratch.len();
        let from = if is_long { 0 } else { kept };
        let endpoint = &self.client.endpoint;
        let n = match ready!(endpoint.out.poll_read(cx, &mut scratch[from..])) {
            Ok(0) => return Poll::Ready(Some(Turn::End(Ended(CloseReason::ClientClosed, None)))),
            Ok(n) => n,
            Err(e) => {
                let reason = crate::conn::client::read_error(&e);
                return Poll::Ready(Some(Turn::End(Ended(reason, None))));
            }
        };
        endpoint.out.flush_tls(endpoint);
        self.inner.who.client.heard();
        if is_long || kept + n < self.need {
            self.input.extend_from_slice(&scratch[from..from + n]);
            let is_whole = self.input.len() >= self.need;
            return Poll::Ready(if is_whole { self.process_kept(batch) } else { None });
        }
        scratch[..kept].copy_from_slice(&std::mem::take(&mut self.input));
        let (used, turn) = self.process(&scratch[..kept + n], batch);
        self.input.extend_from_slice(&scratch[used..kept + n]);
        Poll::Ready(turn)
    }

    /// Processes the packets in `input`. What follows a packet that ends the turn is not moved,
    /// since a read may consist of such packets.
    fn process_kept(&mut self, batch: &mut Batch) -> Option<Turn> {
        let (input, at) = (std::mem::take(&mut self.input), std::mem::take(&mut self.at));
        let (used, turn) = self.process(&input[at..], batch);
        match self.resume {
            true => (self.input, self.at) = (input, at + used),
            false => self.input.extend_from_slice(&input[at + used..]),
        }
        turn
    }

    /// Processes the packets in `data` and delivers their messages. Also returns the bytes used.
    fn process(&mut self, data: &[u8], batch: &mut Batch) -> (usize, Option<Turn>) {
        let now = self.inner.who.hub.env.clock().now();
        let (mut used, mut messages) = (0, Vec::new());
        let done = self.packets(data, &mut used, batch, &mut messages, now);
        batch.flush(&self.inner.who.publisher(now), &messages);
        let behind = batch.take_behind().map(Turn::Stall);
        let turn = done.unwrap_or_else(|ended| Some(Turn::End(ended)));
        self.resume = turn.is_some() && used < data.len();
        match turn {
            None | Some(Turn::Yield) => (used, behind.or(turn)),
            turn => (used, turn),
        }
    }

    /// Processes packets up to the end of `data`, or until one must be handled outside of the
    /// batch. The batch's messages are in `messages`.
    fn packets(
        &mut self,
        data: &[u8],
        used: &mut usize,
        batch: &mut Batch,
        messages: &mut Vec<u8>,
        now: Mono,
    ) -> Result<Option<Turn>, Ended> {
        self.need = 0;
        let mut until_look = PACKETS_PER_LOOK;
        while let Some(first) = data.get(*used) {
            if until_look == 0 {
                if self.inner.who.hub.env.clock().now() >= now.after(TURN_TIME) {
                    return Ok(Some(Turn::Yield));
                }
                until_look = PACKETS_PER_LOOK;
            }
            until_look -= 1;
            let rest = &data[*used..];
            if self.link.is_none() && first & 0xf0 != kind::CONNECT {
                let websocket = rest.starts_with(b"GET ");
                let other = Malformed::NotConnect(first & 0xf0);
                return Err(if websocket { Malformed::Websocket } else { other }.into());
            }
            let (kind, flags, body, len) = match split(rest)? {
                Split::Packet { kind, flags, body, len } => (kind, flags, body, len),
                Split::Incomplete { need, .. } => {
                    self.check_size(need)?;
                    self.need = need;
                    return Ok(None);
                }
            };
            self.check_size(len)?;
            *used += len;
            match kind {
                kind::PUBLISH => {
                    self.published(batch, messages, now, flags, body)?;
                    if batch.is_full() || messages.len() >= INPUT_PER_FLUSH {
                        batch.flush(&self.inner.who.publisher(now), messages);
                        messages.clear();
                        until_look = 0;
                    }
                }
                kind::PUBACK | kind::PUBREC | kind::PUBCOMP => {
                    self.confirmed(kind, identifier(body)?)
                }
                kind => return Ok(Some(Turn::Packet(kind, body.to_vec()))),
            }
        }
        Ok(None)
    }

    /// Rejects an oversized packet by its declared length, before buffering it.
    fn check_size(&self, len: usize) -> Result<(), Ended> {
        if self.link.is_none() && len > MQTT_CONNECT_MAX {
            let max = self.inner.state.limits.max_payload.unwrap_or(usize::MAX);
            return Err(too_large(len, max.min(MQTT_CONNECT_MAX)));
        }
        let Some(max) = self.inner.state.limits.max_payload else { return Ok(()) };
        let room = if self.link.is_none() { 0 } else { HEAD_MAX };
        if len > max.saturating_add(room) { Err(too_large(len, max)) } else { Ok(()) }
    }

    /// Handles a PUBLISH.
    fn published(
        &mut self,
        batch: &mut Batch,
        messages: &mut Vec<u8>,
        now: Mono,
        flags: u8,
        body: &[u8],
    ) -> Result<(), Ended> {
        let message = Publish::read(flags, body, self.refuses_qos2)?;
        if self.inner.who.traced() {
            let client = &self.inner.who.client;
            client.trace_in("PUBLISH", message.to_string().as_bytes());
            client.trace_payload("<<-", &[message.payload, b"\r\n"].concat(), 0);
        }
        let subject = topic::to_subject(message.topic)?;
        self.inner.who.client.active(now);
        if message.qos == 2 {
            return self.keep_unreleased(&message, &subject, now);
        }
        self.publish(batch, messages, now, &message, &subject, Cause::Packet)
    }

    /// Handles a PUBACK, PUBREC or PUBCOMP.
    fn confirmed(&mut self, kind: u8, identifier: u16) {
        if self.inner.who.traced() {
            self.trace_in(answer::name(kind), &format!("pi={identifier}"));
        }
        let Some(Link { sessions, session }) = &self.link else { return };
        let api = &sessions.api;
        let ack = {
            let mut state = session.lock();
            if !state.is_held_by(&self.client) {
                return;
            }
            if kind == kind::PUBCOMP {
                state.inflight.completed(identifier)
            } else if kind == kind::PUBREC && !state.inflight.awaits(identifier) {
                // Nothing depends on this PUBREL, so it is not stored.
                drop(state);
                return self.client.send(&answer::about(kind::PUBREL, identifier));
            } else {
                if kind == kind::PUBREC
                    && let Some(consumer) = state.releases.as_ref().map(|c| c.durable_name.as_str())
                {
                    let consumer = consumer.into();
                    state.inflight.release(&consumer, identifier, None);
                }
                state.inflight.received(identifier)
            }
        };
        if kind != kind::PUBREC {
            return api.acknowledge(&mut self.posts, &ack);
        }
        // Ack the message to its consumer only once its PUBREL is stored.
        let subject = format!("{RELEASE}{}", session.hash);
        let then = super::api::Then::Acknowledge(ack);
        let stored = Stored { client: self.client.clone(), then };
        api.store(&mut self.posts, subject.as_bytes(), &release(identifier), b"", stored);
    }

    /// Handles a packet that may need answers from JetStream.
    async fn packet(&mut self, kind: u8, body: &[u8]) -> Result<(), Ended> {
        // Earlier messages must be stored before this packet is answered.
        self.settle().await?;
        match kind {
            kind::CONNECT if self.link.is_some() => Err(Malformed::SecondConnect.into()),
            kind::CONNECT => self.connect(body).await,
            kind::PUBREL => self.released(identifier(body)?).await,
            kind::SUBSCRIBE => self.subscribe(body).await,
            kind::UNSUBSCRIBE => self.unsubscribe(body).await,
            kind::PINGREQ => {
                self.trace_in("PINGREQ", "");
                self.client.send(&PINGRESP);
                Ok(())
            }
            kind::DISCONNECT => {
                self.trace_in("DISCONNECT", "");
                self.will = None;
                Err(Ended(CloseReason::ClientClosed, None))
            }
            other => Err(Malformed::Kind(other >> 4).into()),
        }
    }

    /// Waits until the client's messages are stored.
    pub(super) async fn settle(&mut self) -> Result<(), Ended> {
        match &self.link {
            Some(link) if !self.client.is_settled() => {
                link.sessions.api.settle(&self.client).await.map_err(|e| e.to_string().into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn trace_in(&self, verb: &str, args: &str) {
        if self.inner.who.traced() {
            self.inner.who.client.trace_in(verb, args.as_bytes());
        }
    }

    /// The options of the `mqtt {}` block.
    pub(super) fn options(&self) -> crate::config::mqtt::MqttOptions {
        self.inner.who.ctx().settings.load().options.mqtt.clone()
    }

    /// The largest payload that the client may publish, with headers.
    pub(super) fn max_payload(&self) -> Option<usize> {
        self.inner.state.limits.max_payload
    }
}

/// The error for a message or packet over `max_payload`.
pub(super) fn too_large(size: usize, max: usize) -> Ended {
    let text = format!("maximum payload exceeded: {size} vs {max}");
    Ended(CloseReason::MaxPayloadExceeded, Some(text))
}
