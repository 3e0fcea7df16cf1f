//! The accepting side of the leaf node handshake.

use super::session::NAMES;
use super::{Leaf, Leafs, MINIMUM_VERSION, SAME_CLUSTER};
use crate::base::limits::{
    ACCOUNT_PERMISSION_TOKENS_MAX, CLAIMED_PERMISSION_TOKENS_MAX, LARGE_PERMISSION_TOKENS,
    LEAF_GREETING_FACTOR,
};
use crate::base::long_step;
use crate::base::net::Stream;
use crate::broker::endpoint::flag;
use crate::broker::{Account, CloseReason, Endpoint, Kind};
use crate::conn::client::LeafLogin;
use crate::conn::compression::{self, Mode};
use crate::conn::context::Context;
use crate::conn::input::{read_greeting, until_closed};
use crate::conn::peer::keep_alive::watch;
use crate::conn::trace;
use crate::conn::websocket::{self, Upgraded};
use crate::tls::session::{HandshakeError, TlsSession};
use crate::wire::peer::{Op, Step, parse};
use crate::wire::server_info::{LeafConnect, ServerInfo, line};
use std::net::SocketAddr;
use std::sync::Arc;

/// Serves a connection from a leaf node until it ends.
pub async fn accept(ctx: Arc<Context>, stream: Stream, peer: Option<SocketAddr>) {
    let id = ctx.registry.next_id();
    let endpoint = Endpoint::of_server(id, stream, ctx.hub.clone(), Kind::Leaf);
    run(ctx, Arc::new(endpoint), peer).await;
}

/// Serves a leaf node over WebSocket until its connection ends, from after its HTTP request on.
pub async fn accept_upgraded(
    ctx: Arc<Context>,
    stream: Stream,
    peer: Option<SocketAddr>,
    upgraded: Upgraded,
) {
    let id = ctx.registry.next_id();
    let endpoint = Arc::new(Endpoint::of_server(id, stream, ctx.hub.clone(), Kind::Leaf));
    endpoint.out.set_websocket(&endpoint, upgraded.session, upgraded.tls);
    run(ctx, endpoint, peer).await;
}

async fn run(ctx: Arc<Context>, endpoint: Arc<Endpoint>, peer: Option<SocketAddr>) {
    let Some(leafs) = ctx.leafs.clone() else { return };
    endpoint.set_flag(flag::NO_ECHO, true);
    let account = ctx.accounts.global().clone();
    let leaf = Leaf::new(ctx.clone(), endpoint.clone(), peer, None, account);
    let timeout = ctx.settings.load().options.leafnode.auth_timeout;
    watch(&leaf, Some(timeout), |leaf: &Leaf| {
        if leaf.ctl().interest.is_none() {
            leaf.send_auth_timeout();
            leaf.endpoint.close(CloseReason::AuthenticationTimeout);
        }
    });
    if !leafs.add(&leaf) {
        endpoint.close(CloseReason::ServerShutdown);
    }
    leaf.log_info("Leafnode connection created");
    let serving = async {
        let (rest, login) = until_closed(&endpoint, Box::pin(leaf.admit(&leafs))).await?;
        leaf.tell_max_payload(leaf.max_payload(login.limits));
        leaf.join();
        if login.is_outdated() {
            leaf.review();
        }
        leaf.read(rest, Some(login)).await
    };
    let unregister = |reason: CloseReason| {
        leaf.leave();
        let name = leaf.ctl().name.clone();
        leaf.log_info(&format!("Leafnode connection closed: {} - Remote: {name}", reason.as_str()));
        websocket::say_why(&endpoint.out, reason);
    };
    leaf.serve(serving, unregister).await;
}

impl Leaf {
    /// Holds the `tokens` of the peer's `deny_imports` to the bounds of a JWT's permissions.
    fn count_denials(&self, tokens: usize, account: &Account) -> Result<(), CloseReason> {
        if tokens <= LARGE_PERMISSION_TOKENS {
            return Ok(());
        }
        let mut held = account.leaf_denials.reserve();
        let (whose, max) = if tokens > CLAIMED_PERMISSION_TOKENS_MAX {
            ("this leaf node", CLAIMED_PERMISSION_TOKENS_MAX)
        } else if held.grow(tokens) > ACCOUNT_PERMISSION_TOKENS_MAX {
            ("the account's leaf nodes", ACCOUNT_PERMISSION_TOKENS_MAX)
        } else {
            self.ctl().denials = Some(held);
            return Ok(());
        };
        self.send_err_and_log(&format!(
            "The deny_imports of {whose} have more than {max} tokens, use wildcards"
        ));
        Err(CloseReason::ProtocolViolation)
    }

