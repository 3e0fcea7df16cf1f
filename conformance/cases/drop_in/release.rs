//! Changes that upstream made shortly before its release, which the inventories do not have.

use crate::Cx;
use crate::cases::js::{Js, ON};
use crate::cases::leafs::{client, hub, joined, leafs, node, passes, told, url};
use crate::cases::peers::leaf_port;
use crate::kit::Raw;
use crate::kit::tls::{Authority, Identity};
use rustix::process::Signal;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

crate::cases! {
    "",
    wire a_reserved_cluster_name => [],
    wire no_peer_brings_the_reserved_name => [],
    wire nothing_passes_behind_a_refused_login => [],
    wire an_atomic_batch_with_sync_always => [],
    cluster a_proxy_with_tls => [],
    wire wrong_tls_for_a_proxy => [],
    cluster leaf_permissions_see_imported_subjects => [],
    wire a_purge_of_one_filter_skips_no_other => [],
}

async fn a_reserved_cluster_name(cx: Cx) {
    crate::exercises!("config_keys", "cluster|name", "gateway|name");
    for exit in [
        cx.check_config("cluster { name: '_', listen: '127.0.0.1:-1' }").await,
        cx.check_config("gateway { name: '_', listen: '127.0.0.1:-1' }").await,
        cx.run(&["-a", "127.0.0.1", "-p", "-1", "--cluster_name", "_"]).await,
    ] {
        assert!(exit.stderr.contains("cluster name is reserved"), "{}", exit.stderr);
    }
}

async fn no_peer_brings_the_reserved_name(cx: Cx) {
    crate::exercises!("config_keys", "cluster|name");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let remote = format!("{{url: 'nats://{}'}}", listener.local_addr().unwrap());
    let block = format!("remotes: [{remote}]");
    let server = hub(&cx, &block, "cluster { listen: '127.0.0.1:-1' }").await;
    server.allow_errors("cluster name is reserved");
    server.allow_errors(r#"cluster name "_" is reserved"#);
    let route_port = server.json("/varz").await["cluster"]["cluster_port"].as_u64().unwrap();
    for port in [route_port as u16, leaf_port(&server).await] {
        let mut peer = Raw::tcp(([127, 0, 0, 1], port).into()).await;
        peer.send("CONNECT {\"cluster\":\"_\",\"name\":\"x\"}\r\n").await;
        assert!(peer.read_to_close().await.contains("is reserved"));
    }
    let mut own_hub = Raw::accepted(&listener).await;
    let info = json!({"server_id": "H", "cluster": "_", "client_id": 1, "leafnode_urls": ["a:1"]});
    own_hub.send(format!("INFO {info}\r\n")).await;
    assert!(own_hub.read_to_close().await.contains("is reserved"));
    assert_ne!(server.json("/varz").await["cluster"]["name"], "_");
}

async fn nothing_passes_behind_a_refused_login(cx: Cx) {
    crate::exercises!("config_keys", "accounts.<acc>.limits|max_connections");
    let account = "A { users: [{user: A, password: A}], limits: {max_connections: 1} }";
    let server = cx.server(&format!("accounts {{ {account} }}")).await;
    server.allow_errors("maximum account active connections exceeded");
    let mut first = client(&server, "A").await;
    first.send("SUB a 1\r\n").await;
    first.flush().await;
    let mut second = server.raw().await;
    second.send("CONNECT {\"user\":\"A\",\"pass\":\"A\"}\r\nPUB a 7\r\nrefused\r\n").await;
    assert!(second.read_to_close().await.contains("maximum account active connections"));
    first.send("PUB a 3\r\nown\r\n").await;
    assert_eq!(first.read_msg().await.payload, "own");
}

async fn an_atomic_batch_with_sync_always(cx: Cx) {
    crate::exercises!("config_keys", "jetstream|sync");
    let config = "jetstream { store_dir: '{dir}/store', sync_interval: always }";
    let mut server = cx.server(config).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"allow_atomic": true})).await;
    let place = |n: u64| format!("Nats-Batch-Id: b\r\nNats-Batch-Sequence: {n}\r\n");
    for n in 1..50 {
        js.send("S", "", &place(n), "x").await;
    }
    let ack = js.publish("S", &(place(50) + "Nats-Batch-Commit: 1\r\n"), "x").await;
    assert!(ack.contains(r#""count":50"#), "{ack}");
    server.signal(Signal::KILL);
    server.ended().await;
    let server = cx.server(config).await;
    assert_eq!(Js::new(&server).await.extent("S").await, [50, 1, 50]);
}

/// Starts a proxy that only speaks TLS and only connects to this port. Returns its own.
async fn proxy(identity: &Identity, port: u16, tasks: &mut JoinSet<()>) -> u16 {
    let certs = vec![CertificateDer::from_pem_file(&identity.cert).unwrap()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(certs, PrivateKeyDer::from_pem_file(&identity.key).unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tasks.spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let tunnel = async {
                let (mut near, mut request) = (acceptor.accept(near).await?, Vec::new());
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(near.read_u8().await?);
                }
                let mut far = TcpStream::connect(("127.0.0.1", port)).await?;
                near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                copy_bidirectional(&mut near, &mut far).await
            };
            let _ = tunnel.await;
        }
    });
    own
}

