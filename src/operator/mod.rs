//! Operator mode: accounts and users are defined by JWTs.
//!
//! ```text
//! mod.rs       finds and verifies accounts; follows the configuration
//! loaded.rs    the loaded accounts and their indexes
//! lookups.rs   fetches JWTs, in turns and once for each name
//! updates.rs   applies new JWTs, deletions and expiries
//! resolver/    where account JWTs come from: memory, a web server, a directory
//! login.rs     authenticates user JWTs
//! callout.rs   auth callout, which may put a client into another account
//! options.rs   converts account claims to account options
//! requests.rs  the claims API of the system account
//! sync.rs      synchronizes full resolvers between servers
//! ```
//!
//! The server applies the options of accounts and tells connections of changes ([`Host`]). Go:
//! `accounts.go`, `jwt.go`, `dirstore.go`.
//!
//! A client's JWT names its account. The claims of a changed account and of its importers are
//! applied as by a reload (`server::operator`), while other connections go on. Each session of a
//! changed account then revalidates its user at its next turn.
//!
//! No change waits for the network. Exporters that this server lacks are fetched side by side
//! afterwards, and only the first logins of their importer wait for them.

mod callout;
mod loaded;
mod login;
mod lookups;
mod options;
mod requests;
pub mod resolver;
mod sync;
mod updates;

pub use login::{Issued, Login, Member, Profile, Standing, Verdict};
pub(crate) use options::jetstream;

use crate::auth::checkers::Checkers;
use crate::auth::claims::account::Import;
use crate::auth::claims::{self, Account, Claims, ClaimsError};
use crate::auth::permissions::{Checker, CheckerIds};
use crate::base::limits::ACCOUNT_DISPLAY_NAME_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::base::tally::Tally;
use crate::base::{Env, Mono, long_step};
use crate::broker::Hub;
use crate::config::accounts::AccountOptions;
use crate::config::options::Options;
use crate::logging::Logger;
use arc_swap::{ArcSwap, ArcSwapOption};
use loaded::Loaded;
use lookups::{Asker, LookUps};
use resolver::directory::Directory;
use resolver::{FetchError, Resolver};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use updates::Change;

/// How long the server waits before it fetches the claims of the same account again.
const FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long the server waits before it looks again whether an expired account was renewed.
const RENEWAL_CHECK: Duration = Duration::from_secs(60);

/// Runs `work` that reads all of a JWT, which may be long.
fn read<T>(jwt: &str, work: impl FnOnce() -> T) -> T {
    const LONG_JWT: usize = 16 * 1024;
    long_step::run_if(jwt.len() >= LONG_JWT, work)
}

