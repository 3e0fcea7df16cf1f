//! The soliciting side of the leaf node handshake.

use super::session::NAMES;
use super::{Leaf, MINIMUM_VERSION, SAME_CLUSTER};
use crate::auth::credentials::Credentials;
use crate::auth::users::{Permissions, SubjectPermission};
use crate::base::limits::{GREETING_MAX, HUB_URLS_MAX, TLS_TIMEOUT};
use crate::broker::endpoint::flag;
use crate::broker::{Account, CloseReason};
use crate::config::leafnode::RemoteLeaf;
use crate::config::url::Url;
use crate::conn::compression::{self, Mode};
use crate::conn::input::read_greeting;
use crate::conn::trace;
use crate::tls::session::TlsSession;
use crate::tls::{ClientTls, TlsOptions, pinned, server_chain};
use crate::wire::peer::{Op, Step, parse};
use crate::wire::server_info::{LeafConnect, ServerInfo, Subjects, line};
use std::net::IpAddr;
use std::time::Duration;

/// How long the hub may take to answer the CONNECT.
const ANSWER: Duration = Duration::from_secs(2);

impl Leaf {
    /// Performs the handshake with the hub. Returns the input that followed it.
    pub(super) async fn enter(&self, url: &Url) -> Result<Vec<u8>, CloseReason> {
        let (Some(remote), Some(leafs)) = (self.remote.clone(), &self.ctx.leafs) else {
            return Err(CloseReason::InternalClient);
        };
        let (out, mut input) = (&self.endpoint.out, Vec::new());
        if url.is_websocket() {
            let tls = match remote.tls.is_some() || url.scheme == "wss" {
                true => Some(self.handshake(&remote, url).await?),
                false => None,
            };
            self.upgrade(&remote, url, tls).await?;
        } else if remote.tls_handshake_first {
            out.set_tls(self.handshake(&remote, url).await?);
        }
        let mut info = self.first_info(&remote, &mut input).await?;
        if !url.is_websocket() && out.tls().is_none() {
            if info.tls_required && remote.tls.is_none() && !remote.proxy.url.is_empty() {
                self.log_error(
                    "TLS configuration mismatch: Hub requires TLS but leafnode remote is not \
                     configured for TLS. When using a proxy, ensure TLS leafnode configuration \
                     matches the Hub requirements.",
                );
                return Err(CloseReason::TlsHandshakeError);
            }
            if info.tls_required || remote.tls.is_some() || url.scheme == "tls" {
                out.set_tls(self.handshake(&remote, url).await?);
            }
        }
        if self.agree(&info.compression, &mut input).await? {
            info = self.first_info(&remote, &mut input).await?;
        }
        if let Err(text) = super::check_cluster_name(&info.cluster) {
            self.send_err_and_log(text);
            return Err(CloseReason::ProtocolViolation);
        }
        self.endpoint.set_flag(flag::HEADERS, info.headers);
        trace::note_proto(&self.endpoint, info.proto);
        self.learn_max_payload(&info);
        // A single hub counts as a cluster of its own, so that its messages do not return to it.
        let is_single =
            info.cluster.is_empty() && super::check_cluster_name(&info.server_id).is_ok();
        self.endpoint.set_origin(if is_single { &info.server_id } else { &info.cluster });
        // Through a gateway, the hub may learn of a queue group behind this cluster's own leaf nodes, and
        // announce it here. A message for that group would not come back.
        self.endpoint.set_distance(self.ctx.routes.is_some().into());
        self.ctl().name.clone_from(&info.server_name);
        let (mut leafs, account) = (leafs.all().into_iter(), self.account());
        if leafs.any(|leaf| leaf.is_leaf_of_cluster(&info.cluster, &account)) {
            self.loop_detected(true);
            return Err(CloseReason::ProtocolViolation);
        }
        self.count_in()?;
        self.ctl().domain.clone_from(&info.domain);
        self.learn_hubs(&info);
        self.limit_by(&info)?;
        let connect = self.introduction(&remote, url, &info)?;
        self.send(&line("CONNECT", &connect));
        self.log_debug("Remote leafnode connect msg sent");
        if info.info_on_connect {
            let answer = Box::pin(self.read_info(&mut input));
            let answer = self.ctx.hub.env.clock().timeout(ANSWER, answer).await;
            let Some(info) = answer else {
                self.send(b"-ERR 'Stale Leaf Node Connection - Closing'\r\n");
                self.log_debug("Stale Leaf Node Connection - Closing");
                return Err(CloseReason::StaleConnection);
            };
            let info = info?;
            self.limit_by(&info)?;
            self.learn_account(&info);
        }
        Ok(input)
    }

