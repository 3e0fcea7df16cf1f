//! Auth callout: a service in one of the accounts decides who may connect.
//!
//! ```text
//! mod.rs     sends authorization requests and validates responses
//! judge.rs   turns a response into an identity, outside of operator mode
//! ```
//!
//! The server asks with a signed JWT on `$SYS.REQ.USER.AUTH`. The answer holds the claims of a
//! user, which the server checks: here if the configuration names the service, and in `operator` if
//! an account's claims do. Go: `server/auth_callout.go`.

mod judge;

pub use judge::Admitted;
pub(super) use judge::decides;

use crate::auth::authenticator::Refusal;
use crate::auth::checkers::Checkers;
use crate::auth::claims::authorization::{Request, Response};
use crate::auth::claims::sources::{Restriction, Source};
use crate::auth::claims::user::DATA_IGNORED;
use crate::auth::claims::{self, Claims, User};
use crate::auth::nkey::{CurveKeyPair, KeyPair, Kind, PublicKey};
use crate::auth::permissions::CheckerIds;
use crate::auth::users::CALLOUT_SUBJECT;
use crate::base::lock::{Mutex, Rank};
use crate::base::secret::Secret;
use crate::broker::{Account, Hears, Hub, Replies, Requester, ScopedSubscription};
use crate::config::operator::AuthCallout;
use hashbrown::HashMap;
use std::sync::{Arc, Once};
use std::time::Duration;

/// The prefix of every JWT, which tells plain responses from encrypted ones.
const JWT: &[u8] = b"eyJ";

/// A server's client for auth callout services.
#[derive(Debug)]
pub struct Callout {
    hub: Arc<Hub>,
    /// The `auth_callout` options and the service's account; `None` in operator mode.
    configured: Option<(AuthCallout, Arc<Account>)>,
    /// Signs authorization requests.
    key: KeyPair,
    /// Encrypts authorization requests.
    curve: CurveKeyPair,
    checker_ids: CheckerIds,
    checkers: Checkers,
    requester: Arc<Requester>,
    /// The prefix of the reply subjects in each account, and their subscription, by the account's id.
    inboxes: Mutex<HashMap<u32, Arc<(String, ScopedSubscription)>>>,
    /// Logs the first user with a `data` limit.
    data_warning: Once,
}

/// The parameters of one authorization request.
#[derive(Clone, Copy, Debug)]
pub struct Asking<'a> {
    /// The service's account.
    pub account: &'a Arc<Account>,
    /// The account key that signs responses.
    pub issuer: &'a str,
    /// The service's public key for encryption; empty if it has none.
    pub xkey: &'a str,
    /// The timeout for the response.
    pub patience: Duration,
    /// How the client reached the server.
    pub source: Source,
    /// Whether the client must come through a trusted proxy.
    pub needs_proxy: bool,
}

/// The user that the service assigns to a client.
#[derive(Debug)]
pub struct Named {
    pub claims: Claims<User>,
    /// The encoded form of `claims`.
    pub jwt: Secret,
    /// Time until the user's allowed time range ends; `None` without time restrictions.
    pub in_range: Option<Duration>,
}

fn refused(detail: impl Into<String>) -> Refusal {
    Refusal::Claims { detail: detail.into() }
}

impl Callout {
    /// The callouts of a server with these keys. `configured` names the service and its account,
    /// except in operator mode.
    pub fn new(
        hub: &Arc<Hub>,
        configured: Option<(AuthCallout, Arc<Account>)>,
        key: KeyPair,
        curve: CurveKeyPair,
        checker_ids: &CheckerIds,
    ) -> Self {
        Self {
            hub: hub.clone(),
            configured,
            key,
            curve,
            checker_ids: checker_ids.clone(),
            checkers: Checkers::default(),
            requester: Requester::new(hub, Hears::Account),
            inboxes: Mutex::new(Rank::Leaf, HashMap::new()),
            data_warning: Once::new(),
        }
    }

    /// Expects a response on a new reply subject in `account`.
    fn expect(&self, account: &Arc<Account>) -> Replies {
        let known = self.inboxes.lock().get(&account.id).cloned();
        let inbox = known.unwrap_or_else(|| {
            let prefix = format!("$SYS._INBOX.{}.", self.hub.rng().letters(8));
            let subscription = self.requester.listen(account, &format!("{prefix}*"));
            let new = Arc::new((prefix, subscription));
            // A clone, since a subscription must not end under this lock.
            let first = self.inboxes.lock().entry(account.id).or_insert(new.clone()).clone();
            drop(new);
            first
        });
        self.requester.expect(format!("{}{}", inbox.0, self.hub.rng().letters(12)))
    }

