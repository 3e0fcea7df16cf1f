//! What a client's certificate allows and for how long, and which ciphers are agreed on.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{CipherSuite, ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::Cx;
use crate::kit::tls::{Authority, Identity, TlsClient};
use crate::kit::{PATIENCE, Server, eventually};

crate::cases! {
    "",
    wire sessions_end_with_their_certificate => [],
    wire not_every_authority_may_issue => [],
    wire the_log_says_whose_it_was => [],
    wire the_cheapest_cipher_that_a_client_has => [],
    better a_check_without_certificates => "check-without-certs",
}

/// A server that wants a certificate of this authority from everybody.
async fn verifying(cx: &Cx, authority: &Authority) -> Server {
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let ca = authority.ca();
    let tls =
        format!("tls {{ cert_file: {cert:?}, key_file: {key:?}, ca_file: {ca:?}, verify: true }}");
    let server = cx.server(&tls).await;
    server.allow_errors("TLS handshake error");
    server
}

async fn connect(server: &Server, config: &Arc<ClientConfig>) -> io::Result<TlsStream<TcpStream>> {
    let mut plain = BufReader::new(TcpStream::connect(server.addr()).await?);
    plain.read_line(&mut String::new()).await?;
    let name = ServerName::try_from("localhost").expect("a name");
    TlsConnector::from(Arc::clone(config)).connect(name, plain.into_inner()).await
}

/// Connects and waits for the answer to a PING; resumes the session of the last time, if it can.
async fn ping(server: &Server, config: &Arc<ClientConfig>) -> io::Result<()> {
    let mut tls = connect(server, config).await?;
    tls.write_all(b"CONNECT {\"verbose\":false}\r\nPING\r\n").await?;
    let mut answer = [0; 6];
    tls.read_exact(&mut answer).await?;
    assert_eq!(&answer, b"PONG\r\n");
    Ok(())
}

async fn sessions_end_with_their_certificate(cx: Cx) {
    crate::exercises!("config_keys", "tls|verify");
    let authority = Authority::new(cx.dir(), "ca");
    let server = verifying(&cx, &authority).await;
    static VERSIONS: [&[&SupportedProtocolVersion]; 2] = [&[&version::TLS12], &[&version::TLS13]];
    let end = SystemTime::now() + Duration::from_secs(4);
    let client = authority.issue_with(&["client"], |params| params.not_after = end.into());
    let configs = VERSIONS
        .map(|version| Arc::new(TlsClient::new().identity(&client).versions(version).config()));
    for config in &configs {
        ping(&server, config).await.unwrap();
    }
    for config in &configs {
        let mut refused = None;
        eventually(PATIENCE, async || {
            refused = ping(&server, config).await.err();
            refused.is_some()
        })
        .await;
        let problem = refused.unwrap().to_string();
        assert!(problem.contains("CertificateExpired"), "{problem}");
        // As often as it is tried.
        ping(&server, config).await.unwrap_err();
    }
}

/// A certificate may say that it is an authority's, and that its key is not for certificates.
async fn not_every_authority_may_issue(cx: Cx) {
    crate::exercises!("config_keys", "tls|ca_file");
    let named = |name: &str, usages: Vec<KeyUsagePurpose>| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = usages;
        params
    };
    let key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(named("root", Vec::new()), key()).unwrap();
    let ca = cx.file("root.pem", &root.pem());
    let Identity { cert, key: cert_key } = Authority::new(cx.dir(), "other").issue(&["localhost"]);
    let server = cx.server(&format!(
        "tls {{ cert_file: {cert:?}, key_file: {cert_key:?}, ca_file: {ca:?}, verify: true }}"
    ));
    let server = server.await;
    server.allow_errors("TLS handshake error");
    for (usage, may_issue) in
        [(KeyUsagePurpose::KeyCertSign, true), (KeyUsagePurpose::DigitalSignature, false)]
    {
        let between = CertifiedIssuer::signed_by(named("between", vec![usage]), key(), &root);
        let between = between.unwrap();
        let own_key = key();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "client");
        let own = params.signed_by(&own_key, &between).unwrap();
        let client = Identity {
            cert: cx.file("client.pem", &format!("{}{}", own.pem(), between.pem())),
            key: cx.file("client.key", &own_key.serialize_pem()),
        };
        let config = Arc::new(TlsClient::new().identity(&client).config());
        match ping(&server, &config).await {
            Ok(_) => assert!(may_issue),
            Err(e) => assert!(!may_issue && e.to_string().contains("UnknownCA"), "{e}"),
        }
    }
}

