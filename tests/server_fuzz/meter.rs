//! Bounds the memory and the work of each step, for all three servers together. Work is CPU time,
//! which other load on the machine hardly changes. A watchdog enforces the bounds from its own
//! thread, so it also catches a thread that never comes back.

use crate::report;
use nats_server::base::Env;
use rustix::time::{ClockId, clock_gettime};
use std::alloc::{GlobalAlloc, Layout, System};
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;

const MB: u64 = 1 << 20;
/// Memory that a step may take for a moment: several times `max_pending` and the limits of the
/// noisy accounts, plus a multiple of its input.
const PEAK: u64 = 128 * MB;
const PEAK_PER_BYTE: u64 = 64;
/// Memory that a step may leave in use; the disks are in memory, too. The multiple of the input is
/// for configurations, so floods do not get it.
const KEPT: u64 = 48 * MB;
const KEPT_PER_BYTE: u64 = 64;
/// CPU time of a step in a debug build, plus a share for each byte of the configurations of streams
/// and consumers. All other input and output gets a sixteenth of that.
const WORK: Duration = Duration::from_secs(3);
const WORK_PER_BYTE: Duration = Duration::from_micros(16);
/// Most bytes of a step that raise its bounds in full.
const COUNTED: u64 = 4 * MB;

const TICK: Duration = Duration::from_millis(2);
/// Ticks in a row in which all threads sleep, after which they count as deadlocked.
const DEADLOCK_TICKS: u32 = 15_000;

static SLACK: LazyLock<u64> = LazyLock::new(|| crate::setting("FUZZ_SLACK").unwrap_or(1));
static LIVE: AtomicU64 = AtomicU64::new(0);
static HIGHEST: AtomicU64 = AtomicU64::new(0);
/// Memory and CPU time at the start of the step, and its bytes so far.
static LIVE_BEFORE: AtomicU64 = AtomicU64::new(0);
static CPU_BEFORE: AtomicU64 = AtomicU64::new(0);
static SENT: AtomicU64 = AtomicU64::new(0);
static RECEIVED: AtomicU64 = AtomicU64::new(0);
/// Bytes of configurations in this step, and a shrinking part of those before it, since timers and
/// elections put off some of their work.
static CONFIGURED: AtomicU64 = AtomicU64::new(0);
/// Input of earlier steps that the servers have stored, and go through again in this one.
static STORED: AtomicU64 = AtomicU64::new(0);
static WATCHDOG_CPU: AtomicU64 = AtomicU64::new(0);
static ALL_ASLEEP: AtomicBool = AtomicBool::new(false);
static TICKS_UNSEEN: AtomicU64 = AtomicU64::new(0);
static TICKED: Notify = Notify::const_new();

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn grow(bytes: usize) {
    let live = LIVE.fetch_add(bytes as u64, Relaxed) + bytes as u64;
    if live > HIGHEST.load(Relaxed) {
        HIGHEST.store(live, Relaxed);
    }
}

