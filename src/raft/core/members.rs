//! A group's members and its quorum.
//!
//! As Raft requires, a membership change takes effect when it is appended. Until it commits it can
//! be truncated, so the committed members and the pending changes are kept apart.

use crate::base::Mono;
use crate::base::sorted::Sort as _;
use crate::raft::wire::{Entry, EntryKind, Extension, PeerId, PeerState};
use std::collections::VecDeque;

/// A membership change in a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Replaces the membership.
    Set(PeerState),
    /// Adds a peer.
    Add(PeerId),
    /// Removes a peer.
    Remove(PeerId),
}

impl Change {
    /// The entry's membership change, if any. Malformed data is ignored, as upstream does.
    pub fn of(entry: &Entry<'_>) -> Option<Self> {
        match entry.kind {
            EntryKind::PeerState => {
                PeerState::decode(entry.data).filter(PeerState::is_plausible).map(Self::Set)
            }
            EntryKind::AddPeer => PeerId::decode(entry.data).map(Self::Add),
            EntryKind::RemovePeer => PeerId::decode(entry.data).map(Self::Remove),
            _ => None,
        }
    }

    fn apply(&self, state: &mut PeerState) {
        match self {
            Self::Set(new) => {
                state.clone_from(new);
                state.peers.order();
                state.peers.dedup();
                return;
            }
            Self::Add(peer) => {
                if let Err(at) = state.peers.binary_search(peer) {
                    state.peers.insert(at, *peer);
                }
            }
            Self::Remove(peer) => state.peers.retain(|member| member != peer),
        }
        state.size = size_of(&state.peers);
    }

    fn concerns(&self, peers: &[PeerId]) -> bool {
        match self {
            Self::Set(_) => false,
            Self::Add(peer) | Self::Remove(peer) => peers.contains(peer),
        }
    }
}

fn size_of(peers: &[PeerId]) -> u32 {
    u32::try_from(peers.len()).expect("a group has few members")
}

#[derive(Clone, Debug)]
struct Pending {
    index: u64,
    change: Change,
    /// Whether an eviction made it void.
    void: bool,
}

/// A quorum that an operator lowered.
#[derive(Clone, Copy, Debug)]
struct Rescue {
    quorum: usize,
    until: Mono,
}

/// The members of a group.
#[derive(Clone, Debug)]
pub struct Members {
    committed: PeerState,
    pending: VecDeque<Pending>,
    /// The committed members with all pending changes.
    current: PeerState,
    rescue: Option<Rescue>,
}

impl Members {
    /// The members as they were saved.
    pub fn new(mut committed: PeerState) -> Self {
        committed.peers.order();
        committed.peers.dedup();
        Self { current: committed.clone(), committed, pending: VecDeque::new(), rescue: None }
    }

    /// The effective members, including uncommitted changes, sorted.
    pub fn peers(&self) -> &[PeerId] {
        &self.current.peers
    }

    /// The effective membership as a peer state.
    pub fn state(&self) -> &PeerState {
        &self.current
    }

    /// The members without uncommitted changes.
    pub fn committed(&self) -> &PeerState {
        &self.committed
    }

    /// Whether this peer is a member.
    pub fn has(&self, peer: PeerId) -> bool {
        self.current.peers.binary_search(&peer).is_ok()
    }

    /// The size of the group. Above the number of members while some are not known yet.
    pub fn size(&self) -> usize {
        self.current.size as usize
    }

    /// How many members must agree.
    pub fn quorum(&self) -> usize {
        self.rescue.map_or(self.size() / 2 + 1, |rescue| rescue.quorum)
    }

    /// Whether this peer's vote counts. While some members are unknown, every peer's does.
    pub fn may_vote(&self, peer: PeerId) -> bool {
        self.has(peer) || self.peers().len() < self.size()
    }

    /// The peer that an uncommitted entry adds or removes.
    pub fn changing(&self) -> Option<PeerId> {
        self.pending.iter().filter(|pending| !pending.void).find_map(|pending| {
            match pending.change {
                Change::Add(peer) | Change::Remove(peer) => Some(peer),
                Change::Set(_) => None,
            }
        })
    }

