//! The packets of MQTT 3.1.1.
//!
//! ```text
//! packet.rs      splits the first packet off the input; what may stand in its first byte
//! fields.rs      the fields that packets consist of
//! connect.rs     CONNECT
//! publish.rs     PUBLISH, in both directions
//! subscribe.rs   SUBSCRIBE and UNSUBSCRIBE
//! answer.rs      the short packets that a server sends
//! topic.rs       topics as subjects, and back
//! sparkplug.rs   what Sparkplug B asks of a server
//! ```
//!
//! The texts of errors are upstream's, for the log.

pub mod answer;
pub mod connect;
mod error;
mod fields;
pub mod packet;
pub mod publish;
pub mod sparkplug;
pub mod subscribe;
#[cfg(test)]
mod tests;
pub mod topic;

pub use connect::{Connect, Refused, Will};
pub use error::Malformed;
pub use packet::{Split, kind, split};
pub use publish::Publish;
pub use subscribe::Filter;

use fields::Fields;

/// How surely a message arrives: at most once, at least once, exactly once.
pub type Qos = u8;

/// The packet identifier of a PUBACK, PUBREC, PUBREL or PUBCOMP.
///
/// # Errors
/// If there is none.
pub fn identifier(body: &[u8]) -> Result<u16, Malformed> {
    Fields::new(body).identifier()
}
