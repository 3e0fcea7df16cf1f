//! Results of validating claims.

use super::Claims;
use crate::base::text;
use serde::{Serialize, Serializer};

/// The severity of an issue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    /// The claims are still valid.
    Warning,
    /// The claims have expired or are not valid yet.
    Time,
    /// The claims are invalid at any time.
    Error,
}

/// Most issues that are kept.
const ISSUES_MAX: usize = 256;
/// An issue quotes this many bytes of a value. Many issues may quote the same one.
const QUOTED_MAX: usize = 256;

/// A value of the claims, quoted for an issue.
pub(super) fn quote(value: &[u8]) -> String {
    match value.get(..QUOTED_MAX).filter(|start| start.len() < value.len()) {
        Some(start) => text::quote(start) + "...",
        None => text::quote(value),
    }
}

/// The problems of claims, in the order in which they were found. The texts are upstream's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Issues(Vec<(Level, String)>);

/// Serializes in the format of `/accountz`.
impl Serialize for Issues {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Issue<'a> {
            description: &'a str,
            blocking: bool,
            time_check: bool,
        }
        serializer.collect_seq(self.0.iter().map(|(level, description)| Issue {
            description,
            blocking: *level == Level::Error,
            time_check: *level == Level::Time,
        }))
    }
}

impl Issues {
    /// Adds an issue that invalidates the claims.
    pub(super) fn error(&mut self, text: impl Into<String>) {
        self.add(Level::Error, text.into());
    }

    /// Adds an issue that leaves the claims valid.
    pub(super) fn warning(&mut self, text: impl Into<String>) {
        self.add(Level::Warning, text.into());
    }

    /// Beyond the limit, only the first issue of each level is kept, since it decides the verdict.
    fn add(&mut self, level: Level, text: String) {
        if self.0.len() < ISSUES_MAX || self.0.iter().all(|(known, _)| *known != level) {
            self.0.push((level, text));
        }
    }

    /// Checks whether the claims are valid at the Unix second `now_s`.
    pub(super) fn check_time<T>(&mut self, claims: &Claims<T>, now_s: i64) {
        if claims.expires > 0 && now_s > claims.expires {
            self.0.push((Level::Time, "claim is expired".to_owned()));
        }
        if claims.not_before > now_s {
            self.0.push((Level::Time, "claim is not yet valid".to_owned()));
        }
    }

    /// Whether the claims are currently invalid, through an error or a failed time check.
    pub fn void_now(&self) -> bool {
        self.0.iter().any(|(level, _)| *level != Level::Warning)
    }

    /// The errors, without warnings and failed time checks.
    pub fn errors(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(level, _)| *level == Level::Error).map(|(_, text)| text.as_str())
    }

    /// All problems.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(_, text)| text.as_str())
    }
}
