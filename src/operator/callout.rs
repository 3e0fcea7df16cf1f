//! Auth callout in operator mode.
//!
//! An account's claims list the users that run the callout service. Any other user's JWT only
//! triggers the callout, whose response holds the claims that the client actually gets.

use super::Operator;
use super::login::{Member, Verdict, check_connection, refused};
use crate::auth::claims::authorization::Response;
use crate::auth::claims::{Claims, User};
use crate::auth::users::ConnectionType;
use crate::base::secret::Secret;
use std::time::Duration;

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
    /// `in_range` is the time left in the user's allowed time range.
    ///
    /// # Errors
    /// If the service may not place users in the target account, or that account does not know the
    /// user's issuer.
    pub async fn admit(
        &self,
        asked: &Member,
        user: &Claims<User>,
        jwt: Secret,
        in_range: Option<Duration>,
        connection: ConnectionType,
    ) -> Verdict {
        let (name, target) = (&asked.account.claims.subject, user.account());
        let allowed = &asked.account.claims.body.authorization.allowed_accounts;
        if target != name && !allowed.iter().any(|one| one == "*" || one == target) {
            return Err(refused(format!(
                "account {target:?} not permitted as valid account option for auth callout for \
                 account {name:?}"
            )));
        }
        let known = self.account(target).await.map_err(|e| {
            let on = format!("for auth callout response on account {name:?}");
            refused(format!("no valid account {target:?} {on}: {e}"))
        })?;
        let limits = self.limits(user, &known)?.without_zeros();
        // A scoped signing key has connection types that the response does not show.
        check_connection(&limits, connection)?;
        let until_expiry = user.left(self.env().clock().wall_ns());
        let valid_for = [in_range, until_expiry].into_iter().flatten().min().or(asked.valid_for);
        let mut member = self.member(user, jwt, known, &limits, valid_for)?;
        member.admitted_as = Some(user.name.clone());
        Ok(Box::new(member))
    }
}
