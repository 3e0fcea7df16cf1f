//! Validates auth callout responses outside of operator mode.

use super::{Asking, Callout, Named, refused};
use crate::auth::authenticator::{Identity, Refusal, UserLimits, Who};
use crate::auth::claims::Claims;
use crate::auth::claims::authorization::Response;
use crate::auth::permissions::Checker;
use crate::broker::Account;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::config::operator::AuthCallout;
use crate::model::Rate;
use std::sync::Arc;
use std::time::Duration;

/// A client that the service admits.
#[derive(Debug)]
pub struct Admitted {
    /// The user and its account.
    pub identity: Identity,
    /// Time until the authorization expires; `None` means never.
    pub valid_for: Option<Duration>,
}

impl Callout {
    /// The service that the configuration names, and its account.
    pub fn configured(&self) -> Option<(&AuthCallout, &Arc<Account>)> {
        self.configured.as_ref().map(|(options, account)| (options, account))
    }

    /// Turns the user claims of a response into the client's identity.
    ///
    /// # Errors
    /// If the claims have the wrong issuer or are invalid.
    pub fn admit(
        &self,
        options: &AuthCallout,
        asking: &Asking<'_>,
        named: Named,
    ) -> Result<Admitted, Refusal> {
        let Named { claims, in_range, .. } = named;
        let name = &asking.account.name;
        if !claims.body.issuer_account.is_empty() {
            return Err(refused(format!(
                "error non operator mode account {name:?}: attempted to use issuer_account"
            )));
        }
        if claims.issuer != options.issuer {
            let (expected, got) = (&options.issuer, &claims.issuer);
            return Err(refused(format!(
                "wrong issuer for auth callout response on account {name:?}, \
                 expected {expected:?} got {got:?}"
            )));
        }
        let limits = claims.body.limits.clone().without_zeros();
        let permissions = limits.grants().to_options();
        let permissions = match claims.audience == *name {
            true => Some(permissions.unwrap_or_default().without_callout()),
            false => permissions,
        };
        let permissions = permissions.map(|permissions| {
            self.checkers.share(&permissions, || Checker::compile(&permissions, &self.checker_ids))
        });
        let permissions = permissions.transpose().map_err(|e| refused(e.to_string()))?;
        let size = |limit: Option<i64>| limit.and_then(|n| usize::try_from(n).ok());
        let until_expiry = claims.left(self.hub.env.clock().wall_ns());
        let valid_for = [in_range, until_expiry].into_iter().flatten().min();
        let identity = Identity {
            who: match claims.name.is_empty() {
                true => Who::Anonymous,
                false => Who::User(claims.name),
            },
            account: Some(claims.audience),
            permissions,
            proof: None,
            proxy: None,
            limits: UserLimits { subs: size(limits.subs), payload: size(limits.payload) },
            publish_rate: Rate::of_tags(&claims.body.tags)?,
        };
        Ok(Admitted { identity, valid_for })
    }
}

impl AuthCallout {
    /// Checks that the configured issuer signed the response.
    pub(in crate::conn) fn signed(&self, answer: &Claims<Response>) -> Result<(), String> {
        match answer.issuer == self.issuer {
            true => Ok(()),
            false => Err("auth callout signing key is unknown".to_owned()),
        }
    }
}

/// Whether a client must go through the callout. `user` is the configured user that its credentials
/// were checked for, and `account` that user's account; `None` means the global account or none.
pub(in crate::conn) fn decides(
    options: &AuthCallout,
    user: Option<&str>,
    account: Option<&str>,
) -> bool {
    let AuthCallout { auth_users, allowed_accounts, .. } = options;
    let account = account.filter(|name| *name != GLOBAL_ACCOUNT);
    let delegated = allowed_accounts.is_empty()
        || account.is_none_or(|account| allowed_accounts.iter().any(|name| name == account));
    delegated && !auth_users.iter().any(|known| Some(known.as_str()) == user)
}
