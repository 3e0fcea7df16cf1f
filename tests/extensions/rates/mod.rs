//! Rate limits (`docs/rate-limits.md`).
//!
//! No test expects a speed. Those about a paused client give it a debt that takes hours to pay off.

mod claims;
mod clients;
mod servers;
mod streams;

use nats_testkit::{Client, Server, eventually};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Instant;

/// A limit that one [`large`] message uses up for hours.
const TRICKLE: &str = "publish_rate { bytes: 1, burst: 100 }";

fn large() -> String {
    "x".repeat(50_000)
}

/// The accounts A, B and SYS. `of_user` goes into the user `a`, and `of_account` into A, which also
/// has the user `a2`.
fn accounts(of_user: &str, of_account: &str) -> String {
    format!(
        "accounts {{
            A {{
                jetstream: on
                users: [{{user: a, password: a, {of_user}}}, {{user: a2, password: a2}}]
                {of_account}
            }}
            B {{ users: [{{user: b, password: b}}] }}
            SYS {{ users: [{{user: sys, password: sys}}] }}
        }}
        system_account: SYS\n"
    )
}

/// Publishes a message that passes [`TRICKLE`], and one to `waits` that does not.
fn overdraw(client: &mut Client) {
    client.publish("passes", "", "", large());
    client.publish("waits", "", "", "x");
}

/// Waits until `count` open connections have been paused, and returns their entries in `/connz`.
#[track_caller]
fn paused(server: &Server, count: usize) -> Vec<Value> {
    eventually("the connections are paused", || {
        let mut all = server.get("/connz")["connections"].as_array()?.clone();
        all.retain(|one| one["publish_rate"]["paused"].as_str().is_some_and(|time| time != "0s"));
        (all.len() == count).then_some(all)
    })
}

/// Asserts that what has `passed` since `start` is at most `rate` per second and `extra`.
#[track_caller]
fn assert_bounded(passed: usize, start: Instant, rate: usize, extra: usize) {
    let time = start.elapsed();
    assert!(
        passed as f64 <= (rate as f64).mul_add(time.as_secs_f64(), extra as f64),
        "{passed} in {time:?}"
    );
}

fn reload(server: &Server, config: &str) {
    let reloads = || server.log().matches("Reloaded server configuration").count();
    let before = reloads();
    server.configure(config);
    server.signal(Signal::HUP);
    eventually("it has reloaded", || (reloads() > before).then_some(()));
}
