//! The `http_authorization {}` block: credentials for the monitoring port. Upstream has no such
//! block.

use super::options::Options;
use super::read::{ConfigError, Cx, Item};
use super::schema;
use crate::base::secret::Secret;

/// The `http_authorization {}` block. Without it, monitoring needs no authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpAuthorization {
    /// Name for `Authorization: Basic`.
    pub username: String,
    /// Its password, clear text or bcrypt.
    pub password: Secret,
    /// Token for `Authorization: Bearer`, clear text or bcrypt.
    pub token: Secret,
    /// Clients need a certificate from the `ca_file` of the `tls` block.
    pub verify: bool,
}

impl HttpAuthorization {
    /// Whether requests need a password or token. Either suffices if both are configured.
    pub fn wants_credentials(&self) -> bool {
        !self.username.is_empty() || !self.token.is_empty()
    }

    /// Whether a certificate is the only proof, so that a port without TLS can admit nobody.
    pub(crate) fn needs_tls(&self) -> bool {
        self.verify && !self.wants_credentials()
    }

    /// Rejects `verify` without HTTPS or without a `ca_file` for client certificates.
    pub(super) fn check(&self, options: &Options) -> Result<(), ConfigError> {
        let by_tls = options.https_port != 0 || options.http_port == 0;
        let has_authorities = options.tls.as_ref().is_some_and(|tls| !tls.ca_file.is_empty());
        match self.verify && !(by_tls && has_authorities) {
            true => Err(ConfigError {
                pos: None,
                message: "http_authorization: 'verify' needs https, and a tls block with the \
                          ca_file of the clients' certificates"
                    .to_owned(),
            }),
            false => Ok(()),
        }
    }
}

/// Reads the block.
pub(super) fn parse(item: Item<'_>, cx: &mut Cx<'_>) -> Result<HttpAuthorization, ConfigError> {
    use schema::HttpAuthorization as Key;
    let mut auth = HttpAuthorization::default();
    cx.block(item, "http_authorization to be a map", |entry, cx| {
        match Key::find(&entry.key()) {
            Some(Key::User) => auth.username = entry.word()?,
            Some(Key::Password) => auth.password = entry.word()?.into(),
            Some(Key::Token) => auth.token = entry.word()?.into(),
            Some(Key::Verify) => auth.verify = entry.boolean()?,
            None => cx.unknown(entry),
        }
        Ok(())
    })?;
    let problem = if auth.username.is_empty() != auth.password.is_empty() {
        "needs both a user and a password, or neither"
    } else if auth.username.contains(':') {
        "has a user with a colon, which HTTP cannot send"
    } else if !auth.wants_credentials() && !auth.verify {
        "names no user, no token and no 'verify', so it would protect nothing"
    } else {
        return Ok(auth);
    };
    Err(item.error(format!("http_authorization {problem}")))
}
