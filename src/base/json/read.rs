//! Deserializes JSON as Go does. A field is found by its exact name, or else ignoring case, and `null`
//! leaves it unset. Type errors match Go's wording, because clients and tools show them to users.
//!
//! Only types that inspect a value themselves follow the document's own nesting, and they stop at
//! [`JSON_DEPTH_MAX`].

use super::{RAW_VALUE_KEY, SyntaxError, check, elements, fold, members, split_document, text};
use crate::base::limits::JSON_DEPTH_MAX;
use crate::base::sorted::SortedMap;
use crate::base::text::quote;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    Deserialize, DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor,
};
use serde::forward_to_deserialize_any;
use std::fmt::{self, Display};
use std::rc::Rc;

/// Why a document does not fit the type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(String);

impl serde::de::Error for DecodeError {
    fn custom<T: Display>(message: T) -> Self {
        Self(message.to_string())
    }
}

/// Reads exactly one document, and skips unknown fields. Types need `#[serde(default)]`, because no
/// field is required.
///
/// # Errors
/// If the text is not JSON, or a value has the wrong type for its field.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    check(bytes).map_err(DecodeError::custom)?;
    T::deserialize(Reader::new(bytes.trim_ascii(), Place::root(""), &Decoder::default()))
}

/// Reads a document that a server wrote, without Go's rules for letter case and `null`. Unlike
/// [`from_slice`] it needs only the memory of `T`, which may borrow, and must hold no `Value`.
///
/// # Errors
/// If the text is not JSON, or a value has the wrong type for its field.
pub fn from_slice_exactly<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    serde_json::from_slice(bytes).map_err(DecodeError::custom)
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
            value = T::deserialize(Reader::new(document, Place::root(self.name), self))?;
            rest = others;
        }
    }
}

/// A value as it was written, for a field that has several forms. Decoding it once its form is
/// known keeps Go's rules, which serde's untagged enums lose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raw(pub Vec<u8>);

/// The name by which [`Raw`] asks for the bytes.
const RAW: &str = "Raw";

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Raw;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Raw, E> {
                Ok(Raw(bytes.to_vec()))
            }
        }
        reader.deserialize_newtype_struct(RAW, Bytes)
    }
}

/// The position of a value in the document. Values share their parent's, since a long name would
/// otherwise be copied for each value below it.
#[derive(Debug)]
struct Place {
    parent: Option<Rc<Place>>,
    name: Name,
}

#[derive(Debug)]
enum Name {
    Root(&'static str),
    Field(String),
    Element(usize),
}

impl Place {
    fn root(name: &'static str) -> Self {
        Self { parent: None, name: Name::Root(name) }
    }

    fn inside(self: &Rc<Self>, name: Name) -> Self {
        Self { parent: Some(self.clone()), name }
    }
}

/// For example `StreamConfigRequest.mirror.name`.
impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = &self.parent {
            write!(f, "{parent}.")?;
        }
        self.name.fmt(f)
    }
}

impl Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root(name) => f.write_str(name),
            Self::Field(name) => f.write_str(name),
            Self::Element(at) => write!(f, "{at}"),
        }
    }
}

/// Reads one value.
struct Reader<'a> {
    json: &'a [u8],
    /// The objects that the same field had before `json`. Their members count too.
    earlier: Vec<&'a [u8]>,
    place: Rc<Place>,
    /// Go's name for the expected type.
    go_type: Option<&'static str>,
    /// The levels around it that the document has chosen, and not a type. So a value that was read
    /// once can be read again inside any other document.
    depth: usize,
    decoder: &'a Decoder,
}

/// The members of an object, each name once.
type Members<'a> = Vec<(String, Reader<'a>)>;

impl<'a> Reader<'a> {
    fn new(json: &'a [u8], place: Place, decoder: &'a Decoder) -> Self {
        Self { json, earlier: Vec::new(), place: Rc::new(place), go_type: None, depth: 0, decoder }
    }

    fn inside(&self, name: Name, json: &'a [u8]) -> Self {
        Self { depth: self.depth, ..Self::new(json, self.place.inside(name), self.decoder) }
    }

    /// Takes another value for the same field. As in Go, objects are merged, `null` leaves a
    /// string, number or boolean as it is, and otherwise the later value counts.
    fn repeat(&mut self, json: &'a [u8]) {
        match (self.json.first(), json.first()) {
            (Some(b'{'), Some(b'{' | b'n')) => self.earlier.push(self.json),
            (Some(b'['), _) => {}
            (_, Some(b'n')) => return,
            _ => {}
        }
        self.json = json;
    }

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
        let path = self.place.to_string();
        let is_field = |end: &str| {
            path.strip_suffix(end).is_some_and(|start| start.ends_with('.') || start.is_empty())
        };
        let listed = self.decoder.types.iter().find(|(end, _)| is_field(end));
        let go_type = match self.go_type.or(listed.map(|(_, go_type)| *go_type)) {
            Some(known) => known.to_owned(),
            None => go_type.to_string(),
        };
        let place = match self.place.name {
            Name::Root(_) => "Go value".to_owned(),
            Name::Field(_) => format!("Go struct field {path}"),
            Name::Element(_) => path,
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
        self.parsed().ok_or_else(|| self.mismatch(go_type))
    }

    /// Makes no error, which would copy the whole path.
    fn parsed<T: std::str::FromStr>(&self) -> Option<T> {
        std::str::from_utf8(self.json).ok()?.parse().ok()
    }

    /// The members of the object and of the earlier ones; `None` if the value is neither an object
    /// nor null.
    fn members(&self) -> Option<impl Iterator<Item = (String, &'a [u8])>> {
        let last = if self.is_null() { Vec::new() } else { members(self.json)? };
        Some(self.earlier.iter().flat_map(|json| members(json).unwrap_or_default()).chain(last))
    }

