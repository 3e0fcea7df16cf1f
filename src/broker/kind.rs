//! The kinds of connections, and the forwarding rules between them.

use std::sync::atomic::{AtomicU64, Ordering};

/// What is at the other end of a connection. Decides which messages go there, and in which
/// protocol.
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
    /// The `kind` number in message trace events.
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

    /// Whether the endpoint is local: a client or an internal service.
    #[inline]
    pub fn is_here(self) -> bool {
        matches!(self, Self::Client | Self::Internal)
    }

    /// Whether the connection carries the messages of many accounts.
    #[inline]
    pub fn is_shared(self) -> bool {
        matches!(self, Self::Route | Self::Gateway)
    }

    /// Whether the other end is a leaf node or a hub.
    #[inline]
    pub fn is_leaf_link(self) -> bool {
        matches!(self, Self::Leaf | Self::Hub)
    }

    /// Whether the peer gets responses and acks that its permissions do not list. A leaf node could
    /// overhear those of everybody else.
    pub fn is_trusted_with_responses(self) -> bool {
        self != Self::Leaf
    }

    /// Whether the other end belongs to another cluster.
    #[inline]
    pub fn is_afar(self) -> bool {
        self == Self::Gateway
    }

    /// The index of this kind in an account's traffic counters; `None` for clients.
    pub fn traffic(self) -> Option<usize> {
        match self {
            Self::Client | Self::Internal => None,
            Self::Gateway => Some(0),
            Self::Route => Some(1),
            Self::Leaf | Self::Hub => Some(2),
        }
    }

    /// Whether a subscription of this kind is announced to servers of kind `to`. Leaf nodes get all
    /// of them, since they forward only on interest and see no other servers.
    pub fn is_told_to(self, to: Self) -> bool {
        match to {
            Self::Leaf => true,
            Self::Hub => matches!(self, Self::Client | Self::Internal | Self::Leaf),
            // A server announces the interest of its whole cluster to gateways.
            Self::Gateway => matches!(self, Self::Client | Self::Leaf | Self::Route),
            _ => matches!(self, Self::Client | Self::Leaf),
        }
    }

    /// Whether a message from this kind of connection is forwarded to `to`. A cluster is a full
    /// mesh, so the sender of a routed message has already served all routes and gateways.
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

    /// This kind's counter in `counts`.
    fn among(self, counts: &ByKind) -> &AtomicU64 {
        match self {
            Self::Client | Self::Internal => &counts.clients,
            Self::Route => &counts.routes,
            Self::Gateway => &counts.gateways,
            Self::Leaf | Self::Hub => &counts.leafs,
        }
    }
}

/// Connection counts by [`Kind`].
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
    /// Counts one connection of this kind.
    pub fn add(&self, kind: Kind) {
        kind.among(self).fetch_add(1, Ordering::Relaxed);
        self.all.fetch_add(1, Ordering::Relaxed);
    }
}
