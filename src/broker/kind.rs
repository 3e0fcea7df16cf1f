//! What is at the other end of a connection.

use std::sync::atomic::{AtomicU64, Ordering};

/// What is at the other end of a connection. Decides which messages go there, and in which protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A client, or a part of this server.
    #[default]
    Client,
    /// A service that every server runs. Its subscriptions are not announced.
    Internal,
    /// Another server of the cluster.
    Route,
    /// A server of another cluster.
    Gateway,
    /// A leaf node that connected to this server.
    Leaf,
    /// The hub that this server is a leaf node of.
    Hub,
}

impl Kind {
    /// The number by which traces call what is at the other end.
    pub fn in_traces(self) -> u8 {
        match self {
            Self::Client | Self::Internal => 0,
            Self::Route => 1,
            Self::Gateway => 2,
            Self::Leaf | Self::Hub => 4,
        }
    }

    /// Whether the other end is a server.
    #[inline]
    pub fn is_server(self) -> bool {
        !self.is_here()
    }

    /// Whether there is no other end, or a client.
    #[inline]
    pub fn is_here(self) -> bool {
        matches!(self, Self::Client | Self::Internal)
    }

    /// Whether the other end belongs to another cluster.
    #[inline]
    pub fn is_afar(self) -> bool {
        self == Self::Gateway
    }

    /// Which of an account's counts of traffic with other servers it belongs to; `None` for clients.
    pub fn traffic(self) -> Option<usize> {
        match self {
            Self::Client | Self::Internal => None,
            Self::Gateway => Some(0),
            Self::Route => Some(1),
            Self::Leaf | Self::Hub => Some(2),
        }
    }

    /// Whether servers of kind `to` learn of a subscription from here. Leaf nodes send only what
    /// somebody wants, and know no other servers.
    pub fn is_told_to(self, to: Self) -> bool {
        match to {
            Self::Leaf => true,
            Self::Hub => matches!(self, Self::Client | Self::Internal | Self::Leaf),
            // A server speaks for its whole cluster.
            Self::Gateway => matches!(self, Self::Client | Self::Leaf | Self::Route),
            _ => matches!(self, Self::Client | Self::Leaf),
        }
    }

    /// Whether a message that came from here goes on to `to`. Every server of a cluster has a route to
    /// every other, so what came by a route has been everywhere.
    pub fn reaches(self, to: Self) -> bool {
        match (self, to) {
            (_, Self::Client | Self::Internal) => true,
            (Self::Route, to) => to == Self::Leaf,
            (Self::Gateway, to) => to != Self::Gateway,
            // The hub sends its messages to each server of a cluster of leaf nodes itself.
            (Self::Hub, to) => to != Self::Route,
            (Self::Client | Self::Internal | Self::Leaf, _) => true,
        }
    }

    /// The count of such connections.
    fn among(self, counts: &ByKind) -> &AtomicU64 {
        match self {
            Self::Client | Self::Internal => &counts.clients,
            Self::Route => &counts.routes,
            Self::Gateway => &counts.gateways,
            Self::Leaf | Self::Hub => &counts.leafs,
        }
    }
}

/// A count of connections by what is at their other end.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct ByKind {
    pub all: AtomicU64,
    pub clients: AtomicU64,
    pub routes: AtomicU64,
    pub gateways: AtomicU64,
    pub leafs: AtomicU64,
}

impl ByKind {
    /// Counts one more.
    pub fn add(&self, kind: Kind) {
        kind.among(self).fetch_add(1, Ordering::Relaxed);
        self.all.fetch_add(1, Ordering::Relaxed);
    }
}
