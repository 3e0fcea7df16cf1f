//! The rate limit in a stream's metadata. It applies to published messages that passed all other
//! checks, so a duplicate still gets its ack.

use super::{Incoming, IngestState, Turn};
use crate::broker::bucket::{Bucket, Charge};
use crate::jetstream::plan::extensions::{Extensions, StreamExtensions};
use crate::model::{Rate, StreamConfig};
use serde::Serialize;

/// A stream's bucket on this server, and what did not pass it.
#[derive(Debug)]
pub(super) struct Limiter {
    bucket: Bucket,
    counts: RateCounts,
}

/// The messages that were above the limit.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RateCounts {
    /// Those whose publisher got an error.
    pub refused: u64,
    /// Those whose publisher got no answer, since it asked for none or the stream sends none.
    pub dropped: u64,
}

/// A stream's rate limit, as its information shows it.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct RateInfo {
    /// The limit.
    #[serde(flatten)]
    pub rate: Rate,
    /// What it has kept out on this server.
    #[serde(flatten)]
    pub counts: RateCounts,
}

impl Limiter {
    /// The limiter for `config`. It keeps the bucket of `before` if the rate is the same.
    pub(super) fn of(config: &StreamConfig, before: Option<Box<Self>>) -> Option<Box<Self>> {
        let rate = StreamExtensions::of(config).rate?;
        let counts = before.as_ref().map(|before| before.counts).unwrap_or_default();
        let kept = before.filter(|before| before.bucket.rate() == rate);
        kept.or_else(|| Some(Box::new(Self { bucket: Bucket::new(rate), counts })))
    }
}

impl IngestState {
    /// What the rate limit has kept out.
    pub fn rate_counts(&self) -> RateCounts {
        self.limiter.as_ref().map(|limiter| limiter.counts).unwrap_or_default()
    }
}

impl Turn<'_> {
    /// Whether the next message would not pass.
    pub(super) fn is_above_rate(&self) -> bool {
        self.ingest.limiter.as_ref().is_some_and(|limiter| limiter.bucket.is_empty(self.began))
    }

    /// Charges messages that pass or fail together, and whose publisher waits at `reply`. Returns
    /// whether they pass.
    #[inline]
    pub(super) fn charge<'a>(
        &mut self,
        messages: impl IntoIterator<Item = Incoming<'a>>,
        reply: &[u8],
    ) -> bool {
        let Some(limiter) = &mut self.ingest.limiter else { return true };
        let mut charge = Charge { msgs: 0, bytes: 0 };
        for message in messages {
            charge.msgs += 1;
            charge.bytes += message.headers.len() + message.payload.len();
        }
        if limiter.bucket.take(charge, self.began) {
            return true;
        }
        let RateCounts { refused, dropped } = &mut limiter.counts;
        let count = if reply.is_empty() || self.rules.config.no_ack { dropped } else { refused };
        *count += charge.msgs as u64;
        false
    }
}
