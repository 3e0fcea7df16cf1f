//! What the connected clients show: their cipher suites and their subscriptions.

use super::{Findings, Weight};
use crate::auth::claims::{self, user::User};
use crate::auth::permissions::{Checker, CheckerIds};
use crate::auth::users::{Permissions, SubjectPermission};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::config::options::Options;
use crate::tls;
use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Connz {
    connections: Vec<Connection>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Connection {
    ip: String,
    name: String,
    mqtt_client: String,
    tls_cipher_suite: String,
    authorized_user: String,
    jwt: String,
    subscriptions_list_detail: Vec<Subscription>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Subscription {
    subject: String,
    qgroup: Option<String>,
}

/// `options` are missing if the configuration was refused.
pub(super) fn examine(connz: &Connz, options: Option<&Options>, findings: &mut Findings) {
    let refused = connz.connections.iter().filter(|it| tls::lacks_suite(&it.tls_cipher_suite));
    let name = |it: &Connection| {
        let name = if it.name.is_empty() { &it.mqtt_client } else { &it.name };
        format!("{name:?} at {} ({})", it.ip, it.tls_cipher_suite)
    };
    findings.about(
        Weight::Stop,
        "clients use a cipher suite that this server lacks",
        &Vec::from_iter(refused.map(name)),
        "Have them use TLS 1.3, or ECDHE with GCM or ChaCha20.",
    );
    findings.about(
        Weight::Stop,
        "subscriptions are wider than their permissions, and will be refused",
        &options.map(|options| refused_subscriptions(connz, options)).unwrap_or_default(),
        "Narrow these subscriptions, or widen the permissions: \"a.*\" does not allow \"a.>\".",
    );
}

fn refused_subscriptions(connz: &Connz, options: &Options) -> Vec<String> {
    let ids = CheckerIds::default();
    let users = options.users.iter().map(|user| (&user.username, &user.permissions));
    let users = users.chain(options.nkeys.iter().map(|user| (&user.nkey, &user.permissions)));
    let configured: SortedMap<_, _> = users
        .filter_map(|(name, all)| Some((name, Checker::compile(all.as_deref()?, &ids).ok()?)))
        .collect();
    let mut refused = SortedSet::new();
    for connection in &connz.connections {
        let user = &connection.authorized_user;
        let signed = in_jwt(&connection.jwt).and_then(|all| Checker::compile(&all, &ids).ok());
        let Some(checker) = signed.as_ref().or_else(|| configured.get(user)) else { continue };
        for Subscription { subject, qgroup } in &connection.subscriptions_list_detail {
            // Upstream lists the subscriptions that deliver QoS 1 and 2 as the client's.
            let is_own = connection.mqtt_client.is_empty() || !subject.starts_with("$MQTT.");
            if is_own
                && !checker.can_subscribe(subject.as_bytes(), qgroup.as_deref().map(str::as_bytes))
            {
                refused.insert(format!("{subject:?} of the user {user:?} at {}", connection.ip));
            }
        }
    }
    Vec::from_iter(refused)
}

/// What a user's JWT allows it to subscribe to.
fn in_jwt(jwt: &str) -> Option<Permissions> {
    let allow = claims::decode::<User>(jwt).ok()?.body.limits.subscribe.allow;
    let allow = allow.filter(|subjects| !subjects.is_empty());
    let subscribe = Some(SubjectPermission { allow, ..SubjectPermission::default() });
    Some(Permissions { subscribe, ..Permissions::default() })
}
