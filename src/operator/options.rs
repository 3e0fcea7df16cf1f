//! Converts account claims to the options that `accounts {}` would give.
//!
//! An export that requires an activation token lists the accounts that hold one. An import is
//! omitted if it lacks a required token or its exporter is not loaded.

use super::{Known, Operator, Token};
use crate::auth::claims::account::{self, Export, Import, JetStreamLimits, Sharing};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::config::accounts::{
    self, AccountJetStream, AccountLimits, AccountOptions, AccountTrace, ExportKind, ImportKind,
    MapDest, Mapping, ServiceLatency, ServiceResponse,
};
use crate::ds::covers::Covers;
use crate::model::Rate;
use crate::wire::subject;
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl Operator {
    /// The options of all accounts.
    pub fn all_options(&self) -> Vec<AccountOptions> {
        let all = self.accounts.lock().by_name().keys().cloned().collect();
        self.account_options(all)
    }

    /// The options of these accounts and of all that their imports lead to, sorted by name. Exports
    /// list only the holders of tokens who are among them.
    pub(super) fn account_options(&self, names: SortedSet<String>) -> Vec<AccountOptions> {
        let (mut accounts, mut left) = (SortedMap::new(), Vec::from_iter(names));
        while let Some(name) = left.pop() {
            if !accounts.contains_key(&name)
                && let Some(known) = self.known(&name).filter(|known| !known.removed)
            {
                left.extend(known.exporters().map(str::to_owned));
                accounts.insert(name, known);
            }
        }
        let sharing = Sharings::new(self, &accounts);
        accounts.values().map(|known| sharing.options(known)).collect()
    }

    /// Whether all imports in the account's claims are in effect.
    pub fn is_complete(&self, known: &Known) -> bool {
        let names: SortedSet<_> = known.exporters().collect();
        let exporters = names.into_iter().filter_map(|name| self.known(name));
        let exporters = exporters.filter(|exporter| !exporter.removed);
        let accounts = exporters.map(|one| (one.claims.subject.clone(), one)).collect();
        let sharing = Sharings::new(self, &accounts);
        known.imports().all(|(import, token)| sharing.may_import(known, import, token))
    }

    /// The JetStream limits of an account that is loaded and has JetStream.
    pub fn jetstream_of(&self, name: &str) -> Option<AccountJetStream> {
        jetstream(&self.known(name).filter(|known| !known.removed)?.claims.body)
    }
}

impl Known {
    /// The subject mappings in the account's claims.
    pub fn mappings(&self) -> Vec<Mapping> {
        if self.removed { Vec::new() } else { mappings(&self.claims.body.mappings) }
    }
}

/// What some accounts, none of them removed, offer to each other.
struct Sharings<'a> {
    operator: &'a Operator,
    offers: SortedMap<&'a str, Offer<'a>>,
    now_s: i64,
}

/// The exports of an account.
struct Offer<'a> {
    exporter: &'a Known,
    exports: Vec<Cow<'a, Export>>,
    index: Covers,
    /// The accounts with a token for one of its streams, and for one of its services.
    holders: [Vec<String>; 2],
}

impl<'a> Sharings<'a> {
    fn new(operator: &'a Operator, accounts: &'a SortedMap<String, Arc<Known>>) -> Self {
        let mut new = Self { operator, offers: SortedMap::new(), now_s: operator.now_s() };
        for (name, exporter) in accounts {
            let exports: Vec<_> = new.exports(exporter).collect();
            let index = Covers::new(exports.iter().map(|export| &*export.subject));
            new.offers
                .insert(name, Offer { exporter, exports, index, holders: Default::default() });
        }
        for (name, importer) in accounts {
            for (import, token) in importer.imports() {
                let Some(offer) = new.offers.get(&*import.account) else { continue };
                let kind = usize::from(import.kind == Sharing::Service);
                if offer.holders[kind].last() != Some(name)
                    && new.allows(offer.exporter, importer, import, token)
                    && let Some(offer) = new.offers.get_mut(&*import.account)
                {
                    offer.holders[kind].push(name.clone());
                }
            }
        }
        new
    }