/// The hub has TLS of its own inside the tunnel. A reload corrects the proxy's authority.
async fn a_proxy_with_tls(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[].proxy|url");
    let [authority, other] = ["ca", "other"].map(|name| Authority::new(cx.dir(), name));
    let own = authority.issue(&["localhost", "127.0.0.1"]);
    let (cert, key) = (own.cert.display(), own.key.display());
    let mut hub = hub(&cx, &format!("tls {{ cert_file: '{cert}', key_file: '{key}' }}"), "").await;
    let (port, mut tasks) = (leaf_port(&hub).await, JoinSet::new());
    let through = proxy(&own, port, &mut tasks).await;
    let trusts =
        |authority: &Authority| format!("tls {{ ca_file: '{}' }}", authority.ca().display());
    // Only the first attempt is logged, so it must not time out on a busy machine.
    let remote = |of_proxy: &Authority| {
        format!(
            "{{url: 'tls://127.0.0.1:{port}', {},
              proxy {{ url: 'https://127.0.0.1:{through}', timeout: '10s', {} }}}}",
            trusts(&authority),
            trusts(of_proxy)
        )
    };
    let node = node(&cx, &remote(&other), "").await;
    node.log_line("proxy TLS handshake failed").await;
    let remotes = remote(&authority);
    node.reload(&format!(
        "no_sys_acc: true\nleafnodes {{ reconnect: '100ms', remotes: [{remotes}] }}"
    ))
    .await;
    joined(&node, 1).await;
    assert_eq!(leafs(&node).await[0]["port"], through);
    passes((&hub, ""), (&node, ""), "foo").await;
    passes((&node, ""), (&hub, ""), "bar").await;
    hub.stop().await;
    joined(&node, 0).await;
}

async fn wrong_tls_for_a_proxy(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|proxy");
    for (proxy, problem) in [
        ("url: 'http://p:1', tls { insecure: true }", "requires an https proxy URL, got: http"),
        ("url: 'https://p:1', tls { verify: true }", "\"verify\" is not supported for proxy TLS"),
        ("tls { insecure: true }", "proxy URL must be specified"),
    ] {
        let remote = format!("{{ url: 'nats://127.0.0.1:1', proxy {{ {proxy} }} }}");
        let exit = cx.check_config(&format!("leafnodes {{ remotes: [{remote}] }}")).await;
        assert!(exit.stderr.contains(problem), "{proxy}: {}", exit.stderr);
    }
}

/// The subject in the exporting account never crosses the connection, so it needs no permission.
async fn leaf_permissions_see_imported_subjects(cx: Cx) {
    crate::exercises!("gap_areas", "12.2");
    let users = "authorization { users: [
        {user: edge, password: edge, permissions { publish: 'edge.>' }}
        {user: reader, password: reader}
    ] }";
    let hub = hub(&cx, "", users).await;
    let accounts = "accounts {
        A { users: [{user: a, password: a}], exports: [{stream: data}] }
        B { imports: [{stream: {account: A, subject: data}, prefix: edge}] }
    }
    no_auth_user: a";
    let mut reader = Js::with(&hub, json!({"user": "reader", "pass": "reader"})).await.raw;
    reader.send("SUB edge.data 2\r\n").await;
    reader.flush().await;
    let remote = format!("{{url: '{}', account: B}}", url(&hub, "edge:edge@").await);
    let node = node(&cx, &remote, accounts).await;
    told(&node, "edge.data", true).await;
    client(&node, "").await.send("PUB data 2\r\nhi\r\n").await;
    reader.expect("MSG edge.data 2 2\r\nhi\r\n").await;
}

async fn a_purge_of_one_filter_skips_no_other(cx: Cx) {
    crate::exercises!("gap_areas", "4.5");
    let server = cx.server(ON).await;
    let mut js = Js::new(&server).await;
    js.create("S", json!({"subjects": ["a", "b"], "allow_rollup_hdrs": true})).await;
    let config =
        json!({"durable_name": "C", "ack_policy": "explicit", "filter_subjects": ["a", "b"]});
    js.ask("CONSUMER.CREATE.S.C", json!({"stream_name": "S", "config": config})).await;
    for (subject, payload) in [("a", "first"), ("a", "second"), ("b", "gone"), ("a", "third")] {
        js.publish(subject, "", payload).await;
    }
    let next = async |js: &mut Js| {
        js.send("$JS.API.CONSUMER.MSG.NEXT.S.C", "_R.x", "", "").await;
        js.raw.read_msg().await.payload
    };
    assert_eq!(next(&mut js).await, "first");
    js.ask("STREAM.PURGE.S", json!({"filter": "b"})).await;
    assert_eq!(next(&mut js).await, "second");
    js.publish("b", "Nats-Rollup: sub\r\n", "all").await;
    assert_eq!(next(&mut js).await, "third");
    assert_eq!(js.ask("CONSUMER.INFO.S.C", Value::Null).await["num_pending"], 1);
}
