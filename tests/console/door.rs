//! `/console/ws` is a door for clients: it is shut unless configured, and only for the own page.

use super::scene::LOGIN;
use nats_testkit::{ACCOUNTS, PATIENCE, Server, eventually, free_port, server_binary};
use rustix::process::Signal;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

/// Reads until the input holds `mark`, or ends.
fn read_until(socket: &mut impl Read, mark: &str) -> String {
    let (mut input, mut byte) = (Vec::new(), [0]);
    while !input.ends_with(mark.as_bytes()) && socket.read(&mut byte).is_ok_and(|n| n == 1) {
        input.push(byte[0]);
    }
    String::from_utf8_lossy(&input).into_owned()
}

/// Sends a request with these header lines. Returns the response's head.
fn get(server: &Server, path: &str, headers: &str) -> (String, TcpStream) {
    let mut socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n").as_bytes()).unwrap();
    (read_until(&mut socket, "\r\n\r\n"), socket)
}

/// Asks for the WebSocket as a page of `origin` does. Returns the response's status.
fn knock(server: &Server, host: &str, origin: &str, more: &str) -> (u16, TcpStream) {
    let (head, socket) = get(server, "/console/ws", &(upgrade(host, origin) + more));
    (head[9..12].parse().unwrap(), socket)
}

fn upgrade(host: &str, origin: &str) -> String {
    format!(
        "Host: {host}\r\nOrigin: {origin}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
    )
}

fn knock_as_the_page(server: &Server, more: &str) -> (u16, TcpStream) {
    knock(server, "localhost:1", "http://localhost:1", more)
}

/// Sends a CONNECT with these fields. Returns the connection if the server admits it.
fn connect(server: &Server, fields: &str) -> Option<TcpStream> {
    let (status, mut socket) = knock_as_the_page(server, "");
    assert_eq!(status, 101);
    is_admitted(&mut socket, fields).then_some(socket)
}

fn is_admitted(socket: &mut (impl Read + Write), fields: &str) -> bool {
    let text = format!("CONNECT {{{fields}}}\r\nPING\r\n");
    // One binary frame, with a mask of zeros.
    let head = [0x82, 0x80 | u8::try_from(text.len()).unwrap(), 0, 0, 0, 0];
    socket.write_all(&[&head, text.as_bytes()].concat()).unwrap();
    read_until(socket, "PONG").ends_with("PONG")
}

fn reload(server: &Server, config: &str) {
    let reloads = || server.log().matches("Reloaded server configuration").count();
    let before = reloads();
    server.configure(config);
    server.signal(Signal::HUP);
    eventually("the server has reloaded", || (reloads() > before).then_some(()));
}

#[test]
fn there_is_a_door_only_while_login_is_configured() {
    let server = Server::start("");
    assert_eq!(knock_as_the_page(&server, "").0, 404);
    assert_eq!(server.get("/console/settings"), json!({"login": false}));
    reload(&server, LOGIN);
    let _open = connect(&server, "").unwrap();
    assert_eq!(server.get("/connz")["connections"][0]["type"], "websocket");
    reload(&server, "console { login: false }");
    eventually("it is closed", || (server.get("/connz")["num_connections"] == 0).then_some(()));
    assert_eq!(knock_as_the_page(&server, "").0, 404);
}

#[test]
fn other_origins_are_refused() {
    let server = Server::start("console { login: true, allowed_origins: ['https://proxy.test'] }");
    for (host, origin, status) in [
        ("127.0.0.1:1", "http://127.0.0.1:1", 101),
        ("[::1]:1", "http://[::1]:1", 101),
        ("127.0.0.1:1", "https://proxy.test", 101),
        ("127.0.0.1:1", "http://proxy.test", 403),
        ("127.0.0.1:1", "http://127.0.0.1:2", 403),
        ("127.0.0.1:1", "http://other.test", 403),
        ("127.0.0.1:1", "null", 403),
        ("127.0.0.1:1", "", 403),
        // A site whose name now leads to the loopback address.
        ("other.test:1", "http://other.test:1", 403),
    ] {
        assert_eq!(knock(&server, host, origin, "").0, status, "{origin} at {host}");
    }
    let large = format!("Origin: {}\r\n", "a".repeat(50_000)).repeat(3);
    assert_eq!(knock_as_the_page(&server, &large).0, 431);
}

