//! The lifecycle of a stream's or consumer's replica on this server.
//!
//! One lock guards the state and the change of the group, and [`ReplicaState::next`] lists all legal
//! transitions. Any other one is a bug: it fails the replica, which then stores and acknowledges
//! nothing. So does a failed assertion in its group (`invariants`) or in one of its turns.

use super::{Group, LeadershipTransfer};
use crate::base::changes::Changes;
use crate::base::lock::{Mutex, Rank};
use crate::broker::Hub;
use arc_swap::ArcSwapOption;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaState {
    /// It has no group yet, or is between two.
    Opening,
    /// It is the only replica, and leads without a group.
    Alone,
    /// It has a group, which has not reported a leader yet.
    Joining,
    /// Another server leads, or none.
    Following,
    /// It fetches messages that the log no longer has.
    CatchingUp,
    /// It leads its group in this term.
    Leading(u64),
    /// Its files are damaged. It waits for the records of other members.
    Damaged,
    /// An invariant does not hold. Only a restart opens it again.
    Failed,
    /// It was stopped or deleted.
    Stopped,
}

/// What happens to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// Its assignment has no other peers.
    RunAlone,
    /// Its group has started.
    Join,
    /// It leaves its group, or stops running alone, for a new group.
    Reopen,
    /// The group has another leader, or none.
    Follow,
    /// The group has elected it in this term.
    Lead(u64),
    /// It lacks messages.
    BeginCatchUp,
    /// It has fetched them, or has given up.
    EndCatchUp,
    /// Its files turn out to be damaged.
    FindDamage,
    /// The damaged messages are replaced or given up, or its own log has them.
    EndRepair,
    /// An assertion has failed in one of its turns.
    Fail,
    /// It is stopped or deleted.
    Stop,
}

impl ReplicaState {
    /// Whether the replica serves clients.
    pub fn leads(self) -> bool {
        matches!(self, Self::Alone | Self::Leading(_))
    }

    /// The state after a transition; `None` if that is illegal.
    fn next(self, transition: Transition) -> Option<Self> {
        use ReplicaState::*;
        use Transition::*;
        Some(match (self, transition) {
            (_, Stop) => Stopped,
            // Work that had begun before may still report.
            (Stopped | Failed, _) => self,
            (_, Fail) => Failed,
            (_, RunAlone) => Alone,
            // There is no other copy to repair it from.
            (Alone, FindDamage) => Alone,
            (_, FindDamage) => Damaged,
            (Damaged, EndRepair) => Following,
            (Damaged, _) | (_, EndRepair) => self,
            (_, Reopen) => Opening,
            (Opening, Join) => Joining,
            (Opening | Alone, _) | (_, Join) => return None,
            (_, BeginCatchUp) => CatchingUp,
            (CatchingUp | Following, EndCatchUp) => Following,
            (_, EndCatchUp) => return None,
            // A group that fails says so in the middle of a catch-up.
            (CatchingUp, Follow) => CatchingUp,
            (_, Follow) => Following,
            (CatchingUp, Lead(_)) => return None,
            (Leading(own), Lead(term)) if term < own => return None,
            (_, Lead(term)) => Leading(term),
        })
    }
}

/// A replica that can be cut off from its clients. One without a group has nothing else to stop it.
pub trait Halt: Send + Sync {
    /// Stops storing, delivering and acknowledging. It takes the lock of the stream or consumer, so
    /// no transition that may fail is made under that.
    fn halt(self: Arc<Self>);
}

/// A replica's state and group.
#[derive(Debug)]
pub struct ReplicaLifecycle {
    hub: Arc<Hub>,
    /// Names the stream or consumer in the log.
    label: String,
    state: Mutex<ReplicaState>,
    /// A copy of [`ReplicaState::leads`], so that messages need no lock.
    leads: AtomicBool,
    /// Whether it is [`ReplicaState::Damaged`], or was when it stopped or failed. Its last snapshot
    /// would otherwise list the lost messages as deleted.
    damaged: AtomicBool,
    /// Whether it has been [`ReplicaState::Failed`].
    failed: AtomicBool,
    /// The replica to halt on a failure.
    replica: Weak<dyn Halt>,
    pub(super) changes: Arc<Changes>,
    /// `None` for a replica that runs alone.
    group: ArcSwapOption<Group>,
}

