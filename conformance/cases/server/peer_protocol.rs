//! What routes, gateways and leaf nodes may send, and what happens to those that misbehave.

use crate::Cx;
use crate::cases::peers::{self, introduce, leaf_port, other_server, settle};
use crate::cases::superclusters;
use crate::cases::traffic::{barrier, holds_subs, log_in, meshed, routes_of};
use crate::cases::ws::Opening;
use crate::kit::tls::{Authority, TlsClient};
use crate::kit::{PATIENCE, Raw, Server, eventually, free_port};
use nats_server::wire::peer::{Names, Op, Step, parse};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

crate::cases! {
    "server/parser_test.go",
    wire messages_in_all_forms => ["TestParseRouteMsg", "TestParseRoutedHeaderMsg", "server/split_test.go::TestSplitRoutedMsgArg"],
    library messages_cut_anywhere => ["server/split_test.go::TestSplitBufferMsgOp", "server/split_test.go::TestSplitBufferLeafMsgArg", "server/routes_test.go::TestRouteParseOriginClusterMsgArgs"],
    wire servers_may_send_longer_lines => ["TestMaxControlLine", "TestMaxControlLineNonClientUpperBound", "TestParsePingAllowedAfterConnectForNonClients"],
    wire limits_hold_for_leaf_nodes => ["TestParseLeafMsgBadSize", "TestParseLeafHeaderMsgBadSize", "server/client_test.go::TestClientClampMaxSubsErrReport"],
    wire only_clients_may_skip_connect => ["TestParsePingNoAuthUserExceptionsAndRestrictions", "server/client_test.go::TestClientPingNoAuthUserExceptionsAndRestrictions", "test/leafnode_test.go::TestLeafNodeAuthSystemEventNoCrash"],
    wire the_default_user_keeps_its_restrictions => ["TestParsePingNoAuthUserEnforcesUserRestrictions"],
    wire origins_with_and_without_lnocu => ["test/new_routes_test.go::TestNewRouteLeafNodeOriginSupport"],
    wire each_link_gets_its_own_verb => ["test/leafnode_test.go::TestLeafNodeResetsMSGProto"],
    cluster bad_peers_harm_nobody_else => [],
    wire peers_that_stop_reading_tls => ["server/routes_test.go::TestRouteCloseTLSConnection", "server/leafnode_test.go::TestLeafNodeCloseTLSConnection", "server/gateway_test.go::TestGatewayCloseTLSConnection"],
    wire shutdown_while_servers_connect => ["server/norace_1_test.go::TestNoRaceAcceptLoopsDoNotLeaveOpenedConn", "test/routes_test.go::TestRouteConnectOnShutdownRace"],
    wire a_cluster_port_that_is_taken => ["server/routes_test.go::TestBlockedShutdownOnRouteAcceptLoopFailure"],
    wire tls_timeouts_in_the_log => ["server/client_test.go::TestTLSHandshakeTimerTimeoutLogLevel"],
}

/// How the log calls each kind of link, and the beginning of its messages.
const LINKS: [(&str, &str); 3] =
    [("Router", "RMSG $G"), ("Gateway", "RMSG $G"), ("Leafnode", "LMSG")];

/// A server with all kinds of ports. `each` goes into the blocks for other servers.
async fn all_ports(cx: &Cx, each: &str, top: &str) -> Server {
    let listen = "listen: '127.0.0.1:-1'";
    let config = format!(
        "server_name: own\naccounts {{ SYS {{}} }}\nsystem_account: SYS\n{top}\n\
         cluster {{ name: C, {listen}\n{each}\n}}\ngateway {{ name: C, {listen}\n{each}\n}}\n\
         leafnodes {{ {listen}, min_version: 2.9.0\n{each}\n}}\nwebsocket {{ {listen}, no_tls: true }}"
    );
    let server = cx.server(&config).await;
    server.allow_lost_peers();
    server
}

async fn port_for(server: &Server, link: &str) -> u16 {
    match link {
        "Router" => server.port_of("cluster"),
        "Gateway" => superclusters::port(server).await,
        _ => leaf_port(server).await,
    }
}

async fn dial(server: &Server, link: &str) -> Raw {
    Raw::tcp(([127, 0, 0, 1], port_for(server, link).await).into()).await
}

