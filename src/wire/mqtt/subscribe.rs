//! Decodes and encodes the MQTT SUBSCRIBE and UNSUBSCRIBE packets.

use super::fields::{text, write_bytes};
use super::packet::{RESERVED, frame};
use super::properties::{Varint, write_all};
use super::{Fields, Malformed, Place, Property, Qos, Version, kind};
use crate::base::limits::MQTT_FILTERS_MAX;

const NO_LOCAL: u8 = 4;
const RETAIN_AS_PUBLISHED: u8 = 8;

/// A SUBSCRIBE packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscribe<'a> {
    /// The packet identifier.
    pub identifier: u16,
    /// The subscription identifier of all its filters; 0 if there is none.
    pub id: u32,
    /// At least one.
    pub filters: Vec<Filter<'a>>,
}

/// One entry of a SUBSCRIBE.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filter<'a> {
    /// The topic filter, which may have MQTT wildcards.
    pub topic: &'a str,
    /// The highest QoS of messages.
    pub qos: Qos,
    /// The client does not get its own messages.
    pub no_local: bool,
    /// Live messages keep their retain flag.
    pub retain_as_published: bool,
    /// When the client gets retained messages.
    pub retained: SendRetained,
}

/// The option "retain handling".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SendRetained {
    /// At every SUBSCRIBE.
    #[default]
    Always,
    /// Unless the session has the subscription already.
    IfNew,
    /// Not at all.
    Never,
}

/// An UNSUBSCRIBE packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsubscribe<'a> {
    /// The packet identifier.
    pub identifier: u16,
    /// At least one topic filter.
    pub topics: Vec<&'a str>,
}

impl<'a> Subscribe<'a> {
    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed.
    pub fn read(version: Version, body: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Fields::new(body);
        let identifier = fields.identifier()?;
        let properties = fields.properties(version, Place::Subscribe)?.unwrap_or_default();
        let id = properties.iter().find_map(|property| match property {
            Property::SubscriptionId(Varint(id)) => Some(id),
            _ => None,
        });
        let filters =
            entries(fields, "", |topic, fields| Filter::read(version, topic, fields.byte("QoS")?))?;
        Ok(Self { identifier, id: id.unwrap_or(0), filters })
    }

    /// Encodes the packet.
    pub fn encode(&self, version: Version) -> Vec<u8> {
        let mut body = self.identifier.to_be_bytes().to_vec();
        if version == Version::V5 {
            let id = Property::SubscriptionId(Varint(self.id));
            write_all(&mut body, (self.id > 0).then_some(id));
        }
        for filter in &self.filters {
            write_bytes(&mut body, filter.topic.as_bytes());
            body.push(filter.options());
        }
        frame(kind::SUBSCRIBE | RESERVED, &body)
    }
}

impl<'a> Filter<'a> {
    fn read(version: Version, topic: &'a str, options: u8) -> Result<Self, Malformed> {
        let qos = if version == Version::V3 { options } else { options & 3 };
        if qos > 2 {
            return Err(Malformed::SubscribeQos(qos));
        }
        let retained = match options >> 4 {
            0 => SendRetained::Always,
            1 => SendRetained::IfNew,
            2 => SendRetained::Never,
            _ => return Err(Malformed::SubscribeOptions(options)),
        };
        let no_local = options & NO_LOCAL != 0;
        if no_local && topic.starts_with(super::topic::SHARE) {
            return Err(Malformed::SharedNoLocal);
        }
        let retain_as_published = options & RETAIN_AS_PUBLISHED != 0;
        Ok(Self { topic, qos, no_local, retain_as_published, retained })
    }

    fn options(&self) -> u8 {
        let no_local = if self.no_local { NO_LOCAL } else { 0 };
        let as_published = if self.retain_as_published { RETAIN_AS_PUBLISHED } else { 0 };
        self.qos | no_local | as_published | (self.retained as u8) << 4
    }
}

impl<'a> Unsubscribe<'a> {
    /// Reads a packet's body.
    ///
    /// # Errors
    /// If the packet is malformed.
    pub fn read(version: Version, body: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Fields::new(body);
        let identifier = fields.identifier()?;
        fields.properties(version, Place::Unsubscribe)?;
        Ok(Self { identifier, topics: entries(fields, "un", |topic, _| Ok(topic))? })
    }

    /// Encodes the packet.
    pub fn encode(&self, version: Version) -> Vec<u8> {
        let mut body = self.identifier.to_be_bytes().to_vec();
        if version == Version::V5 {
            write_all(&mut body, []);
        }
        self.topics.iter().for_each(|topic| write_bytes(&mut body, topic.as_bytes()));
        frame(kind::UNSUBSCRIBE | RESERVED, &body)
    }
}

/// Reads the topic filters that end a packet. `entry` reads what follows each.
fn entries<'a, T>(
    mut fields: Fields<'a>,
    action: &'static str,
    entry: impl Fn(&'a str, &mut Fields<'a>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let mut entries = Vec::new();
    while !fields.is_empty() {
        if entries.len() == MQTT_FILTERS_MAX {
            return Err(Malformed::ManyFilters(action));
        }
        let topic = fields.bytes("topic filter")?;
        if topic.is_empty() {
            return Err(Malformed::NoFilter);
        }
        entries.push(entry(text(topic, "topic filter")?, &mut fields)?);
    }
    if entries.is_empty() { Err(Malformed::NoFilters(action)) } else { Ok(entries) }
}
