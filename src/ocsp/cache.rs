//! The cache of OCSP responses for peer certificates. The file has upstream's format: a JSON object
//! of S2-compressed responses, keyed by the SHA-256 of their certificate.

use crate::base::clock::Clock;
use crate::base::fs::reason;
use crate::base::limits::OCSP_CACHE_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{Sort as _, SortedMap};
use crate::base::{Env, json};
use crate::config::operator::OcspCacheOptions;
use crate::logging::Logger;
use crate::model::Time;
use crate::tls::ocsp::{Answer, Status};
use crate::wire::s2;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Longest response that is read from the file.
const RESPONSE_MAX: usize = 1024 * 1024;

/// The cache's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Look-ups that found a valid response.
    pub hits: u64,
    /// Look-ups that found no response, or an expired one.
    pub misses: u64,
    /// Number of cached responses.
    pub responses: u64,
    /// Cached responses with status `revoked`.
    pub revoked: u64,
    /// Cached responses with status `good`.
    pub good: u64,
    /// Cached responses with status `unknown`.
    pub unknown: u64,
}

/// A cache entry.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Kept {
    subject: String,
    cached_at: Time,
    resp_status: String,
    resp_expires: Time,
    /// The DER response. The file holds it in `resp`, as a base64 S2 stream.
    #[serde(skip)]
    response: Vec<u8>,
    resp: String,
}

impl Kept {
    /// An entry for the certificate of `subject`.
    pub fn new(subject: &str, answer: &Answer, response: Vec<u8>, clock: &Clock) -> Self {
        let time = |unix_s: i64| Time::from_unix_ns(unix_s.saturating_mul(1_000_000_000));
        Self {
            subject: subject.to_owned(),
            cached_at: time(clock.wall_ns().div_euclid(1_000_000_000)),
            resp_status: answer.status.as_str().to_owned(),
            resp_expires: answer.next_update.map_or(Time::ZERO, time),
            response,
            resp: String::new(),
        }
    }

    fn packed(&self) -> Self {
        let mut stream = Vec::new();
        s2::encode(&self.response, &mut stream);
        Self { resp: BASE64.encode(&stream), ..self.clone() }
    }

    fn unpacked(self) -> Option<Self> {
        let stream = BASE64.decode(self.resp.as_bytes()).ok()?;
        let mut response = Vec::new();
        s2::decode(&stream, RESPONSE_MAX, &mut response).ok()?;
        Some(Self { response, resp: String::new(), ..self })
    }

    fn says(&self, status: Status) -> bool {
        self.resp_status == status.as_str()
    }

    /// About the memory of the entry with its key.
    fn bytes(&self) -> usize {
        256 + self.subject.len() + self.response.len()
    }
}

/// If the answers take more than `max` bytes, drops the oldest until a quarter is free. Revocations
/// go last, since they refuse a peer while its responder is down.
fn trim(answers: &mut SortedMap<String, Kept>, max: usize) {
    let mut bytes: usize = answers.values().map(Kept::bytes).sum();
    if bytes <= max {
        return;
    }
    let rank = |kept: &Kept| (kept.says(Status::Revoked), kept.cached_at.unix_ns());
    let mut order: Vec<_> = answers.iter().map(|(key, kept)| (rank(kept), key.clone())).collect();
    order.order();
    for (_, key) in order {
        if bytes <= max - max / 4 {
            break;
        }
        bytes -= answers.remove(&key).map_or(0, |kept| kept.bytes());
    }
}

#[derive(Debug)]
pub struct Cache {
    env: Env,
    log: Logger,
    options: OcspCacheOptions,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// By the SHA-256 of the certificate, as base64.
    answers: SortedMap<String, Kept>,
    hits: u64,
    misses: u64,
    has_changed: bool,
}

impl Cache {
    /// Loads the cache from disk, or starts empty.
    pub(super) fn open(env: &Env, log: &Logger, options: OcspCacheOptions) -> Self {
        let state = Mutex::new(Rank::Leaf, State::default());
        let cache = Self { env: env.clone(), log: log.clone(), options, state };
        match cache.load() {
            Ok(answers) => cache.state.lock().answers = answers,
            Err(e) if e.kind() == ErrorKind::NotFound => {
                log.debug(format_args!("No OCSP peer cache found, starting with empty cache"));
            }
            Err(e) => log.warn(format_args!("Unable to load OCSP peer cache: {}", reason(&e))),
        }
        cache
    }

