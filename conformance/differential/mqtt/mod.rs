//! Scripts of MQTT 5. Upstream has no MQTT 5, so their oracle is Mosquitto.
//!
//! Each file of `scripts/` is a suite with a server of its own. `== name` begins a script. Each
//! further line is a step of [`play`], and its words become packets in [`encode`]. A line that
//! begins with `#` is a comment. `~` stands for a prefix that no other script has.

mod encode;
mod play;
mod show;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use super::process::{Place, Running};
use super::{Answer, Suite, Work, fnv};
use crate::kit::free_port;

const SUITES: [&str; 9] = [
    "connections",
    "damage",
    "flow",
    "messages",
    "retained",
    "sessions",
    "shared",
    "subscriptions",
    "wills",
];

const MOSQUITTO: &str = "mosquitto";

pub(super) fn suites() -> Vec<Suite> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("differential/mqtt/scripts");
    let suite = |name| Suite {
        name: format!("mqtt::{name}"),
        work: Work::Mqtt(folder.join(format!("{name}.txt"))),
    };
    SUITES.map(suite).into()
}

/// Mosquitto's binary.
pub(super) fn oracle() -> Result<PathBuf, String> {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let mut paths = std::env::split_paths(&folders).map(|folder| folder.join(MOSQUITTO));
    paths.find(|path| path.is_file()).ok_or_else(|| format!("no {MOSQUITTO} on the PATH"))
}

pub(super) fn ask(
    file: &Path,
    place: &Place,
    wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<Answer>, String> {
    let text = std::fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
    let is_mosquitto = place.binary().ends_with(MOSQUITTO);
    let (mut server, address) = if is_mosquitto { start_mosquitto(place) } else { start(place) }?;
    let mut answers = Vec::new();
    for script in format!("\n{text}").split("\n== ").skip(1) {
        let (name, steps) = script.split_once('\n').unwrap_or((script, ""));
        if !wanted(name) {
            continue;
        }
        let prefix = format!("s{:08x}", fnv(name) as u32);
        let text = play::play(steps, &prefix, address);
        answers.push(Answer { script: name.to_owned(), asked: steps.trim().to_owned(), text });
        if !server.alive() {
            return Err(format!("the server ended after {name}: {}", server.log()));
        }
    }
    Ok(answers)
}

fn start(place: &Place) -> Result<(Running, SocketAddr), String> {
    const CONFIG: &str = "listen: \"127.0.0.1:-1\"\nserver_name: diff
        jetstream { store_dir: \"{dir}/store\" }\nmqtt { listen: \"127.0.0.1:-1\" }";
    const LISTENING: &str = "Listening for MQTT clients on mqtt://";
    let server = place.start(CONFIG, &[])?;
    server.wait_for_line(&["Server is ready"])?;
    let log = server.wait_for_line(&[LISTENING])?;
    let address = log.rsplit(LISTENING).next().and_then(|rest| rest.trim().parse().ok());
    Ok((server, address.ok_or_else(|| format!("no address in {log}"))?))
}

fn start_mosquitto(place: &Place) -> Result<(Running, SocketAddr), String> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let (port, host) = (address.port(), address.ip());
    let config = format!("listener {port} {host}\nallow_anonymous true\nset_tcp_nodelay true\n");
    let server = place.start_at(&config, address);
    server.wait_for_line(&[" running"])?;
    Ok((server, address))
}
