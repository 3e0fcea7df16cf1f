//! Auth callout in operator mode.
//!
//! An account's claims list the users that run the callout service. Any other user's JWT only
//! triggers the callout, whose response holds the claims that the client actually gets.

use super::login::{Member, Verdict, refused};
use super::lookups::Asker;
use super::resolver::FetchError;
use super::{AccountError, Operator};
use crate::auth::authenticator::Refusal;
use crate::auth::claims::authorization::Response;
use crate::auth::claims::sources::Source;
use crate::auth::claims::{Claims, User};
use crate::base::secret::Secret;

impl Member {
    /// Whether the user must go through the auth callout.
    pub fn is_external(&self) -> bool {
        let users = &self.account.claims.body.authorization.auth_users;
        !users.is_empty() && !users.contains(&self.user)
    }
}

impl Operator {
    /// Checks the issuer of a callout response.
    ///
    /// # Errors
    /// If neither the account of `asked` nor one of its signing keys signed it.
    pub fn is_signed(&self, asked: &Member, response: &Claims<Response>) -> Result<(), String> {
        let account = &asked.account.claims;
        let named = &response.body.issuer_account;
        if !named.is_empty() && *named != account.subject {
            return Err(format!(
                "auth callout response issuer account {named:?} is not the callout account"
            ));
        }
        let own = response.issuer == account.subject;
        match own || account.signing_key(&response.issuer, false).is_some() {
            true => Ok(()),
            false => Err("auth callout signing key is unknown".to_owned()),
        }
    }

    /// Admits the client that logged in as `asked` under the `user` claims from the callout.
    ///
    /// # Errors
    /// If the service may not place users in the target account, that account does not know the
    /// user's issuer, or the user may not connect in this way.
    pub async fn admit(
        &self,
        asked: &Member,
        user: &Claims<User>,
        jwt: Secret,
        source: Source,
    ) -> Verdict {
        let (name, target) = (&asked.account.claims.subject, user.account());
        let allowed = &asked.account.claims.body.authorization.allowed_accounts;
        if target != name && !allowed.iter().any(|one| one == "*" || one == target) {
            return Err(refused(format!(
                "account {target:?} not permitted as valid account option for auth callout for \
                 account {name:?}"
            )));
        }
        let known = self.account_for(target, Asker::Trusted(name)).await.map_err(|e| {
            if matches!(e, AccountError::Fetch(FetchError::Busy)) {
                return Refusal::Busy;
            }
            let on = format!("for auth callout response on account {name:?}");
            refused(format!("no valid account {target:?} {on}: {e}"))
        })?;
        // A scoped signing key has restrictions that the response does not show.
        let limits = self.limits(user, &known, true)?;
        let mut member = self.enter(user, jwt, known, &limits, source)?;
        member.valid_for = member.valid_for.or(asked.valid_for);
        member.admitted_as = Some(user.name.clone());
        Ok(member)
    }
}
