//! What `/accountz` shows of an account's exports and imports.

use super::json::Seconds;
use crate::auth::claims::account::{self as claims, Revocations, Sharing};
use crate::base::json::is_zero;
use crate::base::sorted::{Sort as _, SortedMap};
use crate::broker::Account;
use crate::broker::account::Accounts;
use crate::broker::links::PendingResponse;
use crate::config::accounts::{Export, ExportKind, Import, ImportKind, ImportedSubjects};
use crate::config::accounts::{ServiceLatency, ServiceResponse};
use serde::{Serialize, Serializer};
use std::sync::Arc;

/// System services that every account imports: the local subject, then the prefix and suffix that
/// surround the account name in the system account's subject.
pub const SYSTEM_SERVICES: [(&str, [&str; 2]); 4] = [
    ("$SYS.REQ.ACCOUNT.PING.CONNZ", ["$SYS.REQ.ACCOUNT", "CONNZ"]),
    ("$SYS.REQ.SERVER.PING.CONNZ", ["$SYS.REQ.ACCOUNT", "CONNZ"]),
    ("$SYS.REQ.ACCOUNT.PING.STATZ", ["$SYS.REQ.ACCOUNT", "STATZ"]),
    (USER_INFO, ["$SYS.REQ.USER", "INFO"]),
];

/// The one system service import that shares the requester's identity.
const USER_INFO: &str = "$SYS.REQ.USER.INFO";

/// An export.
#[derive(Debug, Serialize)]
pub struct Exported {
    subject: String,
    r#type: &'static str,
    #[serde(skip_serializing_if = "is_zero")]
    token_req: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    response_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_latency: Option<Latency>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    approved_accounts: Vec<String>,
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    revoked_activations: SortedMap<String, Seconds>,
}

/// An import.
#[derive(Debug, Serialize)]
pub struct Imported {
    subject: String,
    account: String,
    /// Set only for service imports.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    local_subject: String,
    r#type: &'static str,
    invalid: bool,
    share: bool,
    /// Whether this is the response to a latency-tracked request.
    tracking: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    latency: Option<Latency>,
}

/// A service's latency tracking settings.
#[derive(Debug, Serialize)]
struct Latency {
    #[serde(serialize_with = "sampling")]
    sampling: i32,
    results: String,
}

/// Serializes the sampling percentage, or `headers` for header-triggered sampling (0).
fn sampling<S: Serializer>(percent: &i32, serializer: S) -> Result<S::Ok, S::Error> {
    match percent {
        0 => serializer.serialize_str("headers"),
        percent => serializer.serialize_i32(*percent),
    }
}

/// Revoked keys with their revocation times.
pub fn revoked(revocations: &Revocations) -> SortedMap<String, Seconds> {
    revocations.iter().map(|(key, unix_s)| (key.clone(), Seconds(*unix_s))).collect()
}

impl Latency {
    fn of(latency: &ServiceLatency) -> Self {
        Self { sampling: latency.sampling, results: latency.subject.clone() }
    }

    /// Like [`Latency::of`], for each of very many pending responses.
    fn shortened(latency: &ServiceLatency) -> Self {
        const RESULTS_MAX: usize = 256;
        let results = &latency.subject[..latency.subject.floor_char_boundary(RESULTS_MAX)];
        Self { sampling: latency.sampling, results: results.to_owned() }
    }

    /// The latency settings of the service export that `import` refers to.
    fn of_service(exporter: &Account, import: &Import) -> Option<Self> {
        let exports = exporter.exports();
        match &exports.covering(true, &import.subject)?.1.kind {
            ExportKind::Service { latency, .. } => latency.as_ref().map(Self::of),
            ExportKind::Stream => None,
        }
    }
}

