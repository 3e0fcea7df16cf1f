//! `/metrics`, read the way Prometheus reads it, and who may ask the monitoring port.

use super::js::Js;
use crate::Cx;
use crate::kit::container::Skip;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{PATIENCE, Server, eventually};
use data_encoding::BASE64;
use rustls::pki_types::ServerName;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::Command;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

crate::cases! {
    "",
    better figures_for_prometheus => "metrics",
    better promtool_finds_no_fault => "metrics",
    better a_password_or_a_token_for_monitoring => "http-authorization",
    better certificates_for_monitoring => "http-authorization",
    better monitoring_that_nobody_would_protect => "http-authorization",
}

/// A document in Prometheus' text format, version 0.0.4: values by series, `name{label="value"}`.
struct Metrics(BTreeMap<String, f64>);

impl Metrics {
    async fn of(server: &Server, path: &str) -> Self {
        let answer = server.get(path).await;
        assert_eq!(answer.status, 200);
        let kind = answer.header("content-type");
        assert_eq!(kind, Some("text/plain; version=0.0.4; charset=utf-8"));
        Self::parse(&answer.body)
    }

    /// Accepts only what the format allows, and each family once, described before its samples.
    fn parse(text: &str) -> Self {
        assert!(text.ends_with('\n'), "the last line has an end, too");
        let (mut values, mut families) = (BTreeMap::new(), BTreeSet::new());
        let (mut family, mut described) = ("", false);
        for line in text.lines() {
            if let Some(help) = line.strip_prefix("# HELP ") {
                let (name, help) = help.split_once(' ').expect(line);
                assert!(is_name(name) && !help.trim().is_empty(), "{line}");
                assert!(families.insert(name), "{name} comes twice");
                (family, described) = (name, false);
            } else if let Some(kind) = line.strip_prefix("# TYPE ") {
                let (name, kind) = kind.split_once(' ').expect(line);
                assert!(name == family && !described, "{line}");
                assert!(["counter", "gauge", "histogram"].contains(&kind), "{line}");
                assert_eq!(name.ends_with("_total"), kind == "counter", "{line}");
                described = true;
            } else {
                let (series, value) = line.rsplit_once(' ').expect(line);
                let (name, labels) = series.split_at(series.find('{').unwrap_or(series.len()));
                let end = name.strip_prefix(family).expect(line);
                assert!(described && ["", "_bucket", "_sum", "_count"].contains(&end), "{line}");
                check_labels(labels);
                let value: f64 = value.parse().expect(line);
                assert!(values.insert(series.to_owned(), value).is_none(), "{series} comes twice");
            }
        }
        Self(values)
    }

    #[track_caller]
    fn value(&self, series: &str) -> f64 {
        *self.0.get(series).unwrap_or_else(|| panic!("no {series} in {:#?}", self.0))
    }
}

fn is_name(name: &str) -> bool {
    !name.starts_with(|c: char| c.is_ascii_digit())
        && !name.is_empty()
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':')
}

/// `{name="value",...}`, where `\`, `"` and line breaks in values are escaped; or nothing.
fn check_labels(labels: &str) {
    if labels.is_empty() {
        return;
    }
    let mut rest = labels.strip_prefix('{').and_then(|l| l.strip_suffix('}')).expect(labels);
    let mut names = BTreeSet::new();
    while !rest.is_empty() {
        let (name, value) = rest.split_once("=\"").expect(labels);
        assert!(is_name(name) && !name.contains(':') && names.insert(name), "{labels}");
        let mut chars = value.char_indices();
        let end = loop {
            match chars.next().expect(labels) {
                (at, '"') => break at,
                (_, '\\') => {
                    let escaped = chars.next().map(|(_, c)| c);
                    assert!(matches!(escaped, Some('\\' | '"' | 'n')), "{labels}");
                }
                _ => {}
            }
        };
        rest = &value[end + 1..];
        if let Some(more) = rest.strip_prefix(',') {
            assert!(!more.is_empty(), "{labels}");
            rest = more;
        } else {
            assert!(rest.is_empty(), "{labels}");
        }
    }
}

