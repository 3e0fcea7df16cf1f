//! A `tls {}` block as plain data.

use std::collections::BTreeSet;
use std::time::Duration;

/// How long `handshake_first: auto` waits before it sends INFO in clear text.
pub const HANDSHAKE_FIRST_FALLBACK: Duration = Duration::from_millis(50);

/// One entry of `certs: []`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertPair {
    /// PEM certificate chain.
    pub cert_file: String,
    /// PEM private key.
    pub key_file: String,
}

/// `ocsp_peer`: OCSP revocation checks of peer certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OcspPeer {
    /// Timeout for the OCSP responder.
    pub ca_timeout: Duration,
    /// Allowed clock skew between the server and the responder.
    pub allowed_clockskew: Duration,
    /// Lifetime of a response without `nextUpdate`.
    pub ttl: Duration,
    /// Log failed checks, but accept the peer.
    pub warn_only: bool,
    /// Accept certificates with status `unknown`.
    pub unknown_is_good: bool,
    /// Accept a peer whose responder is unreachable, unless its certificate is known to be revoked.
    pub allow_when_ca_unreachable: bool,
}

impl Default for OcspPeer {
    fn default() -> Self {
        Self {
            ca_timeout: Duration::from_secs(2),
            allowed_clockskew: Duration::from_secs(30),
            ttl: Duration::from_secs(60 * 60),
            warn_only: false,
            unknown_is_good: false,
            allow_when_ca_unreachable: false,
        }
    }
}

/// A `tls {}` block with typed values; nothing is loaded yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TlsOptions {
    /// PEM certificate chain.
    pub cert_file: String,
    /// PEM private key.
    pub key_file: String,
    /// PEM bundle of certificate authorities for peers.
    pub ca_file: String,
    /// Several certificates, chosen by SNI.
    pub certs: Vec<CertPair>,
    /// Require and verify peer certificates.
    pub verify: bool,
    /// Verify, and take the user name from the certificate.
    pub map: bool,
    /// Verify, and compare the peer's URL with the known ones.
    pub check_known_urls: bool,
    /// Do not verify the server on outgoing connections.
    pub insecure: bool,
    /// Time for the handshake.
    pub timeout: Option<Duration>,
    /// Cipher suites in the configured order; empty means the default ones.
    pub cipher_suites: Vec<String>,
    /// Curves in the configured order; empty means the default ones.
    pub curve_preferences: Vec<String>,
    /// SHA-256 fingerprints (lower-case hex) of the accepted peer certificates' public keys.
    pub pinned_certs: BTreeSet<String>,
    /// Most new TLS connections per second; 0 means no limit.
    pub rate_limit: i64,
    /// Perform the handshake before sending INFO.
    pub handshake_first: bool,
    /// With `handshake_first`, wait this long for a handshake before sending INFO in clear text.
    pub handshake_first_fallback: Option<Duration>,
    /// `"1.2"` or `"1.3"`; empty is the default.
    pub min_version: String,
    /// Allow cipher suites that upstream calls insecure. This server does not implement them.
    pub allow_insecure_ciphers: bool,
    /// OCSP checks of peer certificates.
    pub ocsp_peer: Option<OcspPeer>,
    /// Full paths of other configured keys that are not supported yet (`cert_match`, ...).
    pub unsupported: Vec<String>,
}

impl TlsOptions {
    /// Whether the block names a certificate of this server.
    pub fn has_certificate(&self) -> bool {
        !self.cert_file.is_empty() || !self.certs.is_empty()
    }

    /// This block with the certificates and keys of `other`.
    pub fn with_certificates_of(&self, other: &Self) -> Self {
        let Self { cert_file, key_file, certs, .. } = other.clone();
        Self { cert_file, key_file, certs, ..self.clone() }
    }
}
