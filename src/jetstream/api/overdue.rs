//! Requests that wait for a server that does not answer: lists, and creations of consumers.
//!
//! In its line, each would hold up the next one for seconds, so a monitor that polls could keep the whole
//! account from listing. They therefore wait side by side, within a budget of memory.

use super::call::{Call, Resume};
use super::routes::Route;
use super::{conclude, outcome_of, resume};
use crate::base::blocking_task::BoxFuture;
use crate::base::limits::OVERDUE_BYTES_MAX;
use crate::jetstream::common::request::ApiLane;
use crate::jetstream::common::response::Answer;
use std::time::Duration;

/// How long a request keeps its place in its line, and the memory that it takes while it waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    in_line: Duration,
    bytes: usize,
}

impl Patience {
    /// Most lists have their infos by then, so a flood of them stays paced.
    pub fn of_list(bytes: usize) -> Self {
        Self { in_line: Duration::from_millis(20), bytes }
    }

    /// A change keeps its order for a second after its arrival.
    pub fn of_change(call: &Call<'_>) -> Self {
        let now = call.account.ctx.hub.env.clock().now();
        let waited = call.request.queued.map_or(Duration::ZERO, |queued| now.since(queued));
        Self { in_line: Duration::from_secs(1).saturating_sub(waited), bytes: call.request.len() }
    }
}

/// Waits for what a handler has awaited and runs its rest. `None` if it has left both to a task.
pub(super) async fn finish(
    call: &mut Call<'_>,
    (route, lane): (Route, ApiLane),
    mut awaited: BoxFuture<Resume>,
) -> Option<Answer> {
    if let Some(Patience { in_line, bytes }) = call.patience.get() {
        let account = call.account.clone();
        let in_time = account.ctx.hub.env.clock().timeout(in_line, &mut awaited).await;
        if let Some(rest) = in_time {
            return Some(rest(call));
        }
        let mut held = account.requests.overdue.reserve();
        if held.grow(bytes + call.request.len()) <= OVERDUE_BYTES_MAX {
            let (owner, request, role) = (account.clone(), call.request.clone(), call.role);
            call.account.ctx.tasks.spawn_blocking_task(async move {
                let rest = awaited.await;
                let answer = async move {
                    let mut call = Call::new(&owner, &request);
                    call.role = role;
                    let outcome = outcome_of(&call, lane, rest(&call));
                    conclude(&call, &route, lane, outcome);
                    drop(held);
                };
                resume(&account, answer).await;
            });
            return None;
        }
    }
    let rest = awaited.await;
    Some(rest(call))
}
