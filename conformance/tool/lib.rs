//! The `conformance` tool: keeps the map from Go tests to cases, and tells how far the port is.
//!
//! ```text
//! conformance record [--server rust|upstream] [--filter TEXT] [--times N] [--stale]
//!                          runs cases; with --stale those that changed since they passed;
//!                          a run of all cases on this server is kept with its commit
//! conformance sync         mappings.db from the text under conformance/
//! conformance report       GAPS.md
//! conformance dashboard    the static site in target/dashboard
//! conformance check        fails when any of these disagree, or a result is stale
//! conformance negative     fails when a case passes on a server that does nothing
//! conformance diff [FILTER] [--record]
//!                          this server and the oracle side by side, or the oracle's answers kept
//! ```
//!
//! It works from the text of the cases alone ([`source`]); `record`, `negative` and `diff` have cargo
//! build and run the harness.

#![cfg(feature = "conformance")]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod check;
mod dashboard;
mod database;
mod evidence;
mod full_run;
mod html;
mod interop;
mod mqtt5;
pub mod part;
mod record;
mod report;
mod revision;
pub mod runs;
mod simulator;
pub mod source;
mod touched;
mod tree;
mod unsupported_keys;
mod uses;

use std::error::Error;
use std::path::Path;
use std::process::{Command, ExitCode};

use tree::Tree;

/// What a command comes to: the process succeeds only with `Ok(true)`.
pub type Outcome = Result<bool, Box<dyn Error>>;

const USAGE: &str = "conformance record [--server rust|upstream] [--filter TEXT] [--times N] [--stale] \
                     | sync | report | dashboard | check | negative \
                     | diff [FILTER] [--record]";

/// The root of the repository.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("conformance/tool")
}

/// Prints the error of an outcome, if it has one.
pub fn exit_code(outcome: Outcome) -> ExitCode {
    match outcome.inspect_err(|error| eprintln!("{error}")) {
        Ok(true) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// A command that builds the harness, and runs it with the arguments that are added.
fn harness() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(root()).args(["test", "--features=conformance", "--test=conformance", "--"]);
    // What cargo told this program of its package: some libraries are built anew when it changes.
    for (name, _) in std::env::vars_os() {
        let is_told = |start: &str| name.as_encoded_bytes().starts_with(start.as_bytes());
        if is_told("CARGO_PKG_") || is_told("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    cargo
}

/// Runs a command.
pub fn run(command: &str, args: &[String]) -> Outcome {
    let root = root();
    match command {
        "record" => record::record(root, args),
        "negative" => record::negative(),
        "diff" => Ok(harness().arg("--diff").args(args).status()?.success()),
        "sync" => database::sync(&Tree::read(root)?, &root.join("mappings.db")),
        "report" => report::write(&Tree::read(root)?, &root.join("GAPS.md")),
        "dashboard" => dashboard::write(&Tree::read(root)?, &root.join("target/dashboard")),
        "check" => check::check(&Tree::read(root)?),
        _ => Err(USAGE.into()),
    }
}
