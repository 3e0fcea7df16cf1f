//! Encodes the packets for one client, within the limits of its CONNECT.

use super::outbox::{COUNTED_MAX, Key, Sink};
use super::receiver::Receiver;
use crate::base::Mono;
use crate::base::limits::{INPUT_PER_FLUSH, MQTT_ALIASES_MAX};
use crate::base::small_map::SmallMap;
use crate::broker::Posts;
use crate::mqtt::api::Api;
use crate::mqtt::extras::Extras;
use crate::mqtt::wall_ms;
use crate::wire::mqtt::packet::LENGTH_MAX;
use crate::wire::mqtt::properties::Varint;
use crate::wire::mqtt::{Ack, Connect, Properties, Property, Publish, Qos, Version, kind};
use std::borrow::Cow;

/// What a client's CONNECT says about the packets that it takes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub(crate) version: Version,
    pub(crate) packet_max: usize,
    pub(crate) receive_max: u16,
    alias_max: u16,
}

impl Peer {
    pub(crate) fn of(connect: &Connect) -> Self {
        Self {
            version: connect.version,
            packet_max: connect.packet_max.map_or(LENGTH_MAX, |max| LENGTH_MAX.min(max as usize)),
            receive_max: connect.receive_max.unwrap_or(u16::MAX),
            alias_max: connect.alias_max.min(MQTT_ALIASES_MAX),
        }
    }

    /// The alias for a packet's topic, and whether the client knows it already.
    #[inline]
    fn alias(&self, aliases: &mut Aliases, packet: &Publish<'_>) -> Option<(u16, bool)> {
        /// Most bytes that an alias adds to a packet.
        const SIZE: usize = 5;
        if self.alias_max == 0 || packet.topic.len() <= SIZE {
            return None;
        }
        if let Some(alias) = aliases.get(packet.topic) {
            return Some((*alias, true));
        }
        let alias = aliases.len() as u16 + 1;
        (alias <= self.alias_max && packet.size() + SIZE <= self.packet_max).then(|| {
            aliases.insert(packet.topic.into(), alias);
            (alias, false)
        })
    }
}

/// A message as one subscription gets it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outgoing<'a> {
    pub(crate) topic: Cow<'a, [u8]>,
    pub(crate) payload: Cow<'a, [u8]>,
    pub(crate) extras: Extras,
    pub(crate) qos: Qos,
    pub(crate) retain: bool,
    /// The subscription identifier; 0 if there is none.
    pub(crate) id: u32,
}

impl Outgoing<'_> {
    pub(crate) fn size(&self) -> usize {
        self.topic.len() + self.payload.len() + self.extras.properties().bytes().len()
    }

    /// Replaces `all` by the properties of its packet. `left_ms` is the time until it expires.
    #[inline]
    fn write_properties(&self, left_ms: Option<u64>, all: &mut Vec<u8>) {
        all.clear();
        all.extend_from_slice(self.extras.properties().bytes());
        if let Some(ms) = left_ms {
            let seconds = ms.saturating_add(500) / 1000;
            Property::MessageExpiry(u32::try_from(seconds).unwrap_or(u32::MAX)).write(all);
        }
        if self.id > 0 {
            Property::SubscriptionId(Varint(self.id)).write(all);
        }
    }

    pub(crate) fn into_owned(self) -> Outgoing<'static> {
        let Self { topic, payload, extras, qos, retain, id } = self;
        let (topic, payload) = (topic.into_owned().into(), payload.into_owned().into());
        Outgoing { topic, payload, extras, qos, retain, id }
    }
}

/// The topic aliases that the server has given out on a connection. The first topics get them.
pub(crate) type Aliases = SmallMap<Box<[u8]>, u16>;

