//! Settings of leaf nodes that a configuration must have right.

use crate::Cx;
use crate::cases::leafs::{hub, joined, node};
use crate::kit::{PATIENCE, Raw, eventually, free_port};
use std::collections::BTreeSet;

crate::cases! {
    "server/leafnode_test.go",
    wire urls_are_of_one_kind => ["TestLeafNodeWSMixURLs"],
    wire names_of_compression => ["TestLeafNodeCompressionOptions", "server/routes_test.go::TestRouteCompressionOptions"],
    wire times_to_connect => ["TestLeafNodeDialTimeoutConfig", "TestLeafNodeDialTimeoutConfigInvalid"],
    wire contradictions => ["TestLeafNodeValidateAuthOptions", "TestLeafNodeDetectDuplicateRemotesInOptions"],
    wire when_tls_begins => ["TestLeafNodeTLSHandshakeFirstFallbackDelayConfigValues"],
    cluster urls_in_order_or_not => ["TestLeafNodeRandomRemotes"],
    cluster the_usual_port => ["test/leafnode_test.go::TestLeafNodeDefaultPort"],
    not_applicable "TestLeafNodeSignatureCB" => "passes a Go function that signs to Go's embedding API; no option or protocol reaches it",
    not_applicable "TestLeafNodeRandomIP" => "passes a Go object that resolves names to Go's embedding API; no option or protocol reaches it",
    not_applicable "TestLeafNodePubAllowedPruning" => "counts the entries of a cache of answers about permissions; here each answer comes from the permissions themselves, and there is no such cache",
    cluster the_banner_names_no_cluster => ["TestLeafNodeBannerNoClusterNameIfNoCluster"],
}

async fn refused(cx: &Cx, config: &str, problem: &str) {
    let exit = cx.launch().config(config).run().await;
    assert_ne!(exit.code, Some(0), "{config}");
    assert!(exit.stderr.contains(problem), "{config}: {}", exit.stderr);
}

async fn accepted(cx: &Cx, config: &str) {
    let exit = cx.check_config(config).await;
    assert_eq!(exit.code, Some(0), "{config}: {}", exit.stderr);
}

async fn urls_are_of_one_kind(cx: Cx) {
    for urls in [
        "'nats://a:1', 'ws://a:2', 'wss://a:3'",
        "'ws://a:1', 'nats://a:2'",
        "'wss://a:1', 'nats://a:2'",
    ] {
        let config = format!("leafnodes {{ remotes: [{{urls: [{urls}]}}] }}");
        refused(&cx, &config, "cannot have a mix of websocket and non-websocket urls").await;
    }
}

async fn names_of_compression(cx: Cx) {
    for (block, listener, on) in
        [("leafnodes", "leafnodes", "s2_auto"), ("cluster", "cluster", "s2_fast")]
    {
        let config = |mode: &str| {
            format!("no_sys_acc: true\n{block} {{ listen: '127.0.0.1:-1', compression: {mode} }}")
        };
        for (mode, told) in [
            ("true", on),
            ("EnaBled", on),
            ("ON", on),
            ("fast", "s2_fast"),
            ("s2_Fast", "s2_fast"),
            ("false", "off"),
            ("DisableD", "off"),
            ("OFF", "off"),
            ("Better", "s2_better"),
            ("S2_BETTER", "s2_better"),
            ("best", "s2_best"),
            ("auto", "s2_auto"),
            ("accept", "accept"),
            ("{mode: auto, rtt_thresholds: ['10ms', '20ms']}", "s2_auto"),
        ] {
            let server = cx.server(&config(mode)).await;
            let port = match listener {
                "cluster" => server.port_of("cluster"),
                _ => crate::cases::peers::leaf_port(&server).await,
            };
            let mut raw = Raw::tcp(([127, 0, 0, 1], port).into()).await;
            assert_eq!(raw.info().await["compression"], told, "{block} {mode}");
        }
        for (mode, problem) in [
            ("zip", "unsupported compression mode \"zip\""),
            ("{mode: auto, rtts: ['20ms', '10ms']}", "should be in ascending order"),
            (
                "{mode: auto, rtts: ['1ms', '2ms', '3ms', '4ms', '5ms']}",
                "no more than 4 RTT thresholds",
            ),
            ("{mode: auto, rtts: ['0ms', '0ms']}", "requires at least one RTT threshold"),
            ("{mode: auto, rtts: [abc]}", "invalid duration"),
        ] {
            refused(&cx, &config(mode), problem).await;
        }
    }
}

