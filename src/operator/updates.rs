//! Changes the loaded accounts, one change at a time: new JWTs, deletions and expiries.

use super::lookups::Asker;
use super::resolver::FetchError;
use super::{AccountError, Known, Operator, read};
use crate::auth::claims::account::Import;
use crate::auth::claims::user::DATA_IGNORED;
use crate::auth::claims::{self, Account, Claims};
use crate::base::limits::{MISSING_EXPORTERS_WAIT, TRUSTED_FETCHES_MAX};
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use crate::wire::subject::subset_match;
use std::collections::VecDeque;
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// How many exporters are fetched at once for one account.
const SIDE_BY_SIDE: usize = TRUSTED_FETCHES_MAX / 8;

/// An account's new JWT, and the search for the accounts that its imports lead to.
#[derive(Debug, Default)]
pub(super) struct Change {
    account: String,
    /// The accounts whose claims the server has yet to apply.
    unapplied: SortedSet<String>,
    /// New accounts, whose logins wait until their entry is dropped.
    loading: Vec<(Arc<Known>, watch::Sender<()>)>,
    /// The exporters that were not loaded.
    sought: SortedSet<String>,
    /// An import of each of those that only the network can deliver.
    wanted: VecDeque<Import>,
}

impl Change {
    pub(super) fn of(account: &str) -> Self {
        Self { account: account.to_owned(), ..Self::default() }
    }
}

