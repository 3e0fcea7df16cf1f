//! Client authentication through an auth callout service.

use super::REDACTED;
use super::connect::closes;
use super::session::Session;
use crate::auth::authenticator::{Attempt, Identity, Refusal, Who};
use crate::auth::claims::authorization::{self, Request, Tls, to_pem};
use crate::auth::claims::{self, User};
use crate::auth::users::ConnectionType;
use crate::broker::{Account, CloseReason};
use crate::config::options::Options;
use crate::conn::callout::{Asking, Callout, Named, decides};
use crate::conn::input::until_closed;
use crate::operator::{Member, Operator};
use crate::wire::connect::Connect;

/// The client's details in an authorization request, besides its CONNECT.
struct Shown<'a> {
    /// The claimed user, without secrets.
    user: &'a str,
    /// The client's JWT, or the default sentinel.
    jwt: &'a str,
    /// The tags and the name in that JWT.
    tags: &'a [String],
    name_tag: &'a str,
}

impl Session {
    /// Calls the configured service, or returns `decided` if the client bypasses the callout.
    pub(super) async fn call_out(
        &self,
        callout: &Callout,
        decided: Result<Box<Identity>, Refusal>,
        options: &Connect,
    ) -> Result<Result<Box<Identity>, Refusal>, CloseReason> {
        let Some((service, account)) = callout.configured() else { return Ok(decided) };
        let (client, ctx) = (self.who.client.clone(), self.who.ctx());
        let settings = ctx.settings.load_full();
        let attempt = Attempt {
            proxy_sig: &options.proxy_sig,
            nonce: self.nonce.as_bytes(),
            ..Attempt::anonymous(client.connection)
        };
        // Only the server can judge a proxy, also for users that it does not know.
        let proxy = match settings.authenticator.check_proxy(&attempt) {
            Ok(proxy) => proxy,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let is_leaf =
            matches!(client.connection, ConnectionType::Leafnode | ConnectionType::LeafnodeWs);
        if is_leaf && has_leaf_users(&settings.options) {
            return Ok(decided);
        }
        let known = decided.as_ref().ok();
        // `allowed_accounts` exempts no leaf node.
        let own = known.filter(|_| !is_leaf).and_then(|identity| identity.account.as_deref());
        let user = claimed(options, "");
        // A name in a CONNECT proves nothing. Only the user whose credentials were checked bypasses
        // the callout, to be let in or refused by the result.
        let checked = match known.map(|identity| &identity.who) {
            Some(Who::User(name) | Who::Nkey(name)) => Some(name.as_str()),
            Some(Who::Anonymous | Who::Token | Who::Jwt(_)) => None,
            None => settings.authenticator_for(client.listener).knows(user).then_some(user),
        };
        if !decides(service, checked, own) {
            return Ok(decided.inspect_err(|refusal| {
                self.tell_refused(account, closes(refusal).as_str());
            }));
        }
        let needs_proxy = matches!(decided, Err(Refusal::ProxyRequired));
        let asking = Asking {
            account,
            issuer: &service.issuer,
            xkey: &service.xkey,
            patience: ctx.settings.load().options.auth_timeout,
            source: client.source(proxy.is_some()),
            needs_proxy,
        };
        let shown = Shown { user, jwt: &options.jwt, tags: &[], name_tag: "" };
        let question = |key: &str, xkey: &str, encode: &dyn Fn(&Request<'_>) -> String| {
            self.question(options, &shown, key, xkey, encode)
        };
        let deciding = Box::pin(async {
            let named = callout.ask(&asking, |answer| service.signed(answer), question).await;
            Ok(named.and_then(|named| callout.admit(service, &asking, named)))
        });
        let admitted = until_closed(&client.endpoint, deciding).await?.and_then(|admitted| {
            let name = admitted.identity.account.as_deref().unwrap_or_default();
            let settings = ctx.settings.load();
            match ctx.accounts.get(name).filter(|account| settings.is_configured(account)) {
                Some(_) => Ok(admitted),
                None => Err(Refusal::Claims {
                    detail: format!("no valid account {name:?} for auth callout response"),
                }),
            }
        });
        let admitted = admitted.inspect_err(|refusal| {
            self.tell_refused(account, &callout.report(account, refusal));
        });
        Ok(admitted.map(|admitted| {
            client.ctl().by_callout = true;
            client.set_expiry_timer(admitted.valid_for);
            Box::new(Identity { proxy, ..admitted.identity })
        }))
    }

    /// Operator mode: calls the service of the account of `asked`, which assigns the real user.
    pub(super) async fn call_out_for(
        &self,
        operator: &Operator,
        asked: Box<Member>,
        options: &Connect,
        proxied: bool,
    ) -> Result<Result<Box<Member>, Refusal>, CloseReason> {
        let (client, ctx) = (self.who.client.clone(), self.who.ctx());
        let Some(callout) = ctx.callout.get() else {
            return Ok(Err(Refusal::Unknown { detail: "no auth callout" }));
        };
        let claims = &asked.account.claims;
        let account = ctx.accounts.get_or_create(&claims.subject);
        let asking = Asking {
            account: &account,
            issuer: &claims.subject,
            xkey: &claims.body.authorization.xkey,
            patience: ctx.settings.load().options.auth_timeout,
            source: client.source(proxied),
            needs_proxy: false,
        };
        let own = claims::decode::<User>(&asked.jwt).unwrap_or_default();
        let shown = Shown {
            user: claimed(options, &asked.user),
            jwt: &asked.jwt,
            tags: &own.body.tags,
            name_tag: &own.name,
        };
        let question = |key: &str, xkey: &str, encode: &dyn Fn(&Request<'_>) -> String| {
            self.question(options, &shown, key, xkey, encode)
        };
        let deciding = Box::pin(async {
            let signs = |answer: &_| operator.is_signed(&asked, answer);
            Ok(match callout.ask(&asking, signs, question).await {
                Ok(Named { claims, jwt, .. }) => {
                    operator.admit(&asked, &claims, jwt, asking.source).await
                }
                Err(refusal) => Err(refusal),
            })
        });
        let admitted = until_closed(&client.endpoint, deciding).await?;
        client.ctl().by_callout = admitted.is_ok();
        Ok(admitted.inspect_err(|refusal| {
            self.tell_refused(&account, &callout.report(&account, refusal));
        }))
    }

    /// Builds the authorization request for this client.
    fn question(
        &self,
        options: &Connect,
        shown: &Shown<'_>,
        user_nkey: &str,
        xkey: &str,
        encode: &dyn Fn(&Request<'_>) -> String,
    ) -> String {
        let client = &self.who.client;
        let (ctx, settings) = (self.who.ctx(), self.who.ctx().settings.load_full());
        let info = ctx.info.load_full();
        let mqtt_id = client.snapshot().mqtt_client;
        let host = client.ip().map(|ip| ip.to_string()).unwrap_or_default();
        encode(&Request {
            server_id: authorization::Server {
                name: &info.server_name,
                host: &info.host,
                id: &info.server_id,
                version: &info.version,
                cluster: &info.cluster,
                tags: &settings.options.server_tags,
                xkey,
            },
            user_nkey,
            client_info: authorization::Client {
                host: &host,
                id: client.cid(),
                user: shown.user,
                name: &options.name,
                tags: shown.tags,
                name_tag: shown.name_tag,
                kind: client.connection.kind(),
                r#type: client.connection.client_type(),
                mqtt_id: &mqtt_id,
                nonce: if options.sig.is_empty() { "" } else { &self.nonce },
            },
            connect_opts: authorization::Options {
                jwt: shown.jwt,
                nkey: &options.nkey,
                sig: &options.sig,
                auth_token: &options.auth_token,
                user: &options.user,
                pass: &options.pass,
                name: &options.name,
                lang: &options.lang,
                version: &options.version,
                protocol: options.protocol,
            },
            client_tls: client.endpoint.out.tls().map(|session| {
                let info = session.info();
                let pem =
                    |chain: &[Vec<u8>]| chain.iter().map(|der| to_pem(der)).collect::<Vec<_>>();
                let listener = ctx.listener_tls(client.listener);
                let verified =
                    listener.and_then(|tls| tls.client_chain(&info.peer_certs)).unwrap_or_default();
                let (certs, verified_chains) = match verified.is_empty() {
                    true => (pem(&info.peer_certs), Vec::new()),
                    false => (Vec::new(), vec![pem(&verified)]),
                };
                let (version, cipher) = (info.version, info.cipher_suite);
                Tls { version, cipher, certs, verified_chains }
            }),
        })
    }

    /// Publishes an authentication error event for this client in `account`.
    pub(super) fn tell_refused(&self, account: &std::sync::Arc<Account>, reason: &str) {
        if let Some(observer) = self.who.ctx().observer() {
            observer.refused_by(&self.who.client, account, reason);
        }
    }
}

/// Whether the `leafnodes` block has users of its own, which take the place of the callout.
pub(super) fn has_leaf_users(options: &Options) -> bool {
    let block = &options.leafnode;
    !block.username.is_empty() || !block.nkey.is_empty() || !block.users.is_empty()
}

/// The identity that a client claims, without secrets; `key` is the user key in its JWT.
fn claimed<'a>(options: &'a Connect, key: &'a str) -> &'a str {
    let token = if options.auth_token.is_empty() { "" } else { REDACTED };
    let claimed = [&*options.nkey, &*options.user, key, token];
    claimed.into_iter().find(|name| !name.is_empty()).unwrap_or_default()
}
