//! The properties of MQTT 5.

use super::fields::{text, write_bytes};
use super::packet::write_length;
use super::{Fields, Malformed};

/// A number that is encoded like the length of a packet, so below 2^28.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Varint(pub u32);

/// The encoding of a property's value.
trait Value<'a>: Sized {
    fn read(fields: &mut Fields<'a>, name: &'static str) -> Result<Self, Malformed>;
    fn write(&self, out: &mut Vec<u8>);
}

macro_rules! properties {
    ($($id:literal $name:ident($value:ty) $text:literal $($place:ident)*,)*) => {
        /// A property. Times are in seconds.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum Property<'a> { $($name($value),)* }

        impl<'a> Property<'a> {
            fn read(fields: &mut Fields<'a>) -> Result<Self, Malformed> {
                match fields.byte("property")? {
                    $($id => Ok(Self::$name(Value::read(fields, $text)?)),)*
                    other => Err(Malformed::UnknownProperty(other)),
                }
            }

            /// Appends the property.
            pub fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$name(value) => {
                        out.push($id);
                        Value::write(value, out);
                    })*
                }
            }

            /// Its identifier, its name, and where a client may send it.
            fn describe(&self) -> (u8, &'static str, &'static [Place]) {
                match self { $(Self::$name(_) => ($id, $text, &[$(Place::$place),*]),)* }
            }
        }
    };
}

