//! The last run of all cases on this server: its commit, and the cases that needed further tries.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::path::Path;

use crate::revision::Revision;
use crate::runs::{Ending, Run};
use crate::tree::read_if_present;

const FILE: &str = "conformance/results/full_run.txt";

/// What the documents say without one.
pub(crate) const NONE: &str = "No full run is on record: the results are from several runs, and \
                               name no commit of the server.";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FullRun {
    pub(crate) revision: Revision,
    day: String,
    /// Cases and differential suites.
    passed: usize,
    failed: usize,
    skipped: Vec<String>,
    retried: Vec<Retried>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Retried {
    case: String,
    tries: u32,
    outcome: String,
}

impl FullRun {
    /// Fails if one of `cases` is not among the runs, as when the harness was killed.
    pub(crate) fn new<'a>(
        revision: Revision,
        day: String,
        cases: impl IntoIterator<Item = &'a str>,
        runs: &[Run],
    ) -> Result<Self, String> {
        let reached: BTreeSet<&str> = runs.iter().map(|run| run.case.as_str()).collect();
        if let Some(case) = cases.into_iter().find(|case| !reached.contains(case)) {
            return Err(format!("the run did not reach {case}"));
        }
        let (skipped, retried) = (Vec::new(), Vec::new());
        let mut full = Self { revision, day, passed: 0, failed: 0, skipped, retried };
        for Run { case, ending, tries, .. } in runs {
            match ending {
                Ending::Passed => full.passed += 1,
                Ending::Failed | Ending::KnownFault(_) => full.failed += 1,
                // Without the reason, which tells of one machine.
                Ending::Skipped(_) => full.skipped.push(case.clone()),
            }
            if let Some(outcome) = ending.outcome().filter(|_| *tries > 1) {
                let (case, outcome) = (case.clone(), outcome.to_owned());
                full.retried.push(Retried { case, tries: *tries, outcome });
            }
        }
        full.skipped.sort();
        full.retried.sort();
        Ok(full)
    }

    pub(crate) fn read(root: &Path) -> Result<Option<Self>, Box<dyn Error>> {
        let Some(text) = read_if_present(&root.join(FILE))? else { return Ok(None) };
        Ok(Some(Self::parse(&text).map_err(|problem| format!("{FILE}: {problem}"))?))
    }

    pub(crate) fn write(&self, root: &Path) -> std::io::Result<()> {
        fs::write(root.join(FILE), self.text())
    }

    fn text(&self) -> String {
        let Self { revision: Revision { commit, sources }, day, passed, failed, .. } = self;
        let mut text = format!(
            "commit {commit}\nsources {sources}\nday {day}\npassed {passed}\nfailed {failed}\n"
        );
        for Retried { case, tries, outcome } in &self.retried {
            text += &format!("retried {case} {tries} {outcome}\n");
        }
        for case in &self.skipped {
            text += &format!("skipped {case}\n");
        }
        text
    }

    fn parse(text: &str) -> Result<Self, Box<dyn Error>> {
        let mut lines = text.lines();
        let mut value = |key: &str| {
            let value = lines.next().and_then(|line| line.strip_prefix(key)?.strip_prefix(' '));
            value.map(str::to_owned).ok_or_else(|| format!("the line `{key}` is missing"))
        };
        let mut full = Self {
            revision: Revision { commit: value("commit")?, sources: value("sources")? },
            day: value("day")?,
            passed: value("passed")?.parse()?,
            failed: value("failed")?.parse()?,
            skipped: Vec::new(),
            retried: Vec::new(),
        };
        for line in lines {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["retried", case, tries, outcome] => {
                    let (case, outcome) = (case.to_owned(), outcome.to_owned());
                    full.retried.push(Retried { case, tries: tries.parse()?, outcome });
                }
                ["skipped", case] => full.skipped.push(case.to_owned()),
                _ => return Err(format!("{line:?} is not understood").into()),
            }
        }
        Ok(full)
    }

    /// A paragraph of Markdown. It tells of the record alone, so it holds when the server changes.
    pub(crate) fn paragraph(&self) -> String {
        let Self { revision: Revision { commit, sources }, day, passed, failed, .. } = self;
        let mut out = format!(
            "The last full run was on {day}, on commit `{commit}` (hash of the server's sources: \
             `{sources}`). Of its cases and differential suites, {passed} passed and {failed} \
             failed. "
        );
        if !self.skipped.is_empty() {
            out += &format!(
                "Its machine could not run {} more, which keep their earlier results; `{FILE}` \
                 names them. ",
                self.skipped.len()
            );
        }
        match self.retried.len() {
            0 => out + "None had a second try.",
            count => format!("{out}{count} needed more than one try:"),
        }
    }

    /// The cases that needed further tries, as a table in Markdown; empty without any.
    pub(crate) fn table(&self) -> String {
        if self.retried.is_empty() {
            return String::new();
        }
        let mut out = "| case | tries | outcome |\n| --- | ---: | --- |\n".to_owned();
        for Retried { case, tries, outcome } in &self.retried {
            out += &format!("| `{case}` | {tries} | {outcome} |\n");
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runs::tests::run;

    fn full(cases: &[&str], runs: &[Run]) -> Result<FullRun, String> {
        let revision = Revision { commit: "c0ffee".into(), sources: "5eed".into() };
        FullRun::new(revision, "2000-02-29".into(), cases.iter().copied(), runs)
    }

    fn mixed() -> FullRun {
        let runs = [
            run("steady", Ending::Passed, 1),
            run("shaky", Ending::Passed, 2),
            run("broken", Ending::KnownFault("a bug".into()), 3),
            run("boxed", Ending::Skipped("no engine".into()), 1),
        ];
        full(&["steady", "boxed"], &runs).unwrap()
    }

    #[test]
    fn the_file_gives_the_run_back() {
        let text = "commit c0ffee\nsources 5eed\nday 2000-02-29\npassed 2\nfailed 1\n\
                    retried broken 3 failed\nretried shaky 2 passed\nskipped boxed\n";
        assert_eq!(mixed().text(), text);
        assert_eq!(FullRun::parse(text).unwrap(), mixed());
        assert!(FullRun::parse(&text.replace("sources 5eed\n", "")).is_err());
        assert!(FullRun::parse(&text.repeat(2)).is_err());
    }

    #[test]
    fn a_run_that_ended_early_is_not_full() {
        let problem = full(&["a", "b"], &[run("a", Ending::Passed, 1)]).unwrap_err();
        assert_eq!(problem, "the run did not reach b");
    }

    #[test]
    fn the_documents_name_commit_retries_and_skips() {
        for words in ["`c0ffee`", "2 passed and 1 failed", "not run 1 more", "2 needed more"] {
            assert!(mixed().paragraph().contains(words), "{words}");
        }
        assert!(mixed().table().ends_with("| `shaky` | 2 | passed |\n"));
        let clean = full(&["a"], &[run("a", Ending::Passed, 1)]).unwrap();
        assert!(clean.paragraph().ends_with("0 failed. None had a second try."));
        assert_eq!(clean.table(), "");
    }
}
