//! Finds the JWTs of accounts. One that this server has waits for none that others are asked for.

use super::Operator;
use super::resolver::directory::StoreError;
use super::resolver::{FetchError, Resolver};
use crate::auth::nkey::{Kind, PublicKey};
use crate::base::fair_semaphore::FairSemaphore;
use crate::base::limits::{RESOLVER_FETCHES_MAX, TRUSTED_FETCHES_MAX};
use crate::base::text::go_duration;
use crate::base::weak_map::WeakMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Longer look-ups are logged.
const FETCH_REPORTED: Duration = Duration::from_secs(1);

/// Who has named an account. Those of one kind take turns by their text.
#[derive(Clone, Copy, Debug)]
pub(super) enum Asker<'a> {
    /// A client at this address. Anybody can sign a user's JWT that names any account.
    Stranger(&'a str),
    /// This account, by its claims or its auth callout; empty for a server.
    Trusted(&'a str),
}

/// Has a value when a look-up has ended.
type Outcome = watch::Receiver<Option<Result<String, FetchError>>>;

/// The permits for the resolver, and the look-ups that are under way.
#[derive(Debug)]
pub(super) struct LookUps {
    reads: FairSemaphore,
    of_strangers: FairSemaphore,
    of_trusted: FairSemaphore,
    running: WeakMap<String, Outcome>,
}

impl Default for LookUps {
    fn default() -> Self {
        Self {
            reads: FairSemaphore::new(RESOLVER_FETCHES_MAX),
            of_strangers: FairSemaphore::new(RESOLVER_FETCHES_MAX),
            of_trusted: FairSemaphore::new(TRUSTED_FETCHES_MAX),
            running: WeakMap::default(),
        }
    }
}

impl Operator {
    /// The JWT of an account, from wherever the resolver has it.
    pub(super) async fn find(&self, name: &str, asker: Asker<'_>) -> Result<String, FetchError> {
        let (Asker::Stranger(owner) | Asker::Trusted(owner)) = asker;
        let permit = self.look_ups.reads.acquire(self.env().clock(), &[owner]).await?;
        let stored = self.stored(name).await;
        drop(permit);
        match stored {
            Some(jwt) => Ok(jwt),
            None => self.look_up(name, asker).await,
        }
    }

    /// The JWT of an account, if it can be had without the network.
    pub(super) async fn stored(&self, name: &str) -> Option<String> {
        let resolver = self.resolver.load_full()?;
        match &*resolver {
            Resolver::Web(_) => None,
            _ => self.ask_resolver(&resolver, name).await.ok(),
        }
    }

    /// Fetches the JWT of an account, or joins the look-up that already does.
    pub(super) async fn look_up(&self, name: &str, asker: Asker<'_>) -> Result<String, FetchError> {
        let (LookUps { of_strangers, of_trusted, running, .. }, name) =
            (&self.look_ups, name.to_owned());
        let look_up = match running.get(&name) {
            Some(look_up) => look_up,
            None => {
                let (semaphore, owner) = match asker {
                    Asker::Stranger(owner) => (of_strangers, owner),
                    Asker::Trusted(owner) => (of_trusted, owner),
                };
                // Others can join only after this, or they would wait in a stranger's line.
                let permit = semaphore.acquire(self.env().clock(), &[owner]).await?;
                let operator = self.this.upgrade().ok_or(FetchError::Busy)?;
                let (done, outcome) = watch::channel(None);
                let own = Arc::new(outcome);
                let first = running.get_or_insert_with(name.clone(), || own.clone());
                if Arc::ptr_eq(&first, &own) {
                    // The caller's connection may close while others still wait.
                    self.hub.tasks.spawn_abortable(async move {
                        done.send_replace(Some(operator.fetch(&name).await));
                        drop((permit, own));
                    });
                }
                first
            }
        };
        let mut outcome = Outcome::clone(&look_up);
        drop(look_up);
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        outcome.unwrap_or(Err(FetchError::Busy))
    }

    /// Asks the resolver, and then the other servers. Logs a failure.
    async fn fetch(&self, name: &str) -> Result<String, FetchError> {
        let resolver = self.resolver.load_full().ok_or(FetchError::NoResolver)?;
        let start = self.env().clock().now();
        let fetched = match self.ask_resolver(&resolver, name).await {
            Err(FetchError::Name) => return Err(FetchError::Name),
            Err(FetchError::Directory(StoreError::Missing(_))) => self.ask_others(name).await,
            fetched => fetched,
        };
        let took = self.env().clock().now().since(start);
        let line = format!("Account [{name}] fetch took {}", go_duration(took));
        match took > FETCH_REPORTED {
            true => self.log().warn(format_args!("{line}")),
            false => self.log().debug(format_args!("{line}")),
        }
        if let Err(e) = &fetched {
            self.log().warn(format_args!("Account fetch failed: {e}"));
        }
        fetched
    }

    async fn ask_resolver(&self, resolver: &Resolver, name: &str) -> Result<String, FetchError> {
        PublicKey::parse_kind(name, Kind::Account).map_err(|_| FetchError::Name)?;
        let Some(directory) = resolver.directory() else {
            return resolver.fetch(self.env(), name).await;
        };
        // A slow disk must not hold the network thread of whoever names an account.
        let name = name.to_owned();
        let loaded = self.on_disk(directory, move |d, env| d.load(env, &name)).await;
        Ok(loaded.ok_or(FetchError::Missing)??)
    }
}
