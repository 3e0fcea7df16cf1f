//! Removes the messages of a size-limited interest stream that only this follower has.
//!
//! Upstream's servers each remove a deleted consumer's messages by themselves, without an entry. This
//! server follows the leader's store instead, since its table may lack a newer consumer. As a leader
//! it could ask nobody, and the surplus would displace wanted messages. So until it has compared, it
//! leaves the lead to upstream's servers. If none is left, `remembered.rs` takes over.

use super::Replica;
use super::catch_up::POLL;
use super::state::Timer;
use crate::base::Mono;
use crate::jetstream::group::Group;
use crate::jetstream::stream::{Stream, retention};
use crate::model::RetentionPolicy;
use crate::raft::core::HEARTBEAT;
use crate::raft::wire::PeerId;
use std::sync::Arc;
use std::time::Duration;

/// A search rests this many times as long as it has read from the leader.
const REST_FACTOR: u32 = 9;
/// How long a new leader waits for an upstream server that was not among the first to answer it.
const ANSWER_WAIT: Duration = Duration::from_millis(500);
/// How long it waits to learn what its peers run, if this server has just started.
const REPORT_WAIT: Duration = Duration::from_secs(3);

/// A replica's searches for surplus messages.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    /// Where the next one begins, if one is due.
    from: Option<u64>,
    is_running: bool,
    /// When the next one may begin.
    rests_until: Mono,
    /// This replica has passed the lead on, and no other has led since.
    pub has_declined: bool,
}

impl Surplus {
    /// A leader can ask nobody.
    pub fn cancel(&mut self) {
        self.from = None;
    }

    fn may_decline(&self) -> bool {
        (self.from.is_some() || self.is_running) && !self.has_declined
    }
}

impl Replica {
    /// As a follower in a mixed group, soon removes the messages from `seq` on that the leader lacks.
    pub fn remove_surplus_soon(self: &Arc<Self>, stream: &Arc<Stream>, seq: u64) {
        if stream.config().retention == RetentionPolicy::Interest
            && retention::has_size_limit(stream)
            && !self.leads()
        {
            self.plan_surplus_search(|it| {
                it.from = Some(it.from.map_or(seq, |from| from.min(seq)))
            });
        }
    }

    /// Makes a `change`, and sets the timer if a search is due and none runs.
    fn plan_surplus_search(self: &Arc<Self>, change: impl FnOnce(&mut Surplus)) {
        let (now, mut state) = (self.ctx.hub.env.clock().now(), self.state.lock());
        change(&mut state.surplus);
        let Surplus { from, is_running, rests_until, .. } = state.surplus;
        drop(state);
        if from.is_some() && !is_running {
            // The leader needs a moment for its own removals.
            self.set_timer(Timer::Surplus, HEARTBEAT.max(rests_until.max(now).since(now)));
        }
    }

    pub(super) fn begin_surplus_search(self: &Arc<Self>, stream: &Arc<Stream>) {
        let mut state = self.state.lock();
        let surplus = &mut state.surplus;
        let Some(from) = surplus.from.take_if(|_| !surplus.is_running) else { return };
        surplus.is_running = true;
        drop(state);
        let (replica, stream) = (self.clone(), stream.clone());
        self.ctx.tasks.spawn_blocking_task(async move {
            replica.remove_surplus(&stream, from).await;
            replica.plan_surplus_search(|surplus| surplus.is_running = false);
        });
    }

    async fn remove_surplus(self: &Arc<Self>, stream: &Arc<Stream>, from: u64) {
        let group = self.group().filter(|_| !self.leads() && !self.ctx.tasks.is_cancelled());
        let Some((node, group)) = self.node().zip(group) else { return };
        // Under one of our leaders, the surplus may still be from the time of one of upstream's.
        let is_ours = |peer| peer == node.id || node.peers().is_ours(peer);
        if group.peers().into_iter().all(is_ours) && !stream.has_undecided() {
            return;
        }
        let clock = self.ctx.hub.env.clock();
        let began = clock.now();
        if group.leader().is_some_and(|leader| leader != node.id)
            && !self.is_catching_up()
            && let Some(gaps) = self.ask_for_gaps(stream, &group, 0, Some(from)).await
            && self.lifecycle.has(&group)
        {
            self.void_comparison();
            stream.remove_gaps(&gaps);
            self.void_comparison();
            let now = clock.now();
            self.state.lock().surplus.rests_until = now.after(now.since(began) * REST_FACTOR);
        } else {
            self.remove_surplus_soon(stream, from);
        }
    }

    /// Passes the lead of `term` to one of upstream's servers if a search is pending. Returns whether it
    /// did. Blocks.
    pub(super) async fn declines_lead(&self, group: &Arc<Group>, term: u64) -> bool {
        if !self.state.lock().surplus.may_decline() || self.leads() {
            return false;
        }
        let (clock, staying) = (self.ctx.hub.env.clock(), self.assignment().group.staying());
        let began = clock.now();
        while self.lifecycle.has(group) && group.led_term() == Some(term) {
            let (status, mut wait) = (group.status(), Duration::ZERO);
            for peer in
                status.peers.iter().filter(|it| it.id != status.id && staying.contains(&it.id))
            {
                let is_heard = peer.heard.is_some_and(|at| status.now.since(at) < HEARTBEAT);
                match self.is_upstream(peer.id) {
                    Some(true) if is_heard && peer.index >= status.commit => {
                        self.state.lock().surplus.has_declined = true;
                        return group.step_down(Some(peer.id));
                    }
                    Some(false) => {}
                    None if is_heard => wait = REPORT_WAIT,
                    _ => wait = wait.max(ANSWER_WAIT),
                }
            }
            if status.now.since(began) >= wait {
                return false;
            }
            clock.sleep(POLL).await;
        }
        // The term is over, and leading now would cancel the search.
        true
    }

    /// Whether a peer is a running server of upstream; `None` until it has reported.
    fn is_upstream(&self, peer: PeerId) -> Option<bool> {
        let peers = self.node()?.peers();
        peers.get(peer).map(|known| !known.offline && !peers.is_ours(peer))
    }
}
