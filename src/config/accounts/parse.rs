//! The `accounts {}` block. Go: parseAccounts.

use super::{AccountJetStream, AccountLimits, AccountOptions, AccountTrace};
use super::{exports, imports, links, mappings};
use crate::auth::users::{NkeyUser, User};
use crate::base::sorted::SortedSet;
use crate::conf::{Map, ValueKind};
use crate::config::authorization;
use crate::config::go::{Plain, parse_int, quote};
use crate::config::keys::{self, Role};
use crate::config::options::Options;
use crate::config::publish_rate;
use crate::config::read::{ConfigError, Cx, Item, entries};
use crate::config::schema;
use crate::wire::subject;
use std::sync::Arc;

/// Whether the name is that of the global account, which cannot be configured.
fn is_reserved(name: &str) -> bool {
    name == "$G"
}

/// Reads a list of names, or a map from names to accounts.
pub(in crate::config) fn parse(item: Item<'_>, options: &mut Options, cx: &mut Cx<'_>) {
    match item.kind() {
        ValueKind::Array(_) => list(item, options, cx),
        ValueKind::Map(map) => {
            let mut names = authorization::names(options);
            for entry in entries(map) {
                if !entry.is_variable {
                    cx.check_with(|cx| account(entry, options, &mut names, cx));
                }
            }
        }
        _ => {}
    }
    // Links between accounts can only be checked if everything else is valid.
    if cx.errors.is_empty() {
        links::check(item, options, cx);
    }
}

fn list(item: Item<'_>, options: &mut Options, cx: &mut Cx<'_>) {
    let mut seen = SortedSet::new();
    for element in item.elements() {
        let Some(name) = cx.check(element.string()) else { continue };
        if is_reserved(name) {
            cx.error(element.error(format!("{} is a Reserved Account", quote(name))));
        } else if !seen.insert(name) {
            cx.error(element.error(format!("Duplicate Account Entry: {name}")));
        } else {
            let account = AccountOptions { name: name.to_owned(), ..AccountOptions::default() };
            options.accounts.push(account);
        }
    }
}

/// The users of an account, with their positions.
struct Users<'a> {
    item: Item<'a>,
    nkeys: Vec<NkeyUser>,
    users: Vec<User>,
}

fn account(
    item: Item<'_>,
    options: &mut Options,
    names: &mut SortedSet<String>,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    let map = item.map_or(|| "Expected map entries for accounts".to_owned())?;
    if is_reserved(item.name) {
        return Err(item.error(format!("{} is a Reserved Account", quote(item.name))));
    }
    let mut account = AccountOptions { name: item.name.to_owned(), ..AccountOptions::default() };
    let users = fields(map, &mut account, cx);
    let defaults = account.default_permissions.clone();
    options.accounts.push(account);
    let Some(Users { item: users_item, mut nkeys, mut users }) = users else { return Ok(()) };
    if !nkeys.is_empty() || !users.is_empty() {
        if !options.username.is_empty() {
            return Err(users_item.error("Can not have a single user/pass and accounts"));
        }
        if !options.authorization.is_empty() {
            return Err(users_item.error("Can not have a token and accounts"));
        }
    }
    authorization::apply_defaults(&mut users, &mut nkeys, defaults.as_ref());
    for user in &mut nkeys {
        user.account = Some(item.name.to_owned());
        if !names.insert(user.nkey.clone()) {
            let nkey = quote(&user.nkey);
            cx.error(users_item.error(format!("Duplicate nkey {nkey} detected")));
        }
    }
    for user in &mut users {
        user.account = Some(item.name.to_owned());
        if !names.insert(user.username.clone()) {
            let name = quote(&user.username);
            cx.error(users_item.error(format!("Duplicate user {name} detected")));
        }
    }
    options.nkeys.extend(nkeys);
    options.users.extend(users);
    Ok(())
}

