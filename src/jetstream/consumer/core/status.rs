//! Status messages and idle heartbeats.

use super::Outlet;
use std::fmt::Write;

/// Sends `NATS/1.0 <text>` without further headers.
pub fn send(text: &str, to: &[u8], out: &mut dyn Outlet) {
    let headers = format!("NATS/1.0 {text}\r\n\r\n");
    out.send(to, b"", headers.as_bytes(), b"");
}

/// The status that ends a pull request.
#[derive(Clone, Copy, Debug)]
pub struct PullStatus {
    /// Code and text.
    pub text: &'static str,
    /// Messages that the request still wanted.
    pub messages: i64,
    /// Bytes that the request had left.
    pub bytes: i64,
}

impl PullStatus {
    /// Sends the status.
    pub fn send(&self, to: &[u8], out: &mut dyn Outlet) {
        let Self { text, messages, bytes } = self;
        let headers = format!(
            "NATS/1.0 {text}\r\nNats-Pending-Messages: {messages}\r\nNats-Pending-Bytes: {bytes}\r\n\r\n"
        );
        out.send(to, b"", headers.as_bytes(), b"");
    }
}

/// An idle heartbeat.
#[derive(Clone, Debug)]
pub struct Idle {
    /// Sequence of the last delivery.
    pub consumer_seq: u64,
    /// Sequence of the stream up to which all is delivered.
    pub stream_seq: u64,
    /// The reply subject of the outstanding flow control request; empty if none.
    pub stalled: Box<[u8]>,
}

impl Idle {
    /// Sends the heartbeat.
    pub fn send(&self, to: &[u8], out: &mut dyn Outlet) {
        out.send(to, b"", self.headers().as_bytes(), b"");
    }

    /// The heartbeat's header block.
    pub fn headers(&self) -> String {
        let mut headers = format!(
            "NATS/1.0 100 Idle Heartbeat\r\nNats-Last-Consumer: {}\r\nNats-Last-Stream: {}\r\n",
            self.consumer_seq, self.stream_seq
        );
        if !self.stalled.is_empty() {
            let stalled = String::from_utf8_lossy(&self.stalled);
            // Writing to a string does not fail.
            let _ = write!(headers, "Nats-Consumer-Stalled: {stalled}\r\n");
        }
        headers + "\r\n"
    }
}
