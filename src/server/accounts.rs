//! Applies the configured accounts: subject mappings, exports and imports.

use super::clustering::shares_jetstream;
use super::{Server, StartError};
use crate::base::long_step;
use crate::base::sorted::SortedSet;
use crate::broker::account::{GLOBAL_ACCOUNT, Mappings};
use crate::broker::links::Linked;
use crate::broker::{Account, AccountLimits};
use crate::config::accounts::{AccountOptions, Approvals, Import, ImportKind, Mapping};
use crate::config::jetstream::JetStreamOptions;
use crate::config::options::Options;
use crate::wire::subject;
use crate::wire::transform::{Transform, TransformError};
use hashbrown::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Validated accounts: applying them cannot fail.
#[derive(Debug)]
pub(super) struct CompiledAccounts {
    /// The mappings by account name.
    mappings: Vec<(String, Mappings)>,
}

/// Compiles the accounts of `options` and checks their imports.
///
/// # Errors
/// When subjects do not fit together, or an import is not allowed. The configuration file reports
/// the same errors with their positions.
pub(super) fn compile(options: &Options) -> Result<CompiledAccounts, StartError> {
    let mut approvals = Approvals::new(&options.accounts);
    for account in &options.accounts {
        for import in &account.imports {
            approvals.approve(&account.name, import).map_err(|source| StartError::Import {
                account: account.name.clone(),
                subject: import.subject.clone(),
                source: source.into(),
            })?;
        }
    }
    Ok(CompiledAccounts { mappings: compile_mappings(options)? })
}

/// The limits of an account as its clients apply them.
fn limits(account: &AccountOptions) -> AccountLimits {
    let configured = &account.limits;
    let max = |limit: Option<i64>| limit.and_then(|max| u64::try_from(max).ok());
    let size = |limit: Option<i64>| limit.and_then(|max| usize::try_from(max).ok());
    AccountLimits {
        connections: max(configured.max_connections),
        leafs: max(configured.max_leafnodes),
        subscriptions: size(configured.max_subscriptions),
        payload: size(configured.max_payload),
        publish_rate: account.publish_rate,
        storage: account.jetstream.as_ref().and_then(|own| {
            let tiers = own.tiers.values().chain(own.tiers.is_empty().then_some(own));
            let mut all = tiers.flat_map(|tier| [tier.max_memory, tier.max_store]);
            all.try_fold(0_u64, |sum, bytes| Some(sum.saturating_add(max(Some(bytes))?)))
        }),
    }
}

impl Server {
    /// Applies the accounts that [`compile`] built from `options`.
    pub(super) fn apply_accounts(&self, options: &Options, compiled: CompiledAccounts) {
        for (account, mappings) in compiled.mappings {
            self.0.ctx.accounts.get_or_create(&account).set_mappings(mappings);
        }
        long_step::run(|| match &self.0.ctx.operator {
            Some(operator) => self.configure_accounts(&operator.all_options(), None),
            None => self.configure_accounts(&options.accounts, None),
        });
    }

    /// The JetStream API imports that every account gets from the system account in a cluster. A
    /// server with JetStream enabled handles message requests in the requesting account instead.
    fn jetstream_api(&self) -> Option<(Vec<Import>, Arc<Account>)> {
        let ctx = &self.0.ctx;
        let others = shares_jetstream(&ctx.settings.load().options);
        let system = ctx.accounts.system().filter(|_| others)?;
        // The first accounts are configured before JetStream starts.
        let is_here = ctx.settings.load().options.jetstream.enabled;
        let subjects = if is_here { &CLUSTER_API[..] } else { &[">"] };
        let import = |end: &&str| Import {
            account: system.name.clone(),
            subject: format!("$JS.API.{end}"),
            to: String::new(),
            kind: ImportKind::Service { share: true },
        };
        Some((subjects.iter().map(import).collect(), system.clone()))
    }

