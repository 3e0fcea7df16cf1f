//! Push consumers: interest in the deliver subject, heartbeats and flow control.

use super::status::Idle;
use super::{Core, Outlet};
use crate::model::AckPolicy;

/// The largest flow control window, in bytes.
const WINDOW: u64 = 32 * 1024 * 1024;
/// The window starts at this fraction of the maximum, and doubles with each reply.
const FIRST_PART: u64 = 16;

/// The state of a push consumer: interest, heartbeats and flow control.
#[derive(Debug)]
pub struct Push {
    /// The deliver subject has subscriptions.
    active: bool,
    /// The heartbeat interval; 0 means none.
    every: i64,
    next: i64,
    /// The consumer sequences that deferred messages have taken since the last delivery. Heartbeats
    /// leave them out, or clients would report missed messages.
    pub(super) unsent: u64,
    window: Option<Box<Window>>,
}

/// The flow control window: bytes that may be sent before the client has to reply.
#[derive(Debug)]
struct Window {
    size: u64,
    /// Bytes that were sent.
    sent: u64,
    /// The outstanding flow control request.
    asked: Option<FlowControlRequest>,
}

#[derive(Debug)]
struct FlowControlRequest {
    reply: Box<[u8]>,
    /// Bytes that the reply confirms.
    bytes: u64,
}

impl Push {
    /// Begins without subscriptions.
    pub fn new(every: i64, flow_control: bool) -> Self {
        let window = Window { size: WINDOW / FIRST_PART, sent: 0, asked: None };
        let window = flow_control.then(|| Box::new(window));
        Self { active: false, every, next: 0, unsent: 0, window }
    }

    /// Whether something can be delivered now.
    pub fn ready(&self) -> bool {
        self.active && self.window.as_ref().is_none_or(|window| window.sent <= window.size)
    }

    /// When the next heartbeat is due.
    pub fn next_heartbeat(&self) -> Option<i64> {
        (self.active && self.every > 0).then_some(self.next)
    }
}

impl Core {
    /// Whether the deliver subject has subscriptions.
    pub fn is_active(&self) -> bool {
        self.push.as_ref().is_some_and(|push| push.active)
    }

    /// Notes whether the deliver subject has subscriptions.
    pub fn set_active(&mut self, active: bool, now: i64) {
        let Some(push) = &mut self.push else { return };
        if push.active != active {
            push.active = active;
            push.next = now.saturating_add(push.every);
            self.last_used = now;
        }
    }

    /// The idle heartbeat.
    pub(super) fn idle(&self) -> Idle {
        let window = self.push.as_ref().and_then(|push| push.window.as_ref());
        let asked = window.and_then(|window| window.asked.as_ref());
        let unsent = self.push.as_ref().map_or(0, |push| push.unsent);
        Idle {
            consumer_seq: self.delivered.consumer_seq.saturating_sub(unsent),
            stream_seq: self.next.saturating_sub(1),
            stalled: asked.map(|asked| asked.reply.clone()).unwrap_or_default(),
        }
    }

    /// Sends the heartbeat that is due.
    pub(super) fn send_heartbeat(&mut self, now: i64, out: &mut dyn Outlet) {
        let idle = self.idle();
        let Some(push) = &mut self.push else { return };
        if push.next_heartbeat().is_none_or(|at| at > now) {
            return;
        }
        push.next = now.saturating_add(push.every);
        idle.send(self.config.deliver_subject.as_bytes(), out);
        // With `ack_policy: flow_control`, the last messages are acknowledged only after one more
        // request.
        if self.config.ack_policy == AckPolicy::FlowControl && !self.pending.is_empty() {
            self.ask(out);
        }
    }

    /// Sends a heartbeat that counts one delivery too many. That is the only message for which the
    /// mirrors and sources of all releases ask for a new consumer.
    pub fn announce_gap(&self, out: &mut dyn Outlet) {
        let idle = self.idle();
        let ahead = Idle { consumer_seq: idle.consumer_seq + 1, ..idle };
        ahead.send(self.config.deliver_subject.as_bytes(), out);
    }

    /// Counts delivered bytes for flow control.
    pub(super) fn pushed(&mut self, bytes: usize, now: i64, out: &mut dyn Outlet) {
        let Some(push) = &mut self.push else { return };
        (push.next, push.unsent) = (now.saturating_add(push.every), 0);
        let Some(window) = &mut push.window else { return };
        let bytes = bytes as u64;
        window.sent += bytes;
        if let Some(asked) = &mut window.asked {
            if window.sent - asked.bytes >= window.size {
                asked.bytes += bytes;
            }
            return;
        }
        let most = usize::try_from(self.config.max_ack_pending).unwrap_or(0);
        let full = self.config.ack_policy == AckPolicy::FlowControl
            && most > 0
            && self.pending.len() >= most;
        if window.sent > window.size / 2 || full {
            self.ask(out);
        }
    }

    /// Sends a flow control request.
    pub(super) fn ask(&mut self, out: &mut dyn Outlet) {
        let Some(window) = self.push.as_mut().and_then(|push| push.window.as_mut()) else { return };
        if window.asked.is_some() {
            return;
        }
        let mut reply = self.names.flow();
        reply.extend_from_slice(&out.unique().as_bytes()[..4]);
        let to = self.config.deliver_subject.as_bytes();
        out.send(to, &reply, b"NATS/1.0 100 FlowControl Request\r\n\r\n", b"");
        window.asked = Some(FlowControlRequest { reply: reply.into(), bytes: window.sent });
    }

    /// Handles a flow control reply. Returns whether it answers the latest request.
    pub fn answered(&mut self, subject: &[u8]) -> bool {
        let Some(window) = self.push.as_mut().and_then(|push| push.window.as_mut()) else {
            return false;
        };
        let Some(asked) = window.asked.take_if(|asked| *asked.reply == *subject) else {
            return false;
        };
        window.size = (window.size * 2).min(WINDOW);
        window.sent = window.sent.saturating_sub(asked.bytes);
        true
    }
}