    fn options(&self, known: &Known) -> AccountOptions {
        let claims = &known.claims;
        let body = &claims.body;
        let imports = known.imports().filter(|(one, token)| self.may_import(known, one, *token));
        let exports = self.exports(known).map(|one| self.export(&claims.subject, &one));
        AccountOptions {
            name: claims.subject.clone(),
            nkey: claims.subject.clone(),
            exports: without_results_as_requests(exports.collect()),
            imports: imports.map(|(one, _)| import(one)).collect(),
            mappings: mappings(&body.mappings),
            limits: AccountLimits {
                max_connections: limit(body.limits.conn),
                max_leafnodes: limit(body.limits.leaf),
                max_subscriptions: limit(body.limits.subs),
                max_payload: limit(body.limits.payload),
            },
            // Claims with a wrong rate are not valid.
            publish_rate: Rate::of_tags(&body.tags).ok().flatten(),
            default_permissions: body.default_permissions.to_options().map(Arc::new),
            jetstream: jetstream(body),
            trace: trace(body.trace.as_ref()),
        }
    }

    /// An account's exports. The system account implicitly exports each account's own `CONNZ` and
    /// `STATZ`, unless a claimed export covers them.
    fn exports<'k>(&self, known: &'k Known) -> impl Iterator<Item = Cow<'k, Export>> + use<'k> {
        let claimed = &known.claims.body.exports;
        let is_system = known.claims.subject == self.operator.trust.system_account;
        let own = ["$SYS.REQ.ACCOUNT.*.CONNZ", "$SYS.REQ.ACCOUNT.*.STATZ"];
        let own = own.into_iter().filter(|subject| {
            let covered = |export: &Export| {
                export.kind == Sharing::Service
                    && subject::subset_match(subject.as_bytes(), export.subject.as_bytes())
            };
            is_system && !claimed.iter().any(covered)
        });
        let own = own.map(|subject| Export {
            subject: subject.to_owned(),
            kind: Sharing::Service,
            response_type: "Stream".to_owned(),
            account_token_position: 4,
            ..Export::default()
        });
        let own: Vec<Export> = own.collect();
        claimed.iter().map(Cow::Borrowed).chain(own.into_iter().map(Cow::Owned))
    }

    /// Whether the account may have this import now.
    fn may_import(&self, importer: &Known, import: &Import, token: Option<&Token>) -> bool {
        let Some(Offer { exporter, exports, index, .. }) = self.offers.get(&*import.account) else {
            return false;
        };
        let remote = import.remote_subject();
        let covers = |export: &Export| {
            export.kind == import.kind
                && subject::strict_subset_match(remote.as_bytes(), export.subject.as_bytes())
        };
        let candidates = index.candidates(remote).into_iter().map(|at| &*exports[at]);
        let mut exports = candidates.filter(|export| covers(export));
        let names_importer = |export: &Export| match export.account_token_position as usize {
            0 => true,
            at => subject::token_at(remote.as_bytes(), at) == importer.claims.subject.as_bytes(),
        };
        // One export must allow it alone, since exports may overlap.
        // The token is checked against all exports, so once is enough.
        let is_allowed = LazyCell::new(|| self.allows(exporter, importer, import, token));
        exports.any(|export| names_importer(export) && (!export.token_req || *is_allowed))
    }

    fn allows(
        &self,
        exporter: &Known,
        importer: &Known,
        import: &Import,
        token: Option<&Token>,
    ) -> bool {
        let strict = self.operator.trust.is_strict(&exporter.claims.issuer);
        let importer = &importer.claims.subject;
        token.is_some_and(|t| exporter.claims.allows(t, import, importer, strict, self.now_s))
    }

    fn export(&self, exporter: &str, export: &Export) -> accounts::Export {
        let kind = match export.kind {
            Sharing::Service => ExportKind::Service {
                response: match export.response_type.as_str() {
                    "Stream" => ServiceResponse::Stream,
                    "Chunked" => ServiceResponse::Chunked,
                    _ => ServiceResponse::Singleton,
                },
                threshold: Duration::from_nanos(export.response_threshold.unsigned_abs()),
                latency: export.service_latency.as_ref().map(|latency| ServiceLatency {
                    sampling: i32::try_from(latency.sampling).unwrap_or(0),
                    subject: latency.results.clone(),
                }),
                allow_trace: export.allow_trace,
            },
            _ => ExportKind::Stream,
        };
        accounts::Export {
            subject: export.subject.clone(),
            accounts: export.token_req.then(|| self.importers(exporter, export)),
            account_token_position: export.account_token_position,
            kind,
        }
    }

    /// The accounts with a token for the export.
    fn importers(&self, exporter: &str, export: &Export) -> Vec<String> {
        let kind = usize::from(export.kind == Sharing::Service);
        self.offers.get(exporter).map(|offer| offer.holders[kind].clone()).unwrap_or_default()
    }
}

