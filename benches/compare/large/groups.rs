//! Many groups are made. One server stops and returns, then all are killed and start.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::census::{self, Census};
use super::{BOUND, Step, counting_threads, health};
use crate::mqtt::client::Version;
use crate::sample::Sample;
use crate::server::Server;
use crate::shapes::read::durable;
use crate::shapes::run::{Run, connect};
use crate::{Result, crowd};

const ALL: [usize; 3] = [0, 1, 2];
/// The consumers are spread over so many streams.
const STREAMS: u64 = 10;
/// So many groups are made between two looks at the clock, and made again after an error.
const PART: u64 = 200;
/// Longer than an election timeout, so that a leader that is lost has been replaced.
const AFTERMATH: Duration = Duration::from_secs(10);
/// The longest wait for leaders to stay where they are.
const CALMING: Duration = Duration::from_secs(60);

pub fn consumers(run: &mut Run) -> Result<Vec<Sample>> {
    run.add_streams(STREAMS)?;
    let consumer = |n| durable(&format!("S{}", n % STREAMS), n, json!({}));
    measure(run, |run, part| create(run, part.map(consumer)))
}

pub fn streams(run: &mut Run) -> Result<Vec<Sample>> {
    measure(run, |run, part| create(run, part.map(|n| run.stream(&format!("S{n}"), json!({})))))
}

/// Each session has a subscription with QoS 1, and so a replicated consumer. Its client leaves.
pub fn mqtt(run: &mut Run) -> Result<Vec<Sample>> {
    let session = |run: &Run, step: &Step, n: u64| {
        // A failed attempt may leave a session, which a client that expects none would refuse.
        let mut attempts = 0..;
        let made = step.until(|| {
            let id = format!("device{n}-{}", attempts.next().unwrap_or(0));
            let mut conn = Version::V3.connect(&run.server.far, &id, false)?;
            Version::V3.subscribe(&mut conn, &[format!("home/{n}")], 1)
        });
        made.ok_or_else(|| "a session cannot be made".to_owned())
    };
    let step = Step::begin(run.server.pids())?;
    session(run, &step, run.size)?; // The first client makes the streams.
    measure(run, |run, part| {
        let one = |n| session(run, &step, part.start + n as u64);
        crowd::open((part.end - part.start) as usize, one).map(drop)
    })
}

fn create(run: &Run, requests: impl Iterator<Item = (String, Value)>) -> Result<()> {
    connect(&run.target)?.all(requests)
}

/// `make` makes the groups with these numbers. An unfinished step leaves out those that build on it.
fn measure(run: &mut Run, make: impl Fn(&Run, Range<u64>) -> Result<()>) -> Result<Vec<Sample>> {
    let (step, mut made) = (Step::begin(run.server.pids())?, 0);
    while made < run.size && !step.is_overdue() {
        let end = run.size.min(made + PART);
        made = step.until(|| make(run, made..end)).map_or(made, |()| end);
    }
    let mut samples = vec![step.sample("made", made == run.size)?.with("made", made as f64)];
    if made < run.size {
        return Ok(samples);
    }
    let server = &mut *run.server;
    let groups = calm(server)?;
    if (groups.len() as u64) < run.size {
        return Err(format!("only {} groups exist", groups.len()));
    }
    let leads = |node: &usize| groups.values().flatten().filter(|it| it.node == *node).count();
    let busiest = ALL.into_iter().max_by_key(leads).unwrap_or(0);
    let [stopped, led] = stop(server, busiest, &groups)?;
    samples.extend([stopped.with("groups that it led", leads(&busiest) as f64), led]);
    samples.push(come_back(server, busiest)?);
    samples.extend(kill(server, &groups)?);
    Ok(samples)
}

/// The census once it stays the same, since a cluster may still be balancing its leaders.
fn calm(server: &Server) -> Result<Census> {
    let (begun, mut before) = (Instant::now(), Census::new());
    loop {
        sleep(AFTERMATH / 2);
        let census = census::take(server, &ALL, "")?;
        if census == before && census.values().all(Option::is_some) || begun.elapsed() > CALMING {
            return Ok(census);
        }
        before = census;
    }
}

/// The time until the process has ended, and until the others lead all groups. The CPU is that of the others.
fn stop(server: &mut Server, node: usize, before: &Census) -> Result<[Sample; 2]> {
    let (pids, others) = (server.pids(), [(node + 1) % 3, (node + 2) % 3]);
    let step = Step::begin(others.map(|other| pids[other]).into())?;
    let ((stopped, led), threads) = counting_threads(&pids, || {
        let has_ended = server.end(&[node], Signal::TERM, BOUND)?;
        let stopped = step.sample("one stops", has_ended)?;
        Ok((stopped, census::await_leaders(server, &others, before, &step, "others lead")?))
    })?;
    sleep(AFTERMATH);
    let mut stopped = stopped.with("most threads", threads);
    // Servers that are too busy for an answer leave this figure out.
    if let Ok(after) = census::take(server, &others, "") {
        let of_others = before.iter().filter(|(_, led)| led.is_some_and(|it| it.node != node));
        let changed = of_others.filter(|(name, leader)| after.get(*name) != Some(leader));
        stopped = stopped.with("other groups that lost their leader", changed.count() as f64);
    }
    Ok([stopped, led])
}

/// The time until the server is healthy again.
fn come_back(server: &mut Server, node: usize) -> Result<Sample> {
    let begun = server.start_again(&[node])?;
    let step = Step { begun, ..Step::begin(server.pids())? };
    let (sample, threads) = counting_threads(&step.pids, || {
        step.sample("it returns", step.until(|| health(server, node)).is_some())
    })?;
    Ok(sample.with("most threads", threads))
}

/// The time from the start until all groups have leaders, and until all servers are healthy, too.
fn kill(server: &mut Server, groups: &Census) -> Result<Vec<Sample>> {
    server.end(&ALL, Signal::KILL, BOUND)?;
    let begun = server.start_again(&ALL)?;
    let step = Step::since_start(server.pids(), begun);
    let (led, threads) = counting_threads(&step.pids, || {
        census::await_leaders(server, &ALL, groups, &step, "all killed: leaders")
    })?;
    let is_healthy = ALL.iter().all(|node| step.until(|| health(server, *node)).is_some());
    Ok(vec![led.with("most threads", threads), step.sample("all killed: healthy", is_healthy)?])
}
