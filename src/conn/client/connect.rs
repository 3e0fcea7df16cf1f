//! Handles CONNECT: the client's options, its authentication and its account.

use super::session::Session;
use super::{REDACTED, label_suffix, user_label};
use crate::auth::authenticator::{Attempt, Decision, Identity, Mapping, Refusal, Verdict, Who};
use crate::base::secret::Secret;
use crate::base::tasks;
use crate::base::text::quote;
use crate::broker::CloseReason;
use crate::broker::account::GLOBAL_ACCOUNT;
use crate::broker::endpoint::flag;
use crate::conn::context::Check;
use crate::conn::input::until_closed;
use crate::logging::redact::redact_connect;
use crate::wire::connect::Connect;
use crate::wire::mark::Mark;
use crate::wire::parser::Limits;
use crate::wire::x509::PeerCert;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Session {
    /// Handles a CONNECT. A refused client is disconnected.
    pub(super) async fn connect(&mut self, json: &[u8]) {
        if let Err(reason) = self.try_connect(json).await {
            self.who.endpoint.close(reason);
        }
    }

    /// Handles a client that sends another operation before CONNECT: lets it in as `no_auth_user`,
    /// if one is configured.
    pub(super) async fn connect_without_connect(&mut self) {
        let options = Arc::new(Connect::default());
        let settings = self.who.ctx().settings.load_full();
        let authenticator = settings.authenticator_for(self.who.client.listener);
        let outcome = if authenticator.default_user().is_empty() {
            let refusal = Refusal::Unknown { detail: "CONNECT must come first" };
            Err(self.violation(&refusal, &options))
        } else {
            self.who.client.stop_auth_timer();
            self.identify_for_login(&options, None).await
        };
        let entered = outcome.and_then(|proven| {
            self.state.awaits_connect = false;
            // Treat this as its first CONNECT, so that a CONNECT from now on is its second.
            self.options = Some(self.for_reloads(options, &proven.who));
            self.enter(*proven)
        });
        match entered {
            Ok(()) => self.tell_connected(),
            Err(reason) => {
                self.who.endpoint.close(reason);
            }
        }
    }

    async fn try_connect(&mut self, json: &[u8]) -> Result<(), CloseReason> {
        let client = self.who.client.clone();
        if self.who.traced() {
            client.trace_in("CONNECT", &redact_connect(json));
        }
        client.stop_auth_timer();
        let now = self.who.hub.env.clock().now();
        client.ctl().rtt = now.since(client.start).max(Duration::from_nanos(1));
        client.last.store(now.0, Ordering::Relaxed);
        client.start_first_ping_timer();

        let first = self.options.is_none();
        if !first {
            // Many of them may have arrived at once, and each may check signatures.
            tasks::yield_now().await;
            // Each causes several events, which must not pile up.
            let backlog = || client.ctx.observer()?.backlog().map(Box::pin);
            while let Some(sent) = backlog() {
                sent.await;
            }
        }
        let before = self.options.take();
        let mut options = before.as_deref().cloned().unwrap_or_default();
        let merged = options.merge(json);
        if let Some(cookies) = &client.ctl().rare.cookies {
            cookies.complete(&mut options);
        }
        let options = Arc::new(options);
        if let Err(problem) = merged {
            client.log_error(&problem);
            self.remember(&options);
            return Err(CloseReason::ProtocolViolation);
        }
        if !first && client.is_vouched_for() {
            let detail = match client.token() {
                Some(_) => "Second CONNECT after a token",
                None => "Second CONNECT after an auth callout",
            };
            return Err(self.violation(&Refusal::Credentials { detail }, &options));
        }
        let supports_headers = client.ctx.info.load().headers;
        self.state.limits.headers = supports_headers && options.headers;
        self.state.verbose = options.verbose;
        self.state.pedantic = options.pedantic;
        self.state.no_responders = options.no_responders;
        self.state.awaits_connect = false;
        let endpoint = &self.who.endpoint;
        endpoint.set_flag(flag::NO_ECHO, !options.echo);
        endpoint.set_flag(flag::NO_RESPONDERS, options.no_responders && options.headers);
        endpoint.set_flag(flag::HEADERS, self.state.limits.headers);
        self.remember(&options);
        if !first {
            self.drop_subs();
            // Until it has logged in again, no account's limits bound its output.
            let out = &client.endpoint.out;
            let written = async {
                out.below(crate::base::limits::SMALL_OUTPUT).await;
                Ok(())
            };
            until_closed(&client.endpoint, Box::pin(written)).await?;
            self.leave_account();
        }
        let same = before.is_some_and(|before| before.credentials() == options.credentials());
        let proof = self.proof.take().filter(|_| same);
        let proven = self.identify_for_login(&options, proof).await?;
        if options.new_account || !options.account.is_empty() {
            let refusal = Refusal::Unknown { detail: "account designation in CONNECT" };
            return Err(self.violation(&refusal, &options));
        }
        self.admit(options.clone(), *proven, first)?;
        self.check_protocol(&options)
    }

    /// Authenticates a client of another protocol as if it had sent this CONNECT.
    ///
    /// # Errors
    /// If the client is refused. It has been sent the error.
    pub(crate) async fn identify_by(&mut self, options: Arc<Connect>) -> Result<(), CloseReason> {
        self.who.client.stop_auth_timer();
        self.remember(&options);
        self.state.awaits_connect = false;
        let proven = self.identify_for_login(&options, None).await?;
        self.admit(options, *proven, false)
    }

    /// Lets in the client whose CONNECT has proven its identity.
    fn admit(
        &mut self,
        options: Arc<Connect>,
        proven: Identity,
        first: bool,
    ) -> Result<(), CloseReason> {
        let labelled = named(options.clone(), &proven.who);
        let kept = self.for_reloads(options, &proven.who);
        self.enter(proven)?;
        self.register(&labelled, first);
        self.tell_connected();
        self.options = Some(kept);
        Ok(())
    }

    /// The name of the user, if it has one.
    pub(crate) fn user(&self) -> String {
        match &self.who.client.ctl().who {
            Who::User(name) => name.clone(),
            _ => self.options.as_ref().map(|options| options.user.clone()).unwrap_or_default(),
        }
    }

    /// The CONNECT that a reload checks again. A callout service or a hook must see it as the client
    /// sent it, since they may know the user by another name.
    fn for_reloads(&self, options: Arc<Connect>, who: &Who) -> Arc<Connect> {
        if self.admits_strangers() { options } else { named(options, who) }
    }

    /// Whether a callout service or a hook may admit users that are not in the configuration.
    pub(crate) fn admits_strangers(&self) -> bool {
        let ctx = self.who.ctx();
        ctx.callout.get().is_some() || ctx.settings.load().authenticator.hook().is_some()
    }

    fn tell_connected(&self) {
        if let Some(observer) = self.who.ctx().observer() {
            observer.connected(&self.who.client);
        }
    }

    fn check_protocol(&self, options: &Connect) -> Result<(), CloseReason> {
        let client = &self.who.client;
        if !(0..=1).contains(&options.protocol) {
            client.send_err("invalid client protocol");
            client.log_error("invalid client protocol");
            return Err(CloseReason::BadClientProtocolVersion);
        }
        if options.no_responders && !self.state.limits.headers {
            client.send_err("no responders requires headers support");
            client.log_error("no responders requires headers support");
            return Err(CloseReason::NoRespondersRequiresHeaders);
        }
        if options.verbose {
            client.send_ok();
        }
        Ok(())
    }

    /// [`Session::identify`], repeated if a reload comes meanwhile. A login has effects of its own,
    /// such as the takeover of an MQTT session, so a later check would not do.
    async fn identify_for_login(
        &mut self,
        options: &Arc<Connect>,
        mut proof: Option<Secret>,
    ) -> Result<Box<Identity>, CloseReason> {
        loop {
            let reloaded = self.is_outdated().then(|| self.load_settings());
            let proven = self.identify(options, proof).await?;
            if !self.is_outdated() {
                reloaded.inspect(|settings| self.follow(settings));
                return Ok(proven);
            }
            proof = proven.proof;
        }
    }

    /// Authenticates the client. On failure, the client has been sent the error or is closing.
    /// `proof` is the stored password that the same credentials matched before.
    pub(super) async fn identify(
        &mut self,
        options: &Arc<Connect>,
        proof: Option<Secret>,
    ) -> Result<Box<Identity>, CloseReason> {
        if let Some(token) = self.who.client.token() {
            return self.confirm_token(&token, options);
        }
        let hook = self
            .who
            .ctx()
            .settings
            .load()
            .authenticator_for(self.who.client.listener)
            .hook()
            .cloned();
        if let Some(hook) = hook {
            return Box::pin(self.ask_hook(hook, options)).await;
        }
        match self.who.ctx().operator.clone() {
            Some(operator) => Box::pin(self.log_in(&operator, options)).await,
            None => self.authenticate(options, proof).await,
        }
    }

    /// [`Session::identify`] by the configured users.
    async fn authenticate(
        &self,
        options: &Arc<Connect>,
        proof: Option<Secret>,
    ) -> Result<Box<Identity>, CloseReason> {
        let ctx = self.who.ctx();
        let settings = ctx.settings.load_full();
        let chain = self.who.client.peer_certs();
        let peer = chain.first().and_then(|der| PeerCert::parse(der).ok());
        let attempt = Attempt {
            user: &options.user,
            pass: &options.pass,
            auth_token: &options.auth_token,
            nkey: &options.nkey,
            sig: &options.sig,
            proxy_sig: &options.proxy_sig,
            nonce: self.nonce.as_bytes(),
            proof: proof.as_deref(),
            peer: peer.as_ref(),
            connection: self.who.client.connection,
        };
        let verdict = settings.authenticator_for(self.who.client.listener).check(&attempt);
        if let Some(login) = self.login_by_token(options, &verdict) {
            return login.await;
        }
        let Verdict { decision, mapping } = verdict;
        let options = match mapping {
            Some(mapping) => &self.mapped(options, mapping, chain.len()),
            None => options,
        };
        let decided = match decision {
            Decision::Accepted(proven) => Ok(proven),
            Decision::Refused(refusal) => Err(refusal),
            Decision::Hash(pending) => {
                let computing = Box::pin(async {
                    let (account, user) = pending.owner();
                    Ok(ctx
                        .check(Check::Password, &[&account, &user], move || pending.verify())
                        .await)
                });
                let computed = until_closed(&self.who.endpoint, computing).await?;
                let computed = computed.map_err(|busy| self.violation(&busy.into(), options))?;
                computed.unwrap_or(Err(Refusal::Unknown { detail: "password check failed" }))
            }
        };
        let decided = match ctx.callout.get() {
            Some(callout) => self.call_out(callout, decided, options).await?,
            None => decided.inspect_err(|refusal| {
                self.tell_refused(&self.who.account, closes(refusal).as_str());
            }),
        };
        decided.map_err(|refusal| self.violation(&refusal, options))
    }

    /// `options` with the user that the client's certificate maps to, which replaces any user that
    /// it named.
    fn mapped(
        &self,
        options: &Arc<Connect>,
        mapping: Mapping,
        certificates: usize,
    ) -> Arc<Connect> {
        let client = &self.who.client;
        if certificates > 1 {
            client.log_debug("Multiple peer certificates found, selecting first");
        }
        mapping.log.iter().for_each(|line| client.log_debug(line));
        let Some(user) = mapping.user else { return options.clone() };
        if !options.user.is_empty() {
            self.who.hub.log.warn(format_args!(
                "User {} found in connect proto, but user required from cert",
                quote(options.user.as_bytes())
            ));
        }
        named(options.clone(), &Who::User(user))
    }

    /// Adopts the authenticated identity. Drops all subscriptions if the account changes, and
    /// otherwise those that the new permissions deny. Fails, after sending the error, if the
    /// account is at its connection limit.
    pub(super) fn enter(&mut self, proven: Identity) -> Result<(), CloseReason> {
        let ctx = self.who.ctx().clone();
        let account = match &proven.account {
            Some(name) => ctx.accounts.get_or_create(name),
            None => ctx.accounts.global().clone(),
        };
        self.renew_grants(&account, &proven);
        if account.id != self.who.account.id {
            self.leave_account();
        }
        if !self.who.client.move_to(account.clone()) {
            self.who.client.exceeds_account_connections();
            return Err(CloseReason::MaxAccountConnectionsExceeded);
        }
        // A user that a reload frees of its permissions still gets the answers on its path.
        if proven.permissions.is_some() || self.who.endpoint.mark() != Mark::NONE {
            self.set_mark(ctx.mark_of(&account, proven.who.lasting_name(), &self.who.endpoint));
        }
        self.review_subs(proven.permissions.as_deref());
        let now = ctx.hub.env.clock().now();
        self.who.endpoint.set_permissions(proven.permissions.clone(), now);
        self.who.account = account;
        self.who.permissions = proven.permissions.clone();
        self.proof = proven.proof;
        self.user_limits = proven.limits;
        {
            let mut ctl = self.who.client.ctl();
            ctl.who = proven.who;
            ctl.permissions = proven.permissions;
            ctl.rare.replace(|rare| &mut rare.proxy_key, proven.proxy);
        }
        self.who.client.set_trace();
        self.who.client.apply_rates(proven.publish_rate);
        self.apply_limits();
        if let (Some(operator), Some(member)) = (&ctx.operator, &self.member)
            && operator.is_outdated(member)
        {
            self.who.client.review();
        }
        Ok(())
    }

    /// Applies the lowest of the server's, the account's and the user's limits. Closes a client
    /// that now exceeds its subscription limit.
    pub(super) fn apply_limits(&mut self) {
        let (settings, account) = (self.who.ctx().settings.load(), self.who.account.limits());
        let user = self.user_limits;
        let lowest = |limits: [Option<usize>; 3]| limits.into_iter().flatten().min();
        let limits = settings.limits(self.state.limits.headers);
        let max_payload = lowest([limits.max_payload, account.payload, user.payload]);
        self.state.limits = Limits { max_payload, ..limits };
        if let Some(websocket) = self.who.endpoint.out.websocket() {
            websocket.set_max_payload(max_payload);
        }
        self.state.max_subs = lowest([settings.max_subs(), account.subscriptions, user.subs]);
        if self.state.max_subs.is_some_and(|max| self.who.endpoint.subs_len() > max) {
            self.who.client.send_err_and_log("maximum subscriptions exceeded", true);
            self.who.endpoint.close(CloseReason::MaxSubscriptionsExceeded);
        }
    }

    /// Authenticates the client again after a reload. It stays with its current permissions, or is
    /// disconnected. This includes a client that has worked without CONNECT and must authenticate now.
    pub(super) async fn authenticate_again(&mut self) {
        let options = self.options.clone().unwrap_or_default();
        if self.lost_proxy() {
            let reason = self.violation(&Refusal::ProxyNotTrusted, &options);
            self.who.endpoint.close(reason);
            return;
        }
        if self.member.is_none() && self.has_moved(&options) {
            self.who.endpoint.close(CloseReason::ClientClosed);
            return;
        }
        let proven = self.identify(&options, self.proof.clone()).await;
        let entered = proven.and_then(|proven| {
            let moves =
                proven.account.as_deref().unwrap_or(GLOBAL_ACCOUNT) != self.who.account.name;
            // Monitoring, rates and consumers know the connection by its user, which has the issuer's name.
            let is_renamed = || proven.who != self.who.client.ctl().who;
            match self.who.client.token().is_some() && (moves || is_renamed()) {
                true => Err(CloseReason::ClientClosed),
                false => self.enter(*proven),
            }
        });
        if let Err(reason) = entered {
            self.who.endpoint.close(reason);
        }
    }

    /// Whether the proxy through which the client came is not trusted any more.
    pub(super) fn lost_proxy(&self) -> bool {
        let settings = self.who.ctx().settings.load();
        let proxy = self.who.client.ctl().rare.proxy_key.clone();
        proxy.is_some_and(|key| !settings.authenticator.trusts_proxy(&key))
    }

    /// Whether the client's user is gone or in another account. The client is then disconnected
    /// without an error, so that it connects again. As upstream, this includes a client that named
    /// a user although no `users` are configured, unless it is one of MQTT, which always names one.
    fn has_moved(&self, options: &Connect) -> bool {
        let is_unnamed = options.nkey.is_empty() && options.user.is_empty();
        if is_unnamed || self.admits_strangers() || self.who.client.is_vouched_for() {
            return false;
        }
        let settings = self.who.ctx().settings.load();
        match settings.authenticator.account_of(&options.nkey, &options.user) {
            Some(account) => account.unwrap_or(GLOBAL_ACCOUNT) != self.who.account.name,
            None if self.who.client.speaks_mqtt() => {
                let (client, user) = (&self.who.client, self.who.client.configured_user());
                !user.is_empty() && !settings.authenticator_for(client.listener).knows(&user)
            }
            None => true,
        }
    }

    /// Stores the options of a CONNECT without its secrets for monitoring, whether or not it is
    /// accepted.
    pub(super) fn remember(&self, options: &Arc<Connect>) {
        let secrets = [&options.pass, &options.jwt, &options.sig, &options.auth_token];
        let is_public = options.public_user() == options.user;
        let said = match is_public && secrets.iter().all(|secret| secret.is_empty()) {
            // Share the options, to save memory on idle connections.
            true => options.clone(),
            false => Arc::new(Connect {
                user: options.public_user().to_owned(),
                pass: Secret::default(),
                jwt: Secret::default(),
                sig: Secret::default(),
                auth_token: match options.auth_token.is_empty() {
                    true => Secret::default(),
                    false => REDACTED.into(),
                },
                ..Connect::clone(options)
            }),
        };
        self.who.client.ctl().said = Some(said);
    }

    /// Notes that CONNECT was accepted; log lines name the client's account and user from now on.
    fn register(&self, options: &Connect, first: bool) {
        // In operator mode an account's name is a key; people know it by the name in its claims.
        let mut account = self.who.client.account().name.clone();
        let known = self.who.ctx().operator.as_ref().and_then(|operator| operator.known(&account));
        if let Some(known) = known.filter(|known| !known.claims.name.is_empty()) {
            account = format!("{account}/{}", known.display_name());
        }
        let mut ctl = self.who.client.ctl();
        ctl.registered = true;
        if let Some(label) = user_label(options, &ctl.who) {
            ctl.user_label = Some(label.into_boxed_str());
        }
        if first {
            let suffix = label_suffix(options, &account, ctl.user_label.as_deref());
            ctl.label_suffix = suffix.into_boxed_str();
        }
    }

    /// Drops all subscriptions and rights to respond, and returns to the global account, before the
    /// client enters another account or handles a second CONNECT.
    fn leave_account(&mut self) {
        self.drop_subs();
        self.who.endpoint.forget_replies(self.who.hub.env.clock().now());
        let global = self.who.ctx().accounts.global().clone();
        self.who.account = global.clone();
        self.who.client.move_to(global);
    }

    fn drop_subs(&self) {
        let subs = self.who.endpoint.take_subs(false);
        for sub in &subs {
            sub.close();
            if self.who.traced() {
                self.who.client.trace_op("<->", "DELSUB", sub.sid());
            }
        }
        self.who.account.sublist.remove_batch(&subs);
    }

    /// Refuses the client. The error that it gets does not reveal what was wrong with its credentials.
    pub(super) fn violation(&self, refusal: &Refusal, options: &Connect) -> CloseReason {
        let client = &self.who.client;
        match refusal {
            Refusal::Busy => {
                client.log_debug(&refusal.detail());
                client.send_refusal(refusal);
                return closes(refusal);
            }
            Refusal::Unjudged { detail } => {
                client.log_error(detail);
                client.send_refusal(refusal);
                return closes(refusal);
            }
            Refusal::Unknown { .. } => {}
            Refusal::Place { .. }
            | Refusal::Token { .. }
            | Refusal::Rate(_)
            | Refusal::Limit(_) => client.log_error(&refusal.detail()),
            _ => client.log_debug(&refusal.detail()),
        }
        match claimed_user(options) {
            Some(user) => client.log_error(&format!("authentication error - {user}")),
            None => client.log_error("authentication error"),
        }
        client.send_refusal(refusal);
        let reason = closes(refusal);
        if let Some(observer) = client.ctx.observer() {
            observer.refused(client, reason);
        }
        reason
    }
}

