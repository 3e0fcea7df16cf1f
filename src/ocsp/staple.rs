//! OCSP stapling: fetches and refreshes the response that the server sends with its certificate.

use super::{Method, NO_RESPONDER, ask};
use crate::base::fs::reason;
use crate::base::text::go_duration;
use crate::base::{Clock, Env};
use crate::config::operator::OcspMode;
use crate::config::options::Options;
use crate::logging::Logger;
use crate::model::Time;
use crate::tls::ocsp::{self, Answer, Status};
use crate::tls::{self, ServerTls, TlsError, TlsOptions};
use crate::wire::x509::sha256_hex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a responder.
const PATIENCE: Duration = Duration::from_secs(30);
/// The refresh interval if the response has no `NextUpdate`.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The refresh interval once `NextUpdate` has passed, and the longest pause between retries.
const OVERDUE_INTERVAL: Duration = Duration::from_secs(2 * 60);
/// The shortest refresh interval.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Why a certificate cannot be stapled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StapleError {
    /// The issuer's certificate, needed to verify responses, is missing.
    #[error("no issuers found")]
    Issuer,
    /// No valid OCSP response could be obtained.
    #[error("bad OCSP status update for certificate at '{cert}': {problem}")]
    NoAnswer {
        /// The certificate's file.
        cert: String,
        problem: String,
    },
    /// The certificate's status is not `good`.
    #[error("found existing OCSP status for certificate at '{cert}': {}", status.as_str())]
    NotGood {
        /// The certificate's file.
        cert: String,
        status: Status,
    },
    /// The issuer's certificate cannot be read.
    #[error("{0}")]
    Tls(#[from] TlsError),
}

/// A TLS listener, or a remote cluster with a `tls` block of its own.
#[derive(Clone, Copy, Debug)]
pub struct Listener<'a> {
    /// The listener's kind, for the log: `Client`, `Router` or `Gateway`.
    pub kind: &'static str,
    /// Its `tls` block.
    pub block: &'a TlsOptions,
    /// The certificates loaded from the block.
    pub loaded: &'a ServerTls,
}

impl Listener<'_> {
    /// Whether its certificate is to be stapled with these options.
    pub fn staples(&self, options: &Options) -> bool {
        match options.ocsp.as_ref().map(|ocsp| ocsp.mode) {
            Some(OcspMode::Never) => false,
            Some(OcspMode::Always) => true,
            _ => self.loaded.own_chain().first().is_some_and(|cert| tls::must_be_stapled(cert)),
        }
    }
}

/// Held while a cached response is written. Listeners with the same certificate share its file, and
/// renew at the same moment.
pub type Writing = Arc<tokio::sync::Mutex<()>>;

/// Maintains the OCSP staple of one listener's certificate.
#[derive(Debug)]
pub struct Staple {
    env: Env,
    log: Logger,
    kind: &'static str,
    tls: ServerTls,
    cert: Vec<u8>,
    issuer: Vec<u8>,
    /// The certificate's file.
    name: String,
    responders: Vec<String>,
    /// The file that caches the last response.
    file: Option<PathBuf>,
    writing: Writing,
    /// Whether the server may only run with a good certificate.
    must_be_good: bool,
}

