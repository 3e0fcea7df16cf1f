//! Loads certificates and keys from PEM files. Errors have the texts of Go's `crypto/tls`, and add
//! the cause where Go does not know it. They name the blocks of a file, but never repeat its
//! content.

use super::TlsError;
use super::blocks::{Block, blocks};
use super::verify::Cert;
use crate::base::Env;
use crate::base::fs::reason;
use crate::base::text::decode_file;
use crate::wire::x509::{PeerCert, sha256_hex};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::io;
use std::path::Path;

/// Loads a certificate chain with its key; the error says what is wrong with the pair.
pub(super) fn load_pair(
    env: &Env,
    cert_file: &str,
    key_file: &str,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let (cert, key) = (read(env, cert_file)?, read(env, key_file)?);
    let chain = parse_chain(&cert)?;
    let cert = PeerCert::parse(&chain[0]).map_err(|_| "x509: malformed certificate".to_owned())?;
    if let Ok(Err(short)) = Cert::parse(&chain[0]).map(|cert| cert.check_key_size()) {
        return Err(format!("tls: {short}"));
    }
    let key = provider
        .key_provider
        .load_private_key(parse_key(&key)?)
        .map_err(|_| "tls: failed to parse private key".to_owned())?;
    // Check this here, because rustls refuses certificates of X.509 v1.
    if key.public_key().is_some_and(|key| sha256_hex(&key) != cert.spki_sha256) {
        return Err("tls: private key does not match public key".to_owned());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// All readable certificates of a bundle, which must have at least one.
pub(super) fn load_roots(
    env: &Env,
    ca_file: &str,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bundle = read(env, ca_file).map_err(TlsError::File)?;
    let roots = parse_roots(&bundle);
    if roots.is_empty() { Err(TlsError::BadCa) } else { Ok(roots) }
}

/// All readable certificates of a bundle.
pub(super) fn parse_roots(bundle: &[u8]) -> Vec<CertificateDer<'static>> {
    let readable = |der: &CertificateDer<'_>| PeerCert::parse(der).is_ok();
    certificates(blocks(bundle)).filter(readable).collect()
}

fn certificates(blocks: Vec<Block>) -> impl Iterator<Item = CertificateDer<'static>> {
    blocks.into_iter().filter(Block::is_certificate).map(|block| block.der.into())
}

fn read(env: &Env, path: &str) -> Result<Vec<u8>, String> {
    env.fs().read(Path::new(path)).and_then(decode_file).map_err(|e| {
        let verb = if e.kind() == io::ErrorKind::IsADirectory { "read" } else { "open" };
        format!("{verb} {path}: {}", reason(&e))
    })
}

fn parse_chain(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let binary = is_binary(file);
    let blocks = blocks(file);
    Err(match blocks.as_slice() {
        [] => format!("tls: failed to find any PEM data in certificate input{binary}"),
        [only] if only.is_key() => {
            "tls: failed to find certificate PEM data in certificate input, but did find a \
             private key; PEM inputs may have been switched"
                .to_owned()
        }
        found if found.iter().any(Block::is_certificate) => {
            return Ok(certificates(blocks).collect());
        }
        found => format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping \
             PEM blocks of the following types: [{}]",
            labels(found)
        ),
    })
}

fn parse_key(file: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let binary = is_binary(file);
    let mut blocks = blocks(file);
    if let Some(at) = blocks.iter().position(Block::is_key) {
        let key = blocks.swap_remove(at);
        return match PrivateKeyDer::try_from(key.der) {
            _ if key.encrypted => Err("tls: failed to parse private key: it is encrypted, write \
                                       it without its passphrase (openssl pkey)"
                .to_owned()),
            Ok(key) => Ok(key),
            Err(_) => Err("tls: failed to parse private key".to_owned()),
        };
    }
    Err(match blocks.as_slice() {
        [] => format!("tls: failed to find any PEM data in key input{binary}"),
        [only] if only.is_certificate() => {
            "tls: found a certificate rather than a key in the PEM for the private key".to_owned()
        }
        found => format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after \
             skipping PEM blocks of the following types: [{}]",
            labels(found)
        ),
    })
}

/// The labels of a file's blocks, for errors.
fn labels(blocks: &[Block]) -> String {
    let labels: Vec<&str> = blocks.iter().map(|block| block.label.as_str()).collect();
    labels.join(" ")
}

/// A hint for errors about a file without PEM data that begins like DER or PKCS #12.
fn is_binary(file: &[u8]) -> &'static str {
    match file {
        [0x30, 0x80..=0xff, ..] => ": it is binary, DER or PKCS #12 (openssl writes PEM)",
        _ => "",
    }
}