/// The handshake of another server, whose own port is closed.
fn handshake(link: &str, name: &str, cluster: &str) -> String {
    let port = free_port();
    let mut connect = json!({"verbose": false, "name": name, "headers": true, "version": "2.15.1"});
    let mut info = json!({"server_id": name, "server_name": name, "host": "127.0.0.1", "port": port, "headers": true});
    match link {
        "Router" => connect["cluster"] = json!(cluster),
        "Gateway" => (connect["gateway"], info["gateway"]) = (json!("far"), json!("far")),
        _ => return format!("CONNECT {connect}\r\n"),
    }
    format!("CONNECT {connect}\r\nINFO {info}\r\n")
}

async fn linked(server: &Server, link: &str) -> Raw {
    let mut raw = dial(server, link).await;
    raw.info().await;
    raw.send(handshake(link, &format!("peer{}", free_port()), "C")).await;
    settle(&mut raw).await;
    raw
}

/// The server must close the link after these bytes, and log this reason. Returns what it sent.
async fn closes(server: &Server, mut raw: Raw, bytes: impl AsRef<[u8]>, reason: &str) -> String {
    let from = server.log().len();
    let _ = raw.try_send(bytes).await;
    let sent = raw.read_to_close().await;
    server.log_line_from(from, &format!("connection closed: {reason}")).await;
    sent
}

async fn line_with(raw: &mut Raw, text: &str) -> String {
    loop {
        let line = raw.read_line().await;
        if line.contains(text) {
            return line;
        }
    }
}

async fn messages_in_all_forms(cx: Cx) {
    let server = all_ports(&cx, "", "").await;
    for line in ["Router parser ERROR", "Router parser error", "Header Size larger then TotalSize"]
    {
        server.allow_errors(line);
    }
    let (mut client, mut other) =
        (log_in(server.addr(), "").await, linked(&server, "Router").await);
    client.send("SUB plain 1\r\nSUB queued baz 2\r\n").await;
    client.flush().await;
    let long = format!("6040\r\n{}", "A".repeat(6040));
    for (sent, seen) in [
        ("plain", "plain 1"),
        ("plain r", "plain 1 r"),
        ("queued + r baz", "queued 2 r"),
        ("queued | baz", "queued 2"),
    ] {
        for (verb, as_verb, end) in [("RMSG", "MSG", &*long), ("HMSG", "HMSG", "3 8\r\nXXXhello")] {
            for part in format!("{verb} $G {sent} {end}\r\n").as_bytes().chunks(1000) {
                other.send(part).await;
            }
            client.expect(&format!("{as_verb} {seen} {end}\r\n")).await;
        }
    }
    for bad in ["MSG $G plain 5\r\nhello\r\n", "HMSG $G plain 10 8\r\nXXXhello\r\n"] {
        closes(&server, linked(&server, "Router").await, bad, "Protocol Violation").await;
    }
}

fn messages_cut_anywhere() {
    for (verb, names, header) in
        [("RMSG", "$G ", ""), ("LMSG", "", ""), ("LMSG", "east ", "3 "), ("LMSG", "east $G ", "3 ")]
    {
        let count = names.matches(' ').count();
        let dialect = Names { usual: count, leaf: count, leaf_headers: !header.is_empty() };
        for (between, reply, queues) in
            [("", "", ""), ("r ", "r", ""), ("+ r a b ", "r", "a b"), ("| a b ", "", "a b")]
        {
            let text = format!("{verb} {names}foo.bar {between}{header}11\r\nhello world\r\n")
                .into_bytes();
            assert!(
                (0..text.len())
                    .all(|cut| matches!(parse(&text[..cut], dialect), Step::Incomplete { .. }))
            );
            let Step::Op(Op::Message(m), len) = parse(&text, dialect) else {
                panic!("{verb} {between}")
            };
            let wanted = [names.trim(), "foo.bar", reply, queues, header.trim(), "hello world"];
            assert_eq!(
                [m.names, m.subject, m.reply, m.queues, m.header_size, m.payload],
                wanted.map(str::as_bytes)
            );
            assert_eq!(len, text.len());
        }
    }
}

async fn servers_may_send_longer_lines(cx: Cx) {
    let server = all_ports(&cx, "", "max_control_line: 256").await;
    server.allow_errors("maximum control line exceeded");
    let mut client = server.raw_connected().await;
    client.send(format!("PUB {} 0\r\n\r\n", "x".repeat(300))).await;
    client.expect_err("maximum control line exceeded").await;
    for (link, opening) in LINKS {
        let line = |args: usize| format!("{opening} {} 0", "x".repeat(args + 2 - opening.len()));
        let mut other = linked(&server, link).await;
        other.send(line(16 * 256) + "\r\n\r\n").await;
        settle(&mut other).await;
        closes(&server, other, line(16 * 256 + 1), "Maximum Control Line Exceeded").await;
    }
}

