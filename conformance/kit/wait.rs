//! Waiting without sleeping: for a condition, for its absence, for a port.

use std::net::UdpSocket;
use std::panic::{Location, resume_unwind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tokio::net::TcpSocket;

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

/// A port for a server that must know it before it starts, or that restarts. Port -1 in the
/// configuration is better wherever it will do.
///
/// Nothing else takes the port meanwhile: the kernel hands out higher ones, and each run of the
/// harness has a range of its own, which it claims by binding the UDP port of the first number.
pub(crate) fn free_port() -> u16 {
    const RANGE: u16 = 2_000;
    static CLAIM: OnceLock<(u16, UdpSocket)> = OnceLock::new();
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let (first, _) = CLAIM.get_or_init(|| {
        let claim = |first| Some((first, UdpSocket::bind(("127.0.0.1", first)).ok()?));
        (10_000..32_000).step_by(RANGE.into()).find_map(claim).expect("a free range of ports")
    });
    (0..RANGE)
        .map(|_| first + NEXT.fetch_add(1, Ordering::Relaxed) % RANGE)
        .find(|&port| is_free(port))
        .expect("a free port")
}

/// Skips the case on a machine whose loopback interface has no IPv6 address.
pub(crate) fn needs_ipv6() {
    if let Err(error) = UdpSocket::bind("[::1]:0") {
        resume_unwind(Box::new(Skip(format!("no IPv6 on the loopback interface: {error}"))));
    }
}

/// Binds without listening: a process that another case starts holds a copy of the socket for a
/// moment, and a listening copy would keep the server from the port.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind(([127, 0, 0, 1], port).into())).is_ok()
}

/// Fails the case, naming the line of the case rather than the kit's.
pub(super) fn fail(at: &Location<'_>, message: &str) -> ! {
    panic!("{at}: {message}")
}
