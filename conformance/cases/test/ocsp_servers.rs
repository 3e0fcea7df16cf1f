//! OCSP on routes, gateways and leaf connections.

use crate::Cx;
use crate::cases::leafs::{self, joined};
use crate::cases::ocsp::{Authority, Cert, Extras, Word, stapled};
use crate::cases::peers::{leaf_port, remotes};
use crate::cases::server::accounts::enter;
use crate::cases::sites::{self, next_json, with_system};
use crate::cases::superclusters::{self, connections};
use crate::kit::tls::TlsClient;
use crate::kit::{PATIENCE, Server, eventually, free_port};
use data_encoding::BASE64;
use serde_json::json;
use std::time::Duration;
use x509_cert::der::Decode;

crate::cases! {
    "test/ocsp_test.go",
    cluster a_revoked_route => ["TestOCSPCluster"],
    cluster a_revoked_gateway => ["TestOCSPGateway"],
    cluster a_revoked_server_cannot_join => [],
    cluster clusters_of_two_authorities => ["TestMixedCAOCSPSuperCluster", "TestOCSPGatewayIntermediate", "TestOCSPGatewayReload"],
    cluster both_implementations_accept_each_others_staples => [],
    cluster a_dialing_server_shows_its_latest_staple => [],
    cluster a_remote_cluster_has_a_staple_of_its_own => [],
    cluster a_remote_cluster_borrows_the_listeners_certificate => [],
    wire listeners_with_one_certificate_renew_together => [],
    better the_responder_is_asked_about_peers => "ocsp-between-servers",
    cluster leaf_connections_need_no_staple => ["TestOCSPLeaf", "TestOCSPLeafNoVerify"],
    cluster leaf_nodes_need_their_certificate => ["TestOCSPLeafVerifyLeafRemote", "TestOCSPLeafVerifyAndMapLeafRemote"],
    cluster hub_and_leaf_check_each_other => ["test/ocsp_peer_test.go::TestOCSPPeerLeafGood", "test/ocsp_peer_test.go::TestOCSPPeerLeafReject"],
    wire varz_shows_every_tls_block => ["test/ocsp_peer_test.go::TestOCSPPeerMonitor", "server/monitor_test.go::TestMonitorConnzTLSCfg", "server/monitor_test.go::TestMonitorVarzTLSCertEndDate"],
    wire websocket_and_mqtt_are_stapled => [],
    wire requests_in_urls_and_statuses_in_words => ["server/certidp/ocsp_responder_test.go::TestEncodeOCSPRequest", "server/certidp/certidp_test.go::TestGetStatusAssertionStr"],
    better staples_outlive_a_reload => "reload-staple",
    cluster a_remote_with_a_certificate_without_status => ["TestOCSPSuperCluster"],
    cluster gateways_connect_between_reloads => ["server/gateway_test.go::TestGatewayOCSPMissingPeerStapleIssue"],
    cluster upstream_servers_that_do_not_staple => [],
    better a_new_certificate_is_stapled_later => "reload-staple",
}

/// A certificate of this machine that demands a staple.
fn issue(authority: &Authority, word: Word) -> Cert {
    let cert = authority.issue("127.0.0.1", Extras { must_staple: true, ..Extras::default() });
    authority.say(&cert, word);
    cert
}

fn files(cert: &Cert) -> String {
    format!("cert_file: {:?}, key_file: {:?}", cert.identity.cert, cert.identity.key)
}

/// A `tls` block that trusts `root`.
fn tls(root: &Authority, cert: Option<&Cert>, more: &str) -> String {
    format!(
        "tls {{ ca_file: {:?}, timeout: 5\n{}\n{more}\n}}\n",
        root.ca(),
        cert.map(files).unwrap_or_default()
    )
}

async fn start(cx: &Cx, config: &str) -> Server {
    let server = cx.server(config).await;
    server.allow_lost_peers();
    for expected in [
        "OCSP status for",
        "TLS route handshake error",
        "TLS gateway handshake error",
        "TLS leafnode handshake error",
    ] {
        server.allow_errors(expected);
    }
    server
}

