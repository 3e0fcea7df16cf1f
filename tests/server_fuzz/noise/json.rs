//! Spoils valid JSON documents in one place or two.

use super::Noise;
use super::text::LARGE;
use nats_server::base::json::RAW_VALUE_KEY;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Stands in a document for text that no [`Value`] can hold.
const HOLE: &str = "__hole__";

/// Collects the pointers to all values in a document. Texts come twice, as they travel furthest.
fn places(value: &Value, at: &str, all: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, value)| places(value, &format!("{at}/{key}"), all));
        }
        Value::Array(items) => {
            all.push(at.to_owned());
            items.iter().enumerate().for_each(|(n, item)| places(item, &format!("{at}/{n}"), all));
        }
        Value::String(_) => all.push(at.to_owned()),
        _ => {}
    }
    all.push(at.to_owned());
}

fn distinct_places(value: &Value, within: &str) -> BTreeSet<String> {
    let mut all = Vec::new();
    places(value.pointer(within).unwrap_or(&Value::Null), within, &mut all);
    all.into_iter().collect()
}

/// The document with the text `new` for the value at `place`.
fn replaced(mut value: Value, place: &str, new: &str) -> Vec<u8> {
    *value.pointer_mut(place).expect("the place was found in it") = HOLE.into();
    value.to_string().replacen(&format!("\"{HOLE}\""), new, 1).into_bytes()
}

impl Noise {
    /// An object with some of the fields of `all`, each once in `n` times.
    pub(super) fn some_of(&mut self, n: usize, all: Value) -> Value {
        let Value::Object(fields) = all else { return all };
        Value::Object(fields.into_iter().filter(|_| self.one_in(n)).collect::<Map<_, _>>())
    }

    /// The document, spoilt more often than not.
    pub(super) fn document(&mut self, value: Value) -> Vec<u8> {
        if self.one_in(3) { value.to_string().into_bytes() } else { self.spoilt(value, "") }
    }

    /// The document, spoilt at or below the pointer `within`.
    pub(super) fn spoilt(&mut self, value: Value, within: &str) -> Vec<u8> {
        let mut all = Vec::new();
        places(value.pointer(within).unwrap_or(&Value::Null), within, &mut all);
        let place = self.pick(&all);
        let Some(old) = value.pointer(&place) else { return value.to_string().into_bytes() };
        let new = self.replacement(old);
        self.note_sources(&place, &new);
        let mut text = replaced(value, &place, &new);
        match self.below(30) {
            0 => self.damage(&mut text),
            1 => text.make_ascii_uppercase(),
            _ => {}
        }
        text
    }

    /// The document once for each text below `within`, to which `end` is added.
    pub(super) fn each_text(value: &Value, within: &str, end: &str) -> Vec<Vec<u8>> {
        let longer = |place: String| {
            let text = value.pointer(&place)?.as_str()?.trim_end_matches(['>', '*']);
            Some(replaced(value.clone(), &place, &Value::from(format!("{text}{end}")).to_string()))
        };
        distinct_places(value, within).into_iter().filter_map(longer).collect()
    }

    /// The document once for each number below `within`, which becomes `new`.
    pub(super) fn each_number(value: &Value, within: &str, new: &str) -> Vec<Vec<u8>> {
        let is_number = |place: &String| value.pointer(place).is_some_and(Value::is_number);
        let places = distinct_places(value, within).into_iter().filter(is_number);
        places.map(|place| replaced(value.clone(), &place, new)).collect()
    }

    /// The document once for each list below `within`, which gets many items.
    pub(super) fn each_list(&mut self, value: &Value, within: &str) -> Vec<Vec<u8>> {
        let longer = |place: String| {
            let item = value.pointer(&place)?.as_array()?.first()?.to_string();
            let items = self.variations(&item);
            self.note_sources(&place, &items);
            Some(replaced(value.clone(), &place, &format!("[{items}]")))
        };
        distinct_places(value, within).into_iter().filter_map(longer).collect()
    }

    fn note_sources(&mut self, place: &str, new: &str) {
        if place.ends_with("/sources") {
            self.sources = self.sources.max(new.len());
        }
    }

    fn replacement(&mut self, old: &Value) -> String {
        match old {
            _ if self.one_in(16) => self.nested(),
            _ if self.one_in(16) => self.word(r#"null true [] {} "" [null] 1"#).to_owned(),
            Value::String(text) => Value::from(self.spoil(text, LARGE / 4)).to_string(),
            Value::Number(_) => self.number().to_owned(),
            Value::Bool(flag) => (!flag).to_string(),
            Value::Array(items) if !items.is_empty() => {
                format!("[{}]", self.variations(&items[0].to_string()))
            }
            Value::Object(fields) if !fields.is_empty() => {
                let text = old.to_string();
                format!("{{{}}}", self.variations(&text[1..text.len() - 1]))
            }
            _ => self.nested(),
        }
    }

    /// Many copies of an element, which mostly differ at the end of their first text.
    fn variations(&mut self, element: &str) -> String {
        let count = self.size((LARGE * 3 / 4 / (element.len() + 6)).max(1));
        let texts = element.match_indices('"').map(|(at, _)| at);
        let end = texts.clone().nth(if element.starts_with('{') { 3 } else { 1 });
        let Some(end) = end.filter(|_| !self.one_in(4)) else {
            return vec![element; count].join(",");
        };
        let (start, rest) = (element[..end].trim_end_matches(['>', '*']), &element[end..]);
        (0..count).map(|n| format!("{start}{n:x}{rest}")).collect::<Vec<_>>().join(",")
    }

    pub(super) fn nested(&mut self) -> String {
        if self.one_in(8) {
            // serde_json reads the text under this key as a document, with a fresh depth limit.
            let wrap = |inner: String, _| {
                let text = Value::from(inner);
                format!("{}{{\"{RAW_VALUE_KEY}\":{text}}}{}", "[".repeat(120), "]".repeat(120))
            };
            return (0..14).fold("1".to_owned(), wrap);
        }
        let depth = self.pick(&[100, 1000, 4000, 9000, 20_000]);
        let (open, close) = self.pick(&[("[", "]"), ("[", "]"), ("{\"a\":", "}")]);
        format!("{}1{}", open.repeat(depth), close.repeat(depth))
    }
}

/// Adds the fields of one object to another.
pub fn merge(into: &mut Value, more: Value) {
    if let (Value::Object(into), Value::Object(more)) = (into, more) {
        into.extend(more);
    }
}
