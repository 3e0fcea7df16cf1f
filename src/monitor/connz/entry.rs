//! One connection in the list.

use crate::base::json::is_zero;
use crate::base::text::go_duration;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::broker::{Kind, Subscription};
use crate::conn::client::Snapshot;
use crate::conn::throttle::Throttled;
use crate::model::Rate;
use crate::monitor::json::{Lazy, Time, uptime};
use crate::wire::x509::PeerCert;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// The optional fields to include.
#[derive(Clone, Copy, Debug)]
pub struct Shown {
    /// Users, accounts, certificates.
    pub auth: bool,
    /// Subjects of subscriptions.
    pub subs: bool,
    /// Full subscription details.
    pub subs_detail: bool,
}

/// A connection.
#[derive(Serialize)]
pub struct Entry {
    cid: u64,
    kind: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    r#type: &'static str,
    ip: String,
    port: u16,
    start: Time,
    last_activity: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    rtt: String,
    uptime: String,
    idle: String,
    pending_bytes: usize,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    #[serde(skip_serializing_if = "is_zero")]
    stalls: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    publish_rate: Option<PublishRate>,
    subscriptions: usize,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    lang: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_cipher_suite: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_peer_certs: Vec<Cert>,
    #[serde(skip_serializing_if = "is_zero")]
    tls_first: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    authorized_user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    account: String,
    #[serde(skip_serializing_if = "Lazy::is_empty")]
    subscriptions_list: Lazy<'static, String>,
    #[serde(skip_serializing_if = "Lazy::is_empty")]
    subscriptions_list_detail: Lazy<'static, SubDetail>,
    #[serde(skip_serializing_if = "String::is_empty")]
    jwt: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    issuer_key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name_tag: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    mqtt_client: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<Proxy>,
}

/// The rate limits of a connection.
#[derive(Debug, Serialize)]
struct PublishRate {
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<Rate>,
    paused: String,
}

impl PublishRate {
    fn new(&Throttled { connection, user, account, paused }: &Throttled) -> Self {
        Self { connection, user, account, paused: go_duration(paused) }
    }
}

#[derive(Debug, Serialize)]
struct Cert {
    #[serde(skip_serializing_if = "String::is_empty")]
    subject: String,
    spki_sha256: String,
    cert_sha256: String,
}

#[derive(Debug, Serialize)]
struct Proxy {
    key: String,
}

/// A subscription.
#[derive(Debug, Serialize)]
pub struct SubDetail {
    #[serde(skip_serializing_if = "String::is_empty")]
    account: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    account_tag: String,
    subject: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    qgroup: String,
    sid: String,
    msgs: u64,
    #[serde(skip_serializing_if = "is_zero")]
    max: u64,
    cid: u64,
}

/// Data that is expensive to collect, and so is fetched only for the requested page.
#[derive(Debug, Default)]
pub struct Details {
    pub subs: Vec<Arc<Subscription>>,
    /// The peer's certificates, DER-encoded.
    pub peer_certs: Vec<Vec<u8>>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The parts that are not empty, with spaces between them.
fn words(parts: &[&[u8]]) -> String {
    let parts = parts.iter().filter(|part| !part.is_empty());
    parts.map(|part| text(part)).collect::<Vec<_>>().join(" ")
}

impl SubDetail {
    /// A subscription listed under connection `cid`, without its account.
    pub fn new(sub: &Subscription, cid: u64) -> Self {
        Self {
            account: String::new(),
            account_tag: String::new(),
            subject: text(sub.subject()),
            qgroup: text(sub.queue()),
            sid: match sub.kind() {
                Kind::Client | Kind::Internal => text(sub.sid()),
                Kind::Gateway => String::new(),
                Kind::Route | Kind::Leaf | Kind::Hub => words(&[sub.subject(), sub.queue()]),
            },
            msgs: sub.delivered(),
            max: sub.max(),
            cid,
        }
    }

    /// A subscription of route `rid`. Its id repeats the line that announced it, which names
    /// `account` unless the route is dedicated to it.
    pub fn of_route(sub: &Subscription, account: &str, rid: u64) -> Self {
        let kind: &[u8] = if sub.origin().is_empty() { b"R" } else { b"L" };
        let sid = words(&[kind, sub.origin(), account.as_bytes(), sub.subject(), sub.queue()]);
        Self { sid, ..Self::new(sub, rid) }
    }

