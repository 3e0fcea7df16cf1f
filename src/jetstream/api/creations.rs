//! Answers a single server's waiting requests for new streams together, so that they share their syncs.

use super::routes::{RESHAPING, Route};
use super::{CREATE, Call, admit, deliver, streams};
use crate::base::queue::Worker;
use crate::jetstream::assets::creation;
use crate::jetstream::common::request::{ApiLane, Request};
use crate::jetstream::common::response::PREFIX;
use crate::jetstream::stream::JsAccount;
use std::sync::Arc;

/// Most requests that join one. Its client waits for the files of all.
const JOINED_MAX: usize = 63;
/// A request with more bytes stays alone, since these answers do not wait for a slow link in turn.
const LEN_MAX: usize = 16 * 1024;

/// Takes the requests out of the queue that can be answered with `first`.
pub(super) fn following(
    account: &JsAccount,
    first: &Request,
    worker: &mut Worker<Request>,
) -> Vec<Request> {
    let can_share = |request: &Request| {
        let route = request.subject.strip_prefix(PREFIX).and_then(Route::of);
        request.len() <= LEN_MAX && route.is_some_and(|route| route.kind == CREATE)
    };
    if account.ctx.is_clustered() || !can_share(first) {
        return Vec::new();
    }
    std::iter::from_fn(|| worker.join(RESHAPING, can_share)).take(JOINED_MAX).collect()
}

/// Creates the streams, and answers in the order of the requests. Blocks.
pub(super) fn respond(account: &Arc<JsAccount>, first: &Request, following: &[Request]) {
    let requests = std::iter::once(first).chain(following);
    let calls: Vec<_> = requests.map(|request| Call::new(account, request)).collect();
    let configs = calls
        .iter()
        .map(|call| admit(call, ApiLane::Change).and_then(|()| streams::new_config(call)));
    for (call, stream) in calls.iter().zip(creation::create_streams(account, configs.collect())) {
        deliver(call, CREATE, stream.map(|stream| streams::created(&stream)));
    }
}
