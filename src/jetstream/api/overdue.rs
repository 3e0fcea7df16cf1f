//! Lists that wait for a server that does not answer.
//!
//! In its line, each would hold up the next one for seconds, so a monitor that polls could keep the whole
//! account from listing. They therefore wait side by side, within a budget of memory.

use super::call::{Call, Resume};
use super::{Outcome, deliver, resume};
use crate::base::blocking_task::BoxFuture;
use crate::base::limits::OVERDUE_LIST_BYTES_MAX;
use std::time::Duration;

/// How long a list keeps its place. Most have their infos by then, so a flood of them stays paced.
const IN_LINE: Duration = Duration::from_millis(20);

/// Waits for what a handler has awaited and runs its rest, or leaves both to a task.
pub(super) async fn finish(
    call: &mut Call<'_>,
    kind: &'static str,
    mut awaited: BoxFuture<Resume>,
) -> Outcome {
    if let Some(bytes) = call.list_bytes.get() {
        let account = call.account.clone();
        let in_time = account.ctx.hub.env.clock().timeout(IN_LINE, &mut awaited).await;
        if let Some(rest) = in_time {
            return Outcome::Answer(rest(call));
        }
        let mut held = account.requests.overdue_lists.hold();
        if held.grow(bytes + call.request.len()) <= OVERDUE_LIST_BYTES_MAX {
            let (owner, request) = (account.clone(), call.request.clone());
            call.account.ctx.tasks.spawn_blocking_task(async move {
                let rest = awaited.await;
                let answer = async move {
                    let call = Call::new(&owner, &request);
                    deliver(&call, kind, rest(&call));
                    drop(held);
                };
                resume(&account, answer).await;
            });
            return Outcome::Silence;
        }
    }
    let rest = awaited.await;
    Outcome::Answer(rest(call))
}
