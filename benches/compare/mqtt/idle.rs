//! A crowd of MQTT clients that connect, subscribe and wait.

use super::client::{PUBACK, Version, exchange};
use crate::sample::Sample;
use crate::server::{self, Server};
use crate::{Result, crowd, measure};

/// Open files that are left to the server, which refuses connections that would take its last ones.
const SPARE_FILES: u64 = 400;
/// Every so many clients get a message at the end.
const PROBED: usize = 100;

#[derive(Clone, Copy)]
pub struct Plan {
    /// Fewer connect if the limit of open files leaves no room for them.
    pub clients: usize,
    /// Of each client: to topics of its own, at QoS 1.
    pub subscriptions: usize,
    /// Whether sessions end with their connections.
    pub is_clean: bool,
}

pub fn run(server: &Server, version: Version, row: &'static str, plan: Plan) -> Result<Sample> {
    let count =
        server::raise_open_files().saturating_sub(SPARE_FILES).min(plan.clients as u64) as usize;
    let topics = |n| (0..plan.subscriptions).map(|t| format!("home/{n}/{t}")).collect::<Vec<_>>();
    let device = |n| {
        let mut conn = version.connect(&server.far, &format!("device{n}"), plan.is_clean)?;
        version.subscribe(&mut conn, &topics(n), 1).map(|()| (n, conn))
    };
    let (_, mut publisher) = device(count)?; // The first client makes the streams.
    let (sample, mut conns) =
        measure::once(&server.pids(), row, count, || crowd::open(count, device))?;
    for (n, conn) in &mut conns {
        exchange(conn, &[0xc0, 0], &[0xd0, 0])?; // All of them are alive and served.
        if *n % PROBED == 0 {
            let message = version.publish(&topics(*n)[*n / PROBED % plan.subscriptions], 1);
            exchange(&mut publisher, &message, &[PUBACK, 2, 0, 1])?;
            exchange(conn, &[], &message)?;
        }
    }
    Ok(sample)
}
