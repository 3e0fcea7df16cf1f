//! Delivers the messages that the server's own services publish.
//!
//! A delivery to a service may cause further ones: a stream republishes, a consumer delivers to
//! another stream. Users can tie these into cycles, and imports can multiply them. So a chain of
//! messages has a limited depth and width, and whatever outlasts a turn continues in a task.

use super::disk::Left;
use super::{Batch, Publication, Publisher};
use crate::base::disk::{DiskUse, OVERDUE};
use crate::base::limits::{
    CHAIN_DEEP, CHAIN_DEEP_MESSAGES, CHAIN_MAX, LONG_TURN_TIME, TURN_TIME, WAITING_CHAINS_BYTES,
};
use crate::base::tally::Reservation;
use crate::base::tasks;
use crate::base::{Clock, Mono};
use crate::broker::acknowledger::narrow;
use crate::broker::cache::Scope;
use crate::broker::delivery::OWN_SUBJECT;
use crate::broker::endpoint::Postponed;
use crate::broker::matched::{Matched, Verdict};
use crate::broker::posts::{Dropped, Envelope, Item, Parts, Post, Posts, Provenance};
use crate::broker::return_path::{SERVICES, answer_targets};
use crate::broker::{Account, Endpoint, Hub, Kind, Workspace, untaken};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::MutexGuard;

/// Pieces of work share one delivery up to this much output, so that the acks of many streams reach
/// a client in one write.
const SHARED_BYTES: usize = 16 * 1024;

/// How far the deliveries that one event causes have come.
struct Chain {
    /// How many times in a row messages have caused further ones.
    depth: usize,
    /// The account of the latest messages, once the chain is long.
    account: Option<Arc<Account>>,
    /// A route or gateway with so much unwritten output that no work should add to it.
    congested: Option<Arc<Endpoint>>,
    turn: TurnTimer,
    /// What it counts against that account between its turns.
    charge: Option<Reservation>,
}

impl Chain {
    /// Charges the `rest` of the chain to the account, since it may outlive the connection that
    /// began it. Only a deep chain has messages left, and loses them if there is no room.
    fn charge(&mut self, rest: &mut Posts) {
        self.charge = self.account.as_ref().map(|account| account.waiting_chains.reserve());
        let Some(charge) = &mut self.charge else { return };
        if charge.of_others() > WAITING_CHAINS_BYTES {
            rest.drop_messages(Dropped::Cycle);
        }
        charge.set(rest.capacity());
    }
}

/// Measures a turn in steps, and reads the clock only once there are many.
struct TurnTimer {
    length: Duration,
    steps: usize,
    /// The step at which to read the clock next.
    next_look: usize,
    /// The time and the step of the first look.
    first: Option<(Mono, usize)>,
}

impl TurnTimer {
    const STEPS_PER_LOOK: usize = 32;
    /// So many steps end a turn in which the clock stands still, as in simulations.
    const STEPS_IN_NO_TIME: usize = 512;

    fn new(length: Duration) -> Self {
        Self { length, steps: 0, next_look: Self::STEPS_PER_LOOK, first: None }
    }

    fn is_long(&self) -> bool {
        self.steps >= Self::STEPS_PER_LOOK
    }

    #[inline]
    fn is_over(&mut self, clock: &Clock) -> bool {
        if self.steps < self.next_look {
            return false;
        }
        let now = clock.now();
        let (start, step) = *self.first.get_or_insert((now, self.steps));
        let is_over = now >= start.after(self.length)
            || now == start && self.steps - step > Self::STEPS_IN_NO_TIME;
        if !is_over {
            self.next_look = self.steps + Self::STEPS_PER_LOOK;
        }
        is_over
    }
}

impl Batch {
    /// Delivers the messages that services posted and runs the work that they left. `cause` is the
    /// connection or service whose messages began this.
    pub(in crate::broker) fn deliver_posts(
        &mut self,
        hub: &Arc<Hub>,
        poster: &Arc<Endpoint>,
        cause: &Arc<Endpoint>,
        now: Mono,
    ) {
        let turn = TurnTimer::new(LONG_TURN_TIME);
        let mut chain = Chain { depth: 0, account: None, congested: None, turn, charge: None };
        let rest = self.follow(hub, (poster, cause), now, &mut chain);
        // The reader waits too, also if nothing is left of the chain.
        self.behind = chain.congested.clone().or(self.behind.take());
        if let Some(rest) = rest {
            let rest = go_on(hub.clone(), poster.clone(), rest, chain, cause.postpone());
            hub.tasks.spawn_abortable(rest);
        }
    }