    /// Applies the limits, exports and imports of all accounts, or `only` of some. Skips
    /// imports that no export allows.
    pub(super) fn configure_accounts(
        &self,
        configured: &[AccountOptions],
        only: Option<&SortedSet<String>>,
    ) {
        let (accounts, hub, log) = (&self.0.ctx.accounts, &self.0.ctx.hub, &self.0.log);
        let api = self.jetstream_api();
        let by_name: HashMap<&str, &AccountOptions> =
            configured.iter().map(|account| (account.name.as_str(), account)).collect();
        let concerned = |name: &str| only.is_none_or(|names| names.contains(name));
        let selected = match only {
            Some(names) => names.iter().filter_map(|name| accounts.get(name)).collect(),
            None => accounts.all(),
        };
        for account in selected {
            let options = by_name.get(account.name.as_str());
            account.set_exports(options.map_or(&[], |options| &options.exports));
            account.set_limits(options.map(|options| limits(options)).unwrap_or_default());
            account.set_trace(options.map(|options| &options.trace));
            let borrows = options.is_some_and(|options| borrows_jetstream(options));
            account.borrows_jetstream.store(borrows && !account.is_system, Ordering::Relaxed);
            if options.is_none() {
                // Without an operator, the others are accounts that the configuration lacks.
                let exists = self.0.ctx.operator.is_some() || account.name == GLOBAL_ACCOUNT;
                let api = api_for(api.as_ref().filter(|_| exists), &account.name);
                // Cannot fail: the account has only the built-in imports.
                let _ = account.set_imports(hub, &api);
            }
        }
        let mut approvals = Approvals::new(configured);
        // Imports copy settings from their exports, so all exports must be set first.
        for account @ AccountOptions { name, imports, .. } in configured {
            let own = api.as_ref().filter(|_| !borrows_jetstream(account));
            let mut linked = api_for(own, name);
            for import in imports {
                match approvals.approve(name, import) {
                    Ok(()) => {
                        let exporter = accounts.get_or_create(&import.account);
                        linked.push(Linked { import, exporter });
                    }
                    Err(e) => log.debug(format_args!(
                        "Account [{name}] does not import {:?}: {e}",
                        import.subject
                    )),
                }
            }
            if (concerned(name) || imports.iter().any(|import| concerned(&import.account)))
                && let Err(e) = accounts.get_or_create(name).set_imports(hub, &linked)
            {
                log.error(format_args!("Imports of account {name:?} stay as they are: {e}"));
            }
        }
    }
}

/// Whether the account has no JetStream of its own, and imports `$JS.API.INFO`. The server's own API
/// then answers none of its requests, on a single server as in a cluster.
fn borrows_jetstream(account: &AccountOptions) -> bool {
    let is_of_api = |import: &Import| {
        let here = if import.to.is_empty() { &import.subject } else { &import.to };
        matches!(import.kind, ImportKind::Service { .. })
            && subject::matches(b"$JS.API.INFO", here.as_bytes())
    };
    account.jetstream.is_none() && account.imports.iter().any(is_of_api)
}

/// API subjects (after `$JS.API.`) that reach the whole cluster: all except message requests.
const CLUSTER_API: [&str; 17] = [
    "INFO",
    "STREAM.>",
    "CONSUMER.CREATE.>",
    "CONSUMER.DURABLE.>",
    "CONSUMER.INFO.>",
    "CONSUMER.DELETE.>",
    "CONSUMER.PAUSE.>",
    "CONSUMER.RESET.>",
    "CONSUMER.UNPIN.>",
    "CONSUMER.REPLAY.>",
    "CONSUMER.NAMES.>",
    "CONSUMER.LIST.>",
    "CONSUMER.LEADER.>",
    "CONSUMER.PEER.>",
    "ACCOUNT.>",
    "META.>",
    "SERVER.>",
];

/// The JetStream API imports for `account`; none for the system account, which exports the API.
fn api_for<'a>(api: Option<&'a (Vec<Import>, Arc<Account>)>, account: &str) -> Vec<Linked<'a>> {
    let api = api.filter(|(_, system)| system.name != account);
    let linked = |(imports, system): &'a (Vec<Import>, Arc<Account>)| {
        imports.iter().map(|import| Linked { import, exporter: system.clone() })
    };
    api.into_iter().flat_map(linked).collect()
}

