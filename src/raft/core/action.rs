//! The actions that the core asks of its driver.

use crate::raft::wire::{
    AppendEntry, AppendEntryResponse, Batch, EntryKind, Header, PeerId, PeerState, PreVoteResponse,
    VoteRequest, VoteResponse,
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
        /// The peer that this member voted for in that term.
        vote: Option<PeerId>,
    },
    /// Save the committed membership.
    SavePeers(PeerState),
    /// The log is complete again: forget that it may lack acknowledged entries.
    Trust,
    /// Append an entry to the log. Call [`super::Core::persisted`] once it is flushed or synced, as
    /// the configuration requires.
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
        /// The read round, if any; its responses need a separate reply subject.
        round: Option<u64>,
    },
    /// Ask all members for their votes (`$NRG.V.<group>`).
    RequestVotes(VoteRequest),
    /// Respond to a vote request.
    Vote {
        /// The reply subject of its request.
        to: Bytes,
        /// The answer.
        response: VoteResponse,
    },
    /// Respond to a request for a pre-vote.
    PreVote {
        /// The reply subject of its request.
        to: Bytes,
        /// The answer.
        response: PreVoteResponse,
    },
    /// Respond to an append entry.
    Answer {
        /// The reply subject of its message.
        to: Bytes,
        /// The answer.
        response: AppendEntryResponse,
        /// The inbox for the missing entries, if this requests a catch-up.
        inbox: Option<Inbox>,
    },
    /// Subscribe to the inbox of a catch-up. Messages that arrive there have [`Source::CatchUp`].
    Listen(Inbox),
    /// Unsubscribe from the inbox of a catch-up.
    Unlisten(Inbox),
    /// Send the saved snapshot ([`Snapshot::message`]) to a follower that lacks removed entries.
    SendSnapshot {
        /// The follower's inbox.
        to: Bytes,
        /// The message's header.
        header: Header,
    },
    /// Send entries to a follower that catches up, about two megabytes of them, each with the term
    /// of this leader ([`AppendEntry::encode_for_catch_up`]). Then call [`super::Core::sent`].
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
    /// Notify the owner of a leader change.
    Leader {
        /// The leader, if one is known.
        leader: Option<PeerId>,
        /// Whether this member leads, and the owner has seen everything committed before.
        leading: bool,
        /// The current term.
        term: u64,
    },
    /// The leader's log ended at this index when this member first heard it, so later entries are
    /// younger than this process. Once a term.
    LeaderAt(u64),
    /// A quorum confirmed a read round: the owner may serve its reads once it has applied `index`.
    Read {
        /// The round id from [`super::Core::read`].
        round: u64,
        /// The commit index when the round began.
        index: u64,
    },
    /// No leader can be elected, since too few members answer. Repeated every 20 seconds.
    QuorumLost,
    /// The leader lacks entries that are committed here. This member keeps them, and ignores that
    /// leader.
    Diverged,
    /// The group has removed this member.
    Removed,
}

/// Identifies a catch-up's inbox. The driver maps the number to a unique `$NRG.CR.` subject.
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
    /// Encodes the snapshot as an append entry for a follower; `None` if it is too large.
    pub fn message(&self, header: Header) -> Option<AppendEntry> {
        let mut batch = Batch::default();
        let fits = batch.push(EntryKind::Snapshot, &[&self.data])
            && batch.push(EntryKind::PeerState, &[&self.peers.encode()]);
        fits.then(|| batch.seal(header))
    }
}
