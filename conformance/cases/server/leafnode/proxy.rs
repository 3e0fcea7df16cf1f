//! Leaf nodes that reach their hub through an HTTP proxy.

use crate::Cx;
use crate::cases::leafs::{hub, joined, leafs, node, passes};
use crate::cases::peers::leaf_port;
use crate::kit::tls::Authority;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

crate::cases! {
    "server/leafnode_proxy_test.go",
    cluster through_a_proxy => ["TestLeafNodeHttpProxyConnection", "TestLeafNodeHttpProxyConnectionToTCP", "TestLeafNodeHttpProxyTunnelBasic"],
    cluster proxies_with_users => ["TestLeafNodeHttpProxyWithAuthentication", "TestLeafNodeHttpProxyTunnelWithAuth", "TestLeafNodeHttpProxyTunnelFailsWithoutAuth"],
    cluster hubs_with_tls_behind_a_proxy => ["TestLeafNodeHttpProxyTLSMismatchDetection"],
    wire wrong_settings => ["TestLeafNodeHttpProxyValidationProgrammatic", "TestLeafNodeHttpProxyConfigParsing", "TestLeafNodeHttpProxyConfigWarnings"],
}

/// A proxy that lets in those who show `user`, in base64, if there is one.
struct Proxy {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
    _serving: JoinSet<()>,
}

async fn proxy(user: &'static str) -> Proxy {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let requests = Arc::new(Mutex::new(Vec::new()));
    let (mut serving, seen) = (JoinSet::new(), requests.clone());
    serving.spawn(async move {
        let mut tunnels = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            tunnels.spawn(tunnel(stream, user, seen.clone()));
        }
    });
    Proxy { url, requests, _serving: serving }
}

async fn tunnel(mut near: TcpStream, user: &str, seen: Arc<Mutex<Vec<String>>>) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        let Ok(byte) = near.read_u8().await else { return };
        request.push(byte);
    }
    let request = String::from_utf8_lossy(&request).into_owned();
    seen.lock().unwrap().push(request.clone());
    if !request.contains(user) {
        let refusal = b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n";
        return drop(near.write_all(refusal).await);
    }
    let target = request.split(' ').nth(1).unwrap_or_default();
    let Ok(mut far) = TcpStream::connect(target).await else { return };
    if near.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.is_ok() {
        let _ = copy_bidirectional(&mut near, &mut far).await;
    }
}

async fn through_a_proxy(cx: Cx) {
    crate::exercises!("config_keys", "leafnodes.remotes[]|proxy", "leafnodes.remotes[].proxy|url");
    let hub = hub(&cx, "", "websocket { listen: '127.0.0.1:-1', no_tls: true }").await;
    for (scheme, port) in [("ws", hub.port_of("websocket")), ("nats", leaf_port(&hub).await)] {
        let proxy = proxy("").await;
        let remote = format!(
            "{{url: '{scheme}://127.0.0.1:{port}', proxy {{ url: '{}', timeout: '5s' }}}}",
            proxy.url
        );
        let node = node(&cx, &remote, "").await;
        joined(&node, 1).await;
        passes((&hub, ""), (&node, ""), "foo").await;
        passes((&node, ""), (&hub, ""), "bar").await;
        let asked = format!("CONNECT 127.0.0.1:{port} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n");
        assert!(proxy.requests.lock().unwrap()[0].starts_with(&asked));
        drop(node);
        joined(&hub, 0).await;
    }
}

async fn proxies_with_users(cx: Cx) {
    let hub = hub(&cx, "", "websocket { listen: '127.0.0.1:-1', no_tls: true }").await;
    // base64 of "me:secret".
    let proxy = proxy("Proxy-Authorization: Basic bWU6c2VjcmV0\r\n").await;
    for (user, accepted) in [("username: me, password: secret", true), ("", false)] {
        let remote = format!(
            "{{url: 'ws://127.0.0.1:{}', proxy {{ url: '{}', {user} }}}}",
            hub.port_of("websocket"),
            proxy.url
        );
        let node = node(&cx, &remote, "").await;
        match accepted {
            true => joined(&node, 1).await,
            false => {
                let line = "proxy CONNECT failed: 407 Proxy Authentication Required";
                node.log_line(line).await;
                assert_eq!(leafs(&node).await.len(), 0);
            }
        }
    }
}

async fn hubs_with_tls_behind_a_proxy(cx: Cx) {
    let own = Authority::new(cx.dir(), "ca").issue(&["localhost", "127.0.0.1"]);
    let (cert, key) = (own.cert.display(), own.key.display());
    let hub = hub(&cx, &format!("tls {{ cert_file: '{cert}', key_file: '{key}' }}"), "").await;
    hub.allow_errors("TLS leafnode handshake error");
    let proxy = proxy("").await;
    let remote = format!(
        "{{url: 'nats://127.0.0.1:{}', proxy {{ url: '{}' }}}}",
        leaf_port(&hub).await,
        proxy.url
    );
    let node = node(&cx, &remote, "").await;
    node.allow_errors("TLS configuration mismatch");
    node.log_line("TLS configuration mismatch").await;
    assert_eq!(leafs(&node).await.len(), 0);
}

async fn wrong_settings(cx: Cx) {
    let config = |urls: &str, proxy: &str| {
        format!("leafnodes {{ remotes: [{{ urls: [{urls}], proxy {{ {proxy} }} }}] }}")
    };
    for (proxy, problem) in [
        ("url: 'ftp://p:21'", "proxy URL scheme must be http or https"),
        ("url: 'ht!tp://p'", "invalid proxy URL"),
        ("url: 'http://'", "proxy URL must specify a host"),
        ("url: 'http://p:1', username: me", "proxy username and password must both be specified"),
        ("url: 'http://p:1', password: me", "proxy username and password must both be specified"),
        ("url: 'http://p:1', timeout: '-5s'", "proxy timeout must be >= 0"),
        ("username: me, password: me", "proxy URL must be specified"),
    ] {
        let exit = cx.check_config(&config("'ws://127.0.0.1:7422'", proxy)).await;
        assert_ne!(exit.code, Some(0), "{proxy}");
        assert!(exit.stderr.contains(problem), "{proxy}: {}", exit.stderr);
    }
    for (urls, proxy) in [
        ("'ws://127.0.0.1:1'", "url: 'http://p:1', username: me, password: me, timeout: '10s'"),
        ("'ws://127.0.0.1:1'", "url: 'https://p:3128', timeout: '0s'"),
        ("'nats://127.0.0.1:1'", "url: 'http://p:1'"),
    ] {
        let exit = cx.check_config(&config(urls, proxy)).await;
        assert_eq!(exit.code, Some(0), "{urls} {proxy}: {}", exit.stderr);
    }
}