async fn the_log_says_whose_it_was(cx: Cx) {
    crate::exercises!("log_lines", "ERR|TLS %s handshake error: %v%s");
    let authority = Authority::new(cx.dir(), "ca");
    let server = verifying(&cx, &authority).await;
    let client = authority.issue_with(&["client.example.org"], |params| {
        params.not_after = rcgen::date_time_ymd(2021, 1, 1);
    });
    let config = Arc::new(TlsClient::new().identity(&client).config());
    ping(&server, &config).await.unwrap_err();
    let line = server.log_line("TLS handshake error: ").await;
    let (_, whose) = line.split_once(" is after 2021-01-01T00:00:00Z (").expect(&line);
    let digest = whose.strip_prefix("CN=client.example.org SHA-256: ").expect(&line);
    assert_eq!(digest.trim_end_matches(')').len(), 64, "{line}");
}

/// AES-128, whatever the order of the client's list; or ChaCha20, if the list says that the client has
/// no fast AES.
async fn the_cheapest_cipher_that_a_client_has(cx: Cx) {
    crate::exercises!("http_fields", "/connz|connections[].tls_cipher_suite");
    let authority = Authority::new(cx.dir(), "ca");
    let Identity { cert, key } = authority.issue(&["localhost"]);
    let server = cx.server(&format!("tls {{ cert_file: {cert:?}, key_file: {key:?} }}")).await;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority.ca()).unwrap()).unwrap();
    for (version, prefix) in
        [(&version::TLS13, "TLS13_"), (&version::TLS12, "TLS_ECDHE_ECDSA_WITH_")]
    {
        for (first, agreed) in
            [("AES_256", "AES_128_GCM_SHA256"), ("CHACHA20", "CHACHA20_POLY1305_SHA256")]
        {
            let mut provider = aws_lc_rs::default_provider();
            let is_first = |suite: CipherSuite| format!("{suite:?}").contains(first);
            provider.cipher_suites.sort_by_key(|suite| !is_first(suite.suite()));
            let config = ClientConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_no_client_auth();
            let tls = connect(&server, &Arc::new(config)).await.unwrap();
            let suite = tls.get_ref().1.negotiated_cipher_suite().unwrap().suite();
            assert_eq!(format!("{suite:?}"), format!("{prefix}{agreed}"));
        }
    }
}

/// Where images are built there are no keys.
async fn a_check_without_certificates(cx: Cx) {
    let check = async |flag: &str, config: &str| {
        let path = cx.file("checked.conf", config);
        cx.run(&["-t", flag, "-c", path.to_str().expect("a UTF-8 path")]).await
    };
    let tls = "tls { cert_file: /none/cert.pem, key_file: /none/key.pem, ca_file: /none/ca.pem }";
    let without = check("--without_certs", tls).await;
    if cx.on_upstream() {
        assert!(without.stderr.starts_with("flag provided but not defined: -without_certs"));
        return;
    }
    assert_eq!(without.code, Some(0), "{}", without.stderr);
    assert!(without.stderr.contains("checked.conf is valid ("), "{}", without.stderr);
    assert!(check("-D", tls).await.stderr.contains("open /none/cert.pem: no such file"));
    // Everything else of the block is judged, and so are files that are there.
    let wrong =
        check("--without_certs", "tls { cert_file: /none/cert.pem, cipher_suites: [ X ] }").await;
    assert!(wrong.stderr.contains("unrecognized cipher X"), "{}", wrong.stderr);
    let broken = cx.file("broken.pem", "no certificate");
    let wrong = check("--without_certs", &format!("tls {{ ca_file: {broken:?} }}")).await;
    assert!(wrong.stderr.contains("failed to parse root ca certificate"), "{}", wrong.stderr);
    assert_eq!(cx.run(&["--without_certs"]).await.code, Some(1));
}
