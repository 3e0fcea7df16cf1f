//! Reads `authorization {}` blocks, users and their permissions.

use super::go::{Plain, quote};
use super::keys::{self, Role};
use super::operator::AuthCallout;
use super::options::Options;
use super::publish_rate;
use super::read::{ConfigError, Cx, Item, TEXTS, entries, secs};
use super::schema;
use crate::auth::grants::is_grant;
use crate::auth::permissions::{Queues, split_entry};
use crate::auth::users::{NkeyUser, Permissions, ResponsePermission, SubjectPermission, User};
use crate::base::duration::GoDuration;
use crate::base::secret::Secret;
use crate::base::sorted::SortedSet;
use crate::conf::{Map, ValueKind};
use crate::model::Rate;
use std::sync::Arc;
use std::time::Duration;

/// The default limits of `allow_responses`.
const RESPONSES: ResponsePermission =
    ResponsePermission { max_msgs: 1, expires: Some(Duration::from_secs(2 * 60)) };

/// An `authorization {}` block.
#[derive(Debug, Default)]
pub(super) struct Authorization {
    /// Whether there is a user, password or token, even an empty one.
    has_credentials: bool,
    pub(super) user: String,
    pub(super) pass: String,
    pub(super) token: String,
    pub(super) nkey: String,
    pub(super) account: String,
    pub(super) proxy_required: bool,
    /// `None` if there is no `users` list.
    pub(super) users: Option<Vec<User>>,
    pub(super) nkeys: Vec<NkeyUser>,
    pub(super) timeout: Duration,
    pub(super) default_permissions: Option<Arc<Permissions>>,
    pub(super) callout: Option<AuthCallout>,
}

impl Authorization {
    fn apply_defaults(&mut self) {
        let users = self.users.as_deref_mut().unwrap_or_default();
        apply_defaults(users, &mut self.nkeys, self.default_permissions.as_ref());
    }
}

/// Sets the default permissions of users without their own.
pub(super) fn apply_defaults(
    users: &mut [User],
    nkeys: &mut [NkeyUser],
    defaults: Option<&Arc<Permissions>>,
) {
    let Some(defaults) = defaults else { return };
    for user in users {
        user.permissions.get_or_insert_with(|| defaults.clone());
    }
    for nkey in nkeys {
        nkey.permissions.get_or_insert_with(|| defaults.clone());
    }
}

/// Reads the block at the top level of the file.
pub(super) fn top_level(
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    let auth = block(item, cx)?;
    if auth.has_credentials {
        cx.void_restrictions.note_credentials(item);
    }
    options.auth_block_defined = true;
    options.username = auth.user.clone();
    options.password = auth.pass.as_str().into();
    options.proxy_required = auth.proxy_required;
    options.authorization = auth.token.as_str().into();
    options.auth_timeout = auth.timeout;
    options.auth_callout = auth.callout;
    options.default_permissions = auth.default_permissions;

    if (!auth.user.is_empty() || !auth.pass.is_empty()) && !auth.token.is_empty() {
        return Err(item.error("Cannot have a user/pass and token"));
    }
    let mut names = names(options);
    if auth.users.is_some() || !names.is_empty() {
        if !auth.user.is_empty() {
            return Err(item.error("Can not have a single user/pass and a users array"));
        }
        if !auth.token.is_empty() {
            return Err(item.error("Can not have a token and a users array"));
        }
        let users = auth.users.unwrap_or_default();
        for user in &users {
            if !names.insert(user.username.clone()) {
                let name = quote(&user.username);
                return Err(item.error(format!("Duplicate user {name} detected")));
            }
        }
        options.users.extend(users);
    }
    for user in &auth.nkeys {
        if !names.insert(user.nkey.clone()) {
            return Err(item.error(format!("Duplicate nkey {} detected", quote(&user.nkey))));
        }
    }
    options.nkeys.extend(auth.nkeys);
    Ok(())
}

/// Names and nkeys of all users so far, which must not repeat.
pub(super) fn names(options: &Options) -> SortedSet<String> {
    let users = options.users.iter().map(|u| u.username.clone());
    users.chain(options.nkeys.iter().map(|u| u.nkey.clone())).collect()
}

