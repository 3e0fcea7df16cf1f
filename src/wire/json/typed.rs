//! Deserializes JSON as Go does. Type errors match Go's wording, because clients and tools show
//! them to users.

use super::{SyntaxError, elements, members, split_document, text};
use crate::base::text::quote;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;
use std::fmt::Display;

/// Why a document does not fit the type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(String);

impl serde::de::Error for DecodeError {
    fn custom<T: Display>(message: T) -> Self {
        Self(message.to_string())
    }
}

/// Reads documents into types.
#[derive(Clone, Copy, Debug, Default)]
pub struct Decoder {
    /// The name of the type in errors; if empty, the Rust type's own name.
    pub name: &'static str,
    /// Refuse fields that the type does not have.
    pub strict: bool,
    /// Unknown fields that are accepted even in strict mode.
    pub also: &'static [&'static str],
    /// Go type names for error messages where they cannot be inferred, by suffix of the field's
    /// path.
    pub types: &'static [(&'static str, &'static str)],
}

impl Decoder {
    /// Reads a document. Types need `#[serde(default)]`, because no field is required. Without a
    /// document the result is the default; with several, the last one counts.
    ///
    /// # Errors
    /// If the text is not valid JSON, or a value has the wrong type for its field.
    pub fn decode<T: DeserializeOwned + Default>(&self, bytes: &[u8]) -> Result<T, DecodeError> {
        let mut value = T::default();
        let mut rest = bytes;
        loop {
            let document = split_document(rest).map_err(|(error, after)| {
                DecodeError(match error {
                    SyntaxError::End => "unexpected EOF".to_owned(),
                    _ => format!("{error} at offset {}", bytes.len() - rest.len() + after),
                })
            })?;
            let Some((document, others)) = document else { return Ok(value) };
            let path = self.name.to_owned();
            let place = Place { path, last: 0, kind: PlaceKind::Root, go_type: None };
            value = T::deserialize(Reader { json: document, place, decoder: *self })?;
            rest = others;
        }
    }
}

/// The position of a value in the document.
#[derive(Clone, Debug)]
struct Place {
    /// For example `StreamConfigRequest.mirror.name`.
    path: String,
    /// Where the last name in `path` begins.
    last: usize,
    kind: PlaceKind,
    /// Go's name for the expected type.
    go_type: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlaceKind {
    Root,
    Field,
    Element,
}

impl Place {
    fn inside(&self, name: impl Display, kind: PlaceKind) -> Self {
        let last = self.path.len() + 1;
        Self { path: format!("{}.{name}", self.path), last, kind, go_type: None }
    }
}

/// Reads one value.
struct Reader<'a> {
    json: &'a [u8],
    place: Place,
    decoder: Decoder,
}

impl<'a> Reader<'a> {
    fn is_null(&self) -> bool {
        self.json == b"null"
    }

    /// The error for a value that is not a `go_type`.
    fn mismatch(&self, go_type: impl Display) -> DecodeError {
        let value = match self.json.first() {
            Some(b'{') => "object",
            Some(b'[') => "array",
            Some(b'"') => "string",
            Some(b't' | b'f') => "bool",
            _ => "number",
        };
        let Place { path, kind, go_type: known, .. } = &self.place;
        let is_field = |end: &str| {
            path.strip_suffix(end).is_some_and(|start| start.ends_with('.') || start.is_empty())
        };
        let listed = self.decoder.types.iter().find(|(end, _)| is_field(end));
        let go_type = match known.or(listed.map(|(_, go_type)| *go_type)) {
            Some(known) => known.to_owned(),
            None => go_type.to_string(),
        };
        let place = match kind {
            PlaceKind::Root => "Go value".to_owned(),
            PlaceKind::Field => format!("Go struct field {path}"),
            PlaceKind::Element => path.clone(),
        };
        let is_number = go_type.contains("int") || go_type == "time.Duration";
        let literal = match value == "number" && is_number && !go_type.starts_with('[') {
            true => format!(" {}", String::from_utf8_lossy(self.json)),
            false => String::new(),
        };
        let text =
            format!("json: cannot unmarshal {value}{literal} into {place} of type {go_type}");
        DecodeError(text)
    }

    /// Reads a number that fits its type; null becomes 0.
    fn number<T: std::str::FromStr + Default>(&self, go_type: &str) -> Result<T, DecodeError> {
        if self.is_null() {
            return Ok(T::default());
        }
        let number = std::str::from_utf8(self.json).ok().and_then(|text| text.parse().ok());
        number.ok_or_else(|| self.mismatch(go_type))
    }

