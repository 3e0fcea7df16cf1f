//! Users that a service admits instead of their own JWT (auth callout in operator mode).
//!
//! An account's claims name the users that run the service. All its other users only prove that they
//! may ask; the service answers with the claims of the user that they become.

use super::Operator;
use super::login::{Member, Verdict, refused};
use crate::auth::claims::authorization::Response;
use crate::auth::claims::{Claims, User};
use crate::base::secret::Secret;
use std::time::Duration;

impl Member {
    /// Whether a service decides about the user.
    pub fn is_external(&self) -> bool {
        let users = &self.account.claims.body.authorization.auth_users;
        !users.is_empty() && !users.contains(&self.user)
    }
}

impl Operator {
    /// Whether the service of `asked`'s account signed this answer.
    ///
    /// # Errors
    /// If not.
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

    /// What the user `asked` becomes, if its account's service names this user. `in_range` is how long
    /// it may stay because of the time of day.
    ///
    /// # Errors
    /// If the service may not put users there, or the other account does not know the key that signed
    /// the user.
    pub async fn admit(
        &self,
        asked: &Member,
        user: &Claims<User>,
        jwt: Secret,
        in_range: Option<Duration>,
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
        let until_expiry = user.left(self.env().clock().wall_ns());
        let valid_for = [in_range, until_expiry].into_iter().flatten().min().or(asked.valid_for);
        let mut member = self.member(user, jwt, known, &limits, valid_for)?;
        member.admitted_as = Some(user.name.clone());
        Ok(Box::new(member))
    }
}