    /// Waits for the INFO with which a hub begins.
    async fn first_info(
        &self,
        remote: &RemoteLeaf,
        input: &mut Vec<u8>,
    ) -> Result<ServerInfo, CloseReason> {
        let waiting = Box::pin(self.read_info(input));
        let clock = self.ctx.hub.env.clock();
        let Some(info) = clock.timeout(remote.first_info_timeout, waiting).await else {
            self.log_error("The hub sent no INFO in time");
            return Err(CloseReason::ReadError);
        };
        let info = info?;
        // From 2.15 on, a hub with `no_advertise` names no address, not even its own.
        if info.client_id == 0 || info.leafnode_urls.is_none() && !info.info_on_connect {
            self.log_error("attempted to connect to wrong port");
            return Err(CloseReason::WrongPort);
        }
        Ok(info)
    }

    /// Negotiates compression from the mode in the peer's first INFO; `input` followed that INFO.
    /// Returns true if compression starts, in which case the handshake restarts.
    pub(super) async fn agree(&self, told: &str, input: &mut Vec<u8>) -> Result<bool, CloseReason> {
        let (out, options) = (&self.endpoint.out, self.compression_options());
        let mode = match out.websocket().is_some_and(|websocket| websocket.is_compressed()) {
            // WebSocket already compresses the connection.
            true => Ok(Mode::Off),
            false => {
                let rtt = self.ctx.hub.env.clock().now().since(self.start);
                Mode::agree(&options, told, rtt)
            }
        };
        let mode = mode.map_err(|problem| {
            self.send_err_and_log(&problem);
            CloseReason::ProtocolViolation
        })?;
        self.ctl().compression = Some(mode);
        let Mode::On(level) = mode else { return Ok(false) };
        let info = ServerInfo { compression: mode.told(&options), ..self.own_info() };
        let (info, called) = (line("INFO", &info), self.remote.is_none());
        compression::begin(&self.endpoint, level, &info, called, std::mem::take(input)).await?;
        Ok(true)
    }

    /// Whether the other side is a leaf node from this cluster, in the same account.
    fn is_leaf_of_cluster(&self, cluster: &str, account: &Account) -> bool {
        let is_leaf = self.remote.is_none() && self.is_hub() && !cluster.is_empty();
        is_leaf
            && self.endpoint.origin() == cluster.as_bytes()
            && self.ctl().interest.is_some()
            && self.account().id == account.id
    }

    /// This server's INFO. It is shorter without a leaf node listener.
    pub(super) fn own_info(&self) -> ServerInfo {
        let told = self.ctx.leafs.as_ref().map(|leafs| leafs.info.load_full()).unwrap_or_default();
        let own = self.ctx.info.load();
        let websocket = self.ctx.websocket.get().map(|listener| listener.connect_urls.clone());
        let servers = self.ctx.routes.iter().flat_map(|routes| routes.servers());
        let others = servers.flat_map(|server| server.ws_connect_urls.clone());
        let mut ws_connect_urls: Vec<_> = websocket.into_iter().flatten().chain(others).collect();
        ws_connect_urls.dedup();
        ServerInfo {
            ws_connect_urls,
            server_id: own.server_id.clone(),
            server_name: own.server_name.clone(),
            version: own.version.clone(),
            headers: own.headers,
            max_payload: own.max_payload,
            cluster: self.ctx.cluster_for_leafs(),
            client_id: self.lid(),
            nonce: self.ctl().nonce.clone(),
            // A reload may have changed the listener's mode.
            compression: match self.remote {
                None => compression::told(&self.compression_options()),
                Some(_) => told.compression.clone(),
            },
            ..ServerInfo::clone(&told)
        }
    }

