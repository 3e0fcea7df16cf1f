//! Holds `docs/configuration.md` against the parser's source, upstream's keys and `nats-server -t`.
//!
//! A link in the column "type" names the table of a nested block, and its text says how the block
//! nests. The tables that no such link names make up the top level.

// The tests stand outside the server: they drive processes and files of their own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const ONLY_HERE: &str = "**Only here.**";
const NOT_SUPPORTED: &str = "**Not supported.**";
const IGNORES_UNKNOWN: &str = "Unknown keys in this block are ignored.";

/// The parser's wordings for a key that it does not know.
const UNKNOWN: [&str; 3] = ["unknown field", "unsupported field", "is unknown"];

/// The parser's wordings for a value of the wrong type.
const WRONG_TYPE: [&str; 4] =
    ["interface conversion", "unsupported type", "wrong type", "parseable"];

#[test]
fn every_key_of_the_parser_is_on_the_page() {
    let page = Page::read();
    let mut problems = Vec::new();
    let mut found = 0;
    for (file, source) in parser_sources() {
        for keys in key_groups(&source) {
            found += keys.len();
            let lacking = |table: &Table| -> Vec<&str> {
                keys.iter().copied().filter(|key| table.row(key).is_none()).collect()
            };
            let fewest = page.tables.values().map(lacking).min_by_key(Vec::len).unwrap();
            if !fewest.is_empty() {
                problems
                    .push(format!("{}: the table for {keys:?} lacks {fewest:?}", file.display()));
            }
        }
    }
    assert!(found > 450, "only {found} keys: does the parser still match on them?");
    report(&problems);
}