impl Exported {
    /// The exports of an account, services first. `claimed` are those in its JWT.
    pub fn all(account: &Account, claimed: &[claims::Export]) -> Vec<Self> {
        let exports = account.exports();
        let claimed =
            claimed.iter().map(|one| ((&*one.subject, matches!(one.kind, Sharing::Service)), one));
        let claimed: SortedMap<_, _> = claimed.collect();
        let claim =
            |export: &Export| claimed.get(&(&*export.subject, export.is_service())).copied();
        let mut all: Vec<Self> = exports.iter().map(|one| Self::of(one, claim(one))).collect();
        all.order_by_key(|export| export.r#type);
        all
    }

    fn of(export: &Export, claim: Option<&claims::Export>) -> Self {
        let (r#type, response_type, latency) = match &export.kind {
            ExportKind::Stream => ("stream", "", None),
            ExportKind::Service { response, latency, .. } => {
                let response = match response {
                    ServiceResponse::Singleton => "Singleton",
                    ServiceResponse::Stream => "Streamed",
                    ServiceResponse::Chunked => "Chunked",
                };
                ("service", response, latency.as_ref())
            }
        };
        Self {
            subject: export.subject.clone(),
            r#type,
            response_type,
            service_latency: latency.map(Latency::of),
            // In operator mode, activation tokens replace the list of approved accounts.
            approved_accounts: export
                .accounts
                .clone()
                .filter(|_| claim.is_none())
                .unwrap_or_default(),
            token_req: claim.is_some_and(|claim| claim.token_req),
            revoked_activations: claim.map(|claim| revoked(&claim.revocations)).unwrap_or_default(),
        }
    }
}

impl Imported {
    /// An account's imports, streams first, plus its system service imports. Omits imports that no
    /// export allows.
    pub fn all<'a>(
        account: &Account,
        accounts: &'a Accounts,
    ) -> impl Iterator<Item = Self> + use<'a> {
        let imports = account.imports();
        let mut order: Vec<usize> = (0..imports.len()).collect();
        order.order_by_key(|at| matches!(imports[*at].kind, ImportKind::Service { .. }));
        let one = move |at: usize| {
            let import = &imports[at];
            // Imports with incompatible subjects were already rejected.
            let subjects = ImportedSubjects::new(import).ok()?;
            let (r#type, share, to) = match import.kind {
                ImportKind::Stream { .. } => ("stream", false, None),
                ImportKind::Service { share } => ("service", share, Some(subjects.here.clone())),
            };
            let exporter = accounts.get(&import.account).filter(|_| to.is_some());
            Some(Self {
                subject: subjects.there,
                account: import.account.clone(),
                to,
                local_subject: subjects.here,
                r#type,
                invalid: false,
                share,
                tracking: false,
                latency: exporter.and_then(|exporter| Latency::of_service(&exporter, import)),
            })
        };
        let system = accounts.system().filter(|system| system.name != account.name);
        let built_in = system.map(|system| {
            SYSTEM_SERVICES.map(|(here, there)| Self::of_system(account, system, here, there))
        });
        order.into_iter().filter_map(one).chain(built_in.into_iter().flatten())
    }

    /// Pending responses of the account's services, by the reply subject that the responder sees.
    pub fn responses(account: Arc<Account>) -> impl Iterator<Item = (String, Self)> {
        let one = |PendingResponse { local_subject, account, subject, latency }| Self {
            subject,
            account,
            to: Some(local_subject.clone()),
            local_subject,
            r#type: "service",
            invalid: false,
            share: false,
            tracking: latency.is_some(),
            latency: latency.as_deref().map(Latency::shortened),
        };
        account
            .pending_responses()
            .map(move |pending| (pending.local_subject.clone(), one(pending)))
    }

    /// One of [`SYSTEM_SERVICES`].
    fn of_system(account: &Account, system: &Account, here: &str, there: [&str; 2]) -> Self {
        let [begin, end] = there;
        Self {
            subject: format!("{begin}.{}.{end}", account.name),
            account: system.name.clone(),
            to: Some(here.to_owned()),
            local_subject: here.to_owned(),
            r#type: "service",
            invalid: false,
            share: here == USER_INFO,
            tracking: false,
            latency: None,
        }
    }
}