fn fields<'a>(map: &'a Map, account: &mut AccountOptions, cx: &mut Cx<'_>) -> Option<Users<'a>> {
    use schema::Account as Key;
    let mut found = None;
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Nkey) => match entry.string() {
                Ok(nkey) if keys::is_public(Role::Account, nkey) => account.nkey = nkey.to_owned(),
                _ => {
                    let value = Plain(entry.value).to_string();
                    let value = match entry.kind() {
                        // Go quotes the content of these values.
                        ValueKind::Array(_) | ValueKind::Map(_) => value,
                        _ => keys::shown(&value),
                    };
                    let message = format!("Not a valid public nkey for an account: {value}");
                    cx.error(entry.error(message));
                }
            },
            Some(Key::Imports) => {
                account.imports = cx.check_with(|cx| imports::parse(entry, cx)).unwrap_or_default();
            }
            Some(Key::Exports) => {
                account.exports = cx.check_with(|cx| exports::parse(entry, cx)).unwrap_or_default();
            }
            Some(Key::JetStream) => {
                account.jetstream = cx.check_with(|cx| jetstream(entry, cx)).flatten();
            }
            Some(Key::Users) if !matches!(entry.kind(), ValueKind::Array(_)) => {
                let got = Plain(entry.value);
                let message = format!("Expected users field to be an array, got {got}");
                cx.error(entry.placeless(message));
            }
            Some(Key::Users) => {
                if let Some((nkeys, users)) = cx.check_with(|cx| authorization::users(entry, cx)) {
                    found = Some(Users { item: entry, nkeys, users });
                }
            }
            Some(Key::DefaultPermissions) => {
                account.default_permissions =
                    cx.check_with(|cx| authorization::permissions(entry, cx)).map(Arc::new);
            }
            Some(Key::Mappings) => {
                account.mappings = mappings::parse(entry, cx);
            }
            Some(Key::Limits) => {
                account.limits = cx.check_with(|cx| limits(entry, cx)).unwrap_or_default();
            }
            Some(Key::PublishRate) => account.publish_rate = cx.check(publish_rate::parse(entry)),
            Some(Key::MsgTrace) => {
                account.trace = cx.check_with(|cx| trace(entry, cx)).unwrap_or_default();
            }
            None => cx.unknown(entry),
        }
    }
    found
}

/// Reads the account's limits. Go: parseAccountLimits.
fn limits(item: Item<'_>, cx: &mut Cx<'_>) -> Result<AccountLimits, ConfigError> {
    use schema::AccountLimits as Key;
    let map = item.map_or(|| {
        format!("Expected account limits to be a map/struct, got {}", Plain(item.value))
    })?;
    let mut limits = AccountLimits::default();
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::MaxConnections) => limits.max_connections = cx.check(entry.integer()),
            Some(Key::MaxSubscriptions) => limits.max_subscriptions = cx.check(entry.integer()),
            Some(Key::MaxPayload) => limits.max_payload = cx.check(entry.integer()),
            Some(Key::MaxLeafnodes) => limits.max_leafnodes = cx.check(entry.integer()),
            None => cx.unknown_as(
                entry,
                format!("Unknown field {} parsing account limits", quote(entry.name)),
            ),
        }
    }
    Ok(limits)
}

