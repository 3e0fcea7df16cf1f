//! The configured users, compiled once.

use super::nkey::PublicKey;
use super::permissions::{Checker, CheckerIds, PermissionError};
use super::users::{ConnectionType, NkeyUser, Permissions, User};
use crate::base::secret::Secret;
use crate::model::Rate;
use hashbrown::HashMap;
use std::sync::Arc;

/// Why the configured users cannot be used. The texts are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// A user's permissions are invalid.
    #[error("invalid permissions for user {user:?}: {source}")]
    User {
        /// The user.
        user: String,
        /// What is wrong.
        source: PermissionError,
    },
    /// An nkey user's permissions are invalid.
    #[error("invalid permissions for nkey {nkey:?}: {source}")]
    Nkey {
        /// The nkey.
        nkey: String,
        /// What is wrong.
        source: PermissionError,
    },
    /// A trusted proxy's key is invalid.
    #[error("proxy trusted key {0:?} is invalid")]
    Proxy(String),
}

/// A configured user with compiled permissions.
#[derive(Debug)]
pub(super) struct KnownUser {
    /// User name or public nkey.
    pub(super) name: String,
    pub(super) password: Secret,
    /// `None` means the global account.
    pub(super) account: Option<String>,
    pub(super) permissions: Option<Arc<Checker>>,
    allowed: Vec<ConnectionType>,
    pub(super) proxy_required: bool,
    pub(super) publish_rate: Option<Rate>,
}

impl KnownUser {
    pub(super) fn allows(&self, connection: ConnectionType) -> bool {
        self.allowed.is_empty() || self.allowed.contains(&connection)
    }
}

/// All users of a server.
#[derive(Debug, Default)]
pub struct Directory {
    pub(super) users: HashMap<String, KnownUser>,
    pub(super) nkeys: HashMap<String, KnownUser>,
    pub(super) proxies: Vec<PublicKey>,
}

impl Directory {
    /// Compiles the configured users and the keys of trusted proxies. If a name repeats, the last
    /// user counts. Shared permissions are compiled once.
    pub fn new(
        users: &[User],
        nkeys: &[NkeyUser],
        trusted_proxies: &[String],
        ids: &CheckerIds,
    ) -> Result<Self, DirectoryError> {
        let mut shared = SharedCheckers { ids, compiled: HashMap::new() };
        let mut directory = Self::default();
        for user in users {
            let permissions = shared
                .compile(user.permissions.as_ref())
                .map_err(|source| DirectoryError::User { user: user.username.clone(), source })?;
            directory.users.insert(
                user.username.clone(),
                KnownUser {
                    name: user.username.clone(),
                    password: user.password.clone(),
                    account: user.account.clone(),
                    permissions,
                    allowed: connection_types(&user.allowed_connection_types),
                    proxy_required: user.proxy_required,
                    publish_rate: user.publish_rate,
                },
            );
        }
        for user in nkeys {
            let permissions = shared
                .compile(user.permissions.as_ref())
                .map_err(|source| DirectoryError::Nkey { nkey: user.nkey.clone(), source })?;
            directory.nkeys.insert(
                user.nkey.clone(),
                KnownUser {
                    name: user.nkey.clone(),
                    password: Secret::default(),
                    account: user.account.clone(),
                    permissions,
                    allowed: connection_types(&user.allowed_connection_types),
                    proxy_required: user.proxy_required,
                    publish_rate: user.publish_rate,
                },
            );
        }
        for key in trusted_proxies {
            let parsed = PublicKey::parse(key).map_err(|_| DirectoryError::Proxy(key.clone()))?;
            directory.proxies.push(parsed);
        }
        Ok(directory)
    }

    /// The account of the user that a CONNECT names, by nkey or otherwise by name. `None` means
    /// that there is no such user, `Some(None)` the global account.
    pub fn account_of(&self, nkey: &str, user: &str) -> Option<Option<&str>> {
        let (table, name) = if nkey.is_empty() { (&self.users, user) } else { (&self.nkeys, nkey) };
        table.get(name).map(|known| known.account.as_deref())
    }

    /// Whether connections need a nonce to sign.
    pub fn needs_nonce(&self) -> bool {
        !self.nkeys.is_empty() || !self.proxies.is_empty()
    }
}

/// Permissions compiled so far, by address, since users of an account often share their defaults.
struct SharedCheckers<'a> {
    ids: &'a CheckerIds,
    compiled: HashMap<*const Permissions, Arc<Checker>>,
}

impl SharedCheckers<'_> {
    fn compile(
        &mut self,
        permissions: Option<&Arc<Permissions>>,
    ) -> Result<Option<Arc<Checker>>, PermissionError> {
        let Some(permissions) = permissions else { return Ok(None) };
        if let Some(checker) = self.compiled.get(&Arc::as_ptr(permissions)) {
            return Ok(Some(checker.clone()));
        }
        let checker = Arc::new(Checker::compile(permissions, self.ids)?);
        self.compiled.insert(Arc::as_ptr(permissions), checker.clone());
        Ok(Some(checker))
    }
}

/// Unknown types are ignored here; the configuration refuses them.
fn connection_types(names: &[String]) -> Vec<ConnectionType> {
    names.iter().filter_map(|name| ConnectionType::from_name(name)).collect()
}
