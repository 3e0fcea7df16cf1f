//! The messages between the members of a group, byte-compatible with upstream.
//!
//! | message | subject | answered with |
//! | --- | --- | --- |
//! | [`AppendEntry`] | `$NRG.AE.<group>`, or the inbox of a catch-up | [`AppendEntryResponse`] |
//! | [`VoteRequest`] | `$NRG.V.<group>` | [`VoteResponse`] |
//! | the same [for a pre-vote](VoteRequest::is_pre_vote) | `$NRG.V.<group>` | [`PreVoteResponse`], which upstream never gets |
//! | [`Beat`], which upstream never gets | `$NRG.Q.<peer>` | a [`Beat`] on `$NRG.QR.<peer>` |
//! | [`ReadRequest`], which upstream never gets | the reply subject of the leader's entries | [`ReadResponse`] |
//! | a forwarded proposal: its data alone | `$NRG.P.<group>` | an empty message, if asked for |
//! | a forwarded removal: a [`PeerId`] alone | `$NRG.RP.<group>` | none |
//!
//! Numbers are little-endian. Decoding checks all lengths, so a peer's input cannot cause a panic.

mod append_entry;
mod beat;
mod read;
#[cfg(test)]
mod tests;

pub use append_entry::{AppendEntry, Batch, DecodeError, Entry, EntryKind, Header};
pub use beat::{Beat, QuietGroup};
pub use read::{ReadRequest, ReadResponse};

use crate::base::codec::Cursor;
use crate::model;
use std::fmt;

/// Terms and indexes above this indicate corruption: no group reaches them.
pub const NUMBER_MAX: u64 = 1 << 48;

/// Names a member: eight letters and digits, derived from its server's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub [u8; 8]);

impl PeerId {
    /// The peer of the server with this name.
    pub fn of_server(name: &str) -> Self {
        Self::decode(model::short_hash(name).as_bytes()).expect("a short hash has eight bytes")
    }

    /// Reads a peer; `None` unless there are exactly eight bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Reads a peer that may be absent, which is encoded as eight zero bytes.
    fn optional(bytes: [u8; 8]) -> Option<Self> {
        (bytes != [0; 8]).then_some(Self(bytes))
    }
}

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.escape_ascii().fmt(f)
    }
}

impl fmt::Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A candidate's request for votes: 32 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The term in which it wants to lead.
    pub term: u64,
    /// The term of its last entry.
    pub last_term: u64,
    /// The index of its last entry.
    pub last_index: u64,
    /// The candidate.
    pub candidate: PeerId,
}

impl VoteRequest {
    /// Whether it asks for a pre-vote. With term 0 and an empty log it only asks for the term.
    pub fn is_pre_vote(&self) -> bool {
        self.term == 0 && self.last_index > 0
    }

    /// Encodes the request.
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.term, self.last_term, self.last_index];
        let mut out: Vec<u8> = numbers.iter().flat_map(|number| number.to_le_bytes()).collect();
        out.extend_from_slice(&self.candidate.0);
        out
    }

    /// Decodes the request; `None` if its length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let read = Self {
            term: cursor.u64()?,
            last_term: cursor.u64()?,
            last_index: cursor.u64()?,
            candidate: PeerId(cursor.array()?),
        };
        cursor.is_empty().then_some(read)
    }
}

/// The answer to a [`VoteRequest`]: 17 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteResponse {
    /// The voter's term.
    pub term: u64,
    /// The voter.
    pub peer: PeerId,
    /// Whether the vote is granted.
    pub granted: bool,
    /// Whether the voter's log is empty or may lack entries that it once acknowledged. Such votes
    /// only count if every member has answered.
    pub empty: bool,
}

