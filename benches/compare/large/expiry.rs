//! All keys of a bucket with delete markers become too old at once, while a client puts another key.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::Step;
use crate::Result;
use crate::client::{Client, Request};
use crate::conn::Target;
use crate::sample::Sample;
use crate::shapes::publish::{key, sized};
use crate::shapes::run::{Run, connect, merged, same};

const MAX_AGE: Duration = Duration::from_secs(5);
/// How long the official clients wait for a put.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Between two puts.
const PAUSE: Duration = Duration::from_millis(50);
const SECOND_NS: u64 = 1_000_000_000;

#[derive(Default)]
struct Puts {
    count: u32,
    failed: u32,
    longest: Duration,
}

/// The time is from lowering `max_age` until the leader has none of the keys.
pub fn run(run: &mut Run) -> Result<Vec<Sample>> {
    let config = json!({
        "max_msgs_per_subject": 1, "allow_rollup_hdrs": true, "allow_msg_ttl": true,
        "subject_delete_marker_ttl": 600 * SECOND_NS, "duplicate_window": SECOND_NS,
    });
    let keys = run.size;
    run.begin(config.clone())?;
    run.fill((0..keys).map(|n| sized(key(n), n, 16)))?;
    sleep(MAX_AGE);
    let (_, aged) =
        run.stream("S", merged(config, json!({ "max_age": MAX_AGE.as_secs() * SECOND_NS })));
    let (target, (running, ended)) = (run.target.clone(), mpsc::channel());
    let putter = thread::spawn(move || put(&target, &ended));
    let step = Step::begin(run.server.pids())?;
    // The answer may wait for the expiry.
    run.api.client.send(&Request::api("STREAM.UPDATE.S", &aged), Some(0));
    run.api.client.flush()?;
    let (mut gone, mut last) = (0, 0);
    let expired = step.until(|| {
        let info = connect(&run.target)?.request("STREAM.INFO.S", &Value::Null)?;
        let seq = |name: &str| info["state"][name].as_u64().unwrap_or(0);
        (gone, last) = (seq("first_seq").saturating_sub(1).min(keys), seq("last_seq"));
        same("expired keys", gone, keys)
    });
    let sample = step.sample("expired", expired.is_some())?;
    drop(running);
    let puts = putter.join().map_err(|_| "the client that puts panicked")??;
    if expired.is_some() && last < 2 * keys {
        return Err(format!("markers are missing: {keys} keys have left {last} sequences"));
    }
    let sample = sample
        .with("keys gone", gone as f64)
        .with("longest put, ms", puts.longest.as_secs_f64() * 1e3)
        .with("puts", puts.count.into())
        .with("puts that failed", puts.failed.into());
    Ok(vec![sample])
}

fn put(target: &Target, ended: &Receiver<()>) -> Result<Puts> {
    let connect = || {
        let client = Client::connect(target)?;
        client.set_patience(TIMEOUT).map(|()| client)
    };
    let (mut client, mut puts) = (connect()?, Puts::default());
    while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
        let begun = Instant::now();
        let answer = client.ask(&Request::new("S.other", "v"));
        puts.count += 1;
        puts.longest = puts.longest.max(begun.elapsed());
        if answer.is_err() {
            puts.failed += 1;
            client = connect()?; // A late answer would pass for that of the next put.
        }
    }
    Ok(puts)
}
