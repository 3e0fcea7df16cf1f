//! Results of validating claims.

use super::Claims;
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
        self.0.push((Level::Error, text.into()));
    }

    /// Adds an issue that leaves the claims valid.
    pub(super) fn warning(&mut self, text: impl Into<String>) {
        self.0.push((Level::Warning, text.into()));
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
