//! Serves the monitoring documents to system account requests.

use super::raftz;
use super::{
    Monitor, accountz, accstatz, connz, expvar, gatewayz, healthz, ipqueuesz, json, jsz, leafz,
    query, reply, routez, statsz, subsz, varz,
};
use crate::broker::Account;
pub use query::Query;
use reply::{Refusal, Reply};
use serde::Serialize;

/// A document that can be requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Document {
    Varz,
    Subsz,
    Connz,
    Routez,
    Gatewayz,
    Leafz,
    Accountz,
    Jsz,
    Healthz,
    Expvarz,
    Ipqueuesz,
    Raftz,
    /// One account in detail.
    Account,
    /// JetStream of one account.
    AccountJsz,
    /// Connections and traffic by account.
    AccountStatz,
}

impl Monitor {
    /// Returns a clone for requests that arrive over NATS rather than HTTP.
    pub fn beside_http(&self) -> Self {
        Self { over_http: false, ..self.clone() }
    }

    /// A document as its reader expects it: indented over HTTP, and on one line over NATS.
    pub(super) fn reply(&self, document: &impl Serialize) -> Result<Reply, Refusal> {
        if self.over_http {
            return Ok(Reply::json(document));
        }
        let max = self.document_max;
        json::compact_within(document, max).map(Reply::encoded_json).ok_or_else(|| {
            Refusal(format!("response exceeds {max} bytes: ask for fewer details or set a limit"))
        })
    }

    /// Renders a document as single-line JSON of at most `max` bytes; `None` if this server should
    /// not reply.
    ///
    /// # Errors
    /// If the request is refused; the text is upstream's.
    pub fn document(
        &self,
        which: Document,
        query: &Query,
        max: usize,
    ) -> Result<Option<Vec<u8>>, String> {
        let monitor = &Self { document_max: max, ..self.clone() };
        let found = match which {
            Document::Varz => varz::handle(monitor, query),
            Document::Subsz => subsz::handle(monitor, query),
            Document::Connz => connz::handle(monitor, query),
            Document::Routez => routez::handle(monitor, query),
            Document::Gatewayz => gatewayz::handle(monitor, query),
            Document::Leafz => leafz::handle(monitor, query),
            Document::Accountz => accountz::handle(monitor, query),
            Document::Jsz => jsz::handle(monitor, query),
            Document::Healthz => healthz::handle(monitor, query),
            Document::Expvarz => expvar::handle(monitor, query),
            Document::Ipqueuesz => ipqueuesz::handle(monitor, query),
            Document::Raftz => raftz::handle(monitor, query),
            Document::Account => accountz::ask(monitor, query),
            Document::AccountJsz => jsz::ask(monitor, query),
            Document::AccountStatz => match accstatz::ask(monitor, query) {
                Ok(None) => return Ok(None),
                Ok(Some(reply)) => Ok(reply),
                Err(refusal) => Err(refusal),
            },
        };
        match found.map(Reply::into_body) {
            Ok(body) => Ok(Some(body)),
            Err(Refusal(text)) if text.starts_with("filtered response") => Ok(None),
            Err(Refusal(text)) => Err(text),
        }
    }

    /// The server's statistics, which it also publishes regularly.
    pub fn statsz(&self, other_servers: usize) -> impl Serialize {
        statsz::Statsz::of(self, other_servers)
    }
}

/// The connections and the traffic of an account.
pub fn account_stat(account: &Account) -> impl Serialize {
    accstatz::Stat::of(account)
}
