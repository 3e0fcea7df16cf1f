//! The scenarios, and how one of them is run against one server.

use std::sync::atomic::AtomicBool;

use crate::Result;
use crate::args::{Args, Group};
use crate::crowd;
use crate::flow::{Flow, Plan, Topics};
use crate::jetstream;
use crate::large;
use crate::measure;
use crate::mqtt;
use crate::request::{Requests, percentile};
use crate::sample::{Lane, Sample};
use crate::server::Server;
use crate::settings::Settings;
use crate::shapes;

/// One load under one configuration.
pub struct Scenario {
    pub name: &'static str,
    pub title: &'static str,
    /// Counts in the geometric means.
    pub core: bool,
    pub settings: Settings,
    pub load: Load,
}

#[derive(Clone)]
pub enum Load {
    Flow(Plan),
    /// Requests, perhaps beside a flow.
    Requests {
        in_flight: usize,
        beside: Option<Plan>,
    },
    Idle {
        connections: usize,
    },
    Subscriptions {
        rows: [&'static str; 2],
        count: usize,
    },
    JetStream(jetstream::Load),
    Mqtt(mqtt::Load),
    Shape(shapes::Shape),
    Large(large::Load),
}

impl Scenario {
    /// The servers that alternate in a round.
    pub fn lanes(&self, args: &Args) -> Vec<Lane> {
        let mut lanes = vec![Lane::Ours];
        if !args.alone && !matches!(self.settings, Settings::MqttDefaults | Settings::Grants) {
            lanes.push(Lane::Upstream);
        }
        if matches!(self.load, Load::Mqtt(_)) {
            lanes.push(Lane::OursMqtt5);
            let has_mosquitto = args.mosquitto.is_some() && self.settings.nodes() == 1;
            lanes.extend(has_mosquitto.then_some(Lane::Mosquitto));
        }
        if matches!(
            self.settings,
            Settings::Permissions
                | Settings::Mappings
                | Settings::Users
                | Settings::Imports
                | Settings::Service
                | Settings::Grants
        ) {
            lanes.push(Lane::OursPlain);
        }
        if args.control && lanes.contains(&Lane::Upstream) {
            lanes.push(Lane::Control);
        }
        lanes
    }

    /// The names of the table's rows that this scenario fills.
    pub fn rows(&self) -> Vec<&'static str> {
        match &self.load {
            Load::Subscriptions { rows, .. } => rows.to_vec(),
            Load::JetStream(load) => load.rows().map_or(vec![self.name], |rows| rows.to_vec()),
            _ => vec![self.name],
        }
    }

    /// Runs the load once, against a fresh server.
    pub fn run(&self, args: &Args, lane: Lane) -> Result<Vec<Sample>> {
        if let Load::Shape(shape) = &self.load {
            return shape.at_both_sizes(|shape| {
                self.run_on(args, lane, shape.settings(args), &Load::Shape(shape))
            });
        }
        match lane {
            Lane::OursPlain => self.run_on(args, lane, Settings::Plain, &self.load.unconfigured()),
            _ => self.run_on(args, lane, self.settings, &self.load),
        }
    }

    fn run_on(
        &self,
        args: &Args,
        lane: Lane,
        settings: Settings,
        load: &Load,
    ) -> Result<Vec<Sample>> {
        let mut server = match (lane, &args.mosquitto) {
            (Lane::Mosquitto, Some(binary)) => Server::mosquitto(binary),
            (Lane::Upstream | Lane::Control, _) => {
                Server::start(&args.upstream, &args.upstream, settings)
            }
            _ => Server::start(&args.ours, &args.upstream, settings),
        }?;
        self.drive(args, &mut server, lane, load).map_err(|why| format!("{why}\n{}", server.log()))
    }

