//! Loads of MQTT clients.
//!
//! ```text
//! client.rs   their packets
//! flow.rs     a publisher and its subscribers
//! idle.rs     a crowd that connects, subscribes and waits
//! ```

pub mod client;
mod flow;
mod idle;

use crate::Result;
use crate::args::Args;
use crate::jetstream::cluster::after_election;
use crate::sample::{Lane, Sample};
use crate::scenario::{self, Scenario, apart};
use crate::server::Server;
use crate::settings::Settings;
use client::Version;

#[derive(Clone, Copy)]
pub enum Load {
    Flow(flow::Plan),
    Idle(idle::Plan),
}

impl Load {
    pub fn run(
        self,
        args: &Args,
        server: &Server,
        lane: Lane,
        row: &'static str,
    ) -> Result<Sample> {
        let version = if lane == Lane::OursMqtt5 { Version::V5 } else { Version::V3 };
        // A cluster refuses clients until it has formed.
        after_election(|| version.connect(&server.far, "first", true).map(drop))?;
        match self {
            Load::Flow(plan) => flow::run(args, server, version, row, plan),
            Load::Idle(plan) => idle::run(server, version, row, plan),
        }
    }
}

/// The scenarios in the order of the table.
pub fn scenarios() -> Vec<Scenario> {
    let flow = |name, title, settings, qos, subscribers| {
        let load = Load::Flow(flow::Plan { qos, subscribers });
        apart(name, title, settings, scenario::Load::Mqtt(load))
    };
    let idle = |name, title, settings, clients, subscriptions, is_clean| {
        let load = Load::Idle(idle::Plan { clients, subscriptions, is_clean });
        apart(name, title, settings, scenario::Load::Mqtt(load))
    };
    let clean = "20,000 idle clients with a QoS 1 subscription each";
    let kept = "20,000 idle clients with a QoS 1 subscription each, in persistent sessions";
    let devices = "10,000 persistent sessions with ten QoS 1 subscriptions each";
    let fleet = "three servers, 10,000 persistent sessions with a QoS 1 subscription each";
    vec![
        flow("qos-0", "1x1 at QoS 0, 128 B", Settings::Mqtt, 0, 1),
        flow("qos-1", "1x1 at QoS 1, 128 B", Settings::Mqtt, 1, 1),
        flow("qos-2", "1x1 at QoS 2, 128 B", Settings::Mqtt, 2, 1),
        flow("fan-1000", "fan-out 1000 at QoS 0, 128 B", Settings::Mqtt, 0, 1000),
        idle("idle", clean, Settings::Mqtt, 20_000, 1, true),
        idle("idle-persistent", kept, Settings::Mqtt, 20_000, 1, false),
        idle("devices", devices, Settings::MqttDefaults, 10_000, 10, false),
        flow("three-1", "three servers, 1x1 at QoS 1, 128 B", Settings::MqttCluster, 1, 1),
        flow("three-2", "three servers, 1x1 at QoS 2, 128 B", Settings::MqttCluster, 2, 1),
        idle("three-devices", fleet, Settings::MqttCluster, 10_000, 1, false),
    ]
}