#[test]
fn every_key_of_upstream_is_on_the_page() {
    let page = Page::read();
    let places: BTreeMap<_, _> = page.places().into_iter().collect();
    let mut problems = Vec::new();
    for columns in tsv("conformance/upstream/config_keys.tsv") {
        let path = match columns[0].as_str() {
            "conf syntax" => continue,
            "top" => String::new(),
            path => path.replace("<tls>", "tls").replace("<acc>", "A").replace("<subject>", "A"),
        };
        let aliases = columns[2].split(',').filter(|alias| !alias.is_empty());
        for name in aliases.chain([columns[1].as_str()]) {
            match places.get(&path).and_then(|table| table.row(name)) {
                None => problems.push(format!("{path}: {name} is missing")),
                Some(row) if row.meaning.starts_with(ONLY_HERE) => {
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
    let page = Page::read();
    for columns in tsv("conformance/unsupported_keys.tsv") {
        let (block, pattern) = (&columns[0], &columns[1]);
        let fits = |name: &String| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == pattern,
        };
        let rows = page.tables[block].rows.iter().filter(|row| row.names.iter().any(fits));
        let marks: Vec<_> = rows.map(|row| row.meaning.starts_with(NOT_SUPPORTED)).collect();
        assert!(!marks.is_empty() && !marks.contains(&false), "{block}: {pattern}");
    }
}

/// A key alone is often incomplete, so only errors about the key or its type count.
#[test]
fn the_server_accepts_every_key_of_the_page() {
    let page = Page::read();
    let mut problems = Vec::new();
    let mut seen = BTreeSet::new();
    for (path, table) in page.places() {
        // Without this, an earlier error could hide what the server says about the keys.
        let notices = says(&check(&path, "no_such_key: x"), &UNKNOWN);
        if notices == table.ignores_unknown {
            problems.push(format!("{path}: is an unknown key an error? {notices}"));
        }
        // One function reads a block wherever it stands, so one key is enough in further places.
        let rows = if seen.insert(&table.anchor) { &table.rows[..] } else { &table.rows[..1] };
        for row in rows {
            for name in &row.names {
                let answer = check(&path, &format!("{name}: {}", row.sample()));
                let wrong_type = says(&answer, &WRONG_TYPE) && !row.is_always_refused();
                if says(&answer, &UNKNOWN) || wrong_type {
                    problems.push(format!("{path}: {name}: {}", answer.trim_end()));
                }
            }
        }
    }
    report(&problems);
}

/// In a block that ignores unknown keys, `-t` cannot tell that a key is gone.
#[test]
fn the_parser_names_every_key_of_the_page() {
    let source: String = parser_sources().into_iter().map(|(_, source)| source).collect();
    let page = Page::read();
    let names = page.tables.values().flat_map(|table| &table.rows).flat_map(|row| &row.names);
    let gone: Vec<_> = names.filter(|name| !source.contains(&format!("\"{name}\""))).collect();
    assert!(gone.is_empty(), "{gone:?}");
}

#[test]
fn the_example_is_valid() {
    let page = read("docs/configuration.md");
    let example = page.split("```").nth(1).unwrap().strip_prefix("text").unwrap();
    let answer = check("", example);
    assert!(answer.contains(" is valid"), "{answer}");
}

/// The tables of keys by the anchor of their heading. The top level has the empty anchor.
struct Page {
    tables: BTreeMap<String, Table>,
}

#[derive(Default)]
struct Table {
    anchor: String,
    ignores_unknown: bool,
    rows: Vec<Row>,
}

struct Row {
    /// The key, then its aliases.
    names: Vec<String>,
    kind: String,
    meaning: String,
}

impl Page {
    fn read() -> Self {
        let mut tables = Vec::new();
        for section in read("docs/configuration.md").split("\n### ").skip(1) {
            let heading = section.lines().next().unwrap();
            tables.push(Table {
                anchor: heading.to_lowercase().replace(' ', "-"),
                ignores_unknown: section.contains(IGNORES_UNKNOWN),
                rows: section
                    .lines()
                    .filter(|line| line.starts_with("| `"))
                    .map(Row::read)
                    .collect(),
            });
        }
        let rows = tables.iter().flat_map(|table| &table.rows);
        let nested: BTreeSet<_> = rows.filter_map(|row| Some(row.link()?.1.to_owned())).collect();
        let mut page = Self { tables: BTreeMap::new() };
        for table in tables {
            if nested.contains(&table.anchor) {
                let twice = page.tables.insert(table.anchor.clone(), table);
                assert!(twice.is_none(), "two tables have the same heading");
            } else {
                page.tables.entry(String::new()).or_default().rows.extend(table.rows);
            }
        }
        page
    }

    /// Every place where a block can stand, such as `accounts.A.users[]`, with its table.
    fn places(&self) -> Vec<(String, &Table)> {
        let mut places = Vec::new();
        let mut open = vec![(String::new(), "")];
        while let Some((path, anchor)) = open.pop() {
            let table = self.tables.get(anchor).unwrap_or_else(|| panic!("no table #{anchor}"));
            for row in &table.rows {
                let Some((nesting, anchor)) = row.link() else { continue };
                let suffix = match nesting {
                    "block" => "",
                    "list of blocks" => "[]",
                    "blocks by name" => ".A",
                    "lists by subject" => ".A[]",
                    _ => panic!("unknown nesting: {nesting}"),
                };
                let dot = if path.is_empty() { "" } else { "." };
                open.push((format!("{path}{dot}{}{suffix}", row.names[0]), anchor));
            }
            places.push((path, table));
        }
        places
    }
}

impl Table {
    fn row(&self, name: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.names.iter().any(|own| own == name))
    }
}

impl Row {
    fn read(line: &str) -> Self {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let ["", names, kind, _default, "yes" | "no" | "partly", meaning, ""] = cells[..] else {
            panic!("not a row of keys: {line}");
        };
        let names = names.split(", ").map(|name| name.trim_matches('`').to_owned()).collect();
        Self { names, kind: kind.to_owned(), meaning: meaning.to_owned() }
    }

    /// The text and the anchor of the link in its type.
    fn link(&self) -> Option<(&str, &str)> {
        self.kind.split_once('[')?.1.strip_suffix(')')?.split_once("](#")
    }

    /// A value of the first type that the row names.
    fn sample(&self) -> &'static str {
        match self.kind.trim_start_matches('[').split([' ', ']']).next().unwrap() {
            "bool" => "true",
            "number" | "address" => "100",
            "size" => "1MB",
            "duration" => "\"40s\"",
            "seconds" => "0.5",
            "string" | "strings" | "path" => "\"x\"",
            "list" => "[]",
            "block" | "blocks" | "lists" | "map" => "{}",
            _ => panic!("unknown type: {}", self.kind),
        }
    }

    fn is_always_refused(&self) -> bool {
        self.meaning.contains("always an error")
    }
}

/// What `nats-server -t` says about a file that has `entry` in the block at `path`.
fn check(path: &str, entry: &str) -> String {
    let blocks = path.rsplit('.').filter(|block| !block.is_empty());
    let text = blocks.fold(entry.to_owned(), |inner, block| match block.strip_suffix("[]") {
        Some(list) => format!("{list}: [ {{ {inner} }} ]"),
        None => format!("{block}: {{ {inner} }}"),
    });
    let mut command = Command::new(env!("CARGO_BIN_EXE_nats-server"));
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

/// The files that read keys, without their tests.
fn parser_sources() -> Vec<(PathBuf, String)> {
    let mut open = vec![root().join("src/config"), root().join("src/model/rate.rs")];
    let mut sources = Vec::new();
    while let Some(path) = open.pop() {
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() {
            open.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|end| end == "rs") && !name.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned();
            sources.push((path, code));
        }
    }
    sources
}

/// The keys that `source` reads, in groups that belong to one block: the arms of each `match` on a
/// key, the keys that the file looks up by name, and the feature flags.
fn key_groups(source: &str) -> Vec<Vec<&str>> {
    let on_key = [".key().as_str()", "match key", "match entry.name", "slot = match name"];
    let indent = |line: &str| line.len() - line.trim_start().len();
    let lines: Vec<_> = source.lines().collect();
    let mut groups = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let Some(head) = line.strip_suffix(" {") else { continue };
        let on_copy = at > 0 && lines[at - 1].ends_with(" = entry.key();");
        if on_copy || on_key.iter().any(|end| head.ends_with(end)) {
            let body = lines[at + 1..].iter().filter(|inner| !inner.is_empty());
            let body = body.take_while(|inner| indent(inner) > indent(line));
            let arms = body.filter(|inner| indent(inner) == indent(line) + 4);
            let arms = arms.filter(|arm| arm.trim_start().starts_with(['"', '|']));
            groups.push(arms.flat_map(|arm| words(arm.split("=>").next().unwrap())).collect());
        }
    }
    let first_arguments = |call: &str| {
        let calls = source.match_indices(call);
        calls.filter_map(|(at, _)| words(&source[at..]).next()).collect::<Vec<_>>()
    };
    groups.push([" find(\"", " text(\"", " flag(\"", " duration(\""].map(first_arguments).concat());
    if source.contains("const FLAGS: [(&str, bool)") {
        groups.push(words(source).collect());
    }
    groups
}

/// The string literals in `code`.
fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split('"').skip(1).step_by(2)
}

/// The rows of a file of tab-separated values, without its head.
fn tsv(name: &str) -> Vec<Vec<String>> {
    read(name).lines().skip(1).map(|row| row.split('\t').map(str::to_owned).collect()).collect()
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn report(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}