#[derive(Clone, Copy)]
enum Link {
    Route,
    Gateway,
}

impl Link {
    /// The block of a server that connects to `seed`, which is in cluster A.
    async fn block(self, cluster: &str, seed: Option<&Server>, tls: &str) -> String {
        match (self, seed) {
            (Self::Route, _) => {
                let routes = seed.map(crate::cases::peers::route_to).unwrap_or_default();
                format!(
                    "cluster {{ name: A, listen: '127.0.0.1:-1', routes: [{routes}]\n{tls} }}\n"
                )
            }
            (Self::Gateway, None) => superclusters::gateway(cluster, &[], tls),
            (Self::Gateway, Some(seed)) => {
                superclusters::gateway(cluster, &[("A", superclusters::port(seed).await)], tls)
            }
        }
    }
}

/// Waits until messages pass between all of these servers.
async fn all_talk(servers: &[&Server]) {
    let mut clients = Vec::new();
    for server in servers {
        clients.push(server.raw_connected().await);
    }
    sites::settle_clients(clients).await;
}

/// The server refuses another one whose certificate is revoked, and stays alone.
async fn refuses(server: &Server) {
    let line = server.log_line("bad status for OCSP Staple from").await;
    assert!(line.contains("peer: revoked"), "{line}");
    assert!(remotes(server).await.is_empty() && connections(server).await == (0, 0));
}

/// Connections outlive a revocation. New servers stay away until the certificate is replaced.
async fn revoked_and_replaced(cx: &Cx, link: Link) {
    let ca = Authority::new(cx.dir(), "ca").await;
    ca.answer_so(|manner| manner.holds = Some(Duration::from_secs(6)));
    let [first, second, others] = [(); 3].map(|()| issue(&ca, Word::Good));
    let a = start(cx, &link.block("A", None, &tls(&ca, Some(&first), "")).await).await;
    let others = tls(&ca, Some(&others), "");
    let b = start(cx, &link.block("B", Some(&a), &others).await).await;
    all_talk(&[&a, &b]).await;
    ca.say(&first, Word::Revoked);
    a.log_line(": revoked").await;
    let c = start(cx, &link.block("C", Some(&a), &others).await).await;
    refuses(&c).await;
    all_talk(&[&a, &b]).await;
    sites::amend(&a, &files(&first), &files(&second)).await;
    all_talk(&[&a, &b, &c]).await;
}

async fn a_revoked_route(cx: Cx) {
    crate::exercises!("gap_areas", "14.4");
    revoked_and_replaced(&cx, Link::Route).await;
}

async fn a_revoked_gateway(cx: Cx) {
    crate::exercises!("gap_areas", "14.4");
    revoked_and_replaced(&cx, Link::Gateway).await;
}

async fn a_revoked_server_cannot_join(cx: Cx) {
    crate::exercises!("config_keys", "cluster.tls|cert_file", "gateway.tls|cert_file");
    let ca = Authority::new(cx.dir(), "ca").await;
    let [good, revoked] =
        [Word::Good, Word::Revoked].map(|word| tls(&ca, Some(&issue(&ca, word)), ""));
    for link in [Link::Route, Link::Gateway] {
        let a = start(&cx, &link.block("A", None, &good).await).await;
        let _b = start(&cx, &link.block("B", Some(&a), &revoked).await).await;
        refuses(&a).await;
    }
}