/// Why the connection of a refused client is closed.
pub(super) fn closes(refusal: &Refusal) -> CloseReason {
    match refusal {
        Refusal::Credentials { .. }
        | Refusal::Unknown { .. }
        | Refusal::Claims { .. }
        | Refusal::Rate(_)
        | Refusal::Limit(_)
        | Refusal::Token { .. }
        | Refusal::Place { .. } => CloseReason::AuthenticationViolation,
        Refusal::Busy => CloseReason::AuthenticationTimeout,
        Refusal::Unjudged { .. } => CloseReason::IssuerUnavailable,
        Refusal::ProxyNotTrusted => CloseReason::ProxyNotTrusted,
        Refusal::ProxyRequired => CloseReason::ProxyRequired,
    }
}

/// `options` with the name of the authenticated user, even if `no_auth_user` or a certificate chose
/// it. A reload then checks that this user still exists.
fn named(mut options: Arc<Connect>, who: &Who) -> Arc<Connect> {
    match who {
        Who::User(name) if options.user != *name => {
            Arc::make_mut(&mut options).user.clone_from(name);
        }
        Who::Nkey(name) if options.nkey != *name => {
            Arc::make_mut(&mut options).nkey.clone_from(name);
        }
        _ => {}
    }
    options
}

/// The user that a CONNECT names, as errors write it.
pub(super) fn claimed_user(options: &Connect) -> Option<String> {
    match (options.nkey.as_str(), options.public_user()) {
        ("", "") if options.auth_token.is_empty() => None,
        ("", "") => Some("Token \"[REDACTED]\"".to_owned()),
        ("", user) => Some(format!("User {}", quote(user.as_bytes()))),
        (nkey, _) => Some(format!("Nkey {}", quote(nkey.as_bytes()))),
    }
}
