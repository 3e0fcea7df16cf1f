//! What is wrong with the contents of claims.

use super::Claims;
use serde::{Serialize, Serializer};

/// How much a problem matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    /// Nothing is refused because of it.
    Warning,
    /// The claims are void at this time.
    Time,
    /// The claims are void.
    Error,
}

/// The problems of claims, in the order in which they were found. The texts are upstream's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Issues(Vec<(Level, String)>);

/// As `/accountz` lists them.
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
    /// Adds a problem that makes the claims void.
    pub(super) fn error(&mut self, text: impl Into<String>) {
        self.0.push((Level::Error, text.into()));
    }

    /// Adds a problem that does not matter for the claims.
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

    /// Whether the claims are void, now or at any time.
    pub fn void_now(&self) -> bool {
        self.0.iter().any(|(level, _)| *level != Level::Warning)
    }

    /// Why the claims are void at any time.
    pub fn errors(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(level, _)| *level == Level::Error).map(|(_, text)| text.as_str())
    }

    /// All problems.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(_, text)| text.as_str())
    }
}
