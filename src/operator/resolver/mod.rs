//! Account resolvers: the sources of account JWTs.

pub mod directory;
mod web;

use crate::auth::claims::{self, Account};
use crate::base::Env;
use crate::base::fair_semaphore::Busy;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::config::operator::{OperatorOptions, Resolver as Wanted};
use arc_swap::ArcSwap;
use directory::{Directory, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use web::Web;

/// Why an account's JWT could not be fetched.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FetchError {
    /// No resolver is configured.
    #[error("account resolver missing")]
    NoResolver,
    /// The name is not a public account key.
    #[error("will only fetch valid account keys")]
    Name,
    /// The resolver does not know the account.
    #[error("account missing")]
    Missing,
    /// No server sent the JWT in time.
    #[error("fetching jwt timed out")]
    Timeout,
    /// Other accounts took all turns.
    #[error("too many accounts are being fetched")]
    Busy,
    /// The web server did not send the JWT.
    #[error("could not fetch <{url:?}>: {problem}")]
    Web {
        /// The URL, without secrets.
        url: String,
        problem: String,
    },
    /// The directory cannot be used.
    #[error("{0}")]
    Directory(#[from] StoreError),
    /// A preloaded JWT cannot be read.
    #[error("preload account error for {name:?}: {problem}")]
    Preload {
        /// The account's public key.
        name: String,
        problem: claims::ClaimsError,
    },
}

impl From<Busy> for FetchError {
    fn from(_: Busy) -> Self {
        Self::Busy
    }
}

/// A source of account JWTs.
#[derive(Debug)]
pub enum Resolver {
    /// JWTs held in memory (`resolver_preload`).
    Memory(Mutex<BTreeMap<String, String>>),
    /// A web server.
    Web(ArcSwap<Web>),
    /// A directory.
    Directory(Arc<Directory>),
}

impl Resolver {
    /// The configured resolver with the preloaded JWTs.
    ///
    /// # Errors
    /// If the directory or a JWT cannot be used.
    pub fn new(env: &Env, wanted: &Wanted, options: &OperatorOptions) -> Result<Self, FetchError> {
        let resolver = match wanted {
            Wanted::Memory => Self::Memory(Mutex::new(Rank::Leaf, BTreeMap::new())),
            Wanted::Url(url) => {
                Self::Web(ArcSwap::from_pointee(Web::new(url, options.resolver_tls.clone())))
            }
            Wanted::Dir(wanted) => Self::Directory(Arc::new(Directory::open(env, wanted)?)),
        };
        resolver.preload(env, options)?;
        Ok(resolver)
    }

    fn preload(&self, env: &Env, options: &OperatorOptions) -> Result<(), FetchError> {
        for (name, jwt) in &options.resolver_preloads {
            claims::decode::<Account>(jwt)
                .map_err(|problem| FetchError::Preload { name: name.clone(), problem })?;
        }
        let preloads = &options.resolver_preloads;
        match self {
            // Replace all in one step, so that a login during a reload finds its account.
            Self::Memory(jwts) => *jwts.lock() = preloads.clone(),
            Self::Directory(directory) => {
                for (name, jwt) in preloads {
                    // Keep a newer file. Ignore errors, so that one bad JWT does not block the rest.
                    drop(directory.save_if_newer(env, name, jwt));
                }
            }
            Self::Web(_) => {}
        }
        Ok(())
    }

    /// Whether [`Resolver::reload`] is enough to make this the `wanted` resolver.
    pub fn fits(&self, wanted: &Wanted) -> bool {
        match (self, wanted) {
            (Self::Memory(_), Wanted::Memory) | (Self::Web(_), Wanted::Url(_)) => true,
            (Self::Directory(directory), Wanted::Dir(wanted)) => directory.options() == wanted,
            _ => false,
        }
    }

    /// Whether the configuration holds all JWTs.
    pub fn is_memory(&self) -> bool {
        matches!(self, Self::Memory(_))
    }

    /// The directory of a full or cache resolver.
    pub fn directory(&self) -> Option<&Arc<Directory>> {
        match self {
            Self::Directory(directory) => Some(directory),
            _ => None,
        }
    }

    /// Fetches an account's JWT.
    ///
    /// # Errors
    /// If there is none.
    pub async fn fetch(&self, env: &Env, name: &str) -> Result<String, FetchError> {
        match self {
            Self::Memory(jwts) => jwts.lock().get(name).cloned().ok_or(FetchError::Missing),
            Self::Web(web) => web.load_full().fetch(env, name).await,
            Self::Directory(directory) => Ok(directory.load(env, name)?),
        }
    }

    /// Checks whether the resolver can be used at all.
    ///
    /// # Errors
    /// If a web server does not answer.
    pub async fn test(&self, env: &Env) -> Result<(), FetchError> {
        match self {
            Self::Web(web) => web.load_full().fetch(env, "").await.map(drop),
            _ => Ok(()),
        }
    }

    /// Applies reloaded preloads or the resolver's URL, and rescans a directory. Returns the
    /// accounts whose files changed.
    ///
    /// # Errors
    /// If the directory or a preloaded JWT cannot be read.
    pub fn reload(
        &self,
        env: &Env,
        options: &OperatorOptions,
    ) -> Result<SortedSet<String>, FetchError> {
        if let (Self::Web(web), Some(Wanted::Url(url))) = (self, &options.resolver) {
            web.store(Arc::new(Web::new(url, options.resolver_tls.clone())));
        }
        let changed = match self {
            Self::Directory(directory) => directory.reload(env)?,
            _ => SortedSet::new(),
        };
        self.preload(env, options)?;
        Ok(changed)
    }
}
