//! Validates message schedules, and publishes their messages when they are due.

use super::check::{Checked, Origin};
use super::directives::{Directives, given};
use super::staged::Staged;
use super::timers::Task;
use super::{Incoming, Turn};
use crate::base::zone::Zone;
use crate::jetstream::errors::{self, ApiError};
use crate::store::scheduled::{self, Scheduled};
use crate::store::schedules::Schedule;
use crate::store::stream::Filter;
use crate::wire::{headers, subject};

/// The retry delay for a schedule whose message was rejected.
const RETRY_NS: i64 = 1_000_000_000;
/// The break between two parts of the due schedules, in which other timers and publishers run.
const BREAK_NS: i64 = 5_000_000;

impl Turn<'_> {
    /// Validates the headers that create or cancel a schedule. Earlier messages of the same batch
    /// count too.
    pub(super) fn check_schedule(
        &mut self,
        directives: &Directives<'_>,
        checked: &mut Checked<'_>,
        staged: Option<&Staged>,
    ) -> Result<bool, ApiError> {
        let is_allowed = self.rules.config.allow_msg_schedules;
        if !is_allowed && given(directives.schedule).is_some() {
            return Err(errors::MESSAGE_SCHEDULES_DISABLED);
        }
        let is_one = match self.is_schedule(directives) {
            Ok(false) => false,
            _ if !is_allowed => return Err(errors::MESSAGE_SCHEDULES_DISABLED),
            Ok(true) => {
                self.check_what_it_makes(directives, checked)?;
                true
            }
            Err(error) => return Err(error),
        };
        match (given(directives.schedule_next), given(directives.scheduler)) {
            (None, None) => {}
            (Some(b"purge"), Some(scheduler))
                if scheduler != &*checked.subject
                    && subject::is_valid_publish_subject(scheduler) =>
            {
                if !is_allowed {
                    return Err(errors::MESSAGE_SCHEDULES_DISABLED);
                }
                let known = staged.and_then(|staged| staged.is_schedule(scheduler));
                if !known.unwrap_or_else(|| self.may_be_schedule(scheduler)) {
                    return Err(errors::MESSAGE_SCHEDULES_SCHEDULER_INVALID);
                }
            }
            _ => return Err(errors::MESSAGE_SCHEDULES_SCHEDULER_INVALID),
        }
        Ok(is_one)
    }

    fn is_schedule(&self, directives: &Directives<'_>) -> Result<bool, ApiError> {
        let env = &self.stream.ctx.hub.env;
        let text = |bytes| std::str::from_utf8(bytes).ok();
        let zone = match directives.schedule_zone {
            None => None,
            Some(name) => {
                let zone = text(name).filter(|name| !name.is_empty());
                let zone = zone.and_then(|name| Zone::named(env, name));
                Some(zone.ok_or(errors::MESSAGE_SCHEDULES_TIME_ZONE_INVALID)?)
            }
        };
        let Some(pattern) = given(directives.schedule) else { return Ok(false) };
        let schedule = text(pattern).and_then(|pattern| Schedule::parse(pattern, zone));
        let next = schedule.and_then(|schedule| schedule.next(self.now_ns, self.now_ns));
        next.map(|_| true).ok_or(errors::MESSAGE_SCHEDULES_PATTERN_INVALID)
    }

    /// Validates the message that a schedule will publish. A schedule is the only message of its
    /// subject.
    fn check_what_it_makes(
        &self,
        directives: &Directives<'_>,
        checked: &mut Checked<'_>,
    ) -> Result<(), ApiError> {
        let config = &self.rules.config;
        let ttl = given(directives.schedule_ttl);
        if ttl.is_some_and(|ttl| crate::store::message::parse_ttl_s(ttl).is_none()) {
            return Err(errors::MESSAGE_SCHEDULES_TTL_INVALID);
        }
        if given(directives.schedule_rollup).is_some_and(|rollup| rollup != b"sub") {
            return Err(errors::MESSAGE_SCHEDULES_ROLLUP_INVALID);
        }
        if ttl.is_some() && !config.allow_msg_ttl {
            return Err(errors::MESSAGE_TTL_DISABLED);
        }
        let own = &*checked.subject;
        let may_be = |other: &[u8]| other != own && scheduled::is_schedule_subject(other);
        let is_here = |other: &[u8]| {
            config.subjects.iter().any(|subject| subject::matches(other, subject.as_bytes()))
        };
        let target = given(directives.schedule_target).filter(|target| may_be(target));
        let target = target.ok_or(errors::MESSAGE_SCHEDULES_TARGET_INVALID)?;
        let source = given(directives.schedule_source);
        if source.is_some_and(|source| source == target || !may_be(source)) {
            return Err(errors::MESSAGE_SCHEDULES_SOURCE_INVALID);
        }
        if !is_here(target) {
            return Err(errors::MESSAGE_SCHEDULES_TARGET_INVALID);
        }
        if source.is_some_and(|source| !is_here(source)) {
            return Err(errors::MESSAGE_SCHEDULES_SOURCE_INVALID);
        }
        match given(directives.rollup) {
            None => headers::append(checked.headers.to_mut(), b"Nats-Rollup", b"sub"),
            Some(rollup) if rollup.eq_ignore_ascii_case(b"sub") => {}
            Some(_) => return Err(errors::MESSAGE_SCHEDULES_ROLLUP_INVALID),
        }
        Ok(())
    }

    /// Whether a subject is empty or its last message is a schedule.
    fn may_be_schedule(&mut self, subject: &[u8]) -> bool {
        let found = &mut self.ingest.found;
        self.store.load_last(Filter::Literal(subject), found).is_err()
            || given(headers::value(found.headers(), b"Nats-Schedule")).is_some()
    }

    /// Stores the messages of some due schedules, and sets the deadline for the others.
    pub(super) fn run_schedules(&mut self) {
        if self.is_congested() {
            return self.plan(Task::Schedules, self.now_ns);
        }
        let env = &self.stream.ctx.hub.env;
        let mut is_refused = false;
        for made in scheduled::take_due(self.store, env, self.now_ns) {
            let Scheduled { subject, headers, payload, .. } = &made;
            let message = Incoming { subject, reply: b"", headers, payload };
            let is_taken = !self.may_lack_storage_for(&message)
                && self.store_generated(&message, Origin::Schedule);
            is_refused |= !is_taken;
            // Otherwise the schedule would count as in flight forever.
            if !is_taken
                && let Some(schedules) = self.store.schedules()
                && let Some(scheduler) = headers::value(&made.headers, b"Nats-Scheduler")
            {
                schedules.rearm(scheduler, self.now_ns.saturating_add(RETRY_NS));
            }
        }
        let now_ns = self.now_ns;
        if !is_refused && self.store.schedules().is_some_and(|all| !all.due(now_ns).is_empty()) {
            self.ingest.task_deadlines.plan(Task::Schedules, now_ns.saturating_add(BREAK_NS));
        }
        self.plan_schedules();
    }
}
