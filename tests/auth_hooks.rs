//! The authentication hooks of programs that embed the server.

use nats_server::base::Env;
use nats_server::base::net::Stream;
use nats_server::config::{Command, parse_args};
use nats_server::{Admission, AuthHook, AuthHooks, Login, Permissions, Server, SubjectPermission};
use std::path::Path;
use std::time::Duration;

const CONFIG: &str = "port: 4222, cluster { name: C, port: 6222 }
    accounts { A { users: [{user: configured, password: pw}] } }";

const REFUSED: &str = "-ERR 'Authorization Violation'";

fn admit(login: &Login) -> Option<Admission> {
    let publish = Some(SubjectPermission { allow: None, deny: vec!["secret".to_owned()] });
    let permissions = Some(Permissions { publish, ..Permissions::default() });
    let in_account =
        |name: &str| Admission { account: Some(name.to_owned()), ..Admission::default() };
    assert!(!login.nonce.is_empty());
    match (&*login.user, &*login.password) {
        ("valid", "pw") => {
            Some(Admission { user: Some("renamed".to_owned()), permissions, ..in_account("A") })
        }
        ("brief", _) => {
            Some(Admission { valid_for: Some(Duration::from_millis(500)), ..Admission::default() })
        }
        ("lost", _) => Some(in_account("B")),
        ("panic", _) => panic!("injected"),
        _ => None,
    }
}

async fn start(env: &Env) -> Server {
    env.fs().write(Path::new("/server.conf"), CONFIG.as_bytes(), 0o644).unwrap();
    let Ok(Command::Run { mut options, .. }) =
        parse_args(env, &["-c".to_owned(), "/server.conf".to_owned()])
    else {
        panic!("the configuration is valid");
    };
    options.no_log = true;
    options.auth_hooks = AuthHooks {
        clients: Some(AuthHook::new(admit)),
        routes: Some(AuthHook::new(|login| login.user == "peer")),
    };
    Box::pin(Server::start_in(env.clone(), *options)).await.unwrap()
}

/// The next line that is neither INFO nor PING.
async fn line(stream: &Stream) -> String {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while !line.ends_with(b"\n") {
        assert_eq!(stream.read(&mut byte).await.unwrap(), 1, "closed");
        line.extend(byte);
        if line.ends_with(b"\n") && (line.starts_with(b"INFO") || line.starts_with(b"PING")) {
            line.clear();
        }
    }
    String::from_utf8_lossy(line.trim_ascii()).into_owned()
}

/// Connects, and checks the answer to a PING.
async fn log_in(env: &Env, port: u16, user: &str, answer: &str) -> Stream {
    let stream = env.net().connect("127.0.0.1", port).await.unwrap();
    let connect =
        format!(r#"{{"verbose":false,"name":"N","cluster":"C","user":"{user}","pass":"pw"}}"#);
    stream.write_all(format!("CONNECT {connect}\r\nPING\r\n").as_bytes()).await.unwrap();
    assert_eq!(line(&stream).await, answer, "{user}");
    stream
}

#[tokio::test]
async fn the_hook_decides_about_clients_before_and_after_a_reload() {
    let env = Env::simulated(1);
    let server = start(&env).await;
    let client = log_in(&env, 4222, "valid", "PONG").await;
    for _ in 0..2 {
        for user in ["invalid", "configured", "lost", "panic"] {
            log_in(&env, 4222, user, REFUSED).await;
        }
        client.write_all(b"PUB secret 0\r\n\r\n").await.unwrap();
        assert_eq!(line(&client).await, "-ERR 'Permissions Violation for Publish to \"secret\"'");
        // Sent only now, since a reply from another thread may overtake the error.
        client.write_all(b"SUB me 1\r\nPUB $SYS.REQ.USER.INFO me 0\r\n\r\n").await.unwrap();
        assert!(line(&client).await.starts_with("MSG me 1"));
        assert!(line(&client).await.contains(r#""user":"renamed","account":"A""#));
        server.reload().await.unwrap();
    }
}

#[tokio::test]
async fn an_admission_expires() {
    let env = Env::simulated(1);
    let _server = start(&env).await;
    let client = log_in(&env, 4222, "brief", "PONG").await;
    assert_eq!(line(&client).await, "-ERR 'User Authentication Expired'");
}

#[tokio::test]
async fn the_hook_decides_about_routes() {
    let env = Env::simulated(1);
    let _server = start(&env).await;
    log_in(&env, 6222, "valid", REFUSED).await;
    log_in(&env, 6222, "peer", "PONG").await;
}
