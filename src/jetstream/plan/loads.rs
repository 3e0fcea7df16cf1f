//! What the table assigns to each server. A server's own statistics would lag behind a burst of
//! requests.

use super::assignment::StreamAssignment;
use crate::base::sorted::SortedMap;
use crate::model::StorageType;

/// The streams of a server, counted where they are heading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// All its streams.
    pub streams: i64,
    /// Those with more than one peer.
    pub replicated: i64,
    /// Clients choose these sizes, so their sums may exceed 64 bits.
    in_files: i128,
    in_memory: i128,
}

impl Load {
    /// The bytes that the streams reserve.
    pub fn reserved(&self, storage: StorageType) -> u64 {
        let bytes = if storage == StorageType::File { self.in_files } else { self.in_memory };
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }
}

/// The loads of all servers, by peer id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loads(SortedMap<String, Load>);

impl Loads {
    /// The load of a server.
    pub fn of(&self, peer: &str) -> Load {
        self.0.get(peer).copied().unwrap_or_default()
    }

    /// Adds a stream.
    pub fn insert(&mut self, stream: &StreamAssignment) {
        self.count(stream, 1);
    }

    /// Removes a stream that was added.
    pub fn remove(&mut self, stream: &StreamAssignment) {
        self.count(stream, -1);
    }

    fn count(&mut self, stream: &StreamAssignment, sign: i64) {
        let (peers, bytes) = (stream.group.target().0, sign * stream.config.max_bytes.max(0));
        for peer in peers {
            let load = self.0.entry(peer.clone()).or_default();
            load.streams += sign;
            load.replicated += sign * i64::from(peers.len() > 1);
            match stream.config.storage {
                StorageType::File => load.in_files += i128::from(bytes),
                StorageType::Memory => load.in_memory += i128::from(bytes),
            }
            if load.streams == 0 {
                self.0.remove(peer);
            }
        }
    }
}