async fn times_to_connect(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes|dial_timeout", "leafnodes.remotes[]|dial_timeout");
    let config = |block: &str, remote: &str| {
        format!("leafnodes {{ {block} remotes: [{{url: 'nats-leaf://127.0.0.1:1', {remote}}}] }}")
    };
    accepted(&cx, &config("dial_timeout: '5s',", "dial_timeout: '15s'")).await;
    refused(&cx, &config("dial_timeout: abc,", ""), "dial_timeout").await;
    refused(&cx, &config("", "dial_timeout: abc"), "dial_timeout").await;
}

async fn contradictions(cx: Cx) {
    let users = "users: [{user: a, password: a}]";
    for (block, problem) in [
        (
            format!("user: a, password: a, {users}"),
            "can not have a single user/pass and a users array",
        ),
        (
            "users: [{user: a, password: a}, {user: a, password: b}]".to_owned(),
            "duplicate user \"a\"",
        ),
    ] {
        refused(&cx, &format!("leafnodes {{ port: -1, authorization {{ {block} }} }}"), problem)
            .await;
    }
    let remote = "{url: 'nats://127.0.0.1:1'}";
    refused(&cx, &format!("leafnodes {{ remotes: [{remote}, {remote}] }}"), "duplicate remote")
        .await;
}

async fn when_tls_begins(cx: Cx) {
    let own = crate::kit::tls::Authority::new(cx.dir(), "ca").issue(&["localhost"]);
    let (cert, key) = (own.cert.display(), own.key.display());
    for (first, waits) in [
        ("true", true),
        ("\"false\"", false),
        ("on", true),
        ("off", false),
        ("auto", false),
        ("'300ms'", false),
    ] {
        let block =
            format!("tls {{ cert_file: '{cert}', key_file: '{key}', first: {first}, timeout: 5 }}");
        let hub = hub(&cx, &block, "").await;
        hub.allow_errors("TLS leafnode handshake error");
        let port = crate::cases::peers::leaf_port(&hub).await;
        let mut raw = Raw::tcp(([127, 0, 0, 1], port).into()).await;
        if waits {
            raw.expect_nothing(std::time::Duration::from_millis(500)).await;
            raw.start_tls(&crate::kit::tls::TlsClient::new()).await;
        }
        raw.info().await;
    }
}

async fn urls_in_order_or_not(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|no_randomize");
    let ports = [(); 12].map(|()| free_port());
    let urls: Vec<_> = ports.iter().map(|port| format!("'nats://127.0.0.1:{port}'")).collect();
    for ordered in [true, false] {
        let config = format!(
            "debug: true\nreconnect_error_reports: 1\nconnect_error_reports: 1\nleafnodes {{ reconnect: '10ms', \
             remotes: [{{urls: [{}], no_randomize: {ordered}}}] }}",
            urls.join(", ")
        );
        let node = cx.server(&config).await;
        node.allow_errors("Error trying to connect as leafnode");
        let tried = || {
            let log = node.log();
            let lines =
                log.lines().filter_map(|line| line.split("to remote server \"127.0.0.1:").nth(1));
            lines.filter_map(|rest| rest.split('"').next()?.parse().ok()).collect::<Vec<u16>>()
        };
        eventually(PATIENCE, async || tried().len() >= 12).await;
        let tried = &tried()[..12];
        assert_eq!(tried == ports, ordered, "{tried:?}");
        assert!(tried.iter().collect::<BTreeSet<_>>().len() > 1);
    }
}

async fn the_banner_names_no_cluster(cx: Cx) {
    let node = node(&cx, "{url: 'nats://127.0.0.1:1'}", "").await;
    node.log_line("Server is ready").await;
    assert!(!node.log().contains("Cluster: "), "{}", node.log());
}

async fn the_usual_port(cx: Cx) {
    // An address that nobody else on this machine uses has that port free.
    let [high, low] = free_port().to_be_bytes();
    let host = format!("127.1.{high}.{low}");
    let config = format!("no_sys_acc: true\nleafnodes {{ listen: '{host}:7422' }}");
    let hub = cx.server(&config).await;
    let node = node(&cx, &format!("{{url: 'leafnode://{host}'}}"), "").await;
    joined(&hub, 1).await;
    joined(&node, 1).await;
}