impl VoteResponse {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.term.to_le_bytes().to_vec();
        out.extend_from_slice(&self.peer.0);
        out.push(u8::from(self.granted) | u8::from(self.empty) << 1);
        out
    }

    /// Decodes the response; `None` if its length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let (term, peer, flags) = (cursor.u64()?, PeerId(cursor.array()?), cursor.u8()?);
        let read = Self { term, peer, granted: flags & 1 != 0, empty: flags & 2 != 0 };
        cursor.is_empty().then_some(read)
    }
}

/// What a member says to a campaign that has yet to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It leads, or hears a leader.
    HasLeader = 0,
    /// It has no leader, but might not vote for this candidate.
    Declines = 1,
    /// It would vote for it.
    Agrees = 2,
}

/// The answer to a request for a pre-vote: 18 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreVoteResponse {
    /// The member and its term. It grants nothing.
    pub vote: VoteResponse,
    /// Its answer.
    pub verdict: Verdict,
}

impl PreVoteResponse {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        [self.vote.encode(), vec![self.verdict as u8]].concat()
    }

    /// Decodes the response; `None` if its length or verdict is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (code, vote) = bytes.split_last()?;
        let verdicts = [Verdict::HasLeader, Verdict::Declines, Verdict::Agrees];
        let vote = VoteResponse::decode(vote).filter(|vote| !vote.granted)?;
        Some(Self { vote, verdict: *verdicts.get(usize::from(*code))? })
    }
}

/// The answer to an [`AppendEntry`]: 25 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendEntryResponse {
    /// The term of the follower's last entry. If it refuses the leader, its own term.
    pub term: u64,
    /// The index of the follower's last entry.
    pub index: u64,
    /// The follower.
    pub peer: PeerId,
    /// Whether the follower's log now matches the leader's. A failure with a reply subject requests
    /// a catch-up on that subject.
    pub success: bool,
}

impl AppendEntryResponse {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = [self.term.to_le_bytes(), self.index.to_le_bytes(), self.peer.0].concat();
        out.push(u8::from(self.success));
        out
    }

    /// Decodes the response; `None` if its length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let read = Self {
            term: cursor.u64()?,
            index: cursor.u64()?,
            peer: PeerId(cursor.array()?),
            success: cursor.u8()? == 1,
        };
        cursor.is_empty().then_some(read)
    }
}

/// Whether a group extends over domains. A server in observer mode behind a leaf node learns it
/// from here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Extension {
    /// Not known yet.
    #[default]
    Undetermined,
    /// The group extends to another domain.
    Extended,
    /// The group stays within its domain.
    NotExtended,
}

/// The members of a group, as in `peers.idx`, in snapshots and in entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerState {
    /// The size of the group. A new group may not know all its members yet.
    pub size: u32,
    /// The known members.
    pub peers: Vec<PeerId>,
    /// Whether it extends over domains.
    pub extension: Extension,
}

impl PeerState {
    /// Encodes the peer state.
    pub fn encode(&self) -> Vec<u8> {
        let count = u32::try_from(self.peers.len()).expect("a group has few members");
        let mut out = [self.size.to_le_bytes(), count.to_le_bytes()].concat();
        out.extend(self.peers.iter().flat_map(|peer| peer.0));
        out.extend_from_slice(&(self.extension as u16).to_le_bytes());
        out
    }

    /// Whether the membership is non-empty. An empty one would make any single peer a quorum.
    pub fn is_plausible(&self) -> bool {
        !self.peers.is_empty() && self.size > 0
    }

    /// Decodes a peer state; `None` if it is truncated. Old servers omit the extension.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let (size, count) = (cursor.u32()?, cursor.u32()?);
        // Checked first, so that a wrong count reserves no memory.
        if cursor.rest().len() / 8 < usize::try_from(count).ok()? {
            return None;
        }
        let peers = (0..count).map(|_| cursor.array().map(PeerId)).collect::<Option<_>>()?;
        let extension = match cursor.u16() {
            Some(1) => Extension::Extended,
            Some(2) => Extension::NotExtended,
            _ => Extension::Undetermined,
        };
        Some(Self { size, peers, extension })
    }
}
