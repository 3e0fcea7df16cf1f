//! Authenticates a user JWT and derives the user's permissions and limits.
//!
//! The debug log names the first check that fails. Go: `auth.go processClientOrLeafAuthentication`.

use super::lookups::Asker;
use super::resolver::FetchError;
use super::{AccountError, Known, Operator};
use crate::auth::authenticator::Refusal;
use crate::auth::claims::sources::{Restriction, Source};
use crate::auth::claims::user::{DATA_IGNORED, Limits};
use crate::auth::claims::{self, Claims, User, account, template};
use crate::auth::nkey::{Kind, PublicKey, decode_signature};
use crate::auth::permissions::Checker;
use crate::auth::users::Permissions;
use crate::base::limits::{
    ACCOUNT_PERMISSION_TOKENS_MAX, CLAIMED_PERMISSION_TOKENS_MAX, LARGE_PERMISSION_TOKENS,
};
use crate::base::long_step;
use crate::base::secret::Secret;
use crate::model::Rate;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Permissions with this many tokens are compiled off the network threads.
const LONG_PERMISSIONS: usize = 4096;

/// The credentials and connection details of a JWT login.
#[derive(Clone, Copy, Debug)]
pub struct Login<'a> {
    /// The user JWT from CONNECT.
    pub jwt: &'a Secret,
    /// The signature of the nonce, from CONNECT.
    pub sig: &'a Secret,
    /// The nonce sent in INFO.
    pub nonce: &'a [u8],
    /// The JWT of clients without one (`default_sentinel`).
    pub default: &'a Secret,
    /// How the connection reached the server.
    pub source: Source,
}

/// What monitoring and events show of a user's claims.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs)]
pub struct Profile {
    /// Empty for a bearer token, which anybody who sees it could use.
    pub jwt: String,
    pub issuer: String,
    pub name: String,
    pub tags: Vec<String>,
}

/// An authenticated user, with the limits and permissions from its own and its account's claims.
#[derive(Clone, Debug)]
pub struct Member {
    /// The user's public key.
    pub user: String,
    /// The JWT that the user connected with.
    pub jwt: Secret,
    /// The public part of its claims.
    pub profile: Arc<Profile>,
    pub account: Arc<Known>,
    /// Its permissions; `None` allows everything.
    pub permissions: Option<Arc<Checker>>,
    /// Limit on subscriptions.
    pub max_subs: Option<usize>,
    /// Largest payload.
    pub max_payload: Option<usize>,
    /// Time until the login expires; `None` means never.
    pub valid_for: Option<Duration>,
    /// The user name from an auth callout; `None` if the client's own JWT admitted it.
    pub admitted_as: Option<String>,
}

impl Member {
    /// What all connections of the user may publish together. Its tags were checked at the login.
    pub fn publish_rate(&self) -> Option<Rate> {
        Rate::of_tags(&self.profile.tags).ok().flatten()
    }
}

/// What says whether a user would still be admitted, without the secret of its JWT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    /// The user's public key.
    user: String,
    /// The key that has signed its JWT.
    signer: String,
    /// When it did, in Unix seconds.
    at: i64,
    /// What the template of a scoped signing key can use.
    name: String,
    tags: Vec<String>,
    /// Whether the JWT has permissions, so that the account's default ones do not apply.
    has_permissions: bool,
}

impl Issued {
    /// That of a user who has logged in.
    pub fn of(member: &Member) -> Option<Self> {
        let Claims { subject: user, issuer: signer, issued_at: at, name, body, .. } =
            claims::decode::<User>(&member.jwt).ok()?;
        let has_permissions = body.limits.grants().to_options().is_some();
        Some(Self { user, signer, at, name, tags: body.tags, has_permissions })
    }
}

/// What new claims of an account mean for a connected user.
#[derive(Debug)]
pub enum Standing {
    /// The user stays, with these permissions and limits.
    Member(Box<Member>),
    /// The account has expired or was removed.
    AccountExpired,
    /// The user's JWT is revoked.
    Revoked,
    /// The user may not connect any more.
    Refused(Refusal),
    /// The key that signed the user was removed, or its scope changed.
    SignerChanged,
}

/// The result of a login.
pub type Verdict = Result<Box<Member>, Refusal>;

