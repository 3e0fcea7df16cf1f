//! A stream's deadlines: expiry, schedules, syncs and idle batches.

use super::atomic::Abandoned;
use super::check::Origin;
use super::{Incoming, Stream, Turn, upkeep};
use crate::base::Mono;
use crate::base::disk::DiskUse;
use crate::base::text::go_duration;
use crate::broker::{Endpoint, Posts};
use crate::jetstream::deadlines::{HORIZON, Timed, TimerLane};
use crate::store::stream::Effects;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Work with a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Remove expired messages, or have the log do so.
    Expire,
    /// Publish the messages of due schedules.
    Schedules,
    /// Expire message ids from the duplicate window.
    Ids,
    /// Abandon idle batches.
    Batches,
    /// Write the committed messages that are only in the log and in the store's buffer.
    Flush,
    /// Sync the store.
    Sync,
    /// Write the index and compact the files.
    Upkeep,
    /// Compact the files, because there is space to reclaim.
    Reclaim,
    /// Check the waiting messages that a spent turn has left.
    Waiting,
}

const TASKS: usize = 9;

/// The least time between two runs of the timer, which takes the lock from publishers.
const PAUSE_NS: i64 = 50_000_000;

/// The least change between the two clocks that counts as a step of the wall clock.
const STEP_NS: u64 = 1_000_000_000;

/// The deadline of each task, in nanoseconds since the Unix epoch.
#[derive(Debug, Default)]
pub struct TaskDeadlines {
    due: [Option<i64>; TASKS],
    /// When the timer fires, on the wall and monotonic clocks.
    armed: Option<(i64, Mono)>,
    /// Wall time less monotonic time. A step of the wall clock changes it.
    offset_ns: Option<i64>,
}

/// A timer to set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timer {
    at: Mono,
    /// The time of the one that it replaces.
    old: Option<Mono>,
}

impl TaskDeadlines {
    /// Sets a task's deadline, unless it has an earlier one.
    pub fn plan(&mut self, task: Task, at_ns: i64) {
        let due = &mut self.due[task as usize];
        *due = Some(due.map_or(at_ns, |due| due.min(at_ns)));
    }

    /// Whether a task is due. If so, its deadline is cleared.
    fn take(&mut self, task: Task, now_ns: i64) -> bool {
        self.due[task as usize].take_if(|due| *due <= now_ns).is_some()
    }

    /// A new timer, unless one is set early enough. `now` and `now_ns` are the
    /// monotonic and the wall clock.
    pub fn arm(&mut self, now: Mono, now_ns: i64) -> Option<Timer> {
        let offset = now_ns.saturating_sub_unsigned(now.0);
        if self.offset_ns.replace(offset).is_some_and(|old| old.abs_diff(offset) > STEP_NS) {
            // Otherwise a step back would put off the next sync. A task that runs early plans anew.
            self.due.iter_mut().flatten().for_each(|due| *due = now_ns);
            self.armed = None;
        }
        let next = self.due.into_iter().flatten().min()?;
        if self.armed.is_some_and(|(armed, _)| armed <= next) {
            return None;
        }
        let pause = u64::try_from(next.saturating_sub(now_ns)).unwrap_or(0);
        let at = now.after(Duration::from_nanos(pause).min(HORIZON));
        Some(Timer { at, old: self.armed.replace((next, at)).map(|(_, old)| old) })
    }

    /// Notes that the timer fired. Timers for later deadlines may still be queued.
    fn called(&mut self, now: Mono) {
        self.armed.take_if(|(_, at)| *at <= now);
    }
}

impl Timed for Stream {
    fn disk_use(&self) -> DiskUse {
        Stream::disk_use(self)
    }

    fn lane(&self) -> Option<TimerLane> {
        Some(TimerLane::Assets(self.account.upgrade()?.account.id))
    }

    fn publisher(&self) -> Arc<Endpoint> {
        self.endpoint().clone()
    }

    fn due(self: Arc<Self>, now: Mono, posts: &mut Posts) {
        let mut wants_upkeep = None;
        self.lock().ingest.task_deadlines.called(now);
        self.turn(posts, |turn| wants_upkeep = turn.run_due());
        if let Some(task) = wants_upkeep {
            upkeep::begin(&self, task);
        }
    }
}

impl Stream {
    /// Sets the timer for the earliest deadline.
    pub(super) fn arm(self: &Arc<Self>, Timer { at, old }: Timer) {
        let own: Weak<dyn Timed> = Arc::<Self>::downgrade(self) as _;
        self.ctx.deadlines.replace(own, old, at);
    }
}

