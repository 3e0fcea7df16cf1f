//! Operator mode, JWT resolvers, auth callout, OCSP and proxies, as plain data.

pub(super) mod parse;

use super::Url;
use crate::auth::claims::{Claims, Operator};
use crate::tls::TlsOptions;
use std::collections::BTreeMap;
use std::time::Duration;

/// `authorization { auth_callout {} }`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthCallout {
    /// Public account nkey that signs the responses.
    pub issuer: String,
    /// Account that receives the requests; empty means the global account.
    pub account: String,
    /// Users that are not checked by the callout.
    pub auth_users: Vec<String>,
    /// Public curve key for encryption; if empty, requests are not encrypted.
    pub xkey: String,
    /// Accounts that the callout decides about; empty means all.
    pub allowed_accounts: Vec<String>,
}

/// The source of account JWTs.
#[derive(Clone, Debug, PartialEq)]
pub enum Resolver {
    /// `MEMORY`, filled by `resolver_preload`.
    Memory,
    /// `URL(...)`.
    Url(Url),
    /// A directory.
    Dir(DirResolver),
}

/// A resolver that keeps JWTs in a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirResolver {
    /// Directory.
    pub dir: String,
    /// `FULL`: all JWTs, synchronised with peers; else `CACHE`.
    pub full: bool,
    /// Lookup timeout; `None` means the default.
    pub timeout: Option<Duration>,
    /// Most stored JWTs; `None` means the default, 0 no limit.
    pub limit: Option<i64>,
    /// `FULL`: interval between synchronisations.
    pub interval: Option<Duration>,
    /// `FULL`: accept delete requests.
    pub allow_delete: bool,
    /// `FULL`: remove files instead of renaming them.
    pub hard_delete: bool,
    /// `CACHE`: lifetime of an entry.
    pub ttl: Option<Duration>,
}

/// Policy of OCSP stapling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OcspMode {
    /// Staple if the certificate asks for it.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
    /// Staple if the certificate requires it, and shut down if it is revoked.
    Must,
}

/// `ocsp`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OcspOptions {
    /// Policy.
    pub mode: OcspMode,
    /// Responders that replace the certificate's own.
    pub override_urls: Vec<String>,
}

/// `ocsp_cache`.
#[derive(Clone, Debug, PartialEq)]
pub struct OcspCacheOptions {
    /// Whether the cache is on disk; with `false` there is no cache.
    pub local: bool,
    /// Directory.
    pub local_store: String,
    /// Never evict revocations.
    pub preserve_revoked: bool,
    /// Interval between writes.
    pub save_interval: Duration,
}

impl Default for OcspCacheOptions {
    fn default() -> Self {
        Self {
            local: true,
            local_store: "_rc_".to_owned(),
            preserve_revoked: false,
            save_interval: Duration::from_secs(5 * 60),
        }
    }
}

/// An operator that the server trusts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TrustedOperator {
    /// Its JWT.
    pub jwt: String,
    /// The JWT's claims.
    pub claims: Claims<Operator>,
}

/// The settings of operator mode.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OperatorOptions {
    /// `operator`
    pub operators: Vec<TrustedOperator>,
    /// `trusted_keys`: public operator nkeys.
    pub trusted_keys: Vec<String>,
    /// `resolver`.
    pub resolver: Option<Resolver>,
    /// `resolver_tls`.
    pub resolver_tls: Option<TlsOptions>,
    /// `resolver_preload`: account JWT by public nkey.
    pub resolver_preloads: BTreeMap<String, String>,
    /// `resolver_pinned_accounts`.
    pub resolver_pinned_accounts: Vec<String>,
}

impl OperatorOptions {
    /// Whether users need a JWT.
    pub fn is_on(&self) -> bool {
        !self.operators.is_empty() || !self.trusted_keys.is_empty()
    }

    /// The public keys whose account JWTs are accepted.
    pub fn keys(&self) -> Vec<String> {
        let of_operators =
            self.operators.iter().flat_map(|operator| operator.claims.trusted_keys());
        of_operators.chain(&self.trusted_keys).cloned().collect()
    }
}
