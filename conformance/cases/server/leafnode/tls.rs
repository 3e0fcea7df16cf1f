//! TLS between leaf nodes and hubs.

use crate::Cx;
use crate::cases::leafs::{hub, joined, leafs, node, passes};
use crate::cases::peers::{formed, leaf_port, route_to};
use crate::kit::tls::{Authority, TlsClient, key_digest};
use crate::kit::{PATIENCE, Raw, Server, eventually};
use serde_json::json;
use std::path::Path;

crate::cases! {
    "server/leafnode_test.go",
    cluster a_remote_without_a_certificate => ["TestLeafNodeTLSRemoteWithNoCerts"],
    cluster certificates_are_names_of_users => ["TestLeafNodeTLSVerifyAndMap", "TestLeafNodeTLSVerifyAndMapCfgPass", "TestLeafNodeTLSVerifyAndMapCfgFail"],
    cluster the_authority_comes_with_a_reload => ["TestLeafNodeTLSConfigReload", "TestLeafNodeTLSConfigReloadForRemote"],
    cluster the_scheme_asks_for_tls => ["TestLeafNodeTLSHandshakeEvenForRemoteWithNoTLSBlock"],
    cluster certificates_for_names_only => ["TestLeafNodeTLSSaveName", "test/leafnode_test.go::TestLeafNodeTLSMixIP"],
    cluster hubs_with_other_certificates => ["test/leafnode_test.go::TestClusterTLSMixedIPAndDNS"],
    wire a_handshake_that_never_comes => ["test/leafnode_test.go::TestLeafNodeTLSConnCloseEarly"],
    wire an_unchanged_block_can_be_reloaded => ["TestLeafNodeAuthConfigReload"],
    cluster pinned_keys => [],
}

/// A `tls` block with a certificate for these names.
fn block(authority: &Authority, names: &[&str], more: &str) -> String {
    let own = authority.issue(names);
    let (cert, key) = (own.cert.display(), own.key.display());
    format!("tls {{ cert_file: '{cert}', key_file: '{key}', {more} }}")
}

fn trusts(ca: &Path) -> String {
    format!("ca_file: '{}'", ca.display())
}

async fn port(hub: &Server) -> u16 {
    leaf_port(hub).await
}

const HERE: [&str; 2] = ["localhost", "127.0.0.1"];

async fn a_remote_without_a_certificate(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let ca = trusts(&authority.ca());
    let hub = hub(&cx, &block(&authority, &HERE, &ca), "").await;
    hub.allow_errors("TLS leafnode handshake error");
    let port = port(&hub).await;
    let remote = format!("{{url: 'nats://localhost:{port}', tls {{ {ca}, timeout: 5 }}}}");
    let node = node(&cx, &remote, "").await;
    joined(&node, 1).await;
    passes((&node, ""), (&hub, ""), "foo").await;
    let other = crate::cases::leafs::node(
        &cx,
        &format!("{{url: 'nats://localhost:{port}', tls {{ timeout: 5 }}}}"),
        "",
    )
    .await;
    other.allow_errors("TLS leafnode handshake error");
    other.log_line("TLS leafnode handshake error").await;
}

async fn certificates_are_names_of_users(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let ca = trusts(&authority.ca());
    let tls = block(&authority, &HERE, &format!("{ca}, verify_and_map: true"));
    let own = block(&authority, &["leaf.example.com"], &ca);
    for (user, accepted) in [("leaf.example.com", true), ("somebody", false)] {
        for own_users in [false, true] {
            let users = format!("users: [{{user: '{user}', account: A}}]");
            let (block, more) = match own_users {
                true => {
                    (format!("{tls}\nauthorization {{ {users} }}"), "accounts { A {} }".to_owned())
                }
                false => {
                    (tls.clone(), format!("accounts {{ A {{ users: [{{user: '{user}'}}] }} }}"))
                }
            };
            let hub = hub(&cx, &block, &more).await;
            hub.allow_errors("authentication error");
            hub.allow_errors("TLS leafnode handshake error");
            let url = format!("tls://ignored@127.0.0.1:{}", port(&hub).await);
            let node = node(&cx, &format!("{{url: '{url}', {own}}}"), "").await;
            node.allow_errors("Leafnode Error 'Authorization Violation'");
            node.allow_errors("TLS leafnode handshake error");
            if accepted {
                joined(&hub, 1).await;
                assert_eq!(leafs(&hub).await[0]["account"], "A");
            } else {
                hub.log_line("authentication error").await;
                assert_eq!(leafs(&hub).await.len(), 0);
            }
        }
    }
}

async fn the_authority_comes_with_a_reload(cx: Cx) {
    crate::exercises!("gap_areas", "12.1");
    let authority = Authority::new(cx.dir(), "ca");
    let ca = trusts(&authority.ca());
    let other = trusts(&Authority::new(cx.dir(), "other").ca());
    let own = authority.issue(&HERE);
    let (cert, key) = (own.cert.display(), own.key.display());
    let hub_config = |ca: &str| {
        format!(
            "no_sys_acc: true\nleafnodes {{ listen: '127.0.0.1:-1', \
             tls {{ cert_file: '{cert}', key_file: '{key}', verify: true, {ca} }} }}"
        )
    };
    let hub = cx.server(&hub_config(&other)).await;
    hub.allow_failed_writes();
    hub.allow_errors("TLS leafnode handshake error");
    let port = port(&hub).await;
    let node_config = |ca: &str| {
        format!(
            "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{{url: 'tls://127.0.0.1:{port}', \
             tls {{ cert_file: '{cert}', key_file: '{key}', {ca} }}}}] }}"
        )
    };
    let node = cx.server(&node_config(&other)).await;
    node.allow_lost_peers();
    node.allow_errors("TLS leafnode handshake error");
    node.log_line("TLS leafnode handshake error").await;
    node.reload(&node_config(&ca)).await;
    let from = hub.log().len();
    hub.log_line_from(from, "TLS leafnode handshake error").await;
    hub.reload(&hub_config(&ca)).await;
    joined(&node, 1).await;
    joined(&hub, 1).await;
}

