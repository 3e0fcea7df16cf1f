//! Many connections, and many subscriptions, that do nothing.

use std::thread::{self, sleep};

use crate::Result;
use crate::conn::{Conn, Target};
use crate::measure::{SETTLE, once};
use crate::sample::Sample;
use crate::server::Server;

/// Threads that connect at the same time when there is a crowd to connect.
const CONNECTORS: usize = 8;
/// Connections that share the subscriptions.
const SUBSCRIBERS: usize = 10;

/// Opens `count` connections.
pub fn connect(target: &Target, count: usize) -> Result<Vec<Conn>> {
    open(count, |_| target.connect())
}

/// Opens `count` connections by `one`, which is told their numbers.
pub fn open<C: Send>(count: usize, one: impl Fn(usize) -> Result<C> + Sync) -> Result<Vec<C>> {
    let (connectors, one) = (if count < 100 { 1 } else { CONNECTORS }, &one);
    thread::scope(|scope| {
        let threads: Vec<_> = (0..connectors)
            .map(|of| {
                scope.spawn(move || (of..count).step_by(connectors).map(one).collect::<Result<_>>())
            })
            .collect();
        let mut conns = Vec::with_capacity(count);
        for thread in threads {
            let some: Vec<C> = thread.join().map_err(|_| "a connector panicked")??;
            conns.extend(some);
        }
        Ok(conns)
    })
}

/// Connects `count` idle clients: the time and CPU that takes, the memory each costs.
pub fn idle(server: &Server, row: &'static str, count: usize) -> Result<Vec<Sample>> {
    let (sample, mut conns) = once(&server.pids(), row, count, || connect(&server.target, count))?;
    conns.iter_mut().try_for_each(Conn::sync)?; // All of them are alive and served.
    Ok(vec![sample])
}

/// Adds `count` subscriptions to distinct subjects, then removes them.
pub fn subscriptions(
    server: &Server,
    rows: [&'static str; 2],
    count: usize,
) -> Result<Vec<Sample>> {
    server.target.await_interest_of(&server.far)?;
    let mut conns = connect(&server.far, SUBSCRIBERS)?;
    sleep(SETTLE); // The publishers' server forgets the subscription that was awaited.
    let subject = |n: usize| format!("orders.{:03}.{:03}", n % 1000, n / 1000);
    let add = stage(server, rows[0], count, &mut conns, |n| {
        format!("SUB {} {}\r\n", subject(n), n / SUBSCRIBERS + 1)
    })?;
    let remove = stage(server, rows[1], count, &mut conns, |n| {
        format!("UNSUB {}\r\n", n / SUBSCRIBERS + 1)
    })?;
    Ok(vec![add, Sample { bytes_each: None, ..remove }])
}

/// Sends one line for each subscription, evenly over the connections, and awaits its effect on the
/// publishers' server.
fn stage(
    server: &Server,
    row: &'static str,
    count: usize,
    conns: &mut [Conn],
    line: impl Fn(usize) -> String,
) -> Result<Sample> {
    const PIECE: usize = 16 * 1024;
    let lines: Vec<Vec<u8>> = (0..conns.len())
        .map(|of| (of..count).step_by(SUBSCRIBERS).flat_map(|n| line(n).into_bytes()).collect())
        .collect();
    let longest = lines.iter().map(Vec::len).max().unwrap_or(0);
    let (sample, ()) = once(&server.pids(), row, count, || {
        for piece in 0..longest.div_ceil(PIECE) {
            for (conn, lines) in conns.iter_mut().zip(&lines) {
                let rest = lines.get(piece * PIECE..).unwrap_or_default();
                conn.send(&rest[..rest.len().min(PIECE)])?;
            }
        }
        conns.iter_mut().try_for_each(Conn::sync)?;
        server.target.await_interest_of(&server.far)
    })?;
    Ok(sample)
}