    /// Sends an authorization request and validates the response. `fill` builds the request from a
    /// fresh user nkey, the server's xkey (empty without encryption) and an encoder.
    ///
    /// # Errors
    /// If the client is refused or the request times out.
    pub async fn ask(
        &self,
        asking: &Asking<'_>,
        signs: impl Fn(&Claims<Response>) -> Result<(), String>,
        fill: impl FnOnce(&str, &str, &dyn Fn(&Request<'_>) -> String) -> String,
    ) -> Result<Named, Refusal> {
        let Asking { account, issuer, patience, .. } = *asking;
        let clock = self.hub.env.clock();
        let user = KeyPair::create(&self.hub.env, Kind::User).public().to_string();
        let now_s = clock.wall_ns().div_euclid(1_000_000_000);
        let expires_s = now_s.saturating_add(i64::try_from(patience.as_secs()).unwrap_or(0));
        let peer = PublicKey::parse_kind(asking.xkey, Kind::Curve).ok();
        let own = peer.map(|_| self.curve.public().to_string()).unwrap_or_default();
        let question =
            fill(&user, &own, &|request| request.encode(&self.key, issuer, now_s, expires_s));
        let sealed = peer.map(|peer| self.curve.seal(&self.hub.env, question.as_bytes(), &peer));
        let (headers, payload) = match sealed.transpose().map_err(|e| refused(e.to_string()))? {
            Some(sealed) => (format!("NATS/1.0\r\nNats-Server-Xkey: {own}\r\n\r\n"), sealed),
            None => (String::new(), question.into_bytes()),
        };
        // Nothing else holds strangers' requests back from a slow route or gateway.
        let answer = if account.is_congested() {
            None
        } else {
            let mut replies = self.expect(account);
            replies.ask(account, CALLOUT_SUBJECT.as_bytes(), headers.as_bytes(), &payload);
            replies.next(patience).await
        };
        let Some(answer) = answer else {
            let name = &account.name;
            self.hub.log.debug(format_args!(
                "Authorization callout response not received in time on account {name:?}"
            ));
            return Err(Refusal::Unknown { detail: "no answer to the auth callout" });
        };
        self.open(&answer.payload, &user, peer.as_ref(), asking, signs)
    }

    /// Decrypts and validates a response, whose subject must be the nkey `user`.
    fn open(
        &self,
        answer: &[u8],
        user: &str,
        peer: Option<&PublicKey>,
        asking: &Asking<'_>,
        signs: impl Fn(&Claims<Response>) -> Result<(), String>,
    ) -> Result<Named, Refusal> {
        let now_s = self.hub.env.clock().wall_ns().div_euclid(1_000_000_000);
        let on = format!("on account {:?}", asking.account.name);
        if answer.is_empty() {
            return Err(refused(format!("auth callout violation: \"no reason supplied\" {on}")));
        }
        // The response to an encrypted request may be encrypted or plain.
        let opened = match peer {
            Some(peer) if !answer.starts_with(JWT) => Some(self.curve.open(answer, peer)),
            _ => None,
        };
        let opened = opened
            .transpose()
            .map_err(|e| refused(format!("error decrypting auth callout response {on}: {e}")))?;
        let text = String::from_utf8_lossy(opened.as_deref().unwrap_or(answer));
        let response: Claims<Response> =
            claims::decode(&text).map_err(|e| refused(e.to_string()))?;
        if let Some(problem) = response.problem(now_s) {
            return Err(refused(format!(
                "authorization response had validation errors: {problem}"
            )));
        }
        let violation = |what: &str| refused(format!("auth callout violation: {what}"));
        if response.subject != user {
            return Err(violation("auth callout response is not for expected user"));
        }
        if response.audience != self.key.public().to_string() {
            return Err(violation("auth callout response is not for server"));
        }
        if !response.body.error.is_empty() {
            let error = &response.body.error;
            return Err(refused(format!("auth callout service returned an error: {error}")));
        }
        // In operator mode the service's xkey proves who answered, so it needs no key of its own account.
        if opened.is_none() || self.configured.is_some() {
            signs(&response).map_err(refused)?;
        }
        let claims: Claims<User> =
            claims::decode(&response.body.jwt).map_err(|e| refused(e.to_string()))?;
        if asking.needs_proxy && !asking.source.proxied {
            return Err(Refusal::ProxyRequired);
        }
        if let Some(issue) = claims.validate(now_s).all().next() {
            return Err(refused(format!("Error validating user JWT: {issue}")));
        }
        if claims.subject != user {
            let got = &claims.subject;
            return Err(refused(format!(
                "Expected authorized user of {user:?} but got {got:?} {on}"
            )));
        }
        let in_range = claims.body.limits.admit(asking.source, &self.hub.env).map_err(|e| {
            let how = match e {
                Restriction::Proxy => return Refusal::ProxyRequired,
                Restriction::Connection => "using invalid connection type",
                Restriction::Address(_) => "connecting from an address outside of its src",
                Restriction::Zone(_) | Restriction::Times => "outside of valid connect times",
            };
            refused(format!("authorized user {on} {how}"))
        })?;
        if claims.body.limits.limits_data() {
            self.data_warning.call_once(|| {
                self.hub.log.warn(format_args!("A user of an auth callout: {DATA_IGNORED}"));
            });
        }
        Ok(Named { claims, jwt: response.body.jwt.into(), in_range })
    }

    /// Logs why the callout in `account` refused a client, and returns the reason for events.
    pub fn report(&self, account: &Account, refusal: &Refusal) -> String {
        let Refusal::Unknown { .. } = refusal else {
            let reason = in_title_case(&refusal.detail());
            if account.may_log(&self.hub) {
                self.hub.log.warn(format_args!("{reason}"));
            }
            return reason;
        };
        // The request timed out.
        String::new()
    }
}

fn in_title_case(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}
