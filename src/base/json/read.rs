//! Reads JSON like Go. A field is found by its exact name, or else ignoring case. Unknown fields
//! are skipped, the last of repeated ones counts, and `null` leaves a field unset.

use super::{RAW_VALUE_KEY, parse};
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

/// Reads one document. Types need `#[serde(default)]`, because no field is required.
///
/// # Errors
/// If the text is not JSON, or a value has the wrong type for its field.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    from_value(parse(bytes)?)
}

/// Reads a document that a server wrote, without Go's rules for letter case and `null`. Unlike
/// [`from_slice`] it builds no tree, so it needs only the memory of `T`, which must hold no `Value`.
///
/// # Errors
/// If the text is not JSON, or a value has the wrong type for its field.
pub fn from_slice_exactly<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes)
}

/// About the most memory that [`from_slice`] takes for a text, bytes. It can be a hundred times the
/// text's length.
pub fn parsed_size(bytes: &[u8]) -> u64 {
    let size = |byte: &u8| match byte {
        b'{' => 768,
        b'[' | b',' => 128,
        _ => 1,
    };
    bytes.iter().map(size).sum()
}

/// Like [`from_slice`], but from a parsed document.
///
/// # Errors
/// If a value has the wrong type for its field.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    T::deserialize(Lenient(value))
}

/// A value that is read with Go's rules.
struct Lenient(Value);

impl<'de> IntoDeserializer<'de, Error> for Lenient {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

fn entries(map: Map<String, Value>) -> impl Iterator<Item = (Key, Lenient)> {
    map.into_iter().map(|(key, value)| (Key(key), Lenient(value)))
}

macro_rules! null_is {
    ($($method:ident => $visit:ident($zero:expr);)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.0 {
                Value::Null => visitor.$visit($zero),
                value => value.$method(visitor),
            }
        })*
    };
}

impl<'de> Deserializer<'de> for Lenient {
    type Error = Error;

    null_is! {
        deserialize_bool => visit_bool(false);
        deserialize_i32 => visit_i32(0);
        deserialize_i64 => visit_i64(0);
        deserialize_u8 => visit_u8(0);
        deserialize_u16 => visit_u16(0);
        deserialize_u32 => visit_u32(0);
        deserialize_u64 => visit_u64(0);
        deserialize_f64 => visit_f64(0.0);
        deserialize_string => visit_str("");
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Array(values) => {
                visitor.visit_seq(SeqDeserializer::new(values.into_iter().map(Lenient)))
            }
            Value::Object(map) => visitor.visit_map(MapDeserializer::new(entries(map))),
            value => value.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => Self(Value::Array(Vec::new())).deserialize_any(visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => Self(Value::Object(Map::new())).deserialize_any(visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(entries(self.fields(name, fields)?)))
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u128 f32 char str bytes byte_buf unit unit_struct tuple tuple_struct enum
        identifier ignored_any
    }
}

impl Lenient {
    /// The members of the struct `name`. Not generic, so that it is compiled once for all structs.
    fn fields(self, name: &str, fields: &[&str]) -> Result<Map<String, Value>, Error> {
        let map = match self.0 {
            Value::Null => Map::new(),
            Value::Object(map) => map,
            _ => return Err(Error::custom(format_args!("{name} is no object"))),
        };
        let mut known = Map::new();
        for (key, value) in map {
            let exact = fields.iter().find(|field| **field == key);
            let field =
                exact.or_else(|| fields.iter().find(|field| field.eq_ignore_ascii_case(&key)));
            if let Some(field) = field {
                known.insert((*field).to_owned(), value);
            }
        }
        Ok(known)
    }
}

/// An object's key, which may be a number.
struct Key(String);

impl<'de> IntoDeserializer<'de, Error> for Key {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Key {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.0)
    }

    /// Only `Value` asks for a key this way. Maps and [`super::Any`] ask for a string.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 == RAW_VALUE_KEY {
            true => Err(Error::custom("an object has a reserved key")),
            false => visitor.visit_string(self.0),
        }
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.0.parse();
        visitor.visit_u64(number.map_err(|_| Error::custom("a key is no number"))?)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u128 f32 f64 char string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier
        ignored_any
    }
}
