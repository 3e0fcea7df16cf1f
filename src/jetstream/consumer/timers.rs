//! Timers of a consumer, and interest in its deliver subject.

use super::core::Inactivity;
use super::outlet::Out;
use super::{Consumer, State};
use crate::base::{Env, Mono};
use crate::broker::{Account, Endpoint, Posts, Work};
use crate::jetstream::cluster::assignment::ConsumerAssignment;
use crate::jetstream::cluster::table::Change;
use crate::jetstream::deadlines::{Deadlines, HORIZON, Lane, Timed};
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::sync::watch::Receiver;

/// How long a changed state may stay unwritten.
const SAVE_AFTER: Duration = Duration::from_millis(100);

/// The time from a subscription to the first delivery. A request for the consumer's information
/// that was sent with the subscription is read within it, and answered first.
const BOUND_AFTER: Duration = Duration::from_millis(1);

/// A waker that runs the consumer through its timer.
struct TimerWaker {
    consumer: Weak<Consumer>,
    deadlines: Arc<Deadlines>,
    env: Env,
}

impl Wake for TimerWaker {
    fn wake(self: Arc<Self>) {
        self.deadlines.set(self.consumer.clone(), self.env.clock().now().after(BOUND_AFTER));
    }
}

/// Watches whether a subject has subscriptions, in its account and in those that import it.
#[derive(Debug)]
pub struct InterestWatch(Vec<Watch>);

impl InterestWatch {
    /// Whether there are subscriptions now. When that changes, `waker` is woken.
    fn look(&mut self, waker: &Waker) -> bool {
        // Poll every watch, so that each registers the waker.
        let mut any = false;
        for watch in &mut self.0 {
            any |= watch.look(waker);
        }
        any
    }
}

/// Watches one account.
struct Watch {
    interest: Receiver<bool>,
    /// Completes when the interest next changes.
    change: Option<Pin<Box<dyn Future<Output = bool> + Send>>>,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Watch").field(&*self.interest.borrow()).finish()
    }
}

impl Watch {
    fn look(&mut self, waker: &Waker) -> bool {
        loop {
            let change = self.change.get_or_insert_with(|| {
                let mut interest = self.interest.clone();
                interest.mark_unchanged();
                Box::pin(async move { interest.changed().await.is_ok() })
            });
            match change.as_mut().poll(&mut Context::from_waker(waker)) {
                Poll::Ready(true) => self.change = None,
                // Read the value after registering the waker, so that no change is missed.
                Poll::Ready(false) | Poll::Pending => return *self.interest.borrow(),
            }
        }
    }
}

impl Timed for Consumer {
    fn lane(&self) -> Option<Lane> {
        Some(Lane::Assets(self.account.id))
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
                self.save_soon(&mut state);
            }
            if self.is_abandoned(&mut state, posts) {
                let consumer = self.clone();
                self.spawn_blocking(move || consumer.remove_abandoned());
                return;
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
        let Some(account) = self.stream.upgrade().and_then(|stream| stream.account.upgrade())
        else {
            return;
        };
        let (subject, group) = (config.deliver_subject.as_bytes(), config.deliver_group.as_bytes());
        if state.listeners.is_none() {
            let mut places = account.account.importers_of(subject);
            places.push((account.account.clone(), subject.to_vec()));
            let watch = |(account, subject): (Arc<Account>, Vec<u8>)| {
                let interest = account.sublist.watch(&subject, group).ok()?;
                Some(Watch { interest, change: None })
            };
            let watches = places.into_iter().filter_map(watch).collect();
            state.listeners = Some(Box::new(InterestWatch(watches)));
        }
        let Some(listeners) = &mut state.listeners else { return };
        let (deadlines, env) = (self.ctx.deadlines.clone(), self.ctx.hub.env.clone());
        let alarm = Arc::new(TimerWaker { consumer: Arc::downgrade(self), deadlines, env });
        let active = listeners.look(&alarm.into());
        state.core.set_active(active, self.now());
    }

    fn is_abandoned(self: &Arc<Self>, state: &mut State, posts: &mut Posts) -> bool {
        let Some(account) = self.stream.upgrade().and_then(|stream| stream.account.upgrade())
        else {
            return false;
        };
        let mut out = Out::new(self, &account.account, posts);
        !state.busy && state.core.life(self.now(), &mut out) == Inactivity::Over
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

    /// Asks the cluster to delete the consumer, and retries until it has.
    fn request_deletion(self: Arc<Self>) {
        const AGAIN: Duration = Duration::from_secs(5);
        let Some(assignment) = self.replica().map(|replica| replica.assignment()) else { return };
        let gone = ConsumerAssignment {
            subject: String::new(),
            reply: String::new(),
            ..ConsumerAssignment::clone(&assignment)
        };
        let change = Change::ConsumerGone(Arc::new(gone));
        let tasks = self.ctx.tasks.clone();
        tasks.spawn(async move {
            while let Some(cluster) = self.ctx.cluster().filter(|_| self.leads()) {
                cluster.forward(&change);
                drop(cluster);
                self.ctx.hub.env.clock().sleep(AGAIN).await;
            }
        });
    }

    /// Schedules the saving of changed state, and sets the next deadline.
    pub(super) fn after_change(self: &Arc<Self>, state: &mut State) {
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
            state.timer = Some(next);
            let me: Weak<Self> = Arc::downgrade(self);
            self.ctx.deadlines.set(me, next);
        }
    }
}
