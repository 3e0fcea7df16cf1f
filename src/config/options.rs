//! [`Options`] holds all settings of a server, with upstream's defaults.
//!
//! Fields have the names of upstream's `server.Options` in snake case. "Zero" in a comment means
//! "as if not configured". Negative durations become one nanosecond, which expires at once, as they
//! do upstream.

use super::accounts::{AccountOptions, Mapping};
use super::cluster::ClusterOptions;
use super::console::ConsoleOptions;
use super::flags::Flags;
use super::gateway::GatewayOptions;
use super::http_authorization::HttpAuthorization;
use super::jetstream::JetStreamOptions;
use super::leafnode::LeafNodeOptions;
use super::mqtt::MqttOptions;
use super::operator::{AuthCallout, OcspCacheOptions, OcspOptions, OperatorOptions};
use super::token_issuers::TokenIssuer;
use super::void_restrictions::VoidRestrictions;
use super::websocket::WebsocketOptions;
use super::{Secret, Url};
use crate::auth::hook::AuthHooks;
use crate::auth::users::{NkeyUser, Permissions, User};
use crate::base::limits;
use crate::base::limits::IMPLEMENTATION;
use crate::conf::Pos;
use crate::model::Rate;
use crate::tls::TlsOptions;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The system account's name if none is configured.
pub(super) const SYSTEM_ACCOUNT: &str = "$SYS";

/// What happens to a connection whose write timed out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteTimeoutPolicy {
    /// Close clients, and retry for other connections.
    #[default]
    Default,
    /// Close the connection.
    Close,
    /// Retry the write.
    Retry,
}

/// A configured option that this server does not support yet. The server does not start with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported {
    /// Full path of the key (`cluster.pool_size`) or the flag (`--routes`).
    pub key: String,
    /// Its position in the file; `None` for a flag.
    pub pos: Option<Pos>,
}

