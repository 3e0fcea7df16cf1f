//! OCSP checks of peer certificates (`ocsp_peer`).
//!
//! TLS has already verified the chain. This module checks each certificate below the trust anchor
//! that names an OCSP responder.

use super::cache::{Cache, Kept, Stats};
use super::{Method, ask};
use crate::base::Env;
use crate::config::operator::OcspCacheOptions;
use crate::config::options::Options;
use crate::logging::Logger;
use crate::tls::ocsp::{self, Answer, OcspError, Status};
use crate::tls::options::OcspPeer;
use crate::wire::x509::PeerCert;
use arc_swap::ArcSwapOption;
use std::sync::Arc;
use std::time::Duration;

/// Checks the certificates of clients.
#[derive(Debug)]
pub struct Peers {
    env: Env,
    log: Logger,
    /// The response cache, if enabled.
    cache: ArcSwapOption<Cache>,
}

/// A failed OCSP check of a peer's chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The client's own certificate, DER.
    pub peer: Vec<u8>,
    /// The certificate in the chain that failed, DER.
    pub link: Vec<u8>,
    /// Why it failed.
    pub reason: String,
}

/// The result of a cache look-up.
enum Found {
    Current(Answer),
    /// No valid response is cached. The flag says that the certificate was revoked.
    Nothing(bool),
}

impl Peers {
    /// Starts without a cache; see [`Peers::configure`].
    pub fn new(env: &Env, log: &Logger) -> Self {
        Self { env: env.clone(), log: log.clone(), cache: ArcSwapOption::empty() }
    }

    /// Saves the current cache and opens the configured one, if they differ. May block on the disk.
    pub fn configure(&self, options: &Options) {
        let Options { tls, websocket, mqtt, leafnode, .. } = options;
        let blocks = [tls, &websocket.tls, &mqtt.tls, &leafnode.tls].into_iter();
        let remotes = leafnode.remotes.iter().map(|remote| &remote.tls);
        let mut blocks = blocks.chain(remotes).flatten();
        let checks = blocks.any(|tls| tls.ocsp_peer.is_some());
        let wanted = options.ocsp_cache.clone().unwrap_or_default();
        let before = self.cache.load_full();
        if checks && before.as_ref().is_some_and(|cache| *cache.options() == wanted) {
            return;
        }
        self.save();
        let wanted = Some(wanted).filter(|_| checks);
        if let Some(OcspCacheOptions { local, .. }) = &wanted {
            let kind = if *local { "local" } else { "none" };
            self.log.info(format_args!("OCSP peer cache online, type [{kind}]"));
        }
        let cache = wanted
            .filter(|wanted| wanted.local)
            .map(|wanted| Arc::new(Cache::open(&self.env, &self.log, wanted)));
        self.cache.store(cache);
    }

    /// Writes the cache to disk, if it has changed. May wait for the disk.
    pub fn save(&self) {
        if let Some(cache) = self.cache.load_full() {
            cache.save();
        }
    }

    /// How long to wait before the cache is written to disk again.
    pub fn save_interval(&self) -> Duration {
        let cache = self.cache.load();
        cache.as_ref().map_or(Duration::from_secs(1), |cache| cache.options().save_interval)
    }

    /// The cache's counters; `None` without a cache.
    pub fn stats(&self) -> Option<Stats> {
        self.cache.load().as_ref().map(|cache| cache.stats())
    }

    /// Checks a client's certificate; `chain` leads from it to a trusted one.
    ///
    /// # Errors
    /// If one of the certificates is not good.
    pub async fn check(&self, chain: &[Vec<u8>], options: &OcspPeer) -> Result<(), Invalid> {
        let links = chain.windows(2).filter_map(|pair| {
            let responders = ocsp::responders(&pair[0]);
            let web = |url: &String| url.starts_with("http://") || url.starts_with("https://");
            let responders: Vec<_> = responders.into_iter().filter(web).collect();
            (!responders.is_empty()).then_some((&pair[0], &pair[1], responders))
        });
        for (link, issuer, responders) in links {
            let name = PeerCert::parse(link).map(|cert| cert.subject).unwrap_or_default();
            match self.check_link(&name, link, issuer, &responders, options).await {
                Ok(()) => self.log.debug(format_args!("OCSP verify pass for [{name}]")),
                Err(_) if options.warn_only => self.log.warn(format_args!(
                    "OCSP verify fail for [{name}] but WarnOnly is true so allowing"
                )),
                Err(reason) => {
                    self.log.debug(format_args!("{reason}"));
                    let peer = chain.first().unwrap_or(link).clone();
                    return Err(Invalid { peer, link: link.clone(), reason });
                }
            }
        }
        Ok(())
    }

