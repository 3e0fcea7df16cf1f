//! What a server process said.

use std::panic::Location;
use std::path::PathBuf;
use std::sync::Mutex;

use super::PATIENCE;
use super::deadline::Deadline;

/// The captured output of a server (its standard error unless it logs to a file).
pub(crate) struct Log {
    /// How the server is called in a report.
    name: String,
    path: PathBuf,
    allowed: Mutex<Vec<String>>,
}

/// Lines of the log shown when a case fails.
const TAIL_LINES: usize = 40;

impl Log {
    pub(super) fn new(name: String, path: PathBuf) -> Self {
        Self { name, path, allowed: Mutex::default() }
    }

    /// All of it, so far.
    pub(super) fn text(&self) -> String {
        let bytes = std::fs::read(&self.path).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// The first line that contains the text, of those behind the first `from` bytes.
    pub(super) fn find(&self, from: usize, contains: &str) -> Option<String> {
        let text = self.text();
        text.get(from..)?.lines().find(|line| line.contains(contains)).map(str::to_owned)
    }

    /// Waits until [`Log::find`] has a line.
    pub(super) async fn line(
        &self,
        at: &'static Location<'static>,
        from: usize,
        contains: &str,
    ) -> String {
        let deadline = Deadline::new(at, PATIENCE);
        loop {
            if let Some(line) = self.find(from, contains) {
                return line;
            }
            deadline.pause(&format!("the log has no line with {contains:?}")).await;
        }
    }

    pub(super) fn allow(&self, contains: &str) {
        self.allowed.lock().unwrap().push(contains.to_owned());
    }

    /// The first line that speaks of an error and was not allowed.
    pub(super) fn unexpected_error(&self) -> Option<String> {
        let allowed = self.allowed.lock().unwrap();
        let text = self.text();
        let is_error = |line: &&str| {
            ["[ERR]", "[FTL]", "panic:", "panicked at"].iter().any(|mark| line.contains(mark))
        };
        let line = text
            .lines()
            .filter(is_error)
            .find(|line| !allowed.iter().any(|pattern| line.contains(pattern.as_str())))?;
        Some(format!("unexpected line in the log of {}: {line}", self.name))
    }

    /// The last lines, under the server's name.
    pub(super) fn tail(&self) -> String {
        let text = self.text();
        let lines: Vec<&str> = text.lines().collect();
        let from = lines.len().saturating_sub(TAIL_LINES);
        format!("--- {}\n{}\n", self.name, lines[from..].join("\n"))
    }
}