#[test]
fn the_users_of_the_client_port_log_in_as_websocket_clients() {
    let server = Server::start(&format!(
        "{LOGIN}authorization {{ timeout: 60, users: [{{user: a, password: a}}, \
         {{user: b, password: b, allowed_connection_types: [STANDARD, IN_PROCESS]}}] }}\n\
         websocket {{ listen: '127.0.0.1:{}', no_tls: true, no_auth_user: a }}",
        free_port()
    ));
    assert!(connect(&server, r#""user":"a","pass":"a""#).is_some());
    for refused in ["", r#""user":"a","pass":"b""#, r#""user":"b","pass":"b""#] {
        assert!(connect(&server, refused).is_none(), "{refused}");
    }
}

#[test]
fn a_stranger_has_the_time_of_any_client() {
    let server = Server::start(&format!("{LOGIN}{ACCOUNTS}authorization {{ timeout: 0.1 }}"));
    let (_, mut socket) = knock_as_the_page(&server, "");
    assert!(read_until(&mut socket, "Timeout").ends_with("-ERR 'Authentication Timeout"));
}

#[test]
fn the_credentials_of_monitoring_come_first() {
    let server = Server::start(&format!("{LOGIN}http_authorization {{ token: secret }}"));
    assert_eq!(knock_as_the_page(&server, "").0, 401);
    assert_eq!(knock_as_the_page(&server, "Authorization: Bearer secret\r\n").0, 101);
    for path in ["/console/", "/console/history"] {
        assert!(get(&server, path, "Host: h\r\n").0.starts_with("HTTP/1.1 401"));
    }
}

#[test]
fn a_door_that_is_weaker_than_the_client_port_is_refused() {
    let mut server = Server::stopped("n1", "");
    super::findings::write_certificate(&server.path(""));
    let tls = "tls { cert_file: cert.pem, key_file: key.pem, ca_file: cert.pem, verify: true }";
    for (config, problem) in [
        (String::new(), "needs a monitoring port"),
        ("http_port: 8222".to_owned(), "would send passwords in clear text"),
        (format!("http: 127.0.0.1:8222\n{tls}"), "must ask for certificates"),
        (format!("https_port: 8222\n{tls}"), "must ask for certificates"),
        (format!("https_port: 8222\n{tls}\nhttp_authorization {{ verify: true }}"), ")\n"),
    ] {
        std::fs::write(server.path("checked.conf"), format!("{LOGIN}{config}")).unwrap();
        let mut check = std::process::Command::new(server_binary());
        check.args(["-t", "-c", "checked.conf"]).current_dir(server.path(""));
        let output = check.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(said.contains(problem), "{config}: {said}");
    }
    server.configure(&format!("{LOGIN}{tls}"));
    assert!(!server.command().output().unwrap().status.success());
    server.configure(tls);
    server.run();
    server.configure(&format!("{LOGIN}{tls}"));
    server.signal(Signal::HUP);
    eventually("it is refused", || {
        server.log().contains("must ask for certificates").then_some(())
    });
    assert_eq!(knock_as_the_page(&server, "").0, 404);
}

#[test]
fn over_https_a_certificate_names_the_user() {
    let mut server = Server::stopped("n1", "");
    super::findings::write_certificate(&server.path(""));
    let config = format!(
        "{LOGIN}listen: 127.0.0.1:{}\nhttps: 127.0.0.1:{}\nhttp_authorization {{ verify: true }}\n\
         tls {{ cert_file: cert.pem, key_file: key.pem, ca_file: cert.pem, verify_and_map: true }}\n\
         authorization {{ timeout: 60, users: [{{user: localhost}}] }}",
        server.port, server.http
    );
    std::fs::write(server.path("server.conf"), config).unwrap();
    server.run();
    let cert = CertificateDer::from_pem_file(server.path("cert.pem")).unwrap();
    let key = PrivateKeyDer::from_pem_file(server.path("key.pem")).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(cert.clone()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let builder = builder.with_root_certificates(roots);
    let logs_in = |config: ClientConfig, origin: &str| {
        let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap());
        let socket = TcpStream::connect(("127.0.0.1", server.http)).unwrap();
        let mut socket = StreamOwned::new(session.unwrap(), socket);
        let request = format!("GET /console/ws HTTP/1.1\r\n{}\r\n", upgrade("nats.test", origin));
        socket.write_all(request.as_bytes()).is_ok()
            && read_until(&mut socket, "\r\n\r\n").starts_with("HTTP/1.1 101")
            && is_admitted(&mut socket, "")
    };
    let certified = builder.clone().with_client_auth_cert(vec![cert], key).unwrap();
    assert!(logs_in(certified.clone(), "https://nats.test"));
    assert!(!logs_in(certified, "http://nats.test"));
    assert!(!logs_in(builder.with_no_client_auth(), "https://nats.test"));
}

/// The files below `dir` that a browser loads, by their paths from there.
fn page_files(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let names = entries.flat_map(|entry| {
        let name = entry.file_name().into_string().unwrap();
        match entry.path().is_dir() {
            true => page_files(&entry.path()).iter().map(|file| format!("{name}/{file}")).collect(),
            false => vec![name],
        }
    });
    names.filter(|name| !name.ends_with(".ts") && !name.ends_with(".json")).collect()
}

#[test]
fn the_page_is_served_below_the_base_path_for_its_own_origin() {
    let server = Server::start("http_base_path: /nats");
    let address = format!("The console is at http://127.0.0.1:{}/nats/console/\n", server.http);
    assert!(server.log().contains(&address));
    let head = |path: &str| get(&server, path, "Host: h\r\n").0.to_lowercase();
    let page = nats_testkit::root().join("src/monitor/console/page");
    let mut bytes = 0;
    for name in page_files(&page) {
        let path = format!("/nats/console/{name}");
        let gzipped = get(&server, &path, "Host: h\r\nAccept-Encoding: br, gzip\r\n").0;
        let length = gzipped.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        bytes += length.unwrap().parse::<usize>().unwrap();
        let head = head(&path);
        assert!(gzipped.contains("Content-Encoding: gzip") && !head.contains("content-encoding"));
        assert!(head.starts_with("http/1.1 200"), "{name} is not in files.rs");
        assert!(head.contains("default-src 'none'") && head.contains("frame-ancestors 'none'"));
    }
    assert!(bytes < 200_000, "the page takes {bytes} bytes");
    for path in ["/console/", "/nats/consoles", "/nats/console/mod.rs"] {
        assert!(head(path).starts_with("http/1.1 404"), "{path}");
    }
    for path in ["/nats/console/", "/nats/console/history", "/nats/console/settings"] {
        assert!(!head(path).contains("access-control-allow-origin"), "{path}");
    }
}

#[test]
fn the_history_has_the_totals_from_before_a_page_opened() {
    let server = Server::start("");
    let mut client = server.client("");
    client.publish("a", "", "", "12345");
    client.flush();
    let sample = eventually("a sample has the message", || {
        let samples = server.get("/console/history");
        samples.as_array().unwrap().iter().find(|sample| sample["in_bytes"] == 5).cloned()
    });
    assert_eq!((&sample["in_msgs"], &sample["connections"]), (&json!(1), &json!(1)));
    let newer = server.get(&format!("/console/history?after={}", sample["time"]));
    assert!(!newer.as_array().unwrap().contains(&sample));
}
