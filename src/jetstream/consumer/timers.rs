//! Timers of a consumer, and interest in its deliver subject.

use super::core::Inactivity;
use super::inbox::IndexedInbox;
use super::outlet::Out;
use super::{Consumer, State, StreamExt};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::broker::sublist::Watcher;
use crate::broker::{Account, Endpoint, Posts, Work};
use crate::jetstream::context::Context;
use crate::jetstream::deadlines::{HORIZON, Timed, TimerLane};
use crate::jetstream::plan::table::Change;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long a changed state may stay unwritten.
const SAVE_AFTER: Duration = Duration::from_millis(100);

/// The time from a subscription to the first delivery. A request for the consumer's information
/// that was sent with the subscription is read within it, and answered first.
const BOUND_AFTER: Duration = Duration::from_millis(1);

/// The time between two attempts to remove an inactive consumer. A request to the meta leader may
/// get lost.
const REMOVE_AGAIN: Duration = Duration::from_secs(5);

/// Runs the consumer through its timer when its deliver subject gets or loses its subscribers.
#[derive(Debug)]
pub struct InterestWatch {
    consumer: Weak<Consumer>,
    ctx: Arc<Context>,
    /// The accounts that import the subject, and its name there.
    importers: Box<[(Weak<Account>, Vec<u8>)]>,
    /// A timer is set since the consumer last looked, so further changes need none.
    is_armed: AtomicBool,
    /// `importers` is no longer right, after a reload or since an account was loaded.
    is_outdated: AtomicBool,
    /// Lets users with grants find the consumer by its deliver subject.
    _inbox: Option<IndexedInbox>,
}

impl Watcher for InterestWatch {
    fn changed(&self) {
        if self.is_armed.swap(true, Ordering::SeqCst) {
            return;
        }
        let at = self.ctx.hub.env.clock().now().after(BOUND_AFTER);
        self.ctx.deadlines.set(self.consumer.clone(), at);
    }

    fn importers_changed(&self) {
        self.is_outdated.store(true, Ordering::SeqCst);
        self.changed();
    }
}

impl Timed for Consumer {
    fn disk_use(&self) -> DiskUse {
        self.steps.disk_use()
    }

    fn lane(&self) -> Option<TimerLane> {
        Some(TimerLane::Assets(self.account.id))
    }

    fn publisher(&self) -> Arc<Endpoint> {
        self.endpoint.clone()
    }

    fn due(self: Arc<Self>, now: Mono, posts: &mut Posts) {
        let goes_on = {
            let mut state = self.state.lock();
            if state.closed || state.is_follower {
                return;
            }
            state.timer.take_if(|at| *at <= now);
            self.watch_interest(&mut state);
            let goes_on = state.paused && !self.pauses(&state);
            if state.save_at.is_some_and(|at| at <= now) {
                self.save_soon(posts);
            }
            if self.is_abandoned(&mut state, posts) {
                return self.remove_soon(&mut state, now);
            }
            goes_on
        };
        if goes_on {
            self.publish_pause_advisory(posts);
        }
        self.run(posts);
    }
}

impl Consumer {
    /// Sets the consumer's timer to fire at once.
    pub(super) fn fire_timer_now(self: &Arc<Self>) {
        let me: Weak<Self> = Arc::downgrade(self);
        self.ctx.deadlines.set(me, Mono(0));
    }

    /// Notes whether the deliver subject has subscriptions, and has the timer called when that
    /// changes.
    pub(super) fn watch_interest(self: &Arc<Self>, state: &mut State) {
        let config = state.core.config().clone();
        if config.deliver_subject.is_empty() {
            return;
        }
        let (subject, group) = (config.deliver_subject.as_bytes(), config.deliver_group.as_bytes());
        let watch = state.listeners.get_or_insert_with(|| self.watch(subject, group));
        watch.is_armed.store(false, Ordering::SeqCst);
        if watch.is_outdated.load(Ordering::SeqCst) {
            *watch = self.watch(subject, group);
        }
        let is_imported = |(account, subject): &(Weak<Account>, Vec<u8>)| {
            account.upgrade().is_some_and(|account| account.sublist.has_exactly(subject, group))
        };
        let active = self.account.sublist.has_exactly(subject, group)
            || watch.importers.iter().any(is_imported);
        state.core.set_active(active, self.now());
    }

