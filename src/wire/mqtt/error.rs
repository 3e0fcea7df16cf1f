//! Why a packet is refused.

use super::{Qos, Reason};
use crate::base::limits::{
    MQTT_ALIASES_MAX, MQTT_CLIENT_ID_MAX, MQTT_FILTERS_MAX, MQTT_RECEIVE_MAX, MQTT_SUBJECT_MAX,
};
use crate::base::text::quote;
use thiserror::Error;

/// Why a packet is refused. The client is disconnected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[allow(missing_docs)]
pub enum Malformed {
    #[error("malformed variable int")]
    Length,
    #[error("invalid fixed header flags {flags:x} for packet type {kind:x}")]
    Flags { flags: u8, kind: u8 },
    #[error("invalid remaining length {len} for packet type {kind:x}")]
    RemainingLength { len: usize, kind: u8 },
    #[error("invalid remaining length {0} for PUBLISH packet")]
    PublishLength(usize),
    #[error("received unknown packet type {0}")]
    Kind(u8),
    #[error("MQTT clients over websocket must connect to the Websocket port, not the MQTT port")]
    Websocket,
    #[error("the first packet should be a CONNECT (16), got {0}")]
    NotConnect(u8),
    #[error("received a second CONNECT packet")]
    SecondConnect,
    #[error("error reading {0}: EOF")]
    Missing(&'static str),
    #[error("error reading {0}: unexpected EOF")]
    Cut(&'static str),
    #[error("invalid utf8 for {field} {}", quote(.text))]
    Utf8 { field: &'static str, text: Vec<u8> },
    #[error("invalid null character in {field} {}", quote(.text))]
    Null { field: &'static str, text: Vec<u8> },
    #[error("invalid character in {field} {}", quote(.text))]
    Character { field: &'static str, text: Vec<u8> },
    #[error("expected connect packet with protocol name \"MQTT\", got {}", quote(.0))]
    Protocol(Vec<u8>),
    #[error("unacceptable protocol version of {0}")]
    Version(u8),
    #[error("connect flags reserved bit not set to 0")]
    ReservedFlag,
    #[error("if Will flag is set to 0, Will QoS must be 0 too, got {0}")]
    QosWithoutWill(Qos),
    #[error("if Will flag is set to 0, Will Retain flag must be 0 too")]
    RetainWithoutWill,
    #[error("if Will flag is set to 1, Will QoS can be 0, 1 or 2, got {0}")]
    WillQos(Qos),
    #[error("server does not accept QoS2 for Will messages")]
    WillQos2,
    #[error("password flag set but username flag is not")]
    PasswordWithoutUser,
    #[error("when client ID is empty, clean session flag must be set to 1")]
    NoClientId,
    #[error("empty Will topic not allowed")]
    NoWillTopic,
    #[error("topic cannot be empty")]
    NoTopic,
    #[error("topic filter cannot be empty")]
    NoFilter,
    #[error("character not supported for MQTT topics")]
    TopicCharacter,
    #[error("topic too long: its subject has {0} bytes, and the limit is {MQTT_SUBJECT_MAX}")]
    LongTopic(usize),
    #[error("topics under $MQTT/ are reserved for the server")]
    Reserved,
    #[error("client ID too long: it has {0} bytes, and the limit is {MQTT_CLIENT_ID_MAX}")]
    LongClientId(usize),
    #[error("wildcards not allowed in publish's topic: {}", quote(.0))]
    Wildcard(Vec<u8>),
    #[error("packet identifier cannot be 0")]
    Identifier,
    #[error("with QoS={0}, packet identifier cannot be 0")]
    PublishIdentifier(Qos),
    #[error("QoS={0} is invalid in MQTT")]
    Qos(Qos),
    #[error("QoS=2 is disabled for PUBLISH messages")]
    Qos2,
    #[error("subscribe QoS value must be 0, 1 or 2, got {0}")]
    SubscribeQos(Qos),
    #[error("{0}subscribe protocol must contain at least 1 topic filter")]
    NoFilters(&'static str),
    #[error(
        "{0}subscribe protocol has more than {MQTT_FILTERS_MAX} topic filters: send them in several packets"
    )]
    ManyFilters(&'static str),
    #[error("a wildcard must be a whole level of the topic filter, and # the last one")]
    PartialWildcard,
    #[error(
        "a shared subscription needs the form $share/<name>/<filter>, without wildcards in the name"
    )]
    Share,
    #[error("a shared subscription cannot have the option \"no local\"")]
    SharedNoLocal,
    #[error("invalid subscription options {0:#x}")]
    SubscribeOptions(u8),
    #[error("unknown property {0:#x}")]
    UnknownProperty(u8),
    #[error("property {0:?} is not allowed in this packet")]
    MisplacedProperty(&'static str),
    #[error("property {0:?} is repeated")]
    RepeatedProperty(&'static str),
    #[error("invalid value of property {0:?}")]
    PropertyValue(&'static str),
    #[error("invalid reason code {0:#x}")]
    ReasonCode(u8),
    #[error("{0} bytes follow the last field of the packet")]
    Trailing(usize),
    #[error("enhanced authentication is not supported: log in with a password, a token or a JWT")]
    AuthMethod,
    #[error("topic alias {0} is not between 1 and {MQTT_ALIASES_MAX}")]
    AliasRange(u16),
    #[error("topic alias {0} has no topic on this connection")]
    UnknownAlias(u16),
    #[error("more than {MQTT_RECEIVE_MAX} messages await their PUBREL")]
    ReceiveMaximum,
    #[error("the ack for packet identifier {0} does not fit the QoS of its message")]
    WrongAck(u16),
    #[error("DISCONNECT cannot set a session expiry if that of the CONNECT was 0")]
    LateExpiry,
}

impl Malformed {
    /// What a client of MQTT 5 is told.
    pub fn reason(&self) -> Reason {
        use Malformed::*;
        match self {
            Character { .. } | LongClientId(_) => Reason::BAD_CLIENT_ID,
            AuthMethod => Reason::BAD_AUTH_METHOD,
            WillQos2 | Qos2 => Reason::QOS_UNSUPPORTED,
            NoWillTopic | TopicCharacter | LongTopic(_) | Wildcard(_) => Reason::BAD_TOPIC,
            AliasRange(_) => Reason::BAD_ALIAS,
            ReceiveMaximum => Reason::RECEIVE_MAXIMUM,
            ManyFilters(_) => Reason::QUOTA,
            Kind(1..)
            | SecondConnect
            | NoTopic
            | Identifier
            | PublishIdentifier(_)
            | NoFilters(_)
            | SubscribeQos(_)
            | SubscribeOptions(..0x40)
            | SharedNoLocal
            | RepeatedProperty(_)
            | PropertyValue(_)
            | ReasonCode(_)
            | UnknownAlias(_)
            | WrongAck(_)
            | LateExpiry => Reason::PROTOCOL_ERROR,
            _ => Reason::MALFORMED,
        }
    }
}