// SAFETY: every call goes to the system's allocator unchanged.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        grow(layout.size());
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size() as u64, Relaxed);
        unsafe { System.dealloc(block, layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        LIVE.fetch_sub(layout.size() as u64, Relaxed);
        grow(size);
        unsafe { System.realloc(block, layout, size) }
    }
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// CPU time of the process without the watchdog's.
pub fn cpu() -> Duration {
    let watchdog = WATCHDOG_CPU.load(Relaxed);
    Duration::from_nanos(nanoseconds(ClockId::ProcessCPUTime).saturating_sub(watchdog))
}

/// Starts the measurements of a step.
pub fn begin() {
    renew_work();
    LIVE_BEFORE.store(LIVE.load(Relaxed), Relaxed);
    HIGHEST.store(0, Relaxed);
    SENT.store(0, Relaxed);
    RECEIVED.store(0, Relaxed);
}

/// Forgives the work so far.
pub fn renew_work() {
    CPU_BEFORE.store(cpu().as_nanos() as u64, Relaxed);
}

pub fn sent(bytes: usize) {
    SENT.fetch_add(bytes as u64, Relaxed);
}

/// Raises the bounds of this step as if it had this much input.
pub fn stored(bytes: usize) {
    STORED.store(bytes as u64, Relaxed);
}

pub fn configured(bytes: usize) {
    CONFIGURED.fetch_add(bytes as u64, Relaxed);
}

pub fn received(bytes: usize) {
    RECEIVED.fetch_add(bytes as u64, Relaxed);
}

fn work() -> Duration {
    cpu().saturating_sub(Duration::from_nanos(CPU_BEFORE.load(Relaxed)))
}

fn above_start(level: &AtomicU64) -> u64 {
    level.load(Relaxed).saturating_sub(LIVE_BEFORE.load(Relaxed))
}

fn usage() -> String {
    let (peak, kept) = (above_start(&HIGHEST) / MB, above_start(&LIVE) / MB);
    let (sent, work) = (SENT.load(Relaxed), work().as_millis());
    format!("{sent} bytes took {work} ms of CPU and {peak} MB, of which {kept} MB are in use")
}

/// The bytes that earn the large share of work. One step may delete a stream and create others.
fn configurations() -> u64 {
    CONFIGURED.load(Relaxed) + STORED.load(Relaxed)
}

fn enforce() {
    let sent = SENT.load(Relaxed);
    if above_start(&HIGHEST) > PEAK + PEAK_PER_BYTE * sent.min(COUNTED) {
        report::excess("too much memory", &usage());
    }
    let counted = configurations().min(COUNTED) + (sent + RECEIVED.load(Relaxed)) / 16;
    if work() / *SLACK as u32 > WORK + WORK_PER_BYTE * u32::try_from(counted).unwrap_or(u32::MAX) {
        report::excess("too much work", &usage());
    }
}

/// Ends the measurements of a step, once the servers are at rest.
pub fn end() {
    enforce();
    let input = Some(SENT.load(Relaxed)).filter(|sent| *sent <= COUNTED).unwrap_or(0);
    if above_start(&LIVE) > KEPT + KEPT_PER_BYTE * input.max(configurations().min(MB)) {
        report::excess("memory is kept", &usage());
    }
    CONFIGURED.store(CONFIGURED.load(Relaxed).min(COUNTED) * 3 / 4, Relaxed);
    println!("  {}", usage());
}

/// Waits for the watchdog's next tick; returns whether all other threads were asleep then.
pub async fn tick() -> bool {
    TICKED.notified().await;
    TICKS_UNSEEN.store(0, Relaxed);
    ALL_ASLEEP.swap(false, Relaxed)
}

/// How often each other thread has left its core, or `None` if one runs or waits for a core.
fn sleepers(machine: &Env) -> Option<Vec<String>> {
    let (mut switches, mut awake) = (Vec::new(), 0);
    for thread in machine.fs().read_dir(Path::new("/proc/self/task")).ok()? {
        let status = machine.fs().read_to_string(&thread.join("status")).ok()?;
        match status.contains("State:\tS") {
            true => switches.push(status[status.rfind("\nvoluntary_ctxt_switches")?..].to_owned()),
            false => awake += 1,
        }
        // One is the calling thread.
        if awake > 1 {
            return None;
        }
    }
    Some(switches)
}

/// Whether there was a moment at which all other threads slept. One look cannot tell on a busy
/// machine: meanwhile, a thread may wake one that was already looked at, and fall asleep.
fn others_sleep(machine: &Env) -> bool {
    sleepers(machine).is_some_and(|first| sleepers(machine) == Some(first))
}

#[expect(
    clippy::disallowed_methods,
    reason = "the watchdog has a real thread, outside the simulation"
)]
pub fn start_watchdog() {
    begin();
    let machine = Env::os();
    let watch = move || {
        let (mut before, mut asleep_for) = (cpu(), 0);
        loop {
            machine.pause(TICK);
            WATCHDOG_CPU.store(nanoseconds(ClockId::ThreadCPUTime), Relaxed);
            enforce();
            let used = cpu().saturating_sub(std::mem::replace(&mut before, cpu()));
            let asleep = used < TICK / 2 && others_sleep(&machine);
            let is_ignored = TICKS_UNSEEN.fetch_add(1, Relaxed) > 0;
            asleep_for = if asleep && is_ignored { asleep_for + 1 } else { 0 };
            if asleep_for > DEADLOCK_TICKS {
                report::excess("a deadlock", "the network thread sleeps");
            }
            ALL_ASLEEP.store(asleep, Relaxed);
            TICKED.notify_one();
        }
    };
    assert!(Env::os().thread("watchdog", watch));
}