/// Reads a block with users, for clients, routes and gateways. Go: parseAuthorization.
pub(super) fn block(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Authorization, ConfigError> {
    use schema::Authorization as Key;
    let map = item.map()?;
    let mut auth = Authorization::default();
    for entry in entries(map) {
        let key = Key::find(&entry.key());
        auth.has_credentials |= matches!(key, Some(Key::User | Key::Password | Key::Token));
        match key {
            Some(Key::User) => auth.user = entry.word()?,
            Some(Key::Password) => auth.pass = cx.secret(entry)?,
            Some(Key::Token) => auth.token = cx.secret(entry)?,
            Some(Key::Users) => {
                if let Some((nkeys, users)) = cx.check_with(|cx| users(entry, cx)) {
                    auth.users = Some(users);
                    auth.nkeys = nkeys;
                }
            }
            Some(Key::DefaultPermissions) => {
                if let Some(permissions) = cx.check_with(|cx| permissions(entry, cx)) {
                    auth.default_permissions = Some(Arc::new(permissions));
                }
            }
            Some(Key::Timeout) => auth.timeout = timeout(entry, "authorization config", cx)?,
            Some(Key::ProxyRequired) => auth.proxy_required = entry.boolean()?,
            Some(Key::AuthCallout) => auth.callout = cx.check_with(|cx| callout(entry, cx)),
            None => cx.unknown(entry),
        }
        auth.apply_defaults();
    }
    Ok(auth)
}

/// Reads a block with users and accounts, for leaf nodes. Go: parseLeafAuthorization.
pub(super) fn leaf_block(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Authorization, ConfigError> {
    use schema::LeafAuthorization as Key;
    let map = item.map()?;
    let mut auth = Authorization::default();
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::User) => auth.user = entry.word()?,
            Some(Key::Password) => auth.pass = cx.secret(entry)?,
            Some(Key::Nkey) => {
                auth.nkey = entry.text()?;
                if !keys::is_public(Role::User, &auth.nkey) {
                    let message = "Not a valid public nkey for leafnode authorization";
                    cx.error(entry.error(message));
                }
            }
            Some(Key::Account) => auth.account = entry.text()?,
            Some(Key::Users) => auth.users = cx.check_with(|cx| leaf_users(entry, cx)),
            Some(Key::Timeout) => {
                auth.timeout = timeout(entry, "leafnode authorization config", cx)?;
            }
            Some(Key::ProxyRequired) => auth.proxy_required = entry.boolean()?,
            None => cx.unknown(entry),
        }
    }
    Ok(auth)
}

/// Reads a block with one user or a token, for WebSocket and MQTT. Go: parseSimpleAuth.
pub(super) fn simple_block(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Authorization, ConfigError> {
    use schema::ListenerAuthorization as Key;
    let map = item.map()?;
    let mut auth = Authorization::default();
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::User) => auth.user = entry.word()?,
            Some(Key::Password) => auth.pass = cx.secret(entry)?,
            Some(Key::Token) => auth.token = cx.secret(entry)?,
            Some(Key::Timeout) => {
                auth.timeout = match entry.kind() {
                    ValueKind::Integer(n) => secs(*n as f64),
                    ValueKind::Float(x) => secs(*x),
                    _ => Duration::from_secs(1),
                }
            }
            None => cx.unknown(entry),
        }
    }
    Ok(auth)
}

/// Reads the time to log in. `what` names the block in errors.
fn timeout(entry: Item<'_>, what: &str, cx: &mut Cx<'_>) -> Result<Duration, ConfigError> {
    let seconds = entry.timeout(&format!("error parsing {what}, 'timeout' "))?;
    if seconds > 60.0 {
        let value = Plain(entry.value);
        let reason = format!(
            "timeout of {value} ({seconds:.6} seconds) is high, consider keeping it under 60 \
             seconds. possibly caused by unquoted duration; use '1m' instead of 1m, for example"
        );
        cx.misuse(entry, entry.name, &reason);
    }
    Ok(secs(seconds))
}