/// Callbacks from the operator to its server.
pub trait Host: Send + Sync {
    /// Applies the `changed` accounts and revalidates their connections. `accounts` has their options,
    /// those of their importers, and those of all accounts that the imports of these lead to.
    fn accounts_changed(
        self: Arc<Self>,
        accounts: Vec<AccountOptions>,
        changed: SortedSet<String>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>>;

    /// The server info for responses, as JSON.
    fn server_info(&self) -> String;

    /// How many other servers share the system account.
    fn other_servers(&self) -> usize;
}

crate::base::debug_by_name!(Host);

/// Why an account cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum AccountError {
    /// The JWT could not be fetched.
    #[error("{0}")]
    Fetch(#[from] FetchError),
    /// The JWT could not be decoded.
    #[error("{0}")]
    Claims(#[from] ClaimsError),
    /// The JWT is not signed by a trusted operator, or its claims are invalid.
    #[error("account validation failed")]
    Validation,
    /// Its claims have expired, and there are no newer ones.
    #[error("account expired")]
    Expired,
}

/// An activation token, which authorizes an import.
type Token = Claims<claims::Activation>;

/// A loaded account JWT.
#[derive(Debug)]
pub struct Known {
    pub claims: Claims<Account>,
    jwt: String,
    /// When the claims were loaded.
    since: Mono,
    /// The same as wall time, for monitoring.
    pub loaded_ns: i64,
    /// Whether the account was deleted; it then counts as expired.
    removed: bool,
    /// The activations of the imports, in their order; `None` where there is none.
    tokens: Vec<Option<Token>>,
    /// Closes when the account's first claims are in effect, with the imports that can be had.
    loading: watch::Receiver<()>,
    /// The default user permissions, compiled on first use.
    defaults: OnceLock<Option<Arc<Checker>>>,
    /// Its users' permissions. Kept across updates, because match caches are keyed by a checker's id.
    checkers: Arc<Checkers>,
    /// The tokens in its users' large permissions; kept across updates.
    permission_tokens: Arc<Tally>,
    /// Logs the first user with a `data` limit.
    data_warning: Once,
}

impl Known {
    /// The imports with their activations.
    fn imports(&self) -> impl Iterator<Item = (&Import, Option<&Token>)> {
        self.claims.body.imports.iter().zip(self.tokens.iter().map(Option::as_ref))
    }

    /// The account that each import names.
    fn exporters(&self) -> impl Iterator<Item = &str> {
        self.claims.body.imports.iter().map(|import| &*import.account)
    }

    /// The Unix seconds at which the account or one of its activations expires.
    fn expiries(&self) -> impl Iterator<Item = i64> {
        let tokens = self.tokens.iter().flatten().map(|token| token.expires);
        tokens.chain([self.claims.expires])
    }

    /// The account's name for logs, events and monitoring, which repeat it for each subscription.
    pub fn display_name(&self) -> &str {
        let name = &self.claims.name;
        &name[..name.floor_char_boundary(ACCOUNT_DISPLAY_NAME_MAX)]
    }

    /// The account's JWT; empty for a system account whose JWT is not there yet.
    pub fn jwt(&self) -> &str {
        &self.jwt
    }

    /// Whether the account is deleted, or expired at this wall time.
    pub fn has_expired(&self, wall_ns: i64) -> bool {
        let now_s = wall_ns.div_euclid(1_000_000_000);
        self.removed || self.claims.expires != 0 && self.claims.expires <= now_s
    }
}

/// The keys of the trusted operators.
#[derive(Debug, Default)]
struct Trust {
    /// Public keys that sign accounts.
    keys: SortedSet<String>,
    /// The signing keys of operators with `strict_signing_key_usage`.
    strict: SortedSet<String>,
    /// The identity key of the first such operator, which may not sign accounts itself.
    strict_operator: Option<String>,
    /// Name of the system account.
    system_account: String,
}

impl Trust {
    fn new(options: &Options) -> Self {
        let operators = &options.operator.operators;
        let strict = operators.iter().filter(|o| o.claims.body.strict_signing_key_usage);
        Self {
            keys: options.operator.keys().into_iter().collect(),
            strict: strict.clone().flat_map(|o| o.claims.body.signing_keys.clone()).collect(),
            strict_operator: strict.map(|o| o.claims.subject.clone()).next(),
            system_account: options.system_account.clone(),
        }
    }

    /// Whether users of accounts that `issuer` signed must be signed by signing keys.
    fn is_strict(&self, issuer: &str) -> bool {
        self.strict.contains(issuer)
    }
}

/// `resolver_pinned_accounts` plus the system account; empty if no account is pinned.
fn pinned(options: &Options) -> SortedSet<String> {
    let pinned = &options.operator.resolver_pinned_accounts;
    let system = Some(&options.system_account).filter(|s| !s.is_empty() && !pinned.is_empty());
    pinned.iter().chain(system).cloned().collect()
}

/// The accounts of a server in operator mode.
#[derive(Debug)]
pub struct Operator {
    this: Weak<Self>,
    hub: Arc<Hub>,
    checker_ids: CheckerIds,
    trust: Trust,
    /// The only accounts that may connect; empty means all.
    pinned: ArcSwap<SortedSet<String>>,
    /// Number of clients refused because their account is not pinned.
    pinned_fails: AtomicU64,
    resolver: ArcSwapOption<Resolver>,
    /// Restarts the timers of the resolver when a reload has replaced it.
    resolver_replaced: Notify,
    accounts: Mutex<Loaded>,
    /// Accounts that could not be loaded because their latest trusted JWT had expired.
    lapsed: Mutex<SortedSet<String>>,
    look_ups: LookUps,
    /// The accounts that [`Operator::retry`] is busy with.
    retrying: Mutex<SortedSet<String>>,
    /// Serializes account updates. Nobody who holds it waits for the network.
    changing: Arc<tokio::sync::Mutex<()>>,
    /// Wakes the expiry task, since an update may have added an earlier deadline.
    changed: Notify,
    host: OnceLock<Weak<dyn Host>>,
    requests: OnceLock<Arc<requests::Requests>>,
}

impl Operator {
    /// The accounts of a server with these options; `None` unless it is in operator mode.
    ///
    /// # Errors
    /// If the directory of account JWTs or a preloaded JWT cannot be used.
    pub fn new(
        hub: &Arc<Hub>,
        checker_ids: &CheckerIds,
        options: &Options,
    ) -> Result<Option<Arc<Self>>, FetchError> {
        if !options.operator.is_on() {
            return Ok(None);
        }
        let resolver = match &options.operator.resolver {
            Some(wanted) => Some(Resolver::new(&hub.env, wanted, &options.operator)?),
            None => None,
        };
        Ok(Some(Arc::new_cyclic(|this| Self {
            this: this.clone(),
            hub: hub.clone(),
            checker_ids: checker_ids.clone(),
            trust: Trust::new(options),
            pinned: ArcSwap::from_pointee(pinned(options)),
            pinned_fails: AtomicU64::new(0),
            resolver: ArcSwapOption::new(resolver.map(Arc::new)),
            resolver_replaced: Notify::new(),
            accounts: Mutex::new(Rank::AccountRegistry, Loaded::default()),
            lapsed: Mutex::new(Rank::Leaf, SortedSet::new()),
            look_ups: LookUps::default(),
            retrying: Mutex::new(Rank::Leaf, SortedSet::new()),
            changing: Arc::default(),
            changed: Notify::new(),
            host: OnceLock::new(),
            requests: OnceLock::new(),
        })))
    }

    /// Registers the server's callbacks.
    pub fn attach(&self, host: Weak<dyn Host>) {
        // A server attaches once, at its start.
        let _ = self.host.set(host);
    }

    fn env(&self) -> &Env {
        &self.hub.env
    }

    fn log(&self) -> &Logger {
        &self.hub.log
    }

    /// The directory of a full or cache resolver.
    /// The directory of a full or cache resolver.
    pub(crate) fn directory(&self) -> Option<Arc<Directory>> {
        self.resolver.load_full().and_then(|resolver| resolver.directory().cloned())
    }

    fn now_s(&self) -> i64 {
        self.env().clock().wall_ns().div_euclid(1_000_000_000)
    }

    fn has_expired(&self, known: &Known) -> bool {
        known.has_expired(self.env().clock().wall_ns())
    }

    /// The account of that name, if it is loaded.
    pub fn known(&self, name: &str) -> Option<Arc<Known>> {
        self.accounts.lock().by_name().get(name).cloned()
    }

    /// Whether the account has expired, after it was loaded or before.
    pub fn is_expired(&self, name: &str) -> bool {
        match self.known(name) {
            Some(known) => self.has_expired(&known),
            None => self.lapsed.lock().contains(name),
        }
    }

    /// The account of that name; its JWT is fetched if it is not known, or has expired.
    ///
    /// # Errors
    /// If the account does not exist or cannot be trusted.
    pub async fn account(&self, name: &str) -> Result<Arc<Known>, AccountError> {
        self.account_for(name, Asker::Trusted("")).await
    }

    /// The account of that name, if it is loaded, once its first claims are in effect.
    async fn in_effect(&self, name: &str) -> Option<Arc<Known>> {
        let mut loading = self.known(name)?.loading.clone();
        // Nothing is ever sent; the error is the signal.
        let _ = loading.changed().await;
        self.known(name)
    }

    async fn account_for(&self, name: &str, asker: Asker<'_>) -> Result<Arc<Known>, AccountError> {
        let known = self.in_effect(name).await;
        if let Some(known) = &known {
            let stands_in = known.jwt.is_empty();
            let expired = self.has_expired(known);
            if !expired && !stands_in {
                return Ok(known.clone());
            }
            let age = self.env().clock().now().since(known.since);
            if age < FETCH_INTERVAL && !known.removed {
                let name = &known.claims.subject;
                self.log()
                    .debug(format_args!("Requested account update for [{name}] ignored, too soon"));
                return if expired { Err(AccountError::Expired) } else { Ok(known.clone()) };
            }
        }
        let is_vouched_for = known.is_some() || self.pinned.load().contains(name);
        let fetched =
            self.find(name, if is_vouched_for { Asker::Trusted(name) } else { asker }).await;
        match (fetched, known) {
            (Ok(jwt), _) => {
                self.take_over(name, &jwt).await?;
                let known = self.in_effect(name).await;
                known.filter(|known| !self.has_expired(known)).ok_or(AccountError::Expired)
            }
            (Err(_), Some(known)) if !self.has_expired(&known) => Ok(known),
            (Err(_), Some(_)) => Err(AccountError::Expired),
            (Err(e), None) => Err(e.into()),
        }
    }

    /// Tries in the background to load an account, unless that is under way or has just failed.
    pub fn retry(self: &Arc<Self>, name: &str) {
        if self.known(name).is_some() || !self.retrying.lock().insert(name.to_owned()) {
            return;
        }
        let (operator, name) = (self.clone(), name.to_owned());
        self.hub.tasks.spawn_abortable(async move {
            // The look-up logs a failure.
            if operator.account(&name).await.is_err() {
                let lapsed = operator.is_expired(&name);
                operator
                    .env()
                    .clock()
                    .sleep(if lapsed { RENEWAL_CHECK } else { FETCH_INTERVAL })
                    .await;
            }
            operator.retrying.lock().remove(&name);
        });
    }

    /// Decodes the JWT of an account and checks whether it can be trusted now.
    fn verify(&self, name: &str, jwt: &str) -> Result<Claims<Account>, AccountError> {
        self.verify_decoded(name, jwt, read(jwt, || claims::decode::<Account>(jwt))?)
    }

    fn verify_decoded(
        &self,
        name: &str,
        jwt: &str,
        claims: Claims<Account>,
    ) -> Result<Claims<Account>, AccountError> {
        if !self.trust.keys.contains(&claims.issuer) || claims.subject != name {
            return Err(AccountError::Validation);
        }
        match claims.expires != 0 && claims.expires <= self.now_s() {
            true => self.lapsed.lock().insert(name.to_owned()),
            false => self.lapsed.lock().remove(name),
        };
        match read(jwt, || claims.validate(self.now_s())).void_now() || claims.expires < 0 {
            true => Err(AccountError::Validation),
            false => Ok(claims),
        }
    }

    /// Fetches the system account. If the directory or URL resolver lacks it, installs a
    /// placeholder, so that users signed by the account's key can connect and push the JWT.
    ///
    /// # Errors
    /// If the account cannot be used.
    pub async fn open_system_account(&self, options: &Options) -> Result<(), AccountError> {
        let name = &options.system_account;
        if name.is_empty() {
            return Ok(());
        }
        let error = match self.account(name).await {
            Ok(_) => return Ok(()),
            Err(e) => e,
        };
        let [only] = &options.operator.operators[..] else { return Err(error) };
        if self.resolver.load_full().is_none_or(|resolver| resolver.is_memory()) {
            return Err(error);
        }
        let mut claims = Claims::<Account> {
            subject: name.clone(),
            issuer: only.claims.issuer.clone(),
            ..Claims::default()
        };
        claims.body.limits = claims::account::Limits {
            subs: -1,
            data: -1,
            payload: -1,
            imports: -1,
            exports: -1,
            conn: -1,
            leaf: -1,
            ..Default::default()
        };
        self.log().info(format_args!("Using bootstrapping system account"));
        let mut change = Change::of(name);
        let known = self.remember(claims, "", &mut change);
        self.apply(vec![known], &mut change).await;
        Ok(())
    }

    /// Applies a reloaded configuration.
    ///
    /// # Errors
    /// If it names another resolver that cannot be used; nothing changes then.
    pub async fn reload(&self, options: &Options) -> Result<(), FetchError> {
        if let Some(wanted) = &options.operator.resolver
            && self.resolver.load_full().is_some_and(|resolver| !resolver.fits(wanted))
        {
            let resolver = Resolver::new(self.env(), wanted, &options.operator)?;
            self.replace_resolver(resolver).await;
        }
        self.pinned.store(Arc::new(pinned(options)));
        self.refresh(options).await;
        Ok(())
    }

    /// Holds back updates of accounts until the guard is dropped. Whoever applies the claims of all
    /// accounts needs that, or older claims could replace those of an update.
    pub async fn pause_updates(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Switches to another resolver. Loaded accounts take the later JWTs of its directory.
    async fn replace_resolver(&self, resolver: Resolver) {
        self.resolver.store(Some(Arc::new(resolver)));
        self.resolver_replaced.notify_one();
        self.subscribe_requests();
        let Some(directory) = self.directory() else { return };
        let accounts = self.accounts.lock().by_name().clone();
        for (name, known) in accounts {
            let Ok(jwt) = directory.load(self.env(), &name) else { continue };
            if self.verify(&name, &jwt).is_ok_and(|new| new.issued_at > known.claims.issued_at) {
                // Fails only if the JWT has just expired; the account then stays as it was.
                let _ = self.take_over(&name, &jwt).await;
            }
        }
    }

    /// Refreshes the loaded accounts after a configuration reload, which may have changed JWTs.
    async fn refresh(&self, options: &Options) {
        let Some(resolver) = self.resolver.load_full() else { return };
        let changed_names = match resolver.reload(self.env(), &options.operator) {
            Ok(changed) => changed,
            Err(e) => return self.log().error(format_args!("{e}")),
        };
        let names: Vec<String> = self.accounts.lock().by_name().keys().cloned().collect();
        let is_memory = resolver.is_memory();
        for name in names.iter().filter(|name| is_memory || changed_names.contains(*name)) {
            let taken = match resolver.fetch(self.env(), name).await {
                Ok(jwt) => self.take_over(name, &jwt).await.err().map(|_| "bad claims"),
                Err(_) => Some("removed"),
            };
            if let Some(why) = taken {
                self.log().info(format_args!("Reloaded: deleting account [{why}]: {name:?}"));
                self.forget(name).await;
            }
        }
    }

    /// Number of clients refused because their account is not pinned.
    pub fn pinned_fails(&self) -> u64 {
        self.pinned_fails.load(Ordering::Relaxed)
    }

    /// Warns about preloaded accounts with problems.
    pub fn check_preloads(&self, options: &Options) {
        for (name, jwt) in &options.operator.resolver_preloads {
            let Ok(claims) = claims::decode::<Account>(jwt) else { continue };
            let issues = claims.validate(self.now_s());
            if issues.void_now() {
                self.log().warn(format_args!("Account [{name}] has validation issues:"));
                issues.all().for_each(|issue| self.log().warn(format_args!("  - {issue}")));
            }
        }
    }

    /// Runs the timers of whichever resolver is configured. Never returns.
    pub async fn run_resolver(&self) {
        loop {
            let timers = async {
                tokio::join!(self.run_directory(), self.run_sync());
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = self.resolver_replaced.notified() => {}
                () = timers => {}
            }
        }
    }

    /// Removes expired files of a directory, forever.
    async fn run_directory(&self) {
        let Some(directory) = self.directory() else { return };
        let which = if directory.options().full { "all" } else { "some" };
        let path = directory.path().display();
        self.log().info(format_args!("Managing {which} jwt in exclusive directory {path}"));
        loop {
            directory.expire(self.env());
            self.env().clock().sleep(directory.expiry_check()).await;
        }
    }

    /// Checks whether the resolver can be used at all.
    ///
    /// # Errors
    /// If a web server does not answer.
    pub async fn test_resolver(&self) -> Result<(), FetchError> {
        match self.resolver.load_full() {
            Some(resolver) => resolver.test(self.env()).await,
            None => Ok(()),
        }
    }
}
