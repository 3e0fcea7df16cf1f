//! A planned change of the leader, which leaves no request without an answer.
//!
//! The owner has its subjects held, withdraws its interest, takes what other servers have sent until
//! then, and unsubscribes. Once its proposals are committed and answered, the leadership is transferred.
//! Clients of servers without holds get "no responders" meanwhile. Each wait is short; what outlasts it is
//! lost as in a crash.

use super::{Group, Status};
use crate::broker::{Account, Subscription};
use crate::jetstream::common::request::TransferredTerm;
use crate::raft::core::PeerInfo;
use crate::raft::wire::PeerId;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;

/// The longest wait for each step before the transfer.
const DRAIN_MAX: Duration = Duration::from_millis(200);
/// The longest wait for the next leader.
const ELECTION_MAX: Duration = Duration::from_secs(1);
/// How long after its start a leadership transfer may concern a request that has waited in a queue.
const TRANSFERRED_FOR: Duration = Duration::from_secs(3);
/// The polling interval. It also lets other threads deliver the messages that they have matched.
const POLL: Duration = Duration::from_millis(4);

/// An owner's part in a leadership transfer.
pub type Drain<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// What the callers of [`Group::transfer_leadership`] have asked for in one term.
pub(super) struct Requested {
    term: u64,
    preferred: Option<PeerId>,
    callers: Vec<oneshot::Sender<()>>,
    is_by_operator: bool,
    /// Whether it no longer waits behind the leadership transfers of other groups.
    has_begun: bool,
}

/// A leadership transfer in progress.
#[derive(Debug)]
pub struct LeadershipTransfer {
    pub(super) group: Arc<Group>,
    /// The term that it ends.
    pub(super) term: u64,
    /// The members that could lead when it began. Once it has voted, this member hears only from the winner.
    successors: Vec<PeerId>,
    /// One of the subjects that are held.
    pub(super) held: OnceLock<String>,
}

