//! Changes the loaded accounts, one change at a time: new JWTs, deletions and expiries.

use super::resolver::FetchError;
use super::{AccountError, Known, Operator, read};
use crate::auth::claims::account::Import;
use crate::auth::claims::user::DATA_IGNORED;
use crate::auth::claims::{self, Account, Claims};
use crate::base::limits::MISSING_EXPORTERS_WAIT;
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

impl Operator {
    /// Verifies and applies an account's JWT, and fetches the accounts that it imports from.
    ///
    /// # Errors
    /// If the JWT cannot be trusted or was deleted; the account then stays as it was.
    pub async fn take_over(&self, name: &str, jwt: &str) -> Result<Arc<Known>, AccountError> {
        self.take_over_decoded(name, jwt, None).await
    }

    /// The same, for a caller that may have decoded `jwt`, and so checked its signature.
    pub(super) async fn take_over_decoded(
        &self,
        name: &str,
        jwt: &str,
        decoded: Option<Box<Claims<Account>>>,
    ) -> Result<Arc<Known>, AccountError> {
        let one_at_a_time = self.changing.clone().lock_owned().await;
        let operator = self.this.upgrade().ok_or(FetchError::Busy)?;
        let (name, jwt, (done, outcome)) = (name.to_owned(), jwt.to_owned(), oneshot::channel());
        // The caller's connection may close at any time. A task of its own finishes the change, which
        // also concerns other accounts.
        self.hub.tasks.spawn_abortable(async move {
            let loaded = operator.load(&name, &jwt, decoded).await;
            drop(one_at_a_time);
            let _ = done.send(loaded);
        });
        outcome.await.unwrap_or(Err(FetchError::Busy.into()))
    }

    /// The work of [`Operator::take_over`], which must not be cancelled.
    async fn load(
        &self,
        name: &str,
        jwt: &str,
        decoded: Option<Box<Claims<Account>>>,
    ) -> Result<Arc<Known>, AccountError> {
        if let Some(known) = self.known(name).filter(|known| known.jwt == jwt && !known.removed) {
            self.log()
                .debug(format_args!("Requested account update for [{name}], same claims detected"));
            return match self.has_expired(&known) {
                true => Err(AccountError::Expired),
                false => Ok(known),
            };
        }
        // The account may have been deleted after `jwt` was read. It was not loaded then, so the
        // deletion did not lock it out.
        if self.directory().is_some_and(|directory| directory.is_deleted(self.env(), name)) {
            return Err(FetchError::Missing.into());
        }
        let claims = match decoded {
            Some(claims) => self.verify_decoded(name, jwt, *claims)?,
            None => self.verify(name, jwt)?,
        };
        let known = self.remember_latest(claims, jwt);
        let mut changed = SortedSet::from([name.to_owned()]);
        self.fetch_exporters(&known, &mut changed).await;
        self.tell(changed).await;
        Ok(known)
    }

    /// Loads an account, then looks for a JWT that was stored since `jwt` was fetched. An update
    /// stores its JWT before it looks for the account, so one of the two sees the other.
    fn remember_latest(&self, claims: Claims<Account>, jwt: &str) -> Arc<Known> {
        let known = self.remember(claims, jwt);
        let name = &known.claims.subject;
        if let Some(directory) = self.directory()
            && let Ok(stored) = directory.load(self.env(), name)
            && stored != jwt
            && let Ok(claims) = self.verify(name, &stored)
        {
            return self.remember(claims, &stored);
        }
        known
    }

    pub(super) fn remember(&self, claims: Claims<Account>, jwt: &str) -> Arc<Known> {
        let name = claims.subject.clone();
        self.log().debug(format_args!("Updating account claims: {name}/{}", claims.name));
        let defaults = |claims: &Claims<Account>| {
            let has_service = !claims.body.authorization.auth_users.is_empty();
            (has_service, claims.body.default_permissions.clone())
        };
        let before = self.known(&name);
        if claims.body.limits_data()
            && !before.as_ref().is_some_and(|it| it.claims.body.limits_data())
        {
            self.log().warn(format_args!("Account [{name}]: {DATA_IGNORED}"));
        }
        if before.is_none() {
            self.unapplied.lock().insert(name.clone());
        }
        let permission_tokens =
            before.as_ref().map(|before| before.permission_tokens.clone()).unwrap_or_default();
        let before = before.filter(|before| defaults(&before.claims) == defaults(&claims));
        let token = |import: &Import| claims::decode(&import.token).ok();
        let known = Arc::new(Known {
            tokens: read(jwt, || claims.body.imports.iter().map(token).collect()),
            claims,
            jwt: jwt.to_owned(),
            since: self.env().clock().now(),
            loaded_ns: self.env().clock().wall_ns(),
            removed: false,
            defaults: before.map(|before| before.defaults.clone()).unwrap_or_default(),
            permission_tokens,
            data_warning: Once::new(),
        });
        let before = read(jwt, || self.accounts.lock().insert(name, known.clone()));
        drop(before);
        known
    }

