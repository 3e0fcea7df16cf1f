//! CPU usage of this process.

use crate::base::{Env, Mono, host};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// CPU time sampling interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Recent CPU usage.
#[derive(Debug, Default)]
pub struct Usage {
    /// In tenths of a percent.
    cpu: AtomicU64,
}

impl Usage {
    /// Percent of one core in the last second.
    pub fn cpu_percent(&self) -> f64 {
        self.cpu.load(Ordering::Relaxed) as f64 / 10.0
    }

    /// Samples CPU usage periodically. Returns if CPU time is unavailable.
    pub async fn watch(&self, env: &Env) {
        let clock = env.clock();
        let mut last = (Mono::default(), Duration::ZERO);
        while let Some(total) = host::cpu_time(env) {
            let now = clock.now();
            let seconds = now.since(last.0).as_secs_f64();
            if seconds > 0.0 {
                let used = total.saturating_sub(last.1).as_secs_f64();
                self.cpu.store((used * 1000.0 / seconds) as u64, Ordering::Relaxed);
            }
            last = (now, total);
            clock.sleep(INTERVAL).await;
        }
    }
}

/// CPU time used by the process, if available.
pub fn cpu_seconds(env: &Env) -> Option<f64> {
    host::cpu_time(env).map(|used| used.as_millis() as f64 / 1000.0)
}