impl Group {
    /// Like [`Group::step_down`], after the owner has answered its requests. A call during a leadership transfer
    /// joins it. The result completes at the transfer; `None` if this member does not lead.
    pub fn transfer_leadership(
        self: &Arc<Self>,
        preferred: Option<PeerId>,
    ) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state.lock();
        let term = (state.core.is_leader() && state.log.is_some()).then(|| state.core.term())?;
        let (caller, transferred) = oneshot::channel();
        if let Some(requested) = state.transfer.as_mut().filter(|it| it.term == term) {
            requested.preferred = preferred.or(requested.preferred);
            requested.callers.push(caller);
        } else {
            let requested = Requested {
                term,
                preferred,
                callers: vec![caller],
                is_by_operator: false,
                has_begun: false,
            };
            state.transfer = Some(Box::new(requested));
            drop(state);
            let (group, ctx) = (self.clone(), self.ctx.clone());
            self.ctx.transfer_threads.spawn_in_steps(async move {
                let _place = ctx.transfers.acquire().await;
                group.begin_transfer(term).run().await;
            });
        }
        Some(transferred)
    }

    /// Begins the leadership transfer of `term`, whose turn has come among those of all groups.
    fn begin_transfer(self: Arc<Self>, term: u64) -> LeadershipTransfer {
        let (group, since) = (self.name.clone(), self.ctx.hub.env.clock().now());
        let mut state = self.state.lock();
        // An election may have ended the term meanwhile.
        if state.core.term() == term {
            state.transfer.iter_mut().for_each(|requested| requested.has_begun = true);
            self.transferred_meta_index.store(u64::MAX, Ordering::Relaxed);
            *self.transferred.lock() = Some(Arc::new(TransferredTerm { group, term, since }));
        }
        drop(state);
        LeadershipTransfer {
            successors: self.successors(),
            group: self,
            term,
            held: OnceLock::new(),
        }
    }

    /// The same, by a request to the API. A `chosen` successor stays for its term.
    pub fn transfer_by_operator(
        self: &Arc<Self>,
        chosen: Option<PeerId>,
    ) -> Option<oneshot::Receiver<()>> {
        chosen.inspect(|chosen| self.announce_choice(*chosen));
        let transferred = self.transfer_leadership(chosen)?;
        self.state.lock().transfer.iter_mut().for_each(|it| it.is_by_operator = true);
        Some(transferred)
    }

    /// Hands over, and never leads again.
    pub fn resign(self: &Arc<Self>) {
        self.drive_outside_delivery(|state, now| state.core.set_observer(now, true));
        self.transfer_leadership(None);
    }

    /// Whether a leadership transfer ends the current term, so that the owner must not subscribe again.
    pub fn is_draining(&self) -> bool {
        let state = self.state.lock();
        state.transfer.as_ref().is_some_and(|it| it.has_begun && it.term == state.core.term())
    }

    /// The term that this member is handing over or has just handed over, unless it leads again.
    pub fn transferred_term(&self) -> Option<Arc<TransferredTerm>> {
        let transferred = self.transferred.lock().clone()?;
        let is_recent = self.ctx.hub.env.clock().now().since(transferred.since) < TRANSFERRED_FOR;
        (is_recent && self.led_term().is_none_or(|term| term == transferred.term))
            .then_some(transferred)
    }

    /// Notes that another member leads. Returns whether this one has just handed over.
    pub fn note_successor(&self) -> bool {
        let meta = self.meta_after_transfer();
        meta.map(|meta| self.transferred_meta_index.fetch_min(meta.last.1, Ordering::Relaxed))
            .is_some()
    }

    /// Has a former leader respond to the assignment that is being applied, since its successor may have
    /// applied that before it led. For an entry that arrived after the election, the successor gets time
    /// to apply it and to respond first. The client's server drops a second response.
    pub fn respond_for_successor(&self, respond: impl FnOnce() + Send + 'static) {
        let Some(transferred) = self.transferred_term() else { return };
        let ctx = self.ctx.clone();
        if self.applies_entry_before_successor() {
            respond();
        } else if ctx.hub.env.clock().now().since(transferred.since) < ELECTION_MAX {
            self.ctx.tasks.spawn_blocking_task(async move {
                ctx.hub.env.clock().sleep(DRAIN_MAX).await;
                respond();
            });
        }
    }

    /// Whether this member has handed over, and the meta entry that is being applied arrived before the
    /// election of its successor.
    pub fn applies_entry_before_successor(&self) -> bool {
        let meta = self.meta_after_transfer();
        meta.is_some_and(|meta| meta.applied < self.transferred_meta_index.load(Ordering::Relaxed))
    }

    fn meta_after_transfer(&self) -> Option<Status> {
        self.transferred_term()?;
        Some(self.node.upgrade()?.meta_group()?.status())
    }

    /// Whether API requests wait here for the next leader.
    fn holds_requests(&self) -> bool {
        self.transferred
            .lock()
            .as_ref()
            .is_some_and(|transferred| Arc::strong_count(transferred) > 1)
    }

    /// Whether a leadership transfer still needs this server.
    pub fn is_handing_over(&self) -> bool {
        let successor = self.state.lock().core.handing_over_to();
        successor.is_some_and(|peer| self.is_online(peer)) || self.state.lock().transfer.is_some()
    }

    /// A server in lame duck mode counts as offline.
    fn is_online(&self, peer: PeerId) -> bool {
        self.node.upgrade().and_then(|node| node.peers().get(peer)).is_none_or(|it| !it.offline)
    }

    /// Whether this member leads, and another that could take over has the whole log.
    pub fn has_ready_successor(&self) -> bool {
        let (status, successors) = (self.status(), self.successors());
        let is_ready = |it: &PeerInfo| it.index >= status.last.1 && successors.contains(&it.id);
        status.is_leader && status.peers.iter().any(is_ready)
    }

    /// The members that could lead next.
    pub(super) fn successors(&self) -> Vec<PeerId> {
        let mut peers = self.responsive_peers(&self.peers());
        peers.retain(|peer| *peer != self.ctx.peer_id() && self.is_online(*peer));
        peers
    }
}

