//! Reads what a server costs from the kernel's books.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use crate::Result;
use crate::sample::{Cpu, Sample};

/// The CPU account of a process at one moment.
pub struct Account {
    user_ticks: u64,
    system_ticks: u64,
    scheduled: Duration,
}

impl Account {
    /// That of a process that has not begun.
    pub fn zero() -> Account {
        Account { user_ticks: 0, system_ticks: 0, scheduled: Duration::ZERO }
    }

    /// Reads the accounts of these processes, as one.
    pub fn read(pids: &[u32]) -> Result<Account> {
        let mut account = Account::zero();
        pids.iter().try_for_each(|pid| account.add(*pid))?;
        Ok(account)
    }

    fn add(&mut self, pid: u32) -> Result<()> {
        let stat = read(&format!("/proc/{pid}/stat"))?;
        // The command's name may hold spaces and parentheses; the fields count from its end.
        let fields: Vec<&str> =
            stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_ascii_whitespace().collect();
        let ticks = |at: usize| fields.get(at).and_then(|f| f.parse().ok()).unwrap_or(0);
        self.scheduled += scheduled(pid)?;
        self.user_ticks += ticks(11);
        self.system_ticks += ticks(12);
        Ok(())
    }

    /// What was spent since `earlier`: the total to the nanosecond from the scheduler, split in
    /// the proportion of the sampled user and system ticks.
    pub fn since(&self, earlier: &Account) -> Cpu {
        let user = (self.user_ticks - earlier.user_ticks) as f64;
        let system = (self.system_ticks - earlier.system_ticks) as f64;
        let total = self.scheduled.saturating_sub(earlier.scheduled).as_secs_f64();
        let share = if user + system > 0.0 { user / (user + system) } else { 0.0 };
        Cpu { user: total * share, system: total * (1.0 - share), total }
    }
}

