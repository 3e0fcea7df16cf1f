//! What a stream's replica remembers beside its store and its log, and its timers.

use super::{Replica, admission, compare, damage, feed, known_consumers, reopened};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::broker::{Endpoint, Posts, Subscription};
use crate::jetstream::deadlines::{Timed, TimerLane};
use crate::jetstream::stream::{Stream, retention};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The usual delay of a timer, in which repeated calls for its work add up to one.
pub(super) const SOON: Duration = Duration::from_millis(250);

/// Marks a timer whose work waits for a thread.
const FIRED: Mono = Mono(u64::MAX);

/// All under one lock, which calls nothing.
#[derive(Debug, Default)]
pub(super) struct State {
    timers: [Option<Mono>; Timer::ALL.len()],
    /// The stream predates its group, so the other replicas need its state.
    pub has_initial_state: bool,
    pub opened: reopened::Opened,
    pub comparison: compare::Comparison,
    pub stale_table: known_consumers::StaleTable,
    pub sweeps: admission::Sweeps,
    pub admissions: admission::Admissions,
    /// The catch-ups that it serves, by peer.
    pub feeds: HashMap<String, feed::Feed>,
    pub damage: damage::Damage,
    pub is_scrubbing: bool,
    /// The subscriptions for direct gets, in the stream's account.
    pub direct: Vec<Arc<Subscription>>,
    /// It has not become current for a direct get since those were last checked.
    pub has_refused_gets: bool,
}

/// Work that a replica does after a delay, on a blocking thread.
#[derive(Clone, Copy, Debug)]
pub(super) enum Timer {
    /// Remove the messages that no consumer needs.
    Retention,
    /// See [`Replica::remove_acknowledged`].
    Acks,
    /// Check which direct gets it can serve.
    DirectGets,
    /// See `compare.rs`.
    Comparison,
    /// Repeat a comparison that has left a question open.
    NextComparison,
    /// See `scrub.rs`.
    Scrub,
}

impl Timer {
    const ALL: [Self; 6] = [
        Self::Retention,
        Self::Acks,
        Self::DirectGets,
        Self::Comparison,
        Self::NextComparison,
        Self::Scrub,
    ];
}

impl Replica {
    /// Sets a timer, unless it is set already.
    pub(super) fn set_timer(self: &Arc<Self>, timer: Timer, delay: Duration) {
        let at = self.ctx.hub.env.clock().now().after(delay);
        let mut state = self.state.lock();
        if state.timers[timer as usize].is_none() {
            state.timers[timer as usize] = Some(at);
            drop(state);
            self.ctx.deadlines.set(Arc::<Self>::downgrade(self), at);
        }
    }

    /// Does a timer's work without its delay.
    pub(super) fn run_now(self: &Arc<Self>, timer: Timer, stream: &Arc<Stream>) {
        if self.state.lock().timers[timer as usize].replace(FIRED) != Some(FIRED) {
            let (replica, own) = (self.clone(), stream.clone());
            stream.spawn_blocking(move || replica.run(timer, &own));
        }
    }

    /// Soon removes the messages that no consumer needs.
    pub fn enforce_retention_soon(self: &Arc<Self>) {
        self.set_timer(Timer::Retention, SOON);
    }

    /// Soon rechecks which direct gets this replica serves.
    pub(in crate::jetstream::stream) fn update_direct_subscriptions_soon(self: &Arc<Self>) {
        self.set_timer(Timer::DirectGets, SOON);
    }

    fn run(self: &Arc<Self>, timer: Timer, stream: &Arc<Stream>) {
        self.state.lock().timers[timer as usize] = None;
        match timer {
            Timer::Retention => {
                retention::enforce_in_background(stream);
                self.admit_waiting(stream);
            }
            Timer::Acks => self.remove_acknowledged(stream),
            Timer::DirectGets => self.update_direct_subscriptions(),
            Timer::Comparison => self.begin_comparison(stream),
            Timer::NextComparison => self.compare_again(),
            Timer::Scrub if self.has_peers() => self.scrub(stream),
            Timer::Scrub => {}
        }
    }
}

impl Timed for Replica {
    fn disk_use(&self) -> DiskUse {
        DiskUse::Never
    }

    fn lane(&self) -> Option<TimerLane> {
        self.stream.upgrade()?.lane()
    }

    fn publisher(&self) -> Arc<Endpoint> {
        self.endpoint.clone()
    }

    fn due(self: Arc<Self>, now: Mono, _: &mut Posts) {
        let Some(stream) = self.stream.upgrade() else { return };
        for timer in Timer::ALL {
            if self.state.lock().timers[timer as usize].is_some_and(|at| at <= now) {
                self.run_now(timer, &stream);
            }
        }
    }
}
