//! The interface by which connections report events to the system account.

use super::client::{Client, Snapshot};
use super::peer::Activity;
use crate::broker::{Account, CloseReason, Trace};
use crate::model::ClientInfo;
use crate::ocsp::Invalid;
use std::sync::Arc;
use tokio::sync::futures::OwnedNotified;

/// Receives connection events. Methods run on the connection's thread, outside of deliveries unless
/// noted, and must not block.
pub trait Observer: Send + Sync {
    /// A client's CONNECT was accepted.
    fn connected(&self, client: &Client);

    /// A client failed to authenticate and will be disconnected for `reason`.
    fn refused(&self, client: &Client, reason: CloseReason);

    /// Another server did not authenticate. This is called during deliveries, too.
    fn refused_server(&self, server: ClientInfo, activity: &Activity);

    /// A client was refused in this account, possibly by its auth callout service.
    fn refused_by(&self, client: &Client, account: &Arc<Account>, reason: &str);

    /// A connection of this `kind` was refused because a certificate failed the OCSP check.
    fn not_good(&self, invalid: &Invalid, kind: &'static str, reason: &'static str);

    /// The connection of a client or leaf node has ended.
    fn ended(&self, last: &Snapshot);

    /// A leaf connection, accepted or solicited, completed its handshake.
    fn joined(&self, leaf: ClientInfo);

    /// An account has gained or lost a client.
    fn counted(&self, account: &Arc<Account>);

    /// If so many events wait that a client should not cause more at will: ends once all are sent.
    fn backlog(&self) -> Option<OwnedNotified>;

    /// The trace of a message is complete. This is called during deliveries, too.
    fn traced(&self, trace: &Arc<Trace>);
}

crate::base::debug_by_name!(Observer);
