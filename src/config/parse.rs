//! Reads a configuration file into [`Options`]. Go: ProcessConfigFile, processConfigFileLine.

use super::accounts::{mappings, parse as accounts};
use super::cautions::note_quotes;
use super::go::{quote, type_name};
use super::operator::parse as operator;
use super::options::Options;
use super::read::{ConfigError, Cx, Item, Listen, TEXT, Warning, entries, listen};
use super::schema::{Clients, Limits, Logging, Monitoring, OperatorMode, Servers, Users};
use super::websocket;
use super::{authorization, cluster, gateway, http_authorization, jetstream, leafnode, mqtt, tls};
use crate::base::Env;
use crate::base::limits::TLS_WATCH;
use crate::conf::{self, ConfError, Map, ValueKind};
use std::fmt;
use std::path::Path;
use std::time::Duration;

/// Why a configuration file cannot be used. Formats like upstream's errors.
#[derive(Debug)]
pub enum ConfigErrors {
    /// The file cannot be read or parsed.
    Syntax(ConfError),
    /// The file has invalid settings.
    Invalid {
        /// All errors, in the order of the file.
        errors: Vec<ConfigError>,
        /// All warnings.
        warnings: Vec<Warning>,
    },
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax(e) => write!(f, "{e}"),
            Self::Invalid { errors, warnings } => {
                warnings.iter().chain(errors).try_for_each(|e| writeln!(f, "{e}"))
            }
        }
    }
}

impl std::error::Error for ConfigErrors {}

impl From<ConfError> for ConfigErrors {
    fn from(e: ConfError) -> Self {
        Self::Syntax(e)
    }
}

/// Reads a file and sets defaults.
pub fn load(env: &Env, path: &str) -> Result<(Options, Vec<Warning>), ConfigErrors> {
    let mut options = Options::unset();
    let warnings = load_over(env, path, &mut options)?;
    options.fill_defaults();
    Ok((options, warnings))
}

/// Reads configuration text and sets defaults.
pub fn load_str(env: &Env, text: &str) -> Result<(Options, Vec<Warning>), ConfigErrors> {
    let mut options = Options::unset();
    let map = conf::parse_str(env, text)?;
    let warnings = apply(env, "", &map, &mut options)?;
    options.fill_defaults();
    Ok((options, warnings))
}

/// Reads a file into options that may already hold flags. Does not set defaults.
pub(super) fn load_over(
    env: &Env,
    path: &str,
    options: &mut Options,
) -> Result<Vec<Warning>, ConfigErrors> {
    options.config_file = path.to_owned();
    let (map, empty_includes) = conf::read_file(env, Path::new(path))?;
    options.config_digest = conf::digest(&map);
    if map.is_empty() {
        options.empty_files.push(path.to_owned());
    }
    options.empty_files.extend(empty_includes);
    apply(env, path, &map, options)
}

fn apply(
    env: &Env,
    path: &str,
    map: &Map,
    options: &mut Options,
) -> Result<Vec<Warning>, ConfigErrors> {
    let mut cx = Cx::new(env);
    cx.without_certs = options.without_certs;
    if map.is_empty() {
        let message = format!("{path}: config has no values or is empty");
        cx.warnings.push(Warning { pos: None, message });
    }
    // Read the system account first, because other settings depend on it.
    cx.check_with(|_| system_account(map, options));
    for item in entries(map) {
        cx.check_with(|cx| top_level(item, options, cx));
    }
    operator::complete(&mut options.operator, &mut options.system_account);
    check_callout_accounts(options, &mut cx);
    cx.check(options.http_authorization.check(options));
    note_quotes(&mut cx, map, &mut options.noted);
    cx.void_restrictions.note_empty_files(map, &options.empty_files);
    options.void_restrictions = std::mem::take(&mut cx.void_restrictions);
    options.unsupported.append(&mut cx.unsupported);
    match cx.errors.is_empty() {
        true => Ok(cx.warnings),
        false => Err(ConfigErrors::Invalid { errors: cx.errors, warnings: cx.warnings }),
    }
}

fn system_account(map: &Map, options: &mut Options) -> Result<(), ConfigError> {
    let find = |name: &str| entries(map).find(|item| item.name == name);
    if let Some(item) = Users::SystemAccount.names().iter().copied().find_map(find) {
        let name = item.string().map_err(|_| item.error("system account name must be a string"))?;
        options.system_account = name.to_owned();
    }
    Ok(())
}

