//! The packets of MQTT 3.1, 3.1.1 and 5.
//!
//! ```text
//! packet.rs       splits the first packet off the input; validates the fixed header
//! fields.rs       the fields that packets consist of
//! properties.rs   the properties of MQTT 5, and where each may stand
//! reason.rs       the reason codes of MQTT 5
//! connect.rs      CONNECT
//! publish.rs      PUBLISH, in both directions
//! ack.rs          PUBACK, PUBREC, PUBREL and PUBCOMP, in both directions
//! subscribe.rs    SUBSCRIBE and UNSUBSCRIBE
//! disconnect.rs   a client's DISCONNECT
//! answer.rs       the packets that only a server sends
//! topic.rs        conversion between topics and subjects
//! copies.rs       the stored copies of messages with QoS 1 and 2
//! domain.rs       the JetStream domain that a stored message is meant for
//! sparkplug.rs    Sparkplug B birth and death messages
//! ```
//!
//! Error messages are for the log and match upstream's.

mod ack;
pub mod answer;
pub mod connect;
pub mod copies;
mod disconnect;
pub mod domain;
mod error;
mod fields;
pub mod packet;
pub mod properties;
pub mod publish;
pub mod publish_options;
mod reason;
pub mod sparkplug;
pub mod subscribe;
#[cfg(test)]
mod tests;
pub mod topic;

pub use ack::Ack;
pub use connect::{Connect, Refused, Will};
pub use disconnect::Disconnect;
pub use error::Malformed;
pub use packet::{Split, kind, split, split_3_1};
pub use properties::{Place, Properties, Property};
pub use publish::Publish;
pub use reason::Reason;
pub use subscribe::{Filter, Subscribe, Unsubscribe};

use fields::Fields;

/// Quality of service: at most once (0), at least once (1), or exactly once (2).
pub type Qos = u8;

/// The protocol of a connection, which its CONNECT names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1.1 and 3.1.
    #[default]
    V3,
    /// MQTT 5.0.
    V5,
}
