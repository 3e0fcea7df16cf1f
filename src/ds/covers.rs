//! Finds the patterns of a list that cover a subject, which may have wildcards itself.

use super::generic_sublist::GenericSublist;
use crate::wire::subject::{FULL_WILDCARD, SEPARATOR, WILDCARD, tokens};

/// An index of patterns by their positions in a list.
#[derive(Debug, Default)]
pub struct Covers(GenericSublist<usize>);

impl Covers {
    /// Indexes these patterns.
    pub fn new<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Self {
        let mut index = GenericSublist::new();
        for (at, pattern) in patterns.into_iter().enumerate() {
            // A pattern with an empty token covers nothing.
            let _ = index.insert(&as_it_matches(pattern.as_bytes()), at);
        }
        Self(index)
    }

    /// The ascending positions of the patterns that may cover a valid `subject`. `subset_match`
    /// decides which of them do.
    pub fn candidates(&self, subject: &str) -> Vec<usize> {
        let mut found = Vec::new();
        self.0.for_each_match(subject.as_bytes(), |at| found.push(*at));
        found.sort_unstable();
        found
    }
}

/// The pattern as `subset_match` reads it: it ends at the first `>`, and each token that begins with
/// `*` is a wildcard.
fn as_it_matches(pattern: &[u8]) -> Vec<u8> {
    let mut read = Vec::new();
    for token in tokens(pattern) {
        read.push(if token.starts_with(&[WILDCARD]) { &token[..1] } else { token });
        if token == [FULL_WILDCARD] {
            break;
        }
    }
    read.join(&SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::subject::subset_match;

    #[test]
    fn no_cover_is_missed() {
        let patterns = ["a", "a.b", "a.*", "*.b", "a.>", ">", "a.>.c", "a.*x", "a..b", "", "b.b"];
        let covers = Covers::new(patterns);
        for subject in ["a", "a.b", "a.*", "*.*", "a.>", ">", "a.b.c", "c"] {
            let is_cover = |at: &usize| subset_match(subject.as_bytes(), patterns[*at].as_bytes());
            let found = covers.candidates(subject).into_iter().filter(is_cover);
            assert!(found.eq((0..patterns.len()).filter(is_cover)), "{subject}");
        }
        assert_eq!(covers.candidates("c"), [5]);
    }
}