/// Turns off measurements whose results would be requests to their own service or an earlier one.
/// A configuration with those is refused; upstream accepts such claims, and does not measure.
fn without_results_as_requests(mut exports: Vec<accounts::Export>) -> Vec<accounts::Export> {
    let is_measured =
        |one: &accounts::Export| matches!(one.kind, ExportKind::Service { latency: Some(_), .. });
    if !exports.iter().any(is_measured) {
        return exports;
    }
    let indexed = accounts::Exports::new(&exports);
    for (at, export) in exports.iter_mut().enumerate() {
        if let ExportKind::Service { latency, .. } = &mut export.kind {
            latency.take_if(|latency| {
                indexed.covering(true, &latency.subject).is_some_and(|(other, _)| other <= at)
            });
        }
    }
    exports
}

/// In claims, a negative number means no limit.
fn limit(claimed: i64) -> Option<i64> {
    (claimed >= 0).then_some(claimed.min(i64::from(i32::MAX)))
}

fn import(import: &Import) -> accounts::Import {
    let local = import.local_subject.as_str();
    let is_service = import.kind == Sharing::Service;
    // The older `to` names a prefix for streams, and the exporter's subject for services.
    let (subject, to) = match (is_service, local, import.to.as_str()) {
        (true, "", "") => (&import.subject[..], &import.subject[..]),
        (true, "", remote) => (remote, &import.subject[..]),
        _ => (&import.subject[..], local),
    };
    accounts::Import {
        account: import.account.clone(),
        subject: subject.to_owned(),
        to: to.to_owned(),
        kind: match is_service {
            true => ImportKind::Service { share: import.share },
            false => {
                ImportKind::Stream { prefix: import.to.clone(), allow_trace: import.allow_trace }
            }
        },
    }
}

pub(super) fn mappings(claimed: &BTreeMap<String, Vec<account::Destination>>) -> Vec<Mapping> {
    let dest = |destination: &account::Destination| MapDest {
        subject: destination.subject.clone(),
        weight: destination.share(),
        cluster: destination.cluster.clone(),
    };
    let mapping = |(source, destinations): (&String, &Vec<_>)| Mapping {
        source: source.clone(),
        dests: destinations.iter().map(dest).collect(),
    };
    claimed.iter().map(mapping).collect()
}

/// An account's JetStream limits. With tiers, the top-level limits are those of `R1`.
pub(crate) fn jetstream(body: &account::Account) -> Option<AccountJetStream> {
    let traffic_in_account = body.cluster_traffic == "owner";
    let is_tiered = body.limits.tiered_limits.iter().any(|(_, limits)| limits.has_storage());
    let claimed = body.limits.tiered_limits.iter().filter(|_| is_tiered);
    let tiers: BTreeMap<_, _> =
        claimed.map(|(name, limits)| (name.clone(), jetstream_limits(limits))).collect();
    let limits = match tiers.is_empty() {
        true => jetstream_limits(Some(&body.jetstream).filter(|limits| limits.has_storage())?),
        false => tiers.get("R1").cloned().unwrap_or_default(),
    };
    Some(AccountJetStream { traffic_in_account, tiers, ..limits })
}

fn jetstream_limits(limits: &JetStreamLimits) -> AccountJetStream {
    let or_unlimited = |value: i64| if value > 0 { value } else { -1 };
    AccountJetStream {
        max_memory: limits.mem_storage,
        max_store: limits.disk_storage,
        max_streams: limits.streams,
        max_consumers: limits.consumer,
        max_ack_pending: or_unlimited(limits.max_ack_pending),
        memory_max_stream_bytes: or_unlimited(limits.mem_max_stream_bytes),
        store_max_stream_bytes: or_unlimited(limits.disk_max_stream_bytes),
        max_bytes_required: limits.max_bytes_required,
        ..AccountJetStream::default()
    }
}

fn trace(claimed: Option<&account::Trace>) -> AccountTrace {
    let valid = claimed.filter(|t| subject::is_valid_literal_subject(t.dest.as_bytes()));
    valid.map_or_else(AccountTrace::default, |trace| {
        let sampling = i32::try_from(trace.sampling).ok().filter(|n| (1..=100).contains(n));
        AccountTrace { dest: trace.dest.clone(), sampling: sampling.unwrap_or(100) }
    })
}
