//! Generates the tables of `docs/configuration.md` from `config::schema`, and holds the schema
//! against upstream's keys and `nats-server -t`.
//!
//! `UPDATE_DOCS=1 cargo test --test server configuration::` rewrites the tables, and leaves the prose. A new
//! block needs its heading on the page, and below it a line `| key |` where the table belongs.

use nats_server::config::schema::{Mark, PublishRate, Reloads, Row, TOP_LEVEL, Table, Type};
use nats_server::model::Rate;
use nats_testkit::{root, server_binary};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

const PAGE: &str = "docs/configuration.md";
const TABLE_HEAD: &str =
    "| key | type | default | reloads | meaning |\n| --- | --- | --- | --- | --- |\n";
const IGNORES_UNKNOWN: &str = "Unknown keys in this block are ignored.";

/// The parser's wordings for a key that it does not know.
const UNKNOWN: [&str; 3] = ["unknown field", "unsupported field", "is unknown"];

/// The parser's wordings for a value of the wrong type.
const WRONG_TYPE: [&str; 4] =
    ["interface conversion", "unsupported type", "wrong type", "parseable"];

#[test]
fn the_page_has_the_tables_of_the_schema() {
    let page = read(PAGE);
    let generated = with_generated_tables(&page);
    if generated == page {
        return;
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        // Other tests read the page meanwhile.
        let draft = root().join(PAGE).with_extension("new");
        fs::write(&draft, generated).unwrap();
        return fs::rename(draft, root().join(PAGE)).unwrap();
    }
    let (is, wanted) =
        page.lines().zip(generated.lines()).find(|(a, b)| a != b).unwrap_or_default();
    panic!(
        "{PAGE} differs from src/config/schema/.\n  page: {is}\nschema: {wanted}\n\
         Rewrite its tables with `UPDATE_DOCS=1 cargo test --test server configuration::`."
    );
}

/// Within one enum the compiler finds a repeated name, but the top level has several.
#[test]
fn no_name_is_in_two_sections_of_the_top_level() {
    let mut seen = BTreeSet::new();
    for name in TOP_LEVEL.iter().flat_map(|table| table.rows).flat_map(|row| row.names) {
        assert!(seen.insert(name), "{name}");
    }
}

#[test]
fn publish_rate_has_the_keys_of_a_rate() {
    let names: Vec<_> = PublishRate::ALL.iter().flat_map(|key| key.names()).copied().collect();
    assert_eq!(names, Rate::KEYS);
}

#[test]
fn every_key_of_upstream_has_a_row() {
    let places = places();
    let mut problems = Vec::new();
    for columns in tsv("conformance/upstream/config_keys.tsv") {
        let path = match columns[0].as_str() {
            "conf syntax" => continue,
            "top" => String::new(),
            path => path.replace("<tls>", "tls").replace("<acc>", "A").replace("<subject>", "A"),
        };
        let aliases = columns[2].split(',').filter(|alias| !alias.is_empty());
        for name in aliases.chain([columns[1].as_str()]) {
            match rows_at(&places, &path).find(|row| row.names.contains(&name)) {
                None => problems.push(format!("{path}: {name} is missing")),
                Some(row) if row.marks.contains(&Mark::OnlyHere) => {
                    problems.push(format!("{path}: upstream has {name} too"));
                }
                Some(_) => {}
            }
        }
    }
    report(&problems);
}

#[test]
fn unsupported_keys_are_marked() {
    let places = places();
    for columns in tsv("conformance/unsupported_keys.tsv") {
        let (block, pattern) = (&columns[0], &columns[1]);
        let fits = |name: &&str| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        let rows = rows_at(&places, block).filter(|row| row.names.iter().any(fits));
        let marks: Vec<_> = rows.map(|row| row.marks.contains(&Mark::NotSupported)).collect();
        assert!(!marks.is_empty() && !marks.contains(&false), "{block}: {pattern}");
    }
}

/// A key alone is often incomplete, so only errors about the key or its type count.
#[test]
fn the_server_accepts_every_key_with_its_type() {
    let page = read(PAGE);
    let mut problems = Vec::new();
    let mut seen = BTreeSet::new();
    for (path, table) in places() {
        // Without this, an earlier error could hide what the server says about the keys.
        let notices = says(&check(&path, "no_such_key: x"), &UNKNOWN);
        if notices == page.contains(&format!("### {}\n\n{IGNORES_UNKNOWN}", table.heading)) {
            problems.push(format!("{path}: is an unknown key an error? {notices}"));
        }
        // One function reads a block wherever it stands, so one key is enough in further places.
        let rows = if seen.insert(table.heading) { table.rows } else { &table.rows[..1] };
        for row in rows {
            let is_always_refused = row.meaning.contains("always an error");
            for name in row.names {
                let answer = check(&path, &format!("{name}: {}", sample(row.types[0])));
                let wrong_type = says(&answer, &WRONG_TYPE) && !is_always_refused;
                if says(&answer, &UNKNOWN) || wrong_type {
                    problems.push(format!("{path}: {name}: {}", answer.trim_end()));
                }
            }
        }
    }
    report(&problems);
}

#[test]
fn the_example_is_valid() {
    let page = read(PAGE);
    let example = page.split("```").nth(1).unwrap().strip_prefix("text").unwrap();
    let answer = check("", example);
    assert!(answer.contains(" is valid"), "{answer}");
}