/// Reads the account's JetStream limits. Go: parseJetStreamForAccount.
fn jetstream(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Option<AccountJetStream>, ConfigError> {
    use schema::AccountJetStream as Key;
    let map = match item.kind() {
        ValueKind::Bool(true) => return Ok(Some(AccountJetStream::default())),
        ValueKind::Bool(false) => return Ok(None),
        ValueKind::String(text) => match text.to_lowercase().as_str() {
            "enabled" | "enable" => return Ok(Some(AccountJetStream::default())),
            "disabled" | "disable" => return Ok(None),
            _ => {
                return Err(item.placeless(format!(
                    "Expected 'enabled' or 'disabled' for string value, got '{text}'"
                )));
            }
        },
        ValueKind::Map(map) => map,
        _ => {
            let got = item.type_name();
            let message = format!("Expected map, bool or string to define JetStream, got {got}");
            return Err(item.placeless(message));
        }
    };
    let mut limits = AccountJetStream::default();
    for entry in entries(map) {
        let wrong = |what: &str| {
            let (name, value) = (quote(entry.name), Plain(entry.value));
            entry.error(format!("Expected {what} for {name}, got {value}"))
        };
        let size = || entry.integer().map_err(|_| wrong("a parseable size"));
        match Key::find(&entry.key()) {
            Some(Key::MaxMemory) => limits.max_memory = size()?,
            Some(Key::MaxStore) => limits.max_store = size()?,
            Some(Key::MaxOverhead) => {
                limits.max_overhead = Some(crate::config::jetstream::max_overhead(entry)?);
            }
            Some(Key::MaxStreams) => limits.max_streams = size()?,
            Some(Key::MaxConsumers) => limits.max_consumers = size()?,
            Some(Key::MaxBytesRequired) => {
                limits.max_bytes_required =
                    entry.boolean().map_err(|_| wrong("a parseable bool"))?;
            }
            Some(Key::MemoryMaxStreamBytes) => {
                limits.memory_max_stream_bytes = size()?;
            }
            Some(Key::StoreMaxStreamBytes) => {
                limits.store_max_stream_bytes = size()?;
            }
            Some(Key::MaxAckPending) => limits.max_ack_pending = size()?,
            Some(Key::ClusterTraffic) => {
                let traffic =
                    entry.string().map_err(|_| wrong("either 'system' or 'owner' string value"))?;
                limits.traffic_in_account = match traffic {
                    "system" | "" => false,
                    "owner" => true,
                    _ => return Err(wrong("'system' or 'owner' string value")),
                };
            }
            None => cx.unknown(entry),
        }
    }
    Ok(Some(limits))
}

/// Reads the account's message tracing. Go: parseAccountMsgTrace.
fn trace(item: Item<'_>, cx: &mut Cx<'_>) -> Result<AccountTrace, ConfigError> {
    use schema::MsgTrace as Key;
    let mut trace = AccountTrace::default();
    let top = quote(item.name);
    match item.kind() {
        ValueKind::String(_) => trace.dest = trace_dest(item)?,
        ValueKind::Map(map) => {
            for entry in entries(map) {
                match Key::find(&entry.key()) {
                    Some(Key::Dest) => trace.dest = trace_dest(entry)?,
                    Some(Key::Sampling) => trace.sampling = trace_sampling(entry)?,
                    None if entry.is_variable => {}
                    None => {
                        return Err(entry.error(format!(
                            "Unknown field {} parsing account message trace map/struct {top}",
                            quote(entry.name)
                        )));
                    }
                }
            }
        }
        _ => {
            return Err(item.error(format!(
                "Expected account message trace {top} to be a string or a map/struct, got {}",
                item.type_name()
            )));
        }
    }
    match (trace.dest.is_empty(), trace.sampling) {
        (false, 0) => trace.sampling = 100,
        (true, 1..) => {
            cx.warnings.push(
                item.error("Trace destination sampling ignored since no destination was set"),
            );
            trace.sampling = 0;
        }
        _ => {}
    }
    Ok(trace)
}

fn trace_dest(item: Item<'_>) -> Result<String, ConfigError> {
    let name = quote(item.name);
    let dest = item.text().map_err(|_| {
        item.error(format!("Field {name} should be a string, got {}", item.type_name()))
    })?;
    match subject::is_valid_publish_subject(dest.as_bytes()) {
        true => Ok(dest),
        false => Err(item.error(format!("Trace destination {} is not valid", quote(&dest)))),
    }
}

fn trace_sampling(item: Item<'_>) -> Result<i32, ConfigError> {
    let sampling = match item.kind() {
        ValueKind::Integer(n) => *n,
        ValueKind::String(text) => {
            let digits = text.strip_suffix('%').unwrap_or(text);
            parse_int("Atoi", digits).map_err(|_| {
                let text = quote(text);
                item.error(format!("Invalid trace destination sampling value {text}"))
            })?
        }
        _ => {
            return Err(item.error(format!(
                "Trace destination sampling field {} should be an integer or a percentage, got {}",
                quote(item.name),
                item.type_name()
            )));
        }
    };
    match i32::try_from(sampling) {
        Ok(n @ 1..=100) => Ok(n),
        _ => Err(item.error(format!(
            "Ttrace destination sampling value {sampling} is invalid, needs to be [1..100]"
        ))),
    }
}