    async fn handshake(&self, remote: &RemoteLeaf, url: &Url) -> Result<TlsSession, CloseReason> {
        let failed = |problem: String| self.tls_failed(problem);
        self.log_tls_start(true);
        let (env, options) = (&self.ctx.hub.env, remote.tls.clone().unwrap_or_default());
        let options = TlsOptions { verify: false, ..options };
        let tls = ClientTls::load(env, &options);
        let tls = tls.map_err(|e| failed(e.to_string()))?;
        let name = self.ctx.certified.name(url, certified(remote, url));
        let session = TlsSession::connect(tls, &name);
        let session = session.map_err(|e| failed(e.to_string()))?;
        let stream = self.endpoint.out.stream();
        let limit = match remote.tls_timeout {
            Duration::ZERO => TLS_TIMEOUT,
            limit => limit,
        };
        let done = self.ctx.handshake(&session, stream, limit).await;
        done.inspect_err(|e| self.ctx.certified.failed(url, &name, e)).map_err(failed)?;
        let shown = session.info().peer_certs;
        let mut refusal = None;
        if !pinned::accepts(&options.pinned_certs, &shown) {
            refusal = Some("certificate not pinned".to_owned());
        } else if let Some(ocsp) = &options.ocsp_peer {
            let chain = server_chain(env, &options, &shown).map_err(|e| failed(e.to_string()))?;
            let chain = chain.ok_or_else(|| failed("certificate no longer valid".to_owned()))?;
            let asking =
                self.ctx.ask_authorities(&chain, ocsp, "Leafnode", "server not OCSP valid");
            refusal = asking.await.err().map(str::to_owned);
        }
        match refusal {
            None => Ok(session),
            Some(refusal) => {
                session.close(stream);
                Err(failed(refusal))
            }
        }
    }

    /// Waits for an INFO. `input` keeps what comes after it.
    async fn read_info(&self, input: &mut Vec<u8>) -> Result<ServerInfo, CloseReason> {
        let mut left = GREETING_MAX;
        loop {
            match parse(input, NAMES) {
                Step::Op(Op::Info(json), len) => {
                    let info = serde_json::from_slice(json);
                    input.drain(..len);
                    return info.map_err(|e| {
                        self.log_error(&format!("Invalid INFO: {e}"));
                        CloseReason::ProtocolViolation
                    });
                }
                Step::Op(Op::Err(text), _) => {
                    self.scolded(&String::from_utf8_lossy(text));
                    return Err(CloseReason::AuthenticationViolation);
                }
                Step::Incomplete { .. } => {}
                Step::Op(_, len) => {
                    input.drain(..len);
                    continue;
                }
                Step::Fail(_) => {
                    self.log_error("attempted to connect to wrong port");
                    return Err(CloseReason::WrongPort);
                }
            }
            read_greeting(&self.endpoint, input, &mut left).await?;
        }
    }

    /// Handles an INFO after the handshake.
    pub(super) fn hear(&self, json: &[u8]) {
        match serde_json::from_slice::<ServerInfo>(json) {
            Ok(info) if self.remote.is_some() => {
                if info.import.is_some() || info.export.is_some() {
                    let Ok(()) = self.limit_by(&info) else { return };
                    self.review_importers();
                }
                self.learn_account(&info);
                self.learn_hubs(&info);
            }
            Ok(_) => {}
            Err(e) => self.log_debug(&format!("Invalid INFO from a leafnode: {e}")),
        }
    }

    /// Stores the hub's name for this connection's account, which its answer to CONNECT has.
    fn learn_account(&self, info: &ServerInfo) {
        if let Some(remote) = self.remote.as_ref().filter(|_| !info.remote_account.is_empty()) {
            let addresses: Vec<_> = remote.urls.iter().map(|url| url.host.clone()).collect();
            self.ctl().remote_account.clone_from(&info.remote_account);
            self.ctx.hub.note_name_at_hub(&self.account().name, &addresses, &info.remote_account);
        }
    }

    /// Stores the peer's payload limit. That of its account comes in a notice, if at all.
    pub(super) fn learn_max_payload(&self, info: &ServerInfo) {
        self.endpoint
            .set_max_payload(usize::try_from(info.max_payload).ok().filter(|max| *max > 0));
    }

    /// Stores the URLs that the hub advertises for its cluster.
    fn learn_hubs(&self, info: &ServerInfo) {
        let websocket = self.remote.as_ref().is_some_and(|remote| remote.is_websocket());
        let plain = info.leafnode_urls.as_deref().unwrap_or_default();
        let urls = if websocket { &info.ws_connect_urls[..] } else { plain };
        if !info.ws_connect_urls.is_empty() || !plain.is_empty() {
            // An address goes into the request to a proxy.
            let is_plain = |url: &&String| url.bytes().all(|byte| byte.is_ascii_graphic());
            self.ctl().hubs = urls.iter().filter(is_plain).take(HUB_URLS_MAX).cloned().collect();
        }
    }

