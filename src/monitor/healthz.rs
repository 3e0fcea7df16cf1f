//! `/healthz`: health checks of the server and JetStream.

use super::query::Query;
use super::reply::{Refusal, Reply};
use super::{Monitor, cluster_health};
use crate::base::json::is_zero;
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::{JetStream, JsAccount, errors};
use crate::store::file::layout;
use hyper::StatusCode;
use serde::Serialize;
use std::path::Path;
use std::sync::atomic::Ordering;

#[derive(Debug, Serialize)]
struct Health {
    status: &'static str,
    /// Set only for non-HTTP requests, which have no status line.
    #[serde(skip_serializing_if = "is_zero")]
    status_code: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    errors: Vec<Problem>,
}

/// An error and the asset that it affects.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Problem {
    pub r#type: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub account: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stream: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub consumer: String,
    pub error: String,
}

impl Problem {
    pub fn new(r#type: &'static str, error: String) -> Self {
        Self { r#type, error, ..Self::default() }
    }
}

/// The result of a failed check.
pub struct Finding {
    code: StatusCode,
    /// The `status` to report when details are not requested.
    status: &'static str,
    problems: Vec<Problem>,
}

impl Finding {
    /// 404: the requested account, stream or consumer does not exist.
    fn missing(problem: Problem) -> Self {
        Self { code: StatusCode::NOT_FOUND, status: UNAVAILABLE, problems: vec![problem] }
    }

    /// 503: JetStream or some of its assets are unavailable.
    pub fn unavailable(problems: Vec<Problem>) -> Self {
        Self { code: StatusCode::SERVICE_UNAVAILABLE, status: UNAVAILABLE, problems }
    }
}

const UNAVAILABLE: &str = "unavailable";

pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    monitor.count("/healthz");
    let log = &monitor.ctx.hub.log;
    if query.bool("js-enabled")? {
        log.warn(format_args!("Healthcheck: js-enabled deprecated, use js-enabled-only instead"));
    }
    let depth = Depth::of(query)?;
    let details = query.bool("details")?;
    let told = |code: StatusCode| if monitor.over_http { 0 } else { code.as_u16() };
    let Some(Finding { code, status, mut problems }) = find(monitor, query, depth) else {
        let status_code = told(StatusCode::OK);
        let health = Health { status: "ok", status_code, error: String::new(), errors: Vec::new() };
        return Ok(Reply::json_line(StatusCode::OK, &health));
    };
    let status_code = told(code);
    let health = if details {
        log.warn(format_args!("Healthcheck failed: {} errors", problems.len()));
        Health { status: "error", status_code, error: String::new(), errors: problems }
    } else {
        let error = problems.swap_remove(0).error;
        log.warn(format_args!("Healthcheck failed: {error:?}"));
        Health { status, status_code, error, errors: Vec::new() }
    };
    Ok(Reply::json_line(code, &health))
}

/// Whether this check waits for nothing. It then needs no turn, so that a liveness probe never
/// queues behind checks that a stalled disk holds up.
pub(super) fn is_quick(monitor: &Monitor, query: &Query) -> bool {
    !matches!(Depth::of(query), Ok(Depth::Meta | Depth::Streams))
        || monitor.ctx.hub.env.disk().is_stalled()
}

/// The `status` of a check of the whole server. Logs nothing.
pub(super) fn status(monitor: &Monitor, depth: Depth) -> &'static str {
    find(monitor, &Query::default(), depth).map_or("ok", |finding| finding.status)
}

/// How far a check goes.
#[derive(PartialEq)]
pub(super) enum Depth {
    /// Whether clients can connect.
    Server,
    /// Also whether JetStream is enabled.
    Enabled,
    /// Also whether the meta group is healthy.
    Meta,
    /// Also whether all streams are available.
    Streams,
}

impl Depth {
    fn of(query: &Query) -> Result<Self, Refusal> {
        let enabled_only = query.bool("js-enabled")? | query.bool("js-enabled-only")?;
        Ok(match (query.bool("js-server-only")?, enabled_only, query.bool("js-meta-only")?) {
            (true, ..) => Self::Server,
            (_, true, _) => Self::Enabled,
            (.., true) => Self::Meta,
            _ => Self::Streams,
        })
    }
}

/// Runs the checks; `None` means healthy. Validates the parameters first, so that bad ones are
/// rejected even with JetStream disabled.
fn find(monitor: &Monitor, query: &Query, depth: Depth) -> Option<Finding> {
    let missing = |name: &str, what: &str| {
        let text = format!("\"{name}\" must not be empty when checking {what} health");
        let problems = vec![Problem::new("BAD_REQUEST", text)];
        Some(Finding { code: StatusCode::BAD_REQUEST, status: "error", problems })
    };
    if query.text("account").is_empty() && !query.text("stream").is_empty() {
        return missing("account", "stream");
    }
    if query.text("stream").is_empty() && !query.text("consumer").is_empty() {
        return missing("stream", "consumer");
    }
    let settings = monitor.ctx.settings.load();
    let listens = !settings.options.dont_listen;
    if listens && !monitor.accepting.load(Ordering::Acquire) {
        let text = "failed to be ready for connections after 1ms: server".to_owned();
        let problems = vec![Problem::new("CONNECTION", text)];
        return Some(Finding {
            code: StatusCode::INTERNAL_SERVER_ERROR,
            status: "error",
            problems,
        });
    }
    if depth == Depth::Server || !settings.options.jetstream.enabled {
        return None;
    }
    let Some(jetstream) = monitor.jetstream() else {
        let problem = Problem::new("JETSTREAM", errors::NOT_ENABLED.to_string());
        return Some(Finding::unavailable(vec![problem]));
    };
    if depth == Depth::Enabled {
        return None;
    }
    if monitor.ctx.hub.env.disk().is_stalled() {
        let text = "JetStream's disk is stalled: no write has ended for two seconds".to_owned();
        return Some(Finding::unavailable(vec![Problem::new("JETSTREAM", text)]));
    }
    if let Some(error) = jetstream.context().log.failure() {
        let text = format!("JetStream cannot write its log: {error}");
        return Some(Finding::unavailable(vec![Problem::new("JETSTREAM", text)]));
    }
    let asked = Asked {
        account: query.text("account"),
        stream: query.text("stream"),
        consumer: query.text("consumer"),
    };
    match jetstream.cluster() {
        Some(cluster) => {
            cluster_health::find(monitor, &asked, &jetstream, &cluster, depth == Depth::Meta)
        }
        None => asked.find(monitor, &jetstream),
    }
}

