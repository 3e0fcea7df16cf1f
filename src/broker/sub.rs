//! A subscription.

use super::{Endpoint, Kind};
use crate::wire::line::Arg;
use smallvec::SmallVec;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

/// Subjects, queue groups and ids with this many bytes in all need no allocation of their own. The
/// subscription and its reference counts then take 112 bytes.
const INLINE_TEXT: usize = 40;

/// In the id of a subscription, precedes the name by which permissions know its queue group, if that
/// is not the group's own. The id that a NATS client chooses has no white space.
pub const LISTED_AS: char = '\t';

/// The name by which permissions know the `queue` of the subscription `sid`.
pub fn listed_queue<'a>(queue: &'a [u8], sid: &'a [u8]) -> &'a [u8] {
    let at = if queue.is_empty() { None } else { memchr::memchr(LISTED_AS as u8, sid) };
    at.map_or(queue, |at| &sid[at + 1..])
}

/// A subscription of an endpoint to a subject, alone or in a queue group.
///
/// It is small, because a busy server holds millions, and mostly a single allocation: each pointer
/// to follow would cost one more cache miss.
#[derive(Debug)]
pub struct Subscription {
    endpoint: Weak<Endpoint>,
    /// Subject, queue group, subscription id. An id that equals the subject, as in MQTT, is left out.
    text: SmallVec<[u8; INLINE_TEXT]>,
    subject_len: u32,
    queue_len: u32,
    sid_at: u32,
    delivered: AtomicU64,
    /// The subscription ends after this many deliveries; 0 for never.
    max: AtomicU64,
    /// Its index in its list of the sublist; changed only under the sublist's lock.
    slot: AtomicU32,
    /// Number of queue members that this subscription represents.
    weight: u16,
    kind: Kind,
    is_preferred: bool,
    closed: AtomicBool,
    refused: AtomicBool,
    /// Changed only under the sublist's lock.
    withdrawn: AtomicBool,
}

impl Subscription {
    /// Creates a subscription; `queue` is empty outside of queue groups.
    pub fn new(endpoint: Weak<Endpoint>, subject: &[u8], queue: &[u8], sid: &[u8]) -> Self {
        let is_twin = queue.is_empty() && sid == subject;
        let sid_at = if is_twin { 0 } else { subject.len() + queue.len() };
        let mut text = SmallVec::with_capacity(sid_at + sid.len());
        if !is_twin {
            text.extend_from_slice(subject);
            text.extend_from_slice(queue);
        }
        text.extend_from_slice(sid);
        Self {
            endpoint,
            text,
            subject_len: subject.len() as u32,
            queue_len: queue.len() as u32,
            sid_at: sid_at as u32,
            delivered: AtomicU64::new(0),
            max: AtomicU64::new(0),
            slot: AtomicU32::new(0),
            weight: 1,
            kind: Kind::Client,
            is_preferred: false,
            closed: AtomicBool::new(false),
            refused: AtomicBool::new(false),
            withdrawn: AtomicBool::new(false),
        }
    }

    /// Marks this as another server's subscription, representing `weight` subscribers.
    pub fn of_server(self, kind: Kind, weight: u32) -> Self {
        Self { kind, weight: u16::try_from(weight.max(1)).unwrap_or(u16::MAX), ..self }
    }

    /// Marks this as the subscription of a service that every server runs.
    pub fn internal(self) -> Self {
        Self { kind: Kind::Internal, ..self }
    }

    /// Has this member of a queue group get the messages of its own server's publishers.
    pub fn preferred(self) -> Self {
        Self { is_preferred: true, ..self }
    }

    /// See [`Self::preferred`].
    pub(super) fn is_preferred(&self) -> bool {
        self.is_preferred
    }

    /// The kind of connection that owns the subscription.
    #[inline]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Number of queue members that this subscription represents; at least 1.
    pub fn weight(&self) -> u32 {
        u32::from(self.weight)
    }