async fn figures_for_prometheus(cx: Cx) {
    let server = cx
        .server(
            "server_name: 'a\"b\\c', jetstream { store_dir: '{dir}/js', max_file: 1G }
            accounts {
                'odd \"name\"' { users [ { user: a, password: a } ] }
                JS { jetstream: enabled, users [ { user: js, password: js } ] }
                $SYS { users [ { user: sys, password: sys } ] }
            }",
        )
        .await;
    if cx.on_upstream() {
        server.allow_errors("Error setting up system service import");
        assert_eq!(server.get("/metrics").await.status, 404);
        return;
    }
    let mut c = server.raw().await;
    c.connect(json!({"verbose": false, "user": "a", "pass": "a"})).await;
    c.send("SUB foo 1\r\nPUB foo 5\r\nhello\r\n").await;
    c.expect("MSG foo 1 5\r\nhello\r\n").await;
    c.flush().await;
    let metrics = Metrics::of(&server, "/metrics").await;
    let account = |name: &str| metrics.value(&format!("{name}{{account=\"odd \\\"name\\\"\"}}"));
    assert_eq!(account("nats_account_connections"), 1.0);
    assert!(account("nats_account_subscriptions") >= 1.0);
    assert_eq!(account("nats_account_received_messages_total"), 1.0);
    assert_eq!(account("nats_account_sent_bytes_total"), 5.0);
    assert_eq!(metrics.value("nats_server_connections"), 1.0);
    assert_eq!(metrics.value("nats_server_received_bytes_total"), 5.0);
    assert_eq!(metrics.value("nats_jetstream_enabled"), 1.0);
    assert_eq!(metrics.value("nats_jetstream_max_storage_bytes"), 1e9);
    assert!(metrics.value("process_resident_memory_bytes") > 1e6);
    let varz = server.varz().await;
    let uptime_s = metrics.value("nats_server_config_load_time_seconds")
        - metrics.value("process_start_time_seconds");
    assert!((-1.0..60.0).contains(&uptime_s), "{uptime_s}");
    let info = metrics.0.keys().find(|series| series.starts_with("nats_server_info{"));
    let info = info.expect("the server's names");
    assert!(info.contains(varz["server_id"].as_str().unwrap()), "{info}");
    assert!(info.contains("server_name=\"a\\\"b\\\\c\""), "{info}");

    // Streams, and consumers if they are asked for.
    let mut js = Js::with(&server, json!({"user": "js", "pass": "js"})).await;
    js.create("S", json!({"subjects": ["s.>"]})).await;
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    let request = json!({"stream_name": "S", "config": config});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    for _ in 0..3 {
        js.publish("s.a", "", "x").await;
    }
    let metrics = Metrics::of(&server, "/metrics?consumers=true").await;
    assert_eq!(metrics.value("nats_jetstream_streams{account=\"JS\"}"), 1.0);
    assert_eq!(metrics.value("nats_stream_messages{account=\"JS\",stream=\"S\"}"), 3.0);
    assert_eq!(metrics.value("nats_stream_last_sequence{account=\"JS\",stream=\"S\"}"), 3.0);
    let consumer = "{account=\"JS\",stream=\"S\",consumer=\"C\"}";
    assert_eq!(metrics.value(&format!("nats_consumer_pending_messages{consumer}")), 3.0);
    let without = Metrics::of(&server, "/metrics").await;
    assert!(!without.0.keys().any(|series| series.starts_with("nats_consumer_")));
}

/// Prometheus' own parser and linter read every family. Skipped if `promtool` is not installed.
async fn promtool_finds_no_fault(cx: Cx) {
    let server = cx.server("server_name: 'a\"b\\c', jetstream { store_dir: '{dir}/js' }").await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({})).await;
    let request = json!({"stream_name": "S", "config": {"durable_name": "C"}});
    js.ask("CONSUMER.DURABLE.CREATE.S.C", request).await;
    let text = server.get("/metrics?consumers=true").await.body;
    let input = std::fs::File::open(cx.file("metrics.txt", &text)).unwrap();
    let checked = Command::new("promtool").args(["check", "metrics"]).stdin(input).output();
    let skip = |error| std::panic::resume_unwind(Box::new(Skip(format!("no promtool: {error}"))));
    let checked = checked.unwrap_or_else(skip);
    let is_sound = checked.status.success() && text.contains("nats_consumer_pending_messages{");
    assert_eq!(is_sound, !cx.on_upstream(), "{}", String::from_utf8_lossy(&checked.stderr));
}

/// A header with a name and password.
fn basic(pair: &str) -> String {
    format!("Authorization: Basic {}\r\n", BASE64.encode(pair.as_bytes()))
}

