//! The results in Markdown, a line for each step, server and round.

use crate::report::Report;
use crate::sample::{Lane, Sample};

pub const HEAD: &str = "\
| scenario | step | server | seconds | CPU seconds | peak RSS, MB | figures |
| --- | --- | --- | ---: | ---: | ---: | --- |";

pub fn line(scenario: &str, lane: Lane, sample: &Sample) -> String {
    let figure = |(name, value): (_, &f64)| format!("{name}: {}", (value * 10.0).round() / 10.0);
    format!(
        "| {scenario} | {} | {} | {}{:.1} | {:.1} | {} | {} |",
        sample.row,
        lane.name(),
        if sample.is_unfinished { "unfinished after " } else { "" },
        sample.seconds,
        sample.cpu.total,
        sample.rss_peak_bytes / 1_000_000,
        sample.figures.iter().map(figure).collect::<Vec<_>>().join("; "),
    )
}

pub fn whole(report: &Report) -> String {
    let lines = report.samples().map(|(scenario, lane, sample)| line(scenario, lane, sample));
    lines.fold(format!("{HEAD}\n"), |text, line| text + &line + "\n")
}
