//! Serves the monitoring documents to system account requests.

use super::raftz;
use super::{
    Monitor, accountz, accstatz, connz, expvar, gatewayz, healthz, ipqueuesz, jsz, leafz, query,
    reply, routez, statsz, subsz, varz,
};
use crate::broker::Account;
use hyper::StatusCode;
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
    pub(super) fn reply(&self, document: &impl Serialize) -> Reply {
        match self.over_http {
            true => Reply::json(document),
            false => Reply::json_line(StatusCode::OK, document),
        }
    }

    /// Renders a document as single-line JSON; `None` if this server should not reply.
    ///
    /// # Errors
    /// If the request is refused; the text is upstream's.
    pub fn document(&self, which: Document, query: &Query) -> Result<Option<Vec<u8>>, String> {
        let found = match which {
            Document::Varz => varz::handle(self, query),
            Document::Subsz => subsz::handle(self, query),
            Document::Connz => connz::handle(self, query),
            Document::Routez => routez::handle(self, query),
            Document::Gatewayz => gatewayz::handle(self, query),
            Document::Leafz => leafz::handle(self, query),
            Document::Accountz => accountz::handle(self, query),
            Document::Jsz => jsz::handle(self, query),
            Document::Healthz => healthz::handle(self, query),
            Document::Expvarz => expvar::handle(self, query),
            Document::Ipqueuesz => ipqueuesz::handle(self, query),
            Document::Raftz => raftz::handle(self, query),
            Document::Account => accountz::ask(self, query),
            Document::AccountJsz => jsz::ask(self, query),
            Document::AccountStatz => match accstatz::ask(self, query) {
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
