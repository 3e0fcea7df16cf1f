//! Gives a rollup or a schedule the permissions of its author to take along (`wire::author`).
//!
//! The author's server need not know the stream that obeys, so it refuses nothing. Readers see the header, so
//! it says no more than the order needs: only a rollup of all, which names no subjects, gets the user's lists.

use super::Guarded;
use super::replies::destinations;
use crate::auth::grants::{Grants, is_grant};
use crate::auth::permissions::Checker;
use crate::base::long_step;
use crate::broker::links::JETSTREAM_LOCAL;
use crate::model::api::ApiRequest;
use crate::wire::author::{self, Writer};
use crate::wire::{headers, subject};
use std::borrow::Cow;

/// A cheap pre-check for [`Guarded::with_author`], given the rest of a block from a line's start on.
#[inline]
pub(crate) fn may_be_order(line: &[u8]) -> bool {
    line.starts_with(b"Nats-Rollup:") || line.starts_with(b"Nats-Schedule")
}

/// The kinds of orders in a header block. A bare LF ends a line too, since a copy may cut a line there.
#[derive(Default)]
struct Orders {
    rolls_up_own: bool,
    rolls_up_more: bool,
    /// It makes or ends a schedule.
    schedules: bool,
    has_source: bool,
}

impl Orders {
    fn read(block: &[u8]) -> Self {
        long_step::count(block.len() / 256);
        let mut orders = Self::default();
        for line in block.split(|byte| *byte == b'\n').filter(|line| may_be_order(line)) {
            let Some(colon) = memchr::memchr(b':', line) else { continue };
            let is_sub = line[colon + 1..].trim_ascii().eq_ignore_ascii_case(b"sub");
            match &line[b"Nats-".len()..colon] {
                b"Rollup" if is_sub => orders.rolls_up_own = true,
                b"Rollup" => orders.rolls_up_more = true,
                b"Schedule" | b"Scheduler" => orders.schedules = true,
                b"Schedule-Source" => orders.has_source = true,
                _ => {}
            }
        }
        orders
    }
}

/// A user's lists for publishing, with its subjects as a stream names them.
struct Lists<'a> {
    allowed: Vec<Cow<'a, [u8]>>,
    denied: Vec<Cow<'a, [u8]>>,
}

impl<'a> Lists<'a> {
    fn of(user: &'a Checker) -> Self {
        let denied = user.listed().publish.iter().flat_map(|side| &side.deny);
        let keys = user.grants().into_iter().flat_map(Grants::written);
        Self {
            allowed: allowed(user).chain(keys).map(|it| it.as_bytes().into()).collect(),
            denied: denied.map(|it| it.trim().as_bytes().into()).collect(),
        }
    }

    /// The lists for the buckets of another domain, whose subjects the user names after `prefix`.
    fn behind(self, prefix: &[u8]) -> Self {
        let inner = |entry: &Cow<'_, [u8]>| {
            ["$KV.>", "$OBJ.>"].map(|buckets| {
                let both = subject::intersection(entry, &[prefix, buckets.as_bytes()].concat())?;
                Some(Cow::Owned(both.strip_prefix(prefix)?.to_vec()))
            })
        };
        // A denial of all buckets is meant only for the messages that name no domain.
        let is_meant =
            |it: &&Cow<'_, [u8]>| JETSTREAM_LOCAL.iter().all(|all| all.as_bytes() != &***it);
        let denied = self.denied.iter().flat_map(inner).flatten();
        Self {
            allowed: self.allowed.iter().flat_map(inner).flatten().collect(),
            denied: denied.chain(self.denied.iter().filter(is_meant).cloned()).collect(),
        }
    }

    fn cover(&self, pattern: &[u8]) -> bool {
        let Self { allowed, denied } = self;
        author::covers(allowed.iter().map(|it| &**it), denied.iter().map(|it| &**it), pattern)
    }
}

/// The ordinary entries that allow the user to publish.
fn allowed(user: &Checker) -> impl Iterator<Item = &str> {
    let listed = user.listed().publish.as_ref().and_then(|side| side.allow.as_ref());
    let everything = (listed.is_none() && user.responses().is_none()).then_some(">");
    listed.into_iter().flatten().filter(|it| !is_grant(it)).map(|it| it.trim()).chain(everything)
}

