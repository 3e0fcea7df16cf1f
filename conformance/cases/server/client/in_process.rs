//! Clients within the server's own process.

use std::io::Write;
use std::sync::Arc;

use futures_util::FutureExt;
use nats_server::base::Env;
use nats_server::config::{Command, parse_args};
use nats_server::{InProcess, Options, Server};
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::cases::jwt::Operator;
use crate::kit::tls::{Authority, TlsClient};

crate::cases! {
    "server/client_test.go",
    library tls_is_there_for_who_wants_it => ["TestTLSClientHandshakeFirstAndInProcessConnection", "test/tls_test.go::TestTLSInProcessConnection"],
    library users_confined_to_it => ["TestInProcessAllowedConnectionType"],
    library without_a_listener => [],
    library claims_confine_users_to_it => ["TestInProcessAllowedConnectionType"],
    library it_runs_until_it_is_shut_down => ["server/service_test.go::TestRun"],
}

/// What this configuration says.
fn configured(config: &str) -> Options {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    write!(file, "listen: \"127.0.0.1:-1\"\n{config}").expect("a writable file");
    let args = ["-c".to_owned(), file.path().display().to_string()];
    let command = parse_args(&Env::os(), &args);
    let Ok(Command::Run { mut options, .. }) = command else { panic!("{command:?}") };
    options.no_log = true;
    *options
}

/// Starts a server and runs `case` with it.
fn with_server(options: Options, case: impl AsyncFnOnce(&Server)) {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let server = Server::start(options).await.expect("it starts");
        case(&server).await;
        server.shutdown().await;
    });
}

/// The next line.
async fn line(stream: &mut (impl AsyncBufReadExt + Unpin)) -> String {
    let mut line = String::new();
    stream.read_line(&mut line).await.expect("a line");
    line
}

/// INFO, which comes first.
async fn info(stream: &mut (impl AsyncBufReadExt + Unpin)) -> Value {
    let line = line(stream).await;
    serde_json::from_str(line.strip_prefix("INFO ").expect("INFO")).expect("JSON")
}

/// Says CONNECT and PING, and returns all that comes until there is an answer.
async fn greet<S: AsyncRead + AsyncWrite + Unpin>(c: &mut BufReader<S>, connect: Value) -> String {
    let hello = format!("CONNECT {connect}\r\nPING\r\n");
    c.get_mut().write_all(hello.as_bytes()).await.expect("it listens");
    line(c).await
}

async fn encrypted(stream: InProcess) -> TlsStream<InProcess> {
    let connector = TlsConnector::from(Arc::new(TlsClient::new().config()));
    let name = ServerName::try_from("localhost").expect("a name");
    connector.connect(name, stream).await.expect("a handshake")
}

fn tls_is_there_for_who_wants_it() {
    let dir = tempfile::tempdir().expect("a folder");
    let identity = Authority::new(dir.path(), "ca").issue(&["localhost"]);
    let (cert, key) = (&identity.cert, &identity.key);
    let offered = |info: &Value| {
        let said = |field| info.get(field) == Some(&json!(true));
        (said("tls_required"), said("tls_available"))
    };
    let user = json!({"verbose": false, "user": "me", "pass": "secret", "protocol": 1});
    for first in [false, true] {
        let config = format!(
            "tls {{ cert_file: {cert:?}, key_file: {key:?}, timeout: 5, handshake_first: {first} }}
            authorization {{ user: me, password: secret }}"
        );
        with_server(configured(&config), async |server| {
            let connect = || server.connect_in_process().expect("it runs");
            // In clear text; the INFO behind the first PONG says the same as the first one.
            let mut plain = BufReader::new(connect());
            assert_eq!(offered(&info(&mut plain).await), (false, true));
            assert_eq!(greet(&mut plain, user.clone()).await, "PONG\r\n");
            assert_eq!(offered(&info(&mut plain).await), (false, true));
            // After INFO.
            let mut later = BufReader::new(connect());
            info(&mut later).await;
            let mut later = BufReader::new(encrypted(later.into_inner()).await);
            assert_eq!(greet(&mut later, user.clone()).await, "PONG\r\n");
            if first {
                let mut before = BufReader::new(encrypted(connect()).await);
                assert!(offered(&info(&mut before).await).0);
                assert_eq!(greet(&mut before, user.clone()).await, "PONG\r\n");
            }
        });
    }
}

