//! The timers of streams, consumers and Raft groups.
//!
//! One task watches all deadlines, and only moves those that are due to their [`TimerLane`]. Each lane
//! with work has a task, so that no account's timers wait for those of another. Owners that use the
//! disk have lanes apart from those that do not.
//!
//! A deadline is only cancelled for an earlier one. When its owner is called, it checks what is due and
//! sets the next deadline; a call that finds nothing to do costs little.

use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::base::limits::TURN_TIME;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::tasks::{self, TaskScope};
use crate::broker::{Endpoint, Hub, Posts, service};
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// Owners set no deadline further ahead than this. That of an owner that is gone stays in the
/// queue until its time, and clients choose these times.
pub const HORIZON: Duration = Duration::from_secs(600);

/// So many groups that are due share one delivery, and thus one write to each route.
const GROUPS_TOGETHER: usize = 64;

/// Owners that are called one after the other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerLane {
    /// The streams, sources and consumers of the account with this id.
    Assets(u32),
    /// The Raft groups of the account with this name. A late heartbeat would cause an election.
    Groups(String),
}

/// A lane's owners with the same use of the disk.
type Line = (TimerLane, DiskUse);

/// An owner of deadlines.
pub trait Timed: Send + Sync {
    /// The owner's lane; `None` if its account is gone.
    fn lane(&self) -> Option<TimerLane>;
    /// Whether its work may wait for the disk.
    fn disk_use(&self) -> DiskUse;
    /// The broker endpoint that publishes the owner's messages.
    fn publisher(&self) -> Arc<Endpoint>;
    /// Runs the work that is due at `now`. As in a delivery, it publishes through `posts`.
    fn due(self: Arc<Self>, now: Mono, posts: &mut Posts);
}

crate::base::debug_by_name!(Timed);

/// The queue.
#[derive(Debug)]
pub struct Deadlines {
    queue: Mutex<Queue>,
    earlier: Notify,
    /// The owners that are due, in each lane that has a task.
    lanes: Mutex<SortedMap<Line, VecDeque<Weak<dyn Timed>>>>,
}

#[derive(Debug, Default)]
struct Queue {
    /// By time; the number keeps equal deadlines in the order of their creation.
    due: SortedMap<(Mono, u64), Weak<dyn Timed>>,
    next: u64,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self {
            queue: Mutex::new(Rank::Timers, Queue::default()),
            earlier: Notify::new(),
            lanes: Mutex::new(Rank::Timers, SortedMap::new()),
        }
    }
}

impl Deadlines {
    /// Schedules a call to `owner` at `at`, unless it is dropped first. Each call adds a deadline,
    /// so an owner with an earlier one queued need not set another.
    pub fn set(&self, owner: Weak<dyn Timed>, at: Mono) {
        self.replace(owner, None, at);
    }

    /// Like [`Deadlines::set`], and cancels the owner's deadline at `old`. Clients that move a
    /// deadline again and again would otherwise fill the queue.
    pub fn replace(&self, owner: Weak<dyn Timed>, old: Option<Mono>, at: Mono) {
        let first = {
            let mut queue = self.queue.lock();
            if let Some(old) = old
                && let Some((&key, _)) =
                    queue.due.range((old, 0)..=(old, u64::MAX)).rfind(|(_, it)| it.ptr_eq(&owner))
            {
                queue.due.remove(&key);
            }
            let first = queue.due.first_key_value().is_none_or(|((first, _), _)| at < *first);
            let number = queue.next;
            queue.next += 1;
            queue.due.insert((at, number), owner);
            first
        };
        if first {
            self.earlier.notify_one();
            tasks::note_woken();
        }
    }

    /// Calls the owners of deadlines as they come due, forever.
    pub async fn run(self: &Arc<Self>, hub: &Arc<Hub>, tasks: &TaskScope) {
        let (clock, disk) = (hub.env.clock(), hub.env.disk());
        loop {
            let now = clock.now();
            let mut turn = now;
            let (due, next) = {
                let mut queue = self.queue.lock();
                let due: Vec<_> =
                    std::iter::from_fn(|| queue.due.pop_first_if(|(at, _)| *at <= now)).collect();
                (due, queue.due.first_key_value().map(|((at, _), _)| *at))
            };
            for (_, owner) in due {
                if let Some(lane) =
                    owner.upgrade().and_then(|it| Some((it.lane()?, disk.present(it.disk_use()))))
                    && self.line_up(&lane, owner)
                {
                    tasks.spawn_abortable(self.clone().serve(hub.clone(), lane));
                }
                if clock.now().since(turn) >= TURN_TIME {
                    tasks::yield_now().await;
                    turn = clock.now();
                }
            }
            match next {
                Some(at) => {
                    tokio::select! {
                        biased;
                        () = self.earlier.notified() => {}
                        () = clock.sleep_until(at) => {}
                    }
                }
                None => self.earlier.notified().await,
            }
        }
    }

    /// Adds an owner to its lane. Returns whether the lane needs a task.
    fn line_up(&self, lane: &Line, owner: Weak<dyn Timed>) -> bool {
        let mut lanes = self.lanes.lock();
        let entry = lanes.entry(lane.clone());
        let is_idle = entry.is_vacant();
        entry.or_default().push_back(owner);
        is_idle
    }

    /// The next owner of a lane. `None` ends the lane's task.
    fn next_of(&self, lane: &Line) -> Option<Weak<dyn Timed>> {
        let mut lanes = self.lanes.lock();
        let next = lanes.get_mut(lane)?.pop_front();
        if next.is_none() {
            lanes.remove(lane);
        }
        next
    }

    /// The next owner of a lane of groups. It does not matter which of them publishes.
    fn next_group_of(&self, lane: &Line) -> Option<Weak<dyn Timed>> {
        self.lanes
            .lock()
            .get_mut(lane)
            .filter(|_| matches!(lane.0, TimerLane::Groups(_)))?
            .pop_front()
    }

    /// Calls an owner, and the groups that can share its delivery.
    fn call(&self, hub: &Arc<Hub>, lane: &Line, owner: &Weak<dyn Timed>) {
        let (Some(owner), clock) = (owner.upgrade(), hub.env.clock()) else { return };
        let (by, now) = (owner.publisher(), clock.now());
        let call = || {
            service::publish_using(hub, &by, lane.1, &mut |posts| {
                owner.clone().due(now, posts);
                let others =
                    std::iter::from_fn(|| self.next_group_of(lane)).take(GROUPS_TOGETHER - 1);
                for other in others.filter_map(|other| other.upgrade()) {
                    other.due(clock.now(), posts);
                    if clock.now().since(now) >= TURN_TIME {
                        break;
                    }
                }
            });
        };
        if catch_unwind(AssertUnwindSafe(call)).is_err() {
            // The owner's `Debug` output reaches the state of all accounts.
            hub.log.error(format_args!("A timer of JetStream panicked"));
        }
    }

    /// Calls the owners of a lane until none is due.
    async fn serve(self: Arc<Self>, hub: Arc<Hub>, lane: Line) {
        let clock = hub.env.clock();
        let mut turn = clock.now();
        while let Some(owner) = self.next_of(&lane) {
            let (own, its) = (self.clone(), lane.clone());
            hub.use_disk(lane.1, move |hub| own.call(hub, &its, &owner)).await;
            if clock.now().since(turn) >= TURN_TIME {
                tasks::yield_now().await;
                turn = clock.now();
            }
        }
    }
}
