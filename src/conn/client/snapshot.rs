//! What monitoring shows of a client.

use super::{Client, REDACTED};
use crate::auth::authenticator::Who;
use crate::auth::users::ConnectionType;
use crate::base::Mono;
use crate::base::duration::GoDuration;
use crate::base::limits::{CLOSED_PROFILE_MAX, REFUSED_NAME_MAX};
use crate::broker::{CloseReason, Subscription};
use crate::conn::throttle::Throttled;
use crate::model::{ClientInfo, Time};
use crate::operator::Profile;
use crate::tls::session::SessionInfo;
use crate::wire::connect::Connect;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The state of a client at one moment. Times are nanoseconds since the Unix epoch.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs)]
pub struct Snapshot {
    pub cid: u64,
    pub connection: ConnectionType,
    /// `None` if the client is in this process.
    pub peer: Option<SocketAddr>,
    pub start_ns: i64,
    pub last_activity_ns: i64,
    pub stop_ns: Option<i64>,
    pub reason: Option<CloseReason>,
    pub rtt: Duration,
    pub pending: usize,
    pub in_msgs: u64,
    pub in_bytes: u64,
    pub out_msgs: u64,
    pub out_bytes: u64,
    pub stalls: u32,
    /// Its rate limits, if it has any.
    pub throttled: Option<Box<Throttled>>,
    pub num_subs: usize,
    pub name: String,
    pub lang: String,
    pub version: String,
    pub tls: Option<SessionInfo>,
    pub tls_first: bool,
    /// The authenticated user or, without one, the user that CONNECT named.
    pub user: String,
    pub account: String,
    /// Subscriptions of a closed client. Those of an open one are read when needed.
    pub subs: Vec<Arc<Subscription>>,
    pub proxy_key: Option<String>,
    /// Details from the user's JWT, in operator mode.
    pub profile: Option<Arc<Profile>>,
    /// The id that an MQTT client chose.
    pub mqtt_client: String,
}

impl Snapshot {
    /// Cuts each name that the connection gave to `max` bytes, and drops a large JWT.
    pub(in crate::conn) fn shorten(&mut self, max: usize) {
        let Self { name, lang, version, user, mqtt_client, profile, .. } = self;
        for text in [name, lang, version, user, mqtt_client] {
            if text.len() > max {
                *text = text[..text.floor_char_boundary(max)].to_owned();
            }
        }
        profile.take_if(|profile| {
            let tags: usize = profile.tags.iter().map(|tag| size_of::<String>() + tag.len()).sum();
            profile.jwt.len() + profile.name.len() + tags > CLOSED_PROFILE_MAX
        });
    }

    /// The client's description in events, without the server fields.
    pub fn info(&self) -> ClientInfo {
        let Profile { jwt, issuer, name, tags } =
            self.profile.as_deref().cloned().unwrap_or_default();
        ClientInfo {
            jwt,
            issuer_key: issuer,
            name_tag: name,
            tags,
            start: Some(Time::from_unix_ns(self.start_ns)),
            host: self.peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
            id: self.cid,
            account: self.account.clone(),
            user: self.user.clone(),
            name: self.name.clone(),
            lang: self.lang.clone(),
            version: self.version.clone(),
            rtt: go_duration(self.rtt),
            kind: self.connection.kind(),
            client_type: self.connection.client_type(),
            client_id: self.mqtt_client.clone(),
            ..ClientInfo::default()
        }
    }
}

impl Client {
    pub fn subs(&self) -> Vec<Arc<Subscription>> {
        self.endpoint.subs()
    }

    /// The client's certificate chain, DER.
    pub fn peer_certs(&self) -> Vec<Vec<u8>> {
        self.endpoint.out.tls().map(|tls| tls.info().peer_certs).unwrap_or_default()
    }

    /// The client's current state, without its subscriptions and certificates, which may be large.
    pub fn snapshot(&self) -> Snapshot {
        let num_subs = self.endpoint.subs_len();
        let ctl = self.ctl();
        let said = ctl.said.as_deref();
        let text =
            |field: fn(&Connect) -> &String| said.map(|s| field(s).clone()).unwrap_or_default();
        let stats = &self.endpoint.stats;
        let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let last = Mono(load(&stats.last_out).max(self.last.load(Ordering::Relaxed)));
        let cid = self.cid();
        Snapshot {
            cid,
            connection: self.connection,
            peer: ctl.peer,
            start_ns: self.start_wall_ns,
            last_activity_ns: self.wall_ns(last),
            stop_ns: None,
            reason: None,
            rtt: ctl.rtt,
            pending: self.endpoint.out.pending(),
            in_msgs: load(&stats.in_msgs),
            in_bytes: load(&stats.in_bytes),
            out_msgs: load(&stats.out_msgs),
            out_bytes: load(&stats.out_bytes),
            stalls: self.endpoint.out.stalls(),
            throttled: ctl.throttle.as_ref().map(|it| it.snapshot(self.ctx.hub.env.clock().now())),
            num_subs,
            name: text(|s| &s.name),
            lang: text(|s| &s.lang),
            version: text(|s| &s.version),
            tls: self.endpoint.out.tls().map(|tls| tls.agreed()),
            tls_first: ctl.tls_first,
            user: user(&ctl.who, said),
            account: ctl.account.name.clone(),
            subs: Vec::new(),
            proxy_key: ctl.rare.proxy_key.clone(),
            profile: ctl.profile.clone(),
            mqtt_client: ctl.mqtt.as_ref().map(|mqtt| mqtt.id.clone()).unwrap_or_default(),
        }
    }

    /// The user that its snapshot names.
    pub fn listed_user(&self) -> String {
        let ctl = self.ctl();
        user(&ctl.who, ctl.said.as_deref())
    }

    /// The snapshot of a closing connection, with its subscriptions.
    pub(super) fn last_snapshot(&self, reason: CloseReason) -> Snapshot {
        let stop_ns = Some(self.ctx.hub.env.clock().wall_ns());
        let subs = self.endpoint.subs();
        let mut last = Snapshot { stop_ns, reason: Some(reason), subs, ..self.snapshot() };
        // The server keeps thousands of closed connections, also those of strangers.
        if !self.ctl().registered {
            last.shorten(REFUSED_NAME_MAX);
        }
        last
    }

    /// Converts a time of this connection to wall time.
    fn wall_ns(&self, at: Mono) -> i64 {
        let since = i64::try_from(at.since(self.start).as_nanos()).unwrap_or(i64::MAX);
        self.start_wall_ns.saturating_add(since)
    }
}

/// The authenticated user or, without one, the user that CONNECT named.
fn user(who: &Who, said: Option<&Connect>) -> String {
    match (who, said) {
        (Who::Nkey(name) | Who::User(name) | Who::Jwt(name), _) => name.clone(),
        (Who::Token, _) => REDACTED.to_owned(),
        (Who::Anonymous, Some(said)) => [&*said.nkey, &*said.user, &*said.auth_token]
            .into_iter()
            .find(|claim| !claim.is_empty())
            .unwrap_or_default()
            .to_owned(),
        (Who::Anonymous, None) => String::new(),
    }
}

pub(super) fn go_duration(duration: Duration) -> GoDuration {
    GoDuration(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
}
