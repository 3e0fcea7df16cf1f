//! Which servers may join the cluster.

use super::Route;
use crate::auth::hook;
use crate::conn::context::Check;
use crate::conn::peer::auth::Admission;

/// The credentials from the peer's CONNECT.
#[derive(Clone, Debug)]
pub(super) struct Login {
    pub user: String,
    pub pass: String,
}

impl Route {
    /// Authenticates the peer's credentials. A solicited route has none and passes.
    pub(super) async fn is_admitted(&self) -> bool {
        let Some(login) = self.ctl().login.clone() else { return true };
        let settings = self.ctx.settings.load_full();
        let cluster = &settings.options.cluster;
        let certs = self.endpoint.out.tls().map(|tls| tls.info().peer_certs);
        if let Some(hook) = settings.options.auth_hooks.routes.clone() {
            let login = hook::Login {
                id: self.rid(),
                address: self.peer,
                user: login.user,
                password: login.pass.as_str().into(),
                certificates: certs.unwrap_or_default(),
                ..hook::Login::default()
            };
            return self.passes(Check::Hook, move || hook.check(&login)).await;
        }
        let (username, password) = (&cluster.username, &cluster.password);
        let urls = settings.options.routes.iter().collect();
        let rules = Admission { tls: cluster.tls.as_ref(), username, password, urls };
        self.meets(rules, &login.user, login.pass).await
    }

    pub(super) fn requires_login(&self) -> bool {
        let options = &self.ctx.settings.load().options;
        let by_name = options.cluster.tls.as_ref().is_some_and(|t| t.map || t.check_known_urls);
        by_name || !options.cluster.username.is_empty() || options.auth_hooks.routes.is_some()
    }
}
