//! Resolvers and OCSP responders behind ordinary web servers and proxies.

use crate::Cx;
use crate::cases::jwt::Operator;
use crate::cases::ocsp::{self, Extras, Word};
use crate::kit::tls::{Authority, Identity};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

crate::cases! {
    "",
    wire a_resolver_behind_a_web_server => [],
    wire a_responder_behind_a_proxy => [],
    wire a_responder_that_signs_with_sha1 => [],
}

/// The response to the head of a request.
type Site = Arc<dyn Fn(&str) -> Vec<u8> + Send + Sync>;

/// Starts a web server that never closes a connection, and returns its port. After `CONNECT` it
/// serves `tunnelled` over TLS.
async fn web_server(site: Site, tunnelled: Option<(TlsAcceptor, Site)>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (site, tunnelled) = (site.clone(), tunnelled.clone());
            tokio::spawn(async move {
                serve(&mut stream, &site).await?;
                let (tls, site) = tunnelled?;
                serve(&mut tls.accept(stream).await.ok()?, &site).await
            });
        }
    });
    port
}

/// Answers requests up to a `CONNECT`; `None` if the client leaves before.
async fn serve(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), site: &Site) -> Option<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.starts_with("CONNECT ") {
        head.clear();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|n| *n > 0)?;
        }
        stream.write_all(&site(&head)).await.ok()?;
        stream.flush().await.ok()?;
    }
    Some(())
}

fn response(status: &str, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes(), body]
        .concat()
}

fn redirect(code: u16, to: &str) -> Vec<u8> {
    response(&format!("{code} Moved\r\nLocation: {to}"), b"")
}

fn target(head: &str) -> &str {
    head.split(' ').nth(1).unwrap()
}

async fn a_resolver_behind_a_web_server(cx: Cx) {
    crate::exercises!("config_keys", "top|resolver");
    let operator = Operator::new();
    let accounts = [(); 4].map(|()| operator.account(json!({})));
    let known = accounts.clone().map(|account| (account.key(), account.jwt));
    let site = move |head: &str| {
        let path = target(head);
        if !head.contains(" HTTP/1.1\r\n") || !head.contains("Basic dTpw\r\n") {
            return response("400 Bad Request", b"");
        }
        let Some(at) = known.iter().position(|(key, _)| path.ends_with(key)) else {
            return response("200 OK", b"");
        };
        let (key, jwt) = &known[at];
        match at {
            0 => {
                let (first, second) = jwt.split_at(16);
                let chunks =
                    format!("10\r\n{first}\r\n{:x}\r\n{second}\r\n0\r\n\r\n", second.len());
                format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}").into()
            }
            1 if path.starts_with("/jwt/") => redirect(301, &format!("../moved/{key}")),
            2 => redirect(302, path),
            _ => response("200 OK", jwt.as_bytes()),
        }
    };
    let port = web_server(Arc::new(site), None).await;
    let config =
        format!("operator: {}\nresolver: URL(http://u:p@127.0.0.1:{port}/jwt/)", operator.jwt);
    let server = cx.server(&config).await;
    server.allow_errors("authentication error");
    let [chunked, moved, in_circles, plain] = accounts.map(|account| account.user(json!({})));
    for user in [chunked, moved, plain] {
        user.connect(&server).await;
    }
    in_circles.refused(&server).await;
    server.log_line("stopped after 10 redirects").await;
}

fn stapling(Identity { cert, key }: &Identity, ca: &Path, url: &str) -> String {
    format!(
        "tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?} }}\n\
         ocsp {{ mode: always, url: {url:?} }}"
    )
}

/// A server that must staple starts only with a response.
async fn a_responder_behind_a_proxy(cx: Cx) {
    crate::exercises!("config_keys", "ocsp|url");
    // This machine, by an address for which proxies apply.
    const HOST: &str = "0.0.0.0";
    let authority = ocsp::Authority::new(cx.dir(), "ca").await;
    let cert = authority.issue("localhost", Extras::default());
    authority.say(&cert, Word::Good);
    let responder = authority.url().to_owned();
    let onward: Site = Arc::new(move |head| {
        // The question is in base64, which may have slashes.
        let url = target(head);
        match url.split_once("/near/").or(url.split_once("/far/")) {
            Some((_, question)) => redirect(307, &format!("{responder}/{question}")),
            None => response("405 Method Not Allowed", b""),
        }
    });
    let web = Authority::new(cx.dir(), "web");
    let own = web.issue(&[HOST]);
    let chain = vec![CertificateDer::from_pem_file(&own.cert).unwrap()];
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let key = PrivateKeyDer::from_pem_file(&own.key).unwrap();
    let tls = Arc::new(tls.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap());
    let tunnelled = Some((tls.into(), onward.clone()));
    let site = move |head: &str| {
        let is_proxied = head.contains("Proxy-Authorization: Basic dTpw\r\n");
        match (is_proxied, head.starts_with("CONNECT "), target(head)) {
            (true, true, _) => b"HTTP/1.1 200 Connection established\r\n\r\n".to_vec(),
            (true, _, url) if url.starts_with("http://") && url.contains("/far/") => onward(head),
            (false, _, path) if path.starts_with("/near/") => onward(head),
            _ => response("403 Forbidden", b""),
        }
    };
    let port = web_server(Arc::new(site), tunnelled).await;
    for (url, variable, exempt) in [
        (format!("http://{HOST}:{port}/far"), "HTTP_PROXY", "localhost"),
        (format!("https://{HOST}:{port}/far"), "HTTPS_PROXY", "localhost"),
        (format!("http://{HOST}:{port}/near"), "HTTP_PROXY", "localhost, 0.0.0.0/8"),
    ] {
        let launch = cx.launch().config(&stapling(&cert.identity, &authority.ca(), &url));
        let launch = launch.env(variable, &format!("u:p@127.0.0.1:{port}")).env("NO_PROXY", exempt);
        let asked = authority.asked().len();
        launch.env("SSL_CERT_FILE", web.ca().to_str().unwrap()).start().await;
        assert!(authority.asked().len() > asked, "{url}");
    }
}

async fn a_responder_that_signs_with_sha1(cx: Cx) {
    crate::exercises!("config_keys", "ocsp|mode");
    // Made by `openssl ocsp -rmd sha1`, since the libraries here no longer sign that way.
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/ocsp_sha1");
    let signed = std::fs::read(golden.join("response.der")).unwrap();
    let port = web_server(Arc::new(move |_| response("200 OK", &signed)), None).await;
    let identity = Identity { cert: golden.join("cert.pem"), key: golden.join("key.pem") };
    let config = stapling(&identity, &golden.join("ca.pem"), &format!("http://127.0.0.1:{port}"));
    cx.server(&config).await.log_line("Found OCSP status").await;
}