    /// The members of an object. If a name repeats, the last member counts. `known` returns the
    /// name of the matching field.
    fn members(
        &self,
        known: &dyn Fn(&str) -> Option<&'static str>,
    ) -> Option<Vec<(String, Reader<'a>)>> {
        let mut found: Vec<(String, Reader<'a>)> = Vec::new();
        let mut places = std::collections::BTreeMap::new();
        for (name, json) in members(self.json)? {
            let place = self.place.inside(&name, PlaceKind::Field);
            let value = Reader { json, place, decoder: self.decoder };
            let name = known(&name).map_or(name, str::to_owned);
            match *places.entry(name.clone()).or_insert(found.len()) {
                earlier if earlier < found.len() => found[earlier].1 = value,
                _ => found.push((name, value)),
            }
        }
        Some(found)
    }

    /// The members of the struct `name`. Not generic, so that it is compiled once for all structs.
    fn fields(
        mut self,
        name: &'static str,
        fields: &[&'static str],
    ) -> Result<Vec<(String, Reader<'a>)>, DecodeError> {
        let at_root = self.place.kind == PlaceKind::Root;
        let name = if at_root && !self.decoder.name.is_empty() { self.decoder.name } else { name };
        if at_root {
            name.clone_into(&mut self.place.path);
        }
        let known = |key: &str| {
            let exact = fields.iter().find(|field| **field == key);
            exact.or_else(|| fields.iter().find(|field| field.eq_ignore_ascii_case(key))).copied()
        };
        let members = match self.is_null() {
            true => Vec::new(),
            false => {
                let server_type = format_args!("server.{name}");
                self.members(&known).ok_or_else(|| self.mismatch(server_type))?
            }
        };
        let also = |key: &String| at_root && self.decoder.also.contains(&key.as_str());
        Ok(members.into_iter().filter(|(key, _)| !also(key)).collect())
    }
}

impl<'a> IntoDeserializer<'a, DecodeError> for Reader<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

macro_rules! numbers {
    ($($method:ident => $visit:ident, $go_type:literal;)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            visitor.$visit(self.number($go_type)?)
        })*
    };
}

