//! Each row of `docs/known-issues.md` has a test that fails for its fault, and is counted as failing.
//! `tests/known_issues.txt` names them.

use crate::tidy::{report, sources};

/// So many rows are older than this rule, and have no test. The number only goes down.
const UNTESTED_ROWS: usize = 9;

fn read(name: &str) -> String {
    std::fs::read_to_string(nats_testkit::root().join(name)).expect(name)
}

/// The tests that are counted as failing: functions that must panic, cases, and checks of the simulator.
fn counted_tests() -> Vec<String> {
    let mut tests = Vec::new();
    for file in sources(&["src", "tests"]) {
        let lines: Vec<&str> = file.text.lines().map(str::trim).collect();
        for pair in lines.windows(2).filter(|pair| pair[0].starts_with("#[should_panic(expected")) {
            let name = pair[1].strip_prefix("fn ").and_then(|rest| rest.split('(').next());
            tests.extend(name.filter(|name| name.starts_with("known_issue_")).map(str::to_owned));
        }
    }
    let (cases, seeds) = (read("conformance/known_faults.tsv"), read("sim/known_faults.txt"));
    tests.extend(cases.lines().filter_map(|line| line.split('\t').next()).map(str::to_owned));
    let checks =
        seeds.lines().filter_map(|line| line.split('#').next()?.trim().splitn(3, ' ').nth(2));
    tests.extend(checks.map(|check| format!("sim: {check}")));
    tests
}

/// What keeps the page, the list and the counted tests from agreeing.
fn problems(page: &str, list: &str, counted: &[String], untested: usize) -> Vec<String> {
    // A row follows the line below its table's head.
    let tables = page.split("| --- |\n").skip(1);
    let rows: Vec<&str> =
        tables.flat_map(|table| table.lines().take_while(|line| line.starts_with('|'))).collect();
    let list: Vec<(&str, &str)> = list
        .lines()
        .filter(|it| !it.starts_with('#'))
        .filter_map(|it| it.split_once(" | "))
        .collect();
    let is_of = |row: &str, trigger: &str| row.starts_with(&format!("| **{trigger}**"));
    let mut problems = Vec::new();
    for row in rows.iter().filter(|row| !list.iter().any(|(_, trigger)| is_of(row, trigger))) {
        problems.push(format!("write a test that fails for this row, and list it: {row:.100}"));
    }
    for (test, trigger) in &list {
        if rows.iter().filter(|row| is_of(row, trigger)).count() != 1 {
            problems.push(format!("not exactly one row begins with: {trigger}"));
        }
        if *test != "untested" && !counted.iter().any(|known| known == test) {
            problems.push(format!("no such test is counted as failing: {test}"));
        }
    }
    for test in counted.iter().filter(|test| !list.iter().any(|(listed, _)| listed == test)) {
        problems.push(format!("no row tells users of this fault: {test}"));
    }
    let found = list.iter().filter(|(test, _)| *test == "untested").count();
    if found != untested {
        problems.push(format!("{found} rows are untested: UNTESTED_ROWS may only go down to that"));
    }
    problems
}

#[test]
fn each_known_issue_has_a_test_that_is_counted_as_failing() {
    let (page, list) = (read("docs/known-issues.md"), read("tests/known_issues.txt"));
    report(&problems(&page, &list, &counted_tests(), UNTESTED_ROWS));
}

#[test]
fn a_new_row_without_a_test_is_found() {
    let page =
        "| trigger | effect |\n| --- | --- |\n| **old** | a |\n| **new**, or so | b |\n\nText";
    let count = |list: &str, counted: &[String]| problems(page, list, counted, 1).len();
    let counted = ["a_test".to_owned()];
    assert_eq!(count("untested | old\na_test | new", &counted), 0);
    assert_eq!(count("untested | old", &[]), 1);
    assert_eq!(count("untested | old\nuntested | new", &[]), 1);
    assert_eq!(count("untested | old\na_test | new", &[]), 1);
}