impl ReplicaLifecycle {
    /// The lifecycle of a replica that is being opened.
    pub(super) fn new(hub: &Arc<Hub>, label: String, replica: Weak<dyn Halt>) -> Self {
        Self {
            hub: hub.clone(),
            label,
            state: Mutex::new(Rank::Leaf, ReplicaState::Opening),
            leads: AtomicBool::new(false),
            damaged: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            replica,
            changes: Arc::default(),
            group: ArcSwapOption::empty(),
        }
    }

    /// The current state.
    pub fn state(&self) -> ReplicaState {
        *self.state.lock()
    }

    /// See [`ReplicaState::leads`].
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Whether the group has another term or leader, and this replica has yet to learn that.
    pub fn is_deposed(&self) -> bool {
        let ReplicaState::Leading(term) = self.state() else { return false };
        self.group().is_some_and(|group| !group.leads_in(term))
    }

    /// Whether it still leads the group and term that `transfer` ends.
    pub fn leads_until(&self, transfer: &LeadershipTransfer) -> bool {
        self.has(&transfer.group) && self.state() == ReplicaState::Leading(transfer.term)
    }

    /// Whether its files lack messages that the group has.
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// Whether an invariant of the replica or of its group has failed.
    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire) || self.group().is_some_and(|group| group.is_aborted())
    }

    /// The Raft group, if there are other replicas.
    pub fn group(&self) -> Option<Arc<Group>> {
        self.group.load_full()
    }

    /// Whether there are other replicas.
    pub fn is_replicated(&self) -> bool {
        self.group.load().is_some()
    }

    /// Whether `group` is the current group. A failed replica has none, which ends its catch-up.
    pub fn has(&self, group: &Arc<Group>) -> bool {
        !self.failed.load(Ordering::Acquire)
            && self.group.load().as_ref().is_some_and(|own| Arc::ptr_eq(own, group))
    }

    /// Makes a transition. Returns the states before and after it.
    pub fn apply(&self, transition: Transition) -> (ReplicaState, ReplicaState) {
        self.change(None, transition)
    }

    /// Makes a transition for an event of `group`, unless the replica has left that meanwhile.
    pub fn apply_for(&self, group: &Arc<Group>, transition: Transition) {
        self.change(Some(group), transition);
    }

    /// Begins to lead: the group in `term`, or alone if there is none. Returns whether it does, and
    /// was not damaged, failed or stopped meanwhile.
    pub fn lead(&self, term: u64) -> bool {
        let transition = match self.is_replicated() {
            true => Transition::Lead(term),
            false => Transition::RunAlone,
        };
        self.apply(transition).1.leads()
    }

    /// Enters a group that has just started.
    pub fn join(&self, group: &Arc<Group>) {
        self.group.store(Some(group.clone()));
        self.apply(Transition::Join);
    }

    /// Leaves the group, for a replica that goes on alone.
    pub fn take_group(&self) -> Option<Arc<Group>> {
        let state = self.state.lock();
        let group = self.group.swap(None);
        drop(state);
        self.changes.announce();
        group
    }

    /// Stops leading and leaves the group, in order to [`Transition::Reopen`] or to
    /// [`Transition::Stop`]. Returns whether it led, and the group.
    pub fn leave(&self, transition: Transition) -> (bool, Option<Arc<Group>>) {
        assert!(matches!(transition, Transition::Reopen | Transition::Stop));
        let mut state = self.state.lock();
        let led = state.leads();
        self.enter(&mut state, transition);
        let group = self.group.swap(None);
        drop(state);
        self.changes.announce();
        (led, group)
    }

    fn change(
        &self,
        only_in: Option<&Arc<Group>>,
        transition: Transition,
    ) -> (ReplicaState, ReplicaState) {
        let mut state = self.state.lock();
        let before = *state;
        if only_in.is_none_or(|group| self.has(group)) {
            self.enter(&mut state, transition);
        }
        let after = *state;
        drop(state);
        self.changes.announce();
        if after == ReplicaState::Failed && before != after {
            let problem = match transition {
                Transition::Fail => format!("{} has panicked", self.label),
                _ => format!("{} cannot {transition:?} when {before:?}", self.label),
            };
            match self.group() {
                Some(group) if group.is_aborted() => {}
                Some(group) => group.abort(&problem),
                None => self.hub.log.error(format_args!("Invariant violated: {problem}")),
            }
            if let Some(replica) = self.replica.upgrade() {
                replica.halt();
            }
        }
        (before, after)
    }

    fn enter(&self, state: &mut ReplicaState, transition: Transition) {
        // An aborted group's last event is the loss of its leader.
        let is_aborted = transition == Transition::Follow
            && self.group.load().as_ref().is_some_and(|group| group.is_aborted());
        *state = state.next(transition).filter(|_| !is_aborted).unwrap_or(ReplicaState::Failed);
        self.failed.fetch_or(*state == ReplicaState::Failed, Ordering::AcqRel);
        self.leads.store(state.leads(), Ordering::Release);
        if !matches!(*state, ReplicaState::Stopped | ReplicaState::Failed) {
            self.damaged.store(*state == ReplicaState::Damaged, Ordering::Release);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaState::{self, *};
    use super::Transition::{self, *};
    use crate::base::Env;
    use crate::base::tasks::TaskScope;
    use crate::broker::Hub;
    use crate::logging::Logger;
    use std::sync::Arc;

    struct Idle;

    impl super::Halt for Idle {
        fn halt(self: Arc<Self>) {}
    }

    fn after(transitions: &[Transition]) -> Option<ReplicaState> {
        transitions.iter().try_fold(Opening, |state, transition| state.next(*transition))
    }

    #[test]
    fn a_replica_scales_up_catches_up_and_scales_down() {
        let up = [RunAlone, Reopen, Join, Lead(1), Follow, BeginCatchUp, EndCatchUp, Lead(3)];
        assert_eq!(after(&up), Some(Leading(3)));
        assert_eq!(after(&[Join, BeginCatchUp, RunAlone]), Some(Alone));
    }

    #[test]
    fn a_damaged_replica_leads_only_after_its_repair() {
        assert_eq!(after(&[Join, Lead(1), FindDamage, Lead(2), Reopen, Join]), Some(Damaged));
        let repair = [Join, FindDamage, Follow, BeginCatchUp, EndCatchUp, EndRepair, Lead(2)];
        assert_eq!(after(&repair), Some(Leading(2)));
    }

    #[test]
    fn damage_is_still_known_after_a_stop() {
        let env = Env::simulated(7);
        let hub = Arc::new(Hub::new(env.clone(), Logger::none(&env), TaskScope::new()));
        let nobody = std::sync::Weak::<Idle>::new();
        let lifecycle = super::ReplicaLifecycle::new(&hub, String::new(), nobody);
        lifecycle.apply(FindDamage);
        lifecycle.leave(Stop);
        assert!(lifecycle.is_damaged());
    }

    #[test]
    fn nothing_revives_a_stopped_or_failed_replica() {
        for transition in [RunAlone, Join, Reopen, Lead(1), EndRepair] {
            assert_eq!(Stopped.next(transition), Some(Stopped));
            assert_eq!(Failed.next(transition), Some(Failed));
        }
    }

    #[test]
    fn leading_needs_a_group_all_messages_and_a_term_that_grows() {
        assert_eq!(after(&[Lead(1)]), None);
        assert_eq!(after(&[RunAlone, Lead(1)]), None);
        assert_eq!(after(&[Join, BeginCatchUp, Lead(1)]), None);
        assert_eq!(after(&[Join, Lead(2), Lead(1)]), None);
    }
}
