//! Targets for certificates, their chains, and OCSP responses.
//!
//! A changed byte breaks a signature, behind which most of the code lies. So an input may hold only the
//! part that is signed, and the target signs it with the key that the seeds' certificates have.

use data_encoding::BASE64;
use nats_server::auth::nkey::KeyPair;
use nats_server::base::Env;
use nats_server::tls::{self, TlsOptions, ocsp};
use nats_server::wire::x509::{PeerCert, sha256_hex};
use std::path::Path;

/// The Ed25519 key of 32 zeros.
const KEY: &str = "SUAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAEQ";
/// The AlgorithmIdentifier of Ed25519.
const ED25519: &[u8] = &[0x30, 5, 6, 3, 0x2b, 0x65, 0x70];
const SEQUENCE: u8 = 0x30;
/// What stands between the parts of an input.
const BETWEEN: &[u8] = b"\n--\n";
/// 2026-01-01, as on the simulated clock.
const NOW_S: i64 = 1_767_225_600;

/// A certificate: its names are read, and no value passes for further attributes.
pub fn x509(data: &[u8]) {
    read_names(data);
}

/// A trusted certificate, a peer's, and the issuers that it sends: a path leads from the peer's to the
/// trusted one, and each certificate on it is signed by the next.
pub fn chain(data: &[u8]) {
    has_path(data);
}

/// An issuer, a certificate and a response: only a signed response has an answer.
pub fn ocsp(data: &[u8]) {
    has_answer(data);
}

/// Whether the input of [`x509`] is a certificate.
pub fn read_names(data: &[u8]) -> bool {
    let _ = (ocsp::responders(data), tls::must_be_stapled(data));
    let Ok(cert) = PeerCert::parse(data) else { return false };
    assert_eq!(cert.cert_sha256, sha256_hex(data));
    let _ = cert.domain_components();
    // Users are found by this text.
    let unescaped = cert.subject.replace("\\\\", "").replace("\\,", "").replace("\\+", "");
    let attributes = cert.rdns.iter().flatten().count();
    assert!(unescaped.matches([',', '+']).count() < attributes.max(1), "{}", cert.subject);
    true
}

/// Whether the peer in the input of [`chain`] is trusted.
pub fn has_path(data: &[u8]) -> bool {
    let whole = |part: &[u8]| match PeerCert::parse(part) {
        Ok(_) => part.to_vec(),
        Err(_) => signed(part),
    };
    let certs: Vec<_> = parts(data).into_iter().map(whole).collect();
    let [root, presented @ ..] = &certs[..] else { return false };
    let env = Env::simulated(1);
    let pem = BASE64.encode(root);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{pem}\n-----END CERTIFICATE-----\n");
    env.fs().write(Path::new("/ca.pem"), pem.as_bytes(), 0o600).unwrap();
    let options =
        TlsOptions { ca_file: "/ca.pem".to_owned(), verify: true, ..TlsOptions::default() };
    let Ok(listener) = tls::load_server_config(&env, &options) else { return false };
    let _ = listener.signer(presented);
    let of_server = tls::server_chain(&env, &options, presented).unwrap();
    let paths: Vec<_> = listener.client_chain(presented).into_iter().chain(of_server).collect();
    for path in &paths {
        assert_eq!((path.first(), path.last()), (presented.first(), Some(root)));
        assert!(path.windows(2).all(|pair| ocsp::has_issued(&pair[1], &pair[0])));
    }
    !paths.is_empty()
}

/// Whether the response in the input of [`ocsp`] tells a status.
pub fn has_answer(data: &[u8]) -> bool {
    let [issuer, cert, response] = parts(data)[..] else { return false };
    let _ = ocsp::request(cert, issuer);
    let read = |response: &[u8]| ocsp::read(response, cert, issuer, NOW_S).is_ok();
    let mut basic = signed(response);
    let is_answered = read(response) || read(&successful(&basic));
    *basic.last_mut().unwrap() ^= 1;
    // That has broken the signature, unless the input brings its own.
    let has_own = response.windows(ED25519.len()).any(|window| window == ED25519);
    assert!(has_own || !read(&successful(&basic)));
    is_answered
}

fn parts(mut data: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(at) = data.windows(BETWEEN.len()).position(|window| window == BETWEEN) {
        parts.push(&data[..at]);
        data = &data[at + BETWEEN.len()..];
    }
    parts.push(data);
    parts
}

/// A certificate or a BasicOCSPResponse with this content.
fn signed(content: &[u8]) -> Vec<u8> {
    let signature = KeyPair::from_seed(KEY).unwrap().sign(content);
    let bits = element(3, &[&[0], &signature[..]].concat());
    element(SEQUENCE, &[content, ED25519, &bits].concat())
}

/// The OCSPResponse around a BasicOCSPResponse.
fn successful(basic: &[u8]) -> Vec<u8> {
    let typed = [element(6, &[0x2b, 6, 1, 5, 5, 7, 0x30, 1, 1]), element(4, basic)].concat();
    element(SEQUENCE, &[element(10, &[0]), element(0xa0, &element(SEQUENCE, &typed))].concat())
}

/// A DER element.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let long = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    match content.len() {
        short @ 0..128 => [&[tag, short as u8], content].concat(),
        _ => [&[tag, 0x80 | long.len() as u8], long, content].concat(),
    }
}