    /// The entries of a map. If a key repeats, the last entry counts.
    fn entries(&self) -> Result<Vec<(String, &'a [u8])>, DecodeError> {
        if self.is_null() {
            return Ok(Vec::new());
        }
        let (mut found, mut places): (Vec<(String, _)>, _) = (Vec::new(), SortedMap::new());
        for (key, json) in self.members().ok_or_else(|| self.mismatch("map[string]string"))? {
            match *places.entry(key.clone()).or_insert(found.len()) {
                earlier if earlier < found.len() => found[earlier].1 = json,
                _ => found.push((key, json)),
            }
        }
        Ok(found)
    }

    /// The members of the struct `name`. Of the unknown ones, only the first that strict mode
    /// refuses is kept. Not generic, so that it is compiled once for all structs.
    fn fields(
        mut self,
        name: &'static str,
        fields: &[&'static str],
    ) -> Result<Members<'a>, DecodeError> {
        let at_root = self.place.parent.is_none();
        let name = if at_root && !self.decoder.name.is_empty() { self.decoder.name } else { name };
        if at_root {
            self.place = Rc::new(Place::root(name));
        }
        let known = |key: &str| {
            let is_like = |field: &&&str| field.chars().map(fold).eq(key.chars().map(fold));
            fields.iter().find(|field| **field == key).or_else(|| fields.iter().find(is_like))
        };
        let (mut found, mut refuses): (Members<'a>, _) = (Vec::new(), self.decoder.strict);
        let members = self.members().ok_or_else(|| self.mismatch(format_args!("server.{name}")))?;
        for (key, json) in members {
            let field = known(&key).copied();
            let name = field.unwrap_or(&key);
            if at_root && self.decoder.also.contains(&name)
                || field.is_none() && !std::mem::take(&mut refuses)
            {
                continue;
            }
            match found.iter_mut().find(|(earlier, _)| earlier == name) {
                Some((_, earlier)) => earlier.repeat(json),
                None => found.push((name.to_owned(), self.inside(Name::Field(key), json))),
            }
        }
        Ok(found)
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
        deserialize_u8 => visit_u8, "uint8";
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
        self.go_type = match name {
            RAW => return visitor.visit_bytes(self.json),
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
        let elements = elements.into_iter().enumerate();
        let elements = elements.map(|(at, json)| self.inside(Name::Element(at), json));
        visitor.visit_seq(SeqDeserializer::new(elements))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let entry =
            |(key, json): (String, _)| (Key(key.clone()), self.inside(Name::Field(key), json));
        visitor.visit_map(MapDeserializer::new(self.entries()?.into_iter().map(entry)))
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
        let name = quote(self.place.name.to_string().as_bytes());
        Err(DecodeError(format!("json: unknown field {name}")))
    }

    /// Serde calls this for types that inspect the value themselves.
    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, DecodeError> {
        self.depth += 1;
        match self.json.first() {
            Some(b'n') => visitor.visit_unit(),
            Some(b'"') => visitor.visit_string(text(self.json)),
            _ if self.go_type.is_some() => Err(self.mismatch("")),
            Some(b'[' | b'{') if self.depth > JSON_DEPTH_MAX => {
                Err(DecodeError(format!("json: nested deeper than {JSON_DEPTH_MAX} levels")))
            }
            Some(b't' | b'f') => self.deserialize_bool(visitor),
            Some(b'[') => self.deserialize_seq(visitor),
            Some(b'{') => self.deserialize_map(visitor),
            _ => match (self.parsed(), self.parsed()) {
                (Some(number), _) => visitor.visit_i64(number),
                (_, Some(number)) => visitor.visit_u64(number),
                _ => visitor.visit_f64(self.number("float64")?),
            },
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u128 f32 char str bytes byte_buf unit unit_struct tuple tuple_struct enum
        identifier
    }
}

/// An object's key, which may be a number.
struct Key(String);

impl<'de> IntoDeserializer<'de, DecodeError> for Key {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Key {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_string(self.0)
    }

    /// Only `Value` asks for a key this way. Maps and [`super::Any`] ask for a string.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.0 == RAW_VALUE_KEY {
            true => Err(DecodeError::custom("json: an object has a reserved key")),
            false => visitor.visit_string(self.0),
        }
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let number = self.0.parse();
        visitor.visit_u64(number.map_err(|_| DecodeError::custom("json: a key is no number"))?)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u128 f32 f64 char string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier
        ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::duration::GoDuration;
    use serde::Deserialize;
    use serde_json::Value;
    use std::collections::BTreeMap;

    #[test]
    fn values_of_any_type_nest_up_to_the_limit() {
        let nested = |depth| {
            let text = "[".repeat(depth) + &"]".repeat(depth);
            Decoder::default().decode::<Value>(text.as_bytes()).is_ok()
        };
        assert!(nested(JSON_DEPTH_MAX) && !nested(JSON_DEPTH_MAX + 1) && !nested(9999));
    }

    #[test]
    fn a_value_that_was_read_can_be_read_inside_another_document() {
        let value = "[".repeat(JSON_DEPTH_MAX) + &"]".repeat(JSON_DEPTH_MAX);
        let text = format!(r#"[{{"client":{value}}}]"#);
        assert!(from_slice::<Vec<BTreeMap<String, Value>>>(text.as_bytes()).is_ok());
    }

    #[test]
    fn exactly_one_document_is_read() {
        assert_eq!(from_slice(b" 1\r\n"), Ok(1_u64));
        assert!(["", " ", "1 2"].iter().all(|text| from_slice::<u64>(text.as_bytes()).is_err()));
    }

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
