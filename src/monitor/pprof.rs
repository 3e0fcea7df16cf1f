//! pprof's format: the message `Profile` of its `profile.proto`, compressed with gzip.

use crate::base::codec::{put_bytes, put_uvarint};
use crate::base::sampler::Frame;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;
use std::time::Duration;

/// A profile whose samples have one location each.
pub(super) struct Profile {
    /// What the samples count, and what takes their nanoseconds.
    pub types: [&'static str; 2],
    /// The time between two samples; zero if they are not periodic.
    pub period: Duration,
    pub start_ns: i64,
    pub duration: Duration,
    pub samples: Vec<Sample>,
}

/// All events at one location.
pub(super) struct Sample {
    /// The instruction's address, or 0.
    pub address: usize,
    /// The functions that were inlined there, innermost first.
    pub frames: Vec<Frame>,
    pub count: u64,
    pub ns: u64,
}

/// Field numbers of `Profile`.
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

impl Profile {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = numbers(&[
            (field::TIME, self.start_ns as u64),
            (field::DURATION, self.duration.as_nanos() as u64),
            (field::PERIOD, self.period.as_nanos() as u64),
        ]);
        // Other fields name a string by its index here.
        let [counted, timed] = self.types;
        let mut strings = ["", counted, "count", timed, "nanoseconds"].map(str::to_owned).to_vec();
        let (count_type, time_type) = (numbers(&[(1, 1), (2, 2)]), numbers(&[(1, 3), (2, 4)]));
        put_nested(&mut out, field::SAMPLE_TYPE, &count_type);
        put_nested(&mut out, field::SAMPLE_TYPE, &time_type);
        put_nested(&mut out, field::PERIOD_TYPE, &time_type);
        for (id, Sample { address, frames, count, ns }) in (1..).zip(self.samples) {
            put_nested(&mut out, field::SAMPLE, &numbers(&[(1, id), (2, count), (2, ns)]));
            let mut location = numbers(&[(1, id), (3, address as u64)]);
            for frame in frames {
                // The index of the name also serves as the function's id.
                let name = strings.len() as u64;
                strings.extend([frame.function, frame.file]);
                let function = numbers(&[(1, name), (2, name), (4, name + 1)]);
                put_nested(&mut out, field::FUNCTION, &function);
                put_nested(&mut location, 4, &numbers(&[(1, name), (2, frame.line.into())]));
            }
            put_nested(&mut out, field::LOCATION, &location);
        }
        strings.iter().for_each(|text| put_nested(&mut out, field::STRING, text.as_bytes()));
        let mut packer = GzEncoder::new(Vec::new(), Compression::default());
        packer.write_all(&out).and_then(|()| packer.finish()).expect("writes to memory")
    }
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
