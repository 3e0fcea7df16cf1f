//! Options that change while clients are connected: many at once, flags beside the file, and what
//! monitoring and new clients see of them.

use crate::Cx;
use crate::cases::js::ON;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{Raw, Server};
use data_encoding::BASE64URL_NOPAD;
use nats_server::auth::nkey::{KeyPair, Kind};
use nats_server::base::Env;
use rustix::process::Signal;
use serde_json::{Value, json};

crate::cases! {
    "server/reload_test.go",
    wire many_options_at_once => ["TestConfigReload"],
    wire the_host_of_routes_stays => ["TestConfigReloadUnsupported", "TestConfigReloadClusterHostUnsupported"],
    wire another_certificate_of_several => ["TestConfigReloadRotateTLSMultiCert"],
    wire nkeys_in_other_accounts => ["TestConfigReloadAccountNKeyUsers"],
    wire flags_win_over_the_file => ["TestConfigReloadBoolFlags"],
    wire monitoring_shows_the_new_file => ["TestConfigReloadAndVarz"],
    wire reports_of_failed_connections => ["TestConfigReloadConnectErrReports"],
    wire the_system_account_that_nobody_configured => ["TestConfigReloadDefaultSystemAccount"],
    wire guests_stay => ["TestConfigReloadWithSysAccountOnly"],
    wire a_reload_while_the_server_ends => ["TestConfigReloadNoPanicOnShutdown"],
    wire trusted_proxies => [],
    wire keys_that_are_pinned_no_more => [],
    not_applicable "TestConfigReloadIgnoreCustomAuth" => "passes a Go object to Go's embedding API; tests/auth_hooks.rs tests this server's hooks",
}

async fn login(server: &Server, options: Value) -> Raw {
    let mut c = server.raw().await;
    let mut all = json!({"verbose": false});
    all.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    c.connect(all).await;
    c.flush().await;
    c
}

async fn many_options_at_once(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let server = cx.server("logtime: false").await;
    let before = server.varz().await;
    server
        .reload(&format!(
            "debug: true, trace: true, logtime: true, logtime_utc: true
            tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {:?}, verify: true }}
            authorization {{ user: tyler, password: T0pS3cr3t, timeout: 3 }}
            pid_file: '{{dir}}/pid', max_control_line: 512, ping_interval: '5s', ping_max: 1
            write_deadline: '3s', max_payload: 1024
            server_metadata {{ key1: value1, key2: value2 }}",
            authority.ca()
        ))
        .await;
    let log = server.log();
    for line in [
        "trace = true",
        "debug = true",
        "logtime = true",
        "logtime_utc = true",
        "tls = enabled",
        "authorization username",
        "authorization password",
        "authorization timeout = 3",
        "max_control_line = 512",
        "ping_interval = 5s",
        "ping_max = 1",
        "write_deadline = 3s",
        "max_payload = 1024",
        "metadata",
    ] {
        assert!(log.contains(&format!("[INF] Reloaded: {line}\n")), "{line}: {log}");
    }
    assert!(!log.contains("T0pS3cr3t"));
    let pid = std::fs::read_to_string(cx.dir().join("pid")).unwrap();
    assert_eq!(pid, server.pid().to_string());
    let varz = server.varz().await;
    assert_eq!([&varz["metadata"]["key1"], &varz["metadata"]["key2"]], ["value1", "value2"]);
    for (field, value) in [
        ("max_control_line", json!(512)),
        ("max_payload", json!(1024)),
        ("ping_interval", json!(5_000_000_000_i64)),
        ("ping_max", json!(1)),
        ("write_deadline", json!(3_000_000_000_i64)),
        ("auth_timeout", json!(3)),
        ("tls_required", json!(true)),
        ("tls_verify", json!(true)),
        ("auth_required", json!(true)),
    ] {
        assert_eq!(varz[field], value, "{field}");
    }
    assert_ne!(varz["config_load_time"], before["config_load_time"]);
    let client = TlsClient::new().identity(&authority.issue(&["client"]));
    let mut c = server.raw_tls(&client).await;
    c.send("CONNECT {\"verbose\":false,\"user\":\"tyler\",\"pass\":\"T0pS3cr3t\"}\r\n").await;
    c.flush().await;
    server.log_line("[TRC] ").await;
}

