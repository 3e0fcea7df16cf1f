//! Enforces `http_authorization`. Client certificates are checked in the TLS handshake instead.

use super::{Monitor, Port};
use crate::auth::password::{needs_hashing, verify};
use crate::base::secret::Secret;
use crate::config::http_authorization::HttpAuthorization;
use crate::conn::context::Check;
use data_encoding::BASE64;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// Why a request is unauthorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The request has no credentials, like a browser's first request.
    Nameless,
    /// Its credentials are wrong.
    Wrong,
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
    /// Checks the credentials of a request.
    pub(super) async fn admit(&self, headers: &HeaderMap, port: Port) -> Result<(), Refused> {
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
            true => self
                .ctx
                .check(Check::Password, move || verify(&stored, &given))
                .await
                .unwrap_or(false),
            false => verify(&stored, &given),
        };
        if matches { Ok(()) } else { Err(Refused::Wrong) }
    }
}