async fn clusters_of_two_authorities(cx: Cx) {
    let root = Authority::new(cx.dir(), "root").await;
    let (one, two) = (root.below("one").await, root.below("two").await);
    let certs = [&one, &one, &two].map(|authority| {
        let cert = authority.issue("127.0.0.1", Extras::default());
        authority.say(&cert, Word::Good);
        cert
    });
    let (of_a, of_others) = (tls(&root, Some(&certs[0]), ""), tls(&root, Some(&certs[2]), ""));
    let always =
        |authority: &Authority| format!("ocsp {{ mode: always, url: '{}' }}\n", authority.url());
    let in_a = always(&one) + &Link::Gateway.block("A", None, &of_a).await;
    let a1 = start(&cx, &(Link::Route.block("A", None, &of_a).await + &in_a)).await;
    let a2 = start(&cx, &(Link::Route.block("A", Some(&a1), &of_a).await + &in_a)).await;
    all_talk(&[&a1, &a2]).await;
    let other = async |name| {
        start(&cx, &(always(&two) + &Link::Gateway.block(name, Some(&a1), &of_others).await)).await
    };
    let b = other("B").await;
    all_talk(&[&a1, &a2, &b]).await;
    sites::amend(&a1, &files(&certs[0]), &files(&certs[1])).await;
    all_talk(&[&a1, &a2, &b, &other("C").await]).await;
}

async fn both_implementations_accept_each_others_staples(cx: Cx) {
    crate::exercises!("gap_areas", "14.4");
    let other = Cx::new(cx.target().other_or_skip());
    let root = Authority::new(cx.dir(), "root").await;
    let ca = root.below("ca").await;
    let cert = issue(&ca, Word::Good);
    // With one curve only, the listener asks for a second ClientHello.
    for (link, more) in [(Link::Route, ""), (Link::Gateway, "curve_preferences: [CurveP384]")] {
        for (first, second) in [(&cx, &other), (&other, &cx)] {
            let a =
                start(first, &link.block("A", None, &tls(&root, Some(&cert), more)).await).await;
            let joining = link.block("B", Some(&a), &tls(&root, Some(&cert), "")).await;
            let b = start(second, &joining).await;
            all_talk(&[&a, &b]).await;
            for log in [a.log(), b.log()] {
                assert!(!log.contains("OCSP Staple"), "{log}");
            }
        }
    }
}

/// The listener is the other implementation, so that one of the two runs has upstream read the staple.
async fn a_dialing_server_shows_its_latest_staple(cx: Cx) {
    crate::exercises!("gap_areas", "14.4");
    let other = Cx::new(cx.target().other_or_skip());
    let ca = Authority::new(cx.dir(), "ca").await;
    ca.answer_so(|manner| manner.holds = Some(Duration::from_secs(4)));
    let [listening, dialing] = [(); 2].map(|()| issue(&ca, Word::Good));
    let seed = Link::Route.block("A", None, &tls(&ca, Some(&listening), "")).await;
    let a = start(&other, &seed).await;
    ca.say(&dialing, Word::Revoked);
    let b =
        start(&cx, &Link::Route.block("A", Some(&a), &tls(&ca, Some(&dialing), "")).await).await;
    refuses(&a).await;
    ca.say(&dialing, Word::Good);
    eventually(PATIENCE * 2, async || remotes(&a).await.len() == 1).await;
    all_talk(&[&a, &b]).await;
}

async fn a_remote_cluster_has_a_staple_of_its_own(cx: Cx) {
    crate::exercises!("gap_areas", "14.4");
    let other = Cx::new(cx.target().other_or_skip());
    let ca = Authority::new(cx.dir(), "ca").await;
    let [usual, revoked, good] = [Word::Good, Word::Revoked, Word::Good].map(|w| issue(&ca, w));
    let usual = tls(&ca, Some(&usual), "");
    let a = start(&other, &Link::Gateway.block("A", None, &usual).await).await;
    let config = format!(
        "gateway {{ name: B, listen: '127.0.0.1:-1'\n{usual} gateways: [
            {{ name: A, url: 'nats://127.0.0.1:{}'\n{} }}
        ] }}",
        superclusters::port(&a).await,
        tls(&ca, Some(&revoked), "")
    );
    let b = start(&cx, &config).await;
    refuses(&a).await;
    sites::amend(&b, &files(&revoked), &files(&good)).await;
    all_talk(&[&a, &b]).await;
}

