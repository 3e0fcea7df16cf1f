//! Operator claims: the root of trust in operator mode.

use super::token::{Body, Claims, ClaimsError, Document, read};
use crate::auth::nkey::Kind;
use serde::Deserialize;

/// The body of an operator JWT.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Operator {
    /// Public keys that sign accounts on the operator's behalf.
    pub signing_keys: Vec<String>,
    /// Where tools push account JWTs; a server can fetch them there.
    pub account_server_url: String,
    /// Public key of the system account.
    pub system_account: String,
    /// Oldest server version that the operator accepts.
    pub assert_server_version: String,
    /// Accounts must be signed by a signing key, and users by one of their account's.
    pub strict_signing_key_usage: bool,
}

impl Body for Operator {
    const TYPE: &'static str = "operator";
    const SIGNERS: &'static [Kind] = &[Kind::Operator];

    fn read(document: &[u8], _: bool) -> Result<Self, ClaimsError> {
        Ok(read::<Document<Self>>(document)?.nats)
    }
}

impl Claims<Operator> {
    /// The public keys whose account JWTs are accepted.
    pub fn trusted_keys(&self) -> impl Iterator<Item = &String> {
        let own = (!self.body.strict_signing_key_usage).then_some(&self.subject);
        own.into_iter().chain(&self.body.signing_keys)
    }

    /// Checks the server's version against `assert_server_version`.
    ///
    /// # Errors
    /// If the server is too old or the asserted version is malformed; the text is upstream's.
    pub fn check_version(&self, server: (u64, u64, u64)) -> Result<(), String> {
        let text = self.body.assert_server_version.as_str();
        if text.is_empty() {
            return Ok(());
        }
        let subject = &self.subject;
        let wrong = |problem: String| {
            Err(format!("operator {subject} expects version {text} got error instead: {problem}"))
        };
        let parts: Vec<&str> = text.split('.').collect();
        if parts.len() != 3 {
            return wrong(
                "asserted server version must be of the form <major>.<minor>.<update>".to_owned(),
            );
        }
        let mut wanted = [0_u64; 3];
        for (number, part) in wanted.iter_mut().zip(&parts) {
            match part.parse::<i64>().map(u64::try_from) {
                Ok(Ok(parsed)) => *number = parsed,
                Ok(Err(_)) => {
                    return wrong(format!(
                        "asserted server version can'b contain negative values: {text}"
                    ));
                }
                Err(_) => {
                    return wrong(format!("asserted server version cant parse {part} to int"));
                }
            }
        }
        let have = [server.0, server.1, server.2];
        let differs = (0..3).find(|at| wanted[*at] != have[*at]);
        match differs.filter(|at| wanted[*at] > have[*at]) {
            None => Ok(()),
            Some(at) => {
                let (what, wanted, have) = (["major", "minor", "update"][at], wanted[at], have[at]);
                Err(format!(
                    "operator {subject} expected {what} version {wanted} > server {what} version \
                     {have}"
                ))
            }
        }
    }
}
