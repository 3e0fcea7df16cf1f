//! `cargo test --features conformance`: the cases, and the tests of the tool that keeps them.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod cargo;
#[path = "../../tests/skips/mod.rs"]
mod skips;

use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    // A run that names cases leaves the tool's tests out. They use the harness's build of the
    // libraries, since `cargo::harness` selects its package, too.
    let tool_tests = ["test", "--package", "conformance-tool"];
    if args.is_empty() && cargo::harness(&tool_tests, None, &[]) != ExitCode::SUCCESS {
        return ExitCode::FAILURE;
    }
    let mut run = vec!["run", "--", "test"];
    run.extend(args.iter().map(String::as_str));
    let summary = skips::cases_file();
    let mut defaults = vec![("CONFORMANCE_SUMMARY", summary.as_os_str())];
    if args.is_empty() {
        // As in CI: all cases together keep a small machine too busy for some elections and containers.
        defaults
            .extend([("CONFORMANCE_TRIES", "3".as_ref()), ("CONFORMANCE_TIMEOUT", "180".as_ref())]);
    }
    let run = |server| cargo::harness(&run, server, &defaults);
    cargo::server().map_or_else(|failure| failure, run)
}
