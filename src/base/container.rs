//! How much memory and how many cores the process may use.
//!
//! Deployments that were made for upstream's server state this in Go's environment variables, so
//! these count too.

use super::Env;
use std::path::{Path, PathBuf};

/// Most cores that `GOMAXPROCS` can ask for, since each costs threads.
const CORES_MAX: usize = 1024;

/// The cores to plan for: `GOMAXPROCS`, or those that the affinity mask and the CPU quota leave.
pub fn cores(env: &Env) -> usize {
    match env.var("GOMAXPROCS").and_then(|text| text.parse::<usize>().ok()) {
        Some(cores @ 1..) => cores.min(CORES_MAX),
        _ => std::thread::available_parallelism().map_or(1, usize::from),
    }
}

/// `GOMEMLIMIT` in bytes; `None` if it is not set, or `off`.
///
/// # Errors
/// The variable's text, if it is no size.
pub fn go_memory_limit(env: &Env) -> Result<Option<u64>, String> {
    const UNITS: [(&str, u32); 6] =
        [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40), ("B", 0), ("", 0)];
    let Some(text) = env.var("GOMEMLIMIT").filter(|text| !["", "off"].contains(&&text[..])) else {
        return Ok(None);
    };
    let bytes = UNITS.iter().find_map(|(unit, shift)| {
        let number: i64 = text.strip_suffix(unit)?.parse().ok()?;
        u64::try_from(number.checked_mul(1_i64 << shift)?).ok()
    });
    bytes.map(Some).ok_or(text)
}

/// The lowest memory limit of the process's cgroup and those above it, in bytes. Without a limit,
/// cgroup v1 gives a number beyond any machine's memory.
pub fn cgroup_memory_limit(env: &Env) -> Option<u64> {
    let read = |path: &Path| env.fs().read(path).map(|text| String::from_utf8_lossy(&text).into());
    let groups: String = read(Path::new("/proc/self/cgroup")).ok()?;
    let mounts: String = read(Path::new("/proc/self/mountinfo")).ok()?;
    let files = mounts.lines().filter_map(|mount| limit_files(mount, &groups)).flatten();
    files.filter_map(|file| read(&file).ok()?.trim().parse().ok()).min()
}

/// The files with memory limits for this process, if the line `mount` of `mountinfo` is about a
/// cgroup file system that has them. `groups` lists the process's cgroup in each hierarchy.
fn limit_files(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let lists = |list: &str, controller: &str| list.split(',').any(|one| one == controller);
    let (place, kind) = mount.split_once(" - ")?;
    let (controller, file) = match kind.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", "memory.max"),
        ["cgroup", _, options] if lists(options, "memory") => ("memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        lists(controllers, controller).then_some(group)
    })?;
    let mut fields = place.split(' ').skip(3).map(|field| field.replace("\\040", " "));
    let (root, mounted_at) = (fields.next()?, PathBuf::from(fields.next()?));
    // A container often has only its own cgroup mounted.
    let below = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
    Some(below.ancestors().map(|group| mounted_at.join(group).join(file)).collect())
}