/// The options of a server.
#[derive(Clone, PartialEq)]
pub struct Options {
    /// Configuration file, as the user named it; empty if there is none.
    pub config_file: String,
    /// `sha256:` digest of the configuration file; empty without one.
    pub config_digest: String,
    /// `-t`: check the configuration and exit.
    pub check_config: bool,
    /// With `check_config`, ignore certificates, keys and folders that do not exist on this machine.
    pub without_certs: bool,
    /// Server name; if empty, the server's id.
    pub server_name: String,
    /// Client bind address.
    pub host: String,
    /// Client port; -1 is random.
    pub port: i64,
    /// Do not listen for clients.
    pub dont_listen: bool,
    /// `host[:port]` announced to clients; if empty, the bind address.
    pub client_advertise: String,
    /// Protocol trace.
    pub trace: bool,
    /// Debug lines.
    pub debug: bool,
    /// Trace includes the system account.
    pub trace_verbose: bool,
    /// Trace shows headers of messages, not their payload.
    pub trace_headers: bool,
    /// No log at all.
    pub no_log: bool,
    /// Do not handle signals.
    pub no_sigs: bool,
    /// Functions of the embedding program that decide who may connect.
    pub auth_hooks: AuthHooks,
    /// Do not cache match results.
    pub no_sublist_cache: bool,
    /// Do not support headers.
    pub no_header_support: bool,
    /// Do not send the first PING early.
    pub disable_short_first_ping: bool,
    /// Begin log lines with the time.
    pub logtime: bool,
    /// Use UTC for that time.
    pub logtime_utc: bool,
    /// Most client connections; -1 allows none.
    pub max_conn: i64,
    /// Most subscriptions per connection; 0 means no limit.
    pub max_subs: i64,
    /// Most tokens in a subscription's subject; 0 means no limit.
    pub max_sub_tokens: u8,
    /// What each client connection may publish.
    pub publish_rate: Option<Rate>,
    /// The guards of permissions log what they would refuse (`permission_guards: warn`).
    pub guards_only_warn: bool,
    /// Users with nkeys, of all accounts.
    pub nkeys: Vec<NkeyUser>,
    /// Users with passwords, of all accounts.
    pub users: Vec<User>,
    /// Accounts in the order of the file; none in operator mode.
    pub accounts: Vec<AccountOptions>,
    /// Subject mappings of the global account.
    pub mappings: Vec<Mapping>,
    /// User of connections without credentials.
    pub no_auth_user: String,
    /// The user that [`Options::admit_guests`] created; empty if there is none.
    pub(crate) guest_user: String,
    /// User JWT for connections that present none.
    pub default_sentinel: Secret,
    /// Name of the system account; empty means `$SYS`.
    pub system_account: String,
    /// Do not create a system account.
    pub no_system_account: bool,
    /// Single user's name.
    pub username: String,
    /// Single user's password, clear text or bcrypt.
    pub password: Secret,
    /// Connections with the single user or token must come through a trusted proxy.
    pub proxy_required: bool,
    /// Connections must begin with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Token, clear text or bcrypt.
    pub authorization: Secret,
    /// Whether there is an `authorization {}` block.
    pub auth_block_defined: bool,
    /// Permissions of users without their own; already applied to [`Options::users`] and
    /// [`Options::nkeys`].
    pub default_permissions: Option<Arc<Permissions>>,
    /// Authentication by a service.
    pub auth_callout: Option<AuthCallout>,
    /// Identity providers whose tokens admit clients.
    pub token_issuers: Vec<TokenIssuer>,
    /// Whether there is a list `token_issuers`. Even an empty one makes clients log in.
    pub token_issuers_defined: bool,
    /// Interval between PINGs.
    pub ping_interval: Duration,
    /// Unanswered PINGs before a connection is stale.
    pub max_pings_out: i64,
    /// Monitoring bind address.
    pub http_host: String,
    /// Monitoring port; 0 is off, -1 random.
    pub http_port: i64,
    /// Prefix of monitoring paths; empty or `/...`.
    pub http_base_path: String,
    /// Monitoring port with TLS; 0 is off, -1 random.
    pub https_port: i64,
    /// Credentials for the monitoring port.
    pub http_authorization: HttpAuthorization,
    /// Logins by the web console.
    pub console: ConsoleOptions,
    /// Time a client has to authenticate.
    pub auth_timeout: Duration,
    /// Longest protocol line, bytes.
    pub max_control_line: i32,
    /// Longest payload with headers, bytes.
    pub max_payload: i32,
    /// Most unwritten output per connection, bytes.
    pub max_pending: i64,
    /// Do not slow down publishers for slow subscribers.
    pub no_fast_producer_stall: bool,
    /// A network thread looks for the next message for a moment, before it sleeps.
    pub busy_poll: bool,
    /// Routes.
    pub cluster: ClusterOptions,
    /// Gateways.
    pub gateway: GatewayOptions,
    /// Leaf nodes.
    pub leafnode: LeafNodeOptions,
    /// JetStream.
    pub jetstream: JetStreamOptions,
    /// Directory for JetStream and resolvers; empty means a temporary one.
    pub store_dir: String,
    /// WebSocket listener.
    pub websocket: WebsocketOptions,
    /// MQTT listener.
    pub mqtt: MqttOptions,
    /// Profiling port; 0 is off.
    pub prof_port: i64,
    /// Sampling rate of Go's block profiler.
    pub prof_block_rate: i64,
    /// File for the process id.
    pub pid_file: String,
    /// Directory for the ports file.
    pub ports_file_dir: String,
    /// Log file.
    pub log_file: String,
    /// Size at which the log file is rotated, bytes; 0 means never.
    pub log_size_limit: i64,
    /// Most rotated log files; 0 keeps all.
    pub log_max_files: i64,
    /// Log to the local syslog.
    pub syslog: bool,
    /// Log to this remote syslog (`udp://host:514`).
    pub remote_syslog: String,
    /// Routes to connect to.
    pub routes: Vec<Url>,
    /// `--routes` as given.
    pub routes_str: String,
    /// TLS for clients and monitoring.
    pub tls: Option<TlsOptions>,
    /// Time for a TLS handshake.
    pub tls_timeout: Duration,
    /// Also accept clients without TLS.
    pub allow_non_tls: bool,
    /// How often the files of all `tls` blocks are checked for changes; `None` never.
    pub tls_watch: Option<Duration>,
    /// How long one write may take.
    pub write_deadline: Duration,
    /// What happens to a client whose write timed out.
    pub write_timeout: WriteTimeoutPolicy,
    /// Number of closed connections kept for /connz.
    pub max_closed_clients: i64,
    /// How long lame duck mode spreads the closing of connections.
    pub lame_duck_duration: Duration,
    /// Wait before lame duck mode closes the first connection.
    pub lame_duck_grace_period: Duration,
    /// Most bytes of a traced message; 0 means no limit.
    pub max_traced_msg_len: i64,
    /// Operator mode.
    pub operator: OperatorOptions,
    /// Every n-th failed first connection is logged.
    pub connect_error_reports: i64,
    /// Every n-th failed reconnection is logged.
    pub reconnect_error_reports: i64,
    /// `server_tags`, lower case, in order, without repeats.
    pub server_tags: Vec<String>,
    /// `server_metadata`.
    pub server_metadata: BTreeMap<String, String>,
    /// `feature_flags`.
    pub feature_flags: BTreeMap<String, bool>,
    /// OCSP stapling; `None` is upstream's automatic mode.
    pub ocsp: Option<OcspOptions>,
    /// OCSP response cache.
    pub ocsp_cache: Option<OcspCacheOptions>,
    /// Trusted proxies (public nkeys); `None` without a `proxies {}` block.
    pub proxies: Option<Vec<String>>,
    /// The configuration file and included files that are empty.
    pub(super) empty_files: Vec<String>,
    /// Texts for [`Options::cautions`].
    pub(super) noted: Vec<String>,
    pub(super) void_restrictions: VoidRestrictions,
    pub(super) unsupported: Vec<Unsupported>,
    pub(super) flags: Flags,
}

