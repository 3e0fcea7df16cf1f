//! User credentials files (`.creds`): a JWT and its nkey seed.

use super::nkey::KeyPair;
use crate::base::Env;
use crate::base::secret::Secret;
use crate::base::text::decode_file;
use data_encoding::BASE64URL_NOPAD;
use std::path::Path;

/// A user's key, and its JWT if it has one.
pub struct Credentials {
    /// The JWT; `None` for a bare nkey.
    pub jwt: Option<Secret>,
    /// The public key.
    pub public: String,
    pair: KeyPair,
}

impl Credentials {
    /// Builds credentials from a bare nkey seed.
    ///
    /// # Errors
    /// If the seed is invalid; the text is meant for the log.
    pub fn of_seed(seed: &str) -> Result<Self, String> {
        let pair = KeyPair::from_seed(seed).map_err(|e| e.to_string())?;
        Ok(Self { jwt: None, public: pair.public().to_string(), pair })
    }

    /// Reads a file as `nsc` writes it: each part stands between lines of dashes.
    ///
    /// # Errors
    /// If the file cannot be read, or a part is missing; the text is meant for the log.
    pub fn load(env: &Env, path: &str) -> Result<Self, String> {
        let bytes = env.fs().read(Path::new(path)).and_then(decode_file);
        let bytes = bytes.map_err(|e| format!("open {path}: {e}"))?;
        let text = String::from_utf8_lossy(&bytes);
        let (jwt, seed) =
            parts(&text).ok_or_else(|| format!("Credentials file malformed: {path}"))?;
        let known = Self::of_seed(seed).map_err(|e| format!("{path}: {e}"))?;
        Ok(Self { jwt: Some(jwt.into()), ..known })
    }

    /// Signs a server's nonce, encoded for CONNECT's `sig`.
    pub fn sign(&self, nonce: &[u8]) -> String {
        BASE64URL_NOPAD.encode(&self.pair.sign(nonce))
    }
}

/// The JWT and the seed: the lines after the first and the second opening line of dashes.
fn parts(text: &str) -> Option<(&str, &str)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut parts = Vec::new();
    let mut after_dashes = false;
    for line in lines {
        let is_dashes = line.starts_with("---");
        if after_dashes && !is_dashes {
            parts.push(line);
        }
        after_dashes = is_dashes;
    }
    let is_jwt = |part: &&str| part.starts_with("ey");
    let jwt = parts.iter().copied().find(is_jwt)?;
    Some((jwt, parts.iter().copied().find(|part| part.starts_with("SU"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_file() {
        let file = "-----BEGIN NATS USER JWT-----\r\neyJ0.x.y\r\n------END NATS USER JWT------\r\n\r\n\
                    ************************* IMPORTANT *************************\r\nNKEY Seed printed below.\r\n\r\n\
                    -----BEGIN USER NKEY SEED-----\r\nSUAB\r\n------END USER NKEY SEED------\r\n";
        assert_eq!(parts(file), Some(("eyJ0.x.y", "SUAB")));
        assert_eq!(parts("-----BEGIN-----\neyJ\n-----END-----\n"), None);
        assert_eq!(parts(""), None);
    }
}
