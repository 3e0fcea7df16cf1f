//! After a reload, each listener shows its new certificate.

use crate::Cx;
use crate::cases::mqtt::{Client, Hello, address, broker_with};
use crate::cases::sites::amend;
use crate::cases::superclusters;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{PATIENCE, patience};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

crate::cases! {
    "server/reload_test.go",
    wire for_mqtt => [],
    wire for_routes_gateways_and_websockets => [],
}

fn block(Identity { cert, key }: &Identity) -> String {
    format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, timeout: 5 }}")
}

/// Whether a listener that begins with TLS shows this certificate.
async fn shows(port: u16, identity: &Identity) -> bool {
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    let handshake = TlsConnector::from(Arc::new(TlsClient::new().config())).connect(name, stream);
    let stream = tokio::time::timeout(patience(PATIENCE), handshake).await.unwrap().unwrap();
    let shown = stream.get_ref().1.peer_certificates().unwrap();
    shown[0] == CertificateDer::from_pem_file(&identity.cert).unwrap()
}

async fn for_mqtt(cx: Cx) {
    crate::exercises!("config_keys", "mqtt|tls", "mqtt.tls|cert_file", "mqtt.tls|key_file");
    let authority = Authority::new(cx.dir(), "ca");
    let (old, new) = (authority.issue(&["old"]), authority.issue(&["new"]));
    let server = broker_with(&cx, &block(&old), "").await;
    server.allow_errors("TLS handshake error");
    let (at, tls) = (address(&server).await, TlsClient::new());
    let mut stays = Client::tls(at, &tls).await.unwrap();
    assert_eq!(stays.greet(&Hello::new("stays")).await, (0, false));
    assert!(shows(at.port(), &old).await);
    amend(&server, &block(&old), &block(&new)).await;
    assert!(shows(at.port(), &new).await);
    let mut late = Client::tls(at, &tls).await.unwrap();
    assert_eq!(late.greet(&Hello::new("late")).await, (0, false));
    stays.ping().await;
}

async fn for_routes_gateways_and_websockets(cx: Cx) {
    crate::exercises!(
        "config_keys",
        "cluster.tls|cert_file",
        "gateway.tls|cert_file",
        "websocket.tls|cert_file"
    );
    let authority = Authority::new(cx.dir(), "ca");
    let (old, new) = (authority.issue(&["old"]), authority.issue(&["new"]));
    for (listener, name) in [("cluster", "name: A,"), ("gateway", "name: A,"), ("websocket", "")] {
        let config = format!("{listener} {{ {name} listen: '127.0.0.1:-1', {} }}", block(&old));
        let server = cx.server(&config).await;
        // The case shows no certificate of its own, and leaves after the handshake.
        server.allow_failed_writes();
        for line in [
            "TLS route handshake error",
            "TLS gateway handshake error",
            "websocket: TLS handshake error",
            "websocket handshake error: EOF",
            "websocket handshake error: Connection reset by peer",
        ] {
            server.allow_errors(line);
        }
        let port = match listener {
            "gateway" => superclusters::port(&server).await,
            _ => server.port_of(listener),
        };
        assert!(shows(port, &old).await, "{listener}");
        amend(&server, &block(&old), &block(&new)).await;
        assert!(shows(port, &new).await, "{listener}");
    }
}