/// The assets to check. An empty name selects all.
pub struct Asked<'a> {
    pub account: &'a str,
    pub stream: &'a str,
    pub consumer: &'a str,
}

impl Asked<'_> {
    pub fn missing_account(&self) -> Finding {
        let account = self.account.to_owned();
        let error = format!("JetStream account {account:?} not found");
        Finding::missing(Problem { account, ..Problem::new("ACCOUNT", error) })
    }

    pub fn missing_stream(&self) -> Finding {
        let Self { account, stream, .. } = self;
        let error = format!("JetStream stream {stream:?} not found on account {account:?}");
        Finding::missing(Problem {
            account: (*account).to_owned(),
            stream: (*stream).to_owned(),
            ..Problem::new("STREAM", error)
        })
    }

    pub fn missing_consumer(&self) -> Finding {
        let Self { account, stream, consumer } = self;
        let error = format!(
            "JetStream consumer {consumer:?} not found for stream {stream:?} on account {account:?}"
        );
        Finding::missing(Problem {
            account: (*account).to_owned(),
            stream: (*stream).to_owned(),
            consumer: (*consumer).to_owned(),
            ..Problem::new("CONSUMER", error)
        })
    }

    /// Compares what is on disk with what is running.
    fn find(&self, monitor: &Monitor, jetstream: &JetStream) -> Option<Finding> {
        let Self { account, stream, consumer } = self;
        let dir = &jetstream.context().dir;
        let accounts = names(monitor, dir, account);
        if !account.is_empty() && accounts.is_empty() {
            return Some(self.missing_account());
        }
        let mut problems = Vec::new();
        let mut is_stream_there = false;
        for account in accounts {
            if monitor.ctx.accounts.get(&account).is_none() {
                let error = format!("JetStream account '{account}' could not be resolved");
                problems.push(Problem { account, ..Problem::new("ACCOUNT", error) });
                continue;
            }
            let running = jetstream.account(&account);
            // The check of one running stream need not list the folders of all.
            let own_dir = running.as_ref().and_then(|it| it.stream(stream).ok()?.dir());
            let on_disk =
                match own_dir.is_some_and(|it| monitor.ctx.hub.env.fs().metadata(&it).is_ok()) {
                    true => vec![(*stream).to_owned()],
                    false => names(monitor, &dir.join(&account).join(layout::STREAMS), stream),
                };
            for name in on_disk {
                is_stream_there = true;
                if let Some(problem) = stream_problem(running.as_deref(), &name) {
                    let error = format!("JetStream stream '{account} > {name}' {problem}");
                    let (account, stream) = (account.clone(), name);
                    problems.push(Problem { account, stream, ..Problem::new("STREAM", error) });
                }
            }
        }
        if !stream.is_empty() && !is_stream_there {
            return Some(self.missing_stream());
        }
        if !problems.is_empty() {
            return Some(Finding::unavailable(problems));
        }
        let found = jetstream.account(account).and_then(|running| running.stream(stream).ok());
        if !consumer.is_empty() && found.is_none_or(|stream| stream.consumer(consumer).is_err()) {
            return Some(self.missing_consumer());
        }
        None
    }
}

/// What is wrong with a stream on disk. One that is offline because it needs a newer server is healthy.
fn stream_problem(account: Option<&JsAccount>, name: &str) -> Option<String> {
    if let Some(stream) = account.and_then(|account| account.stream(name).ok()) {
        let failed = stream.aborted_consumer.get();
        let failed = failed.map(|name| format!("consumer '{name}' has failed, see the log"));
        return stream.write_error().map(|error| format!("write error: {error}")).or(failed);
    }
    let is_offline = account.is_some_and(|account| {
        account.offline().iter().any(|stream| stream.config.name == name && !stream.is_failed)
    });
    (!is_offline).then(|| "could not be recovered".to_owned())
}

/// The entry names in `dir`, restricted to `wanted` unless that is empty.
fn names(monitor: &Monitor, dir: &Path, wanted: &str) -> Vec<String> {
    let found = monitor.ctx.hub.env.fs().read_dir(dir).unwrap_or_default();
    let names = found.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
    // A leading dot marks a stream that is being created or deleted.
    let names = names.filter(|name| !name.starts_with('.'));
    names.filter(|name| wanted.is_empty() || name == wanted).collect()
}
