//! Accounts in operator mode, which the server resolves at run time.

use super::accounts::account_mappings;
use super::{Inner, Server, StartError, store_dir};
use crate::auth::nkey::{Kind, PublicKey};
use crate::base::blocking_task::BoxFuture;
use crate::base::sorted::SortedSet;
use crate::base::{Env, long_step};
use crate::config::accounts::AccountOptions;
use crate::config::options::Options;
use crate::jetstream::backup::Resolver;
use crate::model::Time;
use crate::operator::resolver::directory::Directory;
use crate::operator::{Host, Operator};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

impl Server {
    /// Connects the accounts of operator mode with this server, and fetches the system account.
    pub(super) async fn open_accounts(&self, options: &Options) -> Result<(), StartError> {
        let Some(operator) = &self.0.ctx.operator else { return Ok(()) };
        let host: Weak<dyn Host> = Arc::<Inner>::downgrade(&self.0) as _;
        operator.attach(host);
        operator.test_resolver().await?;
        operator.open_system_account(options).await?;
        if let Some(system) = self.0.ctx.accounts.system() {
            operator.serve_requests(system);
        }
        let expiries = operator.clone();
        self.0.listeners.spawn_abortable(async move { expiries.run_expiries().await });
        let resolver = operator.clone();
        self.0.listeners.spawn_abortable(async move { resolver.run_resolver().await });
        Ok(())
    }

    /// What backups need of operator mode.
    pub(super) fn resolver_for_backups(&self) -> Option<Arc<dyn Resolver>> {
        Some(Arc::new(Jwts { env: self.0.env.clone(), operator: self.0.ctx.operator.clone()? }))
    }

    /// Logs the trusted operators.
    pub(super) fn describe_operators(&self, options: &Options) {
        let (log, operators) = (&self.0.log, &options.operator.operators);
        if operators.is_empty() {
            return;
        }
        log.info(format_args!("Trusted Operators"));
        for operator in operators {
            let claims = &operator.claims;
            let time = |unix_s: i64| Time::from_unix_ns(unix_s.saturating_mul(1_000_000_000));
            log.info(format_args!("  System  : {:?}", claims.audience));
            log.info(format_args!("  Operator: {:?}", claims.name));
            log.info(format_args!("  Issued  : {}", time(claims.issued_at)));
            match claims.expires {
                0 => log.info(format_args!("  Expires : Never")),
                expires => log.info(format_args!("  Expires : {}", time(expires))),
            }
        }
        if options.system_account.is_empty() {
            log.warn(format_args!("Trusted Operators should utilize a System Account"));
        }
        if let Some(operator) = &self.0.ctx.operator {
            operator.check_preloads(options);
        }
    }

    /// Fetches the accounts that have streams on disk, so that JetStream opens them at the start.
    pub(super) async fn find_accounts_on_disk(&self) {
        let (env, options) = (&self.0.env, self.options());
        let Some(operator) = self.0.ctx.operator.as_ref().filter(|_| options.jetstream.enabled)
        else {
            return;
        };
        let dir = store_dir::locate(env, &options.store_dir);
        for folder in env.fs().read_dir(&dir).unwrap_or_default() {
            let name = folder.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if PublicKey::parse_kind(name, Kind::Account).is_ok()
                && let Err(e) = operator.account(name).await
            {
                self.0.log.warn(format_args!("No JetStream yet for account {name:?}: {e}"));
            }
        }
    }

    async fn take_accounts(&self, accounts: Vec<AccountOptions>, changed: &SortedSet<String>) {
        let ctx = &self.0.ctx;
        long_step::run(move || self.apply_claims(&accounts, changed));
        if let Some(refusal) = self.adjust_changed_accounts(changed).await {
            self.0.log.error(format_args!("Error configuring jetstream for accounts: {refusal}"));
        }
        let leafs = ctx.leafs.iter().flat_map(|leafs| leafs.all());
        leafs.filter(|leaf| changed.contains(&leaf.account().name)).for_each(|leaf| leaf.review());
        let known = changed.iter().filter_map(|name| ctx.accounts.get(name));
        for account in known.filter(|account| account.stats.clients.load(Ordering::Relaxed) > 0) {
            ctx.close_surplus(&account);
            ctx.registry.of_account(account.id).iter().for_each(|client| client.review());
        }
    }

    /// Applies the mappings, limits, exports and imports of the `changed` ones among `accounts`,
    /// which are sorted by name.
    fn apply_claims(&self, accounts: &[AccountOptions], changed: &SortedSet<String>) {
        let (ctx, log, options) = (&self.0.ctx, &self.0.log, self.options());
        for name in changed {
            let found = accounts.binary_search_by(|account| account.name.cmp(name));
            let configured = found.ok().map(|at| &accounts[at]);
            let has_jetstream = configured.is_some_and(|account| account.jetstream.is_some());
            let mut usable = configured.map(|account| account.mappings.clone()).unwrap_or_default();
            let report = |e: String| {
                log.error(format_args!("Error adding mappings of account [{name}]: {e}"))
            };
            // A JWT from the resolver was not checked like a pushed one. Its other mappings apply.
            usable.retain(|mapping| mapping.check().map_err(report).is_ok());
            match account_mappings(name, &usable, has_jetstream, &options) {
                Ok(mappings) => ctx.accounts.get_or_create(name).set_mappings(mappings),
                Err(e) => report(e.to_string()),
            }
        }
        self.configure_accounts(accounts, Some(changed));
        if let Some(system) = self.0.system.get() {
            let known = changed.iter().filter_map(|name| ctx.accounts.get(name));
            known.for_each(|account| system.meet(&account));
        }
    }
}

/// The JWTs of a full resolver. The other kinds of resolvers have their originals elsewhere.
struct Jwts {
    env: Env,
    operator: Arc<Operator>,
}

impl Jwts {
    fn directory(&self) -> Option<Arc<Directory>> {
        self.operator.directory().filter(|directory| directory.options().full)
    }
}

impl Resolver for Jwts {
    fn digest(&self) -> Option<[u8; 32]> {
        self.directory().map(|directory| directory.hash())
    }

    fn jwts(&self) -> Vec<(String, String)> {
        self.directory().map(|directory| directory.all(&self.env)).unwrap_or_default()
    }

    fn lacks(&self, account: &str) -> bool {
        let lacks = |it: Arc<Directory>| {
            it.load(&self.env, account).is_err() && !it.is_deleted(&self.env, account)
        };
        self.directory().is_some_and(lacks)
    }

    fn load(self: Arc<Self>, account: String) -> BoxFuture {
        Box::pin(async move { drop(self.operator.account(&account).await) })
    }
}

impl Host for Inner {
    fn accounts_changed(
        self: Arc<Self>,
        accounts: Vec<AccountOptions>,
        changed: SortedSet<String>,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move { Server(self).take_accounts(accounts, &changed).await })
    }

    fn other_servers(&self) -> usize {
        self.system.get().map_or(0, |system| system.other_servers())
    }

    fn server_info(&self) -> String {
        // Only requests in the system account reach this, so `system` is normally set.
        let info = self.system.get().map(|system| system.server_info()).unwrap_or_default();
        String::from_utf8_lossy(&info).into_owned()
    }
}
