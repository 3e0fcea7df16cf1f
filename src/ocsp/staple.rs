//! The OCSP response that the server shows with its own certificate (stapling), so that clients need
//! not ask its authority.

use super::{Method, ask};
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
use std::time::Duration;

/// Longest wait for a responder.
const PATIENCE: Duration = Duration::from_secs(30);
/// Time between two questions if the authority does not say when there is a new answer.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The same if there should be a new answer already.
const OVERDUE_INTERVAL: Duration = Duration::from_secs(2 * 60);
/// Shortest time between two questions.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Why a certificate cannot be stapled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StapleError {
    /// The authority's certificate is not there, but only it can judge what is said in its name.
    #[error("no issuers found")]
    Issuer,
    /// There is no usable answer.
    #[error("bad OCSP status update for certificate at '{cert}': {problem}")]
    NoAnswer {
        /// The certificate's file.
        cert: String,
        /// What is wrong.
        problem: String,
    },
    /// The authority does not stand by the certificate.
    #[error("found existing OCSP status for certificate at '{cert}': {}", status.as_str())]
    NotGood {
        /// The certificate's file.
        cert: String,
        /// What the authority says.
        status: Status,
    },
    /// The authority's certificate cannot be read.
    #[error("{0}")]
    Tls(#[from] TlsError),
}

/// A port with TLS.
#[derive(Clone, Copy, Debug)]
pub struct Listener<'a> {
    /// Who connects there, for the log: `Client`, `Router` or `Gateway`.
    pub kind: &'static str,
    /// Its `tls` block.
    pub block: &'a TlsOptions,
    /// What was loaded from the block.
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

/// The server's certificate, and whom to ask about it.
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
    /// Where the last answer is kept.
    file: Option<PathBuf>,
    /// Whether the server may only run with a good certificate.
    must_be_good: bool,
}

impl Staple {
    /// What has to be stapled with these options, if anything.
    ///
    /// # Errors
    /// If the authority's certificate cannot be found.
    pub fn wanted(
        env: &Env,
        log: &Logger,
        options: &Options,
        listener: Listener<'_>,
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
            must_be_good,
            cert: cert.clone(),
        }))
    }

    /// Shows clients the answer on disk, or else a new one.
    ///
    /// # Errors
    /// If there is none, or the certificate is not good and must be.
    pub async fn start(&self) -> Result<Answer, StapleError> {
        let kept = self.file.as_ref().and_then(|file| self.env.fs().read(file).ok());
        let kept = kept.and_then(|response| Some((self.judge(&response).ok()?, response)));
        let answer = match kept {
            Some((answer, response)) => {
                self.tls.staple(response);
                answer
            }
            None => self.renew().await.map_err(|problem| {
                let cert = self.name.clone();
                StapleError::NoAnswer { cert, problem }
            })?,
        };
        if self.must_be_good && answer.status != Status::Good {
            return Err(StapleError::NotGood { cert: self.name.clone(), status: answer.status });
        }
        self.log.info(format_args!("OCSP Stapling enabled for {} connections", self.kind));
        self.report("Found", " at", &answer);
        Ok(answer)
    }

    /// Keeps the answer new. Ends if the certificate is not good any more and must be.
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

    /// Asks for a new answer, shows it to clients and keeps it on disk.
    async fn renew(&self) -> Result<Answer, String> {
        let question = ocsp::request(&self.cert, &self.issuer).ok_or("malformed certificate")?;
        let methods = [Method::Post, Method::Get];
        let response = ask(&self.env, &self.responders, &question, &methods, PATIENCE).await?;
        let answer = self.judge(&response)?;
        if let Some(file) = &self.file {
            self.keep(file, &response)
                .map_err(|e| format!("failed to write ocsp status: {}", reason(&e)))?;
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

/// The answer in a response, which must hold now.
pub(super) fn current_answer(
    clock: &Clock,
    response: &[u8],
    cert: &[u8],
    issuer: &[u8],
) -> Result<Answer, String> {
    let answer = ocsp::read(response, cert, issuer).map_err(|e| e.to_string())?;
    let now = clock.wall_ns().div_euclid(1_000_000_000);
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

/// How long to wait before the next question: half of the time that the answer holds.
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