    /// Everyone who may still vote: the members, and a peer whose removal is not committed.
    pub fn voters(&self) -> Vec<PeerId> {
        let mut voters = self.current.peers.clone();
        for pending in self.pending.iter().filter(|pending| !pending.void) {
            if let Change::Remove(peer) = pending.change
                && !voters.contains(&peer)
            {
                voters.push(peer);
            }
        }
        voters
    }

    /// Notes a change by the entry at `index`.
    pub fn append(&mut self, index: u64, change: Change) {
        change.apply(&mut self.current);
        self.pending.push_back(Pending { index, change, void: false });
        self.check_rescue();
    }

    /// Forgets changes by entries after `last`.
    pub fn truncate(&mut self, last: u64) {
        while self.pending.back().is_some_and(|pending| pending.index > last) {
            self.pending.pop_back();
        }
        self.recompute();
    }

    /// Commits the changes up to `index`. A leader skips those that an eviction voided; a follower
    /// applies all that its leader committed. If the membership changed, returns the previous one
    /// and the removed peers.
    pub fn commit(&mut self, index: u64, leading: bool) -> Option<(PeerState, Vec<PeerId>)> {
        if self.pending.front().is_none_or(|pending| pending.index > index) {
            return None;
        }
        let (before, mut removed) = (self.committed.clone(), Vec::new());
        while let Some(pending) = self.pending.front()
            && pending.index <= index
        {
            if !(pending.void && leading) {
                pending.change.apply(&mut self.committed);
                if let Change::Remove(peer) = pending.change {
                    removed.push(peer);
                }
            }
            self.pending.pop_front();
        }
        self.recompute();
        (self.committed != before).then_some((before, removed))
    }

    /// Takes the members of a snapshot that covers the entries up to `index`.
    pub fn install(&mut self, index: u64, peers: PeerState) {
        while self.pending.front().is_some_and(|pending| pending.index <= index) {
            self.pending.pop_front();
        }
        Change::Set(peers).apply(&mut self.committed);
        self.recompute();
    }

    /// Removes members without a log entry, and voids uncommitted changes that concern them or
    /// remove `id`. Returns the evicted peers.
    pub fn evict(&mut self, id: PeerId, peers: &[PeerId]) -> Vec<PeerId> {
        for pending in self.pending.iter_mut().filter(|pending| !pending.void) {
            // Apply a pending peer state now, so that its commit cannot restore the evicted peers.
            if matches!(pending.change, Change::Set(_)) {
                pending.change.apply(&mut self.committed);
                pending.void = true;
            }
            pending.void |= pending.change.concerns(peers) || pending.change == Change::Remove(id);
        }
        let mut evicted = Vec::new();
        for peer in peers {
            if *peer != id && self.committed.peers.len() > 1 && self.committed.peers.contains(peer)
            {
                Change::Remove(*peer).apply(&mut self.committed);
                evicted.push(*peer);
            }
        }
        self.recompute();
        evicted
    }

    /// Sets the size of a group that does not know all its members yet.
    pub fn resize(&mut self, size: u32) {
        self.committed.size = size;
        self.recompute();
    }

    /// Sets whether the group extends over domains.
    pub fn set_extension(&mut self, extension: Extension) {
        self.committed.extension = extension;
        self.current.extension = extension;
    }

    /// Lowers the quorum for some time.
    pub fn rescue(&mut self, quorum: usize, until: Mono) {
        self.rescue = Some(Rescue { quorum, until });
    }

    /// When the lowered quorum ends, if there is one.
    pub fn rescued_until(&self) -> Option<Mono> {
        self.rescue.map(|rescue| rescue.until)
    }

    /// Returns to the ordinary quorum.
    pub fn end_rescue(&mut self) {
        self.rescue = None;
    }

    fn recompute(&mut self) {
        self.current.clone_from(&self.committed);
        for pending in self.pending.iter().filter(|pending| !pending.void) {
            pending.change.apply(&mut self.current);
        }
        self.check_rescue();
    }

    /// A lowered quorum ends once the ordinary one is not above it.
    fn check_rescue(&mut self) {
        self.rescue = self.rescue.filter(|rescue| self.size() / 2 + 1 > rescue.quorum);
    }
}