impl Operator {
    /// Verifies and applies an account's JWT, with the accounts that it imports from. Those that
    /// this server does not have follow later.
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
            let mut change = Change::of(&name);
            let loaded = operator.load(&jwt, decoded, &mut change).await;
            drop(one_at_a_time);
            let _ = done.send(loaded);
            operator.fetch_exporters(change).await;
        });
        outcome.await.unwrap_or(Err(FetchError::Busy.into()))
    }

    /// The work of [`Operator::take_over`], which must not be cancelled.
    async fn load(
        &self,
        jwt: &str,
        decoded: Option<Box<Claims<Account>>>,
        change: &mut Change,
    ) -> Result<Arc<Known>, AccountError> {
        let name = change.account.as_str();
        if let Some(known) = self.known(name).filter(|known| known.jwt == jwt && !known.removed) {
            self.log()
                .debug(format_args!("Requested account update for [{name}], same claims detected"));
            return match self.has_expired(&known) {
                true => Err(AccountError::Expired),
                false => Ok(known),
            };
        }
        let claims = self.verify_current(name, jwt, decoded)?;
        let known = self.remember_latest(claims, jwt, change);
        self.apply(vec![known.clone()], change).await;
        Ok(known)
    }

    /// Verifies a JWT that was read a while ago.
    fn verify_current(
        &self,
        name: &str,
        jwt: &str,
        decoded: Option<Box<Claims<Account>>>,
    ) -> Result<Claims<Account>, AccountError> {
        // The account may have been deleted since. It was not loaded then, so the deletion did not
        // lock it out.
        if self.directory().is_some_and(|directory| directory.is_deleted(self.env(), name)) {
            return Err(FetchError::Missing.into());
        }
        match decoded {
            Some(claims) => self.verify_decoded(name, jwt, *claims),
            None => self.verify(name, jwt),
        }
    }

    /// Loads an account, then looks for a JWT that was stored since `jwt` was fetched. An update
    /// stores its JWT before it looks for the account, so one of the two sees the other.
    fn remember_latest(
        &self,
        claims: Claims<Account>,
        jwt: &str,
        change: &mut Change,
    ) -> Arc<Known> {
        let known = self.remember(claims, jwt, change);
        let name = &known.claims.subject;
        if let Some(directory) = self.directory()
            && let Ok(stored) = directory.load(self.env(), name)
            && stored != jwt
            && let Ok(claims) = self.verify(name, &stored)
        {
            return self.remember(claims, &stored, change);
        }
        known
    }

    pub(super) fn remember(
        &self,
        claims: Claims<Account>,
        jwt: &str,
        change: &mut Change,
    ) -> Arc<Known> {
        let name = claims.subject.clone();
        self.log().debug(format_args!("Updating account claims: {name}/{}", claims.name));
        let before = self.known(&name);
        let before = before.as_deref();
        if claims.body.limits_data() && !before.is_some_and(|it| it.claims.body.limits_data()) {
            self.log().warn(format_args!("Account [{name}]: {DATA_IGNORED}"));
        }
        let (is_loading, loading) = watch::channel(());
        let token = |import: &Import| claims::decode(&import.token).ok();
        let known = Arc::new(Known {
            tokens: read(jwt, || claims.body.imports.iter().map(token).collect()),
            claims,
            jwt: jwt.to_owned(),
            since: self.env().clock().now(),
            loaded_ns: self.env().clock().wall_ns(),
            removed: false,
            loading: before.map_or(loading, |it| it.loading.clone()),
            defaults: OnceLock::new(),
            checkers: before.map(|it| it.checkers.clone()).unwrap_or_default(),
            permission_tokens: before.map(|it| it.permission_tokens.clone()).unwrap_or_default(),
            data_warning: Once::new(),
        });
        self.report_narrow_activations(&known);
        change.unapplied.insert(name.clone());
        change.loading.extend(before.is_none().then(|| (known.clone(), is_loading)));
        let before = read(jwt, || self.accounts.lock().insert(name, known.clone()));
        drop(before);
        known
    }

    /// Logs the imports that pass the validation of claims, although their activation is too narrow.
    fn report_narrow_activations(&self, known: &Known) {
        for (import, token) in known.imports() {
            let (wanted, Some(token)) = (import.remote_subject(), token) else { continue };
            if !subset_match(wanted.as_bytes(), token.body.subject.as_bytes()) {
                self.log().warn(format_args!(
                    "Account [{}] cannot import {wanted:?} from a private export of [{}]: its \
                     activation covers only {:?}. Import that, or get an activation for {wanted:?}",
                    known.claims.subject, import.account, token.body.subject
                ));
            }
        }
    }

    /// Applies accounts that were just remembered, with all stored ones that their imports lead to.
    pub(super) async fn apply(&self, mut importers: Vec<Arc<Known>>, change: &mut Change) {
        while let Some(importer) = importers.pop() {
            for import in &importer.claims.body.imports {
                let name = &import.account;
                if self.known(name).is_none() && change.sought.insert(name.clone()) {
                    match self.stored(name).await {
                        Some(jwt) => importers.extend(self.take_exporter(import, Ok(jwt), change)),
                        None => change.wanted.push_back(import.clone()),
                    }
                }
            }
        }
        self.tell(std::mem::take(&mut change.unapplied)).await;
        change.loading.retain(|(known, _)| {
            known.claims.subject == change.account
                || known.exporters().any(|name| self.known(name).is_none())
        });
    }

    /// Remembers the account that `import` names, unless it was loaded meanwhile.
    fn take_exporter(
        &self,
        import: &Import,
        jwt: Result<String, FetchError>,
        change: &mut Change,
    ) -> Option<Arc<Known>> {
        let Import { account, subject, kind, .. } = import;
        if self.known(account).is_some() {
            return None;
        }
        let known = jwt.map_err(AccountError::from).and_then(|jwt| {
            Ok(self.remember_latest(self.verify_current(account, &jwt, None)?, &jwt, change))
        });
        let report = |e| {
            let kind = kind.as_str();
            self.log().error(format_args!(
                "Can't locate account [{account}] for import of [{subject}] {kind} (err={e})"
            ));
        };
        known.map_err(report).ok()
    }

    /// Fetches the wanted exporters side by side, and applies them as they come.
    async fn fetch_exporters(self: Arc<Self>, mut change: Change) {
        let (clock, (sender, mut results)) = (self.env().clock(), mpsc::unbounded_channel());
        let (mut running, mut end) = (0, clock.now().after(MISSING_EXPORTERS_WAIT));
        loop {
            while running < SIDE_BY_SIDE
                && let Some(import) = change.wanted.pop_front()
            {
                running += 1;
                let (operator, sender, asker) =
                    (self.clone(), sender.clone(), change.account.clone());
                self.hub.tasks.spawn_abortable(async move {
                    let jwt = operator.look_up(&import.account, Asker::Trusted(&asker)).await;
                    let _ = sender.send((import, jwt));
                });
            }
            if running == 0 {
                return;
            }
            let mut arrived = Vec::new();
            let in_time = results.recv_many(&mut arrived, SIDE_BY_SIDE);
            if clock.timeout(end.since(clock.now()), in_time).await.is_none() {
                change.loading.clear();
                if !std::mem::take(&mut change.wanted).is_empty() {
                    self.log().error(format_args!(
                        "Account [{}] imports from too many accounts that can't be located. Its \
                         other imports begin when their exporters are loaded",
                        change.account
                    ));
                }
                results.recv_many(&mut arrived, SIDE_BY_SIDE).await;
            }
            running -= arrived.len();
            let _one_at_a_time = self.changing.lock().await;
            let take = |(import, jwt)| self.take_exporter(&import, jwt, &mut change);
            let exporters: Vec<_> = arrived.into_iter().filter_map(take).collect();
            if !exporters.is_empty() {
                self.apply(exporters, &mut change).await;
                end = clock.now().after(MISSING_EXPORTERS_WAIT);
            }
        }
    }

    /// Applies changed accounts to the server, and also the accounts that import from them.
    async fn tell(&self, mut changed: SortedSet<String>) {
        self.changed.notify_one();
        let Some(host) = self.host.get().and_then(Weak::upgrade) else { return };
        let accounts = long_step::run(|| {
            changed.extend(self.accounts.lock().importers_of(&changed));
            let mut names = self.accounts.lock().importers_of(&changed);
            names.extend(changed.iter().cloned());
            self.account_options(names)
        });
        host.accounts_changed(accounts, changed).await;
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
            loading: known.loading.clone(),
            defaults: OnceLock::new(),
            checkers: known.checkers.clone(),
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
