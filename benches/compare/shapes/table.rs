//! The table of the shapes, in Markdown, and where they miss the goal.

use crate::report::{METRICS, Metric, Report, Row, cell};
use crate::sample::Lane::{self, Control, Ours, Upstream};
use crate::scenario::Scenario;

const USER: &Metric = &METRICS[1];
const TOTAL: &Metric = &METRICS[3];
const RSS: &Metric = &METRICS[7];
const TIME: &Metric = &Metric { name: "time", of: |s| Some(s.seconds) };
const WRITTEN: &Metric = &Metric {
    name: "written",
    // Less is the log, or what happened to be due.
    of: |s| s.written_bytes.filter(|bytes| *bytes > 1e6),
};
const WAIT: &Metric = &Metric { name: "wait", of: |s| s.wait_us };
const GROWTH: &Metric = &Metric { name: "growth", of: |s| s.growth };
const RATIOS: [&Metric; 7] = [USER, &METRICS[2], TOTAL, TIME, RSS, WRITTEN, WAIT];

/// The greatest ratio of CPU where the work is the server's own, which its user CPU shows.
const OWN_WORK_MAX: f64 = 0.5;
const MEAN_MAX: f64 = 0.3;
/// Ten times the data miss the processor's caches more often. A walk over all of it would give 10.
const GROWTH_MAX: f64 = 2.0;

/// Prints the line of a finished shape, the head of the table before the first.
pub fn print_row(report: &mut Report, scenario: &Scenario) {
    if report.rows.is_empty() {
        print!("{}", head());
    }
    print!("{}", lines(report, scenario.name));
    report.rows.push(Row { name: scenario.name, title: scenario.title, core: scenario.core });
}

pub fn whole(report: &Report) -> String {
    let rows: String = report.rows.iter().map(|row| lines(report, row.name)).collect();
    format!("{}{rows}{}\n", head(), summary(report))
}

/// The last line of the table, and the verdict.
pub fn summary(report: &Report) -> String {
    let mean = |metric| report.mean(Ours, Upstream, metric).map(|(mean, _)| mean);
    let values = [None; 2].into_iter().chain(RATIOS.map(mean)).chain([None; 2]);
    let miss = if mean(TOTAL) > Some(MEAN_MAX) { TOTAL.name } else { "" };
    let names = report.rows.iter().map(|row| row.name);
    let missing: Vec<&str> = names.filter(|row| !misses(report, row).is_empty()).collect();
    let verdict = match missing.len() {
        0 => "No shape in the table misses the goal.".to_owned(),
        count => format!("{count} of {} miss the goal: {}.", report.rows.len(), missing.join(", ")),
    };
    format!("{}\n{verdict}", line("geometric mean", values, miss))
}

fn head() -> String {
    let names = ["us/op", "theirs"].into_iter().chain(RATIOS.map(|metric| metric.name));
    let names: Vec<String> =
        names.chain([GROWTH.name, "theirs"]).map(|name| format!("{name:>8}|")).collect();
    let rule = "-------:|".repeat(names.len());
    format!("|{:<21}|{} misses |\n|{:-<21}|{rule}---|\n", "shape", names.concat(), "")
}

fn lines(report: &Report, row: &str) -> String {
    let values = |lane: Lane| {
        let both = |metric| [lane, Upstream].map(|lane| report.value(row, lane, metric));
        let ratios = RATIOS.map(|metric| Some(report.ratio(row, lane, Upstream, metric)?.median));
        both(TOTAL).into_iter().chain(ratios).chain(both(GROWTH))
    };
    let mut text = line(row, values(Ours), &misses(report, row).join(", "));
    if report.args.control {
        text += &line("  A=A", values(Control), "");
    }
    text
}

fn line(label: &str, values: impl Iterator<Item = Option<f64>>, misses: &str) -> String {
    let cells: String = values.map(|value| cell(value, 8, 2) + "|").collect();
    format!("|{label:<21}|{cells} {misses} |\n")
}

fn misses(report: &Report, row: &str) -> Vec<&'static str> {
    let exceeds =
        |metric, most| report.ratio(row, Ours, Upstream, metric).is_some_and(|r| r.median > most);
    let all = [
        (USER, exceeds(USER, OWN_WORK_MAX) && exceeds(TOTAL, OWN_WORK_MAX)),
        (TOTAL, exceeds(TOTAL, 1.0)),
        (TIME, exceeds(TIME, 1.0)),
        (RSS, exceeds(RSS, 1.0)),
        (GROWTH, report.value(row, Ours, GROWTH) > Some(GROWTH_MAX)),
    ];
    all.into_iter().filter(|(_, misses)| *misses).map(|(metric, _)| metric.name).collect()
}