async fn the_host_of_routes_stays(cx: Cx) {
    let server = cx.server("cluster { name: abc }").await;
    let before = server.varz().await;
    let line = server.reload_refused("debug: true, cluster { name: abc, host: 'h' }").await;
    assert!(line.contains("config reload not supported for cluster host: old=, new=h"), "{line}");
    let after = server.varz().await;
    for field in ["config_load_time", "config_digest", "cluster"] {
        assert_eq!(after[field], before[field], "{field}");
    }
    server.raw_connected().await.flush().await;
    assert!(!server.log().contains("[DBG]"));
}

async fn another_certificate_of_several(cx: Cx) {
    let (old, new) = (Authority::new(cx.dir(), "old"), Authority::new(cx.dir(), "new"));
    let pairs = |authority: &Authority| {
        let pair = |name| {
            let Identity { cert, key } = authority.issue(&[name]);
            format!("{{ cert_file: {cert:?}, key_file: {key:?} }}")
        };
        format!("certs: [ {}, {} ]", pair("localhost"), pair("other"))
    };
    let server = cx.server(&format!("tls {{ {} }}", pairs(&old))).await;
    server.allow_errors("TLS handshake error");
    let mut before = server.raw_tls(&TlsClient::new()).await;
    before.send("CONNECT {\"verbose\":false}\r\nSUB foo 1\r\n").await;
    before.flush().await;
    server
        .reload(&format!("tls {{ {}, ca_file: {:?}, verify: true }}", pairs(&new), new.ca()))
        .await;
    let mut c = server.raw().await;
    c.info().await;
    c.start_tls_refused(&TlsClient::new()).await;
    let known = TlsClient::new().identity(&new.issue(&["client"]));
    let mut c = server.raw_tls(&known).await;
    c.send("CONNECT {\"verbose\":false}\r\n").await;
    c.flush().await;
    before.send("PUB foo 5\r\nhello\r\n").await;
    before.expect("MSG foo 1 5\r\nhello\r\n").await;
    server.reload(&format!("tls {{ {} }}", pairs(&old))).await;
    let mut c = server.raw_tls(&TlsClient::new()).await;
    c.send("CONNECT {\"verbose\":false}\r\n").await;
    c.flush().await;
}

/// Connects with a signature of the server's nonce; returns the account that it got.
async fn account_of(server: &Server, pair: &KeyPair) -> String {
    let mut c = server.raw().await;
    let info = c.info().await;
    let sig = BASE64URL_NOPAD.encode(&pair.sign(info["nonce"].as_str().unwrap().as_bytes()));
    let key = pair.public().to_string();
    let options = json!({"verbose": false, "protocol": 1, "nkey": key, "sig": sig});
    c.send(format!("CONNECT {options}\r\nPING\r\n")).await;
    c.expect("PONG\r\n").await;
    c.info().await["remote_account"].as_str().unwrap().to_owned()
}

async fn nkeys_in_other_accounts(cx: Cx) {
    let [derek, ivan] = [(); 2].map(|()| KeyPair::create(&Env::os(), Kind::User));
    let user = |pair: &KeyPair| format!("users [ {{ nkey: {} }} ]", pair.public());
    let server = cx
        .server(&format!("accounts {{ one {{ {} }}, two {{ {} }} }}", user(&derek), user(&ivan)))
        .await;
    assert_eq!(account_of(&server, &derek).await, "one");
    assert_eq!(account_of(&server, &ivan).await, "two");
    server
        .reload(&format!(
            "authorization {{ {} }}, accounts {{ two {{ {} }} }}",
            user(&ivan),
            user(&derek)
        ))
        .await;
    assert_eq!(account_of(&server, &derek).await, "two");
    assert_eq!(account_of(&server, &ivan).await, "$G");
}