/// Reads a list of users. Go: parseUsers.
pub(super) fn users(
    item: Item<'_>,
    cx: &mut Cx<'_>,
) -> Result<(Vec<NkeyUser>, Vec<User>), ConfigError> {
    let mut nkeys = Vec::new();
    let mut users = Vec::new();
    for element in user_list(item, cx)? {
        let Some(map) = cx.check(user_map(element)) else { continue };
        let user = user(map, cx)?;
        let last = entries(map).last().unwrap_or(element);
        if user.nkey.is_empty() && user.username.is_empty() {
            return Err(last.error("User entry requires a user"));
        } else if user.nkey.is_empty() {
            users.push(User {
                username: user.username,
                password: user.password,
                permissions: user.permissions,
                account: None,
                allowed_connection_types: user.connection_types,
                proxy_required: user.proxy_required,
                publish_rate: user.publish_rate,
            });
            continue;
        }
        if !keys::is_public(Role::User, &user.nkey) {
            return Err(last.error("Not a valid public nkey for a user"));
        }
        if !user.username.is_empty() || !user.password.is_empty() {
            return Err(last.error("Nkey users do not take usernames or passwords"));
        }
        nkeys.push(NkeyUser {
            nkey: user.nkey,
            permissions: user.permissions,
            account: None,
            allowed_connection_types: user.connection_types,
            proxy_required: user.proxy_required,
            publish_rate: user.publish_rate,
        });
    }
    Ok((nkeys, users))
}

#[derive(Default)]
struct Entry {
    nkey: String,
    username: String,
    password: Secret,
    permissions: Option<Arc<Permissions>>,
    connection_types: Vec<String>,
    proxy_required: bool,
    publish_rate: Option<Rate>,
}

fn user(map: &Map, cx: &mut Cx<'_>) -> Result<Entry, ConfigError> {
    use schema::User as Key;
    let mut user = Entry::default();
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Nkey) => user.nkey = entry.text()?,
            Some(Key::User) => user.username = entry.word()?,
            Some(Key::Password) => user.password = cx.secret(entry)?.into(),
            Some(Key::Permissions) => {
                user.permissions = cx.check_with(|cx| permissions(entry, cx)).map(Arc::new);
            }
            Some(Key::AllowedConnectionTypes) => {
                user.connection_types = connection_types(entry, cx);
            }
            Some(Key::ProxyRequired) => user.proxy_required = entry.boolean()?,
            Some(Key::PublishRate) => user.publish_rate = cx.check(publish_rate::parse(entry)),
            None => cx.unknown(entry),
        }
    }
    Ok(user)
}

fn user_list<'a>(item: Item<'a>, cx: &mut Cx<'_>) -> Result<Vec<Item<'a>>, ConfigError> {
    cx.void_restrictions.note_users(item);
    item.array_or(|| format!("Expected users field to be an array, got {}", Plain(item.value)))
}

fn user_map(item: Item<'_>) -> Result<&Map, ConfigError> {
    item.map_or(|| format!("Expected user entry to be a map/struct, got {}", Plain(item.value)))
}