properties! {
    0x01 PayloadIsText(bool) "payload format indicator" Publish Will Forwarded,
    0x02 MessageExpiry(u32) "message expiry interval" Publish Will,
    0x03 ContentType(&'a str) "content type" Publish Will Forwarded,
    0x08 ResponseTopic(&'a str) "response topic" Publish Will Forwarded,
    0x09 CorrelationData(&'a [u8]) "correlation data" Publish Will Forwarded,
    0x0b SubscriptionId(Varint) "subscription identifier" Subscribe,
    0x11 SessionExpiry(u32) "session expiry interval" Connect Disconnect,
    0x12 AssignedClientId(&'a str) "assigned client identifier",
    0x13 ServerKeepAlive(u16) "server keep alive",
    0x15 AuthMethod(&'a str) "authentication method" Connect,
    0x16 AuthData(&'a [u8]) "authentication data" Connect,
    0x17 WantsProblemInfo(bool) "request problem information" Connect,
    0x18 WillDelay(u32) "will delay interval" Will,
    0x19 WantsResponseInfo(bool) "request response information" Connect,
    0x1a ResponseInfo(&'a str) "response information",
    0x1c ServerReference(&'a str) "server reference" Disconnect,
    0x1f ReasonString(&'a str) "reason string" Ack Disconnect,
    0x21 ReceiveMaximum(u16) "receive maximum" Connect,
    0x22 TopicAliasMaximum(u16) "topic alias maximum" Connect,
    0x23 TopicAlias(u16) "topic alias" Publish,
    0x24 MaximumQos(u8) "maximum QoS",
    0x26 User((&'a str, &'a str)) "user property"
        Connect Will Publish Forwarded Ack Subscribe Unsubscribe Disconnect,
    0x27 MaximumPacketSize(u32) "maximum packet size" Connect,
}

/// Where a client's properties stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Place {
    Connect,
    Will,
    Publish,
    /// Those of a message that its subscribers get unchanged.
    Forwarded,
    Ack,
    Subscribe,
    Unsubscribe,
    Disconnect,
}

impl Property<'_> {
    /// Whether a client may send it at `place`.
    pub fn belongs_to(&self, place: Place) -> bool {
        self.describe().2.contains(&place)
    }

    fn has_valid_value(&self) -> bool {
        match *self {
            Self::ResponseTopic(topic) => !topic.is_empty() && !topic.contains(['+', '#']),
            Self::SubscriptionId(Varint(n)) | Self::MaximumPacketSize(n) => n > 0,
            Self::ReceiveMaximum(n) => n > 0,
            _ => true,
        }
    }
}

/// Encoded properties, without their length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Properties<'a>(&'a [u8]);

impl<'a> Properties<'a> {
    /// Checks properties that a client wrote.
    ///
    /// # Errors
    /// If one is malformed, repeated, or not allowed at `place`.
    pub fn checked(bytes: &'a [u8], place: Place) -> Result<Self, Malformed> {
        let (mut fields, mut seen) = (Fields::new(bytes), 0_u64);
        while !fields.is_empty() {
            let property = Property::read(&mut fields)?;
            let (id, name, places) = property.describe();
            if !places.contains(&place) {
                return Err(Malformed::MisplacedProperty(name));
            }
            if seen & 1 << id != 0 && !matches!(property, Property::User(_)) {
                return Err(Malformed::RepeatedProperty(name));
            }
            if !property.has_valid_value() {
                return Err(Malformed::PropertyValue(name));
            }
            seen |= 1 << id;
        }
        Ok(Self(bytes))
    }

    /// Properties that [`Property::write`] has encoded.
    pub fn written(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Reads the length and the properties.
    pub(super) fn read(fields: &mut Fields<'a>, place: Place) -> Result<Self, Malformed> {
        let len = fields.varint("property length")?;
        Self::checked(fields.take(len as usize, "properties")?, place)
    }

    /// The properties in their order.
    pub fn iter(self) -> impl Iterator<Item = Property<'a>> {
        let mut fields = Fields::new(self.0);
        std::iter::from_fn(move || {
            (!fields.is_empty()).then(|| Property::read(&mut fields).ok())?
        })
    }

    /// The encoding.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Appends the length and the properties.
    #[inline]
    pub(super) fn write(self, out: &mut Vec<u8>) {
        if self.0.is_empty() {
            return out.push(0);
        }
        write_length(out, self.0.len());
        out.extend_from_slice(self.0);
    }
}

/// Encodes properties, without their length.
pub fn encode<'a>(properties: impl IntoIterator<Item = Property<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    properties.into_iter().for_each(|property| property.write(&mut bytes));
    bytes
}

/// Appends the length and the properties.
pub(super) fn write_all<'a>(out: &mut Vec<u8>, properties: impl IntoIterator<Item = Property<'a>>) {
    Properties(&encode(properties)).write(out);
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Value<'_> for $number {
            fn read(fields: &mut Fields<'_>, name: &'static str) -> Result<Self, Malformed> {
                fields.array(name).map(Self::from_be_bytes)
            }

            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_be_bytes());
            }
        }
    )*};
}

numbers!(u8, u16, u32);

impl Value<'_> for bool {
    fn read(fields: &mut Fields<'_>, name: &'static str) -> Result<Self, Malformed> {
        match fields.byte(name)? {
            byte @ 0..=1 => Ok(byte == 1),
            _ => Err(Malformed::PropertyValue(name)),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }
}

impl Value<'_> for Varint {
    fn read(fields: &mut Fields<'_>, name: &'static str) -> Result<Self, Malformed> {
        fields.varint(name).map(Self)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_length(out, self.0 as usize);
    }
}

impl<'a> Value<'a> for &'a [u8] {
    fn read(fields: &mut Fields<'a>, name: &'static str) -> Result<Self, Malformed> {
        fields.bytes(name)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(out, self);
    }
}

impl<'a> Value<'a> for &'a str {
    fn read(fields: &mut Fields<'a>, name: &'static str) -> Result<Self, Malformed> {
        text(fields.bytes(name)?, name)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(out, self.as_bytes());
    }
}

impl<'a> Value<'a> for (&'a str, &'a str) {
    fn read(fields: &mut Fields<'a>, name: &'static str) -> Result<Self, Malformed> {
        Ok((Value::read(fields, name)?, Value::read(fields, name)?))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }
}