async fn limits_hold_for_leaf_nodes(cx: Cx) {
    let server = crate::cases::leafs::hub(&cx, "", "max_payload: 16\nmax_subscriptions: 1").await;
    server.allow_errors("maximum payload exceeded");
    server.allow_errors("maximum subscriptions exceeded");
    for line in ["LMSG foo 17\r\n", "HMSG foo 4 17\r\n"] {
        let mut other = linked(&server, "Leafnode").await;
        other.send("LMSG foo 16\r\n0123456789abcdef\r\n").await;
        settle(&mut other).await;
        let sent = closes(&server, other, line, "Maximum Message Payload Exceeded").await;
        assert!(sent.contains("-ERR 'Maximum Payload Violation'"), "{sent}");
    }
    let mut other = linked(&server, "Leafnode").await;
    let (text, logged) =
        ("maximum subscriptions exceeded", |text| server.log().matches(text).count());
    other.send("LS+ a\r\nLS+ b\r\nLS+ c\r\n").await;
    other.expect_err(text).await;
    other.expect_err(text).await;
    holds_subs(&server, 1).await;
    server.log_line(text).await;
    assert_eq!(logged(text), 1);
    eventually(PATIENCE, async || {
        other.send("LS+ d\r\n").await;
        logged(text) > 1
    })
    .await;
}

async fn only_clients_may_skip_connect(cx: Cx) {
    let top = "authorization { users: [{user: guest, password: p}] }\nno_auth_user: guest";
    let server = all_ports(&cx, "authorization { user: u, password: p, timeout: 1 }", top).await;
    server.allow_errors("authentication error");
    server.allow_errors("Authorization Violation");
    let mut client = server.raw().await;
    client.info().await;
    client.flush().await;
    client.send("SUB foo 1\r\n").await;
    settle(&mut client).await;
    let mut browser = Opening::new().open(&server).await;
    browser.send("PING\r\n").await;
    browser.expect("PONG\r\n").await;
    for (link, opening) in LINKS {
        for line in ["PING", "LS+ foo", &format!("{opening} foo 2\r\nno")] {
            let mut other = dial(&server, link).await;
            other.info().await;
            other.send(format!("{line}\r\n")).await;
            let sent = other.read_to_close().await;
            assert!(!sent.contains("PONG") && sent.contains("-ERR 'Auth"), "{link} {line}: {sent}");
        }
    }
    client.flush().await;
}

async fn the_default_user_keeps_its_restrictions(cx: Cx) {
    let refused = "-ERR 'Authorization Violation'\r\n";
    for (restriction, over_websocket) in
        [("allowed_connection_types: [WEBSOCKET]", "PONG\r\n"), ("proxy_required: true", refused)]
    {
        let top = format!(
            "authorization {{ users: [{{user: guest, password: p, {restriction}}}] }}\nno_auth_user: guest"
        );
        let server = all_ports(&cx, "", &top).await;
        server.allow_errors("authentication error");
        let (mut client, mut browser) = (server.raw().await, Opening::new().open(&server).await);
        client.info().await;
        client.send("PING\r\n").await;
        client.expect(refused).await;
        browser.send("PING\r\n").await;
        browser.expect(over_websocket).await;
    }
}

async fn origins_with_and_without_lnocu(cx: Cx) {
    crate::exercises!("gap_areas", "12.6");
    for (lnocu, origin) in [(false, ""), (true, "east ")] {
        let server = peers::alone(&cx, "leafnodes { listen: '127.0.0.1:-1' }").await;
        let mut below = peers::leaf(&server, json!({"cluster": "east"})).await;
        settle(&mut below).await;
        let mut other = other_server(&server, "other").await;
        introduce(&mut other, "other", json!({"lnoc": true, "lnocu": lnocu})).await;
        for (sub, weight) in [("foo", ""), ("foo bar", " 1")] {
            other.send(format!("LS+ east $G {sub}{weight}\r\n")).await;
            holds_subs(&server, 1).await;
            other.send(format!("LS- {origin}$G {sub}\r\n")).await;
            holds_subs(&server, 0).await;
            below.send(format!("LS+ {sub}{weight}\r\n")).await;
            assert_eq!(line_with(&mut other, "foo").await, format!("LS+ east $G {sub}{weight}"));
            other.send("LMSG east $G foo + reply bar 0 2\r\nok\r\n").await;
            settle(&mut other).await;
            // Neither the interest nor the message went back to the cluster that it came from.
            below.flush().await;
            below.send(format!("LS- {sub}\r\n")).await;
            assert_eq!(line_with(&mut other, "foo").await, format!("LS- {origin}$G {sub}"));
        }
    }
}

