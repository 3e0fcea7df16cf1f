//! Tests that the parser accepts every upstream configuration key.

use crate::base::Env;
use crate::config::{ConfigErrors, load_str};

const KEYS: &str = include_str!("../../conformance/upstream/config_keys.tsv");

/// A configuration with `entry` inside `block`.
fn place(block: &str, entry: &str) -> String {
    if block == "top" {
        return entry.to_owned();
    }
    block.rsplit('.').fold(entry.to_owned(), |inner, part| {
        let (name, list) = match part.strip_suffix("[]") {
            Some(name) => (name, true),
            None => (part, false),
        };
        let name = match name {
            "<acc>" => "A",
            "<tls>" => "tls",
            "<subject>" => "foo",
            name => name,
        };
        match list {
            true => format!("\"{name}\": [ {{ {inner} }} ]"),
            false => format!("\"{name}\": {{ {inner} }}"),
        }
    })
}

/// The parser's error about an unknown key, in any of its wordings.
fn unknown(text: &str) -> Option<String> {
    let errors = match load_str(&Env::simulated(1), text) {
        Err(ConfigErrors::Invalid { errors, .. }) => errors,
        Err(e) => return Some(e.to_string()),
        Ok(_) => return None,
    };
    errors.into_iter().map(|e| e.message).find(|m| {
        let m = m.to_lowercase();
        m.contains("unknown field") || m.contains("unsupported field")
    })
}

#[test]
fn the_parser_knows_every_key_of_the_inventory() {
    let mut missing = Vec::new();
    let mut rows = 0;
    for row in KEYS.lines().skip(1) {
        let mut columns = row.split('\t');
        let (Some(block), Some(key), Some(aliases)) =
            (columns.next(), columns.next(), columns.next())
        else {
            panic!("{row}");
        };
        if block == "conf syntax" {
            continue;
        }
        rows += 1;
        for name in std::iter::once(key).chain(aliases.split(',').filter(|a| !a.is_empty())) {
            // Some blocks also say "unknown field" when the value has the wrong type, so try
            // several types.
            let known = ["[]", "true", "\"x\""]
                .into_iter()
                .any(|value| unknown(&place(block, &format!("\"{name}\": {value}"))).is_none());
            if !known {
                missing.push(format!("{block} {name}"));
            }
        }
    }
    assert!(rows > 600, "{rows}");
    assert!(missing.is_empty(), "{}:\n{}", missing.len(), missing.join("\n"));
}
