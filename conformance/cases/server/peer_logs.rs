//! What the log and the system account learn of connections between servers.

use super::events::Asker;
use crate::Cx;
use crate::cases::peers::{cluster, leaf_port};
use crate::cases::sites::{amend, with_system};
use crate::cases::superclusters::{gateway, port};
use crate::cases::traffic::{barrier, log_in};
use crate::kit::tls::{Authority, TlsClient};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

crate::cases! {
    "server/client_test.go",
    cluster the_protocol_is_traced => [],
    better callouts_are_not_traced => "secrets-in-traces",
    wire refused_servers_are_events => ["TestTypeString"],
    wire each_kind_has_its_prefix => ["TestClientConnectionName"],
    wire names_of_known_servers => ["server/auth_test.go::TestDNSAltNameMatching"],
    wire silent_peers_do_not_fill_the_log => [],
}

/// A server whose three ports for other servers want a password, and these ports.
async fn guarded(cx: &Cx, more: &str) -> (Server, [u16; 3]) {
    let block =
        "listen: '127.0.0.1:-1', authorization { user: peer, password: s3cr3t, timeout: 10 }";
    let config = format!(
        "{}{}cluster {{ name: A, {block} }}\nleafnodes {{ {} }}\n{more}",
        accounts(),
        gateway("A", &[], block),
        block.replace("user:", "account: A, user:"),
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    let ports = [server.port_of("cluster"), port(&server).await, leaf_port(&server).await];
    (server, ports)
}

fn accounts() -> String {
    with_system("A { users: [{user: a, password: a}] }")
}

async fn the_protocol_is_traced(cx: Cx) {
    crate::exercises!("config_keys", "top|trace", "top|max_traced_msg_len");
    let (server, ports) = guarded(&cx, "trace: true, max_traced_msg_len: 9").await;
    let [route, gate, leaf] = ports.map(|port| format!("'nats://peer:s3cr3t@127.0.0.1:{port}'"));
    let listen = "listen: '127.0.0.1:-1'";
    for (id, sub, msg, block) in [
        ("rid", "RS+ A", "RMSG A", format!("cluster {{ name: A, {listen}, routes: [{route}] }}")),
        (
            "gid",
            "RS+ A",
            "RMSG A",
            format!("gateway {{ name: B, {listen}, gateways: [{{name: A, url: {gate}}}] }}"),
        ),
        ("lid", "LS+", "LMSG", format!("leafnodes {{ remotes: [{{url: {leaf}, account: A}}] }}")),
    ] {
        let other = cx.server(&format!("{}{block}\ntrace: false", accounts())).await;
        let (mut near, mut far) =
            (log_in(server.addr(), "a").await, log_in(other.addr(), "a").await);
        barrier(&mut near, &mut far).await;
        assert!(!other.log().contains("[TRC]"));
        amend(&other, "trace: false", "trace: true").await;
        far.send(format!("SUB {id} 1\r\n")).await;
        barrier(&mut near, &mut far).await;
        near.send(format!("PUB {id} 12\r\n{id}456789012\r\n")).await;
        far.read_msg().await;
        for (server, text) in [
            (&server, r#""user":"peer","pass":"[REDACTED]""#.to_owned()),
            (&other, format!("->> [{sub} {id}]")),
            (&server, format!("<<- [{sub} {id}]")),
            (&server, format!("->> [{msg} {id} 12]")),
            (&server, format!("->> MSG_PAYLOAD: [\"{id}456789...\"]")),
            (&other, format!("<<- [{msg} {id} 12]")),
            (&other, format!("<<- MSG_PAYLOAD: [\"{id}456789012\"]")),
        ] {
            let is_it = |line: &str| line.contains(&format!(" - {id}:")) && line.contains(&text);
            eventually(PATIENCE, async || server.log().lines().any(is_it)).await;
        }
        assert!(!(server.log() + &other.log()).contains("s3cr3t"));
    }
}

/// The request of an auth callout crosses a route if its service is connected to another server.
async fn callouts_are_not_traced(cx: Cx) {
    let servers = cluster(&cx, 2, "trace: true").await;
    let (mut from, mut to) = (servers[0].raw_connected().await, servers[1].raw_connected().await);
    to.send("SUB $SYS.REQ.USER.AUTH 1\r\nSUB last 2\r\n").await;
    barrier(&mut from, &mut to).await;
    from.send("PUB $SYS.REQ.USER.AUTH 6\r\ns3cr3t\r\nPUB last 0\r\n\r\n").await;
    for server in &servers {
        server.log_line("[RMSG $G last 0]").await;
        let reveals = |line: &str| line.contains(" - rid:") && line.contains("s3cr3t");
        assert_eq!(server.log().lines().any(reveals), cx.on_upstream());
    }
}

async fn refused_servers_are_events(cx: Cx) {
    let (server, [route, gate, leaf]) = guarded(&cx, "").await;
    server.allow_errors("authentication error");
    server.allow_errors("Authorization Violation");
    let mut watcher = Asker::user(&server, "sys", "sys").await;
    watcher.listen(&["$SYS.SERVER.*.CLIENT.AUTH.ERR"]).await;
    let login = r#"CONNECT {"user":"peer","pass":"guessed","name":"other","verbose":false}"#;
    for (kind, port) in
        [("Router", route), ("Gateway", gate), ("Leafnode", leaf), ("Client", server.port())]
    {
        for (first, user, name) in [(login, Some("peer"), Some("other")), ("RS+ A x", None, None)] {
            let mut peer = Raw::tcp(([127, 0, 0, 1], port).into()).await;
            peer.info().await;
            peer.send(format!("{first}\r\n")).await;
            peer.expect_err("Authorization Violation").await;
            let (_, event) = watcher.event().await;
            let who = &event["client"];
            let told = ["kind", "host", "user", "name"].map(|field| who[field].as_str());
            assert_eq!(told, [Some(kind), Some("127.0.0.1"), user, name], "{event}");
            assert_eq!(event["reason"], "Authentication Failure");
            assert!(who["start"].is_string() && who["stop"].is_string(), "{event}");
            assert!(!event.to_string().contains("guessed"));
        }
    }
}

async fn each_kind_has_its_prefix(cx: Cx) {
    let mqtt = free_port();
    let more = format!(
        "debug: true, server_name: s, jetstream {{ store_dir: '{{dir}}' }}\n\
         mqtt {{ listen: '127.0.0.1:{mqtt}' }}\nwebsocket {{ listen: '127.0.0.1:-1', no_tls: true }}"
    );
    let (alone, (meshed, [route, gate, leaf])) =
        (cx.server(&more).await, guarded(&cx, "debug: true").await);
    let upgrade = "GET / HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                   Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n";
    alone.log_line("Server is ready").await;
    for (server, port, first, prefix) in [
        (&alone, alone.port(), "", "cid"),
        (&alone, alone.port_of("websocket"), upgrade, "wid"),
        (&alone, mqtt, "", "mid"),
        (&meshed, route, "", "rid"),
        (&meshed, gate, "", "gid"),
        (&meshed, leaf, "", "lid"),
    ] {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.write_all(first.as_bytes()).await.unwrap();
        server.log_line(&format!("{} - {prefix}:", socket.local_addr().unwrap())).await;
    }
}

/// The numbers of an address serve as labels here, so that the server asks no name server.
async fn names_of_known_servers(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let (own, ca, port) = (authority.issue(&["localhost"]), authority.ca(), free_port());
    let config = format!(
        "no_sys_acc: true\ncluster {{ name: C, listen: '127.0.0.1:{port}'
            routes: ['nats://localhost:{port}', 'nats://127.0.0.1:{port}']
            tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {ca:?}, timeout: 5
                verify_cert_and_check_known_urls: true }} }}",
        own.cert, own.key
    );
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    server.allow_lost_peers();
    let known = ["localhost", "LocalHOST", "*", "*.0.0.1"];
    let unknown = ["local", "local*", "*.localhost", "localhost.x", "*.0.1", "127.0.0.*"];
    for name in known.into_iter().chain(unknown) {
        let mut peer = Raw::tcp(([127, 0, 0, 1], port).into()).await;
        peer.start_tls(&TlsClient::new().identity(&authority.issue(&[name]))).await;
        peer.info().await;
        let connect = json!({"verbose": false, "name": "other", "cluster": "C"});
        peer.send(format!("CONNECT {connect}\r\nPING\r\n")).await;
        let answer = if known.contains(&name) { "PONG" } else { "-ERR 'Authorization Violation'" };
        assert_eq!(peer.read_line().await, answer, "{name}");
    }
}