pub(super) fn refused(detail: impl Into<String>) -> Refusal {
    Refusal::Claims { detail: detail.into() }
}

impl Operator {
    /// Authenticates a client.
    ///
    /// # Errors
    /// If the client is refused; the reason is for the log only.
    pub async fn login(&self, login: &Login<'_>) -> Verdict {
        let (jwt, user) = decode(login)?;
        if user.body.limits.proxy_required && !login.source.proxied {
            return Err(Refusal::ProxyRequired);
        }
        let issues = user.validate(self.now_s());
        if issues.void_now() {
            let issues: Vec<&str> = issues.all().collect();
            return Err(refused(format!("User JWT no longer valid: {}", issues.join(", "))));
        }
        let name = user.account();
        self.check_pinned(name)?;
        let address = login.source.ip.map(|ip| ip.to_string()).unwrap_or_default();
        let known =
            self.account_for(name, Asker::Stranger(&address)).await.map_err(|e| match e {
                AccountError::Fetch(FetchError::Busy) => Refusal::Busy,
                AccountError::Expired => refused("Account JWT has expired"),
                e => refused(format!("Account JWT lookup error: {e}")),
            })?;
        let limits = self.limits(&user, &known, false)?;
        if !limits.bearer_token {
            check_signature(&user.subject, login)?;
        }
        self.enter(&user, jwt, known, &limits, login.source)
    }

    fn check_pinned(&self, name: &str) -> Result<(), Refusal> {
        let pinned = self.pinned.load();
        if !pinned.is_empty() && !pinned.contains(name) {
            self.pinned_fails.fetch_add(1, Ordering::Relaxed);
            return Err(refused(format!("Account {name} not listed as operator pinned account")));
        }
        Ok(())
    }

    /// Lets in a user who has proven itself or whom a callout has named, unless its `limits` or its
    /// account's claims forbid that.
    pub(super) fn enter(
        &self,
        user: &Claims<User>,
        jwt: Secret,
        known: Arc<Known>,
        limits: &Limits,
        source: Source,
    ) -> Verdict {
        if limits.bearer_token && known.claims.body.limits.disallow_bearer {
            return Err(refused("Account does not allow bearer tokens"));
        }
        if account::is_revoked(&known.claims.body.revocations, &user.subject, user.issued_at) {
            return Err(refused("User authentication revoked"));
        }
        let in_range = limits.admit(source, self.env()).map_err(|e| match e {
            Restriction::Proxy => Refusal::ProxyRequired,
            Restriction::Connection | Restriction::Zone(_) => refused(e.to_string()),
            Restriction::Address(_) | Restriction::Times => {
                Refusal::Place { detail: e.to_string() }
            }
        })?;
        if user.body.limits.limits_data() {
            known.data_warning.call_once(|| {
                let name = &known.claims.subject;
                self.log().warn(format_args!("A user of account [{name}]: {DATA_IGNORED}"));
            });
        }
        let until_expiry = user.left(self.env().clock().wall_ns());
        let valid_for = [in_range, until_expiry].into_iter().flatten().min();
        self.member(user, jwt, known, limits, valid_for).map(Box::new)
    }

    /// The user's limits and permissions, from its claims or its scoped signing key's template.
    pub(super) fn limits(
        &self,
        user: &Claims<User>,
        known: &Known,
        by_callout: bool,
    ) -> Result<Limits, Refusal> {
        let strict = self.trust.is_strict(&known.claims.issuer);
        let Some(signer) = known.claims.signing_key(&user.issuer, strict) else {
            return Err(refused("User JWT issuer is not known"));
        };
        let Some(scope) = &signer.template else {
            let own = user.body.limits.clone();
            return Ok(if by_callout { own.without_zeros() } else { own });
        };
        if !user.body.limits.is_empty() {
            return Err(refused(
                "User JWT is not valid: scoped users require no permissions or limits set",
            ));
        }
        template::apply(scope, user, &known.claims)
            .map_err(|e| refused(format!("User JWT generated invalid permissions: {e}")))
    }

