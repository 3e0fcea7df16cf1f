//! `nats-server migration-check` lists what would differ if this server replaced a running one of
//! upstream's. It only reads: the configuration ([`settings`]) and the monitoring port ([`running`], [`clients`]).
//! A finding names what it is about. What differs for every server is in `docs/migration.md`.

mod clients;
mod running;
mod settings;

use super::health::{Question, is_port};
use super::listeners::host_port;
use crate::base::Env;
use crate::config::flags::{Command, parse_args};
use crate::config::options::Options;
use std::fmt::Write as _;
use std::path::Path;

const USAGE: &str = "\
Usage: nats-server migration-check [URL] FLAGS...

Lists what would differ if this server replaced a running one of upstream's, and what to do about it.
It changes nothing, but for a small file that it syncs in the store and removes again.
Run it for each server, in that server's folder and environment.

FLAGS are those that the server was started with, such as -c nats.conf. URL is its monitoring port, if
that is not where the flags say: 8222, 10.0.0.5:8222 or https://10.0.0.5:8222/base.

Exits with 1 if something must be done first, or if the monitoring port does not answer.
";

const PASSED: &str = "\
Nothing stops the migration. Add keys that upstream's server does not know only once it has stopped.
What differs for every server is in the manual, under \"Migrate\".
";

/// A finding names this many streams, users or clients.
const NAMES_MAX: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Weight {
    /// The server must not be replaced like this.
    Stop,
    Differs,
}

struct Finding {
    weight: Weight,
    what: String,
    advice: &'static str,
}

#[derive(Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn stop(&mut self, what: impl Into<String>, advice: &'static str) {
        self.0.push(Finding { weight: Weight::Stop, what: what.into(), advice });
    }

    fn differs(&mut self, what: impl Into<String>, advice: &'static str) {
        self.0.push(Finding { weight: Weight::Differs, what: what.into(), advice });
    }

    /// Adds one finding about all of `names`, if there are any.
    fn about(&mut self, weight: Weight, what: &str, names: &[String], advice: &'static str) {
        if names.is_empty() {
            return;
        }
        let mut what = format!("{what}: {}", names[..names.len().min(NAMES_MAX)].join(", "));
        if names.len() > NAMES_MAX {
            let _ = write!(what, ", and {} more", names.len() - NAMES_MAX);
        }
        self.0.push(Finding { weight, what, advice });
    }

    fn of(&self, weight: Weight) -> impl Iterator<Item = &Finding> {
        self.0.iter().filter(move |finding| finding.weight == weight)
    }

    fn report(&self) -> String {
        let mut text = String::new();
        for (weight, label) in [(Weight::Stop, "stop:"), (Weight::Differs, "differs:")] {
            for Finding { what, advice, .. } in self.of(weight) {
                // Clients have written some of this, and a terminal shows it.
                let what = what.trim_end().replace(|c: char| c.is_control(), " ");
                let _ = write!(text, "{label:8} {what}\n{:8} {advice}\n\n", "");
            }
        }
        text
    }
}

/// Prints the findings; `args` begin after `migration-check`. Returns the verdict.
pub(super) async fn run(env: &Env, args: &[String]) -> Result<String, String> {
    let (url, flags) = match args {
        [] => return Err(USAGE.trim_end().to_owned()),
        [help] if help == "help" => return Ok(USAGE.to_owned()),
        [file, ..] if env.fs().metadata(Path::new(file)).is_ok_and(|it| !it.is_dir) => {
            return Err(format!("name the configuration as at the start: -c {file}"));
        }
        [word, ..] if !word.starts_with('-') && !word.contains(':') && !is_port(word) => {
            return Err(format!("{word:?} is no flag, and no URL with a port\n\n{USAGE}"));
        }
        [url, flags @ ..] if !url.starts_with('-') => (Some(url.as_str()), flags),
        flags => (None, flags),
    };
    let mut findings = Findings::default();
    let options = match parse_args(env, flags) {
        Ok(Command::Run { options, warnings }) => {
            for warning in warnings {
                findings.differs(warning.to_string(), settings::ONLY_A_WARNING);
            }
            settings::examine(env, &options, &mut findings);
            Some(options)
        }
        Ok(Command::PrintHelp) => return Ok(USAGE.to_owned()),
        Ok(_) => return Err(USAGE.trim_end().to_owned()),
        Err(e) if e.stderr.contains("unrecognized command") => {
            return Err(format!("only flags may follow the first flag\n\n{USAGE}"));
        }
        Err(e) => {
            let problem = e.stderr.strip_prefix("nats-server: ").unwrap_or(&e.stderr);
            findings.stop(format!("this server would not start: {problem}"), settings::MEND_IT);
            None
        }
    };
    match monitoring_url(url, options.as_deref()) {
        Some(url) => {
            let port = Question::parse(&url)?;
            if let Err(e) = running::examine(env, &port, options.as_deref(), &mut findings).await {
                findings.stop(
                    format!("the running server was not checked: {e}"),
                    "Start it, or name its monitoring port before the flags.",
                );
            }
        }
        None if options.is_none() => {}
        None => findings.stop(
            "the running server was not checked: the flags name no monitoring port",
            "Name that port before the flags. If it has none, add http: 127.0.0.1:8222 and restart it.",
        ),
    }
    env.print(&findings.report());
    match findings.of(Weight::Stop).count() {
        0 => Ok(PASSED.to_owned()),
        _ => Err("do not replace this server while a finding says \"stop\"".to_owned()),
    }
}

/// The `given` URL. The options supply what it leaves out.
fn monitoring_url(given: Option<&str>, options: Option<&Options>) -> Option<String> {
    let Some(options) = options.filter(|_| given.is_none_or(|url| !url.contains('/'))) else {
        return given.map(str::to_owned);
    };
    let (scheme, port) = match options.https_port {
        0 => ("http", options.http_port),
        port => ("https", port),
    };
    let host = match options.http_host.as_str() {
        "" | "0.0.0.0" | "::" => "127.0.0.1",
        host => host,
    };
    let address = given.map(str::to_owned).or_else(|| (port > 0).then(|| host_port(host, port)))?;
    Some(format!("{scheme}://{address}/{}", options.http_base_path.trim_matches('/')))
}
