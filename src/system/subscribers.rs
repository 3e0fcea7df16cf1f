//! `$SYS.DEBUG.SUBSCRIBERS`: how many subscriptions of clients and leaf nodes would get a message,
//! on all servers together.

use super::System;
use super::message::Body;
use super::requests::{BAD_REQUEST, Request, problem};
use crate::base::json;
use crate::base::limits::SYSTEM_REQUEST_TEXT_MAX;
use crate::broker::{Account, Kind, Subscription};
use crate::wire::subject;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The subject on which servers request each other's counts.
pub(super) const NSUBS: &str = "$SYS.REQ.ACCOUNT.NSUBS";

/// Timeout for the other servers' responses.
const TIMEOUT: Duration = Duration::from_millis(500);

/// What to count. Go: `accNumSubsReq`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Query {
    acc: String,
    /// May have wildcards.
    subject: String,
    /// Only the members of this queue group, as base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
}

impl Query {
    /// The part that is too long to send to all servers, and to compare with each subscription.
    fn too_long(&self) -> Option<&'static str> {
        let queue = self.queue.as_deref().unwrap_or_default().trim_end_matches('=');
        let parts = [("subject", self.subject.len()), ("queue group", queue.len() * 3 / 4)];
        parts.into_iter().find(|(_, len)| *len > SYSTEM_REQUEST_TEXT_MAX).map(|(part, _)| part)
    }

    /// Counts the matching subscriptions on this server.
    fn count(&self, account: &Account) -> usize {
        let wanted = self.subject.as_bytes();
        let queue = self.queue.as_ref().and_then(|queue| BASE64.decode(queue.as_bytes()).ok());
        let is_literal = subject::is_literal(wanted);
        let count = |sub: &Arc<Subscription>| {
            let fits = is_literal || subject::subset_match(sub.subject(), wanted);
            let counts = fits
                && queue.as_ref().is_none_or(|queue| queue == sub.queue())
                && matches!(sub.kind(), Kind::Client | Kind::Leaf)
                && sub.endpoint().upgrade().is_some_and(|endpoint| endpoint.owner().is_some());
            // As upstream, the members behind a leaf node only count for a literal subject.
            let members = if is_literal && !sub.queue().is_empty() { sub.weight() } else { 1 };
            if counts { members as usize } else { 0 }
        };
        let subs =
            if is_literal { account.sublist.matching(wanted) } else { account.sublist.all() };
        subs.iter().map(count).sum()
    }
}

/// The account whose subscriptions a request on [`NSUBS`] counts.
pub(super) fn counted_account(payload: &[u8]) -> Option<String> {
    json::from_slice::<Query>(payload).ok().map(|query| query.acc)
}

fn number(count: usize) -> Body {
    Body::Plain(count.to_string().into_bytes())
}

impl System {
    /// Answers with the count across all servers, in the requester's account. The payload is a
    /// subject and an optional queue group.
    pub(super) fn count_everywhere(self: &Arc<Self>, request: &Request) {
        let Some(account) = self.ctx.accounts.get(&request.asker) else { return };
        let payload = String::from_utf8_lossy(&request.payload);
        let mut words = payload.split_ascii_whitespace();
        let query = Query {
            acc: account.name.clone(),
            subject: words.next().unwrap_or_default().to_owned(),
            queue: words.next().map(|queue| BASE64.encode(queue.as_bytes())),
        };
        if let Some(part) = query.too_long() {
            let error = format!("{part} is longer than {SYSTEM_REQUEST_TEXT_MAX} bytes");
            return self.answer(request, Body::with_server(&problem(BAD_REQUEST, &error)));
        }
        let (mut total, expected) = (query.count(&account), account.elsewhere.servers());
        let ask = || self.ask_servers(request, NSUBS, Body::Plain(json::compact(&query)));
        let Some(mut answers) = (expected > 0).then(ask).flatten() else {
            return self.answer(request, number(total));
        };
        let (system, request) = (self.clone(), request.without_payload());
        self.ctx.tasks.spawn_abortable(async move {
            let end = system.ctx.hub.env.clock().now().after(TIMEOUT);
            for _ in 0..expected {
                let Some(answer) = answers.before(end).await else { break };
                total = total.saturating_add(json::from_slice(&answer).unwrap_or(0));
            }
            system.answer(&request, number(total));
        });
    }

    /// Whether a short request gets no answer from [`System::count_here`].
    pub(super) fn counts_nothing(&self, request: &Request) -> bool {
        let account = || self.ctx.accounts.get(&counted_account(&request.payload)?);
        request.payload.len() <= SYSTEM_REQUEST_TEXT_MAX
            && !account().is_some_and(|it| it.is_connected())
    }

    /// Answers another server, which expects a response only if the account has connections here.
    pub(super) fn count_here(&self, request: &Request) {
        let Ok(query) = json::from_slice::<Query>(&request.payload) else { return };
        if let Some(account) = self.ctx.accounts.get(&query.acc).filter(|a| a.is_connected()) {
            let count = if query.too_long().is_some() { 0 } else { query.count(&account) };
            self.answer(request, number(count));
        }
    }
}
