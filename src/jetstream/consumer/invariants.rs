//! Halts a consumer after a failed assertion in one of its turns. The thread belongs to some
//! connection, which goes on.

use super::{Consumer, State};
use crate::broker::Posts;
use crate::jetstream::group::{self, Transition};
use std::sync::atomic::Ordering;

impl Consumer {
    /// Whether an assertion has failed, so that it serves nobody until a restart.
    pub(super) fn is_aborted(&self) -> bool {
        self.aborted.load(Ordering::Acquire)
    }

    /// Runs `work` in a turn, for tests that violate an invariant there.
    #[doc(hidden)]
    pub fn run_in_turn(&self, posts: &mut Posts, work: impl FnOnce()) {
        self.checked(&mut self.state.lock(), posts, |_, _| work());
    }

    /// Runs `work`. If that panics, its output is dropped and the consumer halts.
    #[inline]
    pub(super) fn checked(
        &self,
        state: &mut State,
        posts: &mut Posts,
        work: impl FnOnce(&mut State, &mut Posts),
    ) {
        let mark = posts.mark();
        let checked = group::checked(|| {
            // A state from a file or a backup may have any numbers.
            let was_sound = state.core.broken_invariant().is_none();
            work(state, posts);
            let broken = state.core.broken_invariant().filter(|_| was_sound);
            assert!(broken.is_none(), "{}", broken.unwrap_or_default());
        });
        if let Err(problem) = checked {
            posts.undo(mark);
            self.abort(state, &problem);
        }
    }

    #[cold]
    fn abort(&self, state: &mut State, problem: &str) {
        self.aborted.store(true, Ordering::Release);
        if let Some(stream) = self.stream.upgrade() {
            stream.aborted_consumer.get_or_init(|| self.name.clone());
        }
        // A follower takes no pulls or acks, and has no timers.
        (state.is_follower, state.proposals) = (true, None);
        (state.confirm, state.unsent, state.save_at) = Default::default();
        self.ctx.hub.log.error(format_args!(
            "Invariant violated, stopping consumer '{}' until a restart: {problem}",
            self.label()
        ));
        let Some(replica) = self.replica() else { return };
        replica.group().inspect(|group| group.abort(problem));
        // Halting takes the consumer's lock.
        self.spawn_blocking(move || _ = replica.lifecycle().apply(Transition::Fail));
    }
}
