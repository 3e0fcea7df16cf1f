//! The meta layer's operations on a running group.

use super::{Group, Node};
use crate::broker::{Account, Subscription};
use crate::raft::wire::{EntryKind, Extension, PeerId};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A peer that is silent for three heartbeats counts as unresponsive.
const SILENCE: Duration = Duration::from_secs(3);

/// The account that carries the traffic of a group of `owner` (`cluster_traffic`), unless it is the
/// system's. One member that knows no other keeps the whole group in the system account.
pub(super) fn own_traffic(node: &Node, owner: &str, members: &[PeerId]) -> Option<Arc<Account>> {
    let account = node.traffic_account(owner)?;
    let old = node.peers().needing_system_traffic();
    (!members.iter().any(|member| old.contains(member))).then_some(account)
}

impl Group {
    /// The responsive ones among `peers`. A recently removed peer counts too, since its messages
    /// are ignored.
    pub fn responsive_peers(&self, peers: &[PeerId]) -> Vec<PeerId> {
        let (now, state) = (self.ctx.hub.env.clock().now(), self.state.lock());
        let core = &state.core;
        let answers = |peer: &PeerId| {
            *peer == core.id()
                || core.has_removed(now, *peer)
                || core.last_heard(*peer).is_some_and(|at| now.since(at) < SILENCE)
        };
        peers.iter().copied().filter(answers).collect()
    }

    /// The last index that is committed or may change the owner's state. Later entries only concern
    /// the group.
    pub fn last_change(&self) -> u64 {
        let mut state = self.state.lock();
        let (commit, last) = (state.core.commit(), state.core.last().index);
        let changes = |index: &u64| {
            state
                .entry(*index)
                .ok()
                .is_none_or(|entry| entry.entries().any(|item| item.kind == EntryKind::Normal))
        };
        (commit + 1..=last).rev().find(changes).unwrap_or(commit)
    }

    /// See [`crate::raft::core::Core::set_assigned`].
    pub fn set_assigned(&self, peers: Vec<PeerId>) {
        self.state.lock().core.set_assigned(peers);
    }

    /// Makes the owner's state durable. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn save_owner(&self) -> io::Result<()> {
        self.owner.upgrade().map_or(Ok(()), |owner| owner.save())
    }

    /// Sets observer mode, in which this member never leads. A leader steps down.
    pub fn set_observer(&self, observer: bool) {
        self.drive_outside_delivery(|state, now| state.core.set_observer(now, observer));
        if observer {
            self.step_down(None);
        }
    }

    /// Whether the group is known to extend a hub's.
    pub fn extension(&self) -> Extension {
        self.state.lock().core.extension()
    }

    /// Records whether the group extends a hub's; this is saved with the peer state.
    pub fn set_extension(&self, extension: Extension) {
        self.state.lock().core.set_extension(extension);
    }

    /// The account that carries the Raft traffic.
    pub fn traffic_account(&self) -> Arc<Account> {
        self.traffic.load_full()
    }

    /// Moves the subscriptions if another account has to carry the traffic now.
    pub fn follow_traffic_account(&self) {
        let state = &mut *self.state.lock();
        let wanted = self
            .node
            .upgrade()
            .and_then(|node| own_traffic(&node, &self.account, state.core.peers()))
            .or_else(|| self.ctx.system.clone());
        let Some(wanted) = wanted.filter(|wanted| wanted.id != self.traffic.load().id) else {
            return;
        };
        let inbox = state.inbox.iter_mut().map(|(_, sub)| sub);
        let subs: Vec<&mut Arc<Subscription>> = state.subs.iter_mut().chain(inbox).collect();
        subs.iter().for_each(|sub| self.unsubscribe(sub));
        self.traffic.store(wanted);
        for sub in subs {
            *sub = self.subscribe(sub.subject(), sub.sid());
        }
    }
}
