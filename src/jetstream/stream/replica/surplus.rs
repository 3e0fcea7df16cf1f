//! Removes the messages of a size-limited interest stream that only this follower has.
//!
//! Upstream's servers each remove a deleted consumer's messages by themselves, without an entry. This
//! server follows the leader's store instead, since its table may lack a newer consumer. As a leader
//! it could ask nobody, and the surplus would displace wanted messages. So until it has compared, it
//! leaves the lead to upstream's servers. If none is left, `backlogs.rs` takes over.

use super::Replica;
use super::catch_up::POLL;
use crate::base::Mono;
use crate::jetstream::group::Group;
use crate::jetstream::stream::{Stream, retention};
use crate::model::RetentionPolicy;
use crate::raft::core::HEARTBEAT;
use crate::raft::wire::PeerId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// A search rests this many times as long as it has read from the leader.
const REST_FACTOR: u32 = 9;
/// How long a new leader waits for an upstream server that was not among the first to answer it.
const ANSWER_WAIT: Duration = Duration::from_millis(500);
/// How long it waits to learn what its peers run, if this server has just started.
const REPORT_WAIT: Duration = Duration::from_secs(3);

/// A replica's searches for surplus messages.
#[derive(Debug)]
pub(super) struct Surplus {
    /// Where the scheduled one begins; `u64::MAX` for none.
    from: AtomicU64,
    /// When the next one may begin. It is locked while one runs.
    rests_until: tokio::sync::Mutex<Mono>,
    /// This replica has passed the lead on, and no other has led since.
    has_declined: AtomicBool,
}

impl Default for Surplus {
    fn default() -> Self {
        Self { from: u64::MAX.into(), rests_until: Mono(0).into(), has_declined: false.into() }
    }
}

impl Surplus {
    /// Notes that another server leads.
    pub fn note_other_leader(&self) {
        self.has_declined.store(false, Ordering::Relaxed);
    }

    fn is_pending(&self) -> bool {
        self.from.load(Ordering::SeqCst) != u64::MAX || self.rests_until.try_lock().is_err()
    }
}

impl Replica {
    /// As a follower in a mixed group, soon removes the messages from `seq` on that the leader lacks.
    pub fn remove_surplus_soon(self: &Arc<Self>, stream: &Arc<Stream>, seq: u64) {
        if stream.config().retention == RetentionPolicy::Interest
            && retention::has_size_limit(stream)
            && !self.leads()
            && self.surplus.from.fetch_min(seq, Ordering::SeqCst) == u64::MAX
        {
            let (replica, own) = (self.clone(), stream.clone());
            stream.ctx.tasks.spawn_blocking_task(async move { replica.remove_surplus(&own).await });
        }
    }

    async fn remove_surplus(self: &Arc<Self>, stream: &Arc<Stream>) {
        let clock = stream.ctx.hub.env.clock();
        let mut rests_until = self.surplus.rests_until.lock().await;
        let group = || self.group().filter(|_| !self.leads() && !stream.ctx.tasks.is_cancelled());
        // The leader needs a moment for its own removals.
        let begins = clock.now().after(HEARTBEAT).max(*rests_until);
        while clock.now() < begins && group().is_some() {
            clock.sleep(POLL).await;
        }
        let from = self.surplus.from.swap(u64::MAX, Ordering::SeqCst);
        let Some(group) = group() else { return };
        let Some(node) = self.node() else { return };
        // Under one of our leaders, the surplus may still be from the time of one of upstream's.
        let is_ours = |peer| peer == node.id || node.peers().is_ours(peer);
        if group.peers().into_iter().all(is_ours) && !stream.has_undecided() {
            return;
        }
        if group.leader().is_some_and(|leader| leader != node.id)
            && !self.is_catching_up()
            && let Some(gaps) = self.ask_for_gaps(stream, &group, 0, Some(from)).await
            && self.lifecycle.has(&group)
        {
            stream.remove_gaps(&gaps);
            *rests_until = clock.now().after(clock.now().since(begins) * REST_FACTOR);
        } else {
            self.remove_surplus_soon(stream, from);
        }
    }

    /// Passes the lead of `term` to one of upstream's servers if a search is pending. Returns whether it
    /// did. Blocks.
    pub(super) async fn declines_lead(
        &self,
        stream: &Stream,
        group: &Arc<Group>,
        term: u64,
    ) -> bool {
        if !self.surplus.is_pending()
            || self.leads()
            || self.surplus.has_declined.load(Ordering::Relaxed)
        {
            return false;
        }
        let (clock, staying) = (stream.ctx.hub.env.clock(), self.assignment().group.staying());
        let began = clock.now();
        while self.lifecycle.has(group) && group.led_term() == Some(term) {
            let (status, mut wait) = (group.status(), Duration::ZERO);
            for peer in
                status.peers.iter().filter(|it| it.id != status.id && staying.contains(&it.id))
            {
                let is_heard = peer.heard.is_some_and(|at| status.now.since(at) < HEARTBEAT);
                match self.is_upstream(peer.id) {
                    Some(true) if is_heard && peer.index >= status.commit => {
                        self.surplus.has_declined.store(true, Ordering::Relaxed);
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
