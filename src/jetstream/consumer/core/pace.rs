//! Slows deliveries down, for `rate_limit_bps` and for `replay_policy: original`.

use super::Core;
use crate::store::stream::StoredMessage;

const SECOND: i64 = 1_000_000_000;
/// Replay ignores gaps up to this many nanoseconds.
const BURST: i64 = 1_000_000;

/// How fast a consumer delivers.
#[derive(Debug, Default)]
pub struct Pace {
    /// Bytes per second; 0 means no limit.
    rate: i64,
    /// The allowed burst, as time at that rate.
    ahead: i64,
    /// The time at which the rate covers all bytes delivered so far.
    within: i64,
    /// How long the next message takes at that rate.
    takes: i64,
    replay: Option<Replay>,
    waits_until: Option<i64>,
}

/// The state of a replay at the original speed.
#[derive(Debug)]
struct Replay {
    /// The last sequence to replay; later messages are delivered as they arrive.
    until: u64,
    /// When the previous message was stored, and when it was delivered.
    last: Option<(i64, i64)>,
}

impl Pace {
    /// Whether it is time to deliver the message.
    pub fn allows(&mut self, message: &StoredMessage, now: i64) -> bool {
        if self.rate > 0 {
            let size = message.subject().len() + message.headers().len() + message.payload().len();
            let size = i64::try_from(size).unwrap_or(i64::MAX).min(i64::MAX / SECOND);
            self.takes = size * SECOND / self.rate;
        }
        // A message larger than the burst waits until the whole burst is available.
        let mut at = self.within.saturating_add(self.takes.min(self.ahead));
        self.replay.take_if(|replay| message.seq > replay.until);
        if let Some((stored, delivered)) = self.replay.as_ref().and_then(|replay| replay.last) {
            let gap = message.time_ns.saturating_sub(stored);
            if gap > BURST {
                at = at.max(delivered.saturating_add(gap));
            }
        }
        self.waits_until = (at > now).then_some(at);
        self.waits_until.is_none()
    }

    /// Records the delivery of the message that [`Pace::allows`] last accepted.
    pub fn sent(&mut self, stored_ns: i64, now: i64) {
        if let Some(replay) = &mut self.replay {
            replay.last = Some((stored_ns, now));
        }
        if self.rate > 0 {
            self.within = self.within.max(now - self.ahead).saturating_add(self.takes);
        }
    }

    /// Ends a wait that is over. Until then it counts as a deadline, even one in the past, or a slow
    /// turn would leave no timer behind.
    pub fn tick(&mut self, now: i64) {
        self.waits_until.take_if(|at| *at <= now);
    }

    /// When the next message may be delivered, if one waits for that.
    pub fn waits_until(&self) -> Option<i64> {
        self.waits_until
    }
}

impl Core {
    /// Applies `rate_limit_bps` with a burst of this many bytes. A rate of 0 means no limit.
    pub fn limit_rate(&mut self, burst: u32, now: i64) {
        let bits = self.config.rate_limit_bps;
        if bits == 0 && self.pace.is_none() {
            return;
        }
        let pace = self.pace.get_or_insert_default();
        pace.rate = i64::try_from(bits / 8).unwrap_or(i64::MAX).max(i64::from(bits > 0));
        pace.ahead = (i64::from(burst) * SECOND).checked_div(pace.rate).unwrap_or(0);
        (pace.within, pace.takes) = (now - pace.ahead, 0);
    }

    /// Replays the messages up to `until` with their original intervals.
    pub fn replay(&mut self, until: u64) {
        self.pace.get_or_insert_default().replay = Some(Replay { until, last: None });
    }
}
