//! Reads a configuration file into [`Options`]. Go: ProcessConfigFile, processConfigFileLine.

use super::accounts::{mappings, parse as accounts};
use super::cautions::quoted_variables;
use super::go::{quote, type_name};
use super::operator::parse as operator;
use super::options::Options;
use super::read::{ConfigError, Cx, Item, Listen, Warning, entries, listen};
use super::websocket;
use super::{authorization, cluster, gateway, http_authorization, jetstream, leafnode, mqtt, tls};
use crate::base::Env;
use crate::conf::{self, ConfError, Map, ValueKind};
use std::fmt;
use std::path::Path;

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
    if cx.errors.is_empty() {
        let block = cx.credentials.take();
        cx.check(options.check_credentials(block));
    }
    quoted_variables(env, map, &mut options.noted);
    options.unsupported.append(&mut cx.unsupported);
    match cx.errors.is_empty() {
        true => Ok(cx.warnings),
        false => Err(ConfigErrors::Invalid { errors: cx.errors, warnings: cx.warnings }),
    }
}

fn system_account(map: &Map, options: &mut Options) -> Result<(), ConfigError> {
    let find = |name: &str| entries(map).find(|item| item.name == name);
    if let Some(item) = find("system_account").or_else(|| find("system")) {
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
    let key = item.key();
    let known = simple(&key, item, options)?
        || logging(&key, item, options)?
        || limits(&key, item, options, cx)?
        || security(&key, item, options, cx)?
        || described(&key, item, options, cx)?
        || subsystem(&key, item, options, cx)?;
    if !known {
        cx.unknown(item);
    }
    Ok(())
}

/// Reads names, listeners and files.
fn simple(key: &str, item: Item<'_>, options: &mut Options) -> Result<bool, ConfigError> {
    match key {
        _ if super::listener::read_address(item, &mut options.host, &mut options.port)? => {}
        "client_advertise" => options.client_advertise = item.text()?,
        "server_name" => options.server_name = item.name_of("server")?,
        "http" => {
            Listen { host: options.http_host, port: options.http_port } = listen(item)?;
        }
        "https" => {
            Listen { host: options.http_host, port: options.https_port } = listen(item)?;
        }
        "http_port" | "monitor_port" => options.http_port = item.integer()?,
        "https_port" => options.https_port = item.integer()?,
        "http_base_path" => options.http_base_path = item.text()?,
        "pidfile" | "pid_file" => options.pid_file = item.text()?,
        "ports_file_dir" => options.ports_file_dir = item.text()?,
        "proxy_protocol" => options.proxy_protocol = item.boolean()?,
        "disable_sublist_cache" | "no_sublist_cache" => {
            options.no_sublist_cache = item.boolean()?
        }
        "no_header_support" => options.no_header_support = item.boolean()?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn logging(key: &str, item: Item<'_>, options: &mut Options) -> Result<bool, ConfigError> {
    match key {
        "debug" => options.debug = item.boolean()?,
        "trace" => options.trace = item.boolean()?,
        "trace_verbose" => {
            options.trace_verbose = item.boolean()?;
            options.trace = options.trace_verbose;
        }
        "trace_headers" => {
            options.trace_headers = item.boolean()?;
            options.trace = options.trace_headers;
        }
        "logtime" => options.logtime = item.boolean()?,
        "logtime_utc" => options.logtime_utc = item.boolean()?,
        "logfile" | "log_file" => options.log_file = item.text()?,
        "logfile_size_limit" | "log_size_limit" => options.log_size_limit = item.integer()?,
        "logfile_max_num" | "log_max_num" => options.log_max_files = item.integer()?,
        "syslog" => options.syslog = item.boolean()?,
        "remote_syslog" => options.remote_syslog = item.text()?,
        "max_traced_msg_len" => options.max_traced_msg_len = item.integer()?,
        "connect_error_reports" => options.connect_error_reports = item.integer()?,
        "reconnect_error_reports" => options.reconnect_error_reports = item.integer()?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn limits(
    key: &str,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<bool, ConfigError> {
    match key {
        "max_control_line" => options.max_control_line = small(item, 0)?,
        "max_payload" => options.max_payload = small(item, -1)?,
        "max_pending" => options.max_pending = item.integer()?,
        "max_connections" | "max_conn" => {
            options.max_conn = match item.integer()? {
                0 => -1,
                limit => limit,
            }
        }
        "max_subscriptions" | "max_subs" => options.max_subs = item.at_least(-1)?,
        "max_sub_tokens" | "max_subscription_tokens" => {
            options.max_sub_tokens = u8::try_from(item.at_least(1)?).map_err(|_| too_big(item))?;
        }
        "publish_rate" => options.publish_rate = Some(super::publish_rate::parse(item)?),
        "max_closed_clients" => options.max_closed_clients = item.at_least(0)?,
        "ping_interval" => options.ping_interval = cx.positive_duration("ping_interval", item),
        "ping_max" => options.max_pings_out = item.integer()?,
        "write_deadline" => options.write_deadline = cx.positive_duration("write_deadline", item),
        "write_timeout" => options.write_timeout = cx.write_timeout(item),
        "no_fast_producer_stall" => options.no_fast_producer_stall = item.boolean()?,
        "lame_duck_duration" => {
            let duration = item.duration("error parsing lame_duck_duration: ")?;
            if duration.0 < 30_000_000_000 {
                return Err(item.error(format!(
                    "invalid lame_duck_duration of {duration}, minimum is 30 seconds"
                )));
            }
            options.lame_duck_duration = duration.to_std();
        }
        "lame_duck_grace_period" => {
            let grace = item.duration("error parsing lame_duck_grace_period: ")?;
            if grace.0 < 0 {
                let message = "invalid lame_duck_grace_period, needs to be positive";
                return Err(item.error(message));
            }
            options.lame_duck_grace_period = grace.to_std();
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn too_big(item: Item<'_>) -> ConfigError {
    item.error(format!("{} value is too big", item.name))
}

/// Reads a number of at most 32 bits that is at least `least`.
fn small(item: Item<'_>, least: i64) -> Result<i32, ConfigError> {
    i32::try_from(item.at_least(least)?).map_err(|_| too_big(item))
}

/// Reads accounts, users and TLS.
fn security(
    key: &str,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<bool, ConfigError> {
    match key {
        "mappings" | "maps" => options.mappings = mappings::parse(item, cx),
        "accounts" => accounts::parse(item, options, cx),
        "authorization" => authorization::top_level(item, options, cx)?,
        "console" => options.console = super::console::parse(item, cx)?,
        "http_authorization" => options.http_authorization = http_authorization::parse(item, cx)?,
        "no_auth_user" => options.no_auth_user = item.text()?,
        // These were read before all others.
        "system_account" | "system" => {}
        "no_system_account" | "no_system" | "no_sys_acc" => {
            options.no_system_account = item.boolean()?
        }
        "tls" => {
            (options.tls, options.tls_timeout) = tls::timed_block(item, tls::Context::Client, cx)?;
        }
        "allow_non_tls" => options.allow_non_tls = item.boolean()?,
        _ => return Ok(false),
    }
    Ok(true)
}

/// Reads what the server announces about itself.
fn described(
    key: &str,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<bool, ConfigError> {
    match key {
        "server_tags" => server_tags(item, options)?,
        "server_metadata" => {
            let map = item.map_or(|| {
                format!("error parsing metadata: unsupported type {}", item.type_name())
            })?;
            for entry in entries(map) {
                if let Some(value) = cx.check(entry.text()) {
                    options.server_metadata.insert(entry.name.to_owned(), value);
                }
            }
        }
        "feature_flags" => {
            let map = item.map_or(|| {
                format!("error parsing feature flags: unsupported type {}", item.type_name())
            })?;
            for entry in entries(map) {
                let flag = entry.boolean_alone().map_err(|_| {
                    let (name, got) = (quote(entry.name), entry.type_name());
                    let what = "error parsing feature flag";
                    entry.error(format!("{what} {name}: expected bool, got {got}"))
                })?;
                options.feature_flags.insert(entry.name.to_owned(), flag);
            }
        }
        _ => return Ok(false),
    }
    Ok(true)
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
            item.error("error parsing tags: unsupported type *conf.token where string is expected")
        })?;
        let tag = tag.trim().to_lowercase();
        if !tag.is_empty() && !options.server_tags.contains(&tag) {
            options.server_tags.push(tag);
        }
    }
    Ok(())
}

/// Reads the keys of subsystems. Returns whether `key` is one of them.
fn subsystem(
    key: &str,
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<bool, ConfigError> {
    let operator = &mut options.operator;
    match key {
        "store_dir" | "storedir" => {
            if !options.store_dir.is_empty() {
                return Err(item.error("Duplicate 'store_dir' configuration"));
            }
            options.store_dir = item.text()?;
        }
        "jetstream" => jetstream::parse(item, options, cx)?,
        "cluster" => cluster::parse(item, options, cx)?,
        "gateway" => gateway::parse(item, &mut options.gateway, cx)?,
        "leaf" | "leafnodes" => leafnode::parse(item, options, cx)?,
        "websocket" | "ws" => websocket::parse(item, &mut options.websocket, cx)?,
        "mqtt" => mqtt::parse(item, &mut options.mqtt, cx)?,
        "default_js_domain" => default_js_domain(item, options, cx)?,
        "operator" | "operators" | "roots" | "root" | "root_operators" | "root_operator" => {
            operator::operators(item, operator, cx)
        }
        "resolver" | "account_resolver" | "accounts_resolver" => {
            operator::resolver(item, operator, cx)?
        }
        "resolver_tls" => operator.resolver_tls = Some(tls::block(item, tls::Context::Client, cx)?),
        "resolver_pinned_accounts" => operator::pinned(item, operator, cx),
        "resolver_preload" => operator::preload(item, operator, cx)?,
        "trusted" | "trusted_keys" => operator::trusted(item, operator, cx),
        "proxies" => options.proxies = Some(operator::proxies(item, cx)?),
        "ocsp" => options.ocsp = Some(operator::ocsp(item, cx)?),
        // Without a block that checks peers by OCSP, the cache has no effect.
        "ocsp_cache" => options.ocsp_cache = Some(operator::ocsp_cache(item)?),
        "prof_port" => options.prof_port = item.integer()?,
        "prof_block_rate" => options.prof_block_rate = item.integer()?,
        "default_sentinel" => options.default_sentinel = item.string()?.into(),
        _ => return Ok(false),
    }
    Ok(true)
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
