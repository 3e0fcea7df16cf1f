//! The dashboard's sections beside the Go tests: the full run, interop, the simulator, and speed.

use std::error::Error;
use std::fs;

use crate::full_run::{self, FullRun};
use crate::html::{self, Table, escape, inline};
use crate::interop;
use crate::revision::Revision;
use crate::simulator::Search;
use crate::tree::Tree;

/// The one place where measured ratios stand.
const PERFORMANCE: &str = "docs/performance.md";

pub(crate) fn sections(tree: &Tree) -> Result<String, Box<dyn Error>> {
    let root = &tree.root;
    let performance = fs::read_to_string(root.join(PERFORMANCE))
        .map_err(|error| format!("{PERFORMANCE}: {error}"))?;
    let run = last_run(FullRun::read(root)?.as_ref(), Revision::of(root).ok().as_ref());
    let matrix = paragraph(interop::ABOUT) + &all_tables(&interop::table(tree)?);
    let sections = [
        ("run", "Last full run", run),
        ("interop", "Interop", matrix),
        ("simulator", "Simulator", last_search(Search::read(root)?.as_ref())),
        ("speed", "Speed beside upstream", speed(&performance)?),
    ];
    let section = |(id, title, body)| format!("<section id={id}><h2>{title}</h2>{body}</section>");
    Ok(sections.map(section).concat())
}

fn last_run(run: Option<&FullRun>, present: Option<&Revision>) -> String {
    let Some(run) = run else { return paragraph(full_run::NONE) };
    let (class, state) = match present {
        Some(present) if present.sources == run.revision.sources => {
            ("passed", "The server's sources are still those of this run")
        }
        Some(_) => ("unmapped", "The server's sources have changed since this run"),
        None => ("unmapped", "The sources of this site are uncommitted, and were not compared"),
    };
    let (about, retried) = (paragraph(&run.paragraph()), all_tables(&run.table()));
    format!("<p><span class='tag {class}'>{state}</span></p>{about}{retried}")
}

fn last_search(search: Option<&Search>) -> String {
    let about = paragraph(
        "The simulator runs whole clusters of this server from a seed, with faults, and checks \
         their promises (`sim/README.md`).",
    );
    let Some(Search { command, commit, day, seeds, failed, output }) = search else {
        return about + &paragraph("No search is on record.");
    };
    format!(
        "{about}<p><span class='tag {}'>{failed} of {seeds} seeds failed</span> on {}, on commit \
         <code>{}</code></p><pre class=scroll><code>$ {}\n{}</code></pre>",
        if *failed == 0 { "passed" } else { "failed" },
        escape(day),
        escape(commit),
        escape(command),
        escape(output),
    )
}

/// The document's first paragraph, which says how to read a ratio, and its tables of throughput.
/// Its other tables mean little without the text around them.
fn speed(document: &str) -> Result<String, String> {
    let mut tables = html::tables(document);
    tables.retain(|table| table.columns.iter().any(|column| column.contains("throughput")));
    if tables.is_empty() {
        return Err(format!("{PERFORMANCE} has no table with a column of throughput"));
    }
    let first = document.split("\n\n").find(|block| !block.starts_with('#')).unwrap_or_default();
    let mut out = paragraph(&format!(
        "{first} `{PERFORMANCE}` has the method, the hardware and the precision of each table."
    ));
    for (index, table) in tables.iter().enumerate() {
        let open = if index == 0 { " open" } else { "" };
        let (heading, table) = (inline(table.heading), table.html());
        out += &format!("<details{open}><summary>{heading}</summary>{table}</details>");
    }
    Ok(out)
}

fn paragraph(markdown: &str) -> String {
    format!("<p class=muted>{}</p>", inline(markdown))
}

fn all_tables(markdown: &str) -> String {
    html::tables(markdown).iter().map(Table::html).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sources_decide_whether_a_run_is_current() {
        let revision = |commit: &str, sources: &str| Revision {
            commit: commit.into(),
            sources: sources.into(),
        };
        let run = FullRun::new(revision("a", "1"), "2000-02-29".into(), [], &[]).unwrap();
        assert!(last_run(Some(&run), Some(&revision("rebased", "1"))).contains("still those"));
        assert!(last_run(Some(&run), Some(&revision("b", "2"))).contains("have changed"));
        assert!(last_run(Some(&run), None).contains("not compared"));
        assert!(last_run(None, None).contains("No full run is on record"));
    }

    #[test]
    fn a_search_is_shown_as_text() {
        let text = || "<b>".to_owned();
        let (command, commit, day, output) = (text(), text(), text(), text());
        let page = last_search(Some(&Search { command, commit, day, seeds: 9, failed: 1, output }));
        assert!(page.contains("'tag failed'>1 of 9 seeds failed") && !page.contains("<b>"));
        assert!(last_search(None).contains("No search is on record"));
    }

    #[test]
    fn speed_has_the_tables_of_throughput() {
        let document = "# Performance\n\nRatios.\n\n## A\n\n| | throughput |\n| --- | ---: |\n\
                        | one | 2.5 |\n\n## B\n\n| | clients |\n| --- | ---: |\n| two | 7 |\n";
        let page = speed(document).unwrap();
        assert!(page.contains("Ratios.") && page.contains("2.5") && !page.contains("clients"));
        assert!(speed("# Performance\n").is_err());
    }
}