async fn a_remote_cluster_borrows_the_listeners_certificate(cx: Cx) {
    crate::exercises!("config_keys", "ocsp|mode");
    let other = Cx::new(cx.target().other_or_skip());
    let ca = Authority::new(cx.dir(), "ca").await;
    let usual = tls(&ca, Some(&issue(&ca, Word::Good)), "");
    let a = start(&other, &Link::Gateway.block("A", None, &usual).await).await;
    let config = format!(
        "ocsp {{ mode: always }}\ngateway {{ name: B, listen: '127.0.0.1:-1'\n{usual} gateways: [
            {{ name: A, url: 'nats://127.0.0.1:{}'\n{} }}
        ] }}",
        superclusters::port(&a).await,
        tls(&ca, None, "")
    );
    all_talk(&[&a, &start(&cx, &config).await]).await;
}

/// All of them save their response in the same file.
async fn listeners_with_one_certificate_renew_together(cx: Cx) {
    crate::exercises!("gap_areas", "14.4");
    let ca = Authority::new(cx.dir(), "ca").await;
    ca.answer_so(|manner| manner.holds = Some(Duration::from_secs(3)));
    let tls = tls(&ca, Some(&issue(&ca, Word::Good)), "");
    let remotes = ["B", "C", "D"].map(|name| {
        format!("{{ name: {name}, url: 'nats://127.0.0.1:{}'\n{tls} }}\n", free_port())
    });
    let config = format!(
        "store_dir: '{{dir}}/store'\n{tls}
        gateway {{ name: A, listen: '127.0.0.1:-1'\n{tls} gateways: [{}] }}
        system_account: SYS, accounts {{ SYS {{}} }}",
        remotes.concat()
    );
    let server = start(&cx, &config).await;
    eventually(PATIENCE * 2, async || server.log().matches("Received OCSP status").count() >= 10)
        .await;
    let log = server.log();
    assert!(!log.contains("Bad OCSP status") && !log.contains("Can't save"), "{log}");
}

/// A's staple is still good after its certificate was revoked.
async fn the_responder_is_asked_about_peers(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let [first, second] = [(); 2].map(|()| issue(&ca, Word::Good));
    let a = start(&cx, &Link::Route.block("A", None, &tls(&ca, Some(&first), "")).await).await;
    ca.say(&first, Word::Revoked);
    let b = start(&cx, &Link::Route.block("A", Some(&a), &tls(&ca, Some(&second), "")).await).await;
    match cx.on_upstream() {
        true => all_talk(&[&a, &b]).await,
        false => refuses(&b).await,
    }
}

async fn hub(cx: &Cx, tls: &str, more: &str) -> Server {
    start(cx, &format!("leafnodes {{ listen: '127.0.0.1:-1'\n{tls} }}\n{more}")).await
}

async fn spoke(cx: &Cx, hub: &Server, tls: &str, more: &str) -> Server {
    let remote = format!("{{ url: 'tls://127.0.0.1:{}'\n{tls} }}", leaf_port(hub).await);
    start(cx, &format!("leafnodes {{ reconnect: '200ms', remotes: [{remote}] }}\n{more}")).await
}

async fn leaf_connections_need_no_staple(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let (revoked, good) = (issue(&ca, Word::Revoked), issue(&ca, Word::Good));
    let plain = ca.issue("plain", Extras::default());
    let for_clients = tls(&ca, Some(&good), "") + "allow_non_tls: true";
    for verify in [true, false] {
        let first = tls(&ca, Some(&revoked), &format!("verify: {verify}"));
        let hub = hub(&cx, &first, &for_clients).await;
        assert_eq!(stapled(&hub).await, Some(Word::Good));
        let one = spoke(&cx, &hub, &tls(&ca, verify.then_some(&plain), ""), "").await;
        let two = spoke(&cx, &hub, &tls(&ca, Some(&good), ""), "").await;
        all_talk(&[&hub, &one, &two]).await;
        sites::amend(&hub, &first, &tls(&ca, Some(&good), "verify: true")).await;
        all_talk(&[&hub, &one, &two]).await;
    }
}

