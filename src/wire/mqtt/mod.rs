//! The packets of MQTT 3.1.1.
//!
//! ```text
//! packet.rs      splits the first packet off the input; validates the fixed header
//! fields.rs      the fields that packets consist of
//! connect.rs     CONNECT
//! publish.rs     PUBLISH, in both directions
//! subscribe.rs   SUBSCRIBE and UNSUBSCRIBE
//! answer.rs      the acks and PINGRESP that a server sends
//! topic.rs       conversion between topics and subjects
//! sparkplug.rs   Sparkplug B birth and death messages
//! ```
//!
//! Error messages are for the log and match upstream's.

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

/// Quality of service: at most once (0), at least once (1), or exactly once (2).
pub type Qos = u8;

/// The packet identifier of a PUBACK, PUBREC, PUBREL or PUBCOMP.
///
/// # Errors
/// If the identifier is missing or 0.
pub fn identifier(body: &[u8]) -> Result<u16, Malformed> {
    Fields::new(body).identifier()
}