fn leaf_users(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Vec<User>, ConfigError> {
    use schema::LeafUser as Key;
    let mut users = Vec::new();
    for element in user_list(item, cx)? {
        let Some(map) = cx.check(user_map(element)) else { continue };
        let mut user = User::default();
        for entry in entries(map) {
            match Key::find(&entry.key()) {
                Some(Key::User) => user.username = cx.check(entry.word()).unwrap_or_default(),
                Some(Key::Password) => {
                    user.password = cx.check(entry.word()).unwrap_or_default().into();
                }
                Some(Key::Account) => user.account = cx.check(entry.text()),
                Some(Key::PublishRate) => user.publish_rate = cx.check(publish_rate::parse(entry)),
                Some(Key::ProxyRequired) => {
                    user.proxy_required = cx.check(entry.boolean()).unwrap_or_default();
                }
                None => cx.unknown(entry),
            }
        }
        users.push(user);
    }
    Ok(users)
}

/// Reads connection types; returns their upper-case names, sorted and without repeats.
pub(super) fn connection_types(item: Item<'_>, cx: &mut Cx<'_>) -> Vec<String> {
    const KNOWN: [&str; 7] =
        ["STANDARD", "WEBSOCKET", "LEAFNODE", "LEAFNODE_WS", "MQTT", "MQTT_WS", "IN_PROCESS"];
    let names = cx.strings("allowed connection types", item).unwrap_or_default();
    let (known, unknown): (SortedSet<_>, Vec<_>) = names
        .iter()
        .map(|name| name.to_uppercase())
        .fold(Default::default(), |(mut known, mut unknown), name| {
            match KNOWN.contains(&name.as_str()) {
                true => drop(known.insert(name)),
                false => unknown.push(quote(&name)),
            }
            (known, unknown)
        });
    if !unknown.is_empty() {
        cx.error(item.error(format!("invalid connection types [{}]", unknown.join(" "))));
    }
    known.into_iter().collect()
}

/// `auth_callout {}`. Go: parseAuthCallout.
fn callout(item: Item<'_>, cx: &mut Cx<'_>) -> Result<AuthCallout, ConfigError> {
    use schema::AuthCallout as Key;
    let map = item.map_or(|| {
        format!("Expected authorization callout to be a map/struct, got {}", Plain(item.value))
    })?;
    let mut callout = AuthCallout::default();
    let mut last = item;
    for entry in entries(map) {
        last = entry;
        match Key::find(&entry.key()) {
            Some(Key::Issuer) => {
                callout.issuer = entry.text()?;
                if !keys::is_public(Role::Account, &callout.issuer) {
                    return Err(entry.error(format!(
                        "Expected callout user to be a valid public account nkey, got {}",
                        keys::shown(&callout.issuer)
                    )));
                }
            }
            Some(Key::Account) => callout.account = entry.text()?,
            Some(Key::AuthUsers) => {
                callout.auth_users = callout_list(entry, "auth_users field")?;
            }
            Some(Key::Xkey) => {
                callout.xkey = entry.text()?;
                if !keys::is_public(Role::Curve, &callout.xkey) {
                    return Err(entry.error(format!(
                        "Expected callout xkey to be a valid public xkey, got {}",
                        keys::shown(&callout.xkey)
                    )));
                }
            }
            Some(Key::AllowedAccounts) => {
                callout.allowed_accounts = callout_list(entry, "allowed accounts field")?;
            }
            None => cx.unknown_as(
                entry,
                format!("Unknown field {} parsing authorization callout", quote(entry.name)),
            ),
        }
    }
    if callout.account.is_empty() {
        callout.account = "$G".to_owned();
    }
    if callout.issuer.is_empty() {
        return Err(last.error("Authorization callouts require an issuer to be specified"));
    }
    if callout.auth_users.is_empty() {
        return Err(last.error("Authorization callouts require authorized users to be specified"));
    }
    Ok(callout)
}

/// Upstream prints the type of its own token here instead of the value's.
fn callout_list(entry: Item<'_>, what: &str) -> Result<Vec<String>, ConfigError> {
    let wrong = |_| entry.takes(TEXTS, format!("Expected {what} to be an array, got *conf.token"));
    entry.array().map_err(wrong)?.into_iter().map(Item::word).collect()
}

/// A `permissions {}` block. Go: parseUserPermissions.
pub(super) fn permissions(item: Item<'_>, cx: &mut Cx<'_>) -> Result<Permissions, ConfigError> {
    use schema::Permissions as Key;
    let map = item
        .map_or(|| format!("Expected permissions to be a map/struct, got {}", Plain(item.value)))?;
    let mut permissions = Permissions::default();
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Publish) => {
                permissions.publish =
                    cx.check_with(|cx| subject_permission(entry, false, cx)).flatten();
            }
            Some(Key::Subscribe) => {
                permissions.subscribe =
                    cx.check_with(|cx| subject_permission(entry, true, cx)).flatten();
            }
            Some(Key::AllowResponses) => {
                permissions.response = match entry.kind() {
                    ValueKind::Bool(false) => None,
                    ValueKind::Bool(true) => Some(RESPONSES),
                    _ => responses(entry, cx),
                };
            }
            None => cx.unknown_as(
                entry,
                format!("Unknown field {} parsing permissions", quote(entry.name)),
            ),
        }
    }
    let mut allowed = permissions.publish.iter().flat_map(|side| side.allow.iter().flatten());
    let has_grants = allowed.any(|entry| is_grant(entry));
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Publish) if permissions.response.is_none() => {
                cx.void_restrictions.note_subjects(entry, permissions.publish.as_ref());
            }
            // Grants leave a user without a list only its inboxes.
            Some(Key::Subscribe) if !has_grants => {
                cx.void_restrictions.note_subjects(entry, permissions.subscribe.as_ref())
            }
            _ => {}
        }
    }
    // If responses are allowed and nothing else is, the user may only publish responses.
    if permissions.response.is_some() {
        permissions.publish.get_or_insert_default().allow.get_or_insert_default();
    }
    Ok(permissions)
}

