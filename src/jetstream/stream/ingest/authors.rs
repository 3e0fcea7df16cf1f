//! Checks an order that reaches beyond the subject of its message against its author's permissions
//! (`wire::author`).
//!
//! A counter and a rollup of a literal subject change only that subject, so they need no check. A schedule is
//! checked when it is stored: its headers then fix all that it will do.

use super::directives::{Directives, given};
use super::{Incoming, Turn};
use crate::base::limits::REFUSED_NAME_MAX;
use crate::base::text::quote;
use crate::jetstream::errors::{self, ApiError};
use crate::model::StreamSource;
use crate::wire::author::{Access, Rights};
use crate::wire::subject;
use crate::wire::transform::Transform;
use std::borrow::Cow;

/// One thing that an order does.
struct Effect<'a> {
    /// The guard's name, for the error.
    rule: &'static str,
    access: Access,
    /// Subjects as publishers name them, so before the stream's own transform.
    pattern: Cow<'a, [u8]>,
}

impl Turn<'_> {
    /// Refuses a published message whose author may not give its orders here.
    #[inline]
    pub(super) fn check_author(
        &self,
        message: &Incoming<'_>,
        directives: &Directives<'_>,
    ) -> Result<(), ApiError> {
        if directives.rollup.or(directives.schedule).or(directives.scheduler).is_none() {
            return Ok(());
        }
        let effects = self.effects(message.subject, directives, false);
        let why = if effects.is_empty() {
            None
        } else if is_sent_by_reader(message) {
            Some(
                "a delivery or the answer to a get cannot roll up or schedule other subjects"
                    .into(),
            )
        } else {
            self.objection(message.headers, &effects, "refuses a message")
        };
        why.map_or(Ok(()), |why| Err(ApiError { code: 403, ..errors::BAD_REQUEST.saying(why) }))
    }

    /// Whether the stream may obey a message of a source. Its origin has checked all that concerns the origin's
    /// own messages, so only a rollup of all can reach further here.
    #[inline]
    pub(super) fn obeys_sourced(&self, block: &[u8], directives: &Directives<'_>) -> bool {
        if !rolls_up_all(directives) {
            return true;
        }
        let rollup = Directives { rollup: directives.rollup, ..Directives::default() };
        let effects = self.effects(b"", &rollup, true);
        self.objection(block, &effects, "ignores the rollup in a sourced message").is_none()
    }

    /// All that a message to `own` writes, removes and reads, besides storing itself.
    fn effects<'a>(
        &'a self,
        own: &'a [u8],
        directives: &Directives<'a>,
        is_sourced: bool,
    ) -> Vec<Effect<'a>> {
        let (config, mut all) = (&self.rules.config, Vec::new());
        let mut add = |rule, access, pattern| all.push(Effect { rule, access, pattern });
        let is_schedule = given(directives.schedule).is_some();
        if rolls_up_all(directives) {
            // The messages of an only source are those that the origin has rolled up.
            let sources = config.sources.iter().filter(|_| !is_sourced || config.sources.len() > 1);
            let subjects = config.subjects.iter().map(|it| it.as_bytes().into());
            for pattern in subjects.chain(sources.flat_map(copied_subjects)) {
                add("rollups", Access::Write, pattern);
            }
        } else if (is_schedule || given(directives.rollup).is_some()) && subject::has_wildcard(own)
        {
            // A schedule replaces the messages of its subject, as a rollup does.
            add("rollups", Access::Write, own.into());
        }
        let ends_schedule = given(directives.schedule_next) == Some(b"purge");
        for (counts, access, named) in [
            (is_schedule, Access::Write, directives.schedule_target),
            (is_schedule, Access::Read, directives.schedule_source),
            (ends_schedule, Access::Write, directives.scheduler),
        ] {
            if let Some(subject) = given(named).filter(|_| counts) {
                add("schedules", access, subject.into());
            }
        }
        all
    }

    /// Why the author of a message with the headers `block` may not have these effects. The publisher may not
    /// wait for an answer, so the log tells it too, with the `outcome`.
    #[cold]
    fn objection(&self, block: &[u8], effects: &[Effect<'_>], outcome: &str) -> Option<String> {
        let (hub, name, account) = (&self.stream.ctx.hub, &self.stream.name, &self.account.account);
        Rights::all(block).find_map(|rights| {
            let closed = effects.iter().find(|it| !rights.allow(it.access, name, &it.pattern))?;
            let verb = match closed.access {
                Access::Write if subject::has_wildcard(&closed.pattern) => "publish to all of",
                Access::Write => "publish to",
                Access::Read => "read",
            };
            let pattern = quote(&closed.pattern[..closed.pattern.len().min(REFUSED_NAME_MAX)]);
            let advice = match closed.rule {
                "rollups" => "use Nats-Rollup: sub on a subject without wildcards, or allow that",
                _ => "allow that, or name another subject",
            };
            let why = format!(
                "permission guard for {}: the user may not {verb} {pattern}; {advice}",
                closed.rule
            );
            if account.may_log(hub) {
                let of = format_args!("Stream '{} > {name}'", account.name);
                match rights.only_warn() {
                    true => hub.log.warn(format_args!("{of} - A message passed despite the {why}")),
                    false => hub.log.warn(format_args!("{of} {outcome} by the {why}")),
                }
            }
            (!rights.only_warn()).then_some(why)
        })
    }
}

fn rolls_up_all(directives: &Directives<'_>) -> bool {
    directives.rollup.is_some_and(|what| what.eq_ignore_ascii_case(b"all"))
}

/// Patterns that cover the subjects under which the messages of a source are stored.
fn copied_subjects(source: &StreamSource) -> Vec<Cow<'_, [u8]>> {
    fn or_all(filter: &str) -> Cow<'_, [u8]> {
        if filter.is_empty() { b">".into() } else { filter.as_bytes().into() }
    }
    if source.subject_transforms.is_empty() {
        return vec![or_all(&source.filter_subject)];
    }
    let results =
        source.subject_transforms.iter().map(|it| match Transform::new(&it.src, &it.dest) {
            Ok(Some(transform)) => transform.results().into(),
            _ => or_all(&it.src),
        });
    results.collect()
}

/// Whether a message is a consumer's delivery or the answer to a direct get, so that a reader has chosen
/// where it goes, and not its author. Only its text tells that if it comes from another server. A
/// republished message differs from those answers by a last sequence after its time, and no number pending.
fn is_sent_by_reader(message: &Incoming<'_>) -> bool {
    let last = |key: &[u8]| memchr::memmem::rfind(message.headers, key);
    let is_republished = || {
        last(b"\nNats-Last-Sequence:") > last(b"\nNats-Time-Stamp:")
            && last(b"\nNats-Num-Pending:").is_none()
    };
    let reply = subject::split_return_path(message.reply).map_or(message.reply, |(_, rest)| rest);
    reply.starts_with(b"$JS.ACK.")
        || message.reply.is_empty() && last(b"\nNats-Stream:").is_some() && !is_republished()
}
