//! The loads on streams with three replicas. Clients connect to the first server.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::api::Api;
use super::messages::Run;
use super::requester::Ask;
use super::stream::Stream;
use super::{Load, idle};
use crate::Result;
use crate::measure::once;
use crate::sample::Sample;
use crate::scenario::{self, Scenario, apart};
use crate::server::Server;
use crate::settings::{FIRST, Settings};

const IDLE_GROUPS: usize = 1000;
/// How long a cluster may take to form, or a group to elect a leader.
const ELECTION: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub struct Publishers {
    streams: usize,
    clients: usize,
    /// Of each client.
    in_flight: usize,
    size: usize,
}

/// The scenarios in the order of the table.
pub fn scenarios() -> Vec<Scenario> {
    let publish = |streams, clients, in_flight, size| {
        Load::Replicated(Publishers { streams, clients, in_flight, size })
    };
    let spread = |streams| publish(streams, streams, 1000 / streams, 128);
    let (bulk, lone) = (spread(1), publish(1, 1, 1, 128));
    let mixed = |upstream| Settings::Cluster { sync_interval: "", upstream };
    let (usual, always) =
        (mixed(&[]), Settings::Cluster { sync_interval: "always", upstream: &[] });
    let idle = Load::IdleGroups { rows: ["groups-made", "groups-idle"] };
    [
        ("publish-1000", "1,000 in flight, 128 B", usual, bulk),
        ("publish-1000-1k", "1,000 in flight, 1 KiB", usual, publish(1, 1, 1000, 1024)),
        ("publish-1", "1 in flight", usual, lone),
        ("publish-64x1", "64 clients with 1 each", usual, publish(1, 64, 1, 128)),
        ("streams-10", "10 streams with 100 in flight each", usual, spread(10)),
        ("streams-100", "100 streams with 10 in flight each", usual, spread(100)),
        ("always-1000", "sync always, 1,000 in flight", always, bulk),
        ("always-1", "sync always, 1 in flight", always, lone),
        ("always-streams", "sync always, 100 streams", always, spread(100)),
        ("go-leader", "1,000 in flight, upstream's server leads", mixed(&[0]), bulk),
        ("go-followers", "1,000 in flight, upstream's servers follow", mixed(&[1, 2]), bulk),
        ("idle-groups", "1,000 streams, made, then ten seconds idle", usual, idle),
    ]
    .map(|(name, title, settings, load)| {
        apart(name, title, settings, scenario::Load::JetStream(load))
    })
    .into()
}

/// The first server leads a single stream; the leaders of several are where the cluster puts them.
pub fn publish(run: &Run, publishers: Publishers) -> Result<Sample> {
    let Publishers { streams, clients, in_flight, size } = publishers;
    let streams: Vec<Stream> = (0..streams).map(stream).collect();
    retry(run.server, |api| streams[0].create(api))?;
    let mut api = Api::connect(&run.server.target)?;
    api.all(streams[1..].iter().map(Stream::creation))?;
    if let [stream] = &streams[..] {
        retry(run.server, |api| lead(api, stream))?;
    }
    let all_current = |api: &mut Api| streams.iter().try_for_each(|s| current(api, s).map(drop));
    retry(run.server, all_current)?;
    let sample = run.requests(&mut api, &streams, (clients, in_flight), Ask::Publish(size))?;
    retry(run.server, all_current)?;
    Ok(sample)
}

/// The first row is about making the streams, the second about the time after.
pub fn idle(server: &Server, rows: [&'static str; 2]) -> Result<Vec<Sample>> {
    retry(server, |api| stream(0).create(api))?;
    let mut api = Api::connect(&server.target)?;
    api.set_patience(ELECTION)?;
    let streams = (1..=IDLE_GROUPS).map(|number| stream(number).creation());
    let (made, ()) = once(&server.pids(), rows[0], IDLE_GROUPS, || api.all(streams))?;
    Ok(vec![made, idle::rest(server, rows[1])?])
}

fn stream(number: usize) -> Stream {
    let (name, prefix) = (format!("S{number}").leak(), format!("s{number}.").leak());
    Stream { name, prefix, subjects: 1, replicas: 3 }
}

/// Fails unless both followers have all that the leader has; the leader's name.
fn current(api: &mut Api, stream: &Stream) -> Result<Value> {
    let mut info = api.request(&format!("STREAM.INFO.{}", stream.name), &Value::Null)?;
    let followers = info["cluster"]["replicas"].as_array().into_iter().flatten();
    match followers.filter(|peer| peer["current"] == true && peer["lag"].is_null()).count() {
        2 => Ok(info["cluster"]["leader"].take()),
        _ => Err(format!("replicas lag: {}", info["cluster"])),
    }
}

/// Fails unless the first server leads the stream, and asks that it does.
fn lead(api: &mut Api, stream: &Stream) -> Result<()> {
    if current(api, stream)? == FIRST {
        return Ok(());
    }
    let body = json!({ "placement": { "preferred": FIRST } });
    api.request(&format!("STREAM.LEADER.STEPDOWN.{}", stream.name), &body)?;
    Err("the first server does not lead".into())
}

/// Repeats requests that a cluster refuses or leaves unanswered during an election.
fn retry(server: &Server, requests: impl Fn(&mut Api) -> Result<()>) -> Result<()> {
    let begun = Instant::now();
    loop {
        let mut api = Api::connect(&server.target)?;
        api.set_patience(Duration::from_secs(1))?;
        match requests(&mut api) {
            Err(_) if begun.elapsed() < ELECTION => sleep(Duration::from_millis(100)),
            outcome => return outcome,
        }
    }
}