    /// Subject, wildcards included.
    #[inline]
    pub fn subject(&self) -> &[u8] {
        &self.text[..self.subject_len as usize]
    }

    /// Queue group; empty if none.
    #[inline]
    pub fn queue(&self) -> &[u8] {
        &self.text[self.subject_len as usize..][..self.queue_len as usize]
    }

    /// See [`listed_queue`].
    pub fn listed_queue(&self) -> &[u8] {
        listed_queue(self.queue(), self.sid())
    }

    /// The subscription id that the client chose.
    #[inline]
    pub fn sid(&self) -> &[u8] {
        &self.text[self.sid_at as usize..]
    }

    /// The id of a client's subscription, which was one argument of its `SUB`.
    #[inline]
    pub fn sid_arg(&self) -> Arg<'_> {
        Arg::checked_before(self.sid())
    }

    /// The name of the queue group of a member in a sublist, which has checked it.
    pub(super) fn queue_arg(&self) -> Arg<'_> {
        Arg::checked_before(self.queue())
    }

    /// The cluster at the other end of the leaf connection that it came over; empty if there is
    /// none.
    pub fn origin(&self) -> &[u8] {
        if matches!(self.kind(), Kind::Route | Kind::Leaf | Kind::Hub) { self.sid() } else { &[] }
    }

    /// Whether the subscription stands for a cluster in optimistic mode, for which
    /// [`super::endpoint::Owner::may_want`] decides.
    #[inline]
    pub fn is_guess(&self) -> bool {
        self.kind.is_afar() && !self.sid().is_empty()
    }

    /// The endpoint that owns it.
    #[inline]
    pub fn endpoint(&self) -> &Weak<Endpoint> {
        &self.endpoint
    }

    /// Messages delivered so far.
    pub fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::SeqCst)
    }

    /// The subscription ends after this many deliveries; 0 for never.
    #[inline]
    pub fn max(&self) -> u64 {
        self.max.load(Ordering::SeqCst)
    }

    /// Ends the subscription after `max` deliveries; 0 removes the limit. The caller must end it if
    /// it is exhausted already. Either the caller or the last delivery notices, because both use
    /// sequentially consistent operations.
    pub fn set_max(&self, max: u64) {
        self.max.store(max, Ordering::SeqCst);
    }

    /// Counts `n` deliveries and returns how many of them the limit allows.
    #[inline]
    pub fn deliver(&self, n: u64) -> u64 {
        let before = self.delivered.fetch_add(n, Ordering::SeqCst);
        match self.max() {
            0 => n,
            max => n.min(max.saturating_sub(before)),
        }
    }

    /// Takes back one delivery that did not take place.
    pub(super) fn take_back(&self) {
        self.delivered.fetch_sub(1, Ordering::SeqCst);
    }

    /// Whether the subscription has had its maximum of deliveries.
    pub fn exhausted(&self) -> bool {
        let max = self.max();
        max > 0 && self.delivered() >= max
    }

    /// Stops all further deliveries.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
    }

    #[inline]
    pub fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Closes it, since it was sent a delivery that its user may not read.
    pub(super) fn refuse(&self) {
        self.refused.store(true, Ordering::Relaxed);
        self.close();
    }

    /// Whether it only stays to give deliveries back to their consumers.
    pub fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Relaxed)
    }

    /// See [`super::Sublist::withdraw`].
    pub fn is_withdrawn(&self) -> bool {
        self.withdrawn.load(Ordering::Relaxed)
    }

    pub(super) fn set_withdrawn(&self) {
        self.withdrawn.store(true, Ordering::Relaxed);
    }

    pub(super) fn slot(&self) -> usize {
        self.slot.load(Ordering::Relaxed) as usize
    }

    pub(super) fn set_slot(&self, slot: usize) {
        self.slot.store(slot as u32, Ordering::Relaxed);
    }
}
