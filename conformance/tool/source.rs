//! Reads the cases as text: what each stands for, and a hash of what it runs.
//!
//! The `conformance` tool works from this, so that it needs neither the compiled cases nor a
//! server. It relies on the layout that rustfmt gives: a block ends at column 0. The case
//! `harness::the_text_of_the_cases_is_what_runs` compares the result with the compiled registry.

use std::fs;
use std::path::{Path, PathBuf};

use crate::uses::Uses;

/// How a `cases!` block begins.
const BLOCK: &str = "crate::cases! {\n";

/// The folders of the cases, each with its module in the harness. The kit is not among them: a change
/// to it would void nearly all results, and the next full run renews them anyway.
const FOLDERS: [(&str, &str); 2] =
    [("conformance/cases", "cases"), ("interop/cases", "cases::interop")];

/// All cases of the tree.
pub struct Sources {
    pub cases: Vec<SourceCase>,
}

/// One entry of a `cases!` block.
#[derive(Clone, Debug)]
pub struct SourceCase {
    pub name: String,
    /// `library`, `wire`, `cluster`, `better` or `not_applicable`.
    pub kind: String,
    pub go_file: String,
    pub go_tests: Vec<GoTest>,
    /// A `better` case's row, a `not_applicable` one's reason.
    pub note: String,
    /// The inventory rows it says it exercises.
    pub exercises: Vec<(String, String)>,
    /// Of what it uses ([`crate::uses`]); empty where nothing runs.
    pub hash: String,
    pub path: PathBuf,
}

/// A Go test that a case stands for, as written: `TestX` or `file::TestX`.
#[derive(Clone, Debug)]
pub struct GoTest {
    pub written: String,
    /// The assertion that stands for it, when named.
    pub assertion: Option<String>,
}

impl SourceCase {
    /// The Go tests as (file, name).
    pub fn go_test_keys(&self) -> impl Iterator<Item = (&str, &str)> {
        self.go_tests.iter().map(|test| {
            test.written.split_once("::").unwrap_or((self.go_file.as_str(), test.written.as_str()))
        })
    }
}

impl Sources {
    /// Reads the cases of the repository at `root`, and all that they may use.
    pub fn read(root: &Path) -> Result<Self, String> {
        let (mut files, mut paths) = (Vec::new(), Vec::new());
        for (folder, module) in FOLDERS {
            let folder = root.join(folder);
            for path in rust_files(&folder)? {
                let below = path.strip_prefix(&folder).expect("below the folder");
                files.push((module_of(&Path::new(module).join(below)), read(&path)?));
                paths.push(path);
            }
        }
        let uses = Uses::read(&files)?;
        let mut cases = Vec::new();
        for (path, (module, text)) in paths.iter().zip(&files) {
            let found = cases_of(text, module, &uses, path);
            cases.extend(found.map_err(|problem| format!("{}: {problem}", path.display()))?);
        }
        cases.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self { cases })
    }
}

/// The cases that a file declares.
fn cases_of(text: &str, module: &str, uses: &Uses, path: &Path) -> Result<Vec<SourceCase>, String> {
    let Some((before, rest)) = text.split_once(BLOCK) else { return Ok(Vec::new()) };
    if !before.is_empty() && !before.ends_with('\n') {
        return Ok(Vec::new());
    }
    let (block, _) = rest.split_once("\n}\n").ok_or("the cases! block does not end")?;
    let mut cases = Vec::new();
    for entry in parse_block(block)? {
        let (mut hash, mut exercises) = (String::new(), Vec::new());
        if entry.kind != "not_applicable" {
            hash = uses.hash(module, &entry.function)?;
            exercises = exercised(uses.function(module, &entry.function).unwrap_or_default())?;
        }
        let below = module.strip_prefix("cases::").unwrap_or(module);
        cases.push(SourceCase {
            name: format!("{below}::{}", entry.function),
            kind: entry.kind,
            go_file: entry.go_file,
            go_tests: entry.go_tests,
            note: entry.note,
            exercises,
            hash,
            path: path.to_owned(),
        });
    }
    Ok(cases)
}