async fn leaf_nodes_need_their_certificate(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let cert = issue(&ca, Word::Good);
    let accounts = "accounts { EDGE { users: [{user: 'CN=127.0.0.1'}] } }";
    for (rule, accounts, account) in [("verify", "", "$G"), ("verify_and_map", accounts, "EDGE")] {
        let more = tls(&ca, Some(&cert), "") + accounts;
        let hub = hub(&cx, &tls(&ca, Some(&cert), &format!("{rule}: true")), &more).await;
        assert_eq!(stapled(&hub).await, Some(Word::Good));
        let _without = spoke(&cx, &hub, &tls(&ca, None, ""), "").await;
        hub.log_line("TLS leafnode handshake error").await;
        joined(&hub, 0).await;
        let _with = spoke(&cx, &hub, &tls(&ca, Some(&cert), ""), "").await;
        joined(&hub, 1).await;
        assert_eq!(leafs::leafs(&hub).await[0]["account"], account);
    }
}

async fn hub_and_leaf_check_each_other(cx: Cx) {
    crate::exercises!("gap_areas", "10.10");
    let root = Authority::new(cx.dir(), "root").await;
    let ca = root.below("ca").await;
    root.say_of(&ca, Word::Good);
    let system = with_system("");
    for word in [Word::Good, Word::Revoked] {
        let cert = issue(&ca, word);
        for (by_hub, by_leaf) in [(true, false), (false, true), (true, true)] {
            let block =
                |checks| tls(&root, Some(&cert), &format!("verify: true, ocsp_peer: {checks}"));
            let hub = hub(&cx, &block(by_hub), &system).await;
            let leaf = spoke(&cx, &hub, &block(by_leaf), &system).await;
            if word == Word::Good {
                joined(&hub, 1).await;
                continue;
            }
            let (judge, judged) = if by_leaf { (&leaf, "server") } else { (&hub, "client") };
            let mut events = enter(judge, "sys").await;
            events.send("SUB $SYS.SERVER.*.OCSP.PEER.CONN.REJECT 1\r\n").await;
            let event = next_json(&mut events).await;
            assert_eq!(event["kind"], "Leafnode");
            assert_eq!(event["reason"], format!("{judged} not OCSP valid"));
            assert!(leafs::leafs(&hub).await.is_empty());
        }
    }
}

async fn varz_shows_every_tls_block(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let cert = ca.issue("127.0.0.1", Extras::default());
    let (plain, checks) =
        (tls(&ca, Some(&cert), ""), tls(&ca, Some(&cert), "verify: true, ocsp_peer: true"));
    let remote = |tls: &str| format!("{{ url: 'tls://127.0.0.1:{}'\n{tls} }}\n", free_port());
    let listen = "listen: '127.0.0.1:-1'";
    let config = format!(
        "server_name: S\n{checks}
        cluster {{ name: A, {listen}\n{plain} }}\ngateway {{ name: A, {listen}\n{plain} }}
        leafnodes {{ {listen}\n{checks} remotes: [{}] }}
        websocket {{ {listen}\n{checks} }}\nmqtt {{ {listen}\n{checks} }}\n{}",
        remote(&checks) + &remote(&plain),
        with_system("")
    );
    let varz = start(&cx, &config).await.varz().await;
    for name in ["", "/cluster", "/gateway", "/leaf", "/websocket", "/mqtt"] {
        let block = varz.pointer(name).unwrap();
        let checks = !["/cluster", "/gateway"].contains(&name);
        assert_eq!(block["tls_ocsp_peer_verify"] == true, checks, "{name}");
        assert_eq!(block["tls_cert_not_after"], "4096-01-01T00:00:00Z", "{name}");
        if !["/websocket", "/mqtt"].contains(&name) {
            let shown = json!([block["tls_required"], block["tls_verify"], block["tls_timeout"]]);
            assert_eq!(shown, json!([true, true, 5]), "{name}");
        }
    }
    let remotes = varz["leaf"]["remotes"].as_array().unwrap().iter();
    assert_eq!(remotes.filter(|remote| remote["tls_ocsp_peer_verify"] == true).count(), 1);
}

