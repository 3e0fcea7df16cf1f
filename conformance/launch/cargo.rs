//! Hands over to the harness (`nats-conformance`), a package of its own: so its libraries do not
//! change those of the server, and what is tested is what `cargo build` makes.

#![allow(clippy::disallowed_methods)]

use std::ffi::OsStr;
use std::process::{Command, ExitCode, Stdio};

/// Where the harness reads which executable to test.
const SERVER: &str = "CONFORMANCE_BINARY";

/// Runs `cargo ARGS` on the harness; the server to test is the one given, if any. `defaults` are
/// values for the variables that the environment does not set.
pub(crate) fn harness(
    args: &[&str],
    server: Option<String>,
    defaults: &[(&str, &OsStr)],
) -> ExitCode {
    let (command, args) = args.split_first().expect("a command of cargo");
    let mut cargo = cargo(command);
    cargo.args(["--package", "nats-conformance"]).args(args);
    if let Some(path) = server {
        cargo.env(SERVER, path);
    }
    cargo.envs(defaults.iter().copied().filter(|(name, _)| std::env::var_os(name).is_none()));
    match cargo.status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Builds the server with the features that it has for its users, and returns the path of the
/// executable; nothing where the environment names another one, or where no case needs it. Cases
/// on upstream's server do: mixed clusters have members of both.
pub(crate) fn server() -> Result<Option<String>, ExitCode> {
    let other = std::env::var("CONFORMANCE_SERVER").unwrap_or_default();
    if std::env::var_os(SERVER).is_some() || other == "fake" {
        return Ok(None);
    }
    let built = cargo("build")
        .args(["--package", "nats-server-rs", "--bin", "nats-server"])
        .arg("--message-format=json-render-diagnostics")
        .stderr(Stdio::inherit())
        .output();
    let Ok(built) = built else { return Err(ExitCode::FAILURE) };
    let text = String::from_utf8_lossy(&built.stdout);
    let path = text.split_once(r#""executable":""#).and_then(|(_, rest)| rest.split_once('"'));
    path.map(|(path, _)| Some(path.to_owned())).ok_or(ExitCode::FAILURE)
}

fn cargo(command: &str) -> Command {
    let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut cargo = Command::new(program);
    cargo.args([command, "--manifest-path", concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")]);
    // What cargo told this program of its package: some libraries are built anew when it changes.
    let told = |name: &str| {
        name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "OUT_DIR"
    };
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(told)) {
        cargo.env_remove(name);
    }
    cargo
}