    async fn check_link(
        &self,
        name: &str,
        link: &[u8],
        issuer: &[u8],
        responders: &[String],
        options: &OcspPeer,
    ) -> Result<(), String> {
        let answer = match self.cached(link, issuer, options) {
            Found::Current(answer) => answer,
            Found::Nothing(was_revoked) => {
                let question = ocsp::request(link, issuer).unwrap_or_default();
                let methods = [Method::Get];
                let asking = ask(&self.env, responders, &question, &methods, options.ca_timeout);
                match asking.await {
                    Ok(response) => self.new_answer(name, link, issuer, &response, options)?,
                    Err(problem) => {
                        self.log.warn(format_args!(
                            "Attempt to obtain OCSP response from CA responder for [{name}] \
                             failed: {problem}"
                        ));
                        let was_revoked = was_revoked || self.has_revoked_twin(name, link, issuer);
                        return self.unreachable(name, was_revoked, options);
                    }
                }
            }
        };
        let status = answer.status.as_str();
        match answer.status {
            Status::Good => Ok(()),
            Status::Unknown if options.unknown_is_good => Ok(()),
            _ => {
                self.log
                    .warn(format_args!("OCSP verify fail for [{name}] with CA status [{status}]"));
                Err(format!("Invalid OCSP response status: {status}"))
            }
        }
    }

    /// Whether the cache has a revocation of the same serial number. The cache goes by a certificate's
    /// hash, and whoever holds an ECDSA signature can turn it into another valid one.
    fn has_revoked_twin(&self, name: &str, link: &[u8], issuer: &[u8]) -> bool {
        let Some(cache) = self.cache.load_full() else { return false };
        let concerns =
            |response: &Vec<u8>| ocsp::read(response, link, issuer, self.now_s()).is_ok();
        cache.revocations(name).iter().any(concerns)
    }

    fn unreachable(&self, name: &str, was_revoked: bool, options: &OcspPeer) -> Result<(), String> {
        let allowed = options.allow_when_ca_unreachable && !options.warn_only;
        if allowed {
            let rule = match was_revoked {
                false => "no cached revocation so allowing",
                true => "cached revocation exists so rejecting",
            };
            self.log.warn(format_args!(
                "Failed to obtain OCSP CA response for [{name}] but AllowWhenCAUnreachable set; {rule}"
            ));
        }
        match allowed && !was_revoked {
            true => Ok(()),
            false => Err("Failed OCSP response fetch".to_owned()),
        }
    }

    /// Looks up a still valid response in the cache.
    fn cached(&self, link: &[u8], issuer: &[u8], options: &OcspPeer) -> Found {
        let cache = self.cache.load_full();
        let Some(cache) = cache else { return Found::Nothing(false) };
        let Some(response) = cache.get(link) else { return Found::Nothing(false) };
        match ocsp::read(&response, link, issuer, self.now_s()) {
            Ok(answer) if self.is_current(&answer, options) => Found::Current(answer),
            Ok(answer) => {
                cache.outdated(link);
                Found::Nothing(answer.status == Status::Revoked)
            }
            Err(_) => {
                cache.outdated(link);
                Found::Nothing(false)
            }
        }
    }

    fn new_answer(
        &self,
        name: &str,
        link: &[u8],
        issuer: &[u8],
        response: &[u8],
        options: &OcspPeer,
    ) -> Result<Answer, String> {
        let answer = ocsp::read(response, link, issuer, self.now_s()).map_err(|e| match e {
            OcspError::Delegation => {
                let reason = format!("Invalid OCSP response delegation: {name}");
                self.log.warn(format_args!("{reason}"));
                reason
            }
            e => {
                self.log.error(format_args!("Could not parse OCSP CA response for [{name}]: {e}"));
                "Failed OCSP response parse".to_owned()
            }
        })?;
        if !self.is_current(&answer, options) {
            self.log
                .warn(format_args!("New OCSP CA response obtained for [{name}] but not current"));
            return Err("OCSP response not in effectivity window".to_owned());
        }
        if let Some(cache) = self.cache.load_full() {
            cache.put(link, Kept::new(name, &answer, response.to_vec(), self.env.clock()));
        }
        Ok(answer)
    }

    fn now_s(&self) -> i64 {
        self.env.clock().wall_ns().div_euclid(1_000_000_000)
    }

    fn is_current(&self, answer: &Answer, options: &OcspPeer) -> bool {
        let seconds = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        let (ttl, skew) = (seconds(options.ttl), seconds(options.allowed_clockskew));
        let now = self.now_s();
        let end = answer.next_update.unwrap_or(answer.this_update.saturating_add(ttl));
        end >= now.saturating_sub(skew) && answer.this_update <= now.saturating_add(skew)
    }
}
