//! Answers PINGREQs: in their turn, or before it if the packets ahead of them wait for long.

use super::Connection;
use crate::base::Mono;
use crate::base::limits::READ_SCRATCH;
use crate::conn::input::poll_once;
use crate::wire::mqtt::answer::PINGRESP;
use crate::wire::mqtt::{Split, kind};
use std::ops::Range;
use std::time::Duration;

/// How much input is searched for a PINGREQ, and how much is read at once for that.
const AHEAD: (usize, usize) = (4 * READ_SCRATCH, 16 << 10);

/// The search for a PINGREQ behind packets that wait.
#[derive(Debug, Default)]
pub(super) struct Pings {
    keep_alive_s: u16,
    /// Whether the last search has found one, which is still unanswered.
    is_found: bool,
    next_search: Mono,
}

impl Pings {
    pub(super) fn new(keep_alive_s: u16, now: Mono) -> Self {
        let next_search = now.after(Duration::from_secs(keep_alive_s.into()) / 4);
        Self { keep_alive_s, is_found: false, next_search }
    }
}

impl Connection {
    pub(super) fn answer_ping(&mut self) {
        self.trace_in("PINGREQ", String::new);
        self.client.send(&PINGRESP);
        self.pings.is_found = false;
    }

    /// Answers a PINGREQ that has waited for a quarter of the keep-alive, since its client would give the
    /// connection up. Others keep their turn: a client may take the answer for a sign that all before it is done.
    pub(super) async fn answer_late_pings(&mut self) {
        let now = self.inner.who.hub.env.clock().now();
        let keep_alive = Duration::from_secs(self.pings.keep_alive_s.into());
        if keep_alive.is_zero() || now < self.pings.next_search {
            return;
        }
        self.pings.next_search = now.after(keep_alive / 4);
        self.input.drain(..std::mem::take(&mut self.at));
        let mut buffer = vec![0; AHEAD.1];
        // The end of the connection shows again when its turn has come.
        while self.input.len() < AHEAD.0
            && let Some(Ok(len @ 1..)) =
                poll_once(|cx| self.client.endpoint.out.poll_read(cx, &mut buffer)).await
        {
            self.input.extend_from_slice(&buffer[..len]);
            self.resume = true;
        }
        match self.first_ping() {
            Some(ping) if self.pings.is_found => {
                self.input.drain(ping);
                self.answer_ping();
            }
            found => self.pings.is_found = found.is_some(),
        }
    }

    fn first_ping(&self) -> Option<Range<usize>> {
        let mut at = 0;
        loop {
            let rest = self.input.get(at..).filter(|rest| !rest.is_empty())?;
            let Ok(Split::Packet { kind, len, .. }) = self.split(rest) else { return None };
            if kind == kind::PINGREQ {
                return Some(at..at + len);
            }
            at += len;
        }
    }
}
