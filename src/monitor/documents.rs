//! Serves the monitoring documents to system account requests.

use super::raftz;
use super::{
    Monitor, accountz, accstatz, connz, expvar, gatewayz, healthz, ipqueuesz, jsz, leafz, query,
    reply, routez, statsz, subsz, varz,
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
            Ok(body) => Ok(Some(on_one_line(&body))),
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

/// Removes the white space between the values of a valid document.
fn on_one_line(document: &[u8]) -> Vec<u8> {
    let (mut in_string, mut escaped) = (false, false);
    let mut line = Vec::with_capacity(document.len());
    line.extend(document.iter().filter(|byte| {
        let is_text = in_string;
        match byte {
            b'"' if !escaped => in_string = !in_string,
            _ => {}
        }
        escaped = **byte == b'\\' && !escaped;
        is_text || !byte.is_ascii_whitespace()
    }));
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_white_space_between_values_goes() {
        let document = b"{\n  \"a b\": \"c \\\" d\\\\\",\n  \"e\": [\n    1\n  ]\n}";
        assert_eq!(on_one_line(document), br#"{"a b":"c \" d\\","e":[1]}"#);
    }
}
