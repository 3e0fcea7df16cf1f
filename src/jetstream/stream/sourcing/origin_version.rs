//! Keeps a deleted stream from serving a mirror or source in its cluster.
//!
//! After a pause, a server may still lead a stream that was deleted and created again. Its deliveries
//! would go to the same subject as the new stream's, so the requester could not tell them apart.

use crate::jetstream::group::Node;
use crate::jetstream::stream::Stream;
use crate::wire::headers;

/// The origin's creation time in the requester's table (0 if it has none), and that table's index.
const ORIGIN_VERSION: &[u8] = b"Nats-Origin-Version";

/// Adds what this server knows of an origin to the headers of a request.
pub(super) fn append(block: &mut Vec<u8>, node: &Node, account: &str, origin: &str) {
    let created = node.stream(account, origin).map_or(0, |it| it.created.unix_ns());
    let value = format!("{created} {}", node.applied_index());
    headers::append(block, ORIGIN_VERSION, value.as_bytes());
}

fn read(block: &[u8]) -> Option<(i64, u64)> {
    let value = std::str::from_utf8(headers::value(block, ORIGIN_VERSION)?).ok()?;
    let (created, index) = value.split_once(' ')?;
    created.parse().ok().zip(index.parse().ok())
}

impl Stream {
    /// Whether a request with these headers comes from a server whose newer table lacks this stream.
    pub fn is_deleted_for(&self, headers: &[u8]) -> bool {
        read(headers).zip(self.replica()).is_some_and(|((created, index), replica)| {
            replica.assignment().created.unix_ns() != created
                && replica.node().is_some_and(|node| !node.has_applied(index))
        })
    }
}