impl<'de> Deserializer<'de> for Reader<'de> {
    type Error = DecodeError;

    numbers! {
        deserialize_i32 => visit_i32, "int32";
        deserialize_i64 => visit_i64, "int64";
        deserialize_u16 => visit_u16, "uint16";
        deserialize_u32 => visit_u32, "uint32";
        deserialize_u64 => visit_u64, "uint64";
        deserialize_f64 => visit_f64, "float64";
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.json {
            b"true" => visitor.visit_bool(true),
            b"false" | b"null" => visitor.visit_bool(false),
            _ => Err(self.mismatch("bool")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.json.first() {
            Some(b'"') => visitor.visit_string(text(self.json)),
            Some(b'n') => visitor.visit_str(""),
            _ => Err(self.mismatch("string")),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        mut self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.place.go_type = match name {
            "GoDuration" => Some("time.Duration"),
            "Time" => Some("time.Time"),
            _ => None,
        };
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let elements = match self.is_null() {
            true => Vec::new(),
            false => elements(self.json).ok_or_else(|| self.mismatch("[]string"))?,
        };
        let elements = elements.into_iter().enumerate().map(|(at, json)| Reader {
            json,
            place: self.place.inside(at, PlaceKind::Element),
            decoder: self.decoder,
        });
        visitor.visit_seq(SeqDeserializer::new(elements))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let members = match self.is_null() {
            true => Vec::new(),
            false => self.members(&|_| None).ok_or_else(|| self.mismatch("map[string]string"))?,
        };
        visitor.visit_map(MapDeserializer::new(members.into_iter()))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_map(MapDeserializer::new(self.fields(name, fields)?.into_iter()))
    }

    /// Serde calls this for fields that the type does not have.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if !self.decoder.strict {
            return visitor.visit_unit();
        }
        let name = quote(&self.place.path.as_bytes()[self.place.last..]);
        Err(DecodeError(format!("json: unknown field {name}")))
    }

    /// Serde calls this for types that inspect the value themselves.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.json.first() {
            Some(b'n') => visitor.visit_unit(),
            Some(b'"') => visitor.visit_string(text(self.json)),
            _ if self.place.go_type.is_some() => Err(self.mismatch("")),
            Some(b't' | b'f') => self.deserialize_bool(visitor),
            Some(b'[') => self.deserialize_seq(visitor),
            Some(b'{') => self.deserialize_map(visitor),
            _ => match (self.number::<i64>(""), self.number::<u64>("")) {
                (Ok(number), _) => visitor.visit_i64(number),
                (_, Ok(number)) => visitor.visit_u64(number),
                _ => visitor.visit_f64(self.number("float64")?),
            },
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u8 u128 f32 char str bytes byte_buf unit unit_struct tuple tuple_struct enum
        identifier
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::duration::GoDuration;
    use serde::Deserialize;
    use std::collections::BTreeMap;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Outer {
        name: String,
        count: i64,
        small: i32,
        age: GoDuration,
        time: Option<Time>,
        list: Vec<String>,
        map: BTreeMap<String, String>,
        inner: Option<Inner>,
        many: Vec<Inner>,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    struct Time(String);

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Inner {
        on: bool,
    }

    const DECODER: Decoder = Decoder {
        name: "",
        strict: true,
        also: &["extra"],
        types: &[("many", "[]server.Inner"), ("count", "int")],
    };

    fn decode(text: &str) -> Result<Outer, String> {
        DECODER.decode(text.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn is_read_as_go_reads_it() {
        let text = r#" {"name":"a\u0062","count":-5,"NAME":"c","age":7,"time":"2026-01-01T00:00:00Z",
            "list":["x",null],"map":{"k":"v"},"inner":{"on":true},"many":[{},null],"extra":{"a":[1]}} "#;
        let outer = decode(text).unwrap();
        assert_eq!((outer.name.as_str(), outer.count, outer.age.0), ("c", -5, 7));
        assert_eq!(outer.time.unwrap().0, "2026-01-01T00:00:00Z");
        assert_eq!((outer.list, outer.many.len()), (vec!["x".to_owned(), String::new()], 2));
        assert_eq!((outer.map["k"].as_str(), outer.inner), ("v", Some(Inner { on: true })));
        let nulls = r#"{"name":null,"count":null,"age":null,"time":null,"list":null,"map":null}"#;
        for text in ["", "  ", "null", "{}", nulls] {
            assert_eq!(decode(text), Ok(Outer::default()), "{text}");
        }
    }

    #[test]
    fn errors_are_in_gos_words() {
        for (text, error) in [
            (r#"{"x":1,"name":1}"#, r#"json: unknown field "x""#),
            (r#"{"inner":{"a.b":1}}"#, r#"json: unknown field "a.b""#),
            (r#"{"inner":{"extra":1}}"#, r#"json: unknown field "extra""#),
            (
                r#"{"name":1,"x":1}"#,
                "json: cannot unmarshal number into Go struct field Outer.name of type string",
            ),
            (
                r#"{"count":1e3}"#,
                "json: cannot unmarshal number 1e3 into Go struct field Outer.count of type int",
            ),
            (
                r#"{"small":3000000000}"#,
                "json: cannot unmarshal number 3000000000 into Go struct field Outer.small of type int32",
            ),
            (
                r#"{"age":1.5}"#,
                "json: cannot unmarshal number 1.5 into Go struct field Outer.age of type time.Duration",
            ),
            (
                r#"{"time":5}"#,
                "json: cannot unmarshal number into Go struct field Outer.time of type time.Time",
            ),
            (r#"{"list":[true]}"#, "json: cannot unmarshal bool into Outer.list.0 of type string"),
            (
                r#"{"map":{"k":{}}}"#,
                "json: cannot unmarshal object into Go struct field Outer.map.k of type string",
            ),
            (
                r#"{"many":1}"#,
                "json: cannot unmarshal number into Go struct field Outer.many of type []server.Inner",
            ),
            (
                r#"{"many":[{"on":1}]}"#,
                "json: cannot unmarshal number into Go struct field Outer.many.0.on of type bool",
            ),
            ("[]", "json: cannot unmarshal array into Go value of type server.Outer"),
            ("{} x", "invalid character 'x' looking for beginning of value at offset 4"),
            (
                r#"{"a":1,}"#,
                "invalid character '}' looking for beginning of object key string at offset 8",
            ),
            ("{", "unexpected EOF"),
        ] {
            assert_eq!(decode(text), Err(error.to_owned()), "{text}");
        }
        let lenient = Decoder { strict: false, ..DECODER };
        assert!(lenient.decode::<Outer>(br#"{"x":[{"y":1}]}"#).is_ok());
    }

    /// Comparing each name with all earlier ones would take minutes.
    #[test]
    fn an_object_may_have_very_many_members() {
        let members: String = (0..200_000).map(|n| format!("\"{n}\":{n},")).collect();
        let text = format!("{{{members}\"7\":1}}");
        let map: std::collections::BTreeMap<String, u64> = DECODER.decode(text.as_bytes()).unwrap();
        assert_eq!((map.len(), map["7"]), (200_000, 1));
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_fine(bytes: Vec<u8>, text in r#"[{}\[\]":,a-c0-9nulltre ]{0,40}"#) {
            let _ = DECODER.decode::<Outer>(&bytes);
            let _ = DECODER.decode::<Outer>(text.as_bytes());
        }
    }
}
