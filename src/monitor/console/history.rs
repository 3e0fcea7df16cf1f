//! `/console/history`: the last hour of this server's totals, so that charts are filled when they
//! open.

use crate::base::host::Resources;
use crate::base::lock::{Mutex, Rank};
use crate::monitor::Monitor;
use crate::monitor::jetstream::Stats;
use crate::monitor::query::Query;
use crate::monitor::reply::{Refusal, Reply};
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);
/// An hour of intervals, with both ends.
const SAMPLES_MAX: usize = 721;

/// The totals at one time. Their names are those of `/varz` and `/jsz`.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Sample {
    /// Milliseconds since the Unix epoch.
    time: i64,
    in_msgs: u64,
    out_msgs: u64,
    in_bytes: u64,
    out_bytes: u64,
    connections: usize,
    mem: u64,
    cpu: f64,
    storage: u64,
}

/// The newest samples, oldest first.
#[derive(Debug)]
pub struct History(Mutex<VecDeque<Sample>>);

impl Default for History {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, VecDeque::new()))
    }
}

impl History {
    fn add(&self, sample: Sample) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    fn after(&self, time: i64) -> Vec<Sample> {
        self.0.lock().iter().filter(|sample| sample.time > time).copied().collect()
    }
}

impl Monitor {
    /// Samples the totals for the console's charts, until the task is aborted.
    pub async fn keep_history(self: Arc<Self>) {
        loop {
            self.history.add(self.sample());
            self.clock().sleep(INTERVAL).await;
        }
    }

    fn sample(&self) -> Sample {
        let stats = &self.ctx.hub.stats;
        Sample {
            time: self.clock().wall_ns() / 1_000_000,
            in_msgs: stats.in_msgs.load(Ordering::Relaxed),
            out_msgs: stats.out_msgs.load(Ordering::Relaxed),
            in_bytes: stats.in_bytes.load(Ordering::Relaxed),
            out_bytes: stats.out_bytes.load(Ordering::Relaxed),
            connections: self.ctx.registry.num_open(),
            mem: Resources::of(&self.ctx.hub.env).memory,
            cpu: self.usage.cpu_percent(),
            storage: self.jetstream().map_or(0, |jetstream| Stats::of(&jetstream).storage),
        }
    }
}

/// The samples that are newer than the parameter `after`.
pub fn handle(monitor: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    Ok(Reply::same_origin_json(&monitor.history.after(query.int("after")?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_hour_is_kept() {
        let history = History::default();
        (1..=1000).for_each(|n| history.add(Sample { time: n * 5000, ..Sample::default() }));
        let times = |after| history.after(after).iter().map(|s| s.time).collect::<Vec<_>>();
        assert_eq!(times(0).first(), Some(&(5_000_000 - 3_600_000)));
        assert_eq!(times(4_990_000), [4_995_000, 5_000_000]);
    }
}
