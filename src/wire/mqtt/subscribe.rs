//! Decodes and encodes the MQTT SUBSCRIBE and UNSUBSCRIBE packets.

use super::fields::{text, write_bytes};
use super::packet::{RESERVED, write_length};
use super::{Fields, Malformed, Qos, kind};
use crate::base::limits::MQTT_FILTERS_MAX;

/// One entry of a SUBSCRIBE or UNSUBSCRIBE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter<'a> {
    /// The topic filter, which may have MQTT wildcards.
    pub topic: &'a [u8],
    /// The highest QoS of messages; 0 in an UNSUBSCRIBE.
    pub qos: Qos,
}

/// Reads the identifier and the filters of a SUBSCRIBE.
///
/// # Errors
/// If the packet is malformed.
pub fn subscribe(body: &[u8]) -> Result<(u16, Vec<Filter<'_>>), Malformed> {
    read(body, "", |fields| match fields.byte("QoS")? {
        qos @ 0..=2 => Ok(qos),
        qos => Err(Malformed::SubscribeQos(qos)),
    })
}

/// Reads the identifier and the filters of an UNSUBSCRIBE.
///
/// # Errors
/// If the packet is malformed.
pub fn unsubscribe(body: &[u8]) -> Result<(u16, Vec<Filter<'_>>), Malformed> {
    read(body, "un", |_| Ok(0))
}

fn read<'a>(
    body: &'a [u8],
    action: &'static str,
    qos: impl Fn(&mut Fields<'a>) -> Result<Qos, Malformed>,
) -> Result<(u16, Vec<Filter<'a>>), Malformed> {
    let mut fields = Fields::new(body);
    let identifier = fields.identifier()?;
    let mut filters = Vec::new();
    while !fields.is_empty() {
        if filters.len() == MQTT_FILTERS_MAX {
            return Err(Malformed::ManyFilters(action));
        }
        let topic = fields.bytes("topic filter")?;
        if topic.is_empty() {
            return Err(Malformed::NoFilter);
        }
        text(topic, "topic filter")?;
        filters.push(Filter { topic, qos: qos(&mut fields)? });
    }
    if filters.is_empty() { Err(Malformed::NoFilters(action)) } else { Ok((identifier, filters)) }
}

/// Appends a SUBSCRIBE.
pub fn write_subscribe(out: &mut Vec<u8>, identifier: u16, filters: &[Filter<'_>]) {
    out.push(kind::SUBSCRIBE | RESERVED);
    write_length(out, 2 + filters.iter().map(|filter| filter.topic.len() + 3).sum::<usize>());
    out.extend_from_slice(&identifier.to_be_bytes());
    for filter in filters {
        write_bytes(out, filter.topic);
        out.push(filter.qos);
    }
}

/// Appends an UNSUBSCRIBE.
pub fn write_unsubscribe(out: &mut Vec<u8>, identifier: u16, topics: &[&[u8]]) {
    out.push(kind::UNSUBSCRIBE | RESERVED);
    write_length(out, 2 + topics.iter().map(|topic| topic.len() + 2).sum::<usize>());
    out.extend_from_slice(&identifier.to_be_bytes());
    topics.iter().for_each(|topic| write_bytes(out, topic));
}
