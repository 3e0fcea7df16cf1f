//! Messages that the broker delivers to a stream: they are taken into a turn, queued or refused.

use super::drain_guard::DrainGuard;
use super::inbox::{self, OfferResult, QueueLimits, Queued};
use super::{DiskWait, HOLD, Incoming, answers};
use crate::base::disk::DiskUse;
use crate::broker::batch::Publisher;
use crate::broker::{Acknowledger, Arrival, Endpoint, Hears, Post, Posts, Service};
use crate::jetstream::common::overhead::Kind;
use crate::jetstream::common::policy::Policy;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::{JsAccount, Stream};
use crate::wire::mqtt::domain::{self, Intake};
use std::sync::Arc;

/// The default limit on a stream's buffered messages.
const WAITING_MAX: usize = 100_000;

impl Service for Stream {
    fn disk_use(&self) -> DiskUse {
        Stream::disk_use(self)
    }

    fn queued_bytes(&self) -> usize {
        self.inbox.queued_bytes()
    }

    fn hears(&self) -> Hears {
        Hears::Deliveries
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts) {
        if self.is_fenced_off(by) {
            return;
        }
        let own = self.account.upgrade().filter(|own| own.account.id != by.scope.account.id);
        let imported = own.map(|own| own.account.as_imported(arrivals, by.scope.account));
        let arrivals = imported.as_deref().unwrap_or(arrivals);
        let is_foreign = imported.is_some() || by.scope.from.is_leaf_link();
        let routed = self.as_routed(arrivals, is_foreign || !by.scope.relayed.is_empty());
        let arrivals = routed.as_deref().unwrap_or(arrivals);
        let accepted =
            Policy::of(&self.name).has_namesakes.then(|| self.for_mqtt_domain(arrivals)).flatten();
        let arrivals = accepted.as_deref().unwrap_or(arrivals);
        match posts.trace() {
            _ if arrivals.is_empty() => {}
            None => self.receive(arrivals, by.connection(), posts),
            Some(trace) => self.take_traced(arrivals, by.connection(), &trace, posts),
        }
    }

    fn takes_traces(&self) -> bool {
        true
    }

    fn acknowledger(&self, to: &[u8]) -> Option<Acknowledger> {
        Acknowledger::of(&self.config.load(), &self.ctx.options.load().domain, to)
    }
}

impl Stream {
    /// Whether work under its lock may wait for the disk.
    pub(in crate::jetstream) fn disk_use(&self) -> DiskUse {
        match self.syncs.get() {
            Some(_) => self.files_use,
            None => self.group().map_or(DiskUse::Never, |group| group.disk_use),
        }
    }

    /// Whether an earlier leader may have stored the messages.
    fn is_fenced_off(&self, by: &Publisher<'_>) -> bool {
        let replica = self.replica.load();
        let behind = replica.as_ref().filter(|it| !it.fence.admits(by.sent_after) && it.leads());
        // The route may have got this account after the election, or carry the exporter of an import.
        behind.inspect(|replica| replica.fence.ping(by.endpoint)).is_some()
    }

