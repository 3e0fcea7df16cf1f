//! Clients that connect with a JWT.

use super::session::Session;
use crate::auth::authenticator::{Attempt, Identity, UserLimits, Who};
use crate::broker::CloseReason;
use crate::broker::endpoint::flag;
use crate::conn::input::until_closed;
use crate::operator::{Issued, Login, Member, Operator, Standing};
use crate::wire::connect::Connect;

impl Session {
    /// How the client's JWT was issued, if it has one.
    pub(crate) fn issued(&self) -> Option<Issued> {
        Issued::of(self.member.as_ref()?)
    }

    /// Authenticates the client by its JWT. On failure, the client has been sent the error or is
    /// closing.
    pub(super) async fn log_in(
        &mut self,
        operator: &Operator,
        options: &Connect,
    ) -> Result<Box<Identity>, CloseReason> {
        let settings = self.who.ctx().settings.load_full();
        let client = self.who.client.clone();
        let attempt = Attempt {
            proxy_sig: &options.proxy_sig,
            nonce: self.nonce.as_bytes(),
            ..Attempt::anonymous(client.connection)
        };
        let proxy = settings.authenticator.check_proxy(&attempt);
        let proxy = proxy.map_err(|refusal| self.violation(&refusal, options))?;
        let login = Login {
            jwt: &options.jwt,
            sig: &options.sig,
            nonce: self.nonce.as_bytes(),
            default: &settings.options.default_sentinel,
            source: client.source(proxy.is_some()),
        };
        let deciding = Box::pin(async { Ok(operator.login(&login).await) });
        let member = until_closed(&client.endpoint, deciding).await?;
        let member = match member {
            Ok(member) if member.is_external() => {
                self.call_out_for(operator, member, options, proxy.is_some()).await?
            }
            decided => decided,
        };
        let member = member.map_err(|refusal| self.violation(&refusal, options))?;
        client.set_expiry_timer(member.valid_for);
        // As upstream, do not expose a JWT that a callout service issued.
        let own = member.admitted_as.is_none();
        client.ctl().profile = own.then(|| member.profile.clone());
        let identity = identity(&member, proxy);
        self.member = Some(member);
        Ok(Box::new(identity))
    }

    /// Revalidates the user against its account's new claims, and its inboxes against new consumers.
    pub(crate) fn review(&mut self) {
        self.who.endpoint.set_flag(flag::REVIEW, false);
        self.review_inboxes();
        let client = self.who.client.clone();
        let (Some(operator), Some(member)) = (&self.who.ctx().operator, &self.member) else {
            return;
        };
        let (text, reason) = match operator.review(member) {
            Standing::Member(member) => return self.stay(member),
            Standing::AccountExpired => {
                ("Account Authentication Expired", CloseReason::AuthenticationExpired)
            }
            Standing::Revoked => ("User Authentication Revoked", CloseReason::Revocation),
            Standing::Refused(refusal) => {
                let options = self.options.clone().unwrap_or_default();
                let reason = self.violation(&refusal, &options);
                return client.close(reason);
            }
            // As upstream, send no error, so that the client reconnects with its new permissions.
            Standing::SignerChanged => return client.close(CloseReason::AuthenticationViolation),
        };
        client.send_err_and_log(text, false);
        client.close(reason);
    }

    /// Keeps the client connected and applies its updated permissions and limits.
    fn stay(&mut self, member: Box<Member>) {
        let id = |member: &Member| member.permissions.as_ref().map(|checker| checker.id());
        let same = self.member.as_deref().is_some_and(|before| id(before) == id(&member));
        let proxy = self.who.client.ctl().rare.proxy_key.clone();
        let identity = identity(&member, proxy);
        self.member = Some(member);
        self.user_limits = identity.limits;
        if same {
            self.who.client.apply_rates(identity.publish_rate);
            self.apply_limits();
        } else if let Err(reason) = self.enter(identity) {
            self.who.client.close(reason);
        }
    }
}

fn identity(member: &Member, proxy: Option<String>) -> Identity {
    Identity {
        who: match member.admitted_as.as_deref() {
            None => Who::Jwt(member.user.clone()),
            Some("") => Who::Anonymous,
            Some(name) => Who::User(name.to_owned()),
        },
        account: Some(member.account.claims.subject.clone()),
        permissions: member.permissions.clone(),
        proof: None,
        proxy,
        limits: UserLimits { subs: member.max_subs, payload: member.max_payload },
        publish_rate: member.publish_rate(),
    }
}