/// Reads `allow` and `deny` lists, or a plain list of allowed subjects. An empty map sets no limit.
fn subject_permission(
    item: Item<'_>,
    queues: bool,
    cx: &mut Cx<'_>,
) -> Result<Option<SubjectPermission>, ConfigError> {
    use schema::AllowAndDeny as Key;
    let ValueKind::Map(map) = item.kind() else {
        let listed = subjects_or(item, queues, |text| item.placeless(text))?;
        return Ok(Some(SubjectPermission { allow: unless_empty(listed), deny: Vec::new() }));
    };
    if map.is_empty() {
        return Ok(None);
    }
    let mut permission = SubjectPermission::default();
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Allow) => {
                permission.allow = cx.check(subjects(entry, queues)).and_then(unless_empty);
            }
            Some(Key::Deny) => {
                permission.deny = cx.check(subjects(entry, queues)).unwrap_or_default();
            }
            None => cx.unknown_as(
                entry,
                format!(
                    "Unknown field name {} parsing subject permissions, only 'allow' or 'deny' are \
                     permitted",
                    quote(entry.name)
                ),
            ),
        }
    }
    Ok(Some(permission))
}

/// As upstream, an empty list counts as no list, so it allows everything. Only
/// `permission_guards: warn` lets a server start with one.
fn unless_empty(subjects: Vec<String>) -> Option<Vec<String>> {
    (!subjects.is_empty()).then_some(subjects)
}

/// Reads one subject or a list of them. Go: parsePermSubjects.
pub(super) fn subjects(item: Item<'_>, queues: bool) -> Result<Vec<String>, ConfigError> {
    subjects_or(item, queues, |text| item.error(text))
}

fn subjects_or(
    item: Item<'_>,
    queues: bool,
    error: impl Fn(String) -> ConfigError,
) -> Result<Vec<String>, ConfigError> {
    let subjects = match item.kind() {
        ValueKind::Array(_) => item
            .elements()
            .into_iter()
            .map(|element| {
                element.text().map_err(|_| {
                    element.error("Subject in permissions array cannot be cast to string")
                })
            })
            .collect::<Result<_, _>>()?,
        _ => vec![item.text().map_err(|_| {
            error(format!(
                "Expected subject permissions to be a subject, or array of subjects, got {}",
                item.type_name()
            ))
        })?],
    };
    check_subjects(&subjects, queues).map_err(error)?;
    Ok(subjects)
}

/// Rejects the first invalid subject. With `queues`, an entry may also name a queue group.
pub(super) fn check_subjects(subjects: &[String], queues: bool) -> Result<(), String> {
    let queues = if queues { Queues::Allowed } else { Queues::Refused };
    subjects.iter().try_for_each(|entry| split_entry(entry, queues).map(drop))
}

/// `allow_responses {}`. Go: parseAllowResponses.
fn responses(item: Item<'_>, cx: &mut Cx<'_>) -> Option<ResponsePermission> {
    use schema::AllowResponses as Key;
    let map =
        cx.check(item.map_or(|| {
            "error parsing response permissions, expected a boolean or a map".to_owned()
        }))?;
    let mut response = RESPONSES;
    for entry in entries(map) {
        match Key::find(&entry.key()) {
            Some(Key::Max) => match cx.check(entry.integer())? {
                0 => {}
                max => response.max_msgs = i32::try_from(max).unwrap_or(i32::MAX),
            },
            Some(Key::Expires) => {
                let ttl = entry
                    .string()
                    .map_err(|_| entry.error("error parsing expires, not a duration string"))
                    .and_then(|_| entry.duration("error parsing expires: "));
                match cx.check(ttl)? {
                    GoDuration(0) => {}
                    ttl => response.expires = (ttl.0 > 0).then(|| ttl.to_std()),
                }
            }
            None => cx.unknown_as(
                entry,
                format!("Unknown field {} parsing permissions", quote(entry.name)),
            ),
        }
    }
    Some(response)
}
