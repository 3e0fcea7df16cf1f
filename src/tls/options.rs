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

/// `ocsp_peer`: how the authorities of peers are asked whether their certificates are still good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OcspPeer {
    /// Longest wait for an authority.
    pub ca_timeout: Duration,
    /// How much the clocks of server and authority may differ.
    pub allowed_clockskew: Duration,
    /// How long an answer holds that does not say so.
    pub ttl: Duration,
    /// Let everybody in, and only warn.
    pub warn_only: bool,
    /// Let in those whose certificate the authority does not know.
    pub unknown_is_good: bool,
    /// Let in those whose authority does not answer, unless it has revoked the certificate before.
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
    /// SHA-256 fingerprints (lower-case hex) of accepted peer certificates.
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
    /// Ask the authorities of peers about their certificates.
    pub ocsp_peer: Option<OcspPeer>,
    /// Full paths of other configured keys that are not supported yet (`cert_match`, ...).
    pub unsupported: Vec<String>,
}