/// The output of one step. It exists under the session's lock, so packets leave in their order.
pub(crate) struct Writer<'a> {
    pub(crate) client: &'a Receiver,
    pub(crate) api: &'a Api,
    pub(crate) posts: &'a mut Posts,
    pub(crate) peer: Peer,
    /// Whether the session outlives the connection.
    lasts: bool,
    aliases: &'a mut Aliases,
    out: Vec<u8>,
    /// Room for the properties of one packet.
    properties: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        client: &'a Receiver,
        api: &'a Api,
        posts: &'a mut Posts,
        aliases: &'a mut Aliases,
        lasts: bool,
    ) -> Self {
        let (out, properties) = (Vec::new(), Vec::new());
        Self { client, api, posts, peer: client.peer(), lasts, aliases, out, properties }
    }

    /// Whether a message is within the client's maximum packet size.
    pub(crate) fn fits(&mut self, message: &Outgoing<'_>) -> bool {
        let Outgoing { topic, payload, extras, qos, retain, .. } = message;
        message.write_properties(extras.expires_ms, &mut self.properties);
        let properties =
            (self.peer.version == Version::V5).then(|| Properties::written(&self.properties));
        let (qos, retain) = (*qos, *retain);
        let packet = Publish { topic, identifier: 1, qos, dup: false, retain, properties, payload };
        packet.size() <= self.peer.packet_max
    }

    pub(crate) fn write_ack(&mut self, ack: Ack) {
        ack.write(self.peer.version, &mut self.out);
        self.client.trace(|| format!("{} pi={}", ack.name(), ack.identifier));
    }

    /// Sends what was written.
    pub(crate) fn flush(&mut self) {
        if !self.out.is_empty() {
            self.client.endpoint.out.send_bytes(&self.client.endpoint, &self.out);
            self.out.clear();
        }
    }
}

impl Sink for Writer<'_> {
    fn window(&self) -> usize {
        let identifiers = if self.lasts { COUNTED_MAX } else { u16::MAX };
        self.client.max_inflight().min(self.peer.receive_max).min(identifiers).into()
    }

    fn now(&self) -> Mono {
        self.api.hub.env.clock().now()
    }

    fn repeats(&self) -> bool {
        self.peer.version == Version::V3
    }

    fn lasts(&self) -> bool {
        self.lasts
    }

    fn has_expired(&self, message: &Outgoing<'_>) -> bool {
        message.extras.expires_ms.is_some_and(|at| at <= wall_ms(&self.api.hub))
    }

    #[inline]
    fn publish(&mut self, message: &Outgoing<'_>, identifier: u16, dup: bool) -> bool {
        let Outgoing { topic, payload, extras, qos, retain, .. } = message;
        let left_ms = extras.expires_ms.map(|at| at.saturating_sub(wall_ms(&self.api.hub)));
        // A delivery that has begun is completed, also if the message has expired since.
        if left_ms == Some(0) && !dup {
            return false;
        }
        let (qos, retain) = (*qos, *retain);
        let mut packet = Publish { topic, identifier, qos, dup, retain, properties: None, payload };
        if self.peer.version == Version::V5 {
            let all = &mut self.properties;
            message.write_properties(left_ms, all);
            let plain = Publish { properties: Some(Properties::written(all)), ..packet };
            if let Some((alias, is_known)) = self.peer.alias(self.aliases, &plain) {
                Property::TopicAlias(alias).write(all);
                if is_known {
                    packet.topic = b"";
                }
            }
            packet.properties = Some(Properties::written(all));
        }
        if packet.size() > self.peer.packet_max {
            return false;
        }
        packet.write(&mut self.out);
        self.client.trace(|| format!("PUBLISH {packet}"));
        // Each matching subscription makes a copy, and `max_pending` counts only what is sent.
        if self.out.len() >= 2 * INPUT_PER_FLUSH {
            self.flush();
        }
        true
    }

    fn release(&mut self, identifier: u16) {
        self.write_ack(Ack::new(kind::PUBREL, identifier));
    }

    fn ack(&mut self, subject: &[u8]) {
        self.api.acknowledge(self.posts, subject);
    }

    fn ack_surely(&mut self, message: &Key) {
        // While a session stays with its connection, the outbox knows what is completed.
        if self.lasts {
            self.client.add_released(message.clone());
        }
    }

    fn nak(&mut self, subject: &[u8]) {
        self.api.reject(self.posts, subject);
    }
}