impl Staple {
    /// The listener's staple, if the options require one.
    ///
    /// # Errors
    /// If the issuer's certificate cannot be found.
    pub fn wanted(
        env: &Env,
        log: &Logger,
        options: &Options,
        listener: Listener<'_>,
        writing: &Writing,
    ) -> Result<Option<Self>, StapleError> {
        let Listener { kind, block, loaded } = listener;
        let chain = loaded.own_chain();
        let Some(cert) = chain.first() else { return Ok(None) };
        let name = match block.certs.first() {
            Some(pair) => pair.cert_file.clone(),
            None => block.cert_file.clone(),
        };
        if !listener.staples(options) {
            if tls::must_be_stapled(cert) {
                log.warn(format_args!(
                    "Certificate at '{name}' has MustStaple but OCSP is disabled"
                ));
            }
            return Ok(None);
        }
        let mode = options.ocsp.as_ref().map(|ocsp| ocsp.mode);
        let must_be_good = matches!(mode, Some(OcspMode::Always | OcspMode::Must));
        let own = || ocsp::responders(cert);
        let named = options.ocsp.as_ref().map(|ocsp| ocsp.override_urls.clone());
        let store = Some(&options.store_dir).filter(|dir| !dir.is_empty());
        Ok(Some(Self {
            env: env.clone(),
            log: log.clone(),
            kind,
            tls: loaded.clone(),
            issuer: tls::issuer(env, block, &chain)?.ok_or(StapleError::Issuer)?,
            name,
            responders: named.filter(|urls| !urls.is_empty()).unwrap_or_else(own),
            file: store.map(|dir| PathBuf::from(dir).join("ocsp").join(sha256_hex(cert))),
            writing: writing.clone(),
            must_be_good,
            cert: cert.clone(),
        }))
    }

    /// Staples the response cached on disk, or else fetches one.
    ///
    /// # Errors
    /// If no valid response is available, or the mode requires a good status and it is not.
    pub async fn start(&self) -> Result<Answer, StapleError> {
        let answer = match self.kept() {
            Some((answer, response)) => {
                self.tls.staple(response);
                answer
            }
            None => self.renew().await.or_else(|problem| self.inherited(problem))?,
        };
        if self.must_be_good && answer.status != Status::Good {
            return Err(StapleError::NotGood { cert: self.name.clone(), status: answer.status });
        }
        self.log.info(format_args!("OCSP Stapling enabled for {} connections", self.kind));
        self.report("Found", " at", &answer);
        Ok(answer)
    }

    /// The response on disk, if it is still valid.
    fn kept(&self) -> Option<(Answer, Vec<u8>)> {
        let response = self.env.fs().read(self.file.as_ref()?).ok()?;
        Some((self.judge(&response).ok()?, response))
    }

    /// Fails if [`Staple::start`] has neither a responder to ask nor a response on disk.
    pub(crate) fn check_source(&self) -> Result<(), StapleError> {
        if self.responders.is_empty() && self.kept().is_none() {
            let (cert, problem) = (self.name.clone(), NO_RESPONDER.to_owned());
            return Err(StapleError::NoAnswer { cert, problem });
        }
        Ok(())
    }

    /// Falls back on the staple from before a reload, if it is still valid. `problem` is why there
    /// is no new one.
    fn inherited(&self, problem: String) -> Result<Answer, StapleError> {
        let error = StapleError::NoAnswer { cert: self.name.clone(), problem };
        let answer = self.tls.stapled().and_then(|response| self.judge(&response).ok());
        match answer {
            Some(_) => self.log.warn(format_args!("The former OCSP staple stays: {error}")),
            None => self.tls.unstaple(),
        }
        answer.ok_or(error)
    }

    /// Asks again after [`Staple::start`] has failed, until a response has a status that the mode
    /// allows. A responder may not know a new certificate yet.
    pub async fn retry(&self) -> Answer {
        let (name, mut pause) = (&self.name, INTERVAL_MIN);
        loop {
            self.env.clock().sleep(pause).await;
            pause = OVERDUE_INTERVAL.min(2 * pause);
            let problem = match self.renew().await {
                Ok(answer) if !self.must_be_good || answer.status == Status::Good => {
                    self.report("Received", "", &answer);
                    return answer;
                }
                Ok(answer) => answer.status.as_str().to_owned(),
                Err(problem) => problem,
            };
            self.log.warn(format_args!(
                "Bad OCSP status update for certificate '{name}': {problem}, trying again in {}",
                go_duration(pause)
            ));
        }
    }

