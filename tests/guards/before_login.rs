//! A connection that has not logged in costs little, and cannot stop the server.

use nats_server::auth::nkey::Kind;
use nats_server::base::limits::{RESOLVER_FETCHES_MAX, WEB_RESPONSE_MAX};
use nats_server::wire::s2;
use nats_testkit::jwt::{Key, operator_of};
use nats_testkit::{Client, JETSTREAM, PATIENCE, Server, eventually, free_port};
use serde_json::json;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;

/// A server with the user `a`, and a further listener in the block `name`, which has that `more`.
fn listening(name: &str, more: &str, config: &str) -> (Server, u16) {
    let port = free_port();
    let block = format!("{name} {{ listen: 127.0.0.1:{port}\n{more} }}");
    let users = "authorization { user: a, password: a, timeout: 60 }";
    (Server::start(&format!("{users}\n{block}\n{config}")), port)
}

/// The login of a listener's own block, with more time than a test waits.
const OWN_LOGIN: &str = "authorization { user: b, password: b, timeout: 60 }";

fn open(port: u16) -> TcpStream {
    let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Sends `bytes`, and returns what the server sends until it closes the connection.
#[track_caller]
fn refused(port: u16, bytes: &[u8]) -> String {
    let (mut socket, mut answer) = (open(port), Vec::new());
    // The server may close the connection before it has read everything.
    let _ = socket.write_all(bytes);
    let end = socket.read_to_end(&mut answer);
    assert!(!end.is_err_and(|e| e.kind() == ErrorKind::WouldBlock), "the connection stays open");
    String::from_utf8_lossy(&answer).into_owned()
}

fn mqtt_connect(id: &str, user: &str, password: &str) -> Vec<u8> {
    let field = |text: &str| [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
    let body =
        [field("MQTT"), vec![4, 0xc2, 0, 0], field(id), field(user), field(password)].concat();
    let len = body.len();
    [vec![0x10, len as u8 | 0x80, (len >> 7) as u8 | 0x80, (len >> 14) as u8], body].concat()
}

#[test]
fn deep_claims_are_refused() {
    let (account, port) = (Key::new(Kind::Account), free_port());
    let config = operator_of(&account, "");
    let mut server = Server::start(&format!("{config}leafnodes {{ listen: 127.0.0.1:{port} }}"));
    let deep = format!(r#""src":{}{}"#, "[".repeat(9000), "]".repeat(9000));
    let jwt = Key::new(Kind::Account).issue("user", &Key::new(Kind::User).public, &deep);
    let answer = refused(port, format!("CONNECT {{\"jwt\":\"{jwt}\"}}\r\n").as_bytes());
    assert!(answer.contains("Authorization Violation") && server.is_running(), "{answer}");
}

#[test]
fn an_mqtt_password_with_deep_claims_is_only_wrong() {
    let (server, port) = listening("mqtt", "", JETSTREAM);
    let deep = format!(r#""src":{}{}"#, "[".repeat(9000), "]".repeat(9000));
    let jwt = Key::new(Kind::Account).issue("user", "U", &deep);
    assert_eq!(refused(port, &mqtt_connect("id", "a", &jwt)), " \x02\0\x05");
    server.client("a");
}

#[test]
fn a_long_name_in_json_is_not_copied_for_each_value() {
    let fields: Vec<String> = (0..4000).map(|at| format!(r#""{at}":0"#)).collect();
    let tiers = format!(r#"{{"{}":{{{}}}}}"#, "n".repeat(50_000), fields.join(","));
    let limits = format!(r#""limits":{{"tiered_limits":{tiers}}}"#);
    let server = Server::start(&operator_of(&Key::new(Kind::Account), &limits));
    assert!(server.peak_memory() < 100);
}

#[test]
fn an_mqtt_connect_is_no_longer_than_its_fields() {
    let (_server, port) = listening("mqtt", OWN_LOGIN, &format!("{JETSTREAM}max_payload: 8MB"));
    refused(port, &[0x10, 0x80, 0x80, 0x80, 1]);
}

#[test]
fn little_is_kept_of_refused_clients() {
    let (server, port) = listening("mqtt", "", JETSTREAM);
    let long = "n".repeat(60_000);
    refused(port, &mqtt_connect(&long, &long, "wrong"));
    let closed = eventually("the connection is listed", || {
        server.get("/connz?state=closed&auth=1")["connections"].get(0).map(|one| one.to_string())
    });
    assert!(closed.len() < 2000);
}

#[test]
fn a_leaf_node_does_not_ping_before_its_login() {
    let (_server, port) = listening("leafnodes", OWN_LOGIN, "");
    assert!(refused(port, b"PING\r\n").contains("Authorization Violation"));
}

#[test]
fn a_leaf_node_has_little_decompressed_before_its_login() {
    let (server, port) = listening("leafnodes", OWN_LOGIN, "");
    let agreed = b"INFO {\"compression\":\"s2_fast\"}\r\n";
    for clear in [b"PING\r\n".repeat(170_000), b"x".repeat(200_000)] {
        let mut bytes = agreed.to_vec();
        s2::encode(&clear, &mut bytes);
        refused(port, &bytes);
    }
    // Chunks without content count, too.
    let mut bytes = agreed.to_vec();
    (0..20_000).for_each(|_| s2::encode_identifier(&mut bytes));
    refused(port, &bytes);
    server.client("a");
}

#[test]
fn the_connect_of_a_leaf_node_is_short() {
    let (_server, port) = listening("leafnodes", OWN_LOGIN, "");
    refused(port, format!("CONNECT {{\"name\":\"{}", "n".repeat(200_000)).as_bytes());
}

#[test]
fn a_leaf_node_announces_no_payload_before_its_login() {
    let (_server, port) = listening("leafnodes", OWN_LOGIN, "");
    assert!(refused(port, b"LMSG s 1000\r\n").contains("Authorization Violation"));
}

#[test]
fn a_route_sends_nothing_before_its_login() {
    let (_server, port) = listening("cluster", OWN_LOGIN, "");
    for line in ["PONG\r\n", "+OK\r\n", "RMSG A s 1000000\r\n"] {
        assert!(refused(port, line.as_bytes()).contains("Authorization Violation"));
    }
}

#[test]
fn a_route_that_waits_for_its_hash_meets_its_timeout() {
    // No password has this hash, and checking one takes hours.
    let hash = format!("$2a$28${}", "O".repeat(53));
    let login = format!("authorization {{ user: b, password: \"{hash}\", timeout: 0.5 }}");
    let (_server, port) = listening("cluster", &login, "");
    refused(port, b"CONNECT {\"name\":\"n\",\"user\":\"b\",\"pass\":\"b\"}\r\n");
}

/// The request of a WebSocket client, with these further headers.
fn upgrade(headers: &str) -> String {
    format!(
        "GET / HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n{headers}\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    )
}

/// Reads until `text` has come.
fn read_until(socket: &mut TcpStream, text: &[u8]) {
    let (mut all, mut byte) = (Vec::new(), [0]);
    while !all.ends_with(text) {
        socket.read_exact(&mut byte).unwrap();
        all.push(byte[0]);
    }
}

#[test]
fn decoded_frames_are_not_kept() {
    let (server, port) = listening("websocket", "no_tls: true", "");
    let mut socket = open(port);
    socket.write_all(upgrade("").as_bytes()).unwrap();
    read_until(&mut socket, b"\r\n\r\n");
    let before = server.peak_memory();
    // Each piece has a ping, whose answer shows that it was read, and ends within a frame.
    let pong = [&[0x8a, 0x80 | 125, 0, 0, 0, 0][..], &[0; 125]].concat();
    let ping = [0x89, 0x80 | 1, 0, 0, 0, 0, b'!'];
    let piece = [&pong[9..], &pong.repeat(200), &ping, &pong[..9]].concat();
    socket.write_all(&pong[..9]).unwrap();
    for _ in 0..800 {
        socket.write_all(&piece).unwrap();
        read_until(&mut socket, b"\x8a\x01!");
    }
    assert!(server.peak_memory() < before + 10);
}

#[test]
fn a_websocket_request_is_small() {
    let (server, port) = listening("websocket", "no_tls: true", "");
    let mut socket = open(port);
    let cookie = format!("Cookie: {}\r\n", "c".repeat(100_000));
    socket.write_all(upgrade(&(cookie + &"a:\r\n".repeat(1000))).as_bytes()).unwrap();
    read_until(&mut socket, b"101 Switching Protocols");
    assert!(refused(port, upgrade(&"a:\r\n".repeat(2000)).as_bytes()).starts_with("HTTP/1.1 431"));
    refused(port, upgrade(&format!("a: {}\r\n", "b".repeat(200_000))).as_bytes());
    eventually("the log says why", || server.log().contains("is larger than").then_some(()));
}

#[test]
fn hiding_secrets_takes_one_pass() {
    let (server, port) = listening("leafnodes", "", "trace: true\nmax_control_line: 32KB");
    let users = r#""user":"u","#.repeat(40_000);
    refused(
        port,
        format!("CONNECT {{{users}\"name\":\"{}\"}}\r\n", "pass".repeat(100_000)).as_bytes(),
    );
    server.client("a");
}

#[test]
fn strangers_cause_few_fetches_at_once() {
    let (operator, web) = (Key::new(Kind::Operator), TcpListener::bind("127.0.0.1:0").unwrap());
    let own = operator.issue("operator", &operator.public, "");
    let config = format!("operator: {own}\nresolver: URL(http://{}/)", web.local_addr().unwrap());
    let server = std::thread::scope(|scope| {
        // A server tries its resolver when it starts.
        scope.spawn(|| {
            let mut socket = web.accept().unwrap().0;
            read_until(&mut socket, b"\r\n\r\n");
            socket.write_all(b"HTTP/1.0 200 OK\r\n\r\n").unwrap();
        });
        Server::start(&config)
    });
    let stranger = |_| {
        let jwt = Key::new(Kind::Account).issue("user", "U", "");
        let mut client = Client::open(server.port);
        client.send(format!("CONNECT {}\r\n", json!({"jwt": jwt})));
        client
    };
    let _strangers: Vec<Client> = (0..=RESOLVER_FETCHES_MAX).map(stranger).collect();
    // The resolver never answers, so the last fetch begins only when another one has timed out.
    let fetches: Vec<_> = (0..=RESOLVER_FETCHES_MAX).map(|_| web.accept().unwrap().0).collect();
    let has_ended = |mut fetch: TcpStream| {
        fetch.set_nonblocking(true).unwrap();
        fetch.read_to_end(&mut Vec::new()).is_ok()
    };
    assert!(fetches.into_iter().any(has_ended));
}

#[test]
fn the_answer_of_a_resolver_over_tls_has_a_limit() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let key = rustls_pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let tls = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    );
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = tls.with_single_cert(vec![made.cert.der().clone()], key.into()).unwrap();
    let (operator, web) = (Key::new(Kind::Operator), TcpListener::bind("127.0.0.1:0").unwrap());
    let (own, port) =
        (operator.issue("operator", &operator.public, ""), web.local_addr().unwrap().port());
    let resolver =
        format!("resolver: URL(https://localhost:{port}/)\nresolver_tls {{ ca_file: ca.pem }}");
    let server = Server::stopped("n1", &format!("operator: {own}\n{resolver}"));
    std::fs::write(server.path("ca.pem"), made.cert.pem()).unwrap();
    let mut process = server.command().stderr(Stdio::piped()).spawn().unwrap();
    let session = rustls::ServerConnection::new(tls.into()).unwrap();
    let mut answer = rustls::StreamOwned::new(session, web.accept().unwrap().0);
    assert!(answer.read(&mut [0; 4096]).unwrap() > 0, "the request");
    answer.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
    // The server stops reading in between.
    let _ = answer.write_all(&vec![b'x'; 2 * WEB_RESPONSE_MAX]);
    let mut log = String::new();
    process.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    process.wait().unwrap();
    assert!(log.contains("the response is too long"), "{log}");
}

#[test]
fn a_header_that_monitoring_keeps_is_short() {
    let server = Server::start("");
    let request = format!("GET /varz HTTP/1.0\r\nUpgrade: {}\r\n\r\n", "u".repeat(70_000));
    assert!(!refused(server.http, request.as_bytes()).contains("200 OK"));
}

#[test]
fn a_leaf_node_remembers_only_the_first_servers_that_its_hub_advertises() {
    let [hub, other] = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let [at, beyond] = [&hub, &other].map(|listener| listener.local_addr().unwrap().to_string());
    let _leaf = Server::start(&format!(
        "leafnodes {{ reconnect: 1, remotes: [{{url: 'nats://{at}', no_randomize: true}}] }}"
    ));
    let urls = [vec![at; 1024], vec![beyond]].concat();
    let info = json!({"server_id": "HUB", "client_id": 1, "leafnode_urls": urls});
    let (mut socket, _) = hub.accept().unwrap();
    write!(socket, "INFO {info}\r\n").unwrap();
    socket.read_exact(&mut [0; 7]).unwrap();
    drop(socket);
    // Each failure makes it try the next server that it knows.
    [&hub, &other].iter().for_each(|listener| listener.set_nonblocking(true).unwrap());
    for _ in 0..2 {
        eventually("it dials the hub again", || {
            assert!(other.accept().is_err());
            hub.accept().ok()
        });
    }
}

#[test]
fn a_long_user_name_makes_no_long_log_line() {
    let mut server =
        Server::start("max_control_line: 64KB, authorization { user: a, password: a }");
    refused(server.port, format!("CONNECT {{\"user\":\"{}\"}}\r\n", "u".repeat(50_000)).as_bytes());
    server.stop();
    let log = server.log();
    assert!(log.contains("uuu") && log.lines().all(|line| line.len() < 20_000));
}
