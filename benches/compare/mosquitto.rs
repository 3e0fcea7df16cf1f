//! Mosquitto, the further server of the MQTT scenarios.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;

/// Its binary, if that is on the `PATH`.
pub fn find() -> Option<PathBuf> {
    let folders = std::env::var_os("PATH")?;
    std::env::split_paths(&folders).map(|one| one.join("mosquitto")).find(|path| path.is_file())
}

/// The version that the binary states.
pub fn version(binary: &Path) -> Result<String> {
    let output = Command::new(binary).arg("-h").output();
    let output = output.map_err(|e| format!("{}: {e}", binary.display()))?;
    Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
}

/// A configuration with the window of the other servers, and with a queue that no load fills. It
/// stores nothing on disk, as by default.
pub fn configuration(address: SocketAddr) -> String {
    let (port, host) = (address.port(), address.ip());
    format!(
        "listener {port} {host}
allow_anonymous true
connection_messages false
max_inflight_messages 1024
max_queued_messages 1000000
"
    )
}
