//! The connection to an origin behind a leaf node or a gateway. When it returns, the origin may
//! have restarted and lost the consumer, so the usual timeouts would only delay the copy. So
//! they would after an origin has lost its leader.

use crate::base::Mono;
use std::ops::ControlFlow;
use std::time::Duration;

/// The interval between checks whether the origin's API has subscribers.
pub const POLL: Duration = Duration::from_secs(1);
/// The timeout for a heartbeat or a response after a connection has returned.
const SOON: Duration = Duration::from_millis(2500);
/// The time that a restarted origin gets to become ready, as by an election.
const STARTING: Duration = Duration::from_secs(15);
/// A consumer that is lost again within this time may be on a link so slow that one message outlasts [`SOON`].
const STEADY: Duration = Duration::from_secs(20);
/// A request within this time after a leadership transfer may meet another, and reach neither leader.
const TRANSFER: Duration = Duration::from_millis(300);
/// The timeout of such a request, and the least time until the next.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(400);
const TRANSFER_PAUSE: Duration = Duration::from_millis(100);

/// A consumer that is silent for this long after an election has ended with the last leader, or has nothing
/// to lose by a new request.
pub const AFTER_ELECTION: Duration = Duration::from_millis(300);

/// What is known about the way to an origin.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    /// Whether the origin's API had subscribers at the last check.
    is_up: Option<bool>,
    /// When a connection that may lead to the origin was last made.
    joined: Option<Mono>,
    /// When a consumer was last lost.
    lost: Option<Mono>,
    /// When the stream, or its consumer within this cluster, last changed its server.
    handed_over: Option<Mono>,
    /// When the origin has elected a leader, until that is acted on.
    elected: Option<Mono>,
}

impl Link {
    /// Notes a new connection.
    pub fn join(&mut self, now: Mono) {
        self.joined = Some(now);
    }

    /// Notes the result of a check. Returns whether the API is back.
    pub fn note(&mut self, is_up: bool) -> bool {
        self.is_up.replace(is_up) == Some(false) && is_up
    }

    /// Whether a failed request may only mean that the origin is still starting.
    pub fn is_starting(&self, now: Mono) -> bool {
        self.is_up == Some(true) && self.joined.is_some_and(|at| now < at.after(STARTING))
    }

    /// Notes that a consumer has stopped delivering.
    pub fn lose(&mut self, now: Mono) {
        self.lost = Some(now);
    }

    /// Whether an unanswered request may only mean that the origin is electing its next leader.
    pub fn is_electing(&self, now: Mono) -> bool {
        self.lost.is_some_and(|at| now < at.after(STARTING))
    }

    /// Notes that the stream, or its consumer within this cluster, changes its server.
    pub fn note_transfer(&mut self, now: Mono) {
        (self.lost, self.handed_over) = (Some(now), Some(now));
    }

    /// Notes that the origin has a new leader.
    pub fn note_election(&mut self, now: Mono) {
        self.elected.get_or_insert(now);
    }

    /// Breaks if the consumer has to be requested again: the origin was last heard or asked before an
    /// election. Otherwise tells when to check again.
    pub fn check_election(
        &mut self,
        now: Mono,
        last: Option<Mono>,
    ) -> ControlFlow<(), Option<Mono>> {
        let Some(elected) = self.elected.take_if(|at| now >= at.after(AFTER_ELECTION)) else {
            return ControlFlow::Continue(self.elected.map(|at| at.after(AFTER_ELECTION)));
        };
        if last.is_none_or(|at| at > elected) {
            return ControlFlow::Continue(None);
        }
        self.note_transfer(now);
        ControlFlow::Break(())
    }

    fn meets_transfer(&self, asked: Mono) -> bool {
        self.handed_over.is_some_and(|at| asked < at.after(TRANSFER))
    }

    /// The earliest time for the request after one that was sent at `asked`.
    pub fn next_request(&self, asked: Mono, usual: Duration) -> Mono {
        asked.after(if self.meets_transfer(asked) { TRANSFER_PAUSE } else { usual })
    }

    /// The timeout of a request that was sent at `asked`.
    pub fn timeout(&self, asked: Mono, usual: Duration) -> Duration {
        if self.meets_transfer(asked) {
            TRANSFER_TIMEOUT
        } else if self.is_starting(asked) || self.is_electing(asked) {
            SOON
        } else {
            usual
        }
    }

    /// The timeout of a consumer that was last heard at `heard`. No advisory tells of the elections of
    /// an origin that `is_external`, so only its missing heartbeats do.
    pub fn silence(&self, heard: Mono, is_external: bool, usual: Duration) -> Duration {
        let was_steady = is_external && self.lost.is_none_or(|at| heard >= at.after(STEADY));
        if was_steady || self.joined.is_some_and(|at| heard < at) { SOON } else { usual }
    }
}
