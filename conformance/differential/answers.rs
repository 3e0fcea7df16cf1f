//! What servers answered, and where two answers differ.

use super::{Work, accepted};
use crate::kit::TIME_IS_UP;

/// What one server answered to one script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    /// The script's name within its suite.
    pub(crate) script: String,
    /// The script, for people.
    pub(crate) asked: String,
    /// What came back, volatile parts masked.
    pub(crate) text: String,
}

/// A script that two servers answer differently.
#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) script: String,
    pub(crate) asked: String,
    pub(crate) upstream: String,
    pub(crate) here: String,
    /// The row of docs/deviations.md, where the difference is meant.
    pub(crate) row: Option<&'static str>,
}

/// The differences between the oracle's answers, `(script, text)`, and ours. Scripts that only
/// one side has are not compared.
pub(crate) fn differences<'a>(
    suite: &str,
    upstream: impl Iterator<Item = (&'a str, &'a str)>,
    here: &[Answer],
) -> Vec<Difference> {
    let upstream: std::collections::HashMap<&str, &str> = upstream.collect();
    here.iter()
        .filter_map(|answer| {
            let theirs = *upstream.get(answer.script.as_str())?;
            (theirs != answer.text).then(|| Difference {
                script: answer.script.clone(),
                asked: answer.asked.clone(),
                upstream: theirs.to_owned(),
                here: answer.text.clone(),
                row: accepted(suite, &answer.script, theirs, &answer.text),
            })
        })
        .collect()
}

impl Difference {
    /// Whether this server said nothing wrong, and only had not said all when the script went on.
    pub(crate) fn is_late(&self, work: &Work) -> bool {
        if let Work::Wire(_) = work {
            return is_beginning(&self.here, &self.upstream);
        }
        // The other kinds of scripts write down that they gave up.
        let marks = [TIME_IS_UP, "< (silent)", "exit none: it still runs"];
        let mut theirs = self.upstream.lines();
        let first = self.here.lines().find(|line| theirs.next() != Some(*line));
        first.is_some_and(|line| marks.iter().any(|mark| line.contains(mark)))
    }
}

/// Whether each connection got the beginning of its lines in `whole`, and the log some of its own,
/// which are sorted.
fn is_beginning(part: &str, whole: &str) -> bool {
    let mut due: Vec<&str> = whole.lines().collect();
    part.lines().all(|line| {
        let next = match line.starts_with("log: ") {
            true => due.iter().position(|other| *other == line),
            false => due.iter().position(|other| other.split('<').next() == line.split('<').next()),
        };
        next.is_some_and(|at| due.remove(at) == line)
    })
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "{}", self.script)?;
        for line in self.asked.lines() {
            writeln!(f, "    | {line}")?;
        }
        let (theirs, ours): (Vec<&str>, Vec<&str>) =
            (self.upstream.lines().collect(), self.here.lines().collect());
        let same = theirs.iter().zip(&ours).take_while(|(a, b)| a == b).count();
        for line in &theirs[..same] {
            writeln!(f, "      {line}")?;
        }
        for line in &theirs[same..] {
            writeln!(f, "    - {line}")?;
        }
        for line in &ours[same..] {
            writeln!(f, "    + {line}")?;
        }
        Ok(())
    }
}