async fn each_link_gets_its_own_verb(cx: Cx) {
    let server = all_ports(&cx, "", "").await;
    let (mut below, mut far) =
        (linked(&server, "Leafnode").await, linked(&server, "Gateway").await);
    // This server does not know headers, and gets messages without them.
    let mut beside = other_server(&server, "old").await;
    introduce(&mut beside, "old", json!({"headers": false})).await;
    for (other, line) in [(&mut below, "LS+ foo\r\n"), (&mut beside, "RS+ $G foo\r\n")] {
        other.send(line).await;
        settle(other).await;
    }
    far.send("RMSG $G foo 2\r\nok\r\n").await;
    assert_eq!(line_with(&mut below, "MSG").await, "LMSG foo 2");
    assert_eq!(line_with(&mut beside, "MSG").await, "RMSG $G foo 2");
    let mut client = log_in(server.addr(), "").await;
    client.send("HPUB foo 12 14\r\nNATS/1.0\r\n\r\nok\r\n").await;
    assert_eq!(line_with(&mut beside, "MSG").await, "RMSG $G foo 2");
}

async fn bad_peers_harm_nobody_else(cx: Cx) {
    crate::exercises!("gap_areas", "13.5");
    let first = all_ports(&cx, "", "max_pending: 4MB").await;
    let config = format!(
        "accounts {{ SYS {{}} }}\nsystem_account: SYS\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{}] }}",
        peers::route_to(&first)
    );
    let servers = [first, cx.server(&config).await];
    let server = &servers[0];
    for line in [
        r#"Rejecting connection, cluster name "other""#,
        "cluster name from remote server conflicts",
        r#"Remote server has a duplicate name: "own""#,
        "connection rejected since minimum version required",
        "parser ERROR",
        "parser error: unknown operation",
        "Error parsing URL from INFO",
    ] {
        server.allow_errors(line);
    }
    servers[1].allow_lost_peers();
    meshed(&servers, &[4, 4]).await;
    let newest =
        async || routes_of(&servers[1]).await.iter().map(|route| route["rid"].as_u64()).max();
    let before = newest().await;
    let (mut here, mut there) = (server.raw_connected().await, servers[1].raw_connected().await);
    let own_id = server.varz().await["server_id"].as_str().unwrap().to_owned();
    let bomb = b"\xff\x06\0\0S2sTwO\0\x09\0\0\0\0\0\0\xff\xff\xff\xff\x0f";
    for (link, greeting, reason) in [
        ("Router", handshake("Router", "stranger", "other"), "Cluster Name Conflict"),
        ("Router", handshake("Router", &own_id, "C"), "Duplicate Route"),
        ("Router", handshake("Router", "own", "C"), "Duplicate Server Name"),
        ("Gateway", handshake("Gateway", "own", ""), "Duplicate Server Name"),
        (
            "Leafnode",
            handshake("Leafnode", "old", "").replace("2.15.1", "2.8.4"),
            "Minimum Version Required",
        ),
    ] {
        let mut raw = dial(server, link).await;
        raw.info().await;
        closes(server, raw, greeting, reason).await;
    }
    server.log_line("Remote server has a duplicate name: \"own\"").await;
    for (link, _) in LINKS {
        let sent = closes(
            server,
            linked(server, link).await,
            b"\x01\xff garbage\r\n",
            "Protocol Violation",
        )
        .await;
        assert!(sent.contains("-ERR 'Unknown Protocol Operation'"), "{link}: {sent}");
    }
    // A compressed block that claims 4 GiB.
    let mut packed = other_server(server, "packed").await;
    introduce(&mut packed, "packed", json!({"compression": "s2_fast"})).await;
    packed.first_bytes(10).await;
    closes(server, packed, bomb, "Read Error").await;
    // Gossip about a closed port, and about no address at all.
    let (mut other, closed) = (linked(server, "Router").await, free_port());
    for (ip, line) in [
        (format!("nats-route://127.0.0.1:{closed}/"), format!("dial tcp 127.0.0.1:{closed}")),
        ("://".to_owned(), "Error parsing URL from INFO".to_owned()),
    ] {
        introduce(&mut other, "ghost", json!({"ip": ip, "port": closed})).await;
        server.log_line(&line).await;
    }
    // The same server then stops reading.
    other.send("RS+ $G flood\r\n").await;
    settle(&mut other).await;
    let publish = format!("PUB flood 500000\r\n{}\r\n", "x".repeat(500_000));
    for _ in 0..30 {
        here.send(&publish).await;
    }
    barrier(&mut here, &mut there).await;
    barrier(&mut there, &mut here).await;
    assert_eq!(newest().await, before);
}