    fn drive(
        &self,
        args: &Args,
        server: &mut Server,
        lane: Lane,
        load: &Load,
    ) -> Result<Vec<Sample>> {
        match load {
            Load::Flow(plan) => {
                let flow = Flow::start(server, plan)?;
                let sample = self.window(args, server, &AtomicBool::default(), || flow.count());
                flow.finish()?; // Its failure tells more than the window's.
                Ok(vec![sample?])
            }
            Load::Requests { in_flight, beside } => {
                let flow = beside.as_ref().map(|plan| Flow::start(server, plan));
                let flow = flow.transpose()?;
                let requests = Requests::start(server, *in_flight)?;
                let count = || flow.as_ref().map_or_else(|| requests.count(), Flow::count);
                let sample = self.window(args, server, requests.recording(), count);
                let times = requests.finish();
                flow.map_or(Ok(()), Flow::finish)?;
                let (times, mut sample) = (times?, sample?);
                sample.p50_us = percentile(&times, 0.5);
                sample.p99_us = percentile(&times, 0.99);
                Ok(vec![sample])
            }
            Load::Idle { connections } => crowd::idle(server, self.name, *connections),
            Load::Subscriptions { rows, count } => crowd::subscriptions(server, *rows, *count),
            Load::JetStream(load) => load.run(args, server, self.name),
            Load::Shape(shape) => Ok(vec![shape.run(server)?]),
            Load::Large(load) => load.run(server, self.name),
            Load::Mqtt(load) => Ok(vec![load.run(args, server, lane, self.name)?]),
        }
    }

    fn window(
        &self,
        args: &Args,
        server: &Server,
        open: &AtomicBool,
        count: impl Fn() -> u64,
    ) -> Result<Sample> {
        measure::window(&server.pids(), self.name, args.seconds, args.syscalls, open, count)
    }
}

impl Load {
    /// The same load for a server that maps nothing.
    fn unconfigured(&self) -> Load {
        let mut load = self.clone();
        if let Load::Flow(plan) = &mut load
            && matches!(plan.topics, Topics::Mapped(..))
        {
            plan.topics = one();
        }
        load
    }
}

fn flow(publishers: usize, subscribers: usize, size: usize, topics: Topics) -> Load {
    Load::Flow(Plan { publishers, subscribers, size, topics })
}

fn one() -> Topics {
    Topics::One("load.one".into())
}

fn requests(in_flight: usize) -> Load {
    Load::Requests { in_flight, beside: None }
}

/// The scenarios of the chosen group in the order of the table.
pub fn all(args: &Args) -> Vec<Scenario> {
    match args.group {
        Group::Core => core(),
        Group::JetStream => jetstream::scenarios(),
        Group::Mesh => mesh(),
        Group::Cluster => jetstream::cluster::scenarios(),
        Group::LargeCluster => large::scenarios(args),
        Group::Mqtt => mqtt::scenarios(),
        Group::Shapes => shapes::scenarios(args),
        Group::Backups => Vec::new(),
    }
}

/// A scenario that does not count in the geometric means.
pub fn apart(name: &'static str, title: &'static str, settings: Settings, load: Load) -> Scenario {
    Scenario { name, title, core: false, settings, load }
}

fn mesh() -> Vec<Scenario> {
    let fan = |subscribers| flow(1, subscribers, 128, one());
    let rows = ["route-subs-add", "route-subs-remove"];
    let subscriptions = Load::Subscriptions { rows, count: 100_000 };
    vec![
        apart("route-1x1", "1x1 across a route, 128 B", Settings::Route, fan(1)),
        apart("route-fan-10", "fan-out 10 across a route, 128 B", Settings::Route, fan(10)),
        apart("leaf-1x1", "1x1 from a leaf node to its hub, 128 B", Settings::Leaf, fan(1)),
        apart(
            "route-request-1",
            "request/reply across a route, 1 in flight, 128 B",
            Settings::Route,
            requests(1),
        ),
        apart(
            "leaf-request-1",
            "request/reply from a leaf node, 1 in flight, 128 B",
            Settings::Leaf,
            requests(1),
        ),
        apart("websocket-fan-10", "fan-out 10 over WebSocket, 128 B", Settings::Websocket, fan(10)),
        apart("route-subs", "100,000 subscriptions reach a peer", Settings::Route, subscriptions),
    ]
}

