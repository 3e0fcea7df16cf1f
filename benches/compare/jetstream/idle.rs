//! Consumers that have nothing to do: the memory each takes, and their CPU time.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;

use super::api::Api;
use crate::Result;
use crate::measure::{SETTLE, once};
use crate::sample::Sample;
use crate::server::Server;

const STREAMS: usize = 1000;
/// Consumers of each stream.
const CONSUMERS: usize = 10;
/// Seconds without any request.
const IDLE: usize = 10;

/// The first row is about making the consumers, the second about the time after.
pub fn run(server: &Server, rows: [&'static str; 2]) -> Result<Vec<Sample>> {
    let mut api = Api::connect(&server.target)?;
    api.all((0..STREAMS).map(|n| {
        let config = json!({
            "name": format!("S{n}"), "subjects": [format!("idle.{n}")],
            "storage": "file", "num_replicas": 1,
        });
        (format!("STREAM.CREATE.S{n}"), config)
    }))?;
    sleep(SETTLE);
    let consumers = (0..STREAMS * CONSUMERS).map(|n| {
        let (stream, consumer) = (n % STREAMS, n / STREAMS);
        let config = json!({ "durable_name": format!("C{consumer}"), "ack_policy": "explicit" });
        let body = json!({ "stream_name": format!("S{stream}"), "config": config });
        (format!("CONSUMER.CREATE.S{stream}.C{consumer}"), body)
    });
    let (made, ()) = once(&server.pids(), rows[0], STREAMS * CONSUMERS, || api.all(consumers))?;
    Ok(vec![made, rest(server, rows[1])?])
}

/// What the server costs while nobody asks it anything; a second counts as a message.
pub fn rest(server: &Server, row: &'static str) -> Result<Sample> {
    let (sample, ()) = once(&server.pids(), row, IDLE, || {
        sleep(Duration::from_secs(IDLE as u64));
        Ok(())
    })?;
    Ok(Sample { bytes_each: None, ..sample })
}
