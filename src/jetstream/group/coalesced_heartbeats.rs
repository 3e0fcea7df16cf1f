//! Sends and answers the beats that stand in for the heartbeats of quiet groups.
//!
//! A group is only quiet while the servers of all its followers answer beats. So upstream's servers
//! and servers behind route permissions get heartbeats. Nothing here waits for a busy
//! group, which would delay the beats of all others: it falls back to heartbeats, too.

use super::input::Input;
use super::{Group, Node, State};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::base::lock::{Guard, Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::tasks;
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Post, Posts, Service, Work, service};
use crate::raft::core::{BEAT_TIMEOUT, HEARTBEAT, Position, TIMER_GRID};
use crate::raft::wire::{Beat, PeerId, QuietGroup};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The subjects, each followed by the peer that receives them.
const BEATS: &[u8] = b"$NRG.Q.";
const ANSWERS: &[u8] = b"$NRG.QR.";
/// Groups in one beat, which then has about 18 KiB.
const GROUPS_MAX: usize = 512;

/// The beats of this server.
#[derive(Debug)]
pub struct CoalescedHeartbeats {
    node: Arc<Node>,
    /// When each server last answered.
    answered: Mutex<SortedMap<PeerId, Mono>>,
}

impl CoalescedHeartbeats {
    /// Sends and answers beats, forever.
    pub async fn run(node: Arc<Node>) {
        let beats = Arc::new(Self { node, answered: Mutex::new(Rank::Leaf, SortedMap::new()) });
        let (node, hub) = (&beats.node, &beats.node.ctx.hub);
        let endpoint = service::endpoint(hub, Arc::<Self>::downgrade(&beats));
        for kind in [BEATS, ANSWERS] {
            node.subscribe(&endpoint, &[kind, &node.id.0].concat(), kind);
        }
        let clock = hub.env.clock();
        loop {
            let next = clock.now().after(HEARTBEAT).floor(TIMER_GRID);
            let mut idle = node.groups.all();
            idle.retain(|group| group.is_idle.load(Relaxed) && !group.is_stalled());
            for groups in idle.chunks(GROUPS_MAX) {
                service::publish_using(hub, &endpoint, DiskUse::Never, &mut |posts| {
                    beats.send(groups, clock.now(), posts);
                });
                tasks::yield_now().await;
            }
            drop(idle);
            clock.sleep_until(next).await;
        }
    }

    /// Sends a beat for each group that can be quiet, and has the others resume their heartbeats.
    fn send(&self, groups: &[Arc<Group>], now: Mono, posts: &mut Posts) {
        let answering = {
            let mut answered = self.answered.lock();
            answered.retain(|_, at| now.since(*at) < BEAT_TIMEOUT);
            answered.clone()
        };
        let mut by_follower = SortedMap::<PeerId, Vec<QuietGroup<'_>>>::new();
        for group in groups {
            let Some(mut state) = group.state_unless_busy() else {
                group.is_idle.store(false, Relaxed);
                group.defer([Input::ResumeHeartbeats]);
                continue;
            };
            let core = &mut state.core;
            // A beat tells nothing about the route of an account that carries its own traffic.
            if core.is_idle(now) && group.traffic.load().is_system {
                let Position { term, index } = core.last();
                let is_quiet = core.followers().all(|peer| answering.contains_key(&peer));
                let named = is_quiet.then_some(QuietGroup { name: &group.name, term, index });
                core.followers()
                    .for_each(|peer| by_follower.entry(peer).or_default().extend(named));
                if is_quiet {
                    core.suspend_heartbeats(now);
                    continue;
                }
            }
            group.is_idle.store(false, Relaxed);
            if core.is_quiet(now) {
                drop(state);
                posts.later(Arc::new(Resume(group.clone())));
            }
        }
        let peers = self.node.peers();
        for (peer, groups) in by_follower {
            if !groups.is_empty() || peers.is_ours(peer) {
                self.post(posts, BEATS, peer, groups);
            }
        }
    }

    fn answer(&self, mut beat: Beat<'_>, now: Mono, posts: &mut Posts) {
        for named in &mut beat.groups {
            let last = Position { term: named.term, index: named.index };
            let group = self.node.groups.get(named.name);
            let state = group.as_ref().and_then(|group| group.state_unless_busy());
            if !state.is_some_and(|mut state| state.core.beat(now, beat.from, last)) {
                named.term = QuietGroup::REFUSED;
            }
        }
        self.post(posts, ANSWERS, beat.from, beat.groups);
    }

    fn note_answer(&self, answer: &Beat<'_>, now: Mono, posts: &mut Posts) {
        self.answered.lock().insert(answer.from, now);
        for named in &answer.groups {
            let Some(group) = self.node.groups.get(named.name) else { continue };
            let Some(mut state) = group.state_unless_busy() else {
                group.defer([Input::ResumeHeartbeats]);
                continue;
            };
            if named.term == QuietGroup::REFUSED {
                drop(state);
                posts.later(Arc::new(Resume(group.clone())));
            } else {
                state.core.beat_confirmed(now, answer.from, named.term);
            }
        }
    }

    fn post(&self, posts: &mut Posts, kind: &[u8], to: PeerId, groups: Vec<QuietGroup<'_>>) {
        let Some(account) = &self.node.ctx.system else { return };
        let (to, payload) =
            (&[kind, &to.0].concat(), &Beat { from: self.node.id, groups }.encode());
        posts.post_internal(&Post { account, to, subject: to, reply: b"", headers: b"", payload });
    }
}

impl Service for CoalescedHeartbeats {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, posts: &mut Posts) {
        let (now, peers) = (self.node.ctx.hub.env.clock().now(), self.node.peers());
        for arrival in arrivals {
            // The sender becomes a part of a subject and a key, so it has to be a known server.
            match Beat::decode(arrival.payload).filter(|beat| peers.get(beat.from).is_some()) {
                Some(beat) if arrival.sub.sid() == BEATS => self.answer(beat, now, posts),
                Some(answer) => self.note_answer(&answer, now, posts),
                None => {}
            }
        }
    }
}

/// Has a quiet group send heartbeats again.
struct Resume(Arc<Group>);

impl Work for Resume {
    fn disk_use(&self) -> DiskUse {
        self.0.disk_use
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        self.0.dispatch(std::iter::once(Input::ResumeHeartbeats), posts);
    }
}

impl Group {
    /// The state of an open group that has no input, lock or sync to wait for.
    pub(super) fn state_unless_busy(&self) -> Option<Guard<'_, State>> {
        if self.mailbox.is_busy() || self.ctx.hub.env.buggify("busy at a beat") {
            return None;
        }
        let state = self.state.lock_within(Duration::ZERO)?;
        (state.log.is_some() && state.held.is_empty()).then_some(state)
    }
}