fn tls_block(cx: &Cx, more: &str) -> (String, TlsClient) {
    let authority = Authority::new(cx.dir(), "ca");
    let own = authority.issue(&["localhost"]);
    let block = format!(
        "tls {{ cert_file: {:?}, key_file: {:?}, ca_file: {:?}, {more} }}",
        own.cert,
        own.key,
        authority.ca()
    );
    (block, TlsClient::new().identity(&own))
}

/// Closing must not wait until the other side takes TLS's last record.
async fn peers_that_stop_reading_tls(cx: Cx) {
    let (block, tls) = tls_block(&cx, "timeout: 100");
    let each = format!("{block}\nwrite_deadline: '500ms', write_timeout: close");
    let server = all_ports(&cx, &each, "max_control_line: 65536").await;
    let mut others = Vec::new();
    for (link, _) in LINKS {
        let mut other = dial(&server, link).await;
        if link == "Leafnode" {
            other.info().await;
        }
        other.start_tls(&tls).await;
        other.send(handshake(link, link, "C")).await;
        settle(&mut other).await;
        others.push(other);
    }
    // Interest is what all three links get.
    let (mut client, long) = (server.raw_connected().await, "x".repeat(60_000));
    for sid in 0..120 {
        client.send(format!("SUB s{sid} {long} {sid}\r\n")).await;
    }
    for (link, _) in LINKS {
        server.log_line(&format!("{link} connection closed: Slow Consumer (Write Deadline)")).await;
    }
    meshed(std::slice::from_ref(&server), &[0]).await;
    superclusters::connected(&server, 0, 0).await;
    crate::cases::leafs::joined(&server, 0).await;
    client.flush().await;
}

async fn shutdown_while_servers_connect(cx: Cx) {
    let mut server = all_ports(&cx, "", "").await;
    let mut ports = vec![server.port(), server.port_of("websocket")];
    for (link, _) in LINKS {
        ports.push(port_for(&server, link).await);
    }
    let mut open = Vec::new();
    for (at, port) in ports.iter().cycle().take(200).enumerate() {
        if at == 100 {
            server.signal(rustix::process::Signal::INT);
        }
        let Ok(stream) = TcpStream::connect(("127.0.0.1", *port)).await else { break };
        if *port == server.port_of("cluster") {
            let _ = stream.try_write(b"CONNECT {\"name\":\"r\",\"cluster\":\"C\"}\r\n");
        }
        open.push(stream);
    }
    // Shutdown waits for all connections, so it ends in time only if it closed each of them.
    assert_eq!(server.ended().await, Some(0));
    assert!(open.len() >= 100 && server.log().contains("Server Exiting"));
}

async fn a_cluster_port_that_is_taken(cx: Cx) {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = format!("cluster {{ name: C, listen: '{}' }}", taken.local_addr().unwrap());
    let exit = cx.launch().config(&config).run().await;
    assert!(
        exit.code == Some(1) && exit.stderr.contains("Error listening on router port"),
        "{exit:?}"
    );
}

/// Probes of load balancers reach the ports for clients and leaf nodes, and are no errors there.
async fn tls_timeouts_in_the_log(cx: Cx) {
    let (block, _) = tls_block(&cx, "timeout: 0.2");
    let server = all_ports(&cx, &block, &format!("debug: true\n{block}")).await;
    for line in
        ["TLS route handshake error", "TLS gateway handshake error", "TLS handshake timeout"]
    {
        server.allow_errors(line);
    }
    let mut silent = vec![server.raw().await];
    for (link, _) in LINKS {
        silent.push(dial(&server, link).await);
    }
    for (id, level) in [("cid:", "[DBG]"), ("lid:", "[DBG]"), ("rid:", "[ERR]"), ("gid:", "[ERR]")]
    {
        let is_it = |line: &&str| {
            line.contains(id) && line.contains("handshake") && line.contains("timeout")
        };
        eventually(PATIENCE, async || server.log().lines().any(|line| is_it(&line))).await;
        let log = server.log();
        assert!(log.lines().filter(is_it).all(|line| line.contains(level)), "{id}");
    }
}
