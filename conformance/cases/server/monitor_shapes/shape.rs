//! Compares JSON with the fields that the inventories declare for it.

use serde_json::Value;
use std::collections::BTreeSet;

use crate::cases::sites::next_json;
use crate::kit::Raw;

/// Fields that the oracle has, and that are newer than `http_fields.tsv`.
const NEWER: [&str; 2] = [
    "/jsz\tlimits.default_max_consumers\tint\tyes",
    "/varz\tjetstream.limits.default_max_consumers\tint\tyes",
];

/// A field that upstream's structs declare.
struct Field {
    path: String,
    go_type: &'static str,
    omitempty: bool,
}

/// The fields of a document or a struct, and of all structs in it.
pub(super) struct Shape {
    fields: Vec<Field>,
    /// Whether they must come in the order declared.
    ordered: bool,
}

impl Shape {
    /// The document that answers this request to the monitoring port.
    pub(super) fn of_document(request: &str) -> Self {
        let endpoint = request.split('?').next().unwrap();
        let mut fields = Vec::new();
        for row in include_str!("../../../upstream/http_fields.tsv").lines().chain(NEWER) {
            let columns: Vec<&'static str> = row.split('\t').collect();
            if columns[0] == endpoint {
                let (path, go_type) = (columns[1].to_owned(), columns[2]);
                fields.push(Field { path, go_type, omitempty: columns[3] == "yes" });
            }
        }
        assert!(!fields.is_empty(), "no fields of {endpoint}");
        Self { fields, ordered: true }
    }

    /// A struct of `event_fields.tsv`. The servers differ in where they put `domain` and `server`.
    pub(super) fn of_struct(name: &str) -> Self {
        let fields = declared_in(name, "");
        assert!(!fields.is_empty(), "no fields of {name}");
        Self { fields, ordered: false }
    }

    /// Every field is declared and of its type, and none is missing. The fields at the paths in
    /// `needed` must be there, because empty lists and absent structs fit any shape.
    pub(super) fn check(&self, value: &Value, needed: &[&str]) {
        let seen = self.check_part("", value);
        for path in needed {
            assert!(seen.contains(*path), "no {path} in {value}");
        }
    }

    /// [`Shape::check`] for the struct at `path` alone. Returns the paths of the fields in it.
    pub(super) fn check_part(&self, path: &str, value: &Value) -> BTreeSet<String> {
        assert!(value.is_object(), "{path:?} is {value}");
        let mut seen = BTreeSet::new();
        self.walk(path, value, &mut seen);
        seen
    }

    fn walk(&self, path: &str, value: &Value, seen: &mut BTreeSet<String>) {
        if let Value::Array(items) = value {
            items.iter().for_each(|item| self.walk(&format!("{path}[]"), item, seen));
            return;
        }
        let Value::Object(object) = value else { return };
        let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
        let mut own: Vec<(&str, &Field)> = self
            .fields
            .iter()
            .filter_map(|field| Some((field.path.strip_prefix(&prefix)?, field)))
            .collect();
        let Some(&(first, _)) = own.first() else { return };
        // A name such as `<key>` stands for all keys of a map.
        if first.starts_with('<') {
            let key = first.split_inclusive('>').next().unwrap();
            object.values().for_each(|item| self.walk(&format!("{prefix}{key}"), item, seen));
            return;
        }
        own.retain(|(name, _)| !name.contains('.') && !name.ends_with("[]"));
        // A field hides one of its name in a struct that is embedded before it.
        let names: Vec<&str> = own.iter().map(|(name, _)| *name).collect();
        let mut at = 0;
        own.retain(|(name, _)| {
            at += 1;
            !names[at..].contains(name)
        });
        let mut expected: Vec<&str> = own
            .iter()
            .filter(|(name, field)| object.contains_key(*name) || !field.omitempty)
            .map(|(name, _)| *name)
            .collect();
        let mut found: Vec<&str> = object.keys().map(String::as_str).collect();
        // Only this server has it, and only on a slow disk: see `default-sync` in docs/deviations.md.
        found.retain(|name| *name != "slow_sync_time");
        if !self.ordered {
            found.sort_unstable();
            expected.sort_unstable();
        }
        assert_eq!(found, expected, "fields of {path:?} in {value}");
        for (name, field) in own {
            if let Some(value) = object.get(name) {
                let path = format!("{prefix}{name}");
                assert!(fits(value, field.go_type), "{path}: {} is not {value}", field.go_type);
                self.walk(&path, value, seen);
                seen.insert(path);
            }
        }
    }
}

/// The fields of an event's struct, and of the structs in it, with `prefix` before their paths.
fn declared_in(name: &str, prefix: &str) -> Vec<Field> {
    let mut fields = Vec::new();
    for row in include_str!("../../../upstream/event_fields.tsv").lines() {
        let [owner, field, go_type, omitempty, ..] = row.split('\t').collect::<Vec<_>>()[..] else {
            continue;
        };
        if owner == name {
            let path = format!("{prefix}{field}");
            let list = if go_type.starts_with("[]") { "[]" } else { "" };
            let inner = go_type.trim_start_matches(['[', ']', '*']);
            fields.extend(declared_in(inner, &format!("{path}{list}.")));
            fields.push(Field { path, go_type, omitempty: omitempty == "yes" });
        }
    }
    fields
}

/// Whether a value is what Go makes of that type.
fn fits(value: &Value, go_type: &str) -> bool {
    const NAMED_STRINGS: [&str; 5] = ["Subject", "Type", "Policy", "Compression", "Reason"];
    let bare = go_type.trim_start_matches('*');
    match bare {
        "any" | "json.RawMessage" => true,
        "string" | "time.Time" | "[]byte" => value.is_string(),
        "bool" => value.is_boolean(),
        "float64" => value.is_number(),
        "int" | "int32" | "int64" | "time.Duration" => value.is_i64(),
        "uint" | "uint16" | "uint32" | "uint64" | "ServerCapability" => value.is_u64(),
        "MsgTraceEvents" => value.is_array(),
        _ if NAMED_STRINGS.iter().any(|end| bare.ends_with(end)) => value.is_string(),
        _ if bare.starts_with("[]") || bare.ends_with("TagList") => value.is_array(),
        _ => value.is_object(),
    }
}

/// Reads events until one of each kind has come, and returns the first of each. A kind is the last
/// token of a type. Every event that is read must fit the struct of its type in `events.tsv`.
pub(super) async fn heard<const N: usize>(client: &mut Raw, kinds: [&str; N]) -> [Value; N] {
    let mut firsts: [Value; N] = std::array::from_fn(|_| Value::Null);
    while firsts.iter().any(Value::is_null) {
        let event = next_json(client).await;
        let schema = event["type"].as_str().unwrap_or_else(|| panic!("no type in {event}"));
        let name = include_str!("../../../upstream/events.tsv").lines().find_map(|row| {
            let columns: Vec<&'static str> = row.split('\t').collect();
            (columns[1] == schema).then(|| columns[3])
        });
        let name = name.unwrap_or_else(|| panic!("an unknown type in {event}"));
        // The cases run JetStream in a domain, so that this field is not left out.
        let needed: &[&str] = if name.starts_with("JS") { &["domain"] } else { &[] };
        Shape::of_struct(name).check(&event, needed);
        let kind = schema.rsplit('.').next().unwrap();
        if let Some(at) = kinds.iter().position(|wanted| *wanted == kind)
            && firsts[at].is_null()
        {
            firsts[at] = event;
        }
    }
    firsts
}
