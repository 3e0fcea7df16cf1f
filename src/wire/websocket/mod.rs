//! WebSocket (RFC 6455) with compressed messages (RFC 7692), on the side of the server.
//!
//! ```text
//! handshake.rs  the HTTP request that asks for WebSocket, and its answer
//! frame.rs      heads of frames, masks, the contents of close frames
//! deflate.rs    compression of messages
//! receive.rs    from received frames to the bytes in their messages
//! send.rs       from bytes to frames
//! ```
//!
//! NATS uses messages as a stream of bytes: operations may begin and end anywhere in them.

mod deflate;
mod frame;
pub mod handshake;
mod receive;
mod send;
#[cfg(test)]
mod tests;

pub use deflate::{Deflater, InflateError};
pub use frame::{
    BadFrame, CONTROL_MAX, Close, HEAD_MAX, Head, Opcode, close_payload, control, mask, status,
};
pub use receive::{Answers, Ended, Received, Receiver};
pub use send::Framing;
