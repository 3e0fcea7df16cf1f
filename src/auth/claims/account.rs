//! Claims of an account: its limits, exports, imports and signing keys.

mod check;

use super::activation::Activation;
use super::token::{Body, Claims, ClaimsError, Document, read, read_raw};
use super::user::{Grants, Limits as UserLimits, NO_LIMIT};
use crate::auth::nkey::Kind;
use crate::base::json::Raw;
use crate::wire::subject::subset_match;
use serde::Deserialize;
use serde::de::{Deserializer, Error};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maps a public key (`*` for all) to a Unix second; JWTs issued for it until then are revoked.
pub type Revocations = BTreeMap<String, i64>;

/// Whether something issued for `subject` at the Unix second `issued_at` is revoked.
pub fn is_revoked(revocations: &Revocations, subject: &str, issued_at: i64) -> bool {
    let revoked = |key: &str| revocations.get(key).is_some_and(|until| *until >= issued_at);
    revoked(subject) || revoked("*")
}

/// The type of an import or export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sharing {
    /// Not specified.
    #[default]
    Unknown,
    /// Messages.
    Stream,
    /// Requests and their responses.
    Service,
}

impl Sharing {
    /// The name in claims.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Stream => "stream",
            Self::Service => "service",
        }
    }
}

impl<'de> Deserialize<'de> for Sharing {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        match String::deserialize(reader)?.as_str() {
            "stream" => Ok(Self::Stream),
            "service" => Ok(Self::Service),
            other => Err(D::Error::custom(format!("unknown export type {other:?}"))),
        }
    }
}

/// An import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Import {
    /// Subject in the exporting account; for a service with `to`, the one in this account.
    pub subject: String,
    /// Exporting account.
    pub account: String,
    /// Activation token, if the export requires one.
    pub token: String,
    /// Older form of `local_subject`.
    pub to: String,
    /// Subject in this account; empty means the same. `$1` is what the first `*` matched.
    pub local_subject: String,
    /// Stream or service.
    #[serde(rename = "type")]
    pub kind: Sharing,
    /// Share the requester's identity with the service.
    pub share: bool,
    /// Message traces cross the import.
    pub allow_trace: bool,
}

impl Import {
    /// The subject in the exporting account.
    pub fn remote_subject(&self) -> &str {
        match self.kind {
            Sharing::Service if !self.to.is_empty() => &self.to,
            _ => &self.subject,
        }
    }
}

/// Latency measurements of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Latency {
    /// Percentage of measured requests; 0 means that a header decides.
    #[serde(deserialize_with = "sampling")]
    pub sampling: i64,
    /// Subject of the results.
    pub results: String,
}

fn sampling<'de, D: Deserializer<'de>>(reader: D) -> Result<i64, D::Error> {
    let raw = Raw::deserialize(reader)?;
    if !raw.0.starts_with(b"\"") {
        return read_raw(&raw);
    }
    match read_raw::<String, D::Error>(&raw)?.eq_ignore_ascii_case("headers") {
        true => Ok(0),
        false => Err(D::Error::custom("unknown sampling rate")),
    }
}

/// An export.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Export {
    /// Subject offered.
    pub subject: String,
    /// Stream or service.
    #[serde(rename = "type")]
    pub kind: Sharing,
    /// Importers need an activation.
    pub token_req: bool,
    /// Revoked activations.
    pub revocations: Revocations,
    /// `Singleton`, `Stream` or `Chunked`.
    pub response_type: String,
    /// Time allowed for a response, in nanoseconds.
    pub response_threshold: i64,
    /// Latency measurements.
    pub service_latency: Option<Latency>,
    /// Position of the importer's key in the subject, from 1.
    pub account_token_position: u32,
    /// Importers may trace messages.
    pub allow_trace: bool,
    /// Description.
    pub description: String,
    /// Web page.
    pub info_url: String,
}

/// JetStream limits, of the account or of one tier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct JetStreamLimits {
    /// Bytes in memory; 0 means none.
    pub mem_storage: i64,
    /// Bytes on disk; 0 means none.
    pub disk_storage: i64,
    /// Streams.
    pub streams: i64,
    /// Consumers.
    pub consumer: i64,
    /// Outstanding acknowledgements per consumer.
    pub max_ack_pending: i64,
    /// Bytes of one stream in memory; 0 means no limit.
    pub mem_max_stream_bytes: i64,
    /// Bytes of one stream on disk; 0 means no limit.
    pub disk_max_stream_bytes: i64,
    /// Streams must set `max_bytes`.
    pub max_bytes_required: bool,
}

impl JetStreamLimits {
    /// Whether anything can be stored.
    pub fn has_storage(&self) -> bool {
        self.mem_storage != 0 || self.disk_storage != 0
    }
}

/// Limits that the operator sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// Subscriptions.
    pub subs: i64,
    /// Not enforced, with a warning.
    pub data: i64,
    /// Largest payload.
    pub payload: i64,
    /// Imports.
    pub imports: i64,
    /// Exports.
    pub exports: i64,
    /// Exports may have wildcards.
    pub wildcards: bool,
    /// Users must sign the nonce.
    pub disallow_bearer: bool,
    /// Client connections.
    pub conn: i64,
    /// Leaf node connections.
    pub leaf: i64,
    /// JetStream limits by tier, as `R3`.
    pub tiered_limits: BTreeMap<String, JetStreamLimits>,
}

/// A destination of a subject mapping.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Destination {
    /// Subject.
    pub subject: String,
    /// Weight in percent; 0 means 100.
    pub weight: u8,
    /// The cluster that this is for.
    pub cluster: String,
}

