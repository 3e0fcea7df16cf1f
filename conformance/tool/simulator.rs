//! The simulator's last search, as `scripts/sim record` keeps it.

use std::error::Error;
use std::path::Path;

use crate::tree::read_if_present;

const FILE: &str = "conformance/results/simulator.txt";

#[derive(Debug)]
pub(crate) struct Search {
    pub(crate) command: String,
    pub(crate) commit: String,
    pub(crate) day: String,
    pub(crate) seeds: u64,
    pub(crate) failed: u64,
    /// A line for each seed that failed, and the totals.
    pub(crate) output: String,
}

impl Search {
    pub(crate) fn read(root: &Path) -> Result<Option<Self>, Box<dyn Error>> {
        let Some(text) = read_if_present(&root.join(FILE))? else { return Ok(None) };
        Ok(Some(Self::parse(&text).map_err(|problem| format!("{FILE}: {problem}"))?))
    }

    fn parse(text: &str) -> Result<Self, Box<dyn Error>> {
        let mut lines = text.trim_end().lines();
        let mut value = |key: &str| {
            let value = lines.next().and_then(|line| line.strip_prefix(key)?.strip_prefix(' '));
            value.map(str::to_owned).ok_or_else(|| format!("the line `{key}` is missing"))
        };
        let (command, commit, day) = (value("command")?, value("commit")?, value("day")?);
        let output: Vec<&str> = lines.collect();
        let totals = output.last().and_then(|line| line.split_once(" seeds failed"));
        let (failed, seeds) = totals
            .and_then(|(counts, _)| counts.split_once(" of "))
            .ok_or("the last line does not say how many seeds failed")?;
        let (failed, seeds) = (failed.parse()?, seeds.parse()?);
        Ok(Self { command, commit, day, seeds, failed, output: output.join("\n") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "command scripts/sim search 1 20\ncommit c0ffee\nday 2000-02-29\n";
    const OUTPUT: &str =
        "seed 7: a message is lost\n1 of 20 seeds failed; 900 simulated seconds in 30 CPU seconds";

    #[test]
    fn a_search_is_understood() {
        let search = Search::parse(&format!("{HEAD}{OUTPUT}\n")).unwrap();
        assert_eq!(search.command, "scripts/sim search 1 20");
        assert_eq!((search.commit.as_str(), search.day.as_str()), ("c0ffee", "2000-02-29"));
        assert_eq!((search.failed, search.seeds, search.output.as_str()), (1, 20, OUTPUT));
    }

    #[test]
    fn a_search_without_origin_or_totals_is_refused() {
        assert!(Search::parse(OUTPUT).is_err());
        assert!(Search::parse(&format!("{HEAD}seed 7: a message is lost\n")).is_err());
    }
}
