//! Host names, web servers, certificates, and ports that others reach.

use super::{reload, write_certificate};
use crate::metrics::scrape::Scrape;
use nats_server::auth::nkey::Kind;
use nats_testkit::jwt::{Key, operator_of};
use nats_testkit::{PATIENCE, Server, eventually, free_port, server_binary, skips};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// Starts a server that sees this hosts file, and no `host.conf`.
fn start_with_hosts(config: &str, hosts: &str) -> Option<Server> {
    let own = "unshare --map-root-user --mount";
    let probe = format!("{own} mount --bind /dev/null /etc/hosts");
    if !Command::new("sh").args(["-c", &probe]).output().unwrap().status.success() {
        skips::note("needs namespaces for a hosts file of its own");
        return None;
    }
    let mut server = Server::stopped("n2", config);
    let mount = r#"mount --bind hosts /etc/hosts && exec "$0" "$@""#;
    let program = server_binary().display();
    let script =
        format!("RESOLV_HOST_CONF=/dev/null exec {own} sh -c '{mount}' '{program}' \"$@\"");
    std::fs::write(server.path("hosts"), hosts).unwrap();
    std::fs::write(server.path("start"), format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(server.path("start"), PermissionsExt::from_mode(0o755)).unwrap();
    server.program = Some(server.path("start"));
    server.run();
    Some(server)
}

/// The configuration of an operator whose resolver answers on 127.0.0.1 with so many headers, and that
/// port.
fn resolver(host: &str, headers: usize) -> (String, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        BufReader::new(&socket).lines().map(Result::unwrap).find(String::is_empty);
        let headers = "A: b\r\n".repeat(headers);
        write!(socket, "HTTP/1.1 200 OK\r\n{headers}Content-Length: 0\r\n\r\n").unwrap();
    });
    let operator = operator_of(&Key::new(Kind::Account), "");
    (operator.replace("MEMORY", &format!("URL(http://{host}:{port}/)")), port)
}

/// The status of a request with these header lines.
fn status(port: u16, path: &str, headers: &str) -> u16 {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n").as_bytes()).unwrap();
    BufReader::new(socket).lines().next().unwrap().unwrap()[9..12].parse().unwrap()
}

#[test]
fn every_line_of_the_hosts_file_counts_and_a_final_dot_does_not() {
    let port = free_port();
    let _hub = Server::start(&format!("leafnodes {{ listen: '127.0.0.1:{port}' }}"));
    for host in ["hub.test", "hub.test."] {
        let config = format!("leafnodes {{ remotes: [{{ url: 'nats://{host}:{port}' }}] }}");
        let hosts = "127.0.0.8 hub.test\n127.0.0.1 hub.test\n";
        let Some(leaf) = start_with_hosts(&config, hosts) else { return };
        eventually("it has connected", || (leaf.get("/varz")["leafnodes"] == 1).then_some(()));
    }
}

#[test]
fn a_silent_address_does_not_hide_the_next() {
    let (config, port) = resolver("accounts.test", 0);
    // A listener with a full queue drops further attempts.
    let silent = TcpListener::bind(("127.0.0.8", port)).unwrap();
    rustix::net::listen(&silent, 0).unwrap();
    let _queued = TcpStream::connect(("127.0.0.8", port)).unwrap();
    // A server does not start without its resolver.
    start_with_hosts(&config, "127.0.0.8 accounts.test\n127.0.0.1 accounts.test\n");
}

#[test]
fn a_resolver_may_send_many_headers() {
    assert!(Server::start(&resolver("127.0.0.1", 120).0).is_running());
}

#[test]
fn every_certificate_has_its_expiry_in_metrics() {
    const YEAR_2040: f64 = 2_208_988_800.0;
    const YEAR_2041: f64 = 2_240_611_200.0;
    let names = "client websocket mqtt cluster gateway leafnode gateway_remote leafnode_remote";
    let tls = |name: &str| format!("tls {{ cert_file: {name}.pem, key_file: {name}.pem }}");
    let on = |name: &str| format!("listen: '127.0.0.1:{}', {}", free_port(), tls(name));
    let far = |name: &str| format!("url: 'nats://127.0.0.1:{}', {}", free_port(), tls(name));
    let config = [
        tls("client"),
        "accounts: [S], system_account: S".to_owned(),
        format!("websocket {{ {} }}\nmqtt {{ {} }}", on("websocket"), on("mqtt")),
        format!("cluster {{ name: C, {} }}", on("cluster")),
        format!("gateway {{ name: C, {}", on("gateway")),
        format!("gateways: [{{ name: D, {} }}] }}", far("gateway_remote")),
        format!("leafnodes {{ {}, remotes: [{{ {} }}] }}", on("leafnode"), far("leafnode_remote")),
    ]
    .join("\n");
    let mut server = Server::stopped("n1", &config);
    let renew = |server: &Server, year| {
        let files = names.split(' ').map(|name| server.path(&format!("{name}.pem")));
        files.for_each(|file| write_certificate(&file, year));
    };
    let expect = |server: &Server, end: f64| {
        let (scrape, metric) =
            (Scrape::of(server, ""), "nats_server_certificate_expiry_time_seconds");
        for name in names.split(' ') {
            assert_eq!(scrape.one(metric, &format!("listener=\"{name}\"")), end, "{name}");
        }
    };
    renew(&server, 2040);
    server.run();
    expect(&server, YEAR_2040);
    renew(&server, 2041);
    reload(&server, &config);
    expect(&server, YEAR_2041);
}

#[test]
fn profiles_are_closed_where_monitoring_wants_a_certificate() {
    let (mut server, port) = (Server::stopped("n1", ""), free_port());
    write_certificate(&server.path("own.pem"), 2100);
    let config = format!(
        "listen: '127.0.0.1:-1', https: '127.0.0.1:-1', prof_port: {port}
         tls {{ cert_file: own.pem, key_file: own.pem, ca_file: own.pem }}
         http_authorization {{ verify: true }}"
    );
    std::fs::write(server.path("server.conf"), config).unwrap();
    server.run();
    assert_eq!(status(port, "/debug/pprof/block", "Host: h\r\n"), 401);
    assert!(server.log().contains("prof_port has no TLS"));
}

#[test]
fn plain_http_admits_the_page_at_an_address_but_not_at_any_name() {
    let server = Server::start("console { login: true, plain_http: true }");
    for (host, wanted) in [("192.0.2.1:1", 101), ("localhost:1", 101), ("other.test:1", 403)] {
        let headers = format!(
            "Host: {host}\r\nOrigin: http://{host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"
        );
        assert_eq!(status(server.http, "/console/ws", &headers), wanted, "{host}");
    }
}