impl Destination {
    /// Share in percent.
    pub fn share(&self) -> u8 {
        if self.weight == 0 { 100 } else { self.weight }
    }
}

/// The account's auth callout settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Authorization {
    /// Users that bypass the callout.
    pub auth_users: Vec<String>,
    /// Accounts that users may be placed in.
    pub allowed_accounts: Vec<String>,
    /// Public curve key for encrypting callout requests.
    pub xkey: String,
}

/// Message tracing settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Trace {
    /// Subject.
    pub dest: String,
    /// Percentage of traced messages; 0 means all.
    pub sampling: i64,
}

/// A key that signs users of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningKey {
    /// The public key.
    pub key: String,
    /// A scoped key's permissions and limits for all its users. If `None`, their own claims apply.
    pub template: Option<Box<UserLimits>>,
}

/// Deserializes `signing_keys`: a string is a key and an object a scoped key. Other values mean
/// nothing.
fn signing_keys<'de, D: Deserializer<'de>>(reader: D) -> Result<Vec<SigningKey>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Scope {
        kind: String,
        key: String,
        template: Box<UserLimits>,
    }
    let mut keys = Vec::new();
    for raw in Vec::<Raw>::deserialize(reader)? {
        if raw.0.starts_with(b"\"") {
            keys.push(SigningKey { key: read_raw::<_, D::Error>(&raw)?, template: None });
        } else if raw.0.starts_with(b"{") {
            let Scope { kind, key, mut template } = read_raw::<_, D::Error>(&raw)?;
            if kind != "user_scope" {
                return Err(D::Error::custom(format!("unknown signing key scope {kind:?}")));
            }
            template.fill(NO_LIMIT);
            keys.push(SigningKey { key, template: Some(template) });
        }
    }
    Ok(keys)
}

/// The body of an account JWT.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Account {
    /// Imports.
    pub imports: Vec<Import>,
    /// Exports.
    pub exports: Vec<Export>,
    /// Limits, except those of JetStream.
    pub limits: Limits,
    /// JetStream limits without tiers.
    #[serde(skip)]
    pub jetstream: JetStreamLimits,
    /// Keys that sign users.
    #[serde(deserialize_with = "signing_keys")]
    pub signing_keys: Vec<SigningKey>,
    /// Revoked users.
    pub revocations: Revocations,
    /// Permissions of users without their own.
    pub default_permissions: Grants,
    /// Subject mappings.
    pub mappings: BTreeMap<String, Vec<Destination>>,
    /// Auth callout.
    pub authorization: Authorization,
    /// Message tracing.
    pub trace: Option<Trace>,
    /// `owner` to send the account's Raft traffic in this account instead of the system account.
    pub cluster_traffic: String,
    /// Description.
    pub description: String,
    /// Web page.
    pub info_url: String,
    /// Tags, which templates can use.
    pub tags: Vec<String>,
}

impl Body for Account {
    const TYPE: &'static str = "account";
    const SIGNERS: &'static [Kind] = &[Kind::Account, Kind::Operator];

    fn read(document: &[u8], first_version: bool) -> Result<Self, ClaimsError> {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct JetStream {
            limits: JetStreamLimits,
        }
        let claims: Document<Self> = read(document)?;
        let mut account = claims.nats;
        if first_version {
            account.tags = claims.tags;
        } else if account.limits.tiered_limits.is_empty() {
            account.jetstream = read::<Document<JetStream>>(document)?.nats.limits;
        }
        Ok(account)
    }
}

impl Claims<Account> {
    /// The key, if it may sign users of the account. With `strict`, the account's own key may not.
    pub fn signing_key(&self, key: &str, strict: bool) -> Option<SigningKey> {
        self.find_key(key, strict).map(Cow::into_owned)
    }

    /// Like [`Self::signing_key`], without copying a template, which may be large.
    fn find_key(&self, key: &str, strict: bool) -> Option<Cow<'_, SigningKey>> {
        let own = !strict && key == self.subject;
        let own = own.then(|| Cow::Owned(SigningKey { key: key.to_owned(), template: None }));
        let listed = || self.body.signing_keys.iter().rfind(|known| known.key == key);
        own.or_else(|| listed().map(Cow::Borrowed))
    }

    /// Whether `token` allows `importer` this import: it is signed by this account, valid at the Unix
    /// second `now_s`, and not revoked.
    pub fn allows(
        &self,
        token: &Claims<Activation>,
        import: &Import,
        importer: &str,
        strict: bool,
        now_s: i64,
    ) -> bool {
        let mut issues = token.validate(now_s);
        check::activation(token, import, importer, &mut issues);
        let by_account = token.body.issuer_account.is_empty()
            || token.body.issuer_account == self.subject
                && self.find_key(&token.issuer, strict).is_some();
        let expired = token.expires != 0 && token.expires <= now_s;
        // The import selects the export, since a token may cover more than one.
        let revoked = self.body.exports.iter().any(|export| {
            !export.revocations.is_empty()
                && export.kind == import.kind
                && subset_match(import.remote_subject().as_bytes(), export.subject.as_bytes())
                && is_revoked(&export.revocations, &token.subject, token.issued_at)
        });
        // Validation takes `a.>` for a part of `a.*`.
        let covers =
            subset_match(import.remote_subject().as_bytes(), token.body.subject.as_bytes());
        !issues.void_now() && by_account && covers && !expired && !revoked
    }
}
