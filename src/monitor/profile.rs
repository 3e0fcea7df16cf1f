//! Profiles of CPU time and of waits for locks, for `PROFILEZ` requests and the profiling port.

use super::Monitor;
use super::pprof::{Profile, Sample};
use super::query::Query;
use super::reply::Reply;
use crate::base::contention;
use crate::base::sampler::{self, Frame, PERIOD};
use crate::base::sorted::{Sort as _, SortedMap};
use hyper::{StatusCode, Uri};
use std::cmp::Reverse;
use std::time::Duration;

/// Length of a profile over HTTP: Go's default for the CPU, and the longest one.
const CPU_DEFAULT: Duration = Duration::from_secs(30);
const SECONDS_MAX: u64 = 600;

const USAGE: &str = "/debug/pprof/profile?seconds=30  CPU time
/debug/pprof/block?debug=1       waits for locks; needs prof_block_rate
";

impl Monitor {
    /// Samples the process for `duration`, and returns the profile.
    ///
    /// # Errors
    /// If another profile is being taken, or the program has no sampler.
    pub async fn cpu_profile(&self, duration: Duration) -> Result<Vec<u8>, String> {
        let sampler = self.ctx.hub.env.sampler().ok_or("this program has no sampler")?;
        let start_ns = self.clock().wall_ns();
        let taken = sampler.run(self.clock().sleep(duration)).await.map_err(|e| e.to_string())?;
        let encoded = self.ctx.tasks.blocking(move || {
            let (types, samples) = (["samples", "cpu"], by_address(&taken));
            Profile { types, period: PERIOD, start_ns, duration, samples }.encode()
        });
        encoded.await.ok_or_else(|| "the samples could not be resolved".to_owned())
    }

    /// The waits for locks during the next `duration`, or all so far if that is zero.
    pub async fn block_profile(&self, duration: Duration, as_text: bool) -> Vec<u8> {
        let (start_ns, mut before) = (self.clock().wall_ns(), SortedMap::new());
        if !duration.is_zero() {
            before = contention::waits();
            self.clock().sleep(duration).await;
        }
        let mut samples = Vec::new();
        for (site @ (rank, place), waits) in contention::waits() {
            let earlier = before.remove(&site).unwrap_or_default();
            let (count, ns) = (waits.count - earlier.count, waits.ns - earlier.ns);
            let (function, file) = (format!("lock::{rank:?}"), place.file().to_owned());
            let frames = vec![Frame { function, file, line: place.line() }];
            samples.extend((count > 0).then_some(Sample { address: 0, frames, count, ns }));
        }
        if as_text {
            return block_text(samples).into_bytes();
        }
        let types = ["contentions", "delay"];
        Profile { types, period: Duration::ZERO, start_ns, duration, samples }.encode()
    }

    /// Answers a request to the profiling port.
    pub(super) async fn pprof(&self, uri: &Uri) -> Reply {
        let query = Query::parse(uri.query().unwrap_or(""));
        let duration = match query.uint("seconds").unwrap_or(0) {
            seconds @ ..=SECONDS_MAX => Duration::from_secs(seconds),
            _ => return Reply::bad_request(&format!("seconds must be at most {SECONDS_MAX}\n")),
        };
        match uri.path() {
            "/debug/pprof/profile" => {
                let duration = if duration.is_zero() { CPU_DEFAULT } else { duration };
                match self.cpu_profile(duration).await {
                    Ok(profile) => Reply::binary(profile),
                    Err(e) => Reply::text(
                        StatusCode::INTERNAL_SERVER_ERROR,
                        format!("Could not enable CPU profiling: {e}\n"),
                    ),
                }
            }
            "/debug/pprof/block" if query.uint("debug").is_ok_and(|debug| debug > 0) => {
                Reply::text(StatusCode::OK, self.block_profile(duration, true).await)
            }
            "/debug/pprof/block" => Reply::binary(self.block_profile(duration, false).await),
            "/debug/pprof" | "/debug/pprof/" => Reply::text(StatusCode::OK, USAGE),
            _ => Reply::text(StatusCode::NOT_FOUND, USAGE),
        }
    }
}

/// One sample for each distinct address. Blocks, since it looks up their functions.
fn by_address(addresses: &[usize]) -> Vec<Sample> {
    let mut counts = SortedMap::<usize, u64>::new();
    addresses.iter().for_each(|address| *counts.entry(*address).or_default() += 1);
    let (resolved, period) = (sampler::resolve(counts.keys().copied()), PERIOD.as_nanos() as u64);
    let sample = |((address, count), frames)| Sample { address, frames, count, ns: count * period };
    counts.into_iter().zip(resolved).map(sample).collect()
}

/// A block profile for people, longest wait first. As in Go's, a line has cycles and a count; here
/// a cycle is a nanosecond.
fn block_text(mut samples: Vec<Sample>) -> String {
    samples.order_by_key(|sample| Reverse(sample.ns));
    let mut text = "--- contention:\ncycles/second=1000000000\n".to_owned();
    for Sample { frames, count, ns, .. } in samples {
        for Frame { function, file, line } in frames {
            text += &format!("{ns} {count} @ {function} {file}:{line}\n");
        }
    }
    text
}
