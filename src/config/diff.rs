//! Compares two [`Options`] for a reload, option by option. Go: server/reload.go diffOptions.
//!
//! The server swaps in the new options as a whole. A part that must act on a change compares its
//! own options.

mod jetstream;
mod leafnode;
mod operator;
mod show;
mod tls;

use super::cluster::ClusterOptions;
use super::gateway::{GatewayOptions, RemoteGateway};
use super::mqtt::MqttOptions;
use super::options::{Options, SYSTEM_ACCOUNT, Unsupported};
use super::websocket::WebsocketOptions;
use crate::base::sorted::Sort as _;
use crate::tls::TlsOptions;
use show::Show;
use std::time::Duration;

/// Why a reload is refused; the running options stay.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReloadError {
    /// The option can only be set at start.
    #[error("config reload not supported for {field}: old={old}, new={new}")]
    Fixed {
        /// Upstream's name of the option.
        field: &'static str,
        /// The running value.
        old: String,
        /// The refused value.
        new: String,
    },
    /// The new value is wrong.
    #[error("{0}")]
    Invalid(String),
    /// The file now asks for a subsystem that does not exist yet.
    #[error("{}", not_supported(.0))]
    Unsupported(Unsupported),
}

/// The error message for a start or reload that uses an unsupported option.
pub fn not_supported(unsupported: &Unsupported) -> String {
    match &unsupported.pos {
        Some(pos) => format!("{pos}: {:?} is not supported yet", unsupported.key),
        None => format!("{} is not supported yet", unsupported.key),
    }
}

/// The log lines for a changed option; none if it is unchanged.
type Compared = Result<Vec<String>, ReloadError>;

/// Compares every option. The destructuring is exhaustive, so a new option does not compile until
/// its reload behavior is declared.
macro_rules! compare {
    ($old:ident, $new:ident: $($option:ident: $compare:expr,)*) => {{
        let Options { $($option: _),* } = $new;
        [$(compared(&$old.$option, &$new.$option, $compare)),*]
    }};
}

