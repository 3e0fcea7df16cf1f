//! The loads on streams with three replicas. Clients connect to the first server.

use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::api::Api;
use super::consumer::{Kind, Readers, consumer};
use super::messages::{Run, SIZE, timed};
use super::requester::{Ask, Pace, Requests, fill};
use super::stream::{BUCKET, LOAD, Stream};
use super::{Load, idle};
use crate::Result;
use crate::measure::once;
use crate::request::percentile;
use crate::sample::Sample;
use crate::scenario::{self, Scenario, apart};
use crate::server::Server;
use crate::settings::{FIRST, Settings};

const SECOND: &str = "n1";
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

#[derive(Clone, Copy)]
pub struct Work {
    retention: &'static str,
    /// Messages in flight, and in one pull. `None` for 250, at the rate of the command line.
    batch: Option<u64>,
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
    let work = |retention, batch| Load::Work(Work { retention, batch });
    let get = |in_flight, is_leader| Load::ReplicatedGet { in_flight, is_leader };
    let idle = Load::IdleGroups { rows: ["groups-made", "groups-idle"] };
    [
        ("publish-1000", "1,000 in flight, 128 B", usual, bulk),
        ("publish-1000-1k", "1,000 in flight, 1 KiB", usual, publish(1, 1, 1000, 1024)),
        ("publish-1", "1 in flight", usual, lone),
        ("publish-64x1", "64 clients with 1 each", usual, publish(1, 64, 1, 128)),
        ("streams-10", "10 streams with 100 in flight each", usual, spread(10)),
        ("streams-100", "100 streams with 10 in flight each", usual, spread(100)),
        ("get-64", "KV get at a follower, 64 in flight", usual, get(64, false)),
        ("get-1", "KV get at a follower, 1 in flight", usual, get(1, false)),
        ("get-64-leader", "KV get at the leader, 64 in flight", usual, get(64, true)),
        ("get-1-leader", "KV get at the leader, 1 in flight", usual, get(1, true)),
        ("always-1000", "sync always, 1,000 in flight", always, bulk),
        ("always-1", "sync always, 1 in flight", always, lone),
        ("always-streams", "sync always, 100 streams", always, spread(100)),
        ("work-limits", "publish with ids, pull and ack, by 250", usual, work("limits", Some(250))),
        ("work-interest", "the same with interest retention", usual, work("interest", Some(250))),
        ("work-queue", "the same on a work queue", usual, work("workqueue", Some(250))),
        ("work-limits-1", "publish with ids, pull and ack, singly", usual, work("limits", Some(1))),
        ("work-interest-1", "the same with interest retention", usual, work("interest", Some(1))),
        ("work-queue-1", "the same on a work queue", usual, work("workqueue", Some(1))),
        (
            "work-rate",
            "work-limits at --rate, for the time to delivery",
            usual,
            work("limits", None),
        ),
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
        retry(run.server, |api| lead(api, stream, FIRST))?;
    }
    let all_current = |api: &mut Api| streams.iter().try_for_each(|s| current(api, s).map(drop));
    retry(run.server, all_current)?;
    let sample = run.requests(&mut api, &streams, (clients, in_flight), Ask::Publish(size))?;
    retry(run.server, all_current)?;
    Ok(sample)
}

/// Reads the keys of a bucket at the first server, which leads it only if it `is_leader`.
pub fn get(run: &Run, in_flight: usize, is_leader: bool) -> Result<Sample> {
    let bucket = Stream { replicas: 3, ..BUCKET };
    retry(run.server, |api| bucket.create(api))?;
    retry(run.server, |api| lead(api, &bucket, if is_leader { FIRST } else { SECOND }))?;
    fill(&run.server.target, &bucket, bucket.subjects, SIZE)?;
    retry(run.server, |api| current(api, &bucket).map(drop))?;
    run.requests(&mut Api::connect(&run.server.target)?, &[bucket], (1, in_flight), Ask::Get)
}

/// Like [`publish`], on a single server with a client for each stream.
pub fn spread_alone(run: &Run, count: usize) -> Result<Sample> {
    let streams: Vec<Stream> = (0..count).map(|n| Stream { replicas: 1, ..stream(n) }).collect();
    let mut api = Api::connect(&run.server.target)?;
    api.all(streams.iter().map(Stream::creation))?;
    run.requests(&mut api, &streams, (count, 1000 / count), Ask::Publish(128))
}

/// The row counts published messages, and its times are from publishing to delivery.
pub fn work(run: &Run, Work { retention, batch }: Work) -> Result<Sample> {
    let (stream, target) = (Stream { replicas: 3, retention, ..LOAD }, &run.server.target);
    retry(run.server, |api| stream.create(api))?;
    retry(run.server, |api| lead(api, &stream, FIRST))?;
    let size = batch.unwrap_or(250);
    let readers = Readers::start(target, 1, Kind::PullAckBy(size), None)?;
    let info = format!("CONSUMER.INFO.{}.{}", stream.name, consumer(0, 1));
    // A consumer has an info before it exists, and until then a stream with interest retention keeps nothing.
    retry(run.server, |api| match api.request(&info, &Value::Null)?["num_waiting"].as_u64() {
        Some(1..) => Ok(()),
        _ => Err("the reader does not pull yet".into()),
    })?;
    let pace = match batch {
        Some(_) => Pace::Followed { followers: readers.shared.clone(), count: 1, ahead: 8 * size },
        None => Pace::Rate(run.args.rate.into()),
    };
    let requests =
        Requests::start(target, &[stream], (1, size as usize), Ask::PublishWithId(SIZE), pace)?;
    let sample = run.window(&readers.shared, || requests.shared.arrived());
    let published = requests.finish()?.count;
    let times = readers.finish_at(published, 1)?;
    retry(run.server, |api| stream.verify(api, published))?;
    let p999_us = percentile(&times, 0.999).filter(|_| batch.is_none());
    Ok(Sample { p999_us, ..timed(sample?, &times) })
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
    Stream { name, prefix, replicas: 3, ..LOAD }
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

/// Fails unless `server` leads the stream, and asks that it does.
fn lead(api: &mut Api, stream: &Stream, server: &str) -> Result<()> {
    if current(api, stream)? == server {
        return Ok(());
    }
    let body = json!({ "placement": { "preferred": server } });
    api.request(&format!("STREAM.LEADER.STEPDOWN.{}", stream.name), &body)?;
    Err(format!("{server} does not lead"))
}

/// Like [`after_election`], with a new connection for each attempt.
fn retry(server: &Server, requests: impl Fn(&mut Api) -> Result<()>) -> Result<()> {
    after_election(|| {
        let mut api = Api::connect(&server.target)?;
        api.set_patience(Duration::from_secs(1))?;
        requests(&mut api)
    })
}

/// Repeats what a cluster refuses or leaves unanswered during an election.
pub fn after_election(attempt: impl Fn() -> Result<()>) -> Result<()> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < ELECTION => sleep(Duration::from_millis(100)),
            outcome => return outcome,
        }
    }
}