async fn a_password_or_a_token_for_monitoring(cx: Cx) {
    // The password is "pw".
    let hash = "$2a$04$Q1PPVZwJOWkZvRsPJrQpJuoqOhApjKonakjjAaGPMDjnbDBr5mhZG";
    let config = format!("http_authorization {{ user: me, password: '{hash}', token: t0ken }}");
    if cx.on_upstream() {
        let checked = cx.check_config(&config).await;
        assert!(checked.stderr.contains("unknown field \"http_authorization\""));
        return;
    }
    let server = cx.server(&config).await;
    server.allow_errors("monitoring: authentication error from 127.0.0.1");
    let status = async |path: &str, header: &str| server.get_with(path, header).await.status;
    for path in ["/varz", "/", "/healthz", "/metrics", "/nothing"] {
        let answer = server.get(path).await;
        assert_eq!((answer.status, answer.body.as_str()), (401, "401 Unauthorized\n"), "{path}");
        assert!(answer.header("www-authenticate").unwrap().starts_with("Basic realm="));
    }
    for header in [
        basic("me:wrong"),
        basic("other:pw"),
        basic("me"),
        basic(":"),
        basic(&format!("me:{hash}")),
        "Authorization: Basic !!!\r\n".to_owned(),
        "Authorization: Bearer wrong\r\n".to_owned(),
        "Authorization: Bearer \r\n".to_owned(),
        "Authorization: t0ken\r\n".to_owned(),
    ] {
        assert_eq!(status("/varz", &header).await, 401, "{header}");
    }
    server.log_line("monitoring: authentication error from 127.0.0.1").await;
    assert_eq!(status("/varz", &basic("me:pw")).await, 200);
    assert_eq!(status("/connz", "authorization: bearer t0ken\r\n").await, 200);
    for credentials in ["me:pw", "t0ken"] {
        let url = format!("http://{credentials}@127.0.0.1:{}", server.port_of("monitoring"));
        let asked = cx.run(&["healthz", &url]).await;
        assert_eq!((asked.code, asked.stdout.contains("ok")), (Some(0), true), "{}", asked.stderr);
    }
    // The next request follows the new file.
    server.reload("http_authorization { token: other }").await;
    assert!(server.log().contains("[INF] Reloaded: http_authorization\n"));
    assert_eq!(status("/varz", &basic("me:pw")).await, 401);
    assert_eq!(status("/varz", "Authorization: Bearer other\r\n").await, 200);
    server.reload("").await;
    assert_eq!(status("/varz", "").await, 200);
    assert!(!server.log().contains("t0ken") && !server.log().contains(hash));
}

/// The first bytes of what the monitoring port answers this client, if it does.
async fn first_bytes(server: &Server, client: &TlsClient) -> io::Result<Vec<u8>> {
    let tcp = TcpStream::connect(("127.0.0.1", server.port_of("monitoring"))).await?;
    let name = ServerName::try_from("localhost").expect("a name");
    let mut tls = TlsConnector::from(Arc::new(client.config())).connect(name, tcp).await?;
    tls.write_all(b"GET /varz HTTP/1.1\r\nHost: x\r\n\r\n").await?;
    let mut answer = vec![0; 8];
    tls.read_exact(&mut answer).await?;
    Ok(answer)
}

async fn certificates_for_monitoring(cx: Cx) {
    if cx.on_upstream() {
        return;
    }
    let (ours, other) = (Authority::new(cx.dir(), "ours"), Authority::new(cx.dir(), "other"));
    let Identity { cert, key } = ours.issue(&["localhost"]);
    let tls = format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {:?} }}", ours.ca());
    let https = format!("https: '127.0.0.1:-1'\n{tls}\n");
    let server = cx.server(&https).await;
    server.allow_errors("TLS handshake error");
    let anyone = TlsClient::new();
    assert_eq!(server.get_tls(&anyone, "/varz").await.status, 200);
    server.reload(&format!("{https} http_authorization {{ verify: true }}")).await;
    let known = TlsClient::new().identity(&ours.issue(&["prometheus"]));
    assert_eq!(first_bytes(&server, &known).await.unwrap(), b"HTTP/1.1");
    for stranger in [anyone, TlsClient::new().identity(&other.issue(&["stranger"]))] {
        let answer = first_bytes(&server, &stranger).await;
        assert!(answer.is_err(), "a client without a certificate of ours got {answer:?}");
    }
    // Clients of the client port need none.
    let mut c = server.raw_tls(&TlsClient::new()).await;
    c.connect(json!({"verbose": false})).await;
    c.flush().await;
    eventually(PATIENCE, async || server.log().contains("monitoring: TLS handshake error")).await;
}

async fn monitoring_that_nobody_would_protect(cx: Cx) {
    for (block, problem) in [
        ("{}", "would protect nothing"),
        ("{ user: me }", "needs both a user and a password"),
        ("{ password: pw }", "needs both a user and a password"),
        ("{ user: 'a:b', password: pw }", "a user with a colon"),
        ("{ token: '' }", "would protect nothing"),
        ("{ verify: true }", "'verify' needs https, and a tls block"),
        ("{ tokn: x }", "unknown field \"tokn\""),
    ] {
        let checked = cx.check_config(&format!("http_authorization {block}")).await;
        assert_ne!(checked.code, Some(0), "{block}");
        let problem = if cx.on_upstream() { "unknown field" } else { problem };
        assert!(checked.stderr.contains(problem), "{block}: {}", checked.stderr);
    }
}
