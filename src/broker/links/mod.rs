//! Exports and imports: what accounts offer to each other.
//!
//! ```text
//! streams.rs   messages of one account that subscribers of another get
//! relay.rs     requests to services of other accounts, and their answers
//! owed.rs      the answers that a service still owes
//! latency.rs   how long services take
//! remote_latency.rs   the same where the responder is on another server
//! ```
//!
//! The configuration and the claims of accounts are checked before they come here
//! (`config::accounts`), so every import names an export that allows it.

mod latency;
mod owed;
mod relay;
pub mod remote_latency;
mod streams;

pub(super) use streams::{Exporters, Importer};

use super::account::Account;
use super::hub::Hub;
use crate::config::accounts::{Export, ExportKind, Import, ImportKind, ImportedSubjects};
use crate::config::accounts::{ServiceLatency, ServiceResponse, covering_export};
use crate::wire::transform::TransformError;
use arc_swap::{ArcSwap, ArcSwapOption};
use relay::Relay;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use streams::Importers;

/// How long a service has for its answer, unless its export says otherwise.
const RESPONSE_THRESHOLD: Duration = Duration::from_secs(120);

/// The exports and imports of an account.
#[derive(Debug, Default)]
pub struct Links {
    exports: ArcSwap<Vec<Export>>,
    /// What the account imports, for monitoring.
    imports: ArcSwap<Vec<Import>>,
    /// Accounts that import streams from this one. Most accounts have none.
    importers: ArcSwapOption<Importers>,
    /// Created with the first import of a service, or with the first request from another account.
    relay: OnceLock<Arc<Relay>>,
    remote: remote_latency::Remote,
}

/// Identifies an export of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExportId(u64);

/// What a service's export says about its answers.
#[derive(Clone, Debug)]
struct Terms {
    export: ExportId,
    response: ServiceResponse,
    threshold: Duration,
    latency: Option<Arc<ServiceLatency>>,
    /// Whether traces of requests go on behind the import.
    allow_trace: bool,
}

impl Default for Terms {
    fn default() -> Self {
        let (response, threshold) = (ServiceResponse::Singleton, RESPONSE_THRESHOLD);
        Self { export: ExportId(u64::MAX), response, threshold, latency: None, allow_trace: false }
    }
}

impl Links {
    /// The terms under which this account answers requests to `subject`, if it exports that.
    fn terms(&self, account: u32, subject: &str) -> Option<Terms> {
        let exports = self.exports.load();
        let services = exports.iter().filter(|export| export.is_service());
        let export = covering_export(services, subject)?;
        let index = exports.iter().position(|other| std::ptr::eq(other, export)).unwrap_or(0);
        match &export.kind {
            ExportKind::Service { response, threshold, latency, allow_trace } => Some(Terms {
                export: ExportId(u64::from(account) << 32 | index as u64),
                response: *response,
                threshold: if threshold.is_zero() { RESPONSE_THRESHOLD } else { *threshold },
                latency: latency.clone().map(Arc::new),
                allow_trace: *allow_trace,
            }),
            ExportKind::Stream => None,
        }
    }

    /// The accounts that import streams from this one.
    pub(super) fn importers(&self) -> Option<Arc<Importers>> {
        self.importers.load_full()
    }
}

/// An import with its exporting account.
#[derive(Debug)]
pub struct Linked<'a> {
    /// The import.
    pub import: &'a Import,
    /// The account that it names.
    pub exporter: Arc<Account>,
}

/// An answer that a service of the account still owes, for monitoring.
#[derive(Debug)]
pub struct PendingResponse {
    /// The reply subject that the service sees.
    pub local_subject: String,
    /// The account that asked.
    pub account: String,
    /// The reply subject there.
    pub subject: String,
    /// How the request is measured, if it is.
    pub latency: Option<Arc<ServiceLatency>>,
}

impl Account {
    /// Sets what other accounts may import. Set the imports of those accounts afterwards.
    pub fn set_exports(&self, exports: &[Export]) {
        self.links.exports.store(Arc::new(exports.to_vec()));
    }

    /// Replaces the account's imports.
    ///
    /// # Errors
    /// When a subject and the one that it becomes do not fit together. Nothing has changed then.
    pub fn set_imports(
        self: &Arc<Self>,
        hub: &Arc<Hub>,
        imports: &[Linked<'_>],
    ) -> Result<(), TransformError> {
        let (mut streams, mut services) = (Vec::new(), Vec::new());
        for Linked { import, exporter } in imports {
            match &import.kind {
                ImportKind::Stream { .. } => {
                    streams.push((exporter.clone(), ImportedSubjects::new(import)?));
                }
                ImportKind::Service { share } => {
                    services.push(relay::ServiceImport::new(import, *share, exporter)?);
                }
            }
        }
        let relay = match services.is_empty() {
            true => self.links.relay.get(),
            false => Some(self.relay(hub)),
        };
        streams::replace(self, streams, relay);
        if let Some(relay) = relay {
            relay.set_imports(services);
        }
        let imports = imports.iter().map(|linked| linked.import.clone()).collect();
        self.links.imports.store(Arc::new(imports));
        Ok(())
    }

    /// What other accounts may import.
    pub fn exports(&self) -> Arc<Vec<Export>> {
        self.links.exports.load_full()
    }

    /// The account's imports.
    pub fn imports(&self) -> Arc<Vec<Import>> {
        self.links.imports.load_full()
    }

    /// The answers that its services still owe to other accounts.
    pub fn pending_responses(&self) -> Vec<PendingResponse> {
        let text = |subject: &[u8]| String::from_utf8_lossy(subject).into_owned();
        let pending = |(reply, owed): (Vec<u8>, owed::Owed)| {
            Some(PendingResponse {
                local_subject: text(&reply),
                account: owed.requester.upgrade()?.name.clone(),
                subject: text(&owed.reply),
                latency: owed.measured.map(|measured| measured.latency.clone()),
            })
        };
        self.links
            .relay
            .get()
            .iter()
            .flat_map(|relay| relay.debts.all())
            .filter_map(pending)
            .collect()
    }

    /// The part of the account that talks to services of others.
    fn relay(self: &Arc<Self>, hub: &Arc<Hub>) -> &Arc<Relay> {
        self.links.relay.get_or_init(|| Relay::new(hub, self))
    }
}
