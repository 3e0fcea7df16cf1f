//! Lets a program that embeds the server decide who may connect.

use super::authenticator::{Identity, Refusal, UserLimits, Who};
use super::permissions::{Checker, CheckerIds};
use super::users::Permissions;
use crate::base::secret::Secret;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A connection's credentials, as passed to an [`AuthHook`]. Fields it did not send are empty.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Login {
    /// The connection's id, as in `/connz` and `/routez`.
    pub id: u64,
    /// The remote address; `None` for an in-process connection.
    pub address: Option<SocketAddr>,
    /// `user` of CONNECT.
    pub user: String,
    /// `pass` of CONNECT.
    pub password: Secret,
    /// `auth_token` of CONNECT.
    pub token: Secret,
    /// `jwt` of CONNECT.
    pub jwt: Secret,
    /// `nkey` of CONNECT.
    pub nkey: String,
    /// `sig` of CONNECT: the client's signature of the nonce. The server has not checked it.
    pub signature: Secret,
    /// The nonce that the server sent to this client.
    pub nonce: String,
    /// The peer's TLS certificate chain in DER, leaf first.
    pub certificates: Vec<Vec<u8>>,
}

/// What an [`AuthHook`] grants a client. The default allows everything in the global account.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// The name that monitoring shows, if not the one in CONNECT.
    pub user: Option<String>,
    /// A configured account; the client is refused if there is none of that name.
    pub account: Option<String>,
    /// The client's permissions.
    pub permissions: Option<Permissions>,
    /// How long the client may stay connected.
    pub valid_for: Option<Duration>,
}

impl Admission {
    /// The identity of the client.
    pub(crate) fn identity(self, ids: &CheckerIds) -> Result<Identity, Refusal> {
        let compile = |permissions| Checker::compile(&Arc::new(permissions), ids).map(Arc::new);
        let invalid = |e| Refusal::Claims { detail: format!("Invalid permissions: {e}") };
        Ok(Identity {
            who: self.user.map_or(Who::Anonymous, Who::User),
            account: self.account,
            permissions: self.permissions.map(compile).transpose().map_err(invalid)?,
            proof: None,
            proxy: None,
            limits: UserLimits::default(),
            publish_rate: None,
        })
    }
}

/// A function that takes the place of the configured authentication.
///
/// The server calls it for each CONNECT, and again for each client after a reload. It runs
/// outside the network threads, so it may block. If it panics, the connection is refused.
#[derive(Clone)]
pub struct AuthHook<T>(Arc<dyn Fn(&Login) -> T + Send + Sync>);

impl<T> AuthHook<T> {
    /// Wraps the function.
    pub fn new(check: impl Fn(&Login) -> T + Send + Sync + 'static) -> Self {
        Self(Arc::new(check))
    }

    pub(crate) fn check(&self, login: &Login) -> T {
        (self.0)(login)
    }
}

impl<T> PartialEq for AuthHook<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> fmt::Debug for AuthHook<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuthHook")
    }
}

/// The hooks of a server. No configuration file sets them, and reloading one keeps them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuthHooks {
    /// Authenticates clients of every protocol, and leaf nodes unless `leafnodes {}` has its own
    /// users. The hook returns `None` to reject a connection.
    pub clients: Option<AuthHook<Option<Admission>>>,
    /// Decides whether another server may join the cluster.
    pub routes: Option<AuthHook<bool>>,
}