    /// Fetches the accounts from which `first` imports, and those from which they import.
    async fn fetch_exporters(&self, first: &Arc<Known>, changed: &mut SortedSet<String>) {
        let mut importers = vec![first.clone()];
        let (clock, mut missing, mut waited) =
            (self.env().clock(), SortedSet::new(), Duration::ZERO);
        while let Some(importer) = importers.pop() {
            for import in &importer.claims.body.imports {
                if self.known(&import.account).is_some() || missing.contains(&import.account) {
                    continue;
                }
                if waited >= MISSING_EXPORTERS_WAIT {
                    return self.log().error(format_args!(
                        "Account [{}] imports from too many accounts that can't be located. Its \
                         other imports begin when their exporters are loaded",
                        first.claims.subject
                    ));
                }
                let start = clock.now();
                let found = match self.fetch(&import.account).await {
                    Ok(jwt) => self.verify(&import.account, &jwt).map(|claims| (claims, jwt)),
                    Err(e) => Err(e.into()),
                };
                match found {
                    Ok((claims, jwt)) => {
                        changed.insert(import.account.clone());
                        importers.push(self.remember_latest(claims, &jwt));
                    }
                    Err(e) => {
                        waited += clock.now().since(start);
                        missing.insert(import.account.clone());
                        self.log().error(format_args!(
                            "Can't locate account [{}] for import of [{}] {} (err={e})",
                            import.account,
                            import.subject,
                            import.kind.as_str(),
                        ));
                    }
                }
            }
        }
    }

    /// Applies changed accounts to the server, and also the accounts that import from them.
    pub(super) async fn tell(&self, mut changed: SortedSet<String>) {
        self.changed.notify_one();
        let Some(host) = self.host.get().and_then(Weak::upgrade) else { return };
        let accounts = long_step::run(|| {
            changed.extend(self.accounts.lock().importers_of(&changed));
            let mut names = self.accounts.lock().importers_of(&changed);
            names.extend(changed.iter().cloned());
            self.account_options(names)
        });
        host.accounts_changed(accounts, changed).await;
        self.unapplied.lock().clear();
    }

    /// Whether the JWT of this account was deleted.
    pub fn is_removed(&self, name: &str) -> bool {
        self.known(name).is_some_and(|known| known.removed)
    }

    /// Locks out an account whose JWT was deleted.
    pub(super) async fn remove(&self, name: &str) {
        let _one_at_a_time = self.changing.lock().await;
        self.lapsed.lock().remove(name);
        let Some(known) = self.known(name) else { return };
        self.log().debug(format_args!("Disable account {name} due to remove"));
        let removed = Arc::new(Known {
            claims: known.claims.clone(),
            jwt: known.jwt.clone(),
            since: known.since,
            loaded_ns: known.loaded_ns,
            removed: true,
            tokens: Vec::new(),
            defaults: OnceLock::new(),
            permission_tokens: known.permission_tokens.clone(),
            data_warning: Once::new(),
        });
        let before = self.accounts.lock().insert(name.to_owned(), removed);
        drop(before);
        self.tell(SortedSet::from([name.to_owned()])).await;
    }

    /// Forgets an account that the configuration no longer has.
    pub(super) async fn forget(&self, name: &str) {
        let _one_at_a_time = self.changing.lock().await;
        let before = self.accounts.lock().remove(name);
        if before.is_some() {
            self.tell(SortedSet::from([name.to_owned()])).await;
        }
    }

    /// Reapplies accounts whenever they or their activations expire. Never returns.
    pub async fn run_expiries(&self) {
        let mut after = self.now_s();
        loop {
            let next = self.accounts.lock().next_expiry(after);
            let waiting = async {
                let Some(at) = next else { return std::future::pending().await };
                let left = at.saturating_mul(1_000_000_000) - self.env().clock().wall_ns();
                let left = Duration::from_nanos(u64::try_from(left).unwrap_or(0));
                self.env().clock().sleep(left).await;
            };
            tokio::select! {
                biased;
                () = waiting => {}
                () = self.changed.notified() => continue,
            }
            let Some(at) = next else { continue };
            // Take all that are due. One by one, an account with an expiry in every second and a
            // slow reapplication would put off the expiries of the others more and more.
            let due = at..=self.now_s().max(at);
            after = *due.end();
            let changed = self.accounts.lock().expiring(&due);
            let _one_at_a_time = self.changing.lock().await;
            self.tell(changed).await;
        }
    }
}
