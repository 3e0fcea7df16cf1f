//! Starts a server from its options.

use super::accounts::CompiledAccounts;
use super::check::{self, Prepared};
use super::clustering::shares_jetstream;
use super::jetstream::JetStreamError;
use super::{Addresses, Inner, Server, ocsp};
use crate::auth::authenticator::{Authenticator, Policy};
use crate::auth::directory::{Directory, DirectoryError};
use crate::auth::nkey::{CurveKeyPair, KeyPair, Kind};
use crate::auth::password::needs_hashing;
use crate::auth::permissions::CheckerIds;
use crate::auth::users::{ConnectionType, NkeyUser, Permissions, User};
use crate::base::Env;
use crate::base::fs::Gate;
use crate::base::limits::IMPLEMENTATION;
use crate::base::limits::{COMPATIBLE_VERSION, MAX_PAYLOAD_WARN};
use crate::base::lock::{Mutex, Rank};
use crate::base::secret::Secret;
use crate::base::tasks::TaskScope;
use crate::broker::account::{Accounts, GLOBAL_ACCOUNT};
use crate::broker::{CloseReason, Hub};
use crate::config::accounts::ImportError;
use crate::config::options::Options;
use crate::config::validate::InvalidOptions;
use crate::conn::callout::Callout;
use crate::conn::context::Servers;
use crate::conn::issuers::Issuer;
use crate::conn::settings::ListenerSettings;
use crate::conn::{Context, Settings};
use crate::logging::{LogError, LogOptions, Logger, Target};
use crate::monitor::Monitor;
use crate::mqtt::Mqtt;
use crate::ocsp::StapleError;
use crate::operator::resolver::FetchError;
use crate::operator::{AccountError, Operator};
use crate::tls::{self, Certificates, Purpose, TlsError, TlsOptions};
use crate::wire::info::Info;
use crate::wire::transform::TransformError;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Notify, watch};