// --- the cases! block

struct Entry {
    go_file: String,
    kind: String,
    function: String,
    go_tests: Vec<GoTest>,
    note: String,
}

#[derive(Clone, Debug, PartialEq)]
enum Token {
    Word(String),
    Text(String),
    Mark(char),
}

fn parse_block(block: &str) -> Result<Vec<Entry>, String> {
    let tokens = tokens(block)?;
    let mut rest = tokens.as_slice();
    let [Token::Text(go_file), Token::Mark(','), tail @ ..] = rest else {
        return Err("a cases! block begins with the Go file".to_owned());
    };
    rest = tail;
    let mut entries = Vec::new();
    while let [Token::Word(kind), name, Token::Mark('='), Token::Mark('>'), tail @ ..] = rest {
        let function = match name {
            Token::Word(name) | Token::Text(name) => name.clone(),
            Token::Mark(mark) => return Err(format!("{kind} {mark}")),
        };
        let mut entry = Entry {
            go_file: go_file.clone(),
            kind: kind.clone(),
            function,
            go_tests: Vec::new(),
            note: String::new(),
        };
        rest = match tail {
            [Token::Text(note), after @ ..] => {
                entry.note.clone_from(note);
                after
            }
            [Token::Mark('['), after @ ..] => {
                let (tests, after) = parse_tests(after)?;
                entry.go_tests = tests;
                after
            }
            _ => return Err(format!("{kind} {}: no list and no text", entry.function)),
        };
        if entry.kind == "not_applicable" {
            let written = entry.function.clone();
            entry.go_tests = vec![GoTest { written, assertion: None }];
        }
        entries.push(entry);
        if let [Token::Mark(','), after @ ..] = rest {
            rest = after;
        }
    }
    if rest.is_empty() { Ok(entries) } else { Err(format!("not understood: {:?}", rest[0])) }
}

fn parse_tests(mut rest: &[Token]) -> Result<(Vec<GoTest>, &[Token]), String> {
    let mut tests = Vec::new();
    loop {
        match rest {
            [Token::Mark(']'), after @ ..] => return Ok((tests, after)),
            [Token::Mark(','), after @ ..] => rest = after,
            [Token::Text(test), Token::Mark(':'), Token::Text(why), after @ ..] => {
                tests.push(GoTest { written: test.clone(), assertion: Some(why.clone()) });
                rest = after;
            }
            [Token::Text(test), after @ ..] => {
                tests.push(GoTest { written: test.clone(), assertion: None });
                rest = after;
            }
            _ => return Err("a list of Go tests does not end".to_owned()),
        }
    }
}

fn tokens(text: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' => {
                let mut value = String::new();
                loop {
                    match chars.next().ok_or("a string does not end")? {
                        '"' => break,
                        '\\' => match chars.next().ok_or("a string does not end")? {
                            // A line continued: its indentation is not part of the text.
                            '\n' => while chars.next_if(|c| c.is_whitespace()).is_some() {},
                            escaped => value.push(escaped),
                        },
                        other => value.push(other),
                    }
                }
                tokens.push(Token::Text(value));
            }
            '/' if chars.peek() == Some(&'/') => while chars.next_if(|&c| c != '\n').is_some() {},
            c if c.is_whitespace() => {}
            c if c.is_alphanumeric() || c == '_' => {
                let mut word = String::from(c);
                while let Some(c) = chars.next_if(|&c| c.is_alphanumeric() || c == '_') {
                    word.push(c);
                }
                tokens.push(Token::Word(word));
            }
            mark => tokens.push(Token::Mark(mark)),
        }
    }
    Ok(tokens)
}

/// The `exercises!` of a function.
fn exercised(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut found = Vec::new();
    for part in text.split("exercises ! (").skip(1) {
        let (arguments, _) = part.split_once(") ;").ok_or("exercises! does not end")?;
        let mut texts = tokens(arguments)?.into_iter().filter_map(|token| match token {
            Token::Text(text) => Some(text),
            _ => None,
        });
        let inventory = texts.next().ok_or("exercises! names no inventory")?;
        found.extend(texts.map(|key| (inventory.clone(), key)));
    }
    Ok(found)
}