async fn the_scheme_asks_for_tls(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let hub = hub(&cx, &block(&authority, &HERE, ""), "").await;
    hub.allow_errors("TLS leafnode handshake error");
    let remote = format!("{{url: 'tls://127.0.0.1:{}'}}", port(&hub).await);
    let node = node(&cx, &remote, "debug: true").await;
    node.allow_errors("TLS leafnode handshake error");
    node.log_line("Starting TLS").await;
    node.log_line("TLS leafnode handshake error").await;
}

async fn certificates_for_names_only(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let hub = hub(&cx, &block(&authority, &["localhost"], ""), "").await;
    let port = port(&hub).await;
    let ca = trusts(&authority.ca());
    let urls = format!("'tls://localhost:{port}', 'tls://127.0.0.1:{port}'");
    for _ in 0..3 {
        // Whichever comes first, the name is that of the certificate.
        let node = node(&cx, &format!("{{urls: [{urls}], tls {{ {ca} }}}}"), "").await;
        joined(&node, 1).await;
        assert!(!node.log().contains("IP SANs"));
        drop(node);
        joined(&hub, 0).await;
    }
}

async fn a_handshake_that_never_comes(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let hub = hub(&cx, &block(&authority, &HERE, "timeout: 2"), "").await;
    hub.allow_errors("TLS leafnode handshake error");
    for _ in 0..5 {
        drop(Raw::tcp(([127, 0, 0, 1], port(&hub).await).into()).await);
    }
    let mut raw = Raw::tcp(([127, 0, 0, 1], port(&hub).await).into()).await;
    raw.info().await;
    raw.start_tls(&TlsClient::new()).await;
    raw.connect(json!({"name": "leaf"})).await;
    crate::cases::peers::settle(&mut raw).await;
    drop(raw);
    eventually(PATIENCE, async || leafs(&hub).await.is_empty()).await;
}

async fn an_unchanged_block_can_be_reloaded(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let tls = block(&authority, &HERE, &trusts(&authority.ca()));
    let config = format!(
        "accounts {{ test: {{}} }}\nleafnodes {{ listen: '127.0.0.1:-1', {tls}, \
         authorization {{ users: [{{user: test, password: s3cret1, account: test}}] }} }}"
    );
    let hub = cx.server(&config).await;
    hub.reload(&config).await;
}

async fn hubs_with_other_certificates(cx: Cx) {
    let authority = Authority::new(cx.dir(), "ca");
    let ca = trusts(&authority.ca());
    let member = async |names: &[&str], routes: &str| {
        let name = format!("h{}", names.len());
        let cluster = format!(
            "server_name: {name}\ncluster {{ name: C, listen: '127.0.0.1:-1', routes: [{routes}] }}"
        );
        let hub = hub(&cx, &block(&authority, names, &ca), &cluster).await;
        hub.allow_errors("TLS leafnode handshake error");
        hub
    };
    let first = member(&["127.0.0.1"], "").await;
    let second = member(&HERE, &route_to(&first)).await;
    let servers = [first, second];
    formed(&servers).await;
    let [first, second] = servers;
    let remote = format!("{{url: 'nats://127.0.0.1:{}', tls {{ {ca} }}}}", port(&second).await);
    let node = node(&cx, &remote, "").await;
    node.allow_errors("TLS leafnode handshake error");
    joined(&node, 1).await;
    joined(&second, 1).await;
    drop(second);
    joined(&first, 1).await;
}

async fn pinned_keys(cx: Cx) {
    crate::exercises!("config_keys", "tls|pinned_certs");
    let authority = Authority::new(cx.dir(), "ca");
    let ca = trusts(&authority.ca());
    let [pinned, other] = ["pinned", "other"].map(|name| authority.issue(&[name]));
    let checks =
        format!("{ca}, verify: true, timeout: 5, pinned_certs: [{:?}]", key_digest(&pinned));
    let hub = hub(&cx, &block(&authority, &HERE, &checks), "").await;
    hub.allow_errors("TLS leafnode handshake error");
    let port = port(&hub).await;
    let mut nodes = Vec::new();
    for (name, own) in [("other", other), ("pinned", pinned)] {
        let tls = format!("cert_file: {:?}, key_file: {:?}, {ca}, timeout: 5", own.cert, own.key);
        let remote = format!("{{url: 'tls://localhost:{port}', tls {{ {tls} }}}}");
        let node = node(&cx, &remote, &format!("server_name: {name}")).await;
        node.allow_errors("TLS leafnode handshake error");
        nodes.push(node);
        hub.log_line("certificate not pinned").await;
    }
    joined(&hub, 1).await;
    assert_eq!(leafs(&hub).await[0]["name"], "pinned");
}