    fn member(
        &self,
        user: &Claims<User>,
        jwt: Secret,
        account: Arc<Known>,
        limits: &Limits,
        valid_for: Option<Duration>,
    ) -> Result<Member, Refusal> {
        Rate::of_tags(&user.body.tags)?;
        let of_account = &account.claims.body.limits;
        let most = |of_user: Option<i64>, of_account: i64| {
            let limits = [of_user.unwrap_or(0), of_account].into_iter();
            limits.filter_map(|limit| usize::try_from(limit).ok()).min()
        };
        let (max_subs, max_payload) =
            (most(limits.subs, of_account.subs), most(limits.payload, of_account.payload));
        let permissions = match limits.grants().to_options() {
            None => account.default_permissions(self)?,
            own => self.compile(&account, own)?,
        };
        let profile = Profile {
            jwt: if limits.bearer_token { String::new() } else { str::to_owned(&jwt) },
            issuer: user.issuer.clone(),
            name: user.name.clone(),
            tags: user.body.tags.clone(),
        };
        Ok(Member {
            user: user.subject.clone(),
            profile: Arc::new(profile),
            jwt,
            account,
            permissions,
            max_subs,
            max_payload,
            valid_for,
            admitted_as: None,
        })
    }

    /// Compiles a user's permissions. In a callout account, also denies the callout subject, since
    /// only servers may send authorization requests.
    fn compile(
        &self,
        account: &Known,
        permissions: Option<Permissions>,
    ) -> Result<Option<Arc<Checker>>, Refusal> {
        let permissions = match account.has_service() {
            true => Some(permissions.unwrap_or_default().without_callout()),
            false => permissions,
        };
        let Some(permissions) = permissions else { return Ok(None) };
        let (tokens, max) = (permissions.token_count(), CLAIMED_PERMISSION_TOKENS_MAX);
        if tokens > max {
            return Err(Refusal::Limit(format!(
                "maximum size of permissions exceeded: {tokens} tokens, and a user may have {max}"
            )));
        }
        long_step::count(tokens);
        let compile = || {
            // A template makes them of a short JWT, and each user may have other ones.
            let mut charge =
                (tokens > LARGE_PERMISSION_TOKENS).then(|| account.permission_tokens.reserve());
            let max = ACCOUNT_PERMISSION_TOKENS_MAX;
            if charge.as_mut().is_some_and(|charge| charge.grow(tokens) > max) {
                return Err(Refusal::Limit(format!(
                    "maximum size of the permissions in account {} exceeded: different ones of \
                     more than {LARGE_PERMISSION_TOKENS} tokens may have {max} in all; use \
                     wildcards, or give users the same permissions",
                    account.claims.subject
                )));
            }
            let compile = || Checker::compile(&permissions, &self.checker_ids);
            match long_step::run_if(tokens >= LONG_PERMISSIONS, compile) {
                Ok(checker) => Ok(checker.holding(charge)),
                Err(e) => Err(refused(format!("Invalid permissions: {e}"))),
            }
        };
        account.checkers.share(&permissions, compile).map(Some)
    }

    /// Whether the claims of the user's account have changed since the user was checked. An update
    /// does not find a connection that is still on its way into the account.
    pub fn is_outdated(&self, member: &Member) -> bool {
        let known = self.known(&member.account.claims.subject);
        known.is_none_or(|known| !Arc::ptr_eq(&known, &member.account))
    }

    /// Whether today's claims of the account would let a user publish `size` bytes to `subject`, as far
    /// as its own JWT did.
    pub fn would_let_publish(
        &self,
        account: &str,
        issued: &Issued,
        subject: &[u8],
        size: usize,
    ) -> bool {
        let Some(known) = self.known(account).filter(|known| !self.has_expired(known)) else {
            return false;
        };
        let Issued { user, signer, at, name, tags, has_permissions } = issued.clone();
        let body = User { tags, ..User::default() };
        let user = Claims { subject: user, issuer: signer, name, body, ..Claims::default() };
        let strict = self.trust.is_strict(&known.claims.issuer);
        let Some(signer) = known.claims.signing_key(&user.issuer, strict) else { return false };
        let scoped = signer.template.map(|scope| template::apply(&scope, &user, &known.claims));
        let Ok(limits) = scoped.unwrap_or_else(|| Ok(Limits::default())) else { return false };
        let permissions = match limits.grants().to_options() {
            None if has_permissions => Ok(None),
            None => known.default_permissions(self),
            scoped => self.compile(&known, scoped),
        };
        let max_payload = limits.payload.and_then(|max| usize::try_from(max).ok());
        !account::is_revoked(&known.claims.body.revocations, &user.subject, at)
            && max_payload.is_none_or(|max| size <= max)
            && permissions.is_ok_and(|all| all.is_none_or(|all| all.lets_client_publish(subject)))
    }

