//! `/accountz`: the accounts, or one of them in detail.

use super::Monitor;
use super::json::{Lazy, Seconds, Time};
use super::links::{Exported, Imported, revoked};
use super::query::Query;
use super::reply::{Refusal, Reply};
use super::subsz::Stats;
use crate::auth::claims;
use crate::base::json::is_zero;
use crate::base::sorted::{Sort as _, SortedMap};
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::config::accounts::Mapping;
use serde::Serialize;
use serde_json::value::RawValue;
use std::sync::atomic::Ordering;

#[derive(Serialize)]
struct Accountz<'a> {
    server_id: String,
    now: Time,
    #[serde(skip_serializing_if = "String::is_empty")]
    system_account: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accounts: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account_detail: Option<Detail<'a>>,
}

#[derive(Serialize)]
struct Detail<'a> {
    account_name: String,
    update_time: Time,
    #[serde(skip_serializing_if = "is_zero")]
    is_system: bool,
    expired: bool,
    complete: bool,
    jetstream_enabled: bool,
    leafnode_connections: u64,
    client_connections: u64,
    subscriptions: usize,
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    mappings: SortedMap<String, Vec<Destination>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exports: Vec<Exported>,
    #[serde(skip_serializing_if = "Lazy::is_empty")]
    imports: Lazy<'a, Imported>,
    #[serde(flatten)]
    claims: Option<Claims>,
    name_tag: String,
    sublist_stats: Stats,
    #[serde(skip_serializing_if = "Lazy::is_empty", serialize_with = "Lazy::members")]
    responses: Lazy<'a, (String, Imported)>,
}

/// Fields shown only for accounts with a JWT.
#[derive(Debug, Serialize)]
struct Claims {
    jwt: String,
    issuer_key: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    #[serde(rename = "decoded_jwt", skip_serializing_if = "Option::is_none")]
    decoded: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "is_zero")]
    validation_result_jwt: claims::Issues,
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    revoked_user: SortedMap<String, Seconds>,
}

#[derive(Debug, Serialize)]
struct Destination {
    subject: String,
    weight: u8,
    #[serde(skip_serializing_if = "String::is_empty")]
    cluster: String,
}

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.count("/accountz");
    let accounts = &monitor.ctx.accounts;
    let system_account = accounts.system().map(|a| a.name.clone()).unwrap_or_default();
    let mut accountz = Accountz {
        server_id: monitor.server_id(),
        now: monitor.now(),
        system_account,
        accounts: Vec::new(),
        account_detail: None,
    };
    match query.text("acc") {
        "" => accountz.accounts = monitor.accounts("").iter().map(|a| a.name.clone()).collect(),
        name => accountz.account_detail = Some(detail(monitor, name)?),
    }
    monitor.reply(&accountz)
}

/// One account in detail (`acc`), for a request to the system account.
pub fn ask(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.reply(&detail(monitor, query.text("acc"))?)
}

fn detail<'a>(monitor: &'a Monitor, name: &str) -> Result<Detail<'a>, Refusal> {
    let missing = || Refusal(format!("Account {name} does not exist"));
    let account = monitor.accounts(name).pop().filter(|_| !name.is_empty()).ok_or_else(missing)?;
    let settings = monitor.ctx.settings.load();
    let options = &settings.options;
    let configured = settings.account(name);
    let operator = monitor.ctx.operator.as_ref();
    let known = operator.and_then(|operator| operator.known(name));
    let mappings = match (name, &known) {
        (GLOBAL_ACCOUNT, _) => options.mappings.clone(),
        (_, Some(known)) => known.mappings(),
        _ => configured.map(|account| account.mappings.clone()).unwrap_or_default(),
    };
    let claims = known.as_ref().map(|known| Claims {
        jwt: known.jwt().to_owned(),
        issuer_key: known.claims.issuer.clone(),
        tags: known.claims.body.tags.clone(),
        validation_result_jwt: known.claims.validate(monitor.clock().wall_ns() / 1_000_000_000),
        revoked_user: revoked(&known.claims.body.revocations),
        decoded: claims::document(known.jwt())
            .and_then(|document| RawValue::from_string(document).ok()),
    });
    let mut sublist_stats = Stats::default();
    sublist_stats.add(&account.sublist.stats());
    Ok(Detail {
        account_name: account.name.clone(),
        update_time: Time(known.as_ref().map_or(settings.loaded_ns, |known| known.loaded_ns)),
        is_system: account.is_system,
        expired: known.as_ref().is_some_and(|known| known.has_expired(monitor.clock().wall_ns())),
        complete: operator
            .zip(known.as_ref())
            .is_none_or(|(operator, known)| operator.is_complete(known)),
        jetstream_enabled: monitor.jetstream().is_some_and(|js| js.account(name).is_some()),
        leafnode_connections: account.stats.leaf_connections.load(Ordering::Relaxed),
        client_connections: account.stats.clients.load(Ordering::Relaxed),
        subscriptions: account.sublist.len(),
        mappings: mappings.iter().map(|m| (m.source.clone(), destinations(m))).collect(),
        exports: Exported::all(
            &account,
            known.as_ref().map_or(&[], |known| &known.claims.body.exports),
        ),
        imports: Lazy::new(Imported::all(&account, &monitor.ctx.accounts)),
        claims,
        name_tag: monitor.name_tag(name),
        sublist_stats,
        responses: Lazy::new(Imported::responses(account)),
    })
}

/// A mapping's destinations with cumulative weights: unscoped ones first, by ascending weight.
fn destinations(mapping: &Mapping) -> Vec<Destination> {
    let mut by_cluster: SortedMap<&str, Vec<(u8, &str)>> = SortedMap::from([("", Vec::new())]);
    for dest in &mapping.dests {
        by_cluster.entry(&dest.cluster).or_default().push((dest.weight, &dest.subject));
    }
    let explicit = mapping.dests.iter().any(|dest| dest.subject == mapping.source);
    let unchanged = unchanged(&mapping.source);
    let mut all = Vec::new();
    for (cluster, mut dests) in by_cluster {
        let sum = dests.iter().fold(0_u8, |sum, (weight, _)| sum.saturating_add(*weight));
        if sum < 100 && !explicit {
            dests.push((100 - sum, &unchanged));
        }
        dests.order_by_key(|(weight, _)| *weight);
        let mut sum = 0_u8;
        for (weight, subject) in dests {
            sum = sum.saturating_add(weight);
            all.push(Destination {
                subject: subject.to_owned(),
                weight: sum,
                cluster: cluster.to_owned(),
            });
        }
    }
    all
}

/// The identity destination for a source pattern: `a.*` gives `a.$1`.
fn unchanged(source: &str) -> String {
    let mut wildcards = 0;
    let token = |token| match token {
        "*" => {
            wildcards += 1;
            format!("${wildcards}")
        }
        token => String::from(token),
    };
    source.split('.').map(token).collect::<Vec<_>>().join(".")
}