async fn flags_win_over_the_file(cx: Cx) {
    for (config, flag, says, expected) in [
        ("", "", "[DBG]", false),
        ("", "-D", "[DBG]", true),
        ("debug: false", "--debug", "[DBG]", true),
        ("debug: true", "-D=false", "[DBG]", false),
        ("", "-V", "[TRC]", true),
        ("trace: false", "--trace", "[TRC]", true),
        ("trace: true", "-V=false", "[TRC]", false),
        ("logtime: false", "", "] 20", false),
        ("logtime: false", "-T", "] 20", true),
        ("logtime: true", "--logtime=false", "] 20", false),
    ] {
        let args: Vec<&str> = Some(flag).filter(|flag| !flag.is_empty()).into_iter().collect();
        let server = cx.launch().config(config).args(&args).start().await;
        // From the reload on, its own lines show whether they have a time.
        let mut from = 0;
        for _ in 0..2 {
            server.raw_connected().await.flush().await;
            let closed = server.varz().await;
            assert!(closed["server_id"].is_string());
            let log = server.log();
            assert_eq!(log[from..].contains(says), expected, "{config} {flag}: {log}");
            from = log.len();
            server.reload(&format!("{config}\nmax_connections: 1000")).await;
        }
    }
    for (config, flag, on) in
        [("store_dir: '{dir}/js', jetstream: false", "--js", true), (ON, "--js=false", false)]
    {
        let server = cx.launch().config(config).arg(flag).start().await;
        for _ in 0..2 {
            assert_eq!(server.json("/jsz").await["disabled"] != true, on, "{config} {flag}");
            server.reload(&format!("{config}\nmax_connections: 1000")).await;
        }
    }
}

async fn monitoring_shows_the_new_file(cx: Cx) {
    let path = cx.file("plain.conf", "port: -1\n");
    let path = path.to_str().unwrap();
    let server = cx.server_args(&["-c", path, "-a", "127.0.0.1", "-m", "-1"]).await;
    let first = server.varz().await;
    assert_eq!(first["max_connections"], 65536);
    let digest = "sha256:7ea4cc5c6864139d814ce940a40ee6546b7ac5285eec3c390a4ce11e34dc1102";
    assert_eq!(first["config_digest"], digest);
    cx.file("plain.conf", "port: -1\nmax_connections: 10\n");
    server.signal(Signal::HUP);
    let digest = "sha256:508a26309068f62c3022aa8951e712ed8ff5dd6f2360f727ad8242a2a233176e";
    server.log_line(&format!("Reloaded server configuration ({digest})")).await;
    let second = server.varz().await;
    assert_eq!(
        (&second["max_connections"], &second["config_digest"]),
        (&json!(10), &json!(digest))
    );
    assert_ne!(second["config_load_time"], first["config_load_time"]);
}

async fn reports_of_failed_connections(cx: Cx) {
    let server = cx.server("").await;
    server.reload("connect_error_reports: 2, reconnect_error_reports: 3").await;
    let log = server.log();
    assert!(log.contains("[INF] Reloaded: connect_error_reports = 2\n"), "{log}");
    assert!(log.contains("[INF] Reloaded: reconnect_error_reports = 3\n"), "{log}");
    // Nothing is left to say about them.
    let from = log.len();
    server.reload("connect_error_reports: 2, reconnect_error_reports: 3").await;
    assert!(!server.log()[from..].contains("error_reports"));
}

async fn the_system_account_that_nobody_configured(cx: Cx) {
    let accounts = "accounts { A { users [ { user: a, password: a } ] } }";
    let server = cx.server(accounts).await;
    let seen = async || {
        let detail = server.json("/accountz?acc=$SYS").await["account_detail"].clone();
        (detail["is_system"].clone(), detail["subscriptions"].clone())
    };
    let before = seen().await;
    assert_eq!(before.0, true);
    server.reload(accounts).await;
    assert_eq!(seen().await, before);
    assert_eq!(server.json("/accountz").await["system_account"], "$SYS");
}

