//! Stops a member whose invariants do not hold.
//!
//! The Raft core and the owners of groups assert their invariants in release builds, too. After a
//! failed assertion their state is unknown, so the member closes its log: it stores and
//! acknowledges nothing more, and fails `/healthz`. Other groups go on.

use super::{Group, State};
use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;

/// Runs `work`; the message of its panic is the error.
pub(in crate::jetstream) fn checked<R>(work: impl FnOnce() -> R) -> Result<R, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(message_of)
}

fn message_of(panic: Box<dyn Any + Send>) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned()
}

impl Group {
    /// Closes the member because of a violated invariant.
    pub fn abort(&self, problem: &str) {
        self.abort_locked(&mut self.state.lock(), problem);
    }

    /// Whether a violated invariant has closed the member.
    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Acquire)
    }

    #[cold]
    pub(super) fn abort_locked(&self, state: &mut State, problem: &str) {
        self.aborted.store(true, Ordering::Release);
        self.ctx.hub.log.error(format_args!(
            "RAFT [{}] Invariant violated, stopping this member until a restart: {problem}",
            self.name
        ));
        if state.log.is_some() {
            self.shut_down(state);
        }
    }
}
