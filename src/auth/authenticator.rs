//! Decides who a client is and whether it may connect.
//!
//! A [`Directory`] holds the configured users, and an [`Authenticator`] adds the policy of one
//! listener. This module does not block, read a clock or log. Checking a bcrypt password takes
//! long, so it returns [`Decision::Hash`], and the caller computes the hash outside the network
//! threads.
//!
//! Clients get the same error for every failure; [`Refusal::detail`] is for the debug log. Go:
//! `auth.go processClientOrLeafAuthentication`.

use super::cert_map;
use super::directory::{Directory, KnownUser};
use super::hook::{Admission, AuthHook};
use super::nkey::{NkeyError, PublicKey, decode_signature};
use super::password;
use super::permissions::Checker;
use super::users::ConnectionType;
use crate::base::fair_semaphore::Busy;
use crate::base::secret::Secret;
use crate::model::{Rate, RateError};
use crate::wire::x509::PeerCert;
use hashbrown::HashMap;
use std::sync::Arc;

/// What a listener demands in addition to the users of the [`Directory`].
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Connections must authenticate.
    pub required: bool,
    /// The single user's name; empty if there is none.
    pub username: String,
    /// Password of the single user.
    pub password: Secret,
    /// Token; empty if there is none.
    pub token: Secret,
    /// The user of clients without credentials; empty if there is none.
    pub no_auth_user: String,
    /// Determine the user from the client's certificate.
    pub tls_map: bool,
    /// Connections with the single user or token must come through a trusted proxy.
    pub proxy_required: bool,
    /// Connection types for which a listener determines users by certificate. A user without a
    /// password who may use one of them can only authenticate by certificate.
    pub mapped_types: Vec<ConnectionType>,
    /// Operator mode: clients present a JWT and sign the nonce with its key.
    pub by_jwt: bool,
    /// Custom authentication that replaces all other checks.
    pub hook: Option<AuthHook<Option<Admission>>>,
}

/// The credentials that a client presents. Fields missing from CONNECT are empty.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    /// `user`
    pub user: &'a str,
    /// `pass`
    pub pass: &'a str,
    /// `auth_token`
    pub auth_token: &'a str,
    /// `nkey`
    pub nkey: &'a str,
    /// `sig`
    pub sig: &'a str,
    /// `proxy_sig`
    pub proxy_sig: &'a str,
    /// The nonce sent in INFO.
    pub nonce: &'a [u8],
    /// The [`Identity::proof`] from an earlier success with the same credentials.
    pub proof: Option<&'a str>,
    /// The client's certificate, if it presented one.
    pub peer: Option<&'a PeerCert>,
    /// The type of the connection.
    pub connection: ConnectionType,
}

impl std::fmt::Debug for Attempt<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Attempt(user {:?}, nkey {:?})", self.user, self.nkey)
    }
}

impl Attempt<'_> {
    /// A client without credentials.
    pub fn anonymous(connection: ConnectionType) -> Self {
        Self {
            user: "",
            pass: "",
            auth_token: "",
            nkey: "",
            sig: "",
            proxy_sig: "",
            nonce: b"",
            proof: None,
            peer: None,
            connection,
        }
    }

    fn names_nobody(&self) -> bool {
        self.user.is_empty() && self.pass.is_empty() && self.auth_token.is_empty()
    }
}

/// How a client is identified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// Unidentified, because authentication is not required.
    Anonymous,
    /// By the token.
    Token,
    /// By a user name.
    User(String),
    /// By a public nkey.
    Nkey(String),
    /// By a JWT for this public nkey.
    Jwt(String),
}

impl Who {
    /// A text that is the same for all connections of the user, on any server. Users without a name may
    /// differ in their permissions, so they have none, and each connection stands alone.
    pub(crate) fn lasting_name(&self) -> Option<String> {
        match self {
            Self::User(name) => Some(format!("user {name}")),
            Self::Nkey(key) | Self::Jwt(key) => Some(format!("key {key}")),
            Self::Anonymous | Self::Token => None,
        }
    }
}

/// The identity of a client, with its permissions.
#[derive(Clone, Debug)]
pub struct Identity {
    /// How the client is identified.
    pub who: Who,
    /// Its account; `None` means the global one.
    pub account: Option<String>,
    /// Its permissions; `None` allows everything.
    pub permissions: Option<Arc<Checker>>,
    /// The configured password, token or hash that the client's credentials match. As long as it
    /// does not change, the same credentials can be accepted again without computing a hash.
    pub proof: Option<Secret>,
    /// Public key of the trusted proxy that it connected through.
    pub proxy: Option<String>,
    /// The user's own limits.
    pub limits: UserLimits,
    /// What all connections of the user may publish together.
    pub publish_rate: Option<Rate>,
}