    /// Watches a subject in the consumer's account, and in those that import it.
    fn watch(self: &Arc<Self>, subject: &[u8], group: &[u8]) -> Arc<InterestWatch> {
        let importers = self.account.importers_of(subject);
        let weak = |(account, subject): &(Arc<Account>, Vec<u8>)| {
            (Arc::downgrade(account), subject.clone())
        };
        let watch = Arc::new(InterestWatch {
            consumer: Arc::downgrade(self),
            ctx: self.ctx.clone(),
            importers: importers.iter().map(weak).collect(),
            _inbox: IndexedInbox::new(self),
            is_armed: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
        });
        let imported = importers.iter().map(|(account, subject)| (account, &subject[..]));
        for (account, subject) in imported.chain([(&self.account, subject)]) {
            account.sublist.watch(subject, group, Arc::<InterestWatch>::downgrade(&watch));
        }
        // Nobody tells of an import that came before the watch was in place.
        let by_id = |(account, subject): (Arc<Account>, Vec<u8>)| (account.id, subject);
        let now = self.account.importers_of(subject);
        if !now.into_iter().map(by_id).eq(importers.into_iter().map(by_id)) {
            watch.importers_changed();
        }
        watch
    }

    fn is_abandoned(self: &Arc<Self>, state: &mut State, posts: &mut Posts) -> bool {
        let Some(account) = self.stream.upgrade().and_then(|stream| stream.account.upgrade())
        else {
            return false;
        };
        let mut out = Out::new(self, &account.account, posts);
        !state.busy && state.core.life(self.now(), &mut out) == Inactivity::Over
    }

    /// Attempts the removal, unless the last attempt is recent: clients can have the timer called
    /// at will.
    fn remove_soon(self: &Arc<Self>, state: &mut State, now: Mono) {
        if now >= state.removal_at {
            state.removal_at = now.after(REMOVE_AGAIN);
            let me: Weak<Self> = Arc::downgrade(self);
            self.ctx.deadlines.set(me, state.removal_at);
            let consumer = self.clone();
            self.spawn_blocking(move || consumer.remove_abandoned());
        }
    }

    /// Deletes the inactive consumer, unless a new one has its name by now. Blocks.
    fn remove_abandoned(self: Arc<Self>) {
        let Some(stream) = self.stream.upgrade() else { return };
        let is_there = stream.consumer(&self.name).is_ok_and(|other| Arc::ptr_eq(&other, &self));
        if is_there && !self.is_direct() && self.ctx.is_clustered() {
            return self.request_deletion();
        }
        if is_there && let Err(e) = stream.delete_consumer(&self.name) {
            let consumer = self.label();
            self.ctx.hub.log.error(format_args!("Consumer '{consumer}' was not removed: {e}"));
        }
    }

    /// Asks the cluster to delete the consumer.
    fn request_deletion(&self) {
        let Some(replica) = self.replica().filter(|replica| replica.leads()) else { return };
        // A leader that is cut off does not see the clients of its successor.
        let confirmed = replica.group().map(|group| group.confirm_leader());
        self.ctx.tasks.spawn_abortable(async move {
            if let Some(confirmed) = confirmed
                && confirmed.await.is_err()
            {
                return;
            }
            if let Some(node) = replica.node() {
                node.forward(&Change::ConsumerGone(Arc::new(replica.assignment().for_removal())));
            }
        });
    }

    /// Schedules the saving of changed state, and sets the next deadline.
    pub(super) fn after_change(self: &Arc<Self>, state: &mut State) {
        if let Some(held) = &mut state.pending_held {
            held.set(state.core.pending_memory());
        }
        let now = self.ctx.hub.env.clock().now();
        if state.core.take_changed() && !state.volatile && state.save_at.is_none() {
            state.save_at = Some(now.after(SAVE_AFTER));
        }
        let due = state.core.next_due(self.ctx.now_ns(), now.0 as i64);
        let due = due.map(|at| Mono(u64::try_from(at).unwrap_or(0)));
        let Some(next) = [due, state.save_at].into_iter().flatten().min() else { return };
        // A past deadline could not be met just now; wait a little, so that the timer does not
        // spin.
        let next = next.clamp(now.after(Duration::from_millis(1)), now.after(HORIZON));
        if state.timer.is_none_or(|at| at > next) {
            let me: Weak<Self> = Arc::downgrade(self);
            self.ctx.deadlines.replace(me, state.timer.replace(next), next);
        }
    }
}
