//! How many cases run at once. Most wait for timers and elections, and some keep the cores busy, so
//! no fixed number suits a run: further cases start while the machine has time to spare.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

/// So many cases for each core always run, and at most so many.
const PER_CORE_MIN: usize = 2;
const PER_CORE_MAX: usize = 10;

/// More cases would run out of ports and of Docker's subnets.
const CASES_MAX: usize = 24;

/// How long the machine is watched before a further case starts.
const WATCH: Duration = Duration::from_millis(60);

/// Lets cases start.
pub(crate) struct Pace {
    min: usize,
    pub(crate) max: usize,
    /// Held by the case that starts next, and by one that runs alone.
    door: Mutex<()>,
    running: Mutex<usize>,
    ended: Condvar,
}

impl Pace {
    /// With `fixed`, that many cases run whatever the load.
    pub(crate) fn new(fixed: Option<usize>) -> Self {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        let [min, max] =
            [PER_CORE_MIN, PER_CORE_MAX].map(|each| fixed.unwrap_or((each * cores).min(CASES_MAX)));
        Self { min, max, door: Mutex::default(), running: Mutex::default(), ended: Condvar::new() }
    }

    /// Runs `case` when there is room for it.
    pub(crate) fn among_others<T>(&self, case: impl FnOnce() -> T) -> T {
        let _running = self.admit();
        case()
    }

    /// Runs `case` when the running ones have ended, and starts no other meanwhile.
    pub(crate) fn alone<T>(&self, case: impl FnOnce() -> T) -> T {
        let _door = self.door.lock();
        drop(self.ended.wait_while(self.running.lock().unwrap(), |running| *running > 0));
        case()
    }

    fn admit(&self) -> Running<'_> {
        let _door = self.door.lock();
        let mut running = self.running.lock().unwrap();
        while *running >= self.min {
            let before = CpuTimes::now();
            let is_full = |running: &mut usize| *running >= self.min;
            running = self.ended.wait_timeout_while(running, WATCH, is_full).unwrap().0;
            if before.zip(CpuTimes::now()).is_some_and(|(before, now)| now.was_idle_since(before)) {
                break;
            }
        }
        *running += 1;
        Running(self)
    }
}

struct Running<'a>(&'a Pace);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        *self.0.running.lock().unwrap() -= 1;
        self.0.ended.notify_all();
    }
}

/// Ticks of all cores.
#[derive(Clone, Copy)]
struct CpuTimes {
    all: u64,
    idle: u64,
}

impl CpuTimes {
    /// Only Linux tells them.
    fn now() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/stat").ok()?;
        // User, nice, system, idle, I/O wait, interrupts, soft interrupts, stolen.
        let ticks: Vec<u64> =
            text.split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
        Some(Self { all: ticks.iter().sum(), idle: *ticks.get(3)? })
    }

    /// Whether the cores were idle for more than a fifth of the time.
    fn was_idle_since(self, before: Self) -> bool {
        5 * self.idle.saturating_sub(before.idle) > self.all.saturating_sub(before.all)
    }
}

/// A case's place in the run. Cases of one file load the machine alike, so they are spread; the longer
/// one takes, the earlier it starts at the latest.
pub(crate) fn place(name: &str, seconds: u32) -> u64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    hasher.finish() / u64::from(60 + seconds)
}