/// Limits of a single user; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimits {
    /// Most subscriptions.
    pub subs: Option<usize>,
    /// Largest payload.
    pub payload: Option<usize>,
}

impl Identity {
    fn of(user: &KnownUser, who: Who) -> Self {
        Self {
            who,
            account: user.account.clone(),
            permissions: user.permissions.clone(),
            proof: None,
            proxy: None,
            limits: UserLimits::default(),
            publish_rate: user.publish_rate,
        }
    }
}

/// Why a client is refused. `Display` gives a text that is safe to show to everybody.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The credentials are wrong.
    #[error("authentication error")]
    Credentials {
        /// The exact reason, only for the debug log.
        detail: &'static str,
    },
    /// The client has no credentials, or unsuitable ones.
    #[error("authentication error")]
    Unknown {
        /// The exact reason; never logged.
        detail: &'static str,
    },
    /// The client's JWT does not allow it to connect.
    #[error("authentication error")]
    Claims {
        /// The exact reason, only for the debug log.
        detail: String,
    },
    /// The client's JWT does not allow its source address or the current time of day.
    #[error("authentication error")]
    Place {
        /// The exact reason, for the log.
        detail: String,
    },
    /// The token of an identity provider admits nobody.
    #[error("authentication error")]
    Token {
        /// The exact reason, for the log.
        detail: String,
    },
    /// The keys that could judge such a token are not at hand.
    #[error("the token cannot be checked now, try again later")]
    Unjudged {
        /// The exact reason, for the log.
        detail: String,
    },
    /// A tag of the client's JWT states a wrong rate limit.
    #[error("authentication error")]
    Rate(#[from] RateError),
    /// The client has proven who it is, but exceeds the limit that this text names.
    #[error("{0}")]
    Limit(String),
    /// Nothing was checked, since the login got no turn.
    #[error("server is busy: too many logins are waiting, try again later")]
    Busy,
    /// The client claims to come through a proxy that is not trusted.
    #[error("proxy is not trusted")]
    ProxyNotTrusted,
    /// The client must come through a trusted proxy.
    #[error("proxy connection required")]
    ProxyRequired,
}

impl From<Busy> for Refusal {
    fn from(_: Busy) -> Self {
        Self::Busy
    }
}

impl Refusal {
    /// The exact reason.
    pub fn detail(&self) -> String {
        match self {
            Self::Credentials { detail } | Self::Unknown { detail } => (*detail).to_owned(),
            Self::Claims { detail }
            | Self::Place { detail }
            | Self::Token { detail }
            | Self::Unjudged { detail } => detail.clone(),
            Self::Rate(e) => format!("User JWT not valid: tag {e}"),
            other => other.to_string(),
        }
    }
}

fn refused(detail: &'static str) -> Refusal {
    Refusal::Credentials { detail }
}

fn unknown(detail: &'static str) -> Refusal {
    Refusal::Unknown { detail }
}

const UNKNOWN: &str = "Unknown user, token or nkey";
const WRONG: &str = "Wrong password or token";

/// The result of an attempt.
#[derive(Debug)]
pub enum Decision {
    /// The client may connect.
    Accepted(Box<Identity>),
    /// The client may not connect.
    Refused(Refusal),
    /// The result depends on a password hash.
    Hash(PendingHash),
}

/// The user that a certificate maps to.
#[derive(Debug)]
pub struct Mapping {
    /// The user's name; `None` if no user matches.
    pub user: Option<String>,
    /// Lines for the debug log about the search.
    pub log: Vec<String>,
}

/// The result of an attempt, with lines for the log.
#[derive(Debug)]
pub struct Verdict {
    /// The result.
    pub decision: Decision,
    /// The user that the certificate maps to, if that was needed.
    pub mapping: Option<Mapping>,
}

/// A password check that takes long. Run [`PendingHash::verify`] outside the network threads.
#[derive(Clone)]
pub struct PendingHash {
    stored: Secret,
    given: Secret,
    identity: Box<Identity>,
}

impl std::fmt::Debug for PendingHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PendingHash({:?})", self.identity.who)
    }
}

impl PendingHash {
    /// The account and the user whose password it is.
    pub(crate) fn owner(&self) -> (String, String) {
        let user = if let Who::User(name) = &self.identity.who { name.as_str() } else { "" };
        (self.identity.account.clone().unwrap_or_default(), user.to_owned())
    }

    /// Computes the hash and returns the result.
    pub fn verify(mut self) -> Result<Box<Identity>, Refusal> {
        if !password::verify(&self.stored, &self.given) {
            return Err(unknown(WRONG));
        }
        self.identity.proof = Some(self.stored);
        Ok(self.identity)
    }
}

/// Checks the clients of one listener.
#[derive(Clone, Debug)]
pub struct Authenticator {
    directory: Arc<Directory>,
    policy: Policy,
}