async fn websocket_and_mqtt_are_stapled(cx: Cx) {
    crate::exercises!("config_keys", "websocket.tls|cert_file", "mqtt.tls|cert_file");
    let root = Authority::new(cx.dir(), "root").await;
    let ca = root.below("ca").await;
    for block in ["websocket", "mqtt"] {
        let config = |word| {
            format!(
                "server_name: S, ocsp {{ mode: must }}, jetstream {{ store_dir: '{{dir}}/js' }}
            {block} {{ listen: '127.0.0.1:-1'\n{} }}",
                tls(&root, Some(&issue(&ca, word)), "")
            )
        };
        let exit = cx.launch().config(&config(Word::Revoked)).run().await;
        assert!(exit.stderr.contains("found existing OCSP status"), "{}", exit.stderr);
        cx.server(&config(Word::Good)).await.log_line("OCSP Stapling enabled for Client").await;
    }
}

async fn requests_in_urls_and_statuses_in_words(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let own = ca.issue("localhost", Extras::default());
    let config = tls(&ca, Some(&own), "verify: true, ocsp_peer { verify: true, warn_only: true }");
    let mut server =
        start(&cx, &format!("{config}ocsp_cache {{ type: local, local_store: '{{dir}}/cache' }}"))
            .await;
    for (word, name) in
        [(Word::Good, "good"), (Word::Revoked, "revoked"), (Word::Unknown, "unknown")]
    {
        let cert = ca.issue(name, Extras::default());
        ca.say(&cert, word);
        let mut c = server.raw_tls(&TlsClient::new().identity(&cert.identity)).await;
        c.connect(json!({"verbose": false})).await;
        c.flush().await;
        if word != Word::Good {
            server.log_line(&format!("[CN={name}] with CA status [{name}]")).await;
        }
    }
    server.stop().await;
    let cache = std::fs::read(cx.dir().join("cache/cache.json")).unwrap();
    let cache: serde_json::Map<_, _> = serde_json::from_slice(&cache).unwrap();
    assert!(
        cache.values().any(|kept| kept["subject"] == "CN=good" && kept["resp_status"] == "good")
    );
    assert_eq!(ca.asked().len(), 3);
    for line in ca.asked() {
        let text = line.strip_prefix("GET /").expect("a GET");
        assert!(text.contains('%') && !text.contains(['+', '/', '=']), "{text}");
        let text = text.replace("%2B", "+").replace("%2F", "/").replace("%3D", "=");
        x509_ocsp::OcspRequest::from_der(&BASE64.decode(text.as_bytes()).unwrap()).unwrap();
    }
}

async fn staples_outlive_a_reload(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let tls = tls(&ca, Some(&issue(&ca, Word::Good)), "");
    for (link, path) in [(Link::Route, "/routez"), (Link::Gateway, "/gatewayz")] {
        let config = link.block("A", None, &tls).await + &tls;
        let server = start(&cx, &config).await;
        ca.answer_so(|manner| manner.answers = false);
        server.reload(&config).await;
        ca.answer_so(|manner| manner.answers = true);
        if cx.on_upstream() {
            assert_eq!(stapled(&server).await, None);
            continue;
        }
        assert_eq!(stapled(&server).await, Some(Word::Good));
        // An upstream server only connects to a peer that shows a staple.
        let upstream = Cx::new(cx.target().other_or_skip());
        let joining = start(&upstream, &link.block("B", Some(&server), &tls).await).await;
        let id = server.varz().await["server_id"].to_string();
        eventually(PATIENCE, async || joining.json(path).await.to_string().contains(&id)).await;
    }
}