/// Every place where a block can stand, such as `accounts.A.users[]`, with its table. The sections
/// of the top level have the empty path.
fn places() -> Vec<(String, &'static Table)> {
    let mut places = Vec::new();
    let mut open: Vec<_> = TOP_LEVEL.iter().map(|&table| (String::new(), table)).collect();
    while let Some((path, table)) = open.pop() {
        for row in table.rows {
            let dot = if path.is_empty() { "" } else { "." };
            for (suffix, inner) in row.types.iter().copied().filter_map(nested) {
                open.push((format!("{path}{dot}{}{suffix}", row.names[0]), inner));
            }
        }
        places.push((path, table));
    }
    places
}

fn rows_at(places: &[(String, &'static Table)], path: &str) -> impl Iterator<Item = &'static Row> {
    places.iter().filter(move |(place, _)| place == path).flat_map(|(_, table)| table.rows)
}

/// The table of the blocks in such a value, and the path from the key to one of them.
fn nested(value: Type) -> Option<(&'static str, &'static Table)> {
    match value {
        Type::Block(table) => Some(("", table)),
        Type::ListOfBlocks(table) => Some(("[]", table)),
        Type::BlocksByName(table) => Some((".A", table)),
        Type::ListsBySubject(table) => Some((".A[]", table)),
        _ => None,
    }
}

/// The page, with each table of keys replaced by the schema's table for the heading above it.
fn with_generated_tables(page: &str) -> String {
    let mut left: BTreeMap<_, _> =
        places().into_iter().map(|(_, table)| (table.heading, table)).collect();
    let mut generated = String::new();
    let mut heading = "";
    let mut lines = page.split_inclusive('\n').peekable();
    while let Some(line) = lines.next() {
        heading = line.strip_prefix("### ").map_or(heading, str::trim_end);
        if !line.starts_with("| key |") {
            generated.push_str(line);
            continue;
        }
        let Some(table) = left.remove(heading) else {
            panic!("{PAGE}: the table under {heading:?} is repeated, or no row leads to it");
        };
        generated.push_str(TABLE_HEAD);
        generated.extend(table.rows.iter().map(row_line));
        while lines.next_if(|line| line.starts_with('|')).is_some() {}
    }
    assert!(left.is_empty(), "{PAGE} needs a heading and a line `| key |` for {:?}", left.keys());
    generated
}

fn row_line(row: &Row) -> String {
    let names: Vec<_> = row.names.iter().map(|name| format!("`{name}`")).collect();
    let types: Vec<_> = row.types.iter().copied().map(type_text).collect();
    let reloads = match row.reloads {
        Reloads::Yes => "yes",
        Reloads::No => "no",
        Reloads::Partly => "partly",
    };
    let marks = row.marks.iter().map(|mark| match mark {
        Mark::OnlyHere => "**Only here.** ",
        Mark::NotSupported => "**Not supported.** ",
    });
    let meaning: String = marks.chain([row.meaning]).collect();
    let cells = [&*names.join(", "), &types.join(" or "), row.default, reloads, &meaning];
    let cells = cells.map(|cell| if cell.is_empty() { " |".into() } else { format!(" {cell} |") });
    format!("|{}\n", cells.concat())
}

/// The type's name, as a link if it has a table.
fn type_text(value: Type) -> String {
    let name = match value {
        Type::Bool => "bool",
        Type::Number => "number",
        Type::Size => "size",
        Type::Duration => "duration",
        Type::Seconds => "seconds",
        Type::Address => "address",
        Type::String => "string",
        Type::Path => "path",
        Type::Strings => "strings",
        Type::List => "list",
        Type::Map => "map",
        Type::Block(_) | Type::PartialBlock => "block",
        Type::ListOfBlocks(_) => "list of blocks",
        Type::BlocksByName(_) => "blocks by name",
        Type::ListsBySubject(_) => "lists by subject",
    };
    match nested(value) {
        Some((_, table)) => format!("[{name}](#{})", table.heading.replace(' ', "-")),
        None => name.to_owned(),
    }
}

/// A value of this type.
fn sample(value: Type) -> &'static str {
    match value {
        Type::Bool => "true",
        Type::Number | Type::Address => "100",
        Type::Size => "1MB",
        Type::Duration => "\"40s\"",
        Type::Seconds => "0.5",
        Type::String | Type::Strings | Type::Path => "\"x\"",
        Type::List | Type::ListOfBlocks(_) => "[]",
        Type::Map
        | Type::Block(_)
        | Type::PartialBlock
        | Type::BlocksByName(_)
        | Type::ListsBySubject(_) => "{}",
    }
}

/// What `nats-server -t` says about a file that has `entry` in the block at `path`.
fn check(path: &str, entry: &str) -> String {
    let blocks = path.rsplit('.').filter(|block| !block.is_empty());
    let text = blocks.fold(entry.to_owned(), |inner, block| match block.strip_suffix("[]") {
        Some(list) => format!("{list}: [ {{ {inner} }} ]"),
        None => format!("{block}: {{ {inner} }}"),
    });
    let mut command = Command::new(server_binary());
    command.args(["-t", "-c", "/dev/stdin"]).env("READER_PASSWORD", "secret");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut server = command.spawn().unwrap();
    server.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let ended = server.wait_with_output().unwrap();
    let answer = String::from_utf8(ended.stderr).unwrap();
    assert!(matches!(ended.status.code(), Some(0 | 1)), "{text}: {}\n{answer}", ended.status);
    answer
}

fn says(answer: &str, wordings: &[&str]) -> bool {
    let answer = answer.to_lowercase();
    wordings.iter().any(|wording| answer.contains(wording))
}

/// The rows of a file of tab-separated values, without its head.
fn tsv(name: &str) -> Vec<Vec<String>> {
    read(name).lines().skip(1).map(|row| row.split('\t').map(str::to_owned).collect()).collect()
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap()
}

fn report(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}
