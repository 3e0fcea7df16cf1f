//! The loads on JetStream, with streams in files.

pub mod api;
pub mod cluster;
mod consumer;
mod idle;
mod messages;
pub mod requester;
mod restart;
mod stream;

use crate::Result;
use crate::args::Args;
use crate::sample::Sample;
use crate::scenario::{self, Scenario};
use crate::server::Server;
use crate::settings::Settings;

use consumer::Kind;

/// One load on a fresh server.
#[derive(Clone, Copy)]
pub enum Load {
    /// So many streams with one replica share 1,000 messages in flight.
    Spread(usize),
    /// Publishes that await their acknowledgement.
    Publish { clients: usize, in_flight: usize, size: usize },
    /// Writes keys of a bucket, one after the other.
    Put { in_flight: usize },
    /// Reads keys of a bucket, one after the other.
    Get { in_flight: usize },
    /// Reads from the first message to the last, again and again.
    History { readers: usize, kind: Kind, subjects: u64 },
    /// Publishes at full speed, or at a rate of messages a second, while consumers follow.
    Follow { followers: usize, rate: Option<u32> },
    /// A filled server is killed and started, then stopped and started.
    Restart { rows: [&'static str; 2] },
    /// Consumers with nothing to do: what they are made for, and what they cost while they wait.
    Idle { rows: [&'static str; 2] },
    /// Publishes to streams with three replicas.
    Replicated(cluster::Publishers),
    /// Reads keys of a bucket with three replicas, at its leader or at a follower.
    ReplicatedGet { in_flight: usize, is_leader: bool },
    /// Publishes with ids to a stream with three replicas, whose consumer pulls and acknowledges.
    Work(cluster::Work),
    /// Streams with three replicas and nothing to do.
    IdleGroups { rows: [&'static str; 2] },
}

impl Load {
    /// The rows it fills, if those are not its scenario's name.
    pub fn rows(&self) -> Option<[&'static str; 2]> {
        match self {
            Load::Restart { rows } | Load::Idle { rows } | Load::IdleGroups { rows } => Some(*rows),
            _ => None,
        }
    }

    /// Runs it once; `row` is the scenario's name.
    pub fn run(&self, args: &Args, server: &mut Server, row: &'static str) -> Result<Vec<Sample>> {
        let run = messages::Run { args, server, row };
        let sample = match *self {
            Load::Publish { clients, in_flight, size } => run.publish(clients, in_flight, size),
            Load::Spread(streams) => cluster::spread_alone(&run, streams),
            Load::Put { in_flight } => run.put(in_flight),
            Load::Get { in_flight } => run.get(in_flight),
            Load::History { readers, kind, subjects } => run.history(readers, kind, subjects),
            Load::Follow { followers, rate } => run.follow(followers, rate),
            Load::Restart { rows } => return restart::run(args, server, rows),
            Load::Idle { rows } => return idle::run(server, rows),
            Load::Replicated(publishers) => cluster::publish(&run, publishers),
            Load::ReplicatedGet { in_flight, is_leader } => {
                cluster::get(&run, in_flight, is_leader)
            }
            Load::Work(work) => cluster::work(&run, work),
            Load::IdleGroups { rows } => return cluster::idle(server, rows),
        };
        Ok(vec![sample?])
    }
}

/// The scenarios in the order of the table.
pub fn scenarios() -> Vec<Scenario> {
    let publish = |clients, in_flight, size| Load::Publish { clients, in_flight, size };
    let history = |readers, kind| Load::History { readers, kind, subjects: 1 };
    let keys = |kind| Load::History { readers: 1, kind, subjects: 100_000 };
    let follow = |followers, rate| Load::Follow { followers, rate };
    // (in the geometric means, name, title, load)
    let all = [
        (true, "publish-1000", "publish, 1,000 in flight, 128 B", publish(1, 1000, 128)),
        (true, "publish-1000-1k", "publish, 1,000 in flight, 1 KiB", publish(1, 1000, 1024)),
        (true, "publish-1", "publish, 1 in flight, 128 B", publish(1, 1, 128)),
        (false, "publish-100-64k", "publish, 100 in flight, 64 KiB", publish(1, 100, 64 << 10)),
        (false, "publish-64x1", "publish, 64 clients with 1 each, 128 B", publish(64, 1, 128)),
        (false, "streams-100", "100 streams with 10 in flight each, 128 B", Load::Spread(100)),
        (false, "always-1000", "sync always, 1,000 in flight, 128 B", publish(1, 1000, 128)),
        (false, "always-64x1", "sync always, 64 clients with 1 each, 128 B", publish(64, 1, 128)),
        (false, "always-1", "sync always, 1 in flight, 128 B", publish(1, 1, 128)),
        (true, "history-push", "history, push with flow control, 128 B", history(1, Kind::Push)),
        (true, "history-pull", "history, pull by 500, 128 B", history(1, Kind::Pull)),
        (
            true,
            "history-pull-ack",
            "history, pull by 500, explicit acks, 128 B",
            history(1, Kind::PullAck),
        ),
        (false, "keys", "history on 100,000 subjects, explicit acks, 128 B", keys(Kind::PullAck)),
        (false, "keys-in-order", "the same with order per key", keys(Kind::PullAckInOrder)),
        (true, "readers-10", "history, 10 readers pull by 500, 128 B", history(10, Kind::Pull)),
        (true, "follow-10", "publish, 1,000 in flight, 10 follow, 128 B", follow(10, None)),
        (true, "rate-1", "10,000 messages a second, 1 follows, 128 B", follow(1, Some(10_000))),
        (true, "rate-10", "10,000 messages a second, 10 follow, 128 B", follow(10, Some(10_000))),
        (true, "kv-put-64", "KV put, 64 in flight, 128 B", Load::Put { in_flight: 64 }),
        (true, "kv-get-64", "KV get, 64 in flight, 128 B", Load::Get { in_flight: 64 }),
        (false, "kv-get-1", "KV get, 1 in flight, 128 B", Load::Get { in_flight: 1 }),
        (
            false,
            "restart",
            "restart with stored messages, after a kill and after a stop",
            Load::Restart { rows: ["restart-kill", "restart-stop"] },
        ),
        (
            false,
            "idle-consumers",
            "10,000 idle consumers on 1,000 streams, made, then ten seconds idle",
            Load::Idle { rows: ["consumers-made", "consumers-idle"] },
        ),
    ];
    let scenario = |(core, name, title, load): (bool, &'static str, &'static str, Load)| {
        let always = name.starts_with("always-");
        let settings = if always { Settings::SyncAlways } else { Settings::JetStream };
        Scenario { name, title, core, settings, load: scenario::Load::JetStream(load) }
    };
    all.into_iter().map(scenario).collect()
}