/// Compiles the mappings of all configured accounts, by account name.
fn compile_mappings(options: &Options) -> Result<Vec<(String, Mappings)>, TransformError> {
    let global = std::iter::once((GLOBAL_ACCOUNT, &options.mappings));
    let others = options.accounts.iter().map(|a| (&a.name[..], &a.mappings));
    let enabled = options.accounts.iter().filter(|account| account.jetstream.is_some());
    let enabled: SortedSet<_> = enabled.map(|account| &account.name[..]).collect();
    let compile = |(name, configured): (&str, &Vec<_>)| {
        let has_jetstream = enabled.contains(name);
        Ok((name.to_owned(), account_mappings(name, configured, has_jetstream, options)?))
    };
    global.chain(others).map(compile).collect()
}

/// Compiles the mappings of one account.
pub(super) fn account_mappings(
    name: &str,
    configured: &[Mapping],
    has_jetstream: bool,
    options: &Options,
) -> Result<Mappings, TransformError> {
    let mut mappings = mappings(configured, &options.cluster.name)?;
    map_domains(name, has_jetstream, options, &mut mappings)?;
    Ok(mappings)
}

/// The API and bucket subjects that a domain's prefix maps to.
const DOMAIN_SUBJECTS: [(&str, &str); 9] = [
    ("INFO", "$JS.API.INFO"),
    ("STREAM.>", "$JS.API.STREAM.>"),
    ("CONSUMER.>", "$JS.API.CONSUMER.>"),
    ("DIRECT.>", "$JS.API.DIRECT.>"),
    ("META.>", "$JS.API.META.>"),
    ("SERVER.>", "$JS.API.SERVER.>"),
    ("ACCOUNT.>", "$JS.API.ACCOUNT.>"),
    ("$KV.>", "$KV.>"),
    ("$OBJ.>", "$OBJ.>"),
];

/// Maps this server's domain-prefixed API subjects to the plain ones. For an account without
/// JetStream that has another default domain, maps the plain subjects to that domain.
fn map_domains(
    account: &str,
    has_jetstream: bool,
    options: &Options,
    mappings: &mut Mappings,
) -> Result<(), TransformError> {
    let mut add = |from: &str, to: &str| -> Result<(), TransformError> {
        if let Some(transform) = Transform::new(from, to)? {
            mappings.add(from.as_bytes(), vec![(100, transform)], false);
        }
        Ok(())
    };
    let JetStreamOptions { domain, account_default_domain, .. } = &options.jetstream;
    if !domain.is_empty() {
        for (end, own) in DOMAIN_SUBJECTS {
            add(&format!("$JS.{domain}.API.{end}"), own)?;
        }
    }
    match account_default_domain.get(account) {
        Some(default) if !default.is_empty() && !has_jetstream => DOMAIN_SUBJECTS
            .iter()
            .try_for_each(|(end, own)| add(own, &format!("$JS.{default}.API.{end}"))),
        _ => Ok(()),
    }
}

/// Compiles mappings for a server in `cluster`. Destinations scoped to that cluster replace the
/// unscoped ones.
fn mappings(configured: &[Mapping], cluster: &str) -> Result<Mappings, TransformError> {
    let mut mappings = Mappings::default();
    for mapping in configured {
        let mut total = 0_u8;
        let mut destinations = Vec::new();
        let own = mapping.dests.iter().any(|d| d.cluster == cluster);
        let wanted = if own { cluster } else { "" };
        for destination in mapping.dests.iter().filter(|d| d.cluster == wanted) {
            if let Some(transform) = Transform::new(&mapping.source, &destination.subject)? {
                total = total.saturating_add(destination.weight);
                destinations.push((total, transform));
            }
        }
        if !destinations.is_empty() {
            // Who gives the source itself a weight wants to lose the rest, to test applications.
            let is_lossy = mapping.dests.iter().any(|d| d.subject == mapping.source);
            mappings.add(mapping.source.as_bytes(), destinations, is_lossy);
        }
    }
    Ok(mappings)
}