    /// Logs an `-ERR` from the peer. Configuration errors also delay the reconnect.
    pub(super) fn scolded(&self, text: &str) {
        self.log_repeatable(&format!("Leafnode Error {text}"));
        if text.contains("Loop detected") {
            return self.loop_detected(false);
        }
        let (what, pause) = if text.contains(SAME_CLUSTER) {
            ("with same cluster name error", Duration::from_secs(30))
        } else if text.contains(MINIMUM_VERSION) {
            ("due to minimum version requirement", Duration::from_secs(5))
        } else {
            return;
        };
        self.ctl().pause = Some(pause);
        self.log_repeatable(&format!(
            "Leafnode connection dropped {what}. Delaying attempt to reconnect for {}s",
            pause.as_secs()
        ));
    }

    /// Applies the hub's permissions and the configured denies. The hub's `export` is what this
    /// server may send. The hub itself enforces permissions for queue groups.
    fn limit_by(&self, info: &ServerInfo) -> Result<(), CloseReason> {
        let Some(remote) = &self.remote else { return Ok(()) };
        let lists = info.import.iter().chain(&info.export);
        let mut entries = lists.flat_map(|told| told.allow.iter().flatten().chain(&told.deny));
        self.ctl().has_queue_permissions = entries.any(|entry| entry.contains(' '));
        let side = |told: &Option<Subjects>, denied: &[String]| {
            let mut told = told.clone().unwrap_or_default();
            let is_whole = |subject: &String| !subject.contains(' ');
            told.allow.iter_mut().for_each(|allow| allow.retain(is_whole));
            told.deny.retain(is_whole);
            told.deny.extend_from_slice(denied);
            Some(SubjectPermission { allow: told.allow, deny: told.deny })
        };
        let permissions = Permissions {
            publish: side(&info.import, &remote.deny_imports),
            subscribe: side(&info.export, &remote.deny_exports),
            ..Permissions::default()
        };
        self.limit(permissions, &self.account(), None)
    }

    /// The CONNECT with the configured credentials.
    fn introduction(
        &self,
        remote: &RemoteLeaf,
        url: &Url,
        info: &ServerInfo,
    ) -> Result<LeafConnect, CloseReason> {
        let (own, mode) = (self.ctx.info.load(), self.ctl().compression.unwrap_or_default());
        let mut connect = LeafConnect {
            version: own.version.clone(),
            server_id: own.server_id.clone(),
            name: own.server_name.clone(),
            domain: own.domain.clone(),
            cluster: self.ctx.cluster_for_leafs(),
            headers: info.headers && own.headers,
            deny_pub: remote.deny_imports.clone(),
            is_hub: remote.hub,
            isolate: remote.request_isolation,
            compress_mode: mode.as_str().to_owned(),
            remote_account: self.account().name.clone(),
            user: url.username.clone().unwrap_or_default(),
            pass: url.password.as_ref().map(|pass| pass.to_string()).unwrap_or_default(),
            protocol: trace::PROTO,
            notices: true,
            ..LeafConnect::default()
        };
        if url.password.is_none() {
            connect.auth_token.clone_from(&connect.user);
        }
        let failed = |e: String| {
            self.log_error(&e);
            CloseReason::AuthenticationViolation
        };
        let credentials = match (remote.credentials.as_str(), remote.nkey.is_empty()) {
            ("", true) => return Ok(connect),
            ("", false) => Credentials::of_seed(&remote.nkey),
            (path, _) => Credentials::load(&self.ctx.hub.env, path),
        };
        let credentials = credentials.map_err(failed)?;
        connect.sig = credentials.sign(info.nonce.as_bytes());
        match credentials.jwt {
            Some(jwt) => connect.jwt = jwt.to_string(),
            None => connect.nkey = credentials.public,
        }
        Ok(connect)
    }
}

/// The name to verify a hub's certificate against. Hubs advertise IP addresses; for those, this is
/// the first host name among the configured URLs.
fn certified(remote: &RemoteLeaf, url: &Url) -> String {
    let name = |url: &Url| url.host_and_port().unwrap_or_default().0;
    let is_name = |host: &String| host.parse::<IpAddr>().is_err();
    let own = name(url);
    match is_name(&own) {
        true => own,
        false => remote.urls.iter().map(name).find(is_name).unwrap_or(own),
    }
}
