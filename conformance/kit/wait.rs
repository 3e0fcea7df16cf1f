//! Waiting without sleeping: for a condition, or for its absence.

use std::net::UdpSocket;
use std::panic::{Location, resume_unwind};
use std::time::{Duration, Instant};

use super::container::Skip;
use super::deadline::{Deadline, back_off, in_time};

/// How long the kit waits for what should come at once, before it gives up.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// Polls `condition` until it holds; fails the case when it does not within `deadline`.
#[track_caller]
pub(crate) fn eventually(
    deadline: Duration,
    mut condition: impl AsyncFnMut() -> bool,
) -> impl Future<Output = ()> {
    let at = Location::caller();
    async move {
        let deadline = Deadline::new(at, deadline);
        while !condition().await {
            deadline.pause("the condition does not hold").await;
        }
    }
}

/// Fails the case when `condition` comes to hold within `duration`.
#[track_caller]
pub(crate) fn never(
    duration: Duration,
    mut condition: impl AsyncFnMut() -> bool,
) -> impl Future<Output = ()> {
    let at = Location::caller();
    async move {
        let began = Instant::now();
        while began.elapsed() < duration {
            if condition().await {
                came_to_hold(at, began + duration);
            }
            back_off(began, duration).await;
        }
    }
}

fn came_to_hold(at: &Location<'_>, end: Instant) -> ! {
    in_time!(Instant::now() < end, "{at}: the condition holds, but the look at it ended too late");
    fail(at, "a condition that must never hold came to hold")
}

/// Skips the case on a machine whose loopback interface has no IPv6 address.
pub(crate) fn needs_ipv6() {
    if let Err(error) = UdpSocket::bind("[::1]:0") {
        resume_unwind(Box::new(Skip(format!("no IPv6 on the loopback interface: {error}"))));
    }
}

/// Fails the case, naming the line of the case rather than the kit's.
pub(super) fn fail(at: &Location<'_>, message: &str) -> ! {
    panic!("{at}: {message}")
}
