//! What the tests share: codecs, server processes on loopback, and blocking clients that can send
//! any bytes. Its own tests are in the program `library`, since `cargo test` leaves this package out.

// The tests stand outside the server: they drive processes, files and sockets of their own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)]

mod client;
pub mod issuer;
pub mod jwt;
pub mod markdown;
pub mod mqtt;
pub mod nats;
pub mod oracle;
mod paths;
mod ports;
pub mod s3;
mod server;
pub mod skips;
mod socket;

pub use client::Client;
pub use nats::Message;
pub use paths::{root, scratch, server_binary};
pub use ports::free_port;
pub use server::{Server, cluster, cluster_of};

use std::time::{Duration, Instant};

/// How long a test waits for something that must happen.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// In the first line of a panic, this tells of a missed deadline. Such a test gets a second try.
pub const TIME_IS_UP: &str = "time is up";

const POLL: Duration = Duration::from_millis(20);

/// Keeps the link to a stopped server open, however long a busy machine takes to fill it.
pub const PATIENT_LINKS: &str = "write_deadline: 600s\nping_max: 100\n";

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
        assert!(Instant::now() < end, "{TIME_IS_UP}: waited in vain until {what}");
        std::thread::sleep(POLL);
    }
}

/// Polls until `count` has reached `goal`. Only time in which it does not grow uses up the patience.
#[track_caller]
pub fn eventually_reaches(goal: u64, what: &str, mut count: impl FnMut() -> u64) {
    let mut most = count();
    while most < goal {
        most = eventually(what, || Some(count()).filter(|now| *now > most));
        std::thread::sleep(POLL);
    }
}