/// The configured user that an attempt refers to.
enum Claim<'a> {
    Nkey(&'a KnownUser),
    User { user: &'a KnownUser, by_cert: bool },
    Nobody,
}

impl Authenticator {
    /// Checks the users of `directory` with `policy`.
    pub fn new(directory: Arc<Directory>, policy: Policy) -> Self {
        Self { directory, policy }
    }

    /// Whether INFO says `auth_required`.
    pub fn required(&self) -> bool {
        self.policy.required
    }

    /// The user of clients without credentials; empty if there is none.
    pub fn default_user(&self) -> &str {
        &self.policy.no_auth_user
    }

    /// See [`Directory::account_of`].
    pub fn account_of(&self, nkey: &str, user: &str) -> Option<Option<&str>> {
        self.directory.account_of(nkey, user)
    }

    /// Whether a user of that name or nkey is configured.
    pub fn knows(&self, name: &str) -> bool {
        let Directory { users, nkeys, .. } = &*self.directory;
        users.contains_key(name) || nkeys.contains_key(name) || name == self.policy.username
    }

    /// Whether the user of that name exists and may publish to `subject`.
    pub fn may_publish(&self, user: &str, subject: &[u8]) -> bool {
        match self.directory.users.get(user) {
            Some(known) => known.permissions.as_ref().is_none_or(|p| p.can_publish(subject)),
            None => self.policy.by_jwt || self.hook().is_some() || user == self.policy.username,
        }
    }

    /// The embedding program's authentication hook, if set.
    pub fn hook(&self) -> Option<&AuthHook<Option<Admission>>> {
        self.policy.hook.as_ref()
    }

    /// Whether INFO carries a nonce.
    pub fn needs_nonce(&self) -> bool {
        self.policy.by_jwt || self.hook().is_some() || self.directory.needs_nonce()
    }

    /// Whether this is the key of a trusted proxy.
    pub fn trusts_proxy(&self, key: &str) -> bool {
        self.directory.proxies.iter().any(|proxy| proxy.to_string() == key)
    }

    /// Checks an attempt.
    pub fn check(&self, attempt: &Attempt<'_>) -> Verdict {
        let mut mapping = None;
        let decision = self.decide(attempt, &mut mapping).unwrap_or_else(Decision::Refused);
        Verdict { decision, mapping }
    }

    fn decide(
        &self,
        attempt: &Attempt<'_>,
        mapping: &mut Option<Mapping>,
    ) -> Result<Decision, Refusal> {
        let proxy = self.check_proxy(attempt)?;
        let mut decision = self.check_credentials(attempt, proxy.is_some(), mapping)?;
        match &mut decision {
            Decision::Accepted(identity) => identity.proxy = proxy,
            Decision::Hash(pending) => pending.identity.proxy = proxy,
            Decision::Refused(_) => {}
        }
        Ok(decision)
    }

    /// The trusted proxy that signed the nonce, if there is one.
    ///
    /// # Errors
    /// If the client claims to come through a proxy that is not trusted.
    pub fn check_proxy(&self, attempt: &Attempt<'_>) -> Result<Option<String>, Refusal> {
        if attempt.proxy_sig.is_empty() || self.directory.proxies.is_empty() {
            return Ok(None);
        }
        let signature = decode_signature(attempt.proxy_sig)
            .filter(|_| !attempt.nonce.is_empty())
            .ok_or(Refusal::ProxyNotTrusted)?;
        let signer =
            self.directory.proxies.iter().find(|p| p.verify(attempt.nonce, &signature).is_ok());
        signer.map(|p| Some(p.to_string())).ok_or(Refusal::ProxyNotTrusted)
    }

    fn check_credentials(
        &self,
        attempt: &Attempt<'_>,
        proxied: bool,
        mapping: &mut Option<Mapping>,
    ) -> Result<Decision, Refusal> {
        if !self.policy.required {
            let who = match attempt.user {
                "" => Who::Anonymous,
                user => Who::User(user.to_owned()),
            };
            return Ok(accept(simple_identity(who)));
        }
        let through = |required: bool| match required && !proxied {
            true => Err(Refusal::ProxyRequired),
            false => Ok(()),
        };
        match self.claim(attempt, mapping)? {
            Claim::Nkey(user) => {
                through(user.proxy_required)?;
                if user.name != self.policy.no_auth_user {
                    verify_nonce(&user.name, attempt)?;
                }
                Ok(accept(Identity::of(user, Who::Nkey(user.name.clone()))))
            }
            Claim::User { user, by_cert } => {
                through(user.proxy_required)?;
                self.check_user(user, by_cert, attempt)
            }
            Claim::Nobody => {
                through(self.policy.proxy_required)?;
                self.check_simple(attempt)
            }
        }
    }

    /// Finds the user that the attempt refers to. Fails if there is none, or if it may not connect
    /// in this way.
    fn claim(
        &self,
        attempt: &Attempt<'_>,
        mapping: &mut Option<Mapping>,
    ) -> Result<Claim<'_>, Refusal> {
        let Directory { users, nkeys, .. } = &*self.directory;
        let default = self.policy.no_auth_user.as_str();
        let nkey = match attempt.nkey {
            "" if attempt.names_nobody() && nkeys.contains_key(default) => default,
            named => named,
        };
        if !nkeys.is_empty() && !nkey.is_empty() {
            return lookup(nkeys, nkey, attempt.connection).map(Claim::Nkey);
        }
        if users.is_empty() {
            return Ok(Claim::Nobody);
        }
        if self.policy.tls_map {
            let (user, log) =
                cert_map::find_user(&self.directory, attempt.peer, attempt.connection);
            *mapping = Some(Mapping { user: user.map(|user| user.name.clone()), log });
            let user = user.ok_or(unknown(UNKNOWN))?;
            return Ok(Claim::User { user, by_cert: true });
        }
        let name = match attempt.user {
            "" if attempt.names_nobody() && users.contains_key(default) => default,
            "" => return Ok(Claim::Nobody),
            named => named,
        };
        let user = lookup(users, name, attempt.connection)?;
        Ok(Claim::User { user, by_cert: false })
    }

    fn check_user(
        &self,
        user: &KnownUser,
        by_cert: bool,
        attempt: &Attempt<'_>,
    ) -> Result<Decision, Refusal> {
        let mut identity = Identity::of(user, Who::User(user.name.clone()));
        let is_default = user.name == self.policy.no_auth_user;
        if is_default && attempt.names_nobody() && !by_cert {
            identity.proof = Some(user.password.clone());
            return Ok(accept(identity));
        }
        // An empty password must not match a user that can only authenticate by certificate.
        let certificate_only =
            user.password.is_empty() && self.policy.mapped_types.iter().any(|t| user.allows(*t));
        if !by_cert && certificate_only && !is_default {
            return Err(refused("User requires a client certificate"));
        }
        compare(&user.password, attempt.pass, attempt.proof, identity)
    }

    /// Checks the single user or the token.
    fn check_simple(&self, attempt: &Attempt<'_>) -> Result<Decision, Refusal> {
        let policy = &self.policy;
        if !policy.token.is_empty() {
            let identity = simple_identity(Who::Token);
            return compare(&policy.token, attempt.auth_token, attempt.proof, identity);
        }
        if policy.username.is_empty() || policy.username != attempt.user {
            return Err(unknown(UNKNOWN));
        }
        let who = Who::User(policy.username.clone());
        compare(&policy.password, attempt.pass, attempt.proof, simple_identity(who))
    }
}