async fn silent_peers_do_not_fill_the_log(cx: Cx) {
    crate::exercises!("gap_areas", "10.5");
    let block = "listen: '127.0.0.1:-1', authorization { user: u, password: p, timeout: 0.2 }";
    let config = format!(
        "debug: true\n{}{}cluster {{ name: A, {block} }}\nleafnodes {{ {block} }}",
        accounts(),
        gateway("A", &[], block),
    );
    let mut server = cx.server(&config).await;
    let ports = [server.port_of("cluster"), port(&server).await, leaf_port(&server).await];
    let (start, mut silent) = (std::time::Instant::now(), Vec::new());
    for port in ports.repeat(5) {
        silent.push(Raw::tcp(([127, 0, 0, 1], port).into()).await);
    }
    for mut peer in silent {
        assert!(peer.read_to_close().await.contains("-ERR 'Authentication Timeout'"));
    }
    let seconds = usize::try_from(start.elapsed().as_secs()).unwrap();
    let line = server.log_line(" - Authentication Timeout").await;
    assert!(line.contains("[DBG]"), "{line}");
    server.stop().await;
    // One line a second at most for each kind of connection.
    let log = server.log();
    assert!(log.matches(" - Authentication Timeout").count() <= 3 * (seconds + 1), "{log}");
}
