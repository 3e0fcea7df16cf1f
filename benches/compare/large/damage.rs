//! One bit flips in the middle of a large stream, on a follower that has stopped.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use memchr::memmem;
use rustix::process::Signal;
use serde_json::json;

use super::{BOUND, Step, health, question};
use crate::Result;
use crate::sample::Sample;
use crate::shapes::publish::sized;
use crate::shapes::run::{Run, same};

/// Bytes of each message.
const SIZE: u64 = 10_000;
const SUBJECT: &str = "S.damaged";
/// So many bytes from a record's subject on hold its number, and are in no other record.
const MARK: usize = 64;
/// A repair that goes on after it has mended the block fetches more in this time.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The time is from the follower's start until its block has the message again, and it is healthy. All that its routes
/// have brought counts as fetched.
pub fn run(run: &mut Run) -> Result<Vec<Sample>> {
    run.begin(json!({}))?;
    let messages = 0..run.size * 1_000_000 / SIZE;
    run.fill(messages.map(|n| sized(SUBJECT.into(), n, SIZE as usize)))?;
    let server = &mut *run.server;
    // The system account's client is connected to the first server.
    let follower = if server.targets[1].address == run.target.address { 2 } else { 1 };
    same("the follower has stopped", server.end(&[follower], Signal::TERM, BOUND)?, true)?;
    let blocks = server.store(follower).join("$G/streams/S/msgs");
    let (block, mark) = flip(&blocks).map_err(|e| format!("{}: {e}", blocks.display()))?;
    let begun = server.start_again(&[follower])?;
    let step = Step { begun, ..Step::begin(server.pids())? };
    let mended = step.until(|| {
        let bytes = fs::read(&block).map_err(|e| e.to_string())?;
        memmem::find(&bytes, &mark).ok_or("the block lacks the message")?;
        health(server, follower)
    });
    let sample = step.sample("mended", mended.is_some())?;
    sleep(AFTERMATH);
    let (mut client, request) = question(server, follower, "ROUTEZ", json!({}))?;
    let answer = client.ask(&request)?;
    let routes = answer["data"]["routes"].as_array().ok_or("the follower has no routes")?;
    let fetched: f64 = routes.iter().filter_map(|route| route["in_bytes"].as_f64()).sum();
    if mended.is_some() {
        run.await_replicas()?;
    }
    Ok(vec![sample.with("KB fetched", fetched / 1e3)])
}

/// Flips a bit of a payload in the middle block. Returns that block, and the bytes around the bit as they were.
fn flip(blocks: &Path) -> std::io::Result<(PathBuf, Vec<u8>)> {
    let is_block = |entry: &fs::DirEntry| entry.path().extension().is_some_and(|it| it == "blk");
    let count = fs::read_dir(blocks)?.flatten().filter(is_block).count();
    let block = blocks.join(format!("{}.blk", count.div_ceil(2)));
    let mut bytes = fs::read(&block)?;
    let half = bytes.len() / 2;
    let found = memmem::find(&bytes[half..], SUBJECT.as_bytes());
    let at = half + found.ok_or_else(|| std::io::Error::other("the block has no message"))?;
    let mark = bytes[at..at + MARK].to_vec();
    bytes[at + MARK - 1] ^= 1;
    fs::write(&block, bytes)?;
    Ok((block, mark))
}
