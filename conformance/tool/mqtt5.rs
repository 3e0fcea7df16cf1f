//! The normative statements of MQTT 5.0, and the tests of `tests/mqtt5` that show them.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use crate::tree::read_table;

const TABLE: &str = "conformance/upstream/mqtt5_statements.tsv";
const TESTS: &str = "tests/mqtt5";

const TESTED: &str = "tested";
const OPEN: &str = "open";
/// What the note of a statement without a test begins with, before `: `.
const EXCUSES: [&str; 3] = ["client", "not applicable", OPEN];

struct Statement {
    id: String,
    text: String,
    /// Paths such as `sessions::expire`, with blanks between them.
    tests: String,
    note: String,
}

impl Statement {
    /// [`TESTED`], or one of [`EXCUSES`].
    fn state(&self) -> Option<&str> {
        if !self.tests.trim().is_empty() {
            return Some(TESTED);
        }
        let (excuse, reason) = self.note.split_once(": ")?;
        (EXCUSES.contains(&excuse) && !reason.trim().is_empty()).then_some(excuse)
    }
}

fn read(root: &Path) -> Result<Vec<Statement>, Box<dyn Error>> {
    let statement = |row: Vec<String>| {
        let column = |at: usize| row.get(at).cloned().unwrap_or_default();
        Statement { id: column(0), text: column(1), tests: column(2), note: column(3) }
    };
    Ok(read_table(&root.join(TABLE))?.into_iter().map(statement).collect())
}

/// Whether `path` names a test in the module whose text is `source` and whose submodules are in
/// `folder`.
fn has_test(folder: &Path, source: &str, path: &str) -> bool {
    let mut lines = source.lines().map(str::trim);
    let Some((module, rest)) = path.split_once("::") else {
        let head = format!("fn {path}(");
        let before: Vec<&str> = lines.clone().take_while(|line| !line.starts_with(&head)).collect();
        let mut attributes = before.iter().rev().take_while(|line| line.starts_with("#["));
        return before.len() < lines.count() && attributes.any(|line| *line == "#[test]");
    };
    let (inner, declaration) = (folder.join(module), format!("mod {module};"));
    let text = fs::read_to_string(inner.with_extension("rs"))
        .or_else(|_| fs::read_to_string(inner.join("mod.rs")));
    lines.any(|line| line.trim_start_matches("pub ") == declaration)
        && text.is_ok_and(|text| has_test(&inner, &text, rest))
}

/// What `check` finds wrong with the table.
pub(crate) fn problems(root: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    let folder = root.join(TESTS);
    let main = fs::read_to_string(folder.join("mod.rs"))?;
    let (mut seen, mut problems) = (BTreeSet::new(), Vec::new());
    for statement in read(root)? {
        let mut complain = |text: &str| problems.push(format!("{TABLE}: {}: {text}", statement.id));
        if !seen.insert(statement.id.clone()) {
            complain("listed twice");
        }
        if statement.state().is_none() {
            complain(&format!("no test, and no note that begins with one of {EXCUSES:?}"));
        }
        for test in statement.tests.split_whitespace() {
            if !has_test(&folder, &main, test) {
                complain(&format!("there is no test {test} in {TESTS}"));
            }
        }
    }
    Ok(problems)
}

/// Writes the section of GAPS.md.
pub(crate) fn write(out: &mut String, root: &Path) -> Result<(), Box<dyn Error>> {
    let all = read(root)?;
    let having = |state: &'static str| all.iter().filter(move |one| one.state() == Some(state));
    writeln!(
        out,
        "\n## MQTT 5\n\n\
         The normative statements of MQTT 5.0. One is *tested* when it names a test of {TESTS}; \
         *client* ones bind only clients. They count in no percentage.\n"
    )?;
    writeln!(out, "| statements | {TESTED} | {} |", EXCUSES.join(" | "))?;
    writeln!(out, "| ---: | ---: |{}", " ---: |".repeat(EXCUSES.len()))?;
    let counts = EXCUSES.map(|excuse| having(excuse).count().to_string());
    writeln!(out, "| {} | {} | {} |", all.len(), having(TESTED).count(), counts.join(" | "))?;
    if having(OPEN).next().is_some() {
        writeln!(out, "\n| {OPEN} | statement | why |\n| --- | --- | --- |")?;
    }
    for Statement { id, text, note, .. } in having(OPEN) {
        let why = note.split_once(": ").map_or("", |(_, why)| why);
        writeln!(out, "| {id} | {} | {} |", text.replace('|', "\\|"), why.replace('|', "\\|"))?;
    }
    Ok(())
}