fn users_confined_to_it() {
    crate::exercises!("config_keys", "authorization.users[]|allowed_connection_types");
    let config = "authorization { users: [
        { user: inside, password: pwd, allowed_connection_types: [in_process] }
        { user: outside, password: pwd, allowed_connection_types: [STANDARD] }
    ] }";
    with_server(configured(config), async |server| {
        for (user, answers) in [
            ("inside", ["PONG\r\n", "-ERR 'Authorization Violation'\r\n"]),
            ("outside", ["-ERR 'Authorization Violation'\r\n", "PONG\r\n"]),
        ] {
            let options = json!({"verbose": false, "user": user, "pass": "pwd"});
            let mut here = BufReader::new(server.connect_in_process().expect("it runs"));
            info(&mut here).await;
            assert_eq!(greet(&mut here, options.clone()).await, answers[0], "{user}");
            let addr = server.client_addr().expect("it listens");
            let there = tokio::net::TcpStream::connect(addr).await.expect("it listens");
            let mut there = BufReader::new(there);
            info(&mut there).await;
            assert_eq!(greet(&mut there, options).await, answers[1], "{user}");
        }
    });
}

/// Messages as over a network, also more than the pipe holds, and an end on either side.
fn without_a_listener() {
    crate::exercises!("protocol", "INFO field|client_ip");
    const MESSAGES: usize = 100;
    const SIZE: usize = 100_000;
    let mut options = configured("");
    options.dont_listen = true;
    with_server(options, async |server| {
        assert_eq!(server.client_addr(), None);
        let mut subscriber = BufReader::new(server.connect_in_process().expect("it runs"));
        assert!(info(&mut subscriber).await.get("client_ip").is_none());
        assert_eq!(greet(&mut subscriber, json!({"verbose": false})).await, "PONG\r\n");
        subscriber.get_mut().write_all(b"SUB foo 1\r\nPING\r\n").await.expect("it listens");
        assert_eq!(line(&mut subscriber).await, "PONG\r\n");
        let mut publisher = BufReader::new(server.connect_in_process().expect("it runs"));
        info(&mut publisher).await;
        assert_eq!(greet(&mut publisher, json!({"verbose": false})).await, "PONG\r\n");
        let message = format!("PUB foo {SIZE}\r\n{}\r\n", "x".repeat(SIZE));
        let publishing = async {
            for _ in 0..MESSAGES {
                publisher.get_mut().write_all(message.as_bytes()).await.expect("it listens");
            }
        };
        let reading = async {
            for _ in 0..MESSAGES {
                assert_eq!(line(&mut subscriber).await, format!("MSG foo 1 {SIZE}\r\n"));
                assert_eq!(line(&mut subscriber).await.len(), SIZE + 2);
            }
        };
        tokio::join!(publishing, reading);
        drop(publisher);
        while server.num_clients() > 1 {
            tokio::task::yield_now().await;
        }
        server.shutdown().await;
        assert_eq!(line(&mut subscriber).await, "");
        assert!(server.connect_in_process().is_err());
    });
}

fn claims_confine_users_to_it() {
    let operator = Operator::new();
    let account = operator.account(json!({}));
    with_server(configured(&operator.memory(&[&account])), async |server| {
        for (kind, inside) in [("IN_PROCESS", true), ("STANDARD", false)] {
            let user = account.user(json!({"nats": {"allowed_connection_types": [kind]}}));
            let mut here = BufReader::new(server.connect_in_process().expect("it runs"));
            let options = user.options(&info(&mut here).await);
            assert_eq!(greet(&mut here, options).await == "PONG\r\n", inside);
            let there = tokio::net::TcpStream::connect(server.client_addr().unwrap()).await;
            let mut there = BufReader::new(there.unwrap());
            let options = user.options(&info(&mut there).await);
            assert_eq!(greet(&mut there, options).await == "PONG\r\n", !inside);
        }
    });
}

fn it_runs_until_it_is_shut_down() {
    with_server(configured(""), async |server| {
        let mut ended = std::pin::pin!(server.wait_for_shutdown());
        let stream = tokio::net::TcpStream::connect(server.client_addr().unwrap()).await.unwrap();
        info(&mut BufReader::new(stream)).await;
        assert!(ended.as_mut().now_or_never().is_none());
        server.shutdown().await;
        tokio::time::timeout(crate::kit::PATIENCE, ended).await.expect("it ends");
    });
}
