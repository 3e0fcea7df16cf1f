//! Enforces `http_authorization`. Client certificates are checked in the TLS handshake instead.

use super::{Monitor, Port};
use crate::auth::password::{needs_hashing, verify};
use crate::base::fair_semaphore::FairSemaphore;
use crate::base::lock::{Mutex, Rank};
use crate::base::secret::Secret;
use crate::config::http_authorization::HttpAuthorization;
use data_encoding::BASE64;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Why a request is unauthorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The request has no credentials, like a browser's first request.
    Nameless,
    /// Its credentials are wrong.
    Wrong,
    /// Its credentials got no turn to be checked.
    Busy,
}

/// Checks hashed secrets apart from the logins of clients, and each right one only once.
#[derive(Debug)]
pub(super) struct Hashing {
    semaphore: FairSemaphore,
    /// For the password and the token, the digest of the last hash and secret that have matched.
    verified: Mutex<[Option<[u8; 32]>; 2]>,
}

impl Default for Hashing {
    fn default() -> Self {
        Self { semaphore: FairSemaphore::new(1), verified: Mutex::new(Rank::Leaf, [None; 2]) }
    }
}

/// The credentials of a request.
enum Given {
    Basic { user: Zeroizing<String>, password: Zeroizing<String> },
    Bearer(Zeroizing<String>),
}

impl Given {
    fn of(header: &HeaderValue) -> Option<Self> {
        let (scheme, rest) = header.to_str().ok()?.split_once(' ')?;
        let rest = rest.trim();
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Bearer(rest.to_owned().into()));
        }
        let text = scheme.eq_ignore_ascii_case("basic").then(|| BASE64.decode(rest.as_bytes()))?;
        let text = Zeroizing::new(String::from_utf8(text.ok()?).ok()?);
        let (user, password) = text.split_once(':')?;
        Some(Self::Basic { user: user.to_owned().into(), password: password.to_owned().into() })
    }

    /// Returns the configured secret and the presented one, for comparison.
    fn claim(self, auth: &HttpAuthorization) -> Option<(Secret, Zeroizing<String>)> {
        let (stored, given) = match self {
            Self::Basic { user, password } => {
                let same = bool::from(user.as_bytes().ct_eq(auth.username.as_bytes()));
                (same.then(|| auth.password.clone())?, password)
            }
            Self::Bearer(token) => (auth.token.clone(), token),
        };
        // A secret that is not configured matches nothing.
        (!stored.is_empty()).then_some((stored, given))
    }
}

impl Monitor {
    /// Checks the credentials of a request from the address `peer`.
    pub(super) async fn admit(
        &self,
        headers: &HeaderMap,
        port: Port,
        peer: &str,
    ) -> Result<(), Refused> {
        let options = self.ctx.settings.load().options.clone();
        let auth = &options.http_authorization;
        if auth.needs_tls() && port != Port::Https {
            return Err(Refused::Nameless);
        }
        if !auth.wants_credentials() {
            return Ok(());
        }
        let header = headers.get(AUTHORIZATION).ok_or(Refused::Nameless)?;
        let claim = Given::of(header).and_then(|given| given.claim(auth));
        let (stored, given) = claim.ok_or(Refused::Wrong)?;
        let matches = match needs_hashing(&stored) {
            true => {
                self.matches_hash(usize::from(stored == auth.token), stored, given, peer).await?
            }
            false => verify(&stored, &given),
        };
        if matches { Ok(()) } else { Err(Refused::Wrong) }
    }

    async fn matches_hash(
        &self,
        slot: usize,
        stored: Secret,
        given: Zeroizing<String>,
        peer: &str,
    ) -> Result<bool, Refused> {
        let digest = Sha256::new().chain_update(stored.as_bytes()).chain_update(given.as_bytes());
        let digest: Option<[u8; 32]> = Some(digest.finalize().into());
        if self.hashing.verified.lock()[slot] == digest {
            return Ok(true);
        }
        let hashing = Arc::clone(&self.hashing);
        let check = move || {
            // Another request with this secret may have had its turn meanwhile.
            let is_known = hashing.verified.lock()[slot] == digest;
            let matches = is_known || verify(&stored, &given);
            if matches {
                hashing.verified.lock()[slot] = digest;
            }
            matches
        };
        let checked =
            self.hashing.semaphore.run(self.clock(), &self.ctx.tasks, &[peer], check).await;
        Ok(checked.map_err(|_| Refused::Busy)?.unwrap_or(false))
    }
}