/// Compares validated options and returns one log line per change, in upstream's order.
/// `same_tls_files` is whether the certificates and keys are identical to the loaded ones.
///
/// # Errors
/// If an option changed that can only be set at start.
pub fn reload_diff(old: &Options, new: &Options, same_tls_files: bool) -> Compared {
    if let Some(unsupported) = new.unsupported().first() {
        return Err(ReloadError::Unsupported(unsupported.clone()));
    }
    let compared = compare! { old, new:
        // Bookkeeping about how the options were loaded.
        config_file: ignored,
        config_digest: ignored,
        check_config: ignored,
        without_certs: ignored,
        empty_files: ignored,
        noted: ignored,
        void_restrictions: ignored,
        flags: ignored,
        unsupported: ignored,
        // Files cannot set these.
        no_log: ignored,
        no_sigs: ignored,
        auth_hooks: ignored,
        disable_short_first_ping: ignored,
        routes_str: ignored,
        // In upstream's order from here.
        server_name: fixed("ServerName"),
        host: fixed("Host"),
        port: fixed("Port"),
        dont_listen: fixed("DontListen"),
        client_advertise: client_advertise,
        trace: told("trace"),
        debug: told("debug"),
        trace_verbose: told("trace_verbose"),
        trace_headers: told("trace_headers"),
        no_sublist_cache: fixed("NoSublistCache"),
        no_header_support: fixed("NoHeaderSupport"),
        logtime: told("logtime"),
        logtime_utc: told("logtime_utc"),
        max_conn: told("max_connections"),
        max_subs: fixed("MaxSubs"),
        max_sub_tokens: fixed("MaxSubTokens"),
        publish_rate: changed("publish_rate"),
        guards_only_warn: changed("permission_guards"),
        nkeys: |old, new| Ok(noted(!same_set(old, new, |user| &user.nkey), "authorization nkey users")),
        // Every reload rechecks all users and accounts, so these are always logged.
        users: |_, _| Ok(noted(true, "authorization users")),
        accounts: |_, _| Ok(noted(true, "accounts")),
        mappings: ignored,
        default_permissions: ignored,
        auth_block_defined: ignored,
        no_auth_user: |_, _| no_auth_user(old, new),
        guest_user: ignored,
        default_sentinel: changed("default_sentinel"),
        system_account: system_account,
        no_system_account: fixed("NoSystemAccount"),
        username: changed("authorization username"),
        password: changed("authorization password"),
        proxy_required: fixed("ProxyRequired"),
        proxy_protocol: fixed("ProxyProtocol"),
        authorization: changed("authorization token"),
        auth_callout: fixed("AuthCallout"),
        token_issuers: changed("token_issuers"),
        token_issuers_defined: ignored,
        ping_interval: told("ping_interval"),
        max_pings_out: told("ping_max"),
        http_host: fixed("HTTPHost"),
        http_port: fixed("HTTPPort"),
        http_base_path: fixed("HTTPBasePath"),
        https_port: fixed("HTTPSPort"),
        http_authorization: changed("http_authorization"),
        console: changed("console"),
        auth_timeout: seconds("authorization timeout"),
        max_control_line: told("max_control_line"),
        max_payload: told("max_payload"),
        max_pending: fixed("MaxPending"),
        no_fast_producer_stall: |old, new| {
            let text = format!("fast producers will {}be stalled", if *new { "not " } else { "" });
            Ok(noted(old != new, &text))
        },
        busy_poll: changed("busy_poll"),
        cluster: cluster,
        gateway: gateway,
        leafnode: leafnode::compare,
        websocket: websocket,
        mqtt: mqtt,
        routes: |old, new| Ok(noted(old != new, "cluster routes")),
        operator: operator::compare,
        proxies: |old, new| Ok(proxies(old.as_deref(), new.as_deref())),
        jetstream: |_, _| jetstream::compare(old, new),
        // Compared with the block above.
        store_dir: ignored,
        prof_port: fixed("ProfPort"),
        prof_block_rate: told("prof_block_rate"),
        // The server logs this change when it has written the file.
        pid_file: ignored,
        ports_file_dir: told("ports_file_dir"),
        log_file: told("log_file"),
        log_size_limit: fixed("LogSizeLimit"),
        log_max_files: fixed("LogMaxFiles"),
        syslog: told("syslog"),
        remote_syslog: told("remote_syslog"),
        tls_timeout: seconds("tls timeout"),
        tls: |old, new| tls::compare(old.as_ref(), new.as_ref(), same_tls_files),
        tls_watch: changed("tls_watch"),
        allow_non_tls: fixed("AllowNonTLS"),
        write_deadline: told("write_deadline"),
        write_timeout: fixed("WriteTimeout"),
        max_closed_clients: fixed("MaxClosedClients"),
        lame_duck_duration: fixed("LameDuckDuration"),
        lame_duck_grace_period: fixed("LameDuckGracePeriod"),
        max_traced_msg_len: told("max_traced_msg_len"),
        connect_error_reports: told("connect_error_reports"),
        reconnect_error_reports: told("reconnect_error_reports"),
        server_tags: changed("tags"),
        server_metadata: changed("metadata"),
        feature_flags: fixed("FeatureFlags"),
        ocsp: changed("OCSP"),
        ocsp_cache: |old, new| match old == new {
            true => Ok(Vec::new()),
            false => Ok(vec!["Reloaded OCSP peer cache".to_owned()]),
        },
    };
    Ok(compared.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

/// Helps the compiler to find the type of `compare`.
fn compared<T>(old: &T, new: &T, compare: impl FnOnce(&T, &T) -> Compared) -> Compared {
    compare(old, new)
}

/// The line about a change, if there was one.
fn noted(changed: bool, what: &str) -> Vec<String> {
    if changed { vec![format!("Reloaded: {what}")] } else { Vec::new() }
}

/// For options whose changes need no log line, or are detected through another option.
fn ignored<T>(_: &T, _: &T) -> Compared {
    Ok(Vec::new())
}

/// For options that can only be set at startup: rejects any change.
fn fixed<T: PartialEq + Show>(field: &'static str) -> impl Fn(&T, &T) -> Compared {
    move |old, new| match old == new {
        true => Ok(Vec::new()),
        false => Err(ReloadError::Fixed { field, old: old.show(), new: new.show() }),
    }
}

/// Logs a change with the new value.
fn told<T: PartialEq + Show>(name: &'static str) -> impl Fn(&T, &T) -> Compared {
    move |old, new| Ok(noted(old != new, &format!("{name} = {}", new.show())))
}

/// Like [`told`], in seconds.
fn seconds(name: &'static str) -> impl Fn(&Duration, &Duration) -> Compared {
    move |old, new| Ok(noted(old != new, &format!("{name} = {}", new.as_secs_f64())))
}

/// Logs a change without the value.
fn changed<T: PartialEq>(what: &'static str) -> impl Fn(&T, &T) -> Compared {
    move |old, new| Ok(noted(old != new, what))
}

/// Validates a changed `client_advertise` as `host[:port]`.
fn client_advertise(old: &String, new: &String) -> Compared {
    if old == new {
        return Ok(Vec::new());
    }
    super::validate::host_port(new).map_err(|e| {
        ReloadError::Invalid(format!("invalid ClientAdvertise value of {new}, err={e}"))
    })?;
    Ok(vec![format!("Reload: client_advertise = {new}")])
}

/// `no_auth_user` may only be removed, and only together with its user.
fn no_auth_user(old: &Options, new: &Options) -> Compared {
    // Ignore the generated guest user, which is derived from the accounts.
    let configured = |options: &Options| match &options.no_auth_user {
        name if *name == options.guest_user => String::new(),
        name => name.clone(),
    };
    let (was, name) = (configured(old), configured(new));
    let gone = !was.is_empty() && name.is_empty();
    match gone && new.users.iter().all(|user| user.username != was) {
        true => Ok(Vec::new()),
        false => fixed("NoAuthUser")(&was, &name),
    }
}

fn system_account(old: &String, new: &String) -> Compared {
    match (old.as_str(), new.as_str()) {
        (SYSTEM_ACCOUNT, "") => Ok(Vec::new()),
        _ => fixed("SystemAccount")(old, new),
    }
}

fn cluster(old: &ClusterOptions, new: &ClusterOptions) -> Compared {
    if old == new {
        return Ok(Vec::new());
    }
    let mut lines = fixed("cluster host")(&old.host, &new.host)?;
    fixed("cluster port")(&old.port, &new.port)?;
    let advertise = &new.advertise;
    if !advertise.is_empty()
        && let Err(e) = crate::base::text::parse_host_port(advertise, 0)
    {
        let text = format!("invalid Cluster.Advertise value of {advertise}, err={e}");
        return Err(ReloadError::Invalid(text));
    }
    if old.name != new.name && !new.name.is_empty() {
        lines.push(format!("Cluster name updated to {}", new.name));
    }
    lines.push("Reloaded: cluster".to_owned());
    Ok(lines)
}

/// Only TLS settings may change. Without a gateway listener, anything may.
fn gateway(old: &GatewayOptions, new: &GatewayOptions) -> Compared {
    let rest = |options: &GatewayOptions| GatewayOptions {
        tls: None,
        gateways: options
            .gateways
            .iter()
            .map(|remote| RemoteGateway { tls: None, ..remote.clone() })
            .collect(),
        ..options.clone()
    };
    let (old, new) = (rest(old), rest(new));
    match old == new || old.port == 0 && new.port == 0 {
        true => Ok(Vec::new()),
        false => Err(ReloadError::Fixed {
            field: "Gateway",
            old: format!("{old:?}"),
            new: format!("{new:?}"),
        }),
    }
}

/// Only certificates and handshake options may change. Without a listener, anything may.
fn websocket(old: &WebsocketOptions, new: &WebsocketOptions) -> Compared {
    let rest = |block: &WebsocketOptions| WebsocketOptions {
        tls: block.tls.as_ref().map(|tls| TlsOptions {
            map: tls.map,
            pinned_certs: tls.pinned_certs.clone(),
            ..TlsOptions::default()
        }),
        ..block.clone()
    };
    let (old, new) = (rest(old), rest(new));
    match old == new || old.port == 0 && new.port == 0 {
        true => Ok(Vec::new()),
        false => Err(ReloadError::Fixed {
            field: "Websocket",
            old: format!("{old:?}"),
            new: format!("{new:?}"),
        }),
    }
}

/// Only certificates and the options for new streams, consumers and connections may change. Upstream logs all of
/// them if one has changed.
fn mqtt(old: &MqttOptions, new: &MqttOptions) -> Compared {
    if old == new {
        return Ok(Vec::new());
    }
    let rest = |block: &MqttOptions| MqttOptions {
        tls: block.tls.as_ref().map(|tls| TlsOptions {
            map: tls.map,
            pinned_certs: tls.pinned_certs.clone(),
            ..TlsOptions::default()
        }),
        ack_wait: Duration::ZERO,
        max_ack_pending: 0,
        stream_replicas: 0,
        consumer_memory_storage: false,
        consumer_inactive_threshold: Duration::ZERO,
        max_keep_alive_s: 0,
        max_session_expiry_s: 0,
        server_reference: String::new(),
        ..block.clone()
    };
    let (was, is) = (rest(old), rest(new));
    if was != is && (was.port != 0 || is.port != 0) {
        let (old, new) = (format!("{was:?}"), format!("{is:?}"));
        return Err(ReloadError::Fixed { field: "MQTT", old, new });
    }
    Ok([
        ("ack_wait", new.ack_wait.show()),
        ("max_ack_pending", new.max_ack_pending.to_string()),
        ("stream_replicas", new.stream_replicas.to_string()),
        ("consumer_replicas", "0".to_owned()),
        ("consumer_memory_storage", new.consumer_memory_storage.to_string()),
        ("consumer_inactive_threshold", new.consumer_inactive_threshold.show()),
    ]
    .map(|(name, value)| format!("Reloaded: MQTT {name} = {value}"))
    .into())
}

/// Log lines for removed and added trusted proxy keys.
fn proxies(old: Option<&[String]>, new: Option<&[String]>) -> Vec<String> {
    let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
    let lacking = |keys: &[String], others: &[String], what: &str| {
        let keys: Vec<_> = keys.iter().filter(|key| !others.contains(key)).collect();
        noted(!keys.is_empty(), &format!("proxies trusted keys {keys:?} were {what}"))
    };
    [lacking(old, new, "removed"), lacking(new, old, "added")].concat()
}

/// Whether two lists are equal, ignoring order.
fn same_set<T: PartialEq>(a: &[T], b: &[T], key: impl Fn(&T) -> &String) -> bool {
    let sorted = |list| {
        let mut list: Vec<&T> = <[T]>::iter(list).collect();
        list.order_by_key(|item| key(item).clone());
        list
    };
    sorted(a) == sorted(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;
    use crate::config::load_str;

    fn options(text: &str) -> Options {
        load_str(&Env::simulated(1), text).unwrap().0
    }

    /// The reload's log lines, without the two that every reload has, or its error.
    fn diff(old: &str, new: &str) -> Result<Vec<String>, String> {
        let lines = reload_diff(&options(old), &options(new), true).map_err(|e| e.to_string())?;
        Ok(lines
            .into_iter()
            .filter(|n| n != "Reloaded: authorization users" && n != "Reloaded: accounts")
            .collect())
    }

    #[test]
    fn what_can_change_is_planned() {
        let check = |old: &str, new: &str, want: &[&str]| {
            assert_eq!(diff(old, new), Ok(want.iter().map(|s| s.to_string()).collect()), "{new}");
        };
        check("port: 4222", "port: 4222", &[]);
        check("x: 1\nport: $x", "debug: true\nport: 1", &["Reloaded: debug = true"]);
        check("a: 1\nport: $a", "max_payload: 1k\nport: 1", &["Reloaded: max_payload = 1000"]);
        check("port: 1", "port: 1, ping_interval: '5s'", &["Reloaded: ping_interval = 5s"]);
        check(
            "port: 1, authorization { user: a, password: b }",
            "port: 1, authorization { user: a, password: c, timeout: 5 }",
            &["Reloaded: authorization password", "Reloaded: authorization timeout = 5"],
        );
        check("port: 1", "port: 1, server_tags: [a]", &["Reloaded: tags"]);
        check(
            "port: 1",
            "port: 1, cluster { name: C }",
            &["Cluster name updated to C", "Reloaded: cluster"],
        );
        check("port: 1, cluster { name: C }", "port: 1", &["Reloaded: cluster"]);
        check(
            "port: 1, no_auth_user: a, authorization { users: [{user: a}] }",
            "port: 1, authorization { users: [{user: b}] }",
            &[],
        );
    }

    #[test]
    fn what_cannot_change_is_refused_with_upstreams_text() {
        let check = |old: &str, new: &str, want: &str| {
            assert_eq!(diff(old, new), Err(want.to_owned()), "{new}");
        };
        check("port: 1", "port: 2", "config reload not supported for Port: old=1, new=2");
        check(
            "port: 1, lame_duck_duration: '1m'",
            "port: 1, lame_duck_duration: '90s'",
            "config reload not supported for LameDuckDuration: old=1m0s, new=1m30s",
        );
        check(
            "port: 1",
            "port: 1, cluster { host: h }",
            "config reload not supported for cluster host: old=, new=h",
        );
        check(
            "port: 1",
            "port: 1, feature_flags { a: true }",
            "config reload not supported for FeatureFlags: old=map[], new=map[a:true]",
        );
        check(
            "port: 1, no_auth_user: a, authorization { users: [{user: a}] }",
            "port: 1, authorization { users: [{user: a}] }",
            "config reload not supported for NoAuthUser: old=a, new=",
        );
        check(
            "port: 1",
            "port: 1, cluster { port: 5 }",
            "config reload not supported for cluster host: old=, new=0.0.0.0",
        );
        check(
            "port: 1, cluster { port: 4 }",
            "port: 1, cluster { port: 5 }",
            "config reload not supported for cluster port: old=4, new=5",
        );
    }
}
