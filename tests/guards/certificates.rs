//! Only the verified path of a client's certificate counts, whatever else the client sends.

mod ambiguous;

use nats_testkit::{PATIENCE, Server};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, GeneralSubtree, IsCa, Issuer,
    KeyPair, NameConstraints, SanType,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// A certificate with its key, which can issue others.
struct Made {
    der: CertificateDer<'static>,
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn authority(name: &str) -> CertificateParams {
    let mut params = named(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// Names an OCSP responder that closes every connection, so that no status is good.
fn without_good_status(mut params: CertificateParams) -> CertificateParams {
    let responder = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", responder.local_addr().unwrap());
    std::thread::spawn(move || responder.incoming().for_each(drop));
    let element = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let ocsp = element(6, &[0x2b, 6, 1, 5, 5, 7, 0x30, 1]);
    let access = element(0x30, &element(0x30, &[ocsp, element(0x86, url.as_bytes())].concat()));
    params.custom_extensions =
        vec![CustomExtension::from_oid_content(&[1, 3, 6, 1, 5, 5, 7, 1, 1], access)];
    params
}

impl Made {
    fn self_signed(params: CertificateParams, key: KeyPair) -> Self {
        let cert = params.self_signed(&key).unwrap();
        Self { der: cert.der().clone(), pem: cert.pem(), issuer: Issuer::new(params, key) }
    }

    fn issue(&self, params: CertificateParams) -> Self {
        self.certify(params, KeyPair::generate().unwrap())
    }

    fn certify(&self, params: CertificateParams, key: KeyPair) -> Self {
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        Self { der: cert.der().clone(), pem: cert.pem(), issuer: Issuer::new(params, key) }
    }

    fn copy_of_key(&self) -> KeyPair {
        KeyPair::from_pem(&self.issuer.key().serialize_pem()).unwrap()
    }
}

/// A server that verifies clients and their OCSP status.
struct Verifier {
    server: Server,
    root: Made,
}

impl Verifier {
    fn start() -> Self {
        let root = Made::self_signed(authority("root"), KeyPair::generate().unwrap());
        let own = root.issue(CertificateParams::new(["localhost".to_owned()]).unwrap());
        let mut server = Server::stopped(
            "n1",
            "tls { cert_file: own.pem, key_file: key.pem, ca_file: root.pem, verify: true, \
             ocsp_peer: true, handshake_first: true, timeout: 60 }",
        );
        let key = own.issuer.key().serialize_pem();
        for (name, text) in [("own.pem", &own.pem), ("key.pem", &key), ("root.pem", &root.pem)] {
            std::fs::write(server.path(name), text).unwrap();
        }
        server.run();
        Self { server, root }
    }

    /// Whether the server greets a client that presents these certificates.
    fn admits(&self, own: &Made, others: &[&Made]) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(self.root.der.clone()).unwrap();
        let chain = [own].iter().chain(others).map(|made| made.der.clone()).collect();
        let key = PrivateKeyDer::try_from(own.issuer.key().serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        // This way, rustls presents the certificate without checking it.
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).unwrap();
        let own = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)));
        let config = config.unwrap().with_root_certificates(roots).with_client_cert_resolver(own);
        let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap());
        let socket = TcpStream::connect(("127.0.0.1", self.server.port)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut stream = StreamOwned::new(session.unwrap(), socket);
        let mut line = String::new();
        let read = stream.flush().and_then(|()| BufReader::new(stream).read_line(&mut line));
        assert!(!read.is_err_and(|e| e.kind() == std::io::ErrorKind::WouldBlock), "no verdict");
        line.starts_with("INFO")
    }
}

#[test]
fn other_certificates_do_not_hide_a_client_from_ocsp() {
    let verifier = Verifier::start();
    let between = verifier.root.issue(authority("between"));
    let filler = verifier.root.issue(named("filler"));
    let padded = [vec![&filler; 20], vec![&between]].concat();
    assert!(verifier.admits(&between.issue(named("good")), &padded));
    let client = between.issue(without_good_status(named("client")));
    assert!(!verifier.admits(&client, &[&between]));
    assert!(!verifier.admits(&client, &padded));
}

#[test]
fn a_look_alike_does_not_hide_an_intermediate_from_ocsp() {
    let verifier = Verifier::start();
    let between = verifier.root.issue(without_good_status(authority("between")));
    let client = between.issue(named("client"));
    assert!(!verifier.admits(&client, &[&between]));
    // Making it takes only the intermediate's name and public key.
    let stranger = Made::self_signed(authority("stranger"), KeyPair::generate().unwrap());
    let look_alike = stranger.certify(authority("between"), between.copy_of_key());
    assert!(!verifier.admits(&client, &[&look_alike, &between]));
}

#[test]
fn a_strangers_name_constraints_do_not_hold_a_thread() {
    let verifier = Verifier::start();
    let constrained = || {
        let mut params = authority("stranger");
        params.subject_alt_names = vec![SanType::DnsName("a".try_into().unwrap()); 500];
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: Vec::new(),
            excluded_subtrees: vec![GeneralSubtree::DnsName("b".to_owned()); 500],
        });
        params
    };
    // All have one name and key, so each has issued each other one.
    let first = Made::self_signed(constrained(), KeyPair::generate().unwrap());
    let others: Vec<_> =
        (0..13).map(|_| Made::self_signed(constrained(), first.copy_of_key())).collect();
    assert!(!verifier.admits(&first, &others.iter().collect::<Vec<_>>()));
}