fn core() -> Vec<Scenario> {
    // (in the geometric means, name, title, load)
    let plain = [
        (false, "publish-128", "publish only, 128 B", flow(1, 0, 128, one())),
        (true, "1x1-16", "1x1, 16 B", flow(1, 1, 16, one())),
        (true, "1x1-128", "1x1, 128 B", flow(1, 1, 128, one())),
        (true, "1x1-1k", "1x1, 1 KiB", flow(1, 1, 1024, one())),
        (true, "1x1-16k", "1x1, 16 KiB", flow(1, 1, 16 * 1024, one())),
        (false, "4x4-16", "4x4, 16 B", flow(4, 4, 16, one())),
        (true, "4x4-128", "4x4, 128 B", flow(4, 4, 128, one())),
        (false, "4x4-1k", "4x4, 1 KiB", flow(4, 4, 1024, one())),
        (true, "4x4-16k", "4x4, 16 KiB", flow(4, 4, 16 * 1024, one())),
        (false, "64x16-128", "64x16, 128 B", flow(64, 16, 128, one())),
        (true, "fan-10", "fan-out 10, 128 B", flow(1, 10, 128, one())),
        (true, "fan-100", "fan-out 100, 128 B", flow(1, 100, 128, one())),
        (true, "fan-1000", "fan-out 1000, 128 B", flow(1, 1000, 128, one())),
        (false, "fan-10000", "publish to 10,000 connections, 128 B", flow(1, 10_000, 128, one())),
        (
            true,
            "fan-100-mixed",
            "fan-out 100 over 16 subjects, half by wildcard, 128 B",
            flow(1, 100, 128, Topics::Mixed),
        ),
        (true, "queue-8", "queue group of 8, 128 B", flow(1, 8, 128, Topics::Queue)),
        (true, "request-1", "request/reply, 1 in flight, 128 B", requests(1)),
        (true, "request-64", "request/reply, 64 in flight, 128 B", requests(64)),
        (
            false,
            "request-1-flood",
            "request/reply, 1 in flight, beside a 4x4 flood of 1 KiB",
            Load::Requests {
                in_flight: 1,
                beside: Some(Plan { publishers: 4, subscribers: 4, size: 1024, topics: one() }),
            },
        ),
        (
            true,
            "million",
            "1M subjects, 100k subscriptions on 10 connections, 128 B",
            flow(1, 10, 128, Topics::Million),
        ),
        (
            false,
            "subscriptions",
            "1M subscriptions on 10 connections, added and removed",
            Load::Subscriptions { rows: ["subs-add-1m", "subs-remove-1m"], count: 1_000_000 },
        ),
        (false, "connect-10k", "10,000 idle connections", Load::Idle { connections: 10_000 }),
    ];
    let mapped = Topics::Mapped("old.50".into(), "new.50".into());
    let configured = [
        ("tls-1x1-128", "1x1 over TLS, 128 B", Settings::Tls, one()),
        ("permissions", "1x1, users with permissions, 128 B", Settings::Permissions, one()),
        ("mappings", "1x1, 100 mappings, an unmapped subject, 128 B", Settings::Mappings, one()),
        ("mapped", "1x1, 100 mappings, a mapped subject, 128 B", Settings::Mappings, mapped),
        ("users-1000", "1x1, 1,000 users, 128 B", Settings::Users, one()),
        ("import-stream", "1x1 over an import, 128 B", Settings::Imports, one()),
    ];
    let plain = plain.into_iter().map(|(core, name, title, load)| Scenario {
        name,
        title,
        core,
        settings: Settings::Plain,
        load,
    });
    let configured = configured.map(|(name, title, settings, topics)| {
        apart(name, title, settings, flow(1, 1, 128, topics))
    });
    let services = [
        (
            "import-service",
            "request/reply over an import, 64 in flight, 128 B",
            Settings::Imports,
            64,
        ),
        (
            "import-request-1",
            "request/reply over an import, 1 in flight, 128 B",
            Settings::Imports,
            1,
        ),
        ("tls-request-1", "request/reply over TLS, 1 in flight, 128 B", Settings::Tls, 1),
        (
            "allowed-request-1",
            "request/reply with permissions, 1 in flight, 128 B",
            Settings::Service,
            1,
        ),
        (
            "allowed-request-64",
            "request/reply with permissions, 64 in flight, 128 B",
            Settings::Service,
            64,
        ),
        ("granted-request-1", "request/reply with grants, 1 in flight, 128 B", Settings::Grants, 1),
        (
            "granted-request-64",
            "request/reply with grants, 64 in flight, 128 B",
            Settings::Grants,
            64,
        ),
    ];
    let services = services.map(|(name, title, settings, in_flight)| {
        apart(name, title, settings, requests(in_flight))
    });
    plain.chain(configured).chain(services).collect()
}