    pub(super) fn options(&self) -> &OcspCacheOptions {
        &self.options
    }

    fn folder(&self) -> &Path {
        match self.options.local_store.as_str() {
            "" => Path::new("_rc_"),
            folder => Path::new(folder),
        }
    }

    fn path(&self) -> PathBuf {
        self.folder().join("cache.json")
    }

    fn load(&self) -> io::Result<SortedMap<String, Kept>> {
        let file = self.env.fs().read(&self.path())?;
        let answers: SortedMap<String, Kept> = json::from_slice(&file).map_err(io::Error::other)?;
        let read = answers.into_iter().filter_map(|(key, kept)| Some((key, kept.unpacked()?)));
        let mut answers = read.collect();
        trim(&mut answers, OCSP_CACHE_MAX);
        Ok(answers)
    }

    /// Writes the cache to disk if it has changed.
    pub(super) fn save(&self) {
        let answers: SortedMap<String, Kept> = {
            let mut state = self.state.lock();
            if !std::mem::take(&mut state.has_changed) {
                return;
            }
            state.answers.clone()
        };
        let answers: SortedMap<_, _> =
            answers.iter().map(|(key, kept)| (key, kept.packed())).collect();
        let fs = self.env.fs();
        let saved = fs
            .create_dir_all(self.folder())
            .and_then(|()| fs.replace(&self.path(), &json::compact(&answers), 0o600));
        if let Err(e) = saved {
            self.state.lock().has_changed = true;
            self.log.error(format_args!("Unable to save OCSP peer cache: {}", reason(&e)));
        }
    }

    /// The last response about a certificate.
    pub(super) fn get(&self, cert: &[u8]) -> Option<Vec<u8>> {
        let mut state = self.state.lock();
        let found = state.answers.get(&key(cert)).map(|kept| kept.response.clone());
        match found {
            Some(_) => state.hits += 1,
            None => state.misses += 1,
        }
        found
    }

    /// The responses that revoke a certificate of `subject`.
    pub(super) fn revocations(&self, subject: &str) -> Vec<Vec<u8>> {
        let state = self.state.lock();
        let revokes = |kept: &&Kept| kept.subject == subject && kept.says(Status::Revoked);
        state.answers.values().filter(revokes).map(|kept| kept.response.clone()).collect()
    }

    pub(super) fn put(&self, cert: &[u8], kept: Kept) {
        let mut state = self.state.lock();
        state.answers.insert(key(cert), kept);
        trim(&mut state.answers, OCSP_CACHE_MAX);
        state.has_changed = true;
    }

    /// Recounts the hit of [`Cache::get`] as a miss, because the response is no longer valid.
    /// Removes the entry, unless it is a revocation and `preserve_revoked` is set.
    pub(super) fn outdated(&self, cert: &[u8]) {
        let key = key(cert);
        let mut state = self.state.lock();
        state.hits = state.hits.saturating_sub(1);
        state.misses += 1;
        let revokes = state.answers.get(&key).is_some_and(|kept| kept.says(Status::Revoked));
        if !(revokes && self.options.preserve_revoked) {
            state.answers.remove(&key);
            state.has_changed = true;
        }
    }

    pub(super) fn stats(&self) -> Stats {
        let state = self.state.lock();
        let count = |status| state.answers.values().filter(|kept| kept.says(status)).count() as u64;
        Stats {
            hits: state.hits,
            misses: state.misses,
            responses: state.answers.len() as u64,
            revoked: count(Status::Revoked),
            good: count(Status::Good),
            unknown: count(Status::Unknown),
        }
    }
}

fn key(cert: &[u8]) -> String {
    BASE64.encode(&Sha256::digest(cert))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_drops_the_oldest_and_keeps_revocations() {
        let mut answers = SortedMap::new();
        for at in 0..100_i64 {
            let status = if at == 0 { Status::Revoked } else { Status::Good };
            let kept = Kept {
                cached_at: Time::from_unix_ns(1_000_000_000 * (1 + at)),
                resp_status: status.as_str().to_owned(),
                response: vec![0; 744],
                ..Kept::default()
            };
            answers.insert(at.to_string(), kept);
            trim(&mut answers, 10_000);
            assert!(answers.len() <= 10);
        }
        assert!(["0", "98", "99"].iter().all(|key| answers.contains_key(*key)));
    }
}