    /// Refreshes the staple periodically. Returns if the mode requires a good status and the
    /// certificate loses it.
    pub async fn keep_new(&self, mut last: Answer) {
        loop {
            self.env.clock().sleep(renew_after(self.env.clock(), &last)).await;
            match self.renew().await {
                Ok(answer) => {
                    last = answer;
                    self.report("Received", "", &answer);
                    if self.must_be_good && answer.status != Status::Good {
                        return;
                    }
                }
                Err(problem) => {
                    let (name, pause) =
                        (&self.name, go_duration(renew_after(self.env.clock(), &last)));
                    self.log.error(format_args!(
                        "Bad OCSP status update for certificate '{name}': {problem}, trying again \
                         in {pause}"
                    ));
                }
            }
        }
    }

    /// Fetches a response, saves it to disk and staples it.
    async fn renew(&self) -> Result<Answer, String> {
        let question = ocsp::request(&self.cert, &self.issuer).ok_or("malformed certificate")?;
        let methods = [Method::Post, Method::Get];
        let response = ask(&self.env, &self.responders, &question, &methods, PATIENCE).await?;
        let answer = self.judge(&response)?;
        if let Some(file) = &self.file {
            let _turn = self.writing.lock().await;
            // The file only saves a request at the next start, so the response counts without it.
            if let Err(e) = self.keep(file, &response) {
                let (name, problem) = (file.display(), reason(&e));
                self.log.warn(format_args!("Can't save the OCSP status in '{name}': {problem}"));
            }
        }
        self.tls.staple(response);
        Ok(answer)
    }

    fn keep(&self, file: &Path, response: &[u8]) -> std::io::Result<()> {
        if let Some(dir) = file.parent() {
            self.env.fs().create_dir_all(dir)?;
        }
        self.env.fs().replace(file, response, 0o600)
    }

    fn judge(&self, response: &[u8]) -> Result<Answer, String> {
        current_answer(self.env.clock(), response, &self.cert, &self.issuer)
    }

    fn report(&self, how: &str, at: &str, answer: &Answer) {
        let (kind, name, status) = (self.kind, &self.name, answer.status.as_str());
        let line = format!("{how} OCSP status for {kind} certificate{at} '{name}': {status}");
        match answer.status {
            Status::Good => {
                let next = answer.next_update.map_or_else(|| "unknown".to_owned(), time);
                let pause = go_duration(renew_after(self.env.clock(), answer));
                self.log
                    .info(format_args!("{line}, next update {next}, checking again in {pause}"));
            }
            _ => self.log.error(format_args!("{line}")),
        }
    }
}

/// Verifies a response and checks that it is within its validity period.
pub(super) fn current_answer(
    clock: &Clock,
    response: &[u8],
    cert: &[u8],
    issuer: &[u8],
) -> Result<Answer, String> {
    let now = clock.wall_ns().div_euclid(1_000_000_000);
    let answer = ocsp::read(response, cert, issuer, now).map_err(|e| e.to_string())?;
    match answer {
        Answer { next_update: Some(next), .. } if next < now => {
            Err(format!("invalid ocsp NextUpdate, is past time: {}", time(next)))
        }
        Answer { this_update, .. } if this_update > now => {
            Err(format!("invalid ocsp ThisUpdate, is future time: {}", time(this_update)))
        }
        _ => Ok(answer),
    }
}

/// The delay before the next refresh: half of the response's remaining validity.
pub(super) fn renew_after(clock: &Clock, answer: &Answer) -> Duration {
    let Some(next) = answer.next_update else { return INTERVAL };
    let left = next.saturating_mul(1_000_000_000) - clock.wall_ns();
    match u64::try_from(left / 2) {
        Ok(half) => Duration::from_nanos(half).max(INTERVAL_MIN),
        Err(_) => OVERDUE_INTERVAL,
    }
}

fn time(unix_s: i64) -> String {
    Time::from_unix_ns(unix_s.saturating_mul(1_000_000_000)).to_string()
}
