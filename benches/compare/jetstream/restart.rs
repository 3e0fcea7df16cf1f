//! How long a server takes until it serves what it has stored, and what that costs.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use super::api::Api;
use super::requester::fill;
use super::stream::{LOAD, Stream};
use crate::Result;
use crate::args::Args;
use crate::measure::{self, SETTLE};
use crate::sample::Sample;
use crate::server::Server;

/// Fills a stream with `args.messages`, a fifth as many subjects; then a kill and a stop, each with
/// a restart.
pub fn run(args: &Args, server: &mut Server, rows: [&'static str; 2]) -> Result<Vec<Sample>> {
    let stream = Stream { subjects: args.messages / 5, ..LOAD };
    let mut api = Api::connect(&server.target)?;
    stream.create(&mut api)?;
    fill(&server.target, &stream, args.messages, 128)?;
    stream.verify(&mut api, args.messages)?;
    sleep(SETTLE); // What was acknowledged last may not have been written yet.
    let mut samples = Vec::new();
    for (row, signal) in rows.into_iter().zip([Signal::KILL, Signal::TERM]) {
        let begun = server.restart(signal)?;
        let mut api = Api::connect(&server.target)?;
        // A server may answer before it has its streams.
        while stream.verify(&mut api, args.messages).is_err()
            && begun.elapsed() < Duration::from_secs(300)
        {
            sleep(Duration::from_millis(2));
        }
        samples.push(measure::start(&server.pids(), row, args.messages, begun)?);
        stream.verify(&mut api, args.messages).map_err(|why| format!("{row}: {why}"))?;
    }
    Ok(samples)
}
