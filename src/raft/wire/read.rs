//! A follower's question for the leader's commit index, and its answer.

use super::PeerId;
use crate::base::codec::Cursor;

/// Asks for an index that covers all that was committed before the question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// Numbers the follower's requests.
    pub id: u64,
    /// The follower.
    pub peer: PeerId,
    /// Its term; 0 if it may have forgotten a later one.
    pub term: u64,
}

/// The leader's last committed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadResponse {
    /// That of the request.
    pub id: u64,
    /// The entry's term.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl ReadRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Vec<u8> {
        [self.id.to_le_bytes(), self.peer.0, self.term.to_le_bytes()].concat()
    }

    /// Decodes the request; `None` if its length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let read = Self { id: cursor.u64()?, peer: PeerId(cursor.array()?), term: cursor.u64()? };
        cursor.is_empty().then_some(read)
    }
}

impl ReadResponse {
    /// Encodes the response.
    pub fn encode(&self) -> Vec<u8> {
        [self.id, self.term, self.index].map(u64::to_le_bytes).concat()
    }

    /// Decodes the response; `None` if its length is wrong.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(bytes);
        let read = Self { id: cursor.u64()?, term: cursor.u64()?, index: cursor.u64()? };
        cursor.is_empty().then_some(read)
    }
}
