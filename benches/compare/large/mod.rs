//! Clusters with many groups or much data, in a stop, a start, a repair and an expiry.
//!
//! A step that outlasts [`BOUND`] is a result, too: its row says that it is unfinished.
//!
//! ```text
//! groups.rs   many groups: made, one server stops and returns, all are killed and start
//! census.rs   who leads those groups
//! damage.rs   a flipped bit in a large stream
//! expiry.rs   many keys that expire together
//! table.rs    the results
//! ```

mod census;
mod damage;
mod expiry;
mod groups;
pub mod table;

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::Result;
use crate::args::Args;
use crate::client::{Client, Request};
use crate::measure::{self, Account};
use crate::sample::Sample;
use crate::scenario::{self, Scenario, apart};
use crate::server::Server;
use crate::settings::Settings;
use crate::shapes::run::{Run, same};
use crate::shapes::setup::{self, Feature, Setup};

/// How long one step may take.
const BOUND: Duration = Duration::from_secs(180);
/// How long a server may take for a document about itself.
const ANSWER: Duration = Duration::from_secs(30);
/// How often threads are counted.
const COUNTING: Duration = Duration::from_millis(20);

type Work = fn(&mut Run) -> Result<Vec<Sample>>;

#[derive(Clone, Copy)]
pub struct Load {
    size: u64,
    work: Work,
}

impl Load {
    pub fn run(self, server: &mut Server, row: &'static str) -> Result<Vec<Sample>> {
        (self.work)(&mut Run::new(server, row, self.size)?)
    }
}

/// The scenarios in the order of the table.
pub fn scenarios(args: &Args) -> Vec<Scenario> {
    // (name, size, title with `#` for the size, feature, work)
    let all: [(_, u32, _, _, Work); 5] = [
        ("consumers", 10_000, "# consumers: stop, return, kill", Feature::None, groups::consumers),
        ("streams", 3000, "# streams: the same", Feature::None, groups::streams),
        ("sessions", 10_000, "# persistent MQTT sessions: the same", Feature::Mqtt, groups::mqtt),
        ("flipped-bit", 3000, "a follower's flipped bit in # MB", Feature::None, damage::run),
        ("expiry", 2_000_000, "# keys with delete markers expire", Feature::None, expiry::run),
    ];
    let scenarios = all.map(|(name, size, title, feature, work)| {
        let size = (f64::from(size) * args.scale).round() as u64;
        let settings = Settings::Shape(Setup { nodes: 3, feature, size });
        let title = title.replace('#', &size.to_string()).leak();
        apart(name, title, settings, scenario::Load::Large(Load { size, work }))
    });
    scenarios.into()
}

/// One measured step of a scenario.
struct Step {
    pids: Vec<u32>,
    account: Account,
    begun: Instant,
}

impl Step {
    /// Begins now, on these processes.
    fn begin(pids: Vec<u32>) -> Result<Step> {
        Ok(Step { account: Account::read(&pids)?, pids, begun: Instant::now() })
    }

    /// Began with the start of these processes.
    fn since_start(pids: Vec<u32>, begun: Instant) -> Step {
        Step { pids, account: Account::zero(), begun }
    }

    fn is_overdue(&self) -> bool {
        self.begun.elapsed() > BOUND
    }

    /// Repeats `check`, ever more rarely, until it passes or the step is overdue.
    fn until<T>(&self, mut check: impl FnMut() -> Result<T>) -> Option<T> {
        let begun = Instant::now();
        loop {
            match check() {
                Ok(found) => return Some(found),
                Err(why) if self.is_overdue() => {
                    eprintln!("unfinished: {why}");
                    return None;
                }
                Err(_) => sleep(Duration::from_millis(100) + begun.elapsed() / 50),
            }
        }
    }

    /// What the step has cost so far.
    fn sample(&self, row: &'static str, is_finished: bool) -> Result<Sample> {
        let sample = Sample {
            row,
            messages: 1.0,
            seconds: self.begun.elapsed().as_secs_f64(),
            cpu: Account::read(&self.pids)?.since(&self.account),
            rss_peak_bytes: measure::Memory::read(&self.pids)?.peak,
            is_unfinished: !is_finished,
            ..Sample::default()
        };
        Ok(sample.with("load average", measure::load_average()))
    }
}

/// Does `work`; also returns the most threads that one of the processes had meanwhile.
fn counting_threads<T>(pids: &[u32], work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let counter = scope.spawn(move || {
            let mut most = 0;
            loop {
                most = pids.iter().filter_map(|pid| measure::threads(*pid)).fold(most, u32::max);
                if ended.recv_timeout(COUNTING) != Err(RecvTimeoutError::Timeout) {
                    return most;
                }
            }
        });
        let made = work();
        drop(running);
        Ok((made?, counter.join().map_err(|_| "the counter of threads panicked")?.into()))
    })
}

/// A request for a document of one server, and a connection to that server, so that no route carries the answer.
fn question(
    server: &Server,
    node: usize,
    document: &str,
    mut options: serde_json::Value,
) -> Result<(Client, Request)> {
    let client = Client::connect(&setup::system(&server.targets[node]))?;
    client.set_patience(ANSWER)?;
    options["server_name"] = format!("n{node}").into();
    Ok((client, Request::new(format!("$SYS.REQ.SERVER.PING.{document}"), options.to_string())))
}

/// Fails unless the server is healthy.
fn health(server: &Server, node: usize) -> Result<()> {
    let (mut client, request) = question(server, node, "HEALTHZ", json!({}))?;
    same(format_args!("health of n{node}"), &client.ask(&request)?["data"]["status"], "ok")
}