impl Options {
    /// The metadata that the server shows: `server_metadata`, and which implementation it is.
    pub fn metadata(&self) -> BTreeMap<String, String> {
        let mut metadata = self.server_metadata.clone();
        metadata.entry("implementation".to_owned()).or_insert_with(|| IMPLEMENTATION.to_owned());
        metadata
    }

    /// Configured options that are not supported yet, in the order in which they were read.
    pub fn unsupported(&self) -> &[Unsupported] {
        &self.unsupported
    }

    /// Options without any value; defaults are set later.
    pub(super) fn unset() -> Self {
        Self {
            config_file: String::new(),
            config_digest: String::new(),
            check_config: false,
            without_certs: false,
            server_name: String::new(),
            host: String::new(),
            port: 0,
            dont_listen: false,
            client_advertise: String::new(),
            trace: false,
            debug: false,
            trace_verbose: false,
            trace_headers: false,
            no_log: false,
            no_sigs: false,
            auth_hooks: AuthHooks::default(),
            no_sublist_cache: false,
            no_header_support: false,
            disable_short_first_ping: false,
            logtime: true,
            logtime_utc: false,
            max_conn: 0,
            max_subs: 0,
            max_sub_tokens: 0,
            publish_rate: None,
            guards_only_warn: false,
            nkeys: Vec::new(),
            users: Vec::new(),
            accounts: Vec::new(),
            mappings: Vec::new(),
            no_auth_user: String::new(),
            guest_user: String::new(),
            default_sentinel: Secret::default(),
            system_account: String::new(),
            no_system_account: false,
            username: String::new(),
            password: Secret::default(),
            proxy_required: false,
            proxy_protocol: false,
            authorization: Secret::default(),
            auth_block_defined: false,
            default_permissions: None,
            auth_callout: None,
            token_issuers: Vec::new(),
            token_issuers_defined: false,
            ping_interval: Duration::ZERO,
            max_pings_out: 0,
            http_host: String::new(),
            http_port: 0,
            http_base_path: String::new(),
            https_port: 0,
            http_authorization: HttpAuthorization::default(),
            console: ConsoleOptions::default(),
            auth_timeout: Duration::ZERO,
            max_control_line: 0,
            max_payload: 0,
            max_pending: 0,
            no_fast_producer_stall: false,
            busy_poll: true,
            cluster: ClusterOptions::default(),
            gateway: GatewayOptions::default(),
            leafnode: LeafNodeOptions::default(),
            jetstream: JetStreamOptions::default(),
            store_dir: String::new(),
            websocket: WebsocketOptions::default(),
            mqtt: MqttOptions::default(),
            prof_port: 0,
            prof_block_rate: 0,
            pid_file: String::new(),
            ports_file_dir: String::new(),
            log_file: String::new(),
            log_size_limit: 0,
            log_max_files: 0,
            syslog: false,
            remote_syslog: String::new(),
            routes: Vec::new(),
            routes_str: String::new(),
            tls: None,
            tls_timeout: Duration::ZERO,
            allow_non_tls: false,
            tls_watch: Some(limits::TLS_WATCH),
            write_deadline: Duration::ZERO,
            write_timeout: WriteTimeoutPolicy::Default,
            max_closed_clients: 0,
            lame_duck_duration: Duration::ZERO,
            lame_duck_grace_period: Duration::ZERO,
            max_traced_msg_len: 0,
            operator: OperatorOptions::default(),
            connect_error_reports: 0,
            reconnect_error_reports: 0,
            server_tags: Vec::new(),
            server_metadata: BTreeMap::new(),
            feature_flags: BTreeMap::new(),
            ocsp: None,
            ocsp_cache: None,
            proxies: None,
            empty_files: Vec::new(),
            noted: Vec::new(),
            void_restrictions: VoidRestrictions::default(),
            unsupported: Vec::new(),
            flags: Flags::default(),
        }
    }