/// The user of that name, if it may use this type of connection.
fn lookup<'a>(
    table: &'a HashMap<String, KnownUser>,
    name: &str,
    connection: ConnectionType,
) -> Result<&'a KnownUser, Refusal> {
    table.get(name).filter(|user| user.allows(connection)).ok_or(unknown(UNKNOWN))
}

fn simple_identity(who: Who) -> Identity {
    let (account, permissions, proof, proxy) = (None, None, None, None);
    Identity {
        who,
        account,
        permissions,
        proof,
        proxy,
        limits: UserLimits::default(),
        publish_rate: None,
    }
}

fn accept(identity: Identity) -> Decision {
    Decision::Accepted(Box::new(identity))
}

fn compare(
    stored: &Secret,
    given: &str,
    proof: Option<&str>,
    mut identity: Identity,
) -> Result<Decision, Refusal> {
    let proven = proof == Some(&**stored);
    if !proven && password::needs_hashing(stored) {
        return Ok(Decision::Hash(PendingHash {
            stored: stored.clone(),
            given: given.into(),
            identity: Box::new(identity),
        }));
    }
    if !proven && !password::verify(stored, given) {
        return Err(unknown(WRONG));
    }
    identity.proof = Some(stored.clone());
    Ok(accept(identity))
}

fn verify_nonce(nkey: &str, attempt: &Attempt<'_>) -> Result<(), Refusal> {
    if attempt.sig.is_empty() {
        return Err(refused("Signature missing"));
    }
    let signature = decode_signature(attempt.sig).ok_or(refused("Signature not valid base64"))?;
    let key = PublicKey::parse(nkey).map_err(|_| refused("User nkey not valid"))?;
    // The client got no nonce, and a signature over an empty one could be replayed.
    if attempt.nonce.is_empty() {
        return Err(refused("Signature not verified"));
    }
    match key.verify(attempt.nonce, &signature) {
        Ok(()) => Ok(()),
        Err(NkeyError::Key) => Err(refused("User nkey not valid")),
        Err(_) => Err(refused("Signature not verified")),
    }
}

#[cfg(test)]
#[path = "authenticator_tests.rs"]
mod tests;
