//! What Linux writes in `/proc`.

use super::{Resources, Thread, uuid};
use crate::base::Env;
use std::path::Path;
use std::time::Duration;

/// The file with the boot id.
pub const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The unit of CPU times, in milliseconds.
const TICK: u64 = 10;

fn read(env: &Env, path: impl AsRef<Path>) -> Option<String> {
    env.fs().read_to_string(path.as_ref()).ok()
}

pub fn boot_id(env: &Env) -> Option<[u8; 16]> {
    uuid(&read(env, BOOT_ID)?)
}

pub fn cpu_time(env: &Env) -> Option<Duration> {
    cpu_time_in(&read(env, "/proc/self/stat")?)
}

/// The CPU time in the `stat` file of a process or thread.
fn cpu_time_in(stat: &str) -> Option<Duration> {
    // The second field, the command name, may contain spaces and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(Duration::from_millis((user + system) * TICK))
}

pub fn data_bytes(env: &Env) -> Option<u64> {
    bytes_in(&read(env, "/proc/self/status")?, "VmData:")
}

pub fn resources(env: &Env) -> Resources {
    read(env, "/proc/self/status").map(|status| resources_in(&status)).unwrap_or_default()
}

fn resources_in(status: &str) -> Resources {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (usize, usize) = (first.parse().ok()?, last.parse().ok()?);
        (last + 1).checked_sub(first)
    };
    let allowed = field(status, "Cpus_allowed_list:").unwrap_or_default();
    Resources {
        memory: bytes_in(status, "VmRSS:").unwrap_or(0),
        cores: allowed.split(',').filter_map(range).sum(),
    }
}

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// Sizes in `status` are in KiB, whatever the size of a page is.
fn bytes_in(status: &str, name: &str) -> Option<u64> {
    let kilobytes: u64 = field(status, name)?.split_whitespace().next()?.parse().ok()?;
    Some(kilobytes * 1024)
}

pub fn threads(env: &Env) -> Result<Vec<Thread>, String> {
    let dirs = env.fs().read_dir(Path::new("/proc/self/task"));
    let dirs = dirs.map_err(|e| format!("Cannot list the threads in /proc: {e}"))?;
    // A thread without files has just ended.
    let threads = dirs.iter().filter_map(|dir| {
        thread_in(&read(env, dir.join("stat"))?, &read(env, dir.join("wchan")).unwrap_or_default())
    });
    Ok(threads.collect())
}

fn thread_in(stat: &str, channel: &str) -> Option<Thread> {
    let (id, rest) = stat.split_once(" (")?;
    let (name, fields) = rest.rsplit_once(')')?;
    let state = match fields.split_whitespace().next()? {
        "R" => "running",
        "S" => "sleeping",
        "D" => "blocked",
        other => other,
    };
    Some(Thread {
        id: id.to_owned(),
        name: name.to_owned(),
        state: state.to_owned(),
        cpu: cpu_time_in(stat)?,
        waits_in: (!matches!(channel, "" | "0")).then(|| channel.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_kernel_writes() {
        let status = "Name:\tx\nVmRSS:\t    2048 kB\nCpus_allowed_list:\t0-1,4\n";
        assert_eq!(resources_in(status), Resources { memory: 2 << 20, cores: 3 });
        assert_eq!(resources_in("VmRSS: x\n"), Resources::default());
    }

    #[test]
    fn a_name_may_have_parentheses() {
        let stat = "7 (a (b) c) D 1 1 1 0 -1 64 9 0 0 0 120 5 0 0 20";
        let Thread { id, name, state, cpu, waits_in } = thread_in(stat, "0").unwrap();
        assert_eq!([id, name, state], ["7", "a (b) c", "blocked"]);
        assert_eq!((cpu, waits_in), (Duration::from_millis(1250), None));
        assert_eq!(thread_in("", ""), None);
    }
}
