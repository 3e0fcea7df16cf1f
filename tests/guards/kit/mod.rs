//! Server processes on loopback, and a blocking client that can send any bytes.

#![allow(dead_code, unused_imports)]

mod client;
pub mod jwt;
mod server;

pub use client::{Client, Message};
pub use server::{Server, cluster, cluster_of, free_port};

use std::time::{Duration, Instant};

/// How long a test waits for something that must happen.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// JetStream in the server's own directory.
pub const JETSTREAM: &str = "jetstream { store_dir: \"<store>\" }\n";

/// The accounts A, B, C and SYS. Each has one user, whose name and password are the account's name
/// in lower case.
pub const ACCOUNTS: &str = "
accounts {
    A { jetstream: on, users: [{user: a, password: a}] }
    B { jetstream: on, users: [{user: b, password: b}] }
    C { jetstream: on, users: [{user: c, password: c}] }
    SYS { users: [{user: sys, password: sys}] }
}
system_account: SYS
";

/// Polls until `check` has a result.
#[track_caller]
pub fn eventually<T>(what: &str, check: impl FnMut() -> Option<T>) -> T {
    eventually_after(Duration::ZERO, what, check)
}

/// Like [`eventually`], for what the server delays by about `delay`.
#[track_caller]
pub fn eventually_after<T>(delay: Duration, what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + delay + PATIENCE;
    loop {
        if let Some(result) = check() {
            return result;
        }
        assert!(Instant::now() < end, "waited in vain until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}
