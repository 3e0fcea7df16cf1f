//! The properties of a message, and the headers that carry them through NATS and its streams.

use crate::base::text::parse_u64;
use crate::wire::headers::{self, REQUEST_INFO};
use crate::wire::mqtt::properties::encode;
use crate::wire::mqtt::{Place, Properties, Property};
use data_encoding::BASE64;

/// The properties in base64, which keeps their order, repeated names and binary data.
const PROPERTIES: &[u8] = b"Nmqtt-Props";
/// When the message expires, in milliseconds since 1970.
const EXPIRES: &[u8] = b"Nmqtt-Expires";
const CONTENT_TYPE: &str = "Content-Type";
/// An expiry of 0 leaves the time to reach connected subscribers. It still rounds to 0 seconds.
const SHORTEST_LIFE_MS: u64 = 499;

/// What MQTT 5 adds to a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Extras {
    /// Valid properties of [`Place::Forwarded`].
    properties: Vec<u8>,
    /// When the message expires, in milliseconds since 1970.
    pub(super) expires_ms: Option<u64>,
}

impl Extras {
    /// Those of a PUBLISH or a will that is published now.
    pub(super) fn of_packet(properties: Properties<'_>, now_ms: impl Fn() -> u64) -> Self {
        let mut extras = Self::default();
        for property in properties.iter() {
            match property {
                Property::MessageExpiry(seconds) => {
                    let life_ms = (u64::from(seconds) * 1000).max(SHORTEST_LIFE_MS);
                    extras.expires_ms = Some(now_ms().saturating_add(life_ms));
                }
                _ if property.belongs_to(Place::Forwarded) => extras.add(property),
                _ => {}
            }
        }
        extras
    }

    /// Those that [`Self::write`] has put into a header block. Any NATS client can write these
    /// headers, so invalid ones count as missing.
    pub(super) fn stored(block: &[u8]) -> Self {
        let properties = read_properties(block, Place::Forwarded).unwrap_or_default();
        let mut extras = Self { properties, ..Self::expiry_only(block) };
        // Only the header of that name tells who asks, since only that is checked by imports.
        extras.remove(|property| {
            matches!(property, Property::User((name, _)) if name.trim().as_bytes().eq_ignore_ascii_case(REQUEST_INFO))
        });
        extras
    }

    /// Those of a request from another account. The responder would publish to the response topic
    /// with its own rights, so the importer may not choose it.
    pub(super) fn imported(block: &[u8]) -> Self {
        let mut extras = Self::stored(block);
        extras.remove(|property| matches!(property, Property::ResponseTopic(_)));
        extras
    }

    fn remove(&mut self, is_unwanted: impl Fn(&Property<'_>) -> bool) {
        if self.properties().iter().any(|property| is_unwanted(&property)) {
            self.properties = encode(self.properties().iter().filter(|one| !is_unwanted(one)));
        }
    }

    /// What a client of MQTT 3.1.1 needs of [`Self::stored`].
    pub(super) fn expiry_only(block: &[u8]) -> Self {
        let expires_ms = headers::value(block, EXPIRES).and_then(parse_u64);
        Self { properties: Vec::new(), expires_ms }
    }

    /// Those of a live message, which may come from a NATS client.
    pub(super) fn live(block: &[u8]) -> Self {
        let asker = headers::value(block, REQUEST_INFO);
        let mut extras = if asker.is_some() { Self::imported(block) } else { Self::stored(block) };
        if extras.properties.is_empty() {
            extras.properties = Self::of_plain_headers(block).properties;
        } else if let Some(pair) = text(REQUEST_INFO).zip(asker.and_then(text)) {
            extras.add(Property::User(pair));
        }
        extras
    }

    /// The headers of a NATS client as user properties. Clients may close their connection at
    /// control characters, so headers with those are left out.
    pub(super) fn of_plain_headers(block: &[u8]) -> Self {
        let mut has_type = false;
        let property = |(name, value)| match (text(name)?, text(value)?) {
            (name, _) if has_prefix(name, "Nmqtt-") => None,
            (name, value) if !has_type && name.eq_ignore_ascii_case(CONTENT_TYPE) => {
                has_type = true;
                Some(Property::ContentType(value))
            }
            pair => Some(Property::User(pair)),
        };
        Self { properties: encode(headers::fields(block).filter_map(property)), expires_ms: None }
    }

    /// Adds a property that the message does not have yet.
    pub(super) fn add(&mut self, property: Property<'_>) {
        property.write(&mut self.properties);
    }

    pub(super) fn properties(&self) -> Properties<'_> {
        Properties::written(&self.properties)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.properties.is_empty() && self.expires_ms.is_none()
    }

    pub(super) fn response_topic(&self) -> Option<&str> {
        self.properties().iter().find_map(|property| match property {
            Property::ResponseTopic(topic) => Some(topic),
            _ => None,
        })
    }

    pub(super) fn correlation_data(&self) -> Option<&[u8]> {
        self.properties().iter().find_map(|property| match property {
            Property::CorrelationData(data) => Some(data),
            _ => None,
        })
    }

    /// Adds the server's headers to a block.
    pub(super) fn write(&self, block: &mut Vec<u8>) {
        if let Some(ms) = self.expires_ms {
            headers::append(block, EXPIRES, itoa::Buffer::new().format(ms).as_bytes());
        }
        write_properties(block, &self.properties);
    }

    /// Adds the content type and the user properties as headers for NATS clients. Servers obey
    /// headers with their prefixes, so those names are left out.
    pub(super) fn write_plain(&self, block: &mut Vec<u8>) {
        for property in self.properties().iter() {
            let (name, value) = match property {
                Property::ContentType(value) => (CONTENT_TYPE, value),
                Property::User(pair) => pair,
                _ => continue,
            };
            if !has_prefix(name, "Nats-")
                && !has_prefix(name, "Nmqtt-")
                && !value.contains(['\r', '\n'])
            {
                headers::append(block, name.as_bytes(), value.as_bytes());
            }
        }
    }
}

/// Adds encoded properties to a header block.
pub(super) fn write_properties(block: &mut Vec<u8>, properties: &[u8]) {
    if !properties.is_empty() {
        headers::append(block, PROPERTIES, BASE64.encode(properties).as_bytes());
    }
}

/// The encoded properties in a header block, if they are valid for `place`.
pub(super) fn read_properties(block: &[u8], place: Place) -> Option<Vec<u8>> {
    let properties = BASE64.decode(headers::value(block, PROPERTIES)?).ok()?;
    Properties::checked(&properties, place).is_ok().then_some(properties)
}

fn has_prefix(name: &str, prefix: &str) -> bool {
    name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

/// A header's name or value, if a property can hold it.
fn text(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (text.len() <= u16::MAX.into() && !text.contains(char::is_control)).then_some(text)
}
