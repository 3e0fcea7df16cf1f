//! Client authentication through a hook of the embedding program.

use super::session::Session;
use crate::auth::authenticator::{Identity, Refusal};
use crate::auth::hook::{Admission, AuthHook, Login};
use crate::broker::CloseReason;
use crate::conn::context::Check;
use crate::conn::input::until_closed;
use crate::wire::connect::Connect;

impl Session {
    /// [`Session::identify`] by the program's hook.
    pub(super) async fn ask_hook(
        &self,
        hook: AuthHook<Option<Admission>>,
        options: &Connect,
    ) -> Result<Box<Identity>, CloseReason> {
        let (client, ctx) = (&self.who.client, self.who.ctx());
        let address = client.ctl().peer;
        let login = Login {
            id: client.cid(),
            address,
            user: options.user.clone(),
            password: options.pass.clone(),
            token: options.auth_token.clone(),
            jwt: options.jwt.clone(),
            nkey: options.nkey.clone(),
            signature: options.sig.clone(),
            nonce: self.nonce.to_string(),
            certificates: client.peer_certs(),
        };
        let owner = ["clients", options.user.as_str()];
        let deciding = Box::pin(async {
            Ok(ctx.check(Check::Hook, &owner, move || hook.check(&login)).await)
        });
        let admission = until_closed(&client.endpoint, deciding).await?;
        let admission = admission.map_err(|busy| self.violation(&busy.into(), options))?.flatten();
        let exists = |name: &String| ctx.accounts.get(name).is_some();
        let identity = match admission {
            None => Err(Refusal::Credentials { detail: "Refused by the authentication hook" }),
            Some(admission) if admission.account.as_ref().is_none_or(exists) => {
                client.set_expiry_timer(admission.valid_for);
                admission.identity(&ctx.settings.load().checker_ids)
            }
            Some(_) => Err(Refusal::Credentials { detail: "The hook names an unknown account" }),
        };
        identity.map(Box::new).map_err(|refusal| self.violation(&refusal, options))
    }
}
