//! CPU profiles in pprof's format, for `PROFILEZ` requests and for the profiling port.

use super::Monitor;
use super::query::Query;
use super::reply::Reply;
use crate::base::codec::{put_bytes, put_uvarint};
use crate::base::sampler::{self, PERIOD};
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::{StatusCode, Uri};
use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

/// Length of a profile over HTTP: Go's default, and the longest one.
const SECONDS_DEFAULT: u64 = 30;
const SECONDS_MAX: u64 = 600;

impl Monitor {
    /// Samples the process for `duration`, and returns the profile.
    ///
    /// # Errors
    /// If another profile is being taken, or the program has no sampler.
    pub async fn cpu_profile(&self, duration: Duration) -> Result<Vec<u8>, String> {
        let sampler = self.ctx.hub.env.sampler().ok_or("this program has no sampler")?;
        let start_ns = self.clock().wall_ns();
        let samples = sampler.run(self.clock().sleep(duration)).await.map_err(|e| e.to_string())?;
        let encoded = self.ctx.tasks.blocking(move || encode(&samples, start_ns, duration)).await;
        encoded.ok_or_else(|| "the samples could not be resolved".to_owned())
    }

    /// Answers a request to the profiling port.
    pub(super) async fn pprof(&self, uri: &Uri) -> Reply {
        const USAGE: &str = "This server has CPU profiles only: /debug/pprof/profile?seconds=30\n";
        match uri.path() {
            "/debug/pprof/profile" => {}
            "/debug/pprof" | "/debug/pprof/" => return Reply::text(StatusCode::OK, USAGE),
            _ => return Reply::text(StatusCode::NOT_FOUND, USAGE),
        }
        let seconds = match Query::parse(uri.query().unwrap_or("")).uint("seconds") {
            Ok(0) | Err(_) => SECONDS_DEFAULT,
            Ok(seconds @ ..=SECONDS_MAX) => seconds,
            Ok(_) => {
                return Reply::bad_request(&format!("seconds must be at most {SECONDS_MAX}\n"));
            }
        };
        match self.cpu_profile(Duration::from_secs(seconds)).await {
            Ok(profile) => Reply::binary(profile),
            Err(e) => Reply::text(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("Could not enable CPU profiling: {e}\n"),
            ),
        }
    }
}

/// Field numbers of the message `Profile` in pprof's `profile.proto`.
mod field {
    pub const SAMPLE_TYPE: u64 = 1;
    pub const SAMPLE: u64 = 2;
    pub const LOCATION: u64 = 4;
    pub const FUNCTION: u64 = 5;
    pub const STRING: u64 = 6;
    pub const TIME: u64 = 9;
    pub const DURATION: u64 = 10;
    pub const PERIOD_TYPE: u64 = 11;
    pub const PERIOD: u64 = 12;
}

/// A protobuf message of numeric fields, given as field number and value.
fn numbers(fields: &[(u64, u64)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (field, value) in fields {
        put_uvarint(&mut out, field << 3);
        put_uvarint(&mut out, *value);
    }
    out
}

/// Appends a protobuf field that holds a message or a string.
fn put_nested(out: &mut Vec<u8>, field: u64, bytes: &[u8]) {
    put_uvarint(out, field << 3 | 2);
    put_bytes(out, bytes);
}

/// Encodes one location and one sample for each distinct address, compressed with gzip.
fn encode(samples: &[usize], start_ns: i64, duration: Duration) -> Vec<u8> {
    let mut counts = BTreeMap::<usize, u64>::new();
    samples.iter().for_each(|address| *counts.entry(*address).or_default() += 1);
    let period = PERIOD.as_nanos() as u64;
    let mut out = numbers(&[
        (field::TIME, start_ns as u64),
        (field::DURATION, duration.as_nanos() as u64),
        (field::PERIOD, period),
    ]);
    // Other fields name a string by its index here.
    let mut strings = ["", "samples", "count", "cpu", "nanoseconds"].map(str::to_owned).to_vec();
    let (count_type, cpu_type) = (numbers(&[(1, 1), (2, 2)]), numbers(&[(1, 3), (2, 4)]));
    put_nested(&mut out, field::SAMPLE_TYPE, &count_type);
    put_nested(&mut out, field::SAMPLE_TYPE, &cpu_type);
    put_nested(&mut out, field::PERIOD_TYPE, &cpu_type);
    let resolved = sampler::resolve(counts.keys().copied());
    for (id, ((address, count), frames)) in (1..).zip(counts.into_iter().zip(resolved)) {
        put_nested(&mut out, field::SAMPLE, &numbers(&[(1, id), (2, count), (2, count * period)]));
        let mut location = numbers(&[(1, id), (3, address as u64)]);
        for frame in frames {
            // The index of the name also serves as the function's id.
            let name = strings.len() as u64;
            strings.extend([frame.function, frame.file]);
            put_nested(&mut out, field::FUNCTION, &numbers(&[(1, name), (2, name), (4, name + 1)]));
            put_nested(&mut location, 4, &numbers(&[(1, name), (2, frame.line.into())]));
        }
        put_nested(&mut out, field::LOCATION, &location);
    }
    strings.iter().for_each(|text| put_nested(&mut out, field::STRING, text.as_bytes()));
    let mut packer = GzEncoder::new(Vec::new(), Compression::default());
    packer.write_all(&out).and_then(|()| packer.finish()).expect("writes to memory")
}
