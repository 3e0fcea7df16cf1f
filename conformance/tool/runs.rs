//! What the harness says of each case that it took up: a line for `record`, and a summary for people.

use std::collections::BTreeMap;
use std::error::Error;

/// How many cases the summary names for one reason to skip.
const NAMED_MAX: usize = 3;

/// What became of a case, or of a suite of the differential mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub case: String,
    pub ending: Ending,
    /// Passes in a row.
    pub passes: u32,
    /// The most tries that it took for one pass, or until it was given up.
    pub tries: u32,
    /// The server's; empty without one.
    pub version: String,
    pub seconds: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    Passed,
    Failed,
    /// It failed, and `known_faults.tsv` gives this reason.
    KnownFault(String),
    /// It could not run, for this reason.
    Skipped(String),
}

impl Ending {
    /// As results have it, where a known fault is a failure. A skipped case has no result.
    pub(crate) fn outcome(&self) -> Option<&'static str> {
        match self {
            Self::Passed => Some("passed"),
            Self::Failed | Self::KnownFault(_) => Some("failed"),
            Self::Skipped(_) => None,
        }
    }
}

impl Run {
    /// The line of the file that `CONFORMANCE_RECORD` names.
    pub fn line(&self) -> String {
        let Self { case, ending, passes, tries, version, seconds } = self;
        let (word, reason) = match ending {
            Ending::Passed => ("passed", ""),
            Ending::Failed => ("failed", ""),
            Ending::KnownFault(fault) => ("known_fault", fault.as_str()),
            Ending::Skipped(reason) => ("skipped", reason.as_str()),
        };
        let reason = reason.replace(['\t', '\n'], " ");
        format!("{case}\t{word}\t{passes}\t{version}\t{seconds}\t{tries}\t{reason}\n")
    }

    pub(crate) fn parse(line: &str) -> Result<Self, Box<dyn Error>> {
        let columns: Vec<&str> = line.split('\t').collect();
        let [case, word, passes, version, seconds, tries, reason] = columns[..] else {
            return Err(format!("not a record: {line:?}").into());
        };
        let ending = match word {
            "passed" => Ending::Passed,
            "failed" => Ending::Failed,
            "known_fault" => Ending::KnownFault(reason.to_owned()),
            "skipped" => Ending::Skipped(reason.to_owned()),
            _ => return Err(format!("not a record: {line:?}").into()),
        };
        Ok(Self {
            case: case.to_owned(),
            ending,
            passes: passes.parse()?,
            tries: tries.parse()?,
            version: version.to_owned(),
            seconds: seconds.parse()?,
        })
    }
}

/// What a green run would otherwise hide: further tries, known faults, and what was skipped and why.
pub fn summary(runs: &[Run]) -> String {
    let mut runs: Vec<&Run> = runs.iter().collect();
    runs.sort_by(|a, b| a.case.cmp(&b.case));
    let (mut retried, mut faults) = (Vec::new(), Vec::new());
    let mut skipped: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Run { case, ending, tries, .. } in runs {
        if let Some(outcome) = ending.outcome().filter(|_| *tries > 1) {
            retried.push(format!("  {case}: {outcome} after {tries} tries\n"));
        }
        match ending {
            Ending::KnownFault(fault) => faults.push(format!("  {case}: {fault}\n")),
            Ending::Skipped(reason) => skipped.entry(reason).or_default().push(case),
            Ending::Passed | Ending::Failed => {}
        }
    }
    let mut out = format!("needed more than one try: {}\n{}", retried.len(), retried.concat());
    out += &format!("failed for a known fault: {}\n{}", faults.len(), faults.concat());
    out += &format!("skipped: {}\n", skipped.values().map(Vec::len).sum::<usize>());
    for (reason, cases) in skipped {
        let (named, others) = cases.split_at(cases.len().min(NAMED_MAX));
        out += &format!("  {}\n    {}", reason.trim(), named.join(", "));
        if !others.is_empty() {
            out += &format!(" and {} more", others.len());
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn run(case: &str, ending: Ending, tries: u32) -> Run {
        let version = "2.15.1".to_owned();
        Run { case: case.to_owned(), ending, passes: 1, tries, version, seconds: 7 }
    }

    #[test]
    fn a_line_gives_the_run_back() {
        let (fault, skip) = (Ending::KnownFault("a bug".into()), Ending::Skipped("why".into()));
        for ending in [Ending::Passed, Ending::Failed, fault, skip] {
            let run = run("a::b", ending, 2);
            assert_eq!(Run::parse(run.line().trim_end_matches('\n')).unwrap(), run);
        }
        assert!(Run::parse("a::b\tpassed\t1\t2.15.1\t0").is_err());
    }

    #[test]
    fn a_reason_stays_on_its_line() {
        let line = run("a", Ending::Skipped("no\tengine:\nrefused".into()), 1).line();
        let run = Run::parse(line.trim_end_matches('\n')).unwrap();
        assert_eq!(run.ending, Ending::Skipped("no engine: refused".into()));
    }

    #[test]
    fn the_summary_names_retries_faults_and_reasons_to_skip() {
        let mut runs = vec![
            run("steady", Ending::Passed, 1),
            run("shaky", Ending::Passed, 2),
            run("broken", Ending::KnownFault("a bug".into()), 3),
            run("browser", Ending::Skipped("no chromium".into()), 1),
        ];
        runs.extend(
            ["e", "d", "c", "b", "a"].map(|c| run(c, Ending::Skipped("no engine".into()), 1)),
        );
        let expected = "needed more than one try: 2
  broken: failed after 3 tries
  shaky: passed after 2 tries
failed for a known fault: 1
  broken: a bug
skipped: 6
  no chromium
    browser
  no engine
    a, b, c and 2 more
";
        assert_eq!(summary(&runs), expected);
    }
}
