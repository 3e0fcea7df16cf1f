//! Plans the search for a set of patterns, so that it costs no more than checking the subjects that
//! begin like one of them.

use crate::base::sorted::Sort as _;
use crate::wire::subject::{FULL_WILDCARD, WILDCARD, tokens};

/// Up to this many patterns that may match the same subjects are searched for one by one.
const GROUP_MAX: usize = 16;

/// Patterns whose subjects may overlap.
pub(super) type Group = Vec<Vec<u8>>;

/// Groups patterns, so that no subject matches in two groups. A large group becomes a single
/// pattern, which may match more.
pub(super) fn groups(mut patterns: Vec<Vec<u8>>) -> Vec<Group> {
    patterns.order_by(|a, b| (stem(a), a).cmp(&(stem(b), b)));
    let mut groups: Vec<Group> = Vec::new();
    for pattern in patterns {
        let covers = |first: &[u8]| stem(first) != first && pattern.starts_with(stem(first));
        match groups.last_mut() {
            Some(group) if covers(&group[0]) => group.push(pattern),
            _ => groups.push(vec![pattern]),
        }
    }
    for group in groups.iter_mut().filter(|group| group.len() > GROUP_MAX) {
        *group = vec![[stem(&group[0]), &[FULL_WILDCARD]].concat()];
    }
    groups
}

/// A pattern up to its first wildcard.
fn stem(pattern: &[u8]) -> &[u8] {
    let literal = tokens(pattern).take_while(|token| !matches!(token, [WILDCARD | FULL_WILDCARD]));
    let len: usize = literal.map(|token| token.len() + 1).sum();
    &pattern[..len.min(pattern.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grouped(patterns: impl IntoIterator<Item = String>) -> Vec<String> {
        let groups = groups(patterns.into_iter().map(String::into_bytes).collect());
        groups.iter().map(|group| String::from_utf8(group.join(&b' ')).unwrap()).collect()
    }

    #[test]
    fn many_patterns_are_searched_apart_unless_they_share_their_beginning() {
        assert_eq!(grouped((0..1000).map(|n| format!("a.{n}.*"))).len(), 1000);
        let shared = (0..1000).map(|n| format!("a.*.{n}"));
        assert_eq!(
            grouped(shared.chain(["a", "a.b", "ab.*"].map(String::from))),
            ["a", "a.>", "ab.*"]
        );
        assert_eq!(
            grouped(["b.c", "b.*.d", "b", "b!.>"].map(String::from)),
            ["b", "b!.>", "b.*.d b.c"]
        );
    }
}