fn check_callout_accounts(options: &Options, cx: &mut Cx<'_>) {
    let Some(callout) = &options.auth_callout else { return };
    for name in &callout.allowed_accounts {
        // Mappings for the global account make it one of the configured accounts.
        let global = name == "$G" && !options.mappings.is_empty();
        if !global && !options.accounts.iter().any(|account| account.name == *name) {
            let name = quote(name);
            let message =
                format!("auth_callout allowed account {name} not found in configured accounts");
            cx.error(ConfigError { pos: None, message });
        }
    }
}

fn top_level(item: Item<'_>, options: &mut Options, cx: &mut Cx<'_>) -> Result<(), ConfigError> {
    let name = item.key();
    if let Some(key) = Clients::find(&name) {
        clients(key, item, options, cx)
    } else if let Some(key) = Limits::find(&name) {
        limits(key, item, options, cx)
    } else if let Some(key) = Users::find(&name) {
        users(key, item, options, cx)
    } else if let Some(key) = OperatorMode::find(&name) {
        operator_mode(key, item, options, cx)
    } else if let Some(key) = Servers::find(&name) {
        servers(key, item, options, cx)
    } else if let Some(key) = Monitoring::find(&name) {
        monitoring(key, item, options, cx)
    } else if let Some(key) = Logging::find(&name) {
        logging(key, item, options)
    } else {
        cx.unknown(item);
        Ok(())
    }
}

fn clients(
    key: Clients,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    match key {
        Clients::Listen => Listen { host: options.host, port: options.port } = listen(item)?,
        Clients::Host => options.host = item.text()?,
        Clients::Port => options.port = item.integer()?,
        Clients::ClientAdvertise => options.client_advertise = item.text()?,
        Clients::Tls => {
            (options.tls, options.tls_timeout) = tls::timed_block(item, tls::Context::Client, cx)?;
        }
        Clients::TlsWatch => options.tls_watch = tls_watch(item)?,
        Clients::AllowNonTls => options.allow_non_tls = item.boolean()?,
        Clients::Ocsp => options.ocsp = Some(operator::ocsp(item, cx)?),
        // Without a block that checks peers by OCSP, the cache has no effect.
        Clients::OcspCache => options.ocsp_cache = Some(operator::ocsp_cache(item)?),
        Clients::ProxyProtocol => options.proxy_protocol = item.boolean()?,
        Clients::NoHeaderSupport => options.no_header_support = item.boolean()?,
        Clients::Websocket => websocket::parse(item, &mut options.websocket, cx)?,
        Clients::Mqtt => mqtt::parse(item, &mut options.mqtt, cx)?,
    }
    Ok(())
}

fn limits(
    key: Limits,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    match key {
        Limits::MaxConnections => {
            options.max_conn = match item.integer()? {
                0 => -1,
                limit => limit,
            }
        }
        Limits::MaxSubscriptions => options.max_subs = item.at_least(-1)?,
        Limits::MaxSubscriptionTokens => {
            options.max_sub_tokens = u8::try_from(item.at_least(1)?).map_err(|_| too_big(item))?;
        }
        Limits::MaxControlLine => options.max_control_line = small(item, 0)?,
        Limits::MaxPayload => options.max_payload = small(item, -1)?,
        Limits::MaxPending => options.max_pending = item.integer()?,
        Limits::PublishRate => options.publish_rate = Some(super::publish_rate::parse(item)?),
        Limits::PermissionGuards => {
            options.guards_only_warn =
                match item.text().unwrap_or_default().to_ascii_lowercase().as_str() {
                    "enforce" => false,
                    "warn" => true,
                    _ => return Err(item.error("permission_guards must be enforce or warn")),
                }
        }
        Limits::PingInterval => options.ping_interval = cx.positive_duration("ping_interval", item),
        Limits::PingMax => options.max_pings_out = item.integer()?,
        Limits::WriteDeadline => {
            options.write_deadline = cx.positive_duration("write_deadline", item);
        }
        Limits::WriteTimeout => options.write_timeout = cx.write_timeout(item),
        Limits::BusyPoll => options.busy_poll = item.boolean()?,
        Limits::NoFastProducerStall => options.no_fast_producer_stall = item.boolean()?,
        Limits::DisableSublistCache => options.no_sublist_cache = item.boolean()?,
        Limits::LameDuckDuration => {
            let duration = item.duration("error parsing lame_duck_duration: ")?;
            if duration.0 < 30_000_000_000 {
                return Err(item.error(format!(
                    "invalid lame_duck_duration of {duration}, minimum is 30 seconds"
                )));
            }
            options.lame_duck_duration = duration.to_std();
        }
        Limits::LameDuckGracePeriod => {
            let grace = item.duration("error parsing lame_duck_grace_period: ")?;
            if grace.0 < 0 {
                let message = "invalid lame_duck_grace_period, needs to be positive";
                return Err(item.error(message));
            }
            options.lame_duck_grace_period = grace.to_std();
        }
    }
    Ok(())
}