    /// Revalidates a connected user against its account's latest claims.
    pub fn review(&self, member: &Member) -> Standing {
        let before = &member.account;
        let Some(known) = self.known(&before.claims.subject) else {
            return Standing::Refused(refused("Account JWT is gone"));
        };
        if self.has_expired(&known) {
            return Standing::AccountExpired;
        }
        // The pins apply to the account of a client's own JWT, not to the one that a callout chose.
        if member.admitted_as.is_none()
            && let Err(refusal) = self.check_pinned(&known.claims.subject)
        {
            return Standing::Refused(refusal);
        }
        if Arc::ptr_eq(&known, before) {
            return Standing::Member(Box::new(member.clone()));
        }
        let user = match claims::decode::<User>(&member.jwt) {
            Ok(user) => user,
            Err(e) => return Standing::Refused(refused(format!("User JWT not valid: {e}"))),
        };
        let strict = self.trust.is_strict(&known.claims.issuer);
        let signer = known.claims.signing_key(&user.issuer, strict);
        if signer != before.claims.signing_key(&user.issuer, strict) {
            return Standing::SignerChanged;
        }
        let Ok(limits) = self.limits(&user, &known, member.admitted_as.is_some()) else {
            return Standing::SignerChanged;
        };
        if limits.bearer_token && known.claims.body.limits.disallow_bearer {
            return Standing::Refused(refused("Bearer User JWT not allowed"));
        }
        if account::is_revoked(&known.claims.body.revocations, &user.subject, user.issued_at) {
            return Standing::Revoked;
        }
        match self.member(&user, member.jwt.clone(), known, &limits, member.valid_for) {
            Ok(new) if before.has_service() && !member.is_external() && new.is_external() => {
                Standing::Refused(refused("User is no longer an auth callout user"))
            }
            Ok(mut new) => {
                new.admitted_as.clone_from(&member.admitted_as);
                Standing::Member(Box::new(new))
            }
            Err(refusal) => Standing::Refused(refusal),
        }
    }
}

impl Known {
    /// Whether the account uses an auth callout.
    fn has_service(&self) -> bool {
        !self.claims.body.authorization.auth_users.is_empty()
    }

    /// The permissions of users without their own.
    fn default_permissions(&self, operator: &Operator) -> Result<Option<Arc<Checker>>, Refusal> {
        if let Some(compiled) = self.defaults.get() {
            return Ok(compiled.clone());
        }
        let compiled = operator.compile(self, self.claims.body.default_permissions.to_options())?;
        Ok(self.defaults.get_or_init(|| compiled).clone())
    }
}

/// The claims of the client's JWT, or of the default one if it has none.
fn decode(login: &Login<'_>) -> Result<(Secret, Claims<User>), Refusal> {
    let own = claims::decode::<User>(login.jwt);
    match own {
        Ok(claims) => return Ok((login.jwt.clone(), claims)),
        Err(e) if login.default.is_empty() && !login.jwt.is_empty() => {
            return Err(refused(format!("User JWT not valid: {e}")));
        }
        Err(_) if login.default.is_empty() => {
            return Err(refused("Authentication requires a user JWT"));
        }
        Err(_) => {}
    }
    match claims::decode::<User>(login.default) {
        Ok(claims) => Ok((login.default.clone(), claims)),
        Err(e) => Err(refused(format!("User JWT not valid: {e}"))),
    }
}

fn check_signature(user: &str, login: &Login<'_>) -> Result<(), Refusal> {
    if login.sig.is_empty() {
        return Err(refused("Signature missing"));
    }
    let signature =
        decode_signature(login.sig).ok_or_else(|| refused("Signature not valid base64"))?;
    let key = PublicKey::parse_kind(user, Kind::User)
        .map_err(|e| refused(format!("User nkey not valid: {e}")))?;
    key.verify(login.nonce, &signature).map_err(|_| refused("Signature not verified"))
}