    /// Follows a chain to its end, or returns what is left of it after a turn.
    fn follow(
        &mut self,
        hub: &Arc<Hub>,
        (poster, cause): (&Arc<Endpoint>, &Arc<Endpoint>),
        now: Mono,
        chain: &mut Chain,
    ) -> Option<Posts> {
        let (clock, mut left) = (hub.env.clock(), Left::default());
        let mut posts = std::mem::take(&mut self.posts);
        let is_done = loop {
            if let Some(dropped) = posts.dropped.take() {
                hub.warn_dropped(&dropped.0.name, dropped.1);
            }
            self.deliver_items(hub, poster, now, &posts, chain);
            posts.clear();
            posts.works.append(&mut self.posts.works);
            // Deliver all posted answers before running any work, since clients wait for them.
            if !self.posts.items.is_empty() || self.posts.dropped.is_some() {
                std::mem::swap(&mut posts, &mut self.posts);
                std::mem::swap(&mut posts.works, &mut self.posts.works);
                chain.depth += 1;
                if chain.depth >= CHAIN_DEEP {
                    let most = if chain.depth < CHAIN_MAX { CHAIN_DEEP_MESSAGES } else { 0 };
                    posts.keep(most, Dropped::Cycle);
                    if chain.turn.is_over(clock) {
                        break false;
                    }
                }
                continue;
            }
            chain.depth = 0;
            let most = self.most_disk_use(hub);
            if most < DiskUse::Usual || hub.env.disk().has_occupied() {
                left.take_from(&mut posts.works, most, hub.env.disk());
            }
            if posts.works.is_empty() {
                break true;
            }
            if chain.congested.is_some() || chain.turn.is_over(clock) {
                break false;
            }
            // Work that is added now waits for the delivery of the messages before it.
            for _ in 0..posts.works.len() {
                let Some(work) = posts.works.pop_front() else { break };
                hub.env.disk().step(work.disk_use(), || work.run(&mut posts));
                chain.turn.steps += 1;
                if posts.buffer.len() >= SHARED_BYTES || chain.turn.is_over(clock) {
                    break;
                }
            }
        };
        self.poster = None;
        left.start(hub, poster, cause, self.parked_in.take().as_ref().or(chain.account.as_ref()));
        if !is_done {
            chain.charge(&mut posts);
            return Some(posts);
        }
        self.posts = posts;
        None
    }

    fn deliver_items(
        &mut self,
        hub: &Arc<Hub>,
        poster: &Arc<Endpoint>,
        now: Mono,
        posts: &Posts,
        chain: &mut Chain,
    ) {
        let together = |one: &Item, next: &Item| {
            one.envelope == next.envelope
                || posts.envelopes[one.envelope].goes_with(&posts.envelopes[next.envelope])
        };
        chain.turn.steps += posts.items.len() + posts.buffer.len() / SHARED_BYTES;
        for items in posts.items.chunk_by(together) {
            let Envelope { account, provenance, trace } = &posts.envelopes[items[0].envelope];
            let Provenance { relayed, from, maps, importers, hub: came_by } = provenance;
            let scope = Scope {
                seed: hub.seed,
                account,
                permissions: None,
                from: *from,
                maps: *maps,
                uncached: hub.no_match_cache.load(Ordering::Relaxed),
                relayed,
                importers: *importers,
            };
            let origin = came_by.as_ref().map_or(&[][..], |link| link.origin());
            let by = Publisher {
                hub,
                endpoint: poster,
                posted: true,
                scope,
                origin,
                now,
                sent_after: now,
            };
            // Replication must go on, or the leadership transfer would not end.
            let may_wait = *from != Kind::Internal && hub.publish_pauses.active().is_some();
            let mut last: &[u8] = &[];
            for item in items {
                let parts = item.parts(&posts.buffer);
                let keep = |kept: &mut Posts| {
                    let Parts { to, subject, reply, payload, .. } = parts;
                    let (headers, payload) = payload.split_at(item.headers);
                    let post = Post { account, to, subject, reply, headers, payload };
                    kept.enclose(&post, provenance, trace.clone());
                };
                // Whoever expects an answer repeats its message for the next leader.
                let is_sent_once =
                    || parts.reply.is_empty() || parts.reply.starts_with(b"$JS.ACK.");
                if may_wait
                    && is_sent_once()
                    && hub.publish_pauses.defer(poster, (account, parts.to, *maps), keep)
                {
                    continue;
                }
                if !origin.is_empty() {
                    origin.clone_into(&mut self.origin);
                }
                let mut result = narrow(self.look_up(&by, parts.to), parts.to, parts.reply);
                let publication = Publication {
                    subject: parts.subject,
                    reply: parts.reply,
                    header_size: parts.header_size,
                    size: parts.size,
                    payload: parts.payload,
                    at: parts.at,
                    canonical: true,
                };
                if account.return_paths.may_answer()
                    && result.verdict != Verdict::Reserved
                    && let Some(back) = answer_targets(&by, SERVICES, b"", parts.to)
                {
                    result = back;
                }
                if let Some(trace) = trace {
                    self.trace(&by, &publication, result, &posts.buffer, trace);
                    continue;
                }
                let marks = match parts.subject == parts.to {
                    true => (0, 0),
                    false => (OWN_SUBJECT, parts.to.len() as u32),
                };
                // A run has one set of marks, and one subject unless its result covers a family.
                if marks != (self.marks, self.to_len)
                    || result.free_tail == 0 && parts.subject != last
                {
                    self.end_run();
                }
                ((self.marks, self.to_len), last) = (marks, parts.subject);
                match result.targets.is_empty()
                    && relayed.is_empty()
                    && parts.reply.starts_with(b"$JS.ACK.")
                {
                    true => self.deliver_or_give_back(&by, parts.to, &publication, &result),
                    false => self.deliver(&by, &publication, result),
                }
                if self.has_many_deliveries() {
                    self.flush_messages(&by, &posts.buffer);
                }
            }
            self.flush_messages(&by, &posts.buffer);
            (self.marks, self.to_len) = (0, 0);
            // Replication does not wait for one slow server.
            if *from != Kind::Internal
                && !account.is_system
                && let Some(link) = self.behind.take_if(|link| link.is_congested())
            {
                chain.congested = Some(link);
            }
            if chain.turn.is_long() || chain.congested.is_some() {
                chain.account = Some(account.clone());
            }
        }
    }

