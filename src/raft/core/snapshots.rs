//! Snapshots, which replace applied entries with the owner's state.

use super::{Action, Core, Position, Snapshot};
use crate::base::Mono;
use crate::raft::wire::{AppendEntry, EntryKind, PeerState};

/// A snapshot in progress, of the owner's state at `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    number: u64,
    /// The last entry that the snapshot will cover.
    pub end: Position,
    /// The members at the snapshot.
    pub peers: PeerState,
}

/// Why a snapshot cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The owner has applied nothing since the last snapshot.
    #[error("no snapshot available")]
    Nothing,
    /// Another snapshot is in progress.
    #[error("snapshot is already in progress")]
    InProgress,
    /// Followers still need the entries.
    #[error("snapshot can not be installed while catchups running")]
    CatchUps,
}

impl Core {
    /// Starts a snapshot at the applied index. With `force`, it supersedes one in progress and
    /// ignores running catch-ups.
    ///
    /// # Errors
    /// If a snapshot cannot start now; see [`SnapshotError`].
    pub fn begin_snapshot(&mut self, force: bool) -> Result<Checkpoint, SnapshotError> {
        if !force && self.checkpoint.is_some() {
            return Err(SnapshotError::InProgress);
        }
        if !force && self.catches_up_others() {
            return Err(SnapshotError::CatchUps);
        }
        let index = self.applied;
        let term = self.terms.at(index).filter(|_| index > self.snapshot().index);
        let term = term.ok_or(SnapshotError::Nothing)?;
        self.snapshots += 1;
        self.checkpoint = Some(self.snapshots);
        let peers = self.members.committed().clone();
        Ok(Checkpoint { number: self.snapshots, end: Position { term, index }, peers })
    }

    /// Whether a snapshot is still wanted. A newer one may have replaced it.
    pub fn wants_snapshot(&self, checkpoint: &Checkpoint) -> bool {
        self.checkpoint == Some(checkpoint.number)
    }

    /// Records that a snapshot is durable, and compacts its entries. Returns false, keeping the
    /// entries, if it was superseded.
    pub fn finish_snapshot(&mut self, checkpoint: &Checkpoint) -> bool {
        let wanted = self.wants_snapshot(checkpoint);
        if wanted {
            self.checkpoint = None;
            self.terms.compact(checkpoint.end);
        }
        wanted
    }

    /// Abandons a snapshot in progress.
    pub fn abort_snapshot(&mut self, checkpoint: &Checkpoint) {
        if self.wants_snapshot(checkpoint) {
            self.checkpoint = None;
        }
    }

    /// Installs a leader's snapshot, unless its index is already committed here.
    pub(super) fn install(&mut self, now: Mono, snapshot: Snapshot) {
        if snapshot.index <= self.commit {
            return;
        }
        let end = Position { term: snapshot.term, index: snapshot.index };
        let keeps_rest = self.terms.at(end.index) == Some(end.term);
        if !keeps_rest {
            self.members.truncate(self.commit);
            self.terms.truncate(self.commit);
        }
        self.terms.compact(end);
        self.persisted = self.persisted.min(self.last().index).max(end.index);
        let before = self.members.committed().clone();
        self.members.install(end.index, snapshot.peers.clone());
        self.apply_membership(now, &before);
        (self.checkpoint, self.carried) = (None, None);
        (self.commit, self.released) = (end.index, end.index);
        self.backlog = (end.index, None);
        self.has_data(now);
        self.actions.push(Action::SaveSnapshot { snapshot: snapshot.clone(), keeps_rest });
        self.actions.push(Action::Restore(snapshot));
    }

    /// Keeps a snapshot embedded in an entry until that entry commits. A member without a snapshot
    /// then saves it, so that its owner can restart from it.
    pub(super) fn carry(&mut self, entry: &AppendEntry) {
        let (index, commit) = (self.last().index, entry.header.commit);
        if entry.len() != 1 || self.snapshot().index > 0 || commit == 0 {
            return;
        }
        let Some(found) = entry.entries().find(|entry| entry.kind == EntryKind::Snapshot) else {
            return;
        };
        let Some(term) = self.terms.at(commit) else { return };
        let data = entry.bytes().slice_ref(found.data);
        let peers = self.members.committed().clone();
        self.carried = Some((index, Snapshot { term, index: commit, peers, data }));
    }

    pub(super) fn adopt_carried(&mut self) {
        let Some((_, snapshot)) = self.carried.take_if(|(index, _)| *index <= self.commit) else {
            return;
        };
        if self.snapshot().index == 0 {
            self.checkpoint = None;
            self.terms.compact(Position { term: snapshot.term, index: snapshot.index });
            self.actions.push(Action::SaveSnapshot { snapshot, keeps_rest: true });
        }
    }
}
