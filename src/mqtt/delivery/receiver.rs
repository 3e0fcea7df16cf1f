//! The output of an MQTT client: the endpoint that its subscriptions deliver to.

use super::Delivery;
use super::outbox::{Key, Source};
use super::writer::{Peer, Writer};
use crate::base::lock::{Mutex, Rank};
use crate::base::net::Stream;
use crate::base::sorted::SortedMap;
use crate::broker::batch::Publisher;
use crate::broker::endpoint::flag;
use crate::broker::{Account, Arrival, CloseReason, Endpoint, Hears, Hub, Posts, Service};
use crate::mqtt::api::{Stored, Then};
use crate::mqtt::names::{RELEASE, mark_home, release};
use crate::mqtt::session::table::Sessions;
use crate::mqtt::session::{Live, Session, State};
use crate::mqtt::until;
use crate::wire::mqtt::{Ack, Connect, Malformed, Reason, Version, answer, kind};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Notify;

/// The output of an MQTT client.
#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) endpoint: Arc<Endpoint>,
    hub: Arc<Hub>,
    /// Set by the CONNECT.
    peer: OnceLock<Peer>,
    /// Set when the client has its session.
    link: OnceLock<Link>,
    /// Limit on unacked messages (`max_ack_pending`).
    max_inflight: AtomicU16,
    /// Messages of the client that are not stored yet.
    owed: AtomicU32,
    /// What became of its messages with QoS 2, until the reader takes it.
    kept: Mutex<Vec<(u16, Kept)>>,
    /// The messages with QoS 2 that it has received, until their consumers have confirmed the acks.
    released: Mutex<Vec<Key>>,
    /// The answers that wait until a message is in all of its streams, or one with QoS 2 has replaced
    /// an earlier one.
    withheld: Mutex<Option<Box<Withheld>>>,
    /// Whether one of its messages was refused, or its answer given up.
    has_unstored: AtomicBool,
    /// Whether the client has sent a DISCONNECT.
    has_disconnected: AtomicBool,
    /// Whether messages wait behind lost deliveries, which the reader must recall.
    has_gap: AtomicBool,
    /// Whether the connection has let go of its session, and its messages and its will have arrived.
    is_gone: AtomicBool,
    has_gone: Notify,
    /// Whether the client's next connection has stopped waiting for that.
    is_overtaken: AtomicBool,
}

#[derive(Debug, Default)]
struct Withheld {
    answers: Vec<Ack>,
    /// Why messages were not retained or not stored in the user's stream, by their identifiers.
    refused: SortedMap<u16, Reason>,
}

/// The session of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) session: Arc<Session>,
}

/// The outcome of storing a message until its PUBREL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// It has this sequence.
    At(u64),
    /// The stream has an earlier message with its identifier.
    Before,
    /// The stream has refused it.
    Not,
}