fn tls_watch(item: Item<'_>) -> Result<Option<Duration>, ConfigError> {
    if let Ok(is_on) = item.boolean() {
        return Ok(is_on.then_some(TLS_WATCH));
    }
    match item.duration("error parsing tls_watch: ")? {
        period if period.0 < 10_000_000 => {
            Err(item.error("tls_watch must be at least \"10ms\"; false turns it off"))
        }
        period => Ok(Some(period.to_std())),
    }
}

fn too_big(item: Item<'_>) -> ConfigError {
    item.error(format!("{} value is too big", item.name))
}

/// Reads a number of at most 32 bits that is at least `least`.
fn small(item: Item<'_>, least: i64) -> Result<i32, ConfigError> {
    i32::try_from(item.at_least(least)?).map_err(|_| too_big(item))
}

fn users(
    key: Users,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    match key {
        Users::Authorization => authorization::top_level(item, options, cx)?,
        Users::Accounts => accounts::parse(item, options, cx),
        Users::TokenIssuers => super::token_issuers::parse(item, options, cx)?,
        Users::NoAuthUser => options.no_auth_user = item.word()?,
        // This was read before all others.
        Users::SystemAccount => {}
        Users::NoSystemAccount => options.no_system_account = item.boolean()?,
        Users::Mappings => options.mappings = mappings::parse(item, cx),
        Users::Proxies => options.proxies = Some(operator::proxies(item, cx)?),
    }
    Ok(())
}

fn operator_mode(
    key: OperatorMode,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    let operator = &mut options.operator;
    match key {
        OperatorMode::Operator => operator::operators(item, operator, cx),
        OperatorMode::TrustedKeys => operator::trusted(item, operator, cx),
        OperatorMode::Resolver => operator::resolver(item, operator, cx)?,
        OperatorMode::ResolverPreload => operator::preload(item, operator, cx)?,
        OperatorMode::ResolverTls => {
            operator.resolver_tls = Some(tls::block(item, tls::Context::Client, cx)?);
        }
        OperatorMode::ResolverPinnedAccounts => operator::pinned(item, operator, cx),
        OperatorMode::DefaultSentinel => options.default_sentinel = item.string()?.into(),
    }
    Ok(())
}

fn servers(
    key: Servers,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    match key {
        Servers::ServerName => options.server_name = item.name_of("server")?,
        Servers::ServerTags => server_tags(item, options)?,
        Servers::ServerMetadata => server_metadata(item, options, cx)?,
        Servers::Cluster => cluster::parse(item, options, cx)?,
        Servers::Gateway => gateway::parse(item, &mut options.gateway, cx)?,
        Servers::Leafnodes => leafnode::parse(item, options, cx)?,
        Servers::JetStream => jetstream::parse(item, options, cx)?,
        Servers::StoreDir => {
            if !options.store_dir.is_empty() {
                return Err(item.error("Duplicate 'store_dir' configuration"));
            }
            options.store_dir = item.text()?;
        }
        Servers::DefaultJsDomain => default_js_domain(item, options, cx)?,
        Servers::FeatureFlags => feature_flags(item, options)?,
    }
    Ok(())
}