    /// Sends INFO and authenticates the CONNECT. Returns the input after it, and the user.
    async fn admit(self: &Arc<Self>, leafs: &Leafs) -> Result<(Vec<u8>, LeafLogin), CloseReason> {
        let nonce = self.ctx.nonce();
        self.ctl().nonce.clone_from(&nonce);
        let mut info = self.own_info();
        if self.endpoint.out.websocket().is_some_and(|websocket| websocket.is_compressed()) {
            info.compression.clear();
        }
        self.greet(leafs, &line("INFO", &info)).await?;
        let (json, rest) = self.read_connect().await?;
        let said: LeafConnect = serde_json::from_slice(&json).map_err(|e| {
            self.send_err_and_log(&format!("Invalid CONNECT: {e}"));
            CloseReason::ProtocolViolation
        })?;
        self.check(&said, &info)?;
        let login = LeafLogin::new(self, nonce, &json).await?;
        self.limit_decompression(None);
        let (account, mut permissions) = (login.account.clone(), login.permissions.clone());
        let told = permissions.clone();
        let tokens = permissions.token_count();
        permissions.subscribe.get_or_insert_default().deny.extend(said.deny_pub);
        self.count_denials(permissions.token_count() - tokens, &account)?;
        self.ctl().domain = said.domain;
        // Leaf nodes that share a user may be one cluster, where the requester listens on any server.
        let user = Some(login.snapshot().user).filter(|user| !user.is_empty());
        self.limit(permissions, &account, user.map(|user| format!("leaf {user}")))?;
        self.endpoint.set_flag(flag::HEADERS, said.headers && info.headers);
        self.endpoint.set_flag(flag::NOTICES, said.notices);
        trace::note_proto(&self.endpoint, said.protocol);
        self.endpoint.set_origin(&said.cluster);
        // The soliciting side decides which of the two is the hub.
        let _ = self.role.set(if said.is_hub { Kind::Hub } else { Kind::Leaf });
        {
            let login = login.snapshot();
            let mut ctl = self.ctl();
            ctl.login = login;
            ctl.account = account.clone();
            ctl.name = said.name;
            ctl.remote_account = said.remote_account;
            ctl.isolated |= said.isolate;
            ctl.compression.get_or_insert(match said.compress_mode.as_str() {
                "" | "not supported" => Mode::NotSupported,
                _ => Mode::Off,
            });
        }
        self.count_in()?;
        // A slow login may have been replaced meanwhile; it must not replace its successor.
        if let Some(other) = leafs.replaced_by(self).filter(|_| self.endpoint.closing().is_none()) {
            other.replace();
            let log = &self.ctx.hub.log;
            log.warn(format_args!("{} - Replacing connection from same server", self.name()));
        }
        let info = ServerInfo {
            connect_info: true,
            remote_account: account.name.clone(),
            acc_is_sys: account.is_system,
            import: crate::conn::route::told_subjects(&told.subscribe),
            export: crate::conn::route::told_subjects(&told.publish),
            ..info
        };
        self.send(&line("INFO", &info));
        Ok((rest, login))
    }

    /// Sends INFO and performs the TLS handshake, if configured. With `handshake_first`, TLS comes
    /// first, unless the fallback delay passes before the leaf node starts it.
    async fn greet(&self, leafs: &Leafs, info: &[u8]) -> Result<(), CloseReason> {
        let (out, settings) = (&self.endpoint.out, self.ctx.settings.load_full());
        let leafnode = &settings.options.leafnode;
        let config = leafs.tls.load_full().filter(|_| out.websocket().is_none());
        let Some((config, tls)) = config.zip(leafnode.tls.as_ref()) else {
            self.send(info);
            return Ok(());
        };
        let (clock, stream, mut byte) = (self.ctx.hub.env.clock(), out.stream(), [0]);
        let begun: Option<&[u8]> = match (tls.handshake_first, tls.handshake_first_fallback) {
            (false, _) => None,
            (true, None) => Some(&[]),
            (true, Some(delay)) => match clock.timeout(delay, stream.read(&mut byte)).await {
                Some(Ok(1)) => Some(&byte),
                Some(_) => return Err(CloseReason::ClientClosed),
                None => None,
            },
        };
        if begun.is_none() {
            stream.write_all(info).await.map_err(|_| CloseReason::WriteError)?;
        }
        let config = config.accepts();
        let session = TlsSession::accept(config.clone(), begun.unwrap_or_default());
        let session = session.map_err(|e| self.tls_failed(e))?;
        // Port scans and health checks must not fill the log.
        let probed = |problem: &str| {
            self.log_debug(&format!("TLS leafnode handshake error: {problem}"));
            Err(CloseReason::TlsHandshakeError)
        };
        match clock.timeout(leafnode.tls_timeout, session.handshake(stream)).await {
            Some(Err(e @ HandshakeError::NotTls)) => return probed(&e.to_string()),
            Some(done) => done.map_err(|e| self.tls_failed(e))?,
            None => return probed("i/o timeout"),
        }
        if let Err(refusal) = self.ctx.judge_certificate("Leafnode", &session, &config, tls).await {
            session.close(stream);
            return Err(self.tls_failed(refusal));
        }
        out.set_tls(session);
        if begun.is_some() {
            self.send(info);
        }
        Ok(())
    }