    /// Passes a consumer's delivery to a queue group, or gives it back if its subscribers have gone since
    /// the consumer looked. One that a remaining subscriber does not take would come again without end.
    fn deliver_or_give_back(
        &mut self,
        by: &Publisher<'_>,
        to: &[u8],
        delivery: &Publication<'_>,
        result: &Rc<Matched>,
    ) {
        self.end_run();
        self.has_picked = false;
        self.deliver(by, delivery, result.clone());
        self.end_run();
        let have_gone = || match &result.members[..] {
            [] => !by.scope.account.has_interest(to),
            members => members.iter().all(|member| member.subs[0].is_closed()),
        };
        if !self.has_picked && have_gone() {
            untaken::give_back(by.scope.account, delivery.reply, &mut self.posts);
        }
    }
}

/// Waits for the account's turn; `None` if the chain that has it may be waiting for the disk.
async fn turn_in<'a>(hub: &Hub, account: &'a Account) -> Option<MutexGuard<'a, ()>> {
    let mut turn = std::pin::pin!(account.turns.lock());
    loop {
        let turn = hub.env.clock().timeout(OVERDUE, &mut turn).await;
        if turn.is_some() || hub.env.disk().is_slow() {
            return turn;
        }
    }
}

/// Follows the `rest` of a chain in short turns. The chains of one account take their turns one
/// after the other, so that other tasks wait for one turn however many chains there are.
async fn go_on(
    hub: Arc<Hub>,
    poster: Arc<Endpoint>,
    rest: Posts,
    mut chain: Chain,
    mut postponed: Postponed,
) {
    /// The connection that caused a chain waits for so many of its steps.
    const AWAITED_STEPS: usize = 32 * 1024;
    let (mut rest, mut steps) = (Some(rest), 0_usize);
    while let Some(posts) = rest {
        steps = steps.saturating_add(chain.turn.steps);
        if steps > AWAITED_STEPS {
            postponed.release();
        }
        if let Some(link) = chain.congested.take() {
            link.out.uncongested().await;
        }
        let account = chain.account.clone();
        let _turn = match &account {
            Some(account) => turn_in(&hub, account).await,
            None => None,
        };
        tasks::yield_now().await;
        chain.turn = TurnTimer::new(TURN_TIME);
        rest = Workspace::with(&hub, |_, batch| {
            batch.posts = posts;
            batch.follow(&hub, (&poster, &poster), hub.env.clock().now(), &mut chain)
        });
    }
}