/// Why a server did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The options ask for a feature that this server does not support yet.
    #[error("{0}")]
    Unsupported(String),
    /// The options contradict each other.
    #[error("{0}")]
    Invalid(#[from] InvalidOptions),
    /// The log cannot be opened.
    #[error("{0}")]
    Log(#[from] LogError),
    /// An account's import is not allowed.
    #[error("account {account:?} can not import {subject:?}: {source}")]
    Import {
        /// The importing account.
        account: String,
        /// The subject in the exporting account.
        subject: String,
        /// Why the import was rejected.
        source: Box<ImportError>,
    },
    /// The users or their permissions are invalid.
    #[error("{0}")]
    Users(#[from] DirectoryError),
    /// The certificates cannot be loaded.
    #[error("{0}")]
    Tls(#[from] TlsError),
    /// The subject mappings are invalid.
    #[error("{0}")]
    Mapping(#[from] TransformError),
    /// A port cannot be opened.
    #[error("Error listening on port: {hostport}, \"{problem}\"")]
    Listen {
        /// Host and port.
        hostport: String,
        /// The system's error.
        problem: String,
    },
    /// The port for the other servers of the cluster cannot be opened.
    #[error("Error listening on router port: {port} - {problem}")]
    Cluster {
        /// The configured port.
        port: i64,
        /// Why listening failed.
        problem: String,
    },
    /// The port for other clusters cannot be opened.
    #[error("Error listening on gateway port: {port} - {problem}")]
    Gateway {
        /// The configured port.
        port: i64,
        /// Why listening failed.
        problem: String,
    },
    /// `gateway.advertise` is not a valid address.
    #[error("Error setting gateway INFO with Gateway.Advertise value of {text}, err={problem}")]
    GatewayAdvertise {
        /// The configured text.
        text: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The port for leaf nodes cannot be opened.
    #[error("Error listening on leafnode port: {port} - {problem}")]
    Leafnode {
        /// The configured port.
        port: i64,
        /// Why listening failed.
        problem: String,
    },
    /// `leafnodes.advertise` is not a valid address.
    #[error("Error setting leafnode INFO with LeafNode.Advertise value of {text}, err={problem}")]
    LeafnodeAdvertise {
        /// The configured text.
        text: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The port for WebSocket cannot be opened.
    #[error("Unable to listen for websocket connections: {0}")]
    ListenWebsocket(String),
    /// `websocket.advertise` is not a valid address.
    #[error("Unable to get websocket connect URLs: {0}")]
    AdvertiseWebsocket(String),
    /// The port for MQTT cannot be opened.
    #[error("Unable to listen for MQTT connections: {0}")]
    ListenMqtt(String),
    /// `client_advertise` is not a valid address.
    #[error("Error setting server INFO with ClientAdvertise value of {text}, err={problem}")]
    Advertise {
        /// The configured text.
        text: String,
        /// What is wrong with it.
        problem: String,
    },
    /// `cluster.advertise` is not a valid address.
    #[error("Error setting route INFO with Cluster.Advertise value of {text}, err={problem}")]
    ClusterAdvertise {
        /// The configured text.
        text: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The server's certificate cannot be stapled.
    #[error(transparent)]
    Staple(#[from] StapleError),
    /// `ocsp_peer` is set without `verify`, so clients present no certificate to check.
    #[error(
        "OCSP peer verification for client connections requires TLS verify (mTLS) to be enabled"
    )]
    OcspPeer,
    /// The account resolver is unusable.
    #[error("{0}")]
    Resolver(#[from] FetchError),
    /// The system account's JWT cannot be used.
    #[error("error resolving system account: {0}")]
    SystemClaims(#[from] AccountError),
    /// The configured system account does not exist.
    #[error("error resolving system account: account missing")]
    SystemAccount,
    /// The provider of a token issuer could never be asked.
    #[error("token issuer {name:?}: {problem}")]
    TokenIssuer {
        /// The issuer's name.
        name: String,
        /// What is wrong with its URL.
        problem: String,
    },
    /// The pid file cannot be written.
    #[error("Could not write pidfile: open {path}: {}", crate::base::fs::reason(source))]
    PidFile {
        /// Its path.
        path: String,
        /// The system's error.
        source: io::Error,
    },
    /// Monitoring cannot be started.
    #[error("Can't start monitoring: {0}")]
    Monitor(String),
    /// The profiling port cannot be opened.
    #[error("error starting profiler: {0}")]
    Profiler(String),
    /// JetStream cannot be started.
    #[error(transparent)]
    JetStream(#[from] JetStreamError),
    /// The start failed after the log was open. The log's last line is this error.
    #[error("{0}")]
    Logged(#[source] Box<StartError>),
}

impl Server {
    /// Like [`Server::start`], in the given environment.
    pub async fn start_in(env: Env, options: Options) -> Result<Self, StartError> {
        let log = Logger::new(&env, &log_options(&options))?;
        Self::start_with_log(env, log, options).await
    }

    /// Like [`Server::start_in`], with a log that is already open.
    pub async fn start_with_log(
        env: Env,
        log: Logger,
        options: Options,
    ) -> Result<Self, StartError> {
        let (start, start_wall_ns) = (env.clock().now(), env.clock().wall_ns());
        let checker_ids = CheckerIds::default();
        let Prepared { settings, accounts: compiled, tls_warnings } =
            check::prepare(&env, options, &checker_ids, load_tls)?;
        let options = settings.options.clone();
        let tasks = TaskScope::new();
        // Only JetStream reaches the disk through the hub.
        let operations = usize::try_from(options.jetstream.concurrent_ios).unwrap_or(0);
        let disk = Gate::new(operations, env.clock());
        let hub =
            Arc::new(Hub::new(env.with_space().gated(&disk).pooled(), log.clone(), tasks.clone()));
        let key = KeyPair::create(&env, Kind::Server);
        let id = key.public();
        let curve_key = CurveKeyPair::create(&env);
        let name = if options.server_name.is_empty() {
            id.to_string()
        } else {
            options.server_name.clone()
        };
        let servers = Servers {
            routes: super::routes::routes(&options),
            gateways: super::gateways::gateways(&options),
            leafs: Some(Arc::default()),
        };
        let accounts = Accounts::new(hub.seed, options.system(), servers.announcers(&hub));
        // Cannot fail: the hub is not shared yet.
        let _ = hub.server_name.set(name.clone());
        let mut info = info(&options, &settings, &id.to_string(), &name);
        info.xkey = curve_key.public().to_string();
        hub.cluster.store(Arc::new(info.cluster.clone()));
        let operator = Operator::new(&hub, &checker_ids, &options)?;
        let ctx = Context::new(hub, accounts, settings, info, operator, servers);
        let ctx = Arc::new(ctx);
        let is_configured = !options.operator.is_on();
        let configured = options.auth_callout.clone().filter(|_| is_configured).map(|callout| {
            let account = match callout.account.as_str() {
                "" => ctx.accounts.global().clone(),
                name => ctx.accounts.get_or_create(name),
            };
            (callout, account)
        });
        if configured.is_some() || !is_configured {
            let callout = Callout::new(&ctx.hub, configured, key, curve_key, &checker_ids);
            // Cannot fail: only this line sets it.
            let _ = ctx.callout.set(Arc::new(callout));
        }
        let jetstream = Arc::default();
        let monitor = Monitor::new(ctx.clone(), Arc::clone(&jetstream), disk, start, start_wall_ns);
        let server = Self(Arc::new(Inner {
            start,
            start_wall_ns,
            monitor: Arc::new(monitor),
            mqtt: Mqtt::start(&ctx),
            env,
            log,
            ctx,
            id,
            name,
            accepting: TaskScope::new(),
            listeners: TaskScope::new(),
            endings: TaskScope::new(),
            tasks,
            checker_ids,
            addresses: Addresses::locked(),
            ended: Notify::new(),
            has_ended: false.into(),
            jetstream,
            unadjusted: Mutex::new(Rank::Leaf, Default::default()),
            store_lock: Mutex::new(Rank::Leaf, None),
            system: OnceLock::new(),
            pause_notices: OnceLock::new(),
            stapling: ocsp::stapling(),
            reloading: tokio::sync::Mutex::new(()),
            reloaded: Notify::new(),
        }));
        server.apply(&options, compiled);
        server.0.ctx.issuers.set(server.issuers_of(&options));
        Box::pin(server.open_accounts(&options)).await?;
        // Renewal tasks must not outlive a failed start.
        Box::pin(server.start_ocsp())
            .await
            .inspect_err(|_| server.0.stapling.tasks.lock().clear())?;
        server.say_hello();
        server.warn(&tls_warnings);
        if let Err(e) = Box::pin(server.open()).await {
            server.0.log.fatal(format_args!("{e}"));
            server.abandon().await;
            return Err(StartError::Logged(Box::new(e)));
        }
        let own = server.clone();
        server.0.listeners.spawn_abortable(async move { own.watch_certificates().await });
        server.0.log.info(format_args!("Server is ready"));
        server.write_ports_file();
        Ok(server)
    }

    fn say_hello(&self) {
        let (log, options) = (&self.0.log, self.options());
        log.info(format_args!("Starting nats-server"));
        log.info(format_args!("  Version:  {COMPATIBLE_VERSION}"));
        log.info(format_args!("  Git:      [{}]", git_commit().unwrap_or("not set")));
        log.info(format_args!("  Server:   {IMPLEMENTATION}"));
        log.debug(format_args!("  Go build: {}", toolchain()));
        if !options.cluster.name.is_empty() {
            log.info(format_args!("  Cluster:  {}", options.cluster.name));
        }
        log.info(format_args!("  Name:     {}", self.0.name));
        log.info(format_args!("  ID:       {}", self.0.id));
        if has_plaintext_passwords(&options) {
            log.warn(format_args!("Plaintext passwords detected, use nkeys or bcrypt"));
        }
        for caution in options.cautions() {
            log.warn(format_args!("{caution}"));
        }
        if !options.config_file.is_empty() {
            let digest = in_brackets(&options.config_digest);
            log.info(format_args!("Using configuration file: {} {digest}", options.config_file));
        }
        self.describe_operators(&options);
        if usize::try_from(options.max_payload).is_ok_and(|n| n > MAX_PAYLOAD_WARN) {
            log.warn(format_args!(
                "Maximum payloads over 8.00 MB are generally discouraged and could lead to poor performance"
            ));
        }
        if let Some(system) = self.0.ctx.accounts.system() {
            log.debug(format_args!("Created system account: {:?}", system.name));
        }
    }

    /// Logs warnings about the configuration.
    pub(super) fn warn(&self, warnings: &[String]) {
        warnings.iter().for_each(|warning| self.0.log.warn(format_args!("{warning}")));
    }

    /// Applies the options that need no listener. A reload does this, too.
    pub(super) fn apply(&self, options: &Options, accounts: CompiledAccounts) {
        let ctx = &self.0.ctx;
        ctx.hub.env.polling().set(options.busy_poll);
        ctx.hub.no_stall.store(options.no_fast_producer_stall, Ordering::Relaxed);
        ctx.hub.no_match_cache.store(options.no_sublist_cache, Ordering::Relaxed);
        ctx.hub.set_max_control_line(usize::try_from(options.max_control_line).unwrap_or(0));
        self.apply_accounts(options, accounts);
    }

    /// Begins to fetch the keys of the token issuers in `options`.
    pub(super) fn issuers_of(&self, options: &Options) -> Vec<Arc<Issuer>> {
        self.0.ctx.issuers.prepare(&self.0.env, &self.0.log, &self.0.listeners, options)
    }

    async fn open(&self) -> Result<(), StartError> {
        let options = self.options();
        check::check_services(&options)?;
        self.write_pid_file()?;
        self.start_profiler().await?;
        self.start_monitor().await?;
        self.start_timers();
        self.find_accounts_on_disk().await;
        self.start_system();
        if shares_jetstream(&options) {
            self.pause_notices();
        }
        match self.start_jetstream(&options).await {
            Err(e) if e.is_no_room() => {
                self.0.log.error(format_args!("{e}"));
                self.start_jetstream_with_room();
            }
            started => started?,
        }
        self.listen_for_mqtt().await?;
        self.listen_for_clients().await?;
        self.start_gateways().await?;
        self.describe_remotes(&options);
        self.start_leafnodes().await?;
        self.listen_for_websocket().await?;
        self.start_routes().await
    }

    fn start_timers(&self) {
        let monitor = self.0.monitor.clone();
        self.0.listeners.spawn_abortable(async move { monitor.watch_usage().await });
        let ctx = self.0.ctx.clone();
        self.0.listeners.spawn_abortable(async move {
            let clock = ctx.hub.env.clock().clone();
            let fire = |due: crate::conn::timers::Due| {
                if let Some(client) = ctx.registry.get(due.cid) {
                    client.fire(due);
                }
            };
            let broken = |due: crate::conn::timers::Due| {
                let cid = due.cid;
                ctx.hub.log.error(format_args!("The timer of cid:{cid} panicked, it is closed"));
                if let Some(client) = ctx.registry.get(cid) {
                    client.close(CloseReason::ReadError);
                }
            };
            ctx.timers.run(&clock, fire, broken).await;
        });
        let server = self.clone();
        self.0.listeners.spawn_abortable(async move { server.save_ocsp().await });
        if self.options().tls.as_ref().is_some_and(|tls| tls.rate_limit > 0) {
            let server = self.clone();
            self.0.listeners.spawn_abortable(async move { server.report_refused_tls().await });
        }
    }

    /// Logs once a second how many connections the rate limit of TLS handshakes refused.
    async fn report_refused_tls(&self) {
        loop {
            self.0.env.clock().sleep(Duration::from_secs(1)).await;
            let refused = self.0.ctx.take_refused_tls();
            if refused > 0 {
                self.0
                    .log
                    .warn(format_args!("Rejected {refused} connections due to TLS rate limiting"));
            }
        }
    }
}

/// The `tls` blocks of all listeners, with their files.
#[derive(Clone, Debug, Default)]
pub(super) struct ListenersTls {
    /// For clients and monitoring.
    pub(super) clients: Option<Arc<Certificates>>,
    pub(super) websocket: Option<Arc<Certificates>>,
    pub(super) mqtt: Option<Arc<Certificates>>,
}

impl ListenersTls {
    /// Warnings for the operator.
    pub(super) fn warnings(&self) -> Vec<String> {
        let blocks = self.clients.iter().chain(&self.websocket).chain(&self.mqtt);
        blocks.flat_map(|tls| tls::warnings(&tls.options)).collect()
    }
}

/// Reads the files of the `tls` blocks. This may take long.
pub(super) fn load_tls(env: &Env, options: &Options) -> Result<ListenersTls, TlsError> {
    let load = |tls: &Option<TlsOptions>, purpose| {
        tls.as_ref().map(|tls| Certificates::load(env, tls, purpose)).transpose()
    };
    let verifies = options.http_authorization.verify;
    Ok(ListenersTls {
        clients: load(&options.tls, Purpose::Monitored { verifies })?,
        websocket: load(&options.websocket.tls, Purpose::Listener)?,
        mqtt: load(&options.mqtt.tls, Purpose::Listener)?,
    })
}

/// The policy for clients over WebSocket.
fn websocket_policy(options: &Options, general: &Policy) -> Policy {
    let block = &options.websocket;
    let own = (&block.username, &block.password, &block.token, &block.no_auth_user);
    policy_of_block(general, block.tls.as_ref(), block.has_own_users().then_some(own))
}

/// The policy for MQTT clients.
fn mqtt_policy(options: &Options, general: &Policy) -> Policy {
    let block = &options.mqtt;
    let own = (&block.username, &block.password, &block.token, &block.no_auth_user);
    policy_of_block(general, block.tls.as_ref(), block.has_own_users().then_some(own))
}

/// The auth policy for a listener. `own` holds its block's user name, password, token and
/// `no_auth_user`, if any. Only the listener's own `tls` block enables certificate mapping.
fn policy_of_block(
    general: &Policy,
    tls: Option<&TlsOptions>,
    own: Option<(&String, &Secret, &Secret, &String)>,
) -> Policy {
    let policy = Policy { tls_map: tls.is_some_and(|tls| tls.map), ..general.clone() };
    let Some((username, password, token, no_auth_user)) = own else { return policy };
    Policy {
        required: true,
        username: username.clone(),
        password: password.clone(),
        token: token.clone(),
        no_auth_user: no_auth_user.clone(),
        ..policy
    }
}

/// The types of connections whose users are found by certificate.
fn mapped_types(options: &Options) -> Vec<ConnectionType> {
    let maps = |tls: &Option<TlsOptions>| tls.as_ref().is_some_and(|tls| tls.map);
    let Options { websocket, mqtt, leafnode: leaf, .. } = options;
    let websocket_on = websocket.port != 0;
    // MQTT and leaf nodes over WebSocket have a certificate only if that listener verifies clients.
    let asks = websocket_on && websocket.tls.as_ref().is_some_and(|tls| tls.verify);
    let by_mqtt = maps(&mqtt.tls) && mqtt.port != 0;
    let own_leafs = !(leaf.username.is_empty() && leaf.nkey.is_empty() && leaf.users.is_empty());
    let by_leaf = maps(&leaf.tls) && leaf.port != 0 && !own_leafs;
    let types = [
        (maps(&options.tls), ConnectionType::Standard),
        (maps(&websocket.tls) && websocket_on, ConnectionType::Websocket),
        (by_mqtt, ConnectionType::Mqtt),
        (by_mqtt && asks, ConnectionType::MqttWs),
        (by_leaf, ConnectionType::Leafnode),
        (by_leaf && asks, ConnectionType::LeafnodeWs),
    ];
    types.into_iter().filter_map(|(maps, connection)| maps.then_some(connection)).collect()
}

/// The configured users, with the auth callout subject denied to those in the callout account: only
/// the server may send callout requests.
fn without_callout(options: &Options) -> (Vec<User>, Vec<NkeyUser>) {
    let (mut users, mut nkeys) = (options.users.clone(), options.nkeys.clone());
    if let Some(callout) = &options.auth_callout {
        let concerned = |account: &Option<String>| {
            account.as_deref().unwrap_or(GLOBAL_ACCOUNT) == callout.account
                || account.is_none() && callout.account.is_empty()
        };
        let deny = |permissions: &mut Option<Arc<Permissions>>| {
            let own = permissions.as_deref().cloned().unwrap_or_default();
            *permissions = Some(Arc::new(own.without_callout()));
        };
        users.iter_mut().filter(|u| concerned(&u.account)).for_each(|u| deny(&mut u.permissions));
        nkeys.iter_mut().filter(|u| concerned(&u.account)).for_each(|u| deny(&mut u.permissions));
    }
    (users, nkeys)
}

/// The settings of connections, from the options and the files loaded for their `tls` block.
pub(super) fn settings(
    env: &Env,
    options: Arc<Options>,
    tls: ListenersTls,
    ids: &CheckerIds,
    generation: u64,
) -> Result<Settings, StartError> {
    for issuer in &options.token_issuers {
        crate::conn::issuers::fetch::check(&issuer.provider)
            .map_err(|problem| StartError::TokenIssuer { name: issuer.name.clone(), problem })?;
    }
    let (users, nkeys) = without_callout(&options);
    let directory =
        Directory::new(&users, &nkeys, options.proxies.as_deref().unwrap_or_default(), ids)?;
    let required = !options.users.is_empty()
        || !options.nkeys.is_empty()
        || !options.username.is_empty()
        || !options.authorization.is_empty()
        || options.auth_callout.is_some()
        || options.asks_for_tokens()
        || options.auth_hooks.clients.is_some()
        || options.operator.is_on();
    let policy = Policy {
        required,
        username: options.username.clone(),
        password: options.password.clone(),
        token: options.authorization.clone(),
        no_auth_user: options.no_auth_user.clone(),
        tls_map: options.tls.as_ref().is_some_and(|tls| tls.map),
        proxy_required: options.proxy_required,
        by_jwt: options.operator.is_on(),
        hook: options.auth_hooks.clients.clone(),
        mapped_types: mapped_types(&options),
    };
    let directory = Arc::new(directory);
    let settings_of = |tls, policy| ListenerSettings {
        tls,
        authenticator: Arc::new(Authenticator::new(directory.clone(), policy)),
    };
    let websocket = settings_of(tls.websocket, websocket_policy(&options, &policy));
    let mqtt = settings_of(tls.mqtt, mqtt_policy(&options, &policy));
    let leafs = super::leafnodes::authenticator(&options, ids)?;
    let leafnode = leafs.clone().unwrap_or_else(|| {
        let policy = policy_of_block(&policy, options.leafnode.tls.as_ref(), None);
        Arc::new(Authenticator::new(directory.clone(), policy))
    });
    let leafnode_ws = leafs.unwrap_or_else(|| websocket.authenticator.clone());
    let authenticator = Arc::new(Authenticator::new(directory, policy));
    Ok(Settings {
        generation,
        followers: Arc::new(watch::Sender::new(())),
        tls: tls.clients,
        authenticator,
        leafnode,
        leafnode_ws,
        websocket,
        mqtt,
        checker_ids: ids.clone(),
        loaded_ns: env.clock().wall_ns(),
        account_indexes: Arc::new(
            options.accounts.iter().map(|it| it.name.clone()).zip(0..).collect(),
        ),
        options,
    })
}

/// The server's INFO, from which each client's own is made.
pub(super) fn info(options: &Options, settings: &Settings, id: &str, name: &str) -> Info {
    let mut info = Info {
        server_id: id.to_owned(),
        server_name: name.to_owned(),
        version: COMPATIBLE_VERSION.to_owned(),
        proto: 1,
        git_commit: git_commit().unwrap_or_default().to_owned(),
        go: toolchain().to_owned(),
        host: options.host.clone(),
        port: options.port,
        cluster: match (options.cluster.name.as_str(), options.cluster.port) {
            // Streams are placed by cluster, so a server that extends its hub is a cluster of its own.
            ("", 0) if options.jetstream.will_extend() => options.server_name.clone(),
            // Tools group and select servers by cluster, and find a single leaf node by its name.
            ("", 0) if !options.leafnode.remotes.is_empty() => options.server_name.clone(),
            ("", 0) => String::new(),
            // An unnamed cluster uses this server's ID until it adopts a peer's cluster name.
            ("", _) => id.to_owned(),
            (name, _) => name.to_owned(),
        },
        domain: options.jetstream.domain.clone(),
        api_lvl: JS_API_LEVEL,
        ..Info::default()
    };
    settings.tell(&mut info);
    info
}

/// The JetStream API level of the compatible release. Clients read it even if JetStream is off.
const JS_API_LEVEL: u32 = 5;

/// Formats the digest of a configuration for log lines, if there is one.
pub(super) fn in_brackets(digest: &str) -> String {
    if digest.is_empty() { String::new() } else { format!("({digest})") }
}

/// The commit from which the server was built, if the build knew it.
pub(crate) fn git_commit() -> Option<&'static str> {
    option_env!("NATS_SERVER_GIT_COMMIT")
}

/// The toolchain that built the server; upstream names Go's here.
pub(crate) fn toolchain() -> &'static str {
    concat!("rustc", env!("NATS_SERVER_RUSTC"))
}

/// The options of the log.
pub(super) fn log_options(options: &Options) -> LogOptions {
    let target = if options.no_log {
        Target::None
    } else if !options.log_file.is_empty() {
        Target::File {
            path: options.log_file.clone().into(),
            size_limit: u64::try_from(options.log_size_limit).unwrap_or(0),
            max_files: usize::try_from(options.log_max_files).unwrap_or(0),
        }
    } else if !options.remote_syslog.is_empty() {
        Target::RemoteSyslog(options.remote_syslog.clone())
    } else if options.syslog {
        Target::Syslog
    } else {
        Target::Stderr
    };
    LogOptions {
        target,
        time: options.logtime,
        utc: options.logtime_utc,
        debug: options.debug,
        trace: options.trace,
        trace_verbose: options.trace_verbose,
        ..LogOptions::default()
    }
}

/// A random name that no configured user has.
pub(super) fn guest_name(env: &Env) -> String {
    const DIGITS: &[u8] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut rng = env.rng();
    let mut digit = || char::from(DIGITS[rng.below(DIGITS.len() as u64) as usize]);
    let digits: String = std::iter::repeat_with(&mut digit).take(8).collect();
    format!("nats-{digits}")
}

/// Whether a password is configured in clear text. Users who authenticate only by certificate have
/// none.
fn has_plaintext_passwords(options: &Options) -> bool {
    let by_certificate = options.tls.as_ref().is_some_and(|tls| tls.map);
    let single = &*options.password;
    let plain = |password: &str| !needs_hashing(password);
    !single.is_empty() && plain(single)
        || options
            .users
            .iter()
            .filter(|user| user.username != options.guest_user)
            .any(|user| plain(&user.password) && !(by_certificate && user.password.is_empty()))
}