async fn guests_stay(cx: Cx) {
    let config = "accounts { $SYS { users [ { user: s, pass: p }, { user: s2, pass: p2 } ] } }";
    let server = cx.server(config).await;
    let mut guest = login(&server, json!({})).await;
    server.reload(config).await;
    server.reload(&format!("{config}\ndebug: true")).await;
    guest.flush().await;
}

async fn a_reload_while_the_server_ends(cx: Cx) {
    let config = |jetstream: &str| {
        format!("{ON}\naccounts {{ A {{ users [ {{ user: a, password: a }} ], {jetstream} }} }}")
    };
    for _ in 0..5 {
        let mut server = cx.server(&config("")).await;
        let path = server.config_path();
        let text = std::fs::read_to_string(path).unwrap();
        std::fs::write(path, text.replace("} ],  }", "} ], jetstream: enabled }")).unwrap();
        assert!(std::fs::read_to_string(path).unwrap().contains("enabled"));
        server.signal(Signal::HUP);
        assert!(server.stop().await.is_some_and(|code| code <= 1));
        assert!(!server.log().contains("panic"));
    }
}

/// A client that a proxy vouches for goes when the proxy is trusted no more.
async fn trusted_proxies(cx: Cx) {
    crate::exercises!("config_keys", "proxies|trusted");
    let proxy = KeyPair::create(&Env::os(), Kind::User);
    let users = "authorization { users [ { user: u, password: p, proxy_required: true } ] }";
    let trusting = format!("{users}\nproxies {{ trusted [ {{ key: {} }} ] }}", proxy.public());
    let server = cx.server(&trusting).await;
    server.allow_errors("authentication error");
    let mut c = server.raw().await;
    let info = c.info().await;
    let sig = BASE64URL_NOPAD.encode(&proxy.sign(info["nonce"].as_str().unwrap().as_bytes()));
    let options = json!({"verbose": false, "user": "u", "pass": "p", "proxy_sig": sig});
    c.send(format!("CONNECT {options}\r\n")).await;
    c.flush().await;
    server.reload(&format!("{users}\nproxies {{ trusted [] }}")).await;
    c.expect_err("Authorization Violation").await;
    c.expect_closed().await;
    let key = proxy.public();
    let line = format!("[INF] Reloaded: proxies trusted keys [\"{key}\"] were removed\n");
    assert!(server.log().contains(&line), "{}", server.log());
    server.closed_for("Proxy Not Trusted").await;
    server.reload(&trusting).await;
    assert!(server.log().contains(&line.replace("removed", "added")));
}

async fn keys_that_are_pinned_no_more(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let [stays, goes] = ["stays", "goes"].map(|name| authority.issue(&[name]));
    let config = |pinned: &[&str]| {
        let ca = authority.ca();
        format!(
            "tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, verify: true
                pinned_certs: {pinned:?} }}"
        )
    };
    crate::exercises!("config_keys", "tls|pinned_certs");
    // What the server says of them is what it wants to have pinned.
    let server = cx.server(&config(&[])).await;
    let connect = async |identity: &Identity| {
        let mut c = server.raw_tls(&TlsClient::new().identity(identity)).await;
        c.send("CONNECT {\"verbose\":false}\r\n").await;
        c.flush().await;
        c
    };
    let (mut first, mut second) = (connect(&stays).await, connect(&goes).await);
    let connz = server.connz("auth=1").await;
    let digest = |n: usize| {
        let cert = &connz["connections"][n]["tls_peer_certs"][0];
        cert["spki_sha256"].as_str().unwrap().to_owned()
    };
    server.reload(&config(&[&digest(0), &digest(1)])).await;
    second.flush().await;
    server.reload(&config(&[&digest(0)])).await;
    first.flush().await;
    second.expect_closed().await;
    server.closed_for("TLS Handshake Failure").await;
    server.log_line("[INF] Disconnect 1 clients due to pinned certs reload").await;
}
