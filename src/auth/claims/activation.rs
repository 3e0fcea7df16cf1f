//! Claims of an activation: an account allows another one to import something.

use super::account::Sharing;
use super::token::{Body, Claims, ClaimsError, Document, read};
use super::{Issues, subjects};
use crate::auth::nkey::{Kind, PublicKey};
use serde::Deserialize;

/// The body of an activation token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activation {
    /// The subject that may be imported.
    pub subject: String,
    /// Whether that is a stream or a service.
    pub kind: Sharing,
    /// The exporting account, if a signing key signed for it.
    pub issuer_account: String,
}

impl Body for Activation {
    const TYPE: &'static str = "activation";
    const SIGNERS: &'static [Kind] = &[Kind::Account, Kind::Operator];

    fn read(document: &[u8], first_version: bool) -> Result<Self, ClaimsError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct First {
            subject: String,
            #[serde(rename = "type")]
            kind: Sharing,
        }
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Second {
            subject: String,
            kind: Sharing,
            issuer_account: String,
        }
        Ok(match first_version {
            true => {
                let document: Document<First> = read(document)?;
                let First { subject, kind } = document.nats;
                Self { subject, kind, issuer_account: document.issuer_account }
            }
            false => {
                let Second { subject, kind, issuer_account } = read::<Document<_>>(document)?.nats;
                Self { subject, kind, issuer_account }
            }
        })
    }
}

impl Claims<Activation> {
    /// The account that allows the import.
    pub fn exporter(&self) -> &str {
        match self.body.issuer_account.as_str() {
            "" => &self.issuer,
            account => account,
        }
    }

    pub(super) fn check(&self, issues: &mut Issues) {
        if self.body.kind == Sharing::Unknown {
            issues.error("invalid import type: \"unknown\"");
        }
        subjects::check(&self.body.subject, issues);
        let account = &self.body.issuer_account;
        if !account.is_empty() && PublicKey::parse_kind(account, Kind::Account).is_err() {
            issues.error("account_id is not an account public key");
        }
    }

    /// Validates the claims as of Unix second `now_s`.
    pub fn validate(&self, now_s: i64) -> Issues {
        let mut issues = Issues::default();
        issues.check_time(self, now_s);
        self.check(&mut issues);
        issues
    }
}