impl LeadershipTransfer {
    async fn run(self) {
        let group = &self.group;
        if let Some(owner) = group.owner.upgrade().filter(|_| !self.successors.is_empty()) {
            owner.drain(&self).await;
        }
        self.step_down();
        self.await_successor(|| group.leader().is_some() && !group.holds_requests()).await;
        self.end_pauses_for_successor().await;
        group.state.lock().transfer.take_if(|requested| requested.term == self.term);
    }

    /// Waits until what other servers have sent in `account` so far has been delivered.
    pub async fn flush(&self, account: &Account) {
        let clock = self.group.ctx.hub.env.clock();
        clock.timeout(DRAIN_MAX, account.sublist.flush_routes()).await;
        clock.sleep(POLL).await;
    }

    /// Waits until the owner, which has just unsubscribed, has worked off its queues.
    pub async fn await_idle(&self, is_idle: impl Fn() -> bool) {
        self.group.ctx.hub.env.clock().sleep(POLL).await;
        self.poll(DRAIN_MAX, is_idle).await;
    }

    /// Waits until the owner has applied all that is proposed by now.
    pub async fn await_applied(&self) {
        let state = &self.group.state;
        let last = state.lock().core.last().index;
        self.group.wait_until(Some(DRAIN_MAX), || state.lock().core.applied() >= last).await;
    }

    /// Transfers the leadership, unless it has ended already.
    pub fn step_down(&self) {
        let (group, successors) = (&self.group, self.group.successors());
        group.drive_outside_delivery(|state, now| {
            let preferred = state.transfer.as_ref().and_then(|requested| requested.preferred);
            // A server that has just returned may still count as offline.
            let fits = |peer| {
                successors.is_empty() || successors.contains(&peer) || preferred == Some(peer)
            };
            (state.core.term() == self.term).then(|| state.core.step_down(now, preferred, fits))
        });
        if let Some(own) = group.state.lock().transfer.as_mut().filter(|it| it.term == self.term) {
            own.callers.drain(..).for_each(|caller| _ = caller.send(()));
        }
    }

    /// Waits until the next leader is ready, if there can be one.
    pub async fn await_successor(&self, is_ready: impl Fn() -> bool) {
        let may_come = || self.successors.iter().any(|peer| self.group.is_online(*peer));
        self.poll(ELECTION_MAX, || is_ready() || !may_come()).await;
    }

    /// Waits until the next leader has subscribed to `subject`. Returns whether it has.
    pub async fn await_subscriber(&self, account: &Account, subject: &[u8]) -> bool {
        let has_subscribed = || {
            let leads_again = self.group.led_term() > Some(self.term);
            let is_leaders = |sub: &Arc<Subscription>| {
                sub.subject() == subject && (leads_again || sub.kind().is_shared())
            };
            self.group.leader().is_some() && account.sublist.find(subject, is_leaders).is_some()
        };
        self.await_successor(has_subscribed).await;
        has_subscribed()
    }

    /// Whether one of its callers was [`Group::transfer_by_operator`].
    pub fn is_by_operator(&self) -> bool {
        self.group.state.lock().transfer.as_ref().is_some_and(|it| it.is_by_operator)
    }

    async fn poll(&self, limit: Duration, is_done: impl Fn() -> bool) {
        let (ctx, clock) = (&self.group.ctx, self.group.ctx.hub.env.clock());
        let end = clock.now().after(limit);
        while !is_done() && clock.now() < end && !ctx.tasks.is_cancelled() {
            clock.sleep(POLL).await;
        }
    }
}