/// D shows C a certificate that names no responder, so of D's gateways only that to A connects.
async fn a_remote_with_a_certificate_without_status(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let good = tls(&ca, Some(&issue(&ca, Word::Good)), "");
    let common = format!("ocsp {{ mode: always }}\nallow_non_tls: true\n{good}");
    let in_a = Link::Gateway.block("A", None, &good).await + &common;
    let a1 = start(&cx, &(Link::Route.block("A", None, &good).await + &in_a)).await;
    let a2 = start(&cx, &(Link::Route.block("A", Some(&a1), &good).await + &in_a)).await;
    all_talk(&[&a1, &a2]).await;
    let c = start(&cx, &(Link::Gateway.block("C", Some(&a1), &good).await + &common)).await;
    all_talk(&[&a1, &a2, &c]).await;
    for server in [&a1, &a2, &c] {
        assert_eq!(stapled(server).await, Some(Word::Good));
    }
    let bare = ca.issue("127.0.0.1", Extras { without_responder: true, ..Extras::default() });
    let config = format!(
        "gateway {{ name: D, listen: '127.0.0.1:-1'\n{good} gateways: [
            {{ name: A, url: 'nats://127.0.0.1:{}'\n{good} }}
            {{ name: C, url: 'nats://127.0.0.1:{}'\n{} }}
        ] }}",
        superclusters::port(&a1).await,
        superclusters::port(&c).await,
        tls(&ca, Some(&bare), "")
    );
    let d = start(&cx, &config).await;
    c.log_line("OCSP Staple").await;
    all_talk(&[&a1, &d]).await;
    assert_eq!(connections(&d).await.0, 1);
}

async fn gateways_connect_between_reloads(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let certs = [(); 2].map(|()| issue(&ca, Word::Good));
    let tls = tls(&ca, Some(&certs[0]), "");
    let a = start(&cx, &Link::Gateway.block("A", None, &tls).await).await;
    let b = start(&cx, &Link::Gateway.block("B", Some(&a), &tls).await).await;
    all_talk(&[&a, &b]).await;
    for (name, old, new) in [("C", 0, 1), ("D", 1, 0)] {
        let joining = start(&cx, &Link::Gateway.block(name, Some(&a), &tls).await).await;
        for server in [&a, &b] {
            sites::amend(server, &files(&certs[old]), &files(&certs[new])).await;
        }
        all_talk(&[&a, &b, &joining]).await;
        for server in [&a, &b, &joining] {
            assert!(!server.log().contains("OCSP Staple"), "{}", server.log());
        }
    }
}

async fn upstream_servers_that_do_not_staple(cx: Cx) {
    crate::exercises!("config_keys", "ocsp|mode");
    let other = Cx::new(cx.target().other_or_skip());
    let ca = Authority::new(cx.dir(), "ca").await;
    let tls = tls(&ca, Some(&issue(&ca, Word::Good)), "");
    let mode = |cx: &Cx| match cx.on_upstream() {
        true => "ocsp { mode: never }",
        false => "ocsp { mode: always }",
    };
    for link in [Link::Route, Link::Gateway] {
        for (first, second) in [(&cx, &other), (&other, &cx)] {
            let a = start(first, &(link.block("A", None, &tls).await + mode(first))).await;
            let b = start(second, &(link.block("B", Some(&a), &tls).await + mode(second))).await;
            all_talk(&[&a, &b]).await;
        }
    }
}

async fn a_new_certificate_is_stapled_later(cx: Cx) {
    let ca = Authority::new(cx.dir(), "ca").await;
    let config = |cert: &Cert| tls(&ca, Some(cert), "") + "ocsp { mode: always }";
    // The responder is down, or does not know the certificate yet.
    for answers in [false, true] {
        let server = start(&cx, &config(&issue(&ca, Word::Good))).await;
        let new = issue(&ca, Word::Unknown);
        ca.answer_so(|manner| manner.answers = answers);
        server.reload(&config(&new)).await;
        server.log_line("Can't restart OCSP features").await;
        ca.say(&new, Word::Good);
        ca.answer_so(|manner| manner.answers = true);
        let shown = (!cx.on_upstream()).then_some(Word::Good);
        eventually(PATIENCE, async || stapled(&server).await == shown).await;
    }
}