    /// Like `new`, but includes the account.
    pub fn with_account(sub: &Subscription, account: &str, tag: String, cid: u64) -> Self {
        Self { account: account.to_owned(), account_tag: tag, ..Self::new(sub, cid) }
    }
}

impl Entry {
    /// Builds an entry. `tag` is the account's display name.
    pub fn new(s: &Snapshot, details: Details, shown: Shown, tag: String, now: Time) -> Self {
        let end = s.stop_ns.unwrap_or(now.0);
        let closed = s.stop_ns.is_some();
        let global = s.account == GLOBAL_ACCOUNT;
        // As upstream, closed connections omit the global account's name.
        let tagged = shown.auth && !(closed && global);
        let (detailed, plain) = match shown.subs_detail {
            true => (details.subs, Vec::new()),
            false => (Vec::new(), details.subs),
        };
        let (cid, owner) = (s.cid, closed.then(|| (s.account.clone(), tag.clone())));
        let subscriptions_list = Lazy::new(plain.into_iter().map(|sub| text(sub.subject())));
        let subscriptions_list_detail =
            Lazy::new(detailed.into_iter().map(move |sub| match &owner {
                Some((account, tag)) => SubDetail::with_account(&sub, account, tag.clone(), cid),
                None => SubDetail::new(&sub, cid),
            }));
        // As upstream, closed connections show their JWT claims even without `auth`.
        let claims =
            s.profile.as_deref().filter(|_| shown.auth || closed).cloned().unwrap_or_default();
        let name_tag = match (tagged, closed) {
            (true, _) => tag,
            (false, true) => claims.name,
            (false, false) => String::new(),
        };
        let tls = s.tls.clone().unwrap_or_default();
        Self {
            cid: s.cid,
            kind: s.connection.kind(),
            r#type: s.connection.client_type(),
            ip: s.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            port: s.peer.map_or(0, |peer| peer.port()),
            start: Time(s.start_ns),
            last_activity: Time(s.last_activity_ns),
            stop: s.stop_ns.map(Time),
            reason: s.reason.filter(|_| closed).map(|reason| reason.as_str()),
            rtt: go_duration(rounded(s.rtt)),
            uptime: uptime(end - s.start_ns),
            idle: uptime(end - s.last_activity_ns),
            pending_bytes: s.pending,
            in_msgs: s.in_msgs,
            out_msgs: s.out_msgs,
            in_bytes: s.in_bytes,
            out_bytes: s.out_bytes,
            stalls: s.stalls,
            publish_rate: s.throttled.as_deref().map(PublishRate::new),
            subscriptions: s.num_subs,
            name: s.name.clone(),
            lang: s.lang.clone(),
            version: s.version.clone(),
            tls_version: tls.version,
            tls_cipher_suite: tls.cipher_suite,
            tls_peer_certs: details.peer_certs.iter().filter_map(|der| Cert::parse(der)).collect(),
            tls_first: s.tls_first,
            authorized_user: if shown.auth { s.user.clone() } else { String::new() },
            account: if shown.auth && !global { s.account.clone() } else { String::new() },
            subscriptions_list,
            subscriptions_list_detail,
            jwt: claims.jwt,
            issuer_key: claims.issuer,
            name_tag,
            tags: claims.tags,
            mqtt_client: s.mqtt_client.clone(),
            proxy: s.proxy_key.clone().map(|key| Proxy { key }),
        }
    }
}

impl Cert {
    fn parse(der: &[u8]) -> Option<Self> {
        let cert = PeerCert::parse(der).ok()?;
        let PeerCert { subject, spki_sha256, cert_sha256, .. } = cert;
        Some(Self { subject, spki_sha256, cert_sha256 })
    }
}

/// Truncates an RTT between 1 µs and 1 ms to whole microseconds.
pub fn rounded(rtt: Duration) -> Duration {
    if rtt > Duration::from_micros(1) && rtt < Duration::from_millis(1) {
        Duration::from_micros(u64::try_from(rtt.as_micros()).unwrap_or(0))
    } else {
        rtt
    }
}
