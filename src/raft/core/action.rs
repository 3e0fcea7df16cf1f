//! The actions that the core asks of its driver.

use crate::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, Header, PeerId, PeerState, VoteRequest,
    VoteResponse,
};
use bytes::Bytes;

/// An action for the driver, which runs them in order. Actions after a [`Action::SaveVote`] must
/// wait until the vote is durable. If a write fails, the group stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Save term and vote durably.
    SaveVote {
        /// The term.
        term: u64,
        /// Who has this member's vote in that term.
        vote: Option<PeerId>,
    },
    /// Save the members, as far as they are committed.
    SavePeers(PeerState),
    /// The log is complete again: forget that it may lack acknowledged entries.
    Trust,
    /// Store an entry at the end of the log. Call [`super::Core::persisted`] once it is as durable
    /// as the configuration wants it.
    Append(AppendEntry),
    /// Remove all entries after this index. No entry among them was committed.
    Truncate {
        /// The last index that stays.
        last: u64,
    },
    /// Replace the saved snapshot durably, then remove the entries that it covers.
    SaveSnapshot {
        /// The new snapshot.
        snapshot: Snapshot,
        /// Whether the entries after it stay in the log.
        keeps_rest: bool,
    },
    /// Hand a snapshot to the owner, whose state it replaces.
    Restore(Snapshot),
    /// Hand these entries to the owner: they are committed.
    Commit {
        /// The first index.
        first: u64,
        /// The last index.
        last: u64,
    },
    /// Send a message to all members (`$NRG.AE.<group>`).
    Publish {
        /// The message.
        entry: AppendEntry,
        /// The round of reads whose answers need a reply subject of their own.
        round: Option<u64>,
    },
    /// Ask all members for their votes (`$NRG.V.<group>`).
    RequestVotes(VoteRequest),
    /// Answer a candidate.
    Vote {
        /// The reply subject of its request.
        to: Bytes,
        /// The answer.
        response: VoteResponse,
    },
    /// Answer a leader.
    Answer {
        /// The reply subject of its message.
        to: Bytes,
        /// The answer.
        response: AppendEntryResponse,
        /// Where this member wants the missing entries.
        inbox: Option<Inbox>,
    },
    /// Subscribe to the inbox of a catch-up. Messages that arrive there have [`Source::CatchUp`].
    Listen(Inbox),
    /// End that subscription.
    Unlisten(Inbox),
    /// Send the saved snapshot ([`Snapshot::message`]) to a follower that lacks removed entries.
    SendSnapshot {
        /// The follower's inbox.
        to: Bytes,
        /// The message's header.
        header: Header,
    },
    /// Send entries to a follower that catches up, about two megabytes of them, each with the term
    /// of this leader ([`AppendEntry::sent_again`]). Then call [`super::Core::sent`].
    SendEntries {
        /// The follower.
        peer: PeerId,
        /// Its inbox.
        to: Bytes,
        /// The first index to send.
        first: u64,
        /// The last index to send.
        last: u64,
        /// The leader's term.
        term: u64,
    },
    /// Tell the owner who leads.
    Leader {
        /// The leader, if one is known.
        leader: Option<PeerId>,
        /// Whether this member leads, and the owner has seen everything committed before.
        leading: bool,
        /// The term in which this is so.
        term: u64,
    },
    /// A round of reads has ended: the owner may answer them once it has applied this index.
    Read {
        /// What [`super::Core::read`] returned.
        round: u64,
        /// The index.
        index: u64,
    },
    /// No leader can be elected, since too few members answer. Repeated every 20 seconds.
    QuorumLost,
    /// The group has removed this member.
    Removed,
}

/// The subject for one catch-up: `$NRG.CR.` and any token that is unique for the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Inbox(pub u64);

/// Where a message of a leader arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// On the group's subject.
    Live,
    /// In the inbox of a catch-up.
    CatchUp(Inbox),
}

/// The owner's state at an index, which replaces the entries up to there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The term of the last entry that it covers.
    pub term: u64,
    /// The index of that entry.
    pub index: u64,
    /// The members at that index.
    pub peers: PeerState,
    /// The state, in the owner's encoding.
    pub data: Bytes,
}

impl Snapshot {
    /// The message that brings it to a follower; `None` if it is too large for one.
    pub fn message(&self, header: Header) -> Option<AppendEntry> {
        let mut batch = Batch::default();
        let fits = batch.push(EntryKind::Snapshot, &[&self.data])
            && batch.push(EntryKind::PeerState, &[&self.peers.encode()]);
        fits.then(|| batch.seal(header))
    }
}
