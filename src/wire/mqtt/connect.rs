//! Decodes and encodes the MQTT CONNECT packet.

use super::answer::code;
use super::fields::{text, write_bytes};
use super::packet::frame;
use super::properties::{encode, write_all};
use super::{Fields, Malformed, Place, Properties, Property, Qos, Version, kind};
use crate::base::limits::MQTT_CLIENT_ID_MAX;
use crate::base::secret::Secret;

/// A CONNECT packet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connect {
    /// The protocol of the connection.
    pub version: Version,
    /// It is MQTT 3.1, which differs from 3.1.1 in a few flags.
    pub is_3_1: bool,
    /// The client is another broker, and wants its subscriptions to have "no local" and "retain as
    /// published". This is Mosquitto's extension of the versions before 5.
    pub is_bridge: bool,
    /// Empty if the server is to assign the id.
    pub client_id: String,
    /// An existing session is discarded. In MQTT 3.1.1 the new one also ends with the connection.
    pub clean: bool,
    /// Keep-alive interval in seconds; 0 disables it.
    pub keep_alive_s: u16,
    /// The message to publish if the connection breaks.
    pub will: Option<Will>,
    /// User name.
    pub user: Option<String>,
    /// Password.
    pub password: Option<Secret>,
    /// How long the session outlives the connection.
    pub session_expiry_s: u32,
    /// Most messages with QoS 1 and 2 that the client takes at once.
    pub receive_max: Option<u16>,
    /// The largest packet that the client takes.
    pub packet_max: Option<u32>,
    /// The highest topic alias that the client takes.
    pub alias_max: u16,
    /// The client asks for a prefix for its response topics.
    pub wants_response_info: bool,
}

/// The message that the server publishes if the client leaves without DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Will {
    pub topic: Vec<u8>,
    pub payload: Vec<u8>,
    pub qos: Qos,
    pub retain: bool,
    pub delay_s: u32,
    /// The encoded properties of the message, so without the delay.
    pub properties: Vec<u8>,
}

/// A CONNECT that is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The version, if parsing got that far.
    pub version: Version,
    /// The code for a CONNACK of MQTT 3.1.1; `None` if such a client gets none.
    pub code: Option<u8>,
    /// The client id; empty if parsing failed before it.
    pub client_id: String,
    /// The largest packet that the client takes, if parsing got that far.
    pub packet_max: Option<u32>,
    /// The cause.
    pub problem: Malformed,
}

/// The bit of the protocol level that marks a bridge.
const BRIDGE: u8 = 0x80;

const CLEAN: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USER: u8 = 0x80;

impl Connect {
    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed, or has a will with QoS 2 while the server `refuses_qos2`.
    pub fn read(body: &[u8], refuses_qos2: bool) -> Result<Self, Refused> {
        let (mut connect, mut code) = (Self::default(), None);
        match connect.read_fields(Fields::new(body), refuses_qos2, &mut code) {
            Ok(()) => Ok(connect),
            Err(problem) => {
                let Self { version, client_id, packet_max, .. } = connect;
                Err(Refused { version, code, client_id, packet_max, problem })
            }
        }
    }

    /// On failure, sets `code` if the client should get a CONNACK.
    fn read_fields(
        &mut self,
        mut fields: Fields<'_>,
        refuses_qos2: bool,
        code: &mut Option<u8>,
    ) -> Result<(), Malformed> {
        let mut refuse = |with: u8, problem: Malformed| {
            *code = Some(with);
            problem
        };
        self.is_3_1 = match fields.bytes("protocol name")? {
            b"MQTT" => false,
            b"MQIsdp" => true,
            other => return Err(Malformed::Protocol(other.to_vec())),
        };
        let level = fields.byte("protocol level")?;
        self.is_bridge = level & BRIDGE != 0;
        self.version = match (self.is_3_1, level & !BRIDGE) {
            (true, 3) | (false, 4) => Version::V3,
            (false, 5) if !self.is_bridge => Version::V5,
            _ => return Err(refuse(code::VERSION, Malformed::Version(level))),
        };
        let (flags, is_v3) = (fields.byte("flags")?, self.version == Version::V3);
        self.keep_alive_s = fields.number("keep alive")?;
        // The properties come before any other check, since they limit the size of a refusal.
        self.apply(fields.properties(self.version, Place::Connect)?.unwrap_or_default())?;
        let (qos, retain) = will_options(flags)?;
        if refuses_qos2 && qos == 2 {
            return Err(refuse(code::WILL_QOS2, Malformed::WillQos2));
        }
        if is_v3 && flags & (USER | PASSWORD) == PASSWORD {
            return Err(Malformed::PasswordWithoutUser);
        }
        self.clean = flags & CLEAN != 0;
        self.set_client_id(fields.bytes("client ID")?).map_err(|e| refuse(code::CLIENT_ID, e))?;
        if flags & WILL != 0 {
            self.will = Some(Will::read(self.version, &mut fields, qos, retain)?);
        }
        // MQTT 3.1 lets a client leave out the credentials that its flags announce.
        let has = |flag, rest: &Fields<'_>| flags & flag != 0 && !(self.is_3_1 && rest.is_empty());
        if has(USER, &fields) {
            let name = text(fields.bytes("user name")?, "user name");
            self.user = Some(name.map_err(|e| refuse(code::CREDENTIALS, e))?.to_owned());
        }
        if has(PASSWORD, &fields) {
            let password = String::from_utf8_lossy(fields.bytes("password")?);
            self.password = Some(password.into_owned().into());
        }
        fields.end()
    }

