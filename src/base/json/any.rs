//! Reads a JSON value of any shape.
//!
//! `serde_json::Value` is not safe to deserialize from foreign text. It takes an object whose first
//! key is [`RAW_VALUE_KEY`] for a document inside a string, and parses that with a fresh depth
//! limit. Such strings can be nested until the stack overflows, and a map with that key does not
//! survive being written and read.

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Error, Map, Value};
use std::fmt;

/// The key that `serde_json::Value` treats specially. The server's readers refuse to pass it there.
pub const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// A JSON value in which every key is only a key.
#[derive(Debug)]
pub struct Any(pub Value);

/// Parses one document. Like Go, replaces invalid UTF-8 in strings with U+FFFD.
///
/// # Errors
/// If the text is not JSON, or nested too deeply.
pub fn parse(bytes: &[u8]) -> Result<Value, Error> {
    serde_json::from_str(&String::from_utf8_lossy(bytes)).map(|Any(value)| value)
}

impl<'de> Deserialize<'de> for Any {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(AnyVisitor).map(Self)
    }
}

struct AnyVisitor;

macro_rules! scalars {
    ($($visit:ident($kind:ty))*) => {
        $(fn $visit<E>(self, scalar: $kind) -> Result<Value, E> {
            Ok(scalar.into())
        })*
    };
}

impl<'de> Visitor<'de> for AnyVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    scalars! {
        visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str)
        visit_string(String)
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        while let Some(Any(value)) = elements.next_element()? {
            values.push(value);
        }
        Ok(Value::Array(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut values = Map::new();
        while let Some((key, Any(value))) = members.next_entry()? {
            values.insert(key, value);
        }
        Ok(Value::Object(values))
    }
}
