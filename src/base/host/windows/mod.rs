//! Windows 10 and Windows Server 2019, or later.

mod event_log;
mod files;

pub use super::not_linux::{allocate, bypass_cache, entropy, exchange, mount_id, sync_file_system};
pub use event_log::EventLog;
pub use files::*;

use super::{Resources, Thread};
use crate::base::Env;
use std::io::{self, IsTerminal};
use std::time::Duration;
use winapi_util::console::Console;
use winapi_util::sysinfo::{ComputerNameKind, get_computer_name};
use winsafe::{HKEY, HPROCESS, RegistryValue, co};

/// The registry key with the boot id.
const BOOT_KEY: &str = r"SOFTWARE\nats-server-boot";

/// Total RAM in bytes, if known.
pub fn memory() -> Option<u64> {
    Some(winsafe::GlobalMemoryStatusEx().ok()?.ullTotalPhys)
}

/// Random bytes in a volatile registry key, which Windows never writes to disk. Its own count of
/// boots would not do: a power cut can undo an increment, and the next boot has the same number.
///
/// Only administrators can create the machine's key. A user's key ends with the user's last session,
/// which counts as a new boot: that costs time, but loses nothing.
pub fn boot_id(_: &Env) -> Option<[u8; 16]> {
    [HKEY::LOCAL_MACHINE, HKEY::CURRENT_USER].iter().find_map(|root| {
        let stored = || match root.RegGetValue(Some(BOOT_KEY), None, co::RRF::RT_REG_BINARY) {
            Ok(RegistryValue::Binary(bytes)) => bytes.try_into().ok(),
            _ => None,
        };
        let (volatile, access) = (co::REG_OPTION::VOLATILE, co::KEY::SET_VALUE);
        stored().or_else(|| {
            let mut id = [0; 16];
            entropy(&mut id).ok()?;
            let (key, _) = root.RegCreateKeyEx(BOOT_KEY, None, volatile, access, None).ok()?;
            key.RegSetValueEx(None, RegistryValue::Binary(id.to_vec())).ok()?;
            stored()
        })
    })
}

pub fn cpu_time(_: &Env) -> Option<Duration> {
    const TICK_NS: u64 = 100;
    let (_, _, kernel, user) = HPROCESS::GetCurrentProcess().GetProcessTimes().ok()?;
    Some(Duration::from_nanos((u64::from(kernel) + u64::from(user)).saturating_mul(TICK_NS)))
}

pub fn data_bytes(_: &Env) -> Option<u64> {
    // Despite its name, this is all private memory that is committed.
    Some(HPROCESS::GetCurrentProcess().GetProcessMemoryInfo().ok()?.PagefileUsage as u64)
}

pub fn resources(_: &Env) -> Resources {
    let counters = HPROCESS::GetCurrentProcess().GetProcessMemoryInfo();
    Resources {
        memory: counters.map_or(0, |found| found.WorkingSetSize as u64),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
    }
}

pub fn threads(env: &Env) -> Result<Vec<Thread>, String> {
    Err(format!("Threads are listed only on Linux; run `(Get-Process -Id {}).Threads`", env.pid()))
}

/// Workers do not poll on Windows, whose sockets report through a completion port.
pub fn has_input<'a>(_: impl Iterator<Item = &'a tokio::net::TcpStream>) -> bool {
    false
}

/// The machine's name.
pub fn hostname() -> String {
    let name = get_computer_name(ComputerNameKind::PhysicalDnsHostname);
    name.unwrap_or_default().to_string_lossy().into_owned()
}

/// How many handles a process may have.
pub fn open_files_limit() -> u64 {
    1 << 24
}

/// The limit on handles is fixed.
pub fn raise_open_files_limit() {}

/// Whether standard error is a regular file.
pub fn stderr_is_file() -> bool {
    winapi_util::file::typ(winapi_util::HandleRef::stderr()).is_ok_and(|kind| kind.is_disk())
}

/// Whether standard error is a terminal that understands escape sequences. A console does so once it
/// is told to.
pub fn stderr_is_terminal() -> bool {
    let tell = |mut console: Console| console.set_virtual_terminal_processing(true);
    io::stderr().is_terminal() && Console::stderr().and_then(tell).is_ok()
}

/// glibc's text of an error for which Windows has another, in the machine's language.
pub fn wording(error: &io::Error) -> Option<&'static str> {
    match error.kind() {
        io::ErrorKind::AddrInUse => Some("address already in use"),
        io::ErrorKind::AddrNotAvailable => Some("cannot assign requested address"),
        _ => None,
    }
}

fn os_error(error: co::ERROR) -> io::Error {
    io::Error::from_raw_os_error(error.raw().cast_signed())
}
