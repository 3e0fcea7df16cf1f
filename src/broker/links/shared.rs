//! Imports that both sides of a leaf connection have.
//!
//! If both accounts of an import have a connection between the same two sides, a message has two
//! ways across: before the import and after it. The sides agree on such imports (`conn::leaf`), and
//! each message then takes one way. Streams cross in the exporting account, and the other side
//! imports them, as on a route. Requests are relayed by the requester's side only.

use super::super::endpoint::Endpoint;
use super::super::sub::Subscription;
use crate::config::accounts::{Import, ImportKind};
use crate::wire::subject::collide;
use sha2::{Digest, Sha256};

/// Tells an account's imports apart, in the same way on all servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ImportId(pub u64);

impl ImportId {
    /// The id of `import` on a server that calls the exporting account `exporter`.
    pub fn new(import: &Import, exporter: &str) -> Self {
        let kind = match import.kind {
            ImportKind::Stream { .. } => "stream",
            ImportKind::Service { .. } => "service",
        };
        let (there, here) = (&import.subject, import.local_subject());
        let digest = Sha256::digest(format!("{kind} {there} {here} {exporter}"));
        Self(digest[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte)))
    }

    /// Whether `link` leads to a server that applies this import itself.
    pub(super) fn is_applied_by(self, link: &Endpoint) -> bool {
        link.kind.is_leaf_link() && link.owner().is_some_and(|owner| owner.applies_import(self))
    }

    /// Whether `sub` is that of a server that applies this import itself.
    pub(in crate::broker) fn is_applied_behind(self, sub: &Subscription) -> bool {
        sub.kind().is_leaf_link()
            && sub.endpoint().upgrade().is_some_and(|link| self.is_applied_by(&link))
    }
}

/// JetStream's subjects, which do not cross a leaf connection unless an import has renamed them.
pub const JETSTREAM_LOCAL: [&str; 3] = ["$JS.API.>", "$KV.>", "$OBJ.>"];

/// Whether a subject or pattern overlaps [`JETSTREAM_LOCAL`]. Such messages of a shared stream have
/// only the way after the import.
pub(in crate::broker) fn is_jetstream_local(subject: &[u8]) -> bool {
    JETSTREAM_LOCAL.iter().any(|local| collide(subject, local.as_bytes()))
}
