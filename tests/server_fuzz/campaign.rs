//! Runs seeds one after the other. Each gets a process of its own, so that an abort, a stack
//! overflow or a hung thread names its seed, and memory and work belong to that seed alone.

use crate::report::{CLEAN, FINDING, STEP};
use crate::setting;
use nats_server::base::Clock;
use std::collections::BTreeMap;
use std::process::Command;

/// Seeds of a default run: about a minute of CPU in a debug build.
const COUNT: u64 = 14;
/// Widens the bound of work in a default run, which must pass on slow machines, too.
const SLACK: u64 = 4;

pub fn run() {
    let (first, seconds) = (setting("FUZZ_FIRST").unwrap_or(1), setting("FUZZ_SECONDS"));
    let count = setting("FUZZ_COUNT").unwrap_or(if seconds.is_some() { u64::MAX } else { COUNT });
    let stride = setting("FUZZ_STRIDE").unwrap_or(1);
    let goes_on = setting("FUZZ_GO_ON").is_some();
    let slack = setting("FUZZ_SLACK").unwrap_or(if seconds.is_some() { 1 } else { SLACK });
    let clock = Clock::os();
    let elapsed = || clock.now().since(Default::default()).as_secs();
    let mut distinct = BTreeMap::<String, Vec<u64>>::new();
    let mut done = 0;
    while done < count && seconds.is_none_or(|seconds| elapsed() < seconds) {
        let seed = first + done * stride;
        done += 1;
        for finding in findings(seed, slack) {
            println!("seed {seed} after {} s: {finding}", elapsed());
            let kind = finding.split(" | ").next().unwrap_or_default();
            distinct.entry(kind.to_owned()).or_default().push(seed);
        }
        if !goes_on && !distinct.is_empty() {
            break;
        }
    }
    println!("{done} seeds in {} s", elapsed());
    let list: Vec<_> = distinct.iter().map(|(kind, seeds)| format!("{kind}: {seeds:?}")).collect();
    assert!(list.is_empty(), "{}\nreplay with: scripts/fuzz-server replay SEED", list.join("\n"));
}

fn findings(seed: u64, slack: u64) -> Vec<String> {
    let output = Command::new(std::env::current_exe().expect("the test has a path"))
        .args(["--exact", "noisy_accounts_harm_nobody", "--nocapture"])
        .env("FUZZ_REPLAY", seed.to_string())
        .env("FUZZ_SLACK", slack.to_string())
        .output()
        .expect("the test starts itself");
    let text = String::from_utf8_lossy(&output.stdout);
    let mut found: Vec<String> =
        text.lines().filter_map(|line| line.strip_prefix(FINDING)).map(str::to_owned).collect();
    let is_silent = found.is_empty() && !text.lines().any(|line| line == CLEAN);
    if is_silent || output.status.code().is_none() {
        let step = text.lines().rfind(|line| line.starts_with(STEP)).unwrap_or("the start");
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().next_back().unwrap_or_default();
        found.push(format!("the process ended ({}) | {step} | {last}", output.status));
    }
    found
}