/// The prefix with which `to` names a bucket of a domain.
fn domain_prefix(to: &[u8]) -> Option<&[u8]> {
    let mut tokens = subject::tokens(to.strip_prefix(b"$JS.")?);
    let rest = tokens.nth(1).filter(|token| *token == b"API").and(tokens.rest())?;
    (rest.starts_with(b"$KV.") || rest.starts_with(b"$OBJ.")).then(|| &to[..to.len() - rest.len()])
}

/// The streams in which a subscription, a grant or a get gives the user the messages of `source`. `*` stands
/// for all. `written` has the subjects to which the order may copy them.
fn streams_to_read(user: &Checker, source: &[u8], written: &[&[u8]]) -> Vec<Vec<u8>> {
    let is_hidden = user.hides_some_of(source);
    // A writer may copy among its subjects, unless that shows it anything.
    let may_see = |to: &&[u8]| {
        !user.denies_delivery(to, None) && (user.grants().is_some() || user.can_receive(to))
    };
    if !is_hidden && user.can_receive(source)
        || user.can_publish(source) && !written.iter().any(may_see)
    {
        return vec![b"*".to_vec()];
    } else if is_hidden {
        return Vec::new();
    }
    let granted = user.grants().into_iter().flat_map(|grants| grants.streams_to_read(source));
    let mut streams: Vec<_> = granted.map(|name| name.as_bytes().to_vec()).collect();
    let last = [b".", source].concat();
    let (get, direct) = (ApiRequest::MessageGet, ApiRequest::DirectGet);
    for (request, end) in [(get, &b""[..]), (direct, b""), (direct, &last)] {
        let start = format!("$JS.API.{}.", request.words()).into_bytes();
        let any = [&start[..], b"*", end].concat();
        let gets = allowed(user).filter_map(|it| subject::intersection(it.as_bytes(), &any));
        let name = |get: Vec<u8>| Some(get.strip_prefix(&*start)?.strip_suffix(end)?.to_vec());
        streams.extend(gets.filter(|get| user.can_publish_all(get)).filter_map(name));
    }
    streams
}

impl Guarded<'_> {
    /// The header `block` of a message to `published` with the permissions of `user`, if the message may reach
    /// beyond its own literal subject.
    pub(crate) fn with_author(
        &self,
        user: &Checker,
        published: &[u8],
        block: &[u8],
    ) -> Option<Vec<u8>> {
        let orders = Orders::read(block);
        let is_restricted =
            user.restricts_publishing() || orders.has_source && user.restricts_subscribing();
        if !is_restricted || !(orders.rolls_up_own || orders.rolls_up_more || orders.schedules) {
            return None;
        }
        let mapped = destinations(self.account, published);
        let mapped = mapped.unwrap_or_else(|| vec![published.to_vec()]);
        if !orders.rolls_up_more
            && !orders.schedules
            && mapped.iter().all(|to| subject::is_literal(to))
        {
            return None;
        }
        // The lists of a leaf connection name subjects before mappings, and those of a client after them.
        let listed = match &mapped[..] {
            [to] if !self.endpoint.kind.is_server() => to,
            _ => published,
        };
        let prefix = domain_prefix(listed);
        let lists = prefix.into_iter().fold(Lists::of(user), Lists::behind);
        let only_warns =
            self.ctx.settings.load().options.guards_only_warn && user.grants().is_none();
        let mut writer =
            Writer::new(only_warns, if orders.rolls_up_more { &lists.denied } else { &[] });

        let named =
            |key| headers::value(block, key).filter(|it| subject::is_valid_publish_subject(it));
        let own = mapped.iter().map(|to| prefix.and_then(|it| to.strip_prefix(it)).unwrap_or(to));
        let others = [&b"Nats-Schedule-Target"[..], b"Nats-Scheduler"].map(named);
        let mut written: Vec<_> = own.chain(others.into_iter().flatten()).collect();
        written.retain(|to| lists.cover(to) && !user.denies_publish_as_copy(to));
        written.iter().for_each(|to| writer.allow(to));
        if let Some(source) = named(b"Nats-Schedule-Source").filter(|_| !orders.rolls_up_more) {
            for stream in streams_to_read(user, source, &written) {
                writer.allow_reading(&stream, source);
            }
        }
        if orders.rolls_up_more {
            // No stream that obeys rollups has these subjects, and the names of inboxes may be secret.
            let is_private = |it: &[u8]| it.starts_with(b"_INBOX") || it.starts_with(b"$JS.API.");
            lists.allowed.iter().filter(|it| !is_private(it)).for_each(|it| writer.allow(it));
        }
        Some(writer.add_to(block))
    }
}
