//! OCSP checks of the peer certificates of routes and gateways.
//!
//! Upstream's servers read each other's staples. rustls refuses a staple on a client certificate,
//! so this server queries the peer's OCSP responder itself.

use super::staple::{current_answer, renew_after};
use super::{Method, ask};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::{Env, Mono};
use crate::tls::ocsp::{self, Answer, Status};
use std::time::Duration;

/// Longest wait for one responder.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The cached OCSP statuses of other servers.
#[derive(Debug)]
pub struct ServerStatuses {
    env: Env,
    /// The last response for each certificate, and when to refresh it.
    known: Mutex<SortedMap<Vec<u8>, (Answer, Mono)>>,
}

impl ServerStatuses {
    pub fn new(env: &Env) -> Self {
        Self { env: env.clone(), known: Mutex::new(Rank::Leaf, SortedMap::new()) }
    }

    /// Checks the first certificate of a verified `chain`. Asks the `configured` responders before
    /// those that the certificate names.
    ///
    /// # Errors
    /// Why the certificate is not known to be good.
    pub async fn check(&self, chain: &[Vec<u8>], configured: &[String]) -> Result<(), String> {
        let [cert, issuer, ..] = chain else { return Err("no issuers found".to_owned()) };
        let clock = self.env.clock();
        let answer = match self.cached(cert) {
            Some((answer, renew)) if clock.now() < renew => answer,
            cached => match self.fetch(cert, issuer, configured).await {
                Ok(answer) => {
                    let renew = clock.now().after(renew_after(clock, &answer));
                    self.known.lock().insert(cert.clone(), (answer, renew));
                    answer
                }
                // An unexpired response bridges an outage of the responder, as a staple does.
                Err(problem) => cached.ok_or(problem)?.0,
            },
        };
        match answer.status {
            Status::Good => Ok(()),
            status => Err(status.as_str().to_owned()),
        }
    }

    /// The cached response for `cert`, after evicting all expired ones.
    fn cached(&self, cert: &[u8]) -> Option<(Answer, Mono)> {
        let (now, now_s) = (self.env.clock().now(), self.env.clock().wall_ns() / 1_000_000_000);
        let mut known = self.known.lock();
        known.retain(|_, (answer, renew)| answer.next_update.map_or(now < *renew, |s| now_s < s));
        known.get(cert).copied()
    }

    async fn fetch(
        &self,
        cert: &[u8],
        issuer: &[u8],
        configured: &[String],
    ) -> Result<Answer, String> {
        let question = ocsp::request(cert, issuer).ok_or("malformed certificate")?;
        let mut answer = Err("no available ocsp servers".to_owned());
        // Validate each response in turn, since a configured responder may serve another CA.
        for responder in [configured, &ocsp::responders(cert)].concat() {
            let methods = [Method::Post, Method::Get];
            let response = ask(&self.env, &[responder], &question, &methods, TIMEOUT).await;
            answer = response.and_then(|der| current_answer(self.env.clock(), &der, cert, issuer));
            if answer.is_ok() {
                break;
            }
        }
        answer
    }
}
