//! Session tickets for clients that authenticated with a certificate.
//!
//! A client that resumes a session presents no certificate, and rustls trusts the one in the
//! ticket, however old. This module reverifies that certificate on every resumption. If it is no
//! longer valid, the ticket is ignored, which forces a full handshake.

use super::verify::Trust;
use rustls::pki_types::CertificateDer;
use rustls::server::ProducesTickets;
use rustls::server::danger::ClientCertVerifier;
use rustls::time_provider::TimeProvider;
use std::sync::Arc;

/// Creates tickets that are valid only as long as the client's certificate.
#[derive(Debug)]
pub(super) struct JudgedTickets {
    pub(super) tickets: Arc<dyn ProducesTickets>,
    pub(super) certs: Arc<Trust>,
    pub(super) time: Arc<dyn TimeProvider>,
}

impl ProducesTickets for JudgedTickets {
    fn enabled(&self) -> bool {
        self.tickets.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.tickets.lifetime()
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.tickets.encrypt(session)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let session = self.tickets.decrypt(ticket)?;
        let chain = client_chain(&session)?;
        let (own, issuers) = chain.split_first()?;
        self.certs.verify_client_cert(own, issuers, self.time.current_time()?).ok()?;
        Some(session)
    }
}

/// Extracts the client's chain, leaf first, from a serialized session. Returns `None` if it has
/// none, or if the session does not have the layout of rustls 0.23:
///
/// ```text
/// 0 | 1, server name     version   cipher suite   secret      1   0 | 1, certificates   ...
///        u8 length, ...  2 bytes   2 bytes        u8 length       u24 length, each u24 length
/// ```
fn client_chain(mut session: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    let rest = &mut session;
    if take(rest, 1)? == [1] {
        sized(rest, 1)?;
    }
    take(rest, 4)?;
    sized(rest, 1)?;
    take(rest, 1)?;
    if take(rest, 1)? != [1] {
        return None;
    }
    let mut certs = sized(rest, 3)?;
    let mut chain = Vec::new();
    while !certs.is_empty() {
        chain.push(CertificateDer::from(sized(&mut certs, 3)?));
    }
    Some(chain)
}

fn take<'a>(rest: &mut &'a [u8], n: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(n)?;
    *rest = left;
    Some(taken)
}

/// Reads a field that is preceded by its length in `length_bytes` bytes.
fn sized<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = take(rest, length_bytes)?;
    take(rest, length.iter().fold(0, |n, byte| n << 8 | usize::from(*byte)))
}