/// The time that a process has spent on a CPU. Unlike `/proc`, its clock has that of ended threads to the
/// nanosecond.
#[allow(unsafe_code)]
fn scheduled(pid: u32) -> Result<Duration> {
    // What `clock_getcpuclockid` gives on Linux. macOS lacks that function, and this must build there.
    let clock = ((!pid << 3) | 2) as libc::clockid_t;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`.
    match unsafe { libc::clock_gettime(clock, &raw mut time) } {
        0 => Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32)),
        _ => Err(format!("the CPU clock of process {pid}: {}", std::io::Error::last_os_error())),
    }
}

/// Resident memory of a process, now and at its greatest, in bytes.
pub struct Memory {
    pub now: u64,
    pub peak: u64,
}

impl Memory {
    /// Reads the memory of these processes together.
    pub fn read(pids: &[u32]) -> Result<Memory> {
        let status: String =
            pids.iter().map(|pid| read(&format!("/proc/{pid}/status"))).collect::<Result<_>>()?;
        let kilobytes = |key: &str| -> u64 {
            let lines = status.lines().filter_map(|line| line.strip_prefix(key));
            lines.filter_map(|l| l.trim().trim_end_matches(" kB").parse::<u64>().ok()).sum()
        };
        Ok(Memory { now: kilobytes("VmRSS:") * 1024, peak: kilobytes("VmHWM:") * 1024 })
    }
}

/// The threads of a process, unless it has ended.
pub fn threads(pid: u32) -> Option<u32> {
    let status = read(&format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("Threads:"))?.trim().parse().ok()
}

/// The machine's load average over the last minute; not a number if the kernel tells none.
pub fn load_average() -> f64 {
    let text = read("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(f64::NAN)
}

/// Measures `work`, which does `count` things once.
pub fn cost<T>(
    pids: &[u32],
    row: &'static str,
    count: usize,
    work: impl FnOnce() -> Result<T>,
) -> Result<(Sample, T)> {
    let (before, account, start) = (written(pids), Account::read(pids)?, Instant::now());
    let made = work()?;
    let sample = Sample {
        row,
        messages: count as f64,
        seconds: start.elapsed().as_secs_f64(),
        cpu: Account::read(pids)?.since(&account),
        rss_peak_bytes: Memory::read(pids)?.peak,
        written_bytes: written(pids).zip(before).map(|(now, before)| now - before),
        ..Sample::default()
    };
    Ok((sample, made))
}

/// Like [`cost`], with the memory that each of the things leaves taken.
pub fn once<T>(
    pids: &[u32],
    row: &'static str,
    count: usize,
    work: impl FnOnce() -> Result<T>,
) -> Result<(Sample, T)> {
    let before = Memory::read(pids)?.now;
    let (sample, made) = cost(pids, row, count, work)?;
    std::thread::sleep(SETTLE);
    let memory = Memory::read(pids)?;
    let bytes_each = Some(memory.now.saturating_sub(before) as f64 / count as f64);
    Ok((Sample { rss_peak_bytes: memory.peak, bytes_each, ..sample }, made))
}

/// What processes have cost since their start at `begun`, in which they loaded `count` things.
pub fn start(pids: &[u32], row: &'static str, count: u64, begun: Instant) -> Result<Sample> {
    Ok(Sample {
        row,
        messages: count as f64,
        seconds: begun.elapsed().as_secs_f64(),
        cpu: Account::read(pids)?.since(&Account::zero()),
        rss_peak_bytes: Memory::read(pids)?.peak,
        ..Sample::default()
    })
}

/// The bytes that these processes have written to files, if the kernel counts them.
fn written(pids: &[u32]) -> Option<f64> {
    let of = |pid: &u32| {
        let io = read(&format!("/proc/{pid}/io")).ok()?;
        io.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse::<f64>().ok()
    };
    pids.iter().map(of).sum()
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(path).map_err(|e| format!("{path}: {e} (has the server ended?)"))
}

/// How long memory is left to settle before it is read.
pub const SETTLE: Duration = Duration::from_millis(500);
/// How long a load runs before the measured window opens.
const WARM_UP: Duration = Duration::from_millis(500);
/// How long system calls are counted, after the window has closed.
const COUNTING: &str = "0.4";

/// Measures a running load for `seconds`, its progress read from `counter` and `open` set while
/// the window is open; then, if asked, counts system calls for a moment more, apart, so that the
/// counting costs the window nothing.
pub fn window(
    pids: &[u32],
    row: &'static str,
    seconds: f64,
    syscalls: bool,
    open: &AtomicBool,
    counter: impl Fn() -> u64,
) -> Result<Sample> {
    std::thread::sleep(WARM_UP);
    let (start, account, count) = (Instant::now(), Account::read(pids)?, counter());
    open.store(true, SeqCst);
    std::thread::sleep(Duration::from_secs_f64(seconds));
    open.store(false, SeqCst);
    let messages = (counter() - count) as f64;
    let cpu = Account::read(pids)?.since(&account);
    let seconds = start.elapsed().as_secs_f64();
    if messages == 0.0 {
        return Err(format!("no message passed in {seconds:.1} s"));
    }
    let rate = if syscalls { syscalls_per_cpu_second(pids) } else { None };
    Ok(Sample {
        row,
        messages,
        seconds,
        cpu,
        syscalls: rate.map(|rate| rate * cpu.total / messages),
        rss_peak_bytes: Memory::read(pids)?.peak,
        ..Sample::default()
    })
}

/// System calls per second that the server is on a CPU, if `perf` may count them here.
fn syscalls_per_cpu_second(pids: &[u32]) -> Option<f64> {
    let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
    let output = Command::new("perf")
        .args(["stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", &pids.join(",")])
        .args(["--", "sleep", COUNTING])
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    // count,unit,event,nanoseconds the counter ran (that is: the threads ran),...
    let fields: Vec<&str> = text.lines().last()?.split(',').collect();
    let calls: f64 = fields.first()?.parse().ok()?;
    let nanoseconds: f64 = fields.get(3)?.parse().ok()?;
    (nanoseconds > 0.0).then(|| calls / nanoseconds * 1e9)
}
