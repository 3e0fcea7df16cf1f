//! Reads and processes what an MQTT client sends.
//!
//! PUBLISH packets, acks and most PUBRELs are handled inline, one batch per read. Packets that need a response
//! from JetStream are handled one at a time, outside of the thread's batch. What goes on after an
//! `await` runs under the account's [`Allowance`] again, or its long steps could take all threads.
//!
//! ```text
//! connect.rs      CONNECT
//! recall.rs       what a returning client has not acked, and lost deliveries
//! publish.rs      PUBLISH
//! unconfirmed.rs  messages that the user's own stream stores, until its ack
//! unreleased.rs   messages with QoS 2, until their PUBREL
//! releases.rs     the same, from then on
//! subscribe.rs    SUBSCRIBE and UNSUBSCRIBE
//! routes.rs       the NATS subscriptions and consumers behind them
//! matches.rs      the retained messages that a SUBSCRIBE gets
//! pings.rs        PINGREQ
//! leave.rs        DISCONNECT, and the end of a connection
//! ended.rs        why it ends
//! ```

mod connect;
pub(super) mod ended;
mod leave;
mod matches;
mod pings;
pub(super) mod publish;
mod recall;
mod releases;
mod routes;
mod subscribe;
mod unconfirmed;
mod unreleased;

use super::delivery::receiver::{Link, Receiver};
use super::leader_changes::Unanswered;
use super::{Mqtt, Pace};
use crate::auth::users::ConnectionType;
use crate::base::lazy_box::LazyBox;
use crate::base::limits::{
    BATCHES_PER_TURN, INPUT_PER_FLUSH, MQTT_CONNECT_MAX, READ_WINDOW_THROTTLED, TURN_TIME,
};
use crate::base::long_step::Allowance;
use crate::base::net::Stream;
use crate::base::small_map::SmallMap;
use crate::base::tasks;
use crate::broker::endpoint::flag;
use crate::broker::publish_pause::ActivePauses;
use crate::broker::{Batch, CloseReason, Endpoint, Posts, Workspace};
use crate::conn::client::handshake::{self, Opened, Stay};
use crate::conn::client::{Client, Identified};
use crate::conn::context::Context;
use crate::conn::input::{poll_once, until_closed};
use crate::conn::websocket::{self, Upgraded};
use crate::wire::mqtt::{
    Ack, Malformed, Publish, Reason, Split, Version, Will, kind, split, split_3_1,
};
use ended::{Ended, too_large};
use pings::Pings;
use publish::Outlet;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use unconfirmed::Unconfirmed;
use unreleased::{Step, Unreleased};

/// Upper bound on the bytes of a PUBLISH besides its payload: the longest topic plus framing.
const HEAD_MAX: usize = 65_535 + 16;

/// The reader looks at the clock after this many packets, or when it has delivered.
const PACKETS_PER_LOOK: usize = 1024;

/// How often a connection that is closed for its output or by a takeover reads what has arrived. That
/// empties a socket's buffer, and bounds what a client that goes on sending can add.
const LAST_READS: u8 = 64;

/// An MQTT connection.
pub(super) struct Connection {
    mqtt: Arc<Mqtt>,
    /// Its identity and limits.
    pub(super) inner: Identified,
    /// Its output.
    pub(super) client: Arc<Receiver>,
    /// `None` before CONNECT.
    pub(super) link: Option<Link>,
    version: Version,
    /// See [`crate::wire::mqtt::Connect`].
    is_3_1: bool,
    is_bridge: bool,
    will: Option<Box<Will>>,
    /// The sequence of the will's stored copy.
    pub(super) stored_will: Option<u64>,
    /// The topics of the client's aliases.
    aliases: SmallMap<u16, Arc<[u8]>>,
    /// `None` until the client uses QoS 2.
    unreleased: Option<Box<Unreleased>>,
    /// `None` unless a stream of the user has yet to answer.
    unconfirmed: Option<Box<Unconfirmed>>,
    /// The answer to a message that is refused, or not stored. It waits for those to earlier messages.
    refusal: Option<Ack>,
    /// Whether a subscription may have the option "no local".
    has_no_local: bool,
    /// `reject_qos2_publish`
    pub(super) refuses_qos2: bool,
    /// `downgrade_qos2_subscribe`
    pub(super) downgrades_qos2: bool,
    /// Messages for JetStream, published after the current batch.
    pub(super) posts: LazyBox<Posts>,
    /// Copies of those that were published, unless the streams are in this process.
    unanswered: Option<Box<Unanswered>>,
    /// Bytes that are not processed yet, from `at` on.
    input: Vec<u8>,
    /// Above 0 only with `resume`.
    at: usize,
    /// Whether `input` may hold complete packets.
    resume: bool,
    /// Length of the packet at the front of `input`; 0 if unknown.
    need: usize,
    pings: Pings,
    /// What is left of [`LAST_READS`].
    last_reads: u8,
}

