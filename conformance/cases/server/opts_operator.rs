//! What an operator's JWT and the resolver's options mean for the start and for a reload.

use crate::Cx;
use crate::cases::jwt::{Account, Operator};
use crate::kit::tls::{Authority, Identity};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

crate::cases! {
    "server/opts_test.go",
    wire the_lowest_version => ["TestReadOperatorAssertVersion", "TestReadOperatorAssertVersionFail"],
    wire the_system_account_of_operators => ["TestReadOperatorJWTSystemAccountMatch", "TestReadOperatorJWTSystemAccountMismatch", "TestReadMultipleOperatorJWT"],
    wire the_operator_names_the_resolver => ["TestReadOperatorJWT"],
    wire pinned_accounts_are_keys => ["TestResolverPinnedAccountsFail"],
    wire a_reload_changes_the_resolvers_tls_and_url => ["server/reload_test.go::TestConfigReloadAccountResolverTLSConfig"],
}

async fn does_not_start(cx: &Cx, config: &str, why: &str) {
    let exit = cx.launch().config(config).run().await;
    assert!(exit.code == Some(1) && exit.stderr.contains(why), "{exit:?}");
}

/// An operator with these contents in its claims, and the system account that they name.
fn with_system_account(mut nats: serde_json::Value) -> (Operator, Account) {
    let mut system = Operator::new().account(json!({}));
    nats["system_account"] = json!(system.key());
    let operator = Operator::with(json!({"nats": nats}));
    system.jwt = operator.sign(&system, json!({}));
    (operator, system)
}

async fn the_lowest_version(cx: Cx) {
    let config =
        |version| Operator::with(json!({"nats": {"assert_server_version": version}})).memory(&[]);
    cx.server(&config("1.2.3")).await;
    does_not_start(&cx, &config("10.20.30"), "expected major version 10 > server major version")
        .await;
}

async fn the_system_account_of_operators(cx: Cx) {
    let [(one, first), (two, second)] = [(); 2].map(|()| with_system_account(json!({})));
    let config = |system: &Account| {
        format!("{}system_account: {}", one.memory(&[&first, &second]), system.key())
    };
    assert_eq!(cx.server(&config(&first)).await.varz().await["system_account"], first.key());
    does_not_start(
        &cx,
        &config(&second),
        "system_account in config and operator JWT must be identical",
    )
    .await;
    let both = config(&second).replace(&one.jwt, &format!("[{}, {}]", one.jwt, two.jwt));
    let varz = cx.server(&both).await.varz().await;
    assert_eq!(varz["system_account"], second.key());
    let claims = varz["trusted_operators_claim"].as_array().unwrap().iter();
    let named: Vec<_> = claims.map(|claims| claims["nats"]["system_account"].clone()).collect();
    assert_eq!(named, [first.key(), second.key()]);
}

/// Serves these JWTs below `<url>/accounts/` over HTTPS.
fn serve(listener: TcpListener, identity: &Identity, accounts: Vec<Account>) {
    let certs = vec![CertificateDer::from_pem_file(&identity.cert).unwrap()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(certs, PrivateKeyDer::from_pem_file(&identity.key).unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let (mut stream, mut request) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut request).await.is_ok_and(|length| length > 2) {}
            let asked = |account: &&Account| {
                request.starts_with(&format!("GET /v1/accounts/{} ", account.key()))
            };
            let jwt = accounts.iter().find(asked).map_or("", |account| &account.jwt);
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}", jwt.len());
            let _ = stream.write_all(format!("{head}\r\n\r\n{jwt}").as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });
}

/// A port for [`serve`], and its URL.
async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/v1", listener.local_addr().unwrap());
    (listener, url)
}

async fn the_operator_names_the_resolver(cx: Cx) {
    let (ca, (listener, url)) = (Authority::new(cx.dir(), "ca"), listen().await);
    let (operator, system) = with_system_account(json!({"account_server_url": url}));
    serve(listener, &ca.issue(&["127.0.0.1"]), vec![system.clone()]);
    let server = cx
        .server(&format!("operator: {}\nresolver_tls {{ ca_file: {:?} }}", operator.jwt, ca.ca()))
        .await;
    assert_eq!(server.varz().await["system_account"], system.key());
    system.user(json!({})).connect(&server).await;
}

async fn pinned_accounts_are_keys(cx: Cx) {
    let config =
        |list| format!("{}resolver_pinned_accounts: [{list}]", Operator::new().memory(&[]));
    does_not_start(&cx, &config("f"), " is not a valid public account nkey").await;
    does_not_start(&cx, &config("1, x"), "parsing resolver_pinned_accounts: unsupported type")
        .await;
}

async fn a_reload_changes_the_resolvers_tls_and_url(cx: Cx) {
    crate::exercises!("config_keys", "top|resolver_tls", "top|resolver");
    let (ca, operator) = (Authority::new(cx.dir(), "ca"), Operator::new());
    let accounts = [(); 2].map(|()| operator.account(json!({})));
    let mut urls = Vec::new();
    for account in &accounts {
        let (listener, url) = listen().await;
        serve(listener, &ca.issue(&["127.0.0.1"]), vec![account.clone()]);
        urls.push(url);
    }
    let config = |url: &str, tls: &str| {
        format!(
            "trusted_keys: {}\nresolver: URL(\"{url}/accounts/\")\n{tls}",
            operator.signer.key()
        )
    };
    let server =
        cx.server(&config(&urls[0], &format!("resolver_tls {{ ca_file: {:?} }}", ca.ca()))).await;
    server.allow_errors("authentication error");
    server.reload(&config(&urls[0], "")).await;
    for (account, url) in accounts.iter().zip(&urls) {
        account.user(json!({})).refused(&server).await;
        server.reload(&config(url, "resolver_tls { insecure: true }")).await;
        account.user(json!({})).connect(&server).await;
    }
}
