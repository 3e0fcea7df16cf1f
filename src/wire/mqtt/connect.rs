//! Decodes and encodes the MQTT CONNECT packet.

use super::answer::code;
use super::fields::text;
use super::{Fields, Malformed, Qos};
use crate::base::limits::MQTT_CLIENT_ID_MAX;
use crate::base::secret::Secret;

/// A CONNECT packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connect {
    /// Empty if the server is to assign the id.
    pub client_id: String,
    /// The session ends with the connection.
    pub clean: bool,
    /// Keep-alive interval in seconds; 0 disables it.
    pub keep_alive_s: u16,
    /// The message to publish if the connection breaks.
    pub will: Option<Will>,
    /// User name.
    pub user: Option<String>,
    /// Password.
    pub password: Option<Secret>,
}

/// The message that the server publishes if the client leaves without DISCONNECT.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Will {
    pub topic: Vec<u8>,
    pub payload: Vec<u8>,
    pub qos: Qos,
    pub retain: bool,
}

/// A CONNECT that is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The code for the CONNACK; `None` if the client gets none.
    pub code: Option<u8>,
    /// The client id; empty if parsing failed before it.
    pub client_id: String,
    /// The cause.
    pub problem: Malformed,
}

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
        let (mut client_id, mut code) = (String::new(), None);
        let read = Self::read_fields(body, refuses_qos2, &mut client_id, &mut code);
        read.map_err(|problem| Refused { code, client_id, problem })
    }

    /// On failure, sets `code` if the client should get a CONNACK.
    fn read_fields(
        body: &[u8],
        refuses_qos2: bool,
        client_id: &mut String,
        code: &mut Option<u8>,
    ) -> Result<Self, Malformed> {
        let mut refuse = |with: u8, problem: Malformed| {
            *code = Some(with);
            Err(problem)
        };
        let mut fields = Fields::new(body);
        match fields.bytes("protocol name")? {
            b"MQTT" => {}
            b"MQIsdp" => return Err(Malformed::OldProtocol),
            other => return Err(Malformed::Protocol(other.to_vec())),
        }
        match fields.byte("protocol level")? {
            4 => {}
            other => return refuse(code::VERSION, Malformed::Version(other)),
        }
        let flags = fields.byte("flags")?;
        let (qos, retain) = will_options(flags)?;
        if refuses_qos2 && qos == 2 {
            return refuse(code::WILL_QOS2, Malformed::WillQos2);
        }
        if flags & (USER | PASSWORD) == PASSWORD {
            return Err(Malformed::PasswordWithoutUser);
        }
        let clean = flags & CLEAN != 0;
        let keep_alive_s = fields.number("keep alive")?;
        let id = fields.bytes("client ID")?;
        if id.len() > MQTT_CLIENT_ID_MAX {
            return refuse(code::CLIENT_ID, Malformed::LongClientId(id.len()));
        }
        *client_id = String::from_utf8_lossy(id).into_owned();
        if id.is_empty() && !clean {
            return refuse(code::CLIENT_ID, Malformed::NoClientId);
        }
        if let Err(problem) = check_client_id(id) {
            return refuse(code::CLIENT_ID, problem);
        }
        let will = match flags & WILL {
            0 => None,
            _ => {
                let topic = fields.bytes("Will topic")?.to_vec();
                if topic.is_empty() {
                    return Err(Malformed::NoWillTopic);
                }
                text(&topic, "Will topic")?;
                super::topic::to_subject(&topic)?;
                let payload = fields.bytes("Will message")?.to_vec();
                Some(Will { topic, payload, qos, retain })
            }
        };
        let mut user = None;
        if flags & USER != 0 {
            let name = fields.bytes("user name")?;
            if name.is_empty() {
                return refuse(code::CREDENTIALS, Malformed::NoUser);
            }
            match text(name, "user name") {
                Ok(name) => user = Some(name.to_owned()),
                Err(problem) => return refuse(code::CREDENTIALS, problem),
            }
        }
        let password = match flags & PASSWORD {
            0 => None,
            _ => Some(String::from_utf8_lossy(fields.bytes("password")?).into_owned().into()),
        };
        let client_id = client_id.clone();
        Ok(Self { client_id, clean, keep_alive_s, will, user, password })
    }

    /// Appends the packet.
    pub fn write(&self, out: &mut Vec<u8>) {
        let mut flags = if self.clean { CLEAN } else { 0 };
        let mut payload = Vec::new();
        super::fields::write_bytes(&mut payload, self.client_id.as_bytes());
        if let Some(will) = &self.will {
            flags |= WILL | will.qos << 3 | if will.retain { WILL_RETAIN } else { 0 };
            super::fields::write_bytes(&mut payload, &will.topic);
            super::fields::write_bytes(&mut payload, &will.payload);
        }
        if let Some(user) = &self.user {
            flags |= USER;
            super::fields::write_bytes(&mut payload, user.as_bytes());
        }
        if let Some(password) = &self.password {
            flags |= PASSWORD;
            super::fields::write_bytes(&mut payload, password.as_bytes());
        }
        out.push(super::kind::CONNECT);
        super::packet::write_length(out, 10 + payload.len());
        out.extend_from_slice(b"\0\x04MQTT\x04");
        out.push(flags);
        out.extend_from_slice(&self.keep_alive_s.to_be_bytes());
        out.extend_from_slice(&payload);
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

/// Checks that the client id is a valid subject token, since it is used in subjects.
fn check_client_id(id: &[u8]) -> Result<(), Malformed> {
    let field = "client ID";
    text(id, field)?;
    let forbidden = |b: &u8| super::topic::is_unsupported(*b) || matches!(b, b'.' | b'*' | b'>');
    match id.iter().any(forbidden) {
        true => Err(Malformed::Character { field, text: id.to_vec() }),
        false => Ok(()),
    }
}
