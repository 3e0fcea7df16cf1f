//! Requests that reach a single server through its system account, from leaf nodes in its domain.
//! They expect a cluster, whose servers take all requests that way.

use super::Route;
use crate::broker::batch::Publisher;
use crate::broker::sublist::Collect;
use crate::broker::{Endpoint, Post, Posts, Subscription};
use crate::jetstream::common::request::Request;
use crate::jetstream::common::response::{PREFIX, envelope};
use crate::jetstream::common::subjects::META;
use crate::jetstream::errors;
use crate::jetstream::stream::JsAccount;
use std::sync::Arc;

/// Serves a leaf node that has no JetStream of its own. One that has cannot store anything here
/// either: it waits for a meta leader, which a single server never becomes.
pub(super) fn take(
    account: &Arc<JsAccount>,
    request: Request,
    by: &Publisher<'_>,
    posts: &mut Posts,
) {
    let asked = request.subject.strip_prefix(PREFIX).unwrap_or_default();
    // Pulls and direct gets have no route. They go straight to the account.
    let Some(route) = Route::of(asked) else {
        return;
    };
    let votes = format!("$NRG.V.{META}");
    let mut member = Member { leaf: by.endpoint, votes: votes.as_bytes(), is_found: false };
    by.scope.account.sublist.collect(votes.as_bytes(), &mut member);
    if !member.is_found {
        return super::take(account, request, posts);
    }
    let (Some(system), to) = (&account.ctx.system, &request.reply) else { return };
    let payload = &envelope(route.kind, Err(errors::CLUSTER_NOT_AVAIL));
    posts.post(&Post { account: system, to, subject: to, reply: b"", headers: b"", payload });
}

/// Finds out whether a leaf node takes part in elections of the meta group.
struct Member<'a> {
    leaf: &'a Arc<Endpoint>,
    votes: &'a [u8],
    is_found: bool,
}

impl Collect for Member<'_> {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        self.is_found |= subs.iter().any(|sub| {
            sub.subject() == self.votes && sub.endpoint().as_ptr() == Arc::as_ptr(self.leaf)
        });
    }

    fn group(&mut self, _: &[Arc<Subscription>]) {}
}