    /// The messages under the subjects to store them by, if one is a consumer's delivery. That keeps
    /// its stored subject, which no permission covers. So it must not come from another account or a
    /// leaf node, nor pass for a message that was published to this stream.
    #[inline]
    fn as_routed<'a>(
        &self,
        arrivals: &[Arrival<'a>],
        is_foreign: bool,
    ) -> Option<Vec<Arrival<'a>>> {
        let is_delivery =
            |one: &Arrival<'_>| !std::ptr::eq(one.to, one.subject) && one.to != one.subject;
        let own = arrivals.iter().any(is_delivery).then(|| self.account.upgrade())??;
        let is_own = |shown| own.account.sublist.has_interest_of(shown, self.endpoint());
        let routed =
            |one: &Arrival<'a>| match is_delivery(one) && (is_foreign || is_own(one.subject)) {
                true => Arrival { subject: one.to, ..*one },
                false => *one,
            };
        Some(arrivals.iter().map(routed).collect())
    }

    /// The messages for one of MQTT's streams as it takes them, if one is of another domain.
    fn for_mqtt_domain<'a>(&self, arrivals: &[Arrival<'a>]) -> Option<Vec<Arrival<'a>>> {
        let options = self.ctx.options.load();
        let intake = |one: &Arrival<'_>| domain::intake(one.to, one.reply, &options.domain);
        let accepted = |one: &Arrival<'a>| match intake(one) {
            Intake::Own => Some(*one),
            Intake::Silent => Some(Arrival { reply: b"", ..*one }),
            Intake::Ignored => None,
        };
        let is_mixed = arrivals.iter().any(|one| intake(one) != Intake::Own);
        is_mixed.then(|| arrivals.iter().filter_map(accepted).collect())
    }

    /// Ingests messages, or queues them for the thread that is already ingesting.
    pub(super) fn receive(
        self: Arc<Self>,
        arrivals: &[Arrival<'_>],
        from: Option<&Arc<Endpoint>>,
        posts: &mut Posts,
    ) {
        let is_full = || self.account.upgrade().is_some_and(|account| account.is_parking_full());
        if self.syncs.get().is_some() && (self.ctx.is_disk_stalled() || is_full()) {
            return self.refuse_full(arrivals, posts);
        }
        if let Some(error) =
            self.ctx.log.failure().filter(|_| self.syncs.get().is_some() && !self.is_replicated())
        {
            return self.refuse_all(arrivals, b"", &errors::stream_store_failed(error), posts);
        }
        // Dropping the last reference to an account takes locks, so this outlives the inbox's.
        let mut account = None;
        let limits = || {
            account = self.account.upgrade();
            account.as_ref().map(|account| self.queue_limits(account))
        };
        match self.inbox.offer(arrivals, from, limits, self.ctx.hub.env.clock()) {
            OfferResult::Begin => {}
            OfferResult::Left => return,
            OfferResult::Full(left) => return self.refuse_full(&arrivals[left..], posts),
        }
        let drain_guard = DrainGuard::new(self);
        let mut arrived = None;
        for (part, some) in arrivals.chunks(HOLD).enumerate() {
            let mut taken = some.len();
            drain_guard.stream.turn(posts, |turn| {
                turn.arrived = *arrived.get_or_insert(turn.began);
                turn.waiting = DiskWait::Forbidden;
                taken = turn.take_arrivals(some);
            });
            if taken < some.len() {
                let mut buffered = Queued::default();
                buffered.arrived = arrived.unwrap_or_default();
                let rest = &arrivals[part * HOLD + taken..];
                if let Some(account) = drain_guard.stream.account.upgrade() {
                    let limits = drain_guard.stream.queue_limits(&account);
                    let added = buffered.add(rest.iter().map(Incoming::new), &limits);
                    drain_guard.stream.refuse_full(&rest[added..], posts);
                }
                return drain_guard.postpone(buffered, 0, posts);
            }
        }
        drain_guard.drain(posts);
    }

    /// The limits on buffered messages and bytes.
    pub(in crate::jetstream::stream) fn queue_limits(&self, account: &JsAccount) -> QueueLimits {
        let options = self.ctx.options.load();
        let messages = usize::try_from(options.stream_max_buffered_msgs).ok();
        QueueLimits {
            messages: messages.filter(|max| *max > 0).unwrap_or(WAITING_MAX),
            bytes: options.queue_bytes(),
            overhead: account.overhead.clone(),
            kind: Kind::Queued,
        }
    }

    #[cold]
    fn refuse_full(&self, arrivals: &[Arrival<'_>], posts: &mut Posts) {
        let Some(account) = self.account.upgrade() else { return };
        if let Some(first) = arrivals.first() {
            inbox::warn_if_over_budget(&account, &Incoming::new(first));
        }
        let headers = b"NATS/1.0 429 Too Many Requests\r\n\r\n";
        self.refuse_all(arrivals, headers, &errors::STREAM_TOO_MANY_REQUESTS, posts);
    }

    /// Refuses messages without a turn, whose answers may have to wait.
    #[cold]
    fn refuse_all(
        &self,
        arrivals: &[Arrival<'_>],
        headers: &[u8],
        error: &ApiError,
        posts: &mut Posts,
    ) {
        let Some(account) = self.account.upgrade() else { return };
        self.refusals.count(error, arrivals.len() as u64, self.ctx.now_ns());
        let answer = answers::Acks::new(&self.name, "").refusal(error);
        for arrival in arrivals.iter().filter(|arrival| !arrival.reply.is_empty()) {
            posts.post_unmapped(&Post {
                account: &account.account,
                to: arrival.reply,
                subject: arrival.reply,
                reply: b"",
                headers,
                payload: &answer,
            });
        }
    }
}