    fn apply(&mut self, properties: Properties<'_>) -> Result<(), Malformed> {
        let mut problem = None;
        for property in properties.iter() {
            match property {
                Property::SessionExpiry(seconds) => self.session_expiry_s = seconds,
                Property::ReceiveMaximum(max) => self.receive_max = Some(max),
                Property::MaximumPacketSize(max) => self.packet_max = Some(max),
                Property::TopicAliasMaximum(max) => self.alias_max = max,
                Property::WantsResponseInfo(wants) => self.wants_response_info = wants,
                Property::AuthMethod(_) => problem = Some(Malformed::AuthMethod),
                Property::AuthData(_) if problem.is_none() => {
                    problem = Some(Malformed::PropertyValue("authentication data"));
                }
                _ => {}
            }
        }
        problem.map_or(Ok(()), Err)
    }

    fn set_client_id(&mut self, id: &[u8]) -> Result<(), Malformed> {
        if id.len() > MQTT_CLIENT_ID_MAX {
            return Err(Malformed::LongClientId(id.len()));
        }
        self.client_id = String::from_utf8_lossy(id).into_owned();
        if id.is_empty() && !self.clean && self.version == Version::V3 {
            return Err(Malformed::NoClientId);
        }
        check_client_id(id)
    }

    /// Encodes the packet.
    pub fn encode(&self) -> Vec<u8> {
        let mut flags = if self.clean { CLEAN } else { 0 };
        let (mut rest, is_v5) =
            (self.keep_alive_s.to_be_bytes().to_vec(), self.version == Version::V5);
        if is_v5 {
            let always = [
                Property::SessionExpiry(self.session_expiry_s),
                Property::TopicAliasMaximum(self.alias_max),
                Property::WantsResponseInfo(self.wants_response_info),
            ];
            let receive_max = self.receive_max.map(Property::ReceiveMaximum);
            let packet_max = self.packet_max.map(Property::MaximumPacketSize);
            write_all(&mut rest, always.into_iter().chain(receive_max).chain(packet_max));
        }
        write_bytes(&mut rest, self.client_id.as_bytes());
        if let Some(will) = &self.will {
            flags |= WILL | will.qos << 3 | if will.retain { WILL_RETAIN } else { 0 };
            if is_v5 {
                let others = Properties::written(&will.properties).iter();
                write_all(&mut rest, others.chain([Property::WillDelay(will.delay_s)]));
            }
            write_bytes(&mut rest, &will.topic);
            write_bytes(&mut rest, &will.payload);
        }
        if let Some(user) = &self.user {
            flags |= USER;
            write_bytes(&mut rest, user.as_bytes());
        }
        if let Some(password) = &self.password {
            flags |= PASSWORD;
            write_bytes(&mut rest, password.as_bytes());
        }
        let (name, level): (&[u8], u8) = match self.version {
            Version::V3 if self.is_3_1 => (b"\0\x06MQIsdp", 3),
            Version::V3 => (b"\0\x04MQTT", 4),
            Version::V5 => (b"\0\x04MQTT", 5),
        };
        let level = if self.is_bridge { level | BRIDGE } else { level };
        frame(kind::CONNECT, &[name, &[level, flags], &rest].concat())
    }
}

impl Will {
    /// The bytes that count against a limit of payloads.
    pub fn size(&self) -> usize {
        self.payload.len() + self.properties.len()
    }

    fn read(
        version: Version,
        fields: &mut Fields<'_>,
        qos: Qos,
        retain: bool,
    ) -> Result<Self, Malformed> {
        let all = fields.properties(version, Place::Will)?.unwrap_or_default();
        let mut delay_s = 0;
        let properties = encode(all.iter().filter(|property| match property {
            Property::WillDelay(seconds) => {
                delay_s = *seconds;
                false
            }
            _ => true,
        }));
        let topic = fields.bytes("Will topic")?.to_vec();
        if topic.is_empty() {
            return Err(Malformed::NoWillTopic);
        }
        text(&topic, "Will topic")?;
        super::topic::to_subject(&topic)?;
        let payload = fields.bytes("Will message")?.to_vec();
        Ok(Self { topic, payload, qos, retain, delay_s, properties })
    }
}

/// QoS and retain flag of the will.
fn will_options(flags: u8) -> Result<(Qos, bool), Malformed> {
    let (qos, retain) = (flags >> 3 & 3, flags & WILL_RETAIN != 0);
    if flags & 1 != 0 {
        return Err(Malformed::ReservedFlag);
    }
    match flags & WILL {
        0 if qos != 0 => Err(Malformed::QosWithoutWill(qos)),
        0 if retain => Err(Malformed::RetainWithoutWill),
        0 => Ok((0, false)),
        _ if qos == 3 => Err(Malformed::WillQos(qos)),
        _ => Ok((qos, retain)),
    }
}

/// Whether a client can have this id.
pub fn is_client_id(id: &str) -> bool {
    (1..=MQTT_CLIENT_ID_MAX).contains(&id.len()) && check_client_id(id.as_bytes()).is_ok()
}

/// Whether a client id can be one token of a subject.
pub fn is_token(id: &[u8]) -> bool {
    !id.iter().any(|byte| b" .*>".contains(byte))
}

fn check_client_id(id: &[u8]) -> Result<(), Malformed> {
    let field = "client ID";
    text(id, field)?;
    match id.iter().any(u8::is_ascii_control) {
        true => Err(Malformed::Character { field, text: id.to_vec() }),
        false => Ok(()),
    }
}