    /// Waits for a CONNECT; also returns what came after it. Only one INFO may come before it.
    async fn read_connect(&self) -> Result<(Vec<u8>, Vec<u8>), CloseReason> {
        let max_line = self.ctx.settings.load().limits(true).max_control_line;
        let most = max_line.saturating_mul(LEAF_GREETING_FACTOR);
        let (mut input, mut left) = (Vec::new(), most);
        loop {
            let step = parse(&input, NAMES);
            long_step::count(input.len() / long_step::BYTES_PER_UNIT);
            if let Step::Op(op, _) = &step
                && self.ctx.hub.log.trace_on()
            {
                self.trace_received(op, &input);
            }
            match step {
                Step::Op(Op::Connect(json), len) => {
                    return Ok((json.to_vec(), input[len..].to_vec()));
                }
                Step::Op(Op::Info(json), len) if self.may_agree() => {
                    let info = serde_json::from_slice::<ServerInfo>(json).map_err(|e| {
                        self.send_err_and_log(&format!("Invalid INFO: {e}"));
                        CloseReason::ProtocolViolation
                    })?;
                    input.drain(..len);
                    self.learn_max_payload(&info);
                    self.agree(&info.compression, &mut input).await?;
                    self.limit_decompression(Some(most));
                    continue;
                }
                Step::Incomplete { need: 0 } => {}
                // Nothing in a handshake has a payload.
                Step::Incomplete { .. } | Step::Op(..) | Step::Fail(_) => {
                    self.send_err_and_log("Authorization Violation");
                    self.report_refusal("", "");
                    return Err(CloseReason::ProtocolViolation);
                }
            }
            if left == 0 {
                self.send_err_and_log("maximum control line exceeded");
            }
            read_greeting(&self.endpoint, &mut input, &mut left).await?;
        }
    }

    fn limit_decompression(&self, bytes: Option<usize>) {
        if let Some(compression) = self.endpoint.out.compression() {
            compression.limit_input(bytes);
        }
    }

    /// Whether an INFO may come before the CONNECT: once, to agree on compression.
    fn may_agree(&self) -> bool {
        let wanted = compression::is_wanted(&self.compression_options());
        wanted && self.ctl().compression.is_none()
    }

    /// Rejects clients, gateways, and leaf nodes with an unacceptable cluster name or version.
    fn check(&self, said: &LeafConnect, own: &ServerInfo) -> Result<(), CloseReason> {
        let refuse = |text: &str, reason| {
            self.send_err_and_log(text);
            Err(reason)
        };
        if !said.lang.is_empty() {
            return refuse("attempted to connect to leaf node port", CloseReason::WrongPort);
        }
        if !said.gateway.is_empty() {
            let text = format!(
                "Rejecting connection from gateway {:?} on the leafnode port",
                said.gateway
            );
            return refuse(&text, CloseReason::WrongGateway);
        }
        if let Err(text) = super::check_cluster_name(&said.cluster) {
            return refuse(text, CloseReason::ProtocolViolation);
        }
        let cluster = self.ctx.cluster_for_leafs();
        if !said.cluster.is_empty() && said.cluster == cluster {
            return refuse(SAME_CLUSTER, CloseReason::ClusterNamesIdentical);
        }
        let minimum = &self.ctx.settings.load().options.leafnode.min_version;
        if !minimum.is_empty() && version(&said.version) < version(minimum) {
            self.send(&line("INFO", &ServerInfo { connect_info: true, ..own.clone() }));
            let text = format!("{MINIMUM_VERSION} {minimum:?}");
            return refuse(&text, CloseReason::MinimumVersionRequired);
        }
        Ok(())
    }
}

/// The numbers of a version.
fn version(text: &str) -> Vec<u64> {
    let core = text.split(['-', '+']).next().unwrap_or_default();
    core.split('.').map(|part| part.parse().unwrap_or(0)).collect()
}