impl Turn<'_> {
    /// Sets a task's deadline.
    pub(super) fn plan(&mut self, task: Task, at_ns: i64) {
        self.ingest.task_deadlines.plan(task, at_ns.max(self.now_ns.saturating_add(PAUSE_NS)));
    }

    /// Sets the deadline for the next schedule.
    pub(super) fn plan_schedules(&mut self) {
        let armed = self.ingest.task_deadlines.due[Task::Schedules as usize];
        let schedules = self.store.schedules();
        if let Some(at_ns) = schedules.and_then(|all| all.wake_up(self.now_ns, armed)) {
            self.plan(Task::Schedules, at_ns);
        }
    }

    /// Runs due tasks. Returns the upkeep that is due, which needs a blocking thread.
    fn run_due(&mut self) -> Option<Task> {
        let now_ns = self.now_ns;
        let mut due = |task| self.ingest.task_deadlines.take(task, now_ns);
        let (expire, schedules, ids) = (due(Task::Expire), due(Task::Schedules), due(Task::Ids));
        let (batches, sync) = (due(Task::Batches), due(Task::Sync));
        let reclaim = due(Task::Reclaim).then_some(Task::Reclaim);
        let upkeep = due(Task::Upkeep).then_some(Task::Upkeep).or(reclaim);
        self.is_changed |= due(Task::Flush);
        if due(Task::Waiting) {
            self.take_waiting();
        }
        if expire {
            self.enforce_limits();
        }
        if schedules && self.sends_acks() {
            self.run_schedules();
        }
        if ids {
            match self.store.expire_ids(now_ns) {
                Ok(next) => next.into_iter().for_each(|next| self.plan(Task::Ids, next)),
                Err(e) => self.store_failed(e),
            }
        }
        if batches {
            self.abandon_expired_batches();
        }
        self.wants_sync |= sync;
        upkeep
    }

    /// Removes what has expired by `time_ns`, and adds a delete marker where a subject becomes empty.
    pub(super) fn expire(&mut self, time_ns: i64) {
        let before = self.store.fast_state();
        let next = self.store.expire(time_ns);
        // A change without messages wakes all consumers, and an interest stream gets a tick for each new one.
        self.is_changed |= next.is_err() || self.store.fast_state() != before;
        match next {
            Ok(Some(next)) => self.plan(Task::Expire, next),
            Ok(None) => {}
            Err(e) => return self.store_failed(e),
        }
        let mut effects = Effects::default();
        self.take_effects(&mut effects);
        self.is_changed |= !effects.expired.is_empty();
        for expired in std::mem::take(&mut effects.expired) {
            if !self.sends_acks() || expired.marker && self.is_congested() {
                // The leader proposes the removal or the marker. Until then the store repeats it.
            } else if expired.marker && !self.would_misplace_marker(&expired.subject) {
                self.store_delete_marker(&expired.subject);
            } else if self.is_replicated() {
                self.propose_removal(expired.seq);
            } else if let Err(e) = self.store.remove(expired.seq) {
                return self.store_failed(e);
            }
        }
    }

    /// Replicas that read no stamps transform the subject of every entry, also of a marker.
    fn would_misplace_marker(&mut self, subject: &[u8]) -> bool {
        self.is_replicated() && *self.rules.subject(subject, &mut self.ingest.rng) != *subject
    }

    /// Replaces a subject's messages with a delete marker.
    fn store_delete_marker(&mut self, subject: &[u8]) {
        let seconds = u64::try_from(self.rules.marker_ttl_s()).unwrap_or(0);
        let ttl = go_duration(Duration::from_secs(seconds));
        let headers = format!(
            "NATS/1.0\r\nNats-Marker-Reason: MaxAge\r\nNats-TTL: {ttl}\r\nNats-Rollup: sub\r\n\r\n"
        );
        let headers = headers.as_bytes();
        self.store_generated(
            &Incoming { subject, reply: b"", headers, payload: b"" },
            Origin::Marker,
        );
    }

    /// Stores a message that the stream itself produced. Returns whether it was accepted.
    pub(super) fn store_generated(&mut self, message: &Incoming<'_>, origin: Origin) -> bool {
        let directives = super::Directives::read(message.headers);
        let Ok(checked) = self.check(message, &directives, origin) else { return false };
        self.put(message, &checked, b"").map_err(|e| self.store_failed(e)).is_ok()
    }

    fn abandon_expired_batches(&mut self) {
        let now_ns = self.now_ns;
        let atomic = self.ingest.atomic.0.iter();
        let late = atomic.filter(|(_, batch)| batch.ends_ns <= now_ns);
        for id in late.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.abandon(&id, Abandoned::Timeout);
        }
        self.ingest.fast.0.retain(|_, batch| batch.ends_ns > now_ns);
        let atomic = self.ingest.atomic.0.values().map(|batch| batch.ends_ns);
        let fast = self.ingest.fast.0.values().map(|batch| batch.ends_ns);
        if let Some(next) = atomic.chain(fast).min() {
            self.plan(Task::Batches, next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_is_what_it_is_called_for() {
        let mut task_deadlines = TaskDeadlines::default();
        assert_eq!(task_deadlines.arm(Mono(100), 0), None);
        task_deadlines.plan(Task::Sync, 9);
        assert_eq!(task_deadlines.arm(Mono(100), 0), Some(Timer { at: Mono(109), old: None }));
        assert_eq!(task_deadlines.arm(Mono(101), 2), None);
        task_deadlines.plan(Task::Expire, 12);
        task_deadlines.plan(Task::Expire, 15);
        assert_eq!(task_deadlines.arm(Mono(101), 2), None);
        task_deadlines.plan(Task::Ids, 3);
        assert_eq!(
            task_deadlines.arm(Mono(101), 2),
            Some(Timer { at: Mono(102), old: Some(Mono(109)) })
        );
        task_deadlines.called(Mono(101));
        assert_eq!(task_deadlines.arm(Mono(101), 2), None);
        task_deadlines.called(Mono(102));
        assert_eq!(task_deadlines.arm(Mono(102), 2), Some(Timer { at: Mono(103), old: None }));
        assert!(task_deadlines.take(Task::Ids, 3) && !task_deadlines.take(Task::Ids, 3));
        assert!(!task_deadlines.take(Task::Expire, 11) && task_deadlines.take(Task::Expire, 12));
    }
}