fn module_of(path: &Path) -> String {
    let mut parts: Vec<String> =
        path.with_extension("").iter().map(|part| part.to_string_lossy().into_owned()).collect();
    if parts.last().is_some_and(|last| last == "mod") {
        parts.pop();
    }
    parts.join("::")
}

fn rust_files(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let entries = fs::read_dir(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
        for entry in entries {
            let path = entry.map_err(|e| e.to_string())?.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    files.sort();
    Ok(files)
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"use crate::Cx;

crate::cases! {
    "test/proto_test.go",
    wire one => ["TestA", "server/x_test.go::TestB"],
    library two => ["TestC": "the first loop", "TestD": "the second"],
    better three => "a-row",
    // A comment, with "quotes".
    not_applicable "TestE" => "a reason that \
        goes on",
}

fn helper() -> u32 {
    1
}

async fn one(cx: Cx) {
    crate::exercises!("protocol", "a|b", "c");
    helper();
}

fn two() {}

async fn three(cx: Cx) {}
"#;

    const RUN: &str = "fn run_once() {}\n";

    fn read(text: &str) -> Vec<SourceCase> {
        let module = "cases::test::proto";
        let files = [(module, text), ("run", RUN)];
        let files = files.map(|(module, text)| (module.to_owned(), text.to_owned()));
        let uses = Uses::read(&files).expect("it reads");
        cases_of(text, module, &uses, Path::new("x.rs")).expect("it reads")
    }

    #[test]
    fn a_file_is_understood() {
        let cases = read(FILE);
        let names: Vec<_> =
            cases.iter().map(|case| (case.kind.as_str(), case.name.as_str())).collect();
        assert_eq!(
            names,
            [
                ("wire", "test::proto::one"),
                ("library", "test::proto::two"),
                ("better", "test::proto::three"),
                ("not_applicable", "test::proto::TestE"),
            ]
        );
        let keys: Vec<_> = cases[0].go_test_keys().collect();
        assert_eq!(keys, [("test/proto_test.go", "TestA"), ("server/x_test.go", "TestB")]);
        assert_eq!(cases[1].go_tests[1].assertion.as_deref(), Some("the second"));
        assert_eq!(
            (cases[2].note.as_str(), cases[3].note.as_str()),
            ("a-row", "a reason that goes on")
        );
        let exercises = [("protocol", "a|b"), ("protocol", "c")];
        assert!(cases[0].exercises.iter().map(|(i, k)| (i.as_str(), k.as_str())).eq(exercises));
    }

    #[test]
    fn the_hash_is_of_what_a_case_runs() {
        let changed = |from: &str, to: &str| -> Vec<bool> {
            let before = read(FILE);
            let after = read(&FILE.replace(from, to));
            before.iter().zip(&after).map(|(a, b)| a.hash != b.hash).collect()
        };
        assert_eq!(changed("fn two() {}", "fn two() { () }"), [false, true, false, false]);
        assert_eq!(changed("    1\n", "    2\n"), [true, false, false, false]);
        assert_eq!(changed("    1\n", "    // why\n\n    1\n"), [false; 4]);
    }

    #[test]
    fn a_hash_follows_the_case_and_not_the_kit() {
        let hash = |in_case: u8, in_kit: u8| {
            let root = tempfile::tempdir().unwrap();
            let block = format!("{BLOCK}\"a_test.go\", wire one => [],\n}}\n");
            let case = format!("{block}fn one() {{ crate::kit::wait({in_case}) }}");
            for (path, text) in [
                ("conformance/cases/a.rs", case),
                ("conformance/kit/mod.rs", format!("fn wait(n: u8) {{ {in_kit}; }}")),
                ("interop/cases/mod.rs", String::new()),
            ] {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            Sources::read(root.path()).unwrap().cases.remove(0).hash
        };
        assert_eq!(hash(1, 1), hash(1, 2));
        assert_ne!(hash(1, 1), hash(2, 1));
    }
}
