//! The matrix of topologies and upstream's releases, from the cases `interop::*::<topology>_with_<release>`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::tree::{Target, Tree};

pub(crate) const ABOUT: &str = "This server among upstream's releases; in containers. JetStream needs \
                                2.12 or later.";

/// The matrix as a table in Markdown.
pub(crate) fn table(tree: &Tree) -> Result<String, std::fmt::Error> {
    let mut rows: BTreeMap<String, BTreeMap<String, &str>> = BTreeMap::new();
    for case in tree.cases.iter().filter(|case| case.name.starts_with("interop::")) {
        let function = case.name.rsplit("::").next().unwrap_or_default();
        let Some((topology, release)) = function.rsplit_once("_with_") else { continue };
        let result = tree.current(Target::Rust, case);
        let outcome = result.map_or("not run", |result| result.outcome.as_str());
        rows.entry(topology.replace('_', " ").replace("jetstream ", "JetStream: "))
            .or_default()
            .insert(release.replace('_', "."), outcome);
    }
    let releases: BTreeSet<&str> =
        rows.values().flat_map(BTreeMap::keys).map(String::as_str).collect();
    let releases = Vec::from_iter(releases);
    let mut out = format!("| topology | {} |\n", releases.join(" | "));
    writeln!(out, "| --- |{}", " --- |".repeat(releases.len()))?;
    for (topology, outcomes) in &rows {
        let cells = releases.iter().map(|&release| outcomes.get(release).copied().unwrap_or("-"));
        writeln!(out, "| {topology} | {} |", cells.collect::<Vec<_>>().join(" | "))?;
    }
    Ok(out)
}
