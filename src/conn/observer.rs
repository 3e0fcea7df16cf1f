//! The interface by which connections report events to the system account.

use super::client::{Client, Snapshot};
use crate::broker::{Account, CloseReason, Trace};
use crate::model::ClientInfo;
use crate::ocsp::Invalid;
use std::fmt;
use std::sync::Arc;

/// Learns what happens to connections. It is called on their threads, outside of deliveries unless it
/// says otherwise, and must not block.
pub trait Observer: Send + Sync + fmt::Debug {
    /// A client's CONNECT was accepted.
    fn connected(&self, client: &Client);

    /// A client could not prove who it is, and will be disconnected for `reason`.
    fn refused(&self, client: &Client, reason: CloseReason);

    /// A client was refused in this account, whose service may have done so for this `reason`.
    fn refused_by(&self, client: &Client, account: &Arc<Account>, reason: &str);

    /// A connection of this `kind` was refused because a certificate is not good any more (OCSP).
    fn not_good(&self, invalid: &Invalid, kind: &'static str, reason: &'static str);

    /// The connection of a client or leaf node has ended.
    fn ended(&self, last: &Snapshot);

    /// A leaf connection is in use from now on, on either side.
    fn joined(&self, leaf: ClientInfo);

    /// An account has gained or lost a client.
    fn counted(&self, account: &Arc<Account>);

    /// The trace of a message is complete. This is called during deliveries, too.
    fn traced(&self, trace: &Arc<Trace>);
}
