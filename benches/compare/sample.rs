//! What one run of one server yields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One of the servers that alternate within a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lane {
    Ours,
    Upstream,
    /// Upstream once more: its ratio to [`Lane::Upstream`] shows the noise.
    Control,
    /// Ours without the features that the scenario configures.
    OursPlain,
    /// Ours with clients of MQTT 5. In all other lanes they speak 3.1.1.
    OursMqtt5,
    Mosquitto,
}

/// Two lanes whose ratios are shown where both have run.
pub struct Comparison {
    pub lane: Lane,
    pub to: Lane,
    /// Of its lines in the table.
    pub label: &'static str,
    /// Of its section in the page.
    pub heading: &'static str,
}

/// All but that of ours to upstream.
pub const FURTHER: [Comparison; 4] = [
    Comparison {
        lane: Lane::Ours,
        to: Lane::OursPlain,
        label: "  to plain",
        heading: "With features configured, to ours without",
    },
    Comparison {
        lane: Lane::Ours,
        to: Lane::Mosquitto,
        label: "  to Mosquitto",
        heading: "Ratios to Mosquitto",
    },
    Comparison {
        lane: Lane::OursMqtt5,
        to: Lane::Ours,
        label: "  5 to 3.1.1",
        heading: "Ours with MQTT 5, to ours with 3.1.1",
    },
    Comparison {
        lane: Lane::Control,
        to: Lane::Upstream,
        label: "  A=A",
        heading: "Noise: upstream to itself, in the same rounds",
    },
];

impl Lane {
    pub fn name(self) -> &'static str {
        match self {
            Lane::Ours => "ours",
            Lane::Upstream => "upstream",
            Lane::Control => "control",
            Lane::OursPlain => "ours-plain",
            Lane::OursMqtt5 => "ours-mqtt5",
            Lane::Mosquitto => "mosquitto",
        }
    }
}

/// CPU time in seconds. The kernel counts `total` exactly and samples the split.
#[derive(Clone, Copy, Default, Debug, Deserialize, Serialize)]
pub struct Cpu {
    pub user: f64,
    pub system: f64,
    pub total: f64,
}

/// The result of one run. `messages` counts deliveries (or what the row says: requests,
/// connections, subscriptions).
#[derive(Clone, Debug, Default, Serialize)]
pub struct Sample {
    /// Name of the row in the table; a scenario may have several.
    pub row: &'static str,
    pub messages: f64,
    pub seconds: f64,
    pub cpu: Cpu,
    /// System calls per message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub syscalls: Option<f64>,
    /// Round trips in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_us: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<f64>,
    /// Only where the run is long enough for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p999_us: Option<f64>,
    /// Greatest resident memory of the server so far.
    pub rss_peak_bytes: u64,
    /// Resident memory that each connection or subscription added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_each: Option<f64>,
    /// Bytes that the server wrote to files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_bytes: Option<f64>,
    /// The longest round trip of a bystander, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_us: Option<f64>,
    /// CPU per operation, as a multiple of that at a tenth of the size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub growth: Option<f64>,
    /// Whether the work was given up after `seconds`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unfinished: bool,
    /// What only this row has, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub figures: BTreeMap<&'static str, f64>,
}

impl Sample {
    /// The same with one more figure.
    pub fn with(mut self, name: &'static str, value: f64) -> Sample {
        self.figures.insert(name, value);
        self
    }

    pub fn throughput(&self) -> f64 {
        self.messages / self.seconds
    }

    /// Seconds of CPU per million messages.
    pub fn per_million(&self, cpu_seconds: f64) -> f64 {
        cpu_seconds / self.messages * 1e6
    }
}