impl Receiver {
    /// The output of a connection over `stream`.
    pub(crate) fn new(cid: u64, stream: Stream, hub: &Arc<Hub>) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| {
            let service: Weak<dyn Service> = me.clone();
            Self {
                endpoint: Arc::new(Endpoint::serving(cid, stream, hub.clone(), service)),
                hub: hub.clone(),
                peer: OnceLock::new(),
                link: OnceLock::new(),
                max_inflight: AtomicU16::new(0),
                owed: AtomicU32::new(0),
                kept: Mutex::new(Rank::Leaf, Vec::new()),
                released: Mutex::new(Rank::Leaf, Vec::new()),
                withheld: Mutex::new(Rank::Leaf, None),
                has_unstored: AtomicBool::new(false),
                has_disconnected: AtomicBool::new(false),
                has_gap: AtomicBool::new(false),
                is_gone: AtomicBool::new(false),
                has_gone: Notify::new(),
                is_overtaken: AtomicBool::new(false),
            }
        })
    }

    /// Notes what the client takes.
    pub(crate) fn meet(&self, connect: &Connect) {
        // A connection has one CONNECT.
        let _ = self.peer.set(Peer::of(connect));
    }

    /// What the client takes; before its CONNECT, as in MQTT 3.1.1.
    #[inline]
    pub(crate) fn peer(&self) -> Peer {
        self.peer.get().copied().unwrap_or_else(|| Peer::of(&Connect::default()))
    }

    /// Attaches the client's session.
    pub(crate) fn enter(&self, link: Link) {
        let _ = self.link.set(link);
    }

    pub(crate) fn note_disconnect(&self) {
        self.has_disconnected.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_disconnected(&self) -> bool {
        self.has_disconnected.load(Ordering::Relaxed)
    }

    pub(crate) fn note_gone(&self) {
        self.is_gone.store(true, Ordering::SeqCst);
        self.has_gone.notify_waiters();
    }

    /// Waits until another connection of the client can follow this one.
    pub(crate) async fn gone(&self) {
        until(&self.has_gone, || self.is_gone.load(Ordering::SeqCst)).await;
    }

    /// Waits as long as the client's next connection does. What this one has not published by then would come
    /// out of order, so it never does. It has acknowledged none of that.
    pub(crate) async fn gone_or_overtaken(&self, limit: Duration) {
        if self.hub.env.clock().timeout(limit, self.gone()).await.is_none() {
            self.is_overtaken.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_overtaken(&self) -> bool {
        self.is_overtaken.load(Ordering::Relaxed)
    }

    pub(crate) fn add_released(&self, message: Key) {
        self.released.lock().push(message);
        self.endpoint.wake();
    }

    pub(crate) fn has_released(&self) -> bool {
        !self.released.lock().is_empty()
    }

    pub(crate) fn released(&self) -> Vec<Key> {
        self.released.lock().clone()
    }

    /// Forgets the first of [`Self::released`].
    pub(crate) fn forget_released(&self, count: usize) {
        let mut released = self.released.lock();
        *released = released.split_off(count);
    }

    pub(crate) fn note_unstored(&self) {
        self.has_unstored.store(true, Ordering::Relaxed);
    }

    /// Whether MQTT's streams are known to have all messages of the connection.
    pub(crate) fn has_stored_all(&self) -> bool {
        self.is_settled() && !self.has_unstored.load(Ordering::Relaxed) && !self.is_overtaken()
    }

    /// Whether the reader must recall lost deliveries. A gap that stays open is told again.
    #[inline]
    pub(crate) fn take_gap(&self) -> bool {
        self.has_gap.load(Ordering::SeqCst) && self.has_gap.swap(false, Ordering::SeqCst)
    }

    pub(crate) fn max_inflight(&self) -> u16 {
        self.max_inflight.load(Ordering::Relaxed)
    }

    pub(crate) fn set_max_inflight(&self, max: u16) {
        self.max_inflight.store(max, Ordering::Relaxed);
    }

    /// Sends one of the packets that only a server sends, unless it is too large for the client.
    pub(crate) fn send(&self, packet: &[u8]) {
        if packet.len() <= self.peer().packet_max {
            self.endpoint.out.send_bytes(&self.endpoint, packet);
            self.trace(|| answer::describe(packet));
        }
    }

    /// Sends acks in one write.
    pub(crate) fn send_acks(&self, acks: &[Ack]) {
        let (version, mut out) = (self.peer().version, Vec::with_capacity(4 * acks.len()));
        for ack in acks {
            ack.write(version, &mut out);
            self.trace(|| format!("{} pi={}", ack.name(), ack.identifier));
        }
        if !out.is_empty() {
            self.endpoint.out.send_bytes(&self.endpoint, &out);
        }
    }

    /// Logs a packet that is sent, if the connection is traced.
    #[inline]
    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.endpoint.flags() & flag::TRACE != 0
            && let Some(owner) = self.endpoint.owner()
        {
            owner.trace_delivery(line().as_bytes(), b"", 0);
        }
    }

    /// Logs an error that leaves the connection open, within the budget of the client's account.
    pub(crate) fn log_error(&self, account: &Account, text: &str) {
        if account.may_log(&self.hub) {
            self.hub.log.error(format_args!("{} - {text}", self.endpoint.label()));
        }
    }

    /// Logs the error and closes the connection.
    pub(crate) fn fail(&self, account: &Account, text: &str) {
        if self.endpoint.close(CloseReason::ProtocolViolation) {
            self.log_error(account, text);
        }
    }

    /// Counts a message of the client that awaits its stream's ack.
    pub(crate) fn expect_ack(&self) {
        self.owed.fetch_add(1, Ordering::SeqCst);
    }

    /// Completes `count` stores, successful or not: sends their acks, and wakes the reader if none
    /// is left.
    pub(crate) fn paid(&self, count: u32, answers: &[Ack], kept: &[(u16, Kept)]) {
        if !kept.is_empty() {
            self.kept.lock().extend_from_slice(kept);
        }
        let withheld =
            self.withheld.lock().as_mut().map(|all| all.answers.extend_from_slice(answers));
        if withheld.is_none() {
            self.send_acks(answers);
        }
        if self.owed.fetch_sub(count, Ordering::SeqCst) == count {
            self.endpoint.wake();
        }
    }

    /// Keeps the answers to stored messages for [`Self::take_withheld`].
    pub(crate) fn withhold(&self) {
        self.withheld.lock().get_or_insert_default();
    }

    pub(crate) fn is_withholding(&self) -> bool {
        self.withheld.lock().is_some()
    }

    /// Has the withheld PUBACK with this identifier tell of a failure.
    pub(crate) fn refuse_withheld(&self, identifier: u16, reason: Reason) {
        if let Some(withheld) = &mut *self.withheld.lock() {
            withheld.refused.insert(identifier, reason);
        }
    }

    /// The withheld PUBACKs before any other answer, and before the one with this identifier.
    pub(crate) fn take_withheld_before(&self, identifier: Option<u16>) -> Vec<Ack> {
        let Some(all) = &mut *self.withheld.lock() else { return Vec::new() };
        let is_due = |ack: &&Ack| ack.kind == kind::PUBACK && Some(ack.identifier) != identifier;
        let count = all.answers.iter().take_while(is_due).count();
        all.answers.drain(..count).collect()
    }

    /// The withheld answers. Later ones leave at once again.
    pub(crate) fn take_withheld(&self) -> Vec<Ack> {
        let Some(withheld) = self.withheld.lock().take() else { return Vec::new() };
        let Withheld { answers, refused } = *withheld;
        let answer = |ack: Ack| refused.get(&ack.identifier).map_or(ack, |why| ack.because(*why));
        answers.into_iter().map(answer).collect()
    }

    /// What became of the client's messages with QoS 2 since the last call.
    pub(crate) fn take_kept(&self) -> Vec<(u16, Kept)> {
        std::mem::take(&mut self.kept.lock())
    }

    /// Whether all messages of the client are stored.
    pub(crate) fn is_settled(&self) -> bool {
        self.owed.load(Ordering::SeqCst) == 0
    }

    /// Waits until all messages of the client are stored. Only its reader may call this.
    pub(crate) async fn settled(&self) {
        self.woken(|| self.is_settled()).await;
    }

    /// Waits until `is_done` or the client closes. Only its reader may call this.
    pub(crate) async fn until(&self, is_done: impl Fn() -> bool) {
        self.woken(|| is_done() || self.endpoint.closing().is_some()).await;
    }

    /// Waits until `is_done`, which it asks whenever the reader is woken. Only that may call this.
    pub(crate) async fn woken(&self, is_done: impl Fn() -> bool) {
        std::future::poll_fn(|cx| {
            self.endpoint.set_reader(cx.waker());
            if is_done() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Lets `work` change what is on its way to the client, and then sends all that may leave.
    /// `None` if the client does not have its session.
    pub(crate) fn deliver<T>(
        self: &Arc<Self>,
        posts: &mut Posts,
        work: impl FnOnce(&mut Delivery<'_>) -> T,
    ) -> Option<T> {
        let Link { sessions, session } = self.link.get()?;
        let mut state = session.lock();
        if !state.is_held_by(self) {
            return None;
        }
        let lasts = state.expiry_s > 0;
        let State { outbox, live: Live { routes, aliases, pulls, requests }, .. } = &mut *state;
        let was_expecting = outbox.is_expecting();
        let writer = Writer::new(self, &sessions.api, posts, aliases, lasts);
        let mut delivery = Delivery { sessions, session, outbox, routes, pulls, requests, writer };
        let result = work(&mut delivery);
        let Delivery { outbox, pulls, mut writer, .. } = delivery;
        outbox.pump(&mut writer);
        writer.flush();
        pulls.ask(outbox, &mut writer);
        let has_new_gap = outbox.has_gap() && !self.has_gap.swap(true, Ordering::SeqCst);
        if has_new_gap || was_expecting && !outbox.is_expecting() {
            self.endpoint.wake();
        }
        Some(result)
    }

    /// Like [`Self::deliver`], outside of a batch.
    pub(crate) fn deliver_now<T>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Delivery<'_>) -> T,
    ) -> Option<T> {
        let mut posts = Posts::default();
        let result = self.deliver(&mut posts, work);
        self.link.get()?.sessions.api.send(posts);
        result
    }

    /// Handles the client's PUBACKs, PUBRECs and PUBCOMPs.
    pub(crate) fn confirmed(
        self: &Arc<Self>,
        acks: &[Ack],
        posts: &mut Posts,
    ) -> Result<(), Malformed> {
        // Only a connection that closes reads on before its acks are confirmed.
        let is_early = self.endpoint.closing().is_some() && self.has_released();
        self.deliver(posts, |Delivery { session, outbox, writer, .. }| {
            for &Ack { kind, identifier, reason } in acks {
                let is_wrong = |qos| (qos == 1) != (kind == kind::PUBACK);
                if writer.peer.version == Version::V5
                    && outbox.qos_of(identifier).is_some_and(is_wrong)
                {
                    return Err(Malformed::WrongAck(identifier));
                }
                if kind == kind::PUBCOMP {
                    // The stored PUBREL keeps its message from being sent again, so it must outlast that.
                    if !is_early {
                        outbox.completed(identifier, writer);
                    }
                } else if kind == kind::PUBACK || reason.is_error() {
                    outbox.acked(identifier, writer);
                } else if let Some(source) = outbox.received(identifier, writer) {
                    let (mut headers, ack) = match source {
                        Source::Consumer { key, ack } => {
                            (release(identifier, Some((&*key.0, key.1))), ack)
                        }
                        _ => (release(identifier, None), Box::default()),
                    };
                    if let Some(home) = writer.api.home.get() {
                        mark_home(&mut headers, home);
                    }
                    // Ack the message to its consumer only once its PUBREL is stored.
                    let stored = Stored { client: self.clone(), then: Then::Acknowledge(ack) };
                    let to = format!("{RELEASE}{}", session.hash);
                    writer.api.store(writer.posts, to.as_bytes(), &headers, b"", stored);
                } else {
                    // Nothing depends on this PUBREL, so it is not stored.
                    let known = outbox.is_releasing(identifier);
                    let reason = if known { Reason::SUCCESS } else { Reason::UNKNOWN_IDENTIFIER };
                    writer.write_ack(Ack::new(kind::PUBREL, identifier).because(reason));
                }
            }
            Ok(())
        })
        .unwrap_or(Ok(()))
    }
}

impl Service for Receiver {
    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        let taken = self.deliver(posts, |delivery| delivery.take(arrivals, by)).unwrap_or(0);
        (taken..arrivals.len()).for_each(|_| posts.reached_nobody());
    }
}