/// Why a turn ended.
enum TurnEnd {
    /// Other tasks should run.
    Yield,
    /// A packet came that is handled outside of the batch.
    Packet(u8, Vec<u8>),
    /// The reader must wait until the client's messages are stored.
    Settle,
    /// The next message must wait until the server knows the user's streams, or that of this subject.
    Streams(Option<Vec<u8>>),
    /// The next packet of an exchange with QoS 2 must wait for this.
    Unreleased(Step),
    /// A consumer has lost deliveries.
    Recall,
    /// The settings changed.
    Reloaded,
    /// The claims of the client's account changed.
    Review,
    /// The publisher should wait for a subscriber that is far behind.
    Stall(Arc<Endpoint>),
    /// A rate limit does not let the next message pass.
    Pause,
    /// The subject of the next message is held.
    PublishPause(ActivePauses),
    /// The connection ends.
    End(Ended),
}

/// Whether a connection that is closed for this reason may still publish what it has sent.
fn spares_input(reason: CloseReason) -> bool {
    use CloseReason::{DuplicateClientId, SlowConsumerPendingBytes, SlowConsumerWriteDeadline};
    matches!(reason, DuplicateClientId | SlowConsumerPendingBytes | SlowConsumerWriteDeadline)
}

/// Serves an MQTT connection until it ends.
pub fn serve(
    mqtt: Arc<Mqtt>,
    ctx: Arc<Context>,
    stream: Stream,
    peer: Option<SocketAddr>,
) -> impl Future<Output = ()> {
    // Not async, so that the task keeps no room for the arguments.
    let receiver = Receiver::new(ctx.registry.next_cid(), stream, &ctx.hub);
    let client = Client::new(ctx, receiver.endpoint.clone(), peer, ConnectionType::Mqtt);
    run(mqtt, client, receiver)
}

/// Serves a connection over WebSocket until it ends, from after its HTTP request on.
pub async fn serve_upgraded(
    mqtt: Arc<Mqtt>,
    ctx: Arc<Context>,
    stream: Stream,
    peer: Option<SocketAddr>,
    upgraded: Upgraded,
) {
    let receiver = Receiver::new(ctx.registry.next_cid(), stream, &ctx.hub);
    let endpoint = &receiver.endpoint;
    upgraded.session.carry_mqtt();
    endpoint.out.set_websocket(endpoint, upgraded.session, upgraded.tls);
    let client = Client::new(ctx, endpoint.clone(), peer, ConnectionType::MqttWs);
    client.set_forwarded_for(upgraded.forwarded_for);
    run(mqtt, client, receiver).await;
}

