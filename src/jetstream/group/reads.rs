//! Reads that see every committed entry, without an entry of their own (Raft's ReadIndex).
//!
//! The leader sends a heartbeat whose reply subject names its term and the read's round. Responses of
//! a quorum prove that nobody else led when the read began. Upstream's followers respond, too.

use super::Group;
use super::input::ROUNDS;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The most reads that wait for a quorum; further ones are refused.
const WAITING_MAX: usize = 10_000;

/// A term, and a round of its leader.
type Round = (u64, u64);

/// The reads that wait for a quorum, oldest first.
#[derive(Debug, Default)]
pub struct Reads(VecDeque<(Round, oneshot::Sender<()>)>);

impl Reads {
    /// The next read that began with `round` or earlier.
    pub fn pop_confirmed(&mut self, round: Round) -> Option<oneshot::Sender<()>> {
        self.0.pop_front_if(|(own, _)| *own <= round).map(|(_, reader)| reader)
    }
}

/// The reply subject of a round's heartbeat, below that of other entries.
pub fn reply_subject(answers: &[u8], (term, round): Round) -> Vec<u8> {
    [answers, format!(".{term}.{round}").as_bytes()].concat()
}

/// The round that a response to `subject` confirms. Rounds count anew in each term.
pub fn round_of(subject: &[u8], term: u64) -> Option<u64> {
    let mut numbers = std::str::from_utf8(subject).ok()?.rsplit('.').map(str::parse::<u64>);
    let round = numbers.next()?.ok()?;
    (numbers.next()? == Ok(term)).then_some(round)
}

impl Group {
    /// Completes once a quorum has confirmed this leader and the owner has applied all that is
    /// committed by now. Fails if this member does not lead, or steps down first. Do not call it
    /// from within a delivery.
    pub fn confirm_read(&self) -> oneshot::Receiver<()> {
        let (reader, confirmed) = oneshot::channel();
        self.drive_outside_delivery(|state, now| {
            // Subscribe at the first read, since most groups never have one.
            if !state.subs.iter().any(|sub| sub.sid() == ROUNDS) {
                let pattern = [&self.subjects.answers[..], b".*.*"].concat();
                state.subs.push(self.subscribe(&pattern, ROUNDS));
            }
            if state.reads.0.len() < WAITING_MAX
                && let Ok(round) = state.core.read(now)
            {
                state.reads.0.push_back(((state.core.term(), round), reader));
            }
        });
        confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_confirms_a_round_of_its_own_term_only() {
        let subject = reply_subject(b"$NRG.R.abcdefgh", (3, 7));
        assert_eq!(round_of(&subject, 3), Some(7));
        assert_eq!(round_of(&subject, 4), None);
    }
}