    /// Sets upstream's defaults where nothing is configured. Go: setBaselineOptions.
    pub fn fill_defaults(&mut self) {
        super::listener::fill_defaults(
            &mut self.host,
            &self.tls,
            &mut self.tls_timeout,
            &mut self.auth_timeout,
        );
        default_to(&mut self.http_host, self.host.clone());
        default_to(&mut self.port, i64::from(limits::DEFAULT_PORT));
        default_to(&mut self.max_conn, limits::MAX_CONNECTIONS as i64);
        default_to(&mut self.ping_interval, limits::PING_INTERVAL);
        default_to(&mut self.max_pings_out, limits::PING_MAX_OUT as i64);
        default_to(&mut self.max_control_line, limits::MAX_CONTROL_LINE as i32);
        default_to(&mut self.max_payload, limits::MAX_PAYLOAD as i32);
        default_to(&mut self.max_pending, limits::MAX_PENDING as i64);
        default_to(&mut self.write_deadline, limits::WRITE_DEADLINE);
        default_to(&mut self.max_closed_clients, limits::MAX_CLOSED_CLIENTS as i64);
        default_to(&mut self.lame_duck_duration, limits::LAME_DUCK_DURATION);
        default_to(&mut self.lame_duck_grace_period, limits::LAME_DUCK_GRACE);
        default_to(&mut self.connect_error_reports, 3600);
        default_to(&mut self.reconnect_error_reports, 1);
        self.fill_block_defaults();
    }

    /// The name of the system account, if there is one. As upstream, a configured account with the
    /// default name is the system account even with `no_sys_acc`.
    pub fn system(&self) -> Option<&str> {
        if !self.system_account.is_empty() {
            return Some(&self.system_account);
        }
        let configured = self.accounts.iter().any(|account| account.name == SYSTEM_ACCOUNT);
        (configured || !self.no_system_account).then_some(SYSTEM_ACCOUNT)
    }

    /// Creates a user in the global account for clients without credentials, if accounts are only
    /// configured to define users of the system account. Everybody else can then still connect
    /// without credentials. Go: configureAccounts.
    pub(crate) fn admit_guests(&mut self, name: impl FnOnce() -> String) {
        let system = self.system();
        let only_system =
            matches!(&self.accounts[..], [account] if Some(account.name.as_str()) == system);
        let wants_logins = self.auth_block_defined || self.asks_for_tokens();
        if !only_system || !self.no_auth_user.is_empty() || wants_logins {
            return;
        }
        self.guest_user = name();
        self.no_auth_user.clone_from(&self.guest_user);
        let password = self.guest_user.chars().rev().collect::<String>().into();
        let username = self.guest_user.clone();
        self.users.push(User { username, password, ..User::default() });
    }

    fn fill_block_defaults(&mut self) {
        let system = self.system().map(str::to_owned);
        self.cluster.fill_defaults(system.as_deref());
        self.gateway.fill_defaults();
        self.leafnode.fill_defaults();
        self.jetstream.fill_defaults();
        if self.websocket.port != 0 {
            default_to(&mut self.websocket.host, limits::DEFAULT_HOST.to_owned());
        }
        if self.mqtt.port != 0 {
            default_to(&mut self.mqtt.host, limits::DEFAULT_HOST.to_owned());
            default_to(&mut self.mqtt.tls_timeout, limits::TLS_TIMEOUT);
        }
    }
}

impl Default for Options {
    /// Upstream's defaults.
    fn default() -> Self {
        let mut options = Self::unset();
        options.fill_defaults();
        options
    }
}

/// Leaves out secrets and long lists.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("config_file", &self.config_file)
            .field("server_name", &self.server_name)
            .field("host", &self.host)
            .field("port", &self.port)
            .field("http_port", &self.http_port)
            .field("https_port", &self.https_port)
            .field("tls", &self.tls.is_some())
            .field("users", &self.users.len())
            .field("nkeys", &self.nkeys.len())
            .field("accounts", &self.accounts.len())
            .finish_non_exhaustive()
    }
}

/// Sets `slot` to `value` if it has none.
pub(super) fn default_to<T: Default + PartialEq>(slot: &mut T, value: T) {
    if *slot == T::default() {
        *slot = value;
    }
}