async fn run(mqtt: Arc<Mqtt>, client: Arc<Client>, receiver: Arc<Receiver>) {
    let mut stay = Stay::new(&client);
    // Boxed, so that the task keeps no room for the handshake.
    let opened = Box::pin(Connection::open(mqtt, &client, receiver)).await;
    let following = match opened {
        Ok(mut connection) => {
            let ended = connection.run().await;
            Box::pin(connection.leave(&ended)).await;
            Box::pin(connection.linger(&ended)).await;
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
    /// Completes the handshake of the transport.
    async fn open(
        mqtt: Arc<Mqtt>,
        client: &Arc<Client>,
        receiver: Arc<Receiver>,
    ) -> Result<Box<Self>, CloseReason> {
        client.endpoint.set_flag(flag::READS_TO_END, true);
        client.apply_settings();
        client.set_trace();
        client.log_debug("Client connection created");
        let settings = client.ctx().settings.load_full();
        let opening = Box::pin(handshake::open_mqtt(client, &settings));
        let Opened { input, nonce } = until_closed(&client.endpoint, opening).await?;
        let inner = Identified::new(client.clone(), Opened { input: Vec::new(), nonce }, &settings);
        let options = &settings.options.mqtt;
        Ok(Box::new(Self {
            mqtt,
            inner,
            client: receiver,
            link: None,
            version: Version::V3,
            is_3_1: false,
            is_bridge: false,
            will: None,
            stored_will: None,
            aliases: SmallMap::default(),
            unreleased: None,
            unconfirmed: None,
            refusal: None,
            has_no_local: false,
            pings: Pings::default(),
            last_reads: LAST_READS,
            refuses_qos2: options.reject_qos2_pub,
            downgrades_qos2: options.downgrade_qos2_sub,
            posts: LazyBox::default(),
            unanswered: None,
            resume: !input.is_empty(),
            input,
            at: 0,
            need: 0,
        }))
    }

    /// Reads until the connection ends.
    async fn run(&mut self) -> Ended {
        let mut pace = Pace::new(self.inner.who.hub.env.clock());
        loop {
            // One variable: a second `TurnEnd` across the await would enlarge every idle connection.
            let mut turn = std::future::poll_fn(|cx| self.poll_turn(cx)).await;
            if matches!(turn, TurnEnd::Pause) {
                turn = Box::pin(self.turn_after_pause()).await;
            }
            let done = match turn {
                TurnEnd::Yield | TurnEnd::Pause => {
                    tasks::yield_now().await;
                    Ok(())
                }
                TurnEnd::Packet(kind, body) => Box::pin(self.packet(kind, &body)).await,
                TurnEnd::Settle
                | TurnEnd::Streams(_)
                | TurnEnd::Unreleased(_)
                | TurnEnd::Recall => Box::pin(self.wait(turn)).await,
                TurnEnd::Reloaded => {
                    Box::pin(self.inner.take_over_settings()).await;
                    self.follow_identity()
                }
                TurnEnd::Review => {
                    self.inner.review();
                    self.follow_identity()
                }
                TurnEnd::Stall(target) => {
                    Box::pin(self.inner.wait_for(&target)).await;
                    Ok(())
                }
                TurnEnd::PublishPause(pauses) => {
                    Box::pin(pauses.wait(&self.inner.who.hub)).await;
                    Ok(())
                }
                TurnEnd::End(ended) => Err(ended),
            };
            if let Err(ended) = done {
                if let Some(text) = &ended.text {
                    self.inner.who.client.log_error(text);
                }
                self.client.endpoint.close(ended.close);
                return ended;
            }
            pace.keep().await;
        }
    }

    /// Pauses, and takes a turn while the readers that share a limit with this one wait.
    async fn turn_after_pause(&mut self) -> TurnEnd {
        // The answers to earlier messages must not wait for the pause.
        if let Err(ended) = self.wait(TurnEnd::Settle).await {
            return TurnEnd::End(ended);
        }
        let Some(throttle) = self.inner.who.client.throttle() else { return TurnEnd::Yield };
        self.answer_late_pings().await;
        let _place = self.inner.pause(&throttle).await;
        if let Some(reason) = self.client.endpoint.closing() {
            return TurnEnd::End(reason.into());
        }
        poll_once(|cx| self.poll_turn(cx)).await.unwrap_or(TurnEnd::Yield)
    }

    /// Follows what a new check of the client's credentials has decided.
    fn follow_identity(&mut self) -> Result<(), Ended> {
        let account = self.inner.who.client.account();
        // The session and its streams are in the account that the client connected to.
        let has_moved =
            self.link.as_ref().is_some_and(|link| link.sessions.api.account.id != account.id);
        let moved = has_moved.then_some(CloseReason::ClientClosed);
        let Some(close) = self.client.endpoint.closing().or(moved) else {
            self.suspend_forbidden();
            return Ok(());
        };
        // The connection still has the permissions that its user may have lost.
        self.will = None;
        let reason = (close == CloseReason::ClientClosed).then_some(Reason::ADMINISTRATIVE);
        Err(Ended { reason, ..close.into() })
    }

    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd> {
        self.client.endpoint.set_reader(cx.waker());
        if self.inner.is_outdated() {
            return Poll::Ready(TurnEnd::Reloaded);
        }
        if self.client.endpoint.flags() & flag::REVIEW != 0 {
            return Poll::Ready(TurnEnd::Review);
        }
        std::task::ready!(self.inner.who.account.long_steps.poll_admit(cx));
        let hub = self.inner.who.hub.clone();
        let clock = hub.env.clock();
        let end = clock.now().after(TURN_TIME);
        for _ in 0..BATCHES_PER_TURN {
            // What has arrived counts, such as a DISCONNECT before the client's next connection.
            let closing = self.client.endpoint.closing();
            let drains = closing.is_some_and(spares_input)
                && (self.resume || self.last_reads > 0)
                && !self.client.is_overtaken();
            if let Some(reason) = closing.filter(|_| !drains) {
                return Poll::Ready(TurnEnd::End(reason.into()));
            }
            // Held messages must not pile up: an alias makes a long subject of a few bytes.
            if (!self.resume || self.is_held()) && !drains && !self.is_settled() {
                return Poll::Ready(TurnEnd::Settle);
            }
            if closing.is_none() && self.client.take_gap() {
                return Poll::Ready(TurnEnd::Recall);
            }
            self.last_reads -= u8::from(drains && !self.resume);
            self.unanswered.take_if(|_| drains || self.client.is_settled());
            self.note_kept();
            let turn =
                match Workspace::with(&hub, |scratch, batch| self.poll_batch(cx, scratch, batch)) {
                    Poll::Pending if drains => {
                        self.last_reads = 0;
                        None
                    }
                    turn => ready!(turn),
                };
            if drains || !self.is_held() {
                self.send_posts();
            }
            match turn {
                None if clock.now() < end => {}
                None => break,
                Some(turn) => return Poll::Ready(turn),
            }
        }
        Poll::Ready(TurnEnd::Yield)
    }

    /// Whether what is left for JetStream must wait, in [`Self::settle`]: for a new subscription or leader,
    /// or for the user's stream. Only its id keeps a released message from being stored twice, and only within the
    /// duplicate window. So its release must end right after it.
    fn is_held(&self) -> bool {
        let has_hold = |link: &Link| {
            link.sessions.subscribe_barrier.has(self.client.endpoint.id)
                || self.awaits_leader(link)
                || self.unconfirmed.as_ref().is_some_and(|all| all.has_release())
        };
        !self.posts.is_empty() && self.link.as_ref().is_some_and(has_hold)
    }

    fn awaits_leader(&self, Link { sessions, .. }: &Link) -> bool {
        let (api, subjects) = (&sessions.api, self.posts.iter().map(|post| post.to));
        !sessions.is_standalone && api.leader_changes.holds(&api.account, subjects)
    }

    /// Publishes what the last batch left for JetStream.
    pub(super) fn send_posts(&mut self) {
        if let Some(link) = self.link.as_ref().filter(|_| !self.posts.is_empty()) {
            if self.client.is_overtaken() {
                return drop(self.posts.take());
            }
            if !link.sessions.is_standalone && !self.client.is_settled() {
                self.unanswered.get_or_insert_default().add(&link.sessions.api, &self.posts);
            }
            link.sessions.api.send(self.posts.take());
        }
    }

    /// Reads once and processes the input. Returns a value if the turn ends.
    fn poll_batch(
        &mut self,
        cx: &mut TaskContext<'_>,
        scratch: &mut [u8],
        batch: &mut Batch,
    ) -> Poll<Option<TurnEnd>> {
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
        let end = match self.inner.who.client.is_throttled() {
            true => scratch.len().min(from + READ_WINDOW_THROTTLED),
            false => scratch.len(),
        };
        let n = match ready!(endpoint.out.poll_read(cx, &mut scratch[from..end])) {
            Ok(0) => return Poll::Ready(Some(TurnEnd::End(CloseReason::ClientClosed.into()))),
            Ok(n) => n,
            Err(e) => {
                let reason = crate::conn::client::read_error(&e);
                return Poll::Ready(Some(TurnEnd::End(reason.into())));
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
    fn process_kept(&mut self, batch: &mut Batch) -> Option<TurnEnd> {
        let (input, at) = (std::mem::take(&mut self.input), std::mem::take(&mut self.at));
        let (used, turn) = self.process(&input[at..], batch);
        match self.resume {
            true => (self.input, self.at) = (input, at + used),
            false => self.input.extend_from_slice(&input[at + used..]),
        }
        turn
    }

    /// Processes the packets in `data` and delivers their messages. Also returns the bytes used.
    fn process(&mut self, data: &[u8], batch: &mut Batch) -> (usize, Option<TurnEnd>) {
        let now = self.inner.who.hub.env.clock().now();
        let pauses = batch.begin_read(&self.inner.who.hub);
        let (mut used, mut outlet, mut acks) = (0, Outlet::new(batch, now), Vec::new());
        let mut done = self.packets(data, &mut used, &mut outlet, &mut acks, pauses);
        outlet.batch.flush(&self.inner.who.publisher(now), &outlet.messages);
        outlet.batch.end_read();
        if !acks.is_empty() {
            done = self.client.confirmed(&acks, &mut self.posts).map_err(Ended::from).and(done);
        }
        let behind = batch.take_behind().map(TurnEnd::Stall);
        let turn = done.unwrap_or_else(|ended| Some(TurnEnd::End(ended)));
        self.resume = turn.is_some() && used < data.len();
        match turn {
            None | Some(TurnEnd::Yield | TurnEnd::Pause) => (used, behind.or(turn)),
            turn => (used, turn),
        }
    }

    /// Processes packets up to the end of `data`, or until one must be handled outside of the
    /// batch. The acks for the server's messages go to `acks`.
    fn packets(
        &mut self,
        data: &[u8],
        used: &mut usize,
        outlet: &mut Outlet<'_>,
        acks: &mut Vec<Ack>,
        pauses: Option<ActivePauses>,
    ) -> Result<Option<TurnEnd>, Ended> {
        self.need = 0;
        let (mut until_look, mut is_first_to_ack) = (PACKETS_PER_LOOK, true);
        let (throttle, mut last_topic) = (self.inner.who.client.throttle(), &b""[..]);
        while let Some(first) = data.get(*used) {
            if until_look == 0 {
                if self.inner.who.hub.env.clock().now() >= outlet.now.after(TURN_TIME) {
                    return Ok(Some(TurnEnd::Yield));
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
            let (kind, flags, body, len) = match self.split(rest)? {
                Split::Packet { kind, flags, body, len } => (kind, flags, body, len),
                Split::Incomplete { need, .. } => {
                    self.check_size(need)?;
                    self.need = need;
                    return Ok(None);
                }
            };
            self.check_size(len)?;
            let needs_ack = kind == kind::PUBREL || kind == kind::PUBLISH && flags >> 1 & 3 == 1;
            if needs_ack && std::mem::take(&mut is_first_to_ack) && self.lacks_streams() {
                return Ok(Some(TurnEnd::Streams(None)));
            }
            match kind {
                kind::PUBLISH => {
                    let packet = Publish::read(self.version, flags, body, self.refuses_qos2)?;
                    if packet.qos == 2
                        && self
                            .unreleased
                            .as_ref()
                            .is_some_and(|all| all.releases(packet.identifier))
                    {
                        // The stream would take it for a copy of the message that is being released.
                        return Ok(Some(TurnEnd::Settle));
                    }
                    if packet.qos == 2
                        && let Some(step) = self.step_before_publish(&packet)
                    {
                        return Ok(Some(TurnEnd::Unreleased(step)));
                    }
                    if packet.qos > 0
                        && std::mem::replace(&mut last_topic, packet.topic) != packet.topic
                        && let Some(subject) = self.unasked_subject(packet.topic)
                    {
                        return Ok(Some(TurnEnd::Streams(Some(subject))));
                    }
                    // Only a later step resolves an alias, so its message waits for any hold.
                    if let Some(pauses) = pauses
                        && (packet.topic.is_empty()
                            || crate::wire::mqtt::topic::to_subject(packet.topic)
                                .is_ok_and(|to| pauses.concerns(&self.inner.who.account, &to)))
                    {
                        return Ok(Some(TurnEnd::PublishPause(pauses)));
                    }
                    // Properties count, since they become headers.
                    if let Some(throttle) = &throttle
                        && !throttle.admits(body.len() - packet.topic.len(), outlet.now)
                    {
                        return Ok(Some(TurnEnd::Pause));
                    }
                    self.published(outlet, &packet)?;
                }
                kind::PUBACK | kind::PUBREC | kind::PUBCOMP => {
                    let ack = Ack::read(kind, body)?;
                    self.trace_in(ack.name(), || format!("pi={}", ack.identifier));
                    acks.push(ack);
                }
                kind::PUBREL => {
                    let identifier = Ack::read(kind, body)?.identifier;
                    if let Some(step) = self.step_before_release(identifier, rest) {
                        return Ok(Some(TurnEnd::Unreleased(step)));
                    }
                    if !self.release(outlet, identifier)? {
                        *used += len;
                        return Ok(Some(TurnEnd::Packet(kind, body.to_vec())));
                    }
                }
                kind => {
                    *used += len;
                    return Ok(Some(TurnEnd::Packet(kind, body.to_vec())));
                }
            }
            *used += len;
            if self.refusal.is_some()
                || self.unconfirmed.as_ref().is_some_and(|all| all.goes_singly())
            {
                return Ok(Some(TurnEnd::Settle));
            }
            if outlet.batch.is_full() || outlet.messages.len() >= INPUT_PER_FLUSH {
                outlet.batch.flush(&self.inner.who.publisher(outlet.now), &outlet.messages);
                outlet.messages.clear();
                if outlet.batch.is_held_up() {
                    return Ok(Some(TurnEnd::Yield));
                }
                until_look = 0;
            }
        }
        Ok(None)
    }

    #[inline]
    fn split<'a>(&self, input: &'a [u8]) -> Result<Split<'a>, Malformed> {
        if self.is_3_1 { split_3_1(input) } else { split(self.version, input) }
    }

    /// Rejects an oversized packet by its declared length, before buffering it.
    fn check_size(&self, len: usize) -> Result<(), Ended> {
        if self.link.is_none() && len > MQTT_CONNECT_MAX {
            let max = self.inner.state.limits.max_payload.unwrap_or(usize::MAX);
            return Err(too_large(len, max.min(MQTT_CONNECT_MAX)));
        }
        let Some(max) = self.inner.state.limits.max_payload else { return Ok(()) };
        // The CONNACK of MQTT 5 announces `max_payload` as the limit of whole packets.
        let room = if self.link.is_none() || self.version == Version::V5 { 0 } else { HEAD_MAX };
        if len > max.saturating_add(room) { Err(too_large(len, max)) } else { Ok(()) }
    }

    /// The allowance of the client's account for long steps.
    fn allowance(&self) -> Arc<Allowance> {
        self.inner.who.account.long_steps.clone()
    }

    /// Handles a packet that may need answers from JetStream.
    async fn packet(&mut self, kind: u8, body: &[u8]) -> Result<(), Ended> {
        // These packets add subscriptions, and the client's timers would end a wait for room.
        if matches!(kind, kind::CONNECT | kind::SUBSCRIBE)
            && self.inner.who.hub.jammed_link().is_some()
        {
            let text = "a route or gateway is too far behind; try again later".to_owned();
            return Err(Ended::because(Reason::BUSY, text));
        }
        self.inner.who.client.set_handling(true);
        let done = match kind {
            kind::CONNECT if self.link.is_none() => self.connect(body).await,
            _ => self.allowance().admit(pin!(self.packet_of_session(kind, body))).await,
        };
        self.inner.who.client.set_handling(false);
        done
    }

    async fn packet_of_session(&mut self, kind: u8, body: &[u8]) -> Result<(), Ended> {
        // Earlier messages must be stored before this packet is answered.
        self.settle().await?;
        match kind {
            kind::CONNECT => Err(Malformed::SecondConnect.into()),
            kind::PUBREL => self.release_stored(Ack::read(kind, body)?.identifier).await,
            // No answer would follow, and the session may be another connection's by now.
            kind::SUBSCRIBE | kind::UNSUBSCRIBE if self.client.endpoint.closing().is_some() => {
                Ok(())
            }
            kind::SUBSCRIBE => self.subscribe(body).await,
            kind::UNSUBSCRIBE => self.unsubscribe(body).await,
            kind::PINGREQ => {
                self.answer_ping();
                Ok(())
            }
            kind::DISCONNECT => self.disconnect(body),
            other => Err(Malformed::Kind(other >> 4).into()),
        }
    }

    /// Whether all messages of the client are stored and answered.
    fn is_settled(&self) -> bool {
        self.client.is_settled()
            && !self.client.is_withholding()
            && !self.client.has_released()
            && !self.is_releasing()
    }

    /// Takes a turn that waits for JetStream. No PINGREQ is read meanwhile, so none is missed.
    async fn wait(&mut self, turn: TurnEnd) -> Result<(), Ended> {
        self.inner.who.client.set_handling(true);
        let allowance = self.allowance();
        let done = match turn {
            TurnEnd::Streams(subject) => {
                allowance.admit(Box::pin(self.await_streams(subject))).await
            }
            TurnEnd::Unreleased(step) => allowance.admit(Box::pin(self.take_step(step))).await,
            TurnEnd::Recall => allowance.admit(Box::pin(self.recall_lost())).await,
            _ => allowance.admit(pin!(self.settle())).await,
        };
        self.inner.who.client.set_handling(false);
        done
    }

    /// Waits until the client's messages are stored, and sends the answers that wait for that.
    pub(super) async fn settle(&mut self) -> Result<(), Ended> {
        let endpoint = self.client.endpoint.clone();
        self.await_confirmations(|| endpoint.closing().is_some()).await?;
        let Some(link) = &self.link else { return Ok(()) };
        if !self.posts.is_empty() {
            link.sessions
                .subscribe_barrier
                .pass(self.client.endpoint.id, self.inner.who.hub.env.clock())
                .await;
            link.sessions
                .api
                .leader_changes
                .pass(self.inner.who.hub.env.clock(), || self.awaits_leader(link))
                .await;
            self.send_posts();
        }
        let mut copies = self.unanswered.take();
        if let Some(link) = self.link.as_ref().filter(|_| !self.client.is_settled()) {
            link.sessions.api.settle(&self.client, copies.as_deref_mut()).await?;
        }
        drop(copies);
        self.note_kept();
        if endpoint.closing() != Some(CloseReason::DuplicateClientId) {
            self.replace_leftovers().await?;
        }
        let refusal = self.refusal.take();
        if endpoint.closing().is_some() {
            // A store may have failed, so the withheld answers stay.
            Box::pin(self.finish_releases()).await;
            return Ok(());
        }
        let mut answers = self.client.take_withheld();
        answers.extend(refusal);
        self.client.send_acks(&answers);
        self.complete_releases().await?;
        self.ack_released().await
    }

    #[inline]
    pub(super) fn trace_in(&self, verb: &str, args: impl FnOnce() -> String) {
        if self.inner.who.traced() {
            self.inner.who.client.trace_in(verb, args().as_bytes());
        }
    }

    /// Refuses a message that is too large. In MQTT 5 its `own` bytes count, without the server's
    /// `headers`: the CONNACK has promised to take any packet up to the limit.
    pub(super) fn check_payload(&self, own: usize, headers: usize) -> Result<(), Ended> {
        let size = if self.version == Version::V5 { own } else { own + headers };
        self.max_payload().filter(|max| size > *max).map_or(Ok(()), |max| Err(too_large(size, max)))
    }

    /// The largest payload that the client may publish.
    pub(super) fn max_payload(&self) -> Option<usize> {
        self.inner.state.limits.max_payload
    }
}