fn monitoring(
    key: Monitoring,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    match key {
        Monitoring::Http => {
            Listen { host: options.http_host, port: options.http_port } = listen(item)?;
        }
        Monitoring::Https => {
            Listen { host: options.http_host, port: options.https_port } = listen(item)?;
        }
        Monitoring::HttpPort => options.http_port = item.integer()?,
        Monitoring::HttpsPort => options.https_port = item.integer()?,
        Monitoring::HttpBasePath => options.http_base_path = item.text()?,
        Monitoring::HttpAuthorization => {
            options.http_authorization = http_authorization::parse(item, cx)?;
        }
        Monitoring::Console => options.console = super::console::parse(item, cx)?,
        Monitoring::MaxClosedClients => options.max_closed_clients = item.at_least(0)?,
        Monitoring::ProfPort => options.prof_port = item.integer()?,
        Monitoring::ProfBlockRate => options.prof_block_rate = item.integer()?,
        Monitoring::PidFile => options.pid_file = item.text()?,
        Monitoring::PortsFileDir => options.ports_file_dir = item.text()?,
    }
    Ok(())
}

fn logging(key: Logging, item: Item<'_>, options: &mut Options) -> Result<(), ConfigError> {
    match key {
        Logging::LogFile => options.log_file = item.text()?,
        Logging::LogfileSizeLimit => options.log_size_limit = item.integer()?,
        Logging::LogfileMaxNum => options.log_max_files = item.integer()?,
        Logging::Syslog => options.syslog = item.boolean()?,
        Logging::RemoteSyslog => options.remote_syslog = item.text()?,
        Logging::Logtime => options.logtime = item.boolean()?,
        Logging::LogtimeUtc => options.logtime_utc = item.boolean()?,
        Logging::Debug => options.debug = item.boolean()?,
        Logging::Trace => options.trace = item.boolean()?,
        Logging::TraceVerbose => {
            options.trace_verbose = item.boolean()?;
            options.trace = options.trace_verbose;
        }
        Logging::TraceHeaders => {
            options.trace_headers = item.boolean()?;
            options.trace = options.trace_headers;
        }
        Logging::MaxTracedMsgLen => options.max_traced_msg_len = item.integer()?,
        Logging::ConnectErrorReports => options.connect_error_reports = item.integer()?,
        Logging::ReconnectErrorReports => options.reconnect_error_reports = item.integer()?,
    }
    Ok(())
}

/// Reads tags; makes them lower-case and removes repeats, but keeps their order.
fn server_tags(item: Item<'_>, options: &mut Options) -> Result<(), ConfigError> {
    let items = match item.kind() {
        ValueKind::Array(_) => item.elements(),
        _ if item.string().is_ok() => vec![item],
        other => {
            let got = type_name(other);
            return Err(item.error(format!("error parsing tags: unsupported type {got}")));
        }
    };
    for element in items {
        let tag = element.string().map_err(|_| {
            let what = "unsupported type *conf.token where string is expected";
            element.reported_at(item).takes(TEXT, format!("error parsing tags: {what}"))
        })?;
        let tag = tag.trim().to_lowercase();
        if !tag.is_empty() && !options.server_tags.contains(&tag) {
            options.server_tags.push(tag);
        }
    }
    Ok(())
}

fn server_metadata(
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    let map =
        item.map_or(|| format!("error parsing metadata: unsupported type {}", item.type_name()))?;
    for entry in entries(map) {
        if let Some(value) = cx.check(entry.text()) {
            options.server_metadata.insert(entry.name.to_owned(), value);
        }
    }
    Ok(())
}

/// Keeps unknown flags, too: a reload refuses to change any of them.
fn feature_flags(item: Item<'_>, options: &mut Options) -> Result<(), ConfigError> {
    let map = item
        .map_or(|| format!("error parsing feature flags: unsupported type {}", item.type_name()))?;
    for entry in entries(map) {
        let flag = entry.boolean_alone().map_err(|_| {
            let (name, got) = (quote(entry.name), entry.type_name());
            let what = "error parsing feature flag";
            entry.error(format!("{what} {name}: expected bool, got {got}"))
        })?;
        options.feature_flags.insert(entry.name.to_owned(), flag);
    }
    Ok(())
}

fn default_js_domain(
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    let map = item.map_or(|| {
        format!("error default_js_domain config: unsupported type {}", item.type_name())
    })?;
    for entry in entries(map) {
        // Upstream reports the position of the block here, not that of the entry.
        if let Some(domain) = cx.check(entry.reported_at(item).text()) {
            let account = entry.name.to_owned();
            options.jetstream.account_default_domain.insert(account, domain);
        }
    }
    Ok(())
}
