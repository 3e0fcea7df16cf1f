//! Wall and monotonic time.

use super::sim::Process;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

/// A point of monotonic time, in nanoseconds since the clock was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mono(pub u64);

impl Mono {
    /// Time passed since `earlier`; zero if `earlier` is later.
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The last multiple of `step` up to this point.
    pub fn floor(self, step: Duration) -> Mono {
        Mono(self.0 - self.0 % Mono(0).after(step).0.max(1))
    }

    /// This point plus `d`.
    pub fn after(self, d: Duration) -> Mono {
        Mono(self.0.saturating_add(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The server's clock, real or virtual. Virtual wall time starts at a fixed date and follows the
/// runtime's paused time, so that a run depends only on its seed.
#[derive(Clone, Debug)]
pub struct Clock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    origin: tokio::time::Instant,
    /// Wall time at `origin` for a virtual clock; `None` for the machine's clock.
    virtual_wall_ns: Option<AtomicI64>,
    /// See [`OFFSET_FILE`].
    offset_file: Option<PathBuf>,
    /// The process of a simulated world whose host has the time, instead of the runtime.
    process: Option<Process>,
}

/// For fault tests, this variable names a file with seconds to add to the machine's wall clock. A
/// container has no wall clock of its own, and a static executable preloads no library that could
/// fake one. The file is read at every look at the clock.
const OFFSET_FILE: &str = "NATS_TEST_CLOCK_OFFSET_FILE";

#[cold]
fn offset_ns(file: &Path) -> i64 {
    let seconds = std::fs::read_to_string(file).ok().and_then(|text| text.trim().parse().ok());
    seconds.unwrap_or(0_i64).saturating_mul(1_000_000_000)
}

/// 2026-01-01T00:00:00Z, where virtual wall time starts.
const VIRTUAL_EPOCH_NS: i64 = 1_767_225_600_000_000_000;

impl Clock {
    /// The machine's clock.
    pub fn os() -> Self {
        Self(Arc::new(Inner {
            origin: tokio::time::Instant::now(),
            virtual_wall_ns: None,
            offset_file: std::env::var_os(OFFSET_FILE).map(PathBuf::from),
            process: None,
        }))
    }

    /// A clock that follows the paused time of the current runtime.
    pub fn simulated() -> Self {
        Self::virtual_in(None)
    }

    /// The clock of a process in a simulated world, or else of the current runtime.
    pub(super) fn virtual_in(process: Option<Process>) -> Self {
        Self(Arc::new(Inner {
            origin: tokio::time::Instant::now(),
            virtual_wall_ns: Some(AtomicI64::new(VIRTUAL_EPOCH_NS)),
            offset_file: None,
            process,
        }))
    }

    /// The current monotonic time.
    pub fn now(&self) -> Mono {
        match &self.0.process {
            None => Mono(u64::try_from(self.0.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)),
            Some(process) => process.now(),
        }
    }

    /// The current wall time, nanoseconds since the Unix epoch.
    pub fn wall_ns(&self) -> i64 {
        match &self.0.virtual_wall_ns {
            Some(base) => match &self.0.process {
                None => base.load(Ordering::Relaxed).saturating_add_unsigned(self.now().0),
                Some(process) => base.load(Ordering::Relaxed) + process.host().wall_ns(),
            },
            None => std::time::SystemTime::now()
                .duration_since(std::time::UNIX_EPOCH)
                .map_or(0, |d| i64::try_from(d.as_nanos()).unwrap_or(i64::MAX))
                .saturating_add(self.0.offset_file.as_deref().map_or(0, offset_ns)),
        }
    }

    /// Steps virtual wall time forward or back. Monotonic time and the machine's clock never
    /// change.
    pub fn step_wall(&self, by_ns: i64) {
        if let Some(base) = &self.0.virtual_wall_ns {
            base.fetch_add(by_ns, Ordering::Relaxed);
        }
    }

    /// Completes at `when`.
    pub async fn sleep_until(&self, when: Mono) {
        match &self.0.process {
            None => tokio::time::sleep_until(self.0.origin + Duration::from_nanos(when.0)).await,
            Some(process) => process.sleep_until(when).await,
        }
    }

    /// Completes after `d`.
    pub async fn sleep(&self, d: Duration) {
        match &self.0.process {
            None => tokio::time::sleep(d).await,
            Some(process) => process.sleep(d).await,
        }
    }

    /// Runs `f` for at most `d`; returns `None` if the time is over.
    pub async fn timeout<F: Future>(&self, d: Duration, f: F) -> Option<F::Output> {
        match &self.0.process {
            None => tokio::time::timeout(d, f).await.ok(),
            Some(process) => process.sleep(d).limit(Box::pin(f)).await,
        }
    }
}
