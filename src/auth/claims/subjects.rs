//! The checks of subjects in claims. They are upstream's, and laxer than those for subscriptions.

use super::Issues;
use crate::auth::claims::issues::quote;
use crate::base::limits::COPIED_SUBJECT_MAX;
use crate::ds::overlap::{Relation, Steps, SubjectIndex, TooComplex};

pub(super) fn check(subject: &str, issues: &mut Issues) {
    let quoted = || quote(subject.as_bytes());
    if subject.is_empty() {
        return issues.error("subject cannot be empty");
    }
    if subject.contains(' ') {
        issues.error(format!("subject {} cannot have spaces", quoted()));
    }
    if subject.starts_with('.') || subject.ends_with('.') {
        issues.error(format!("subject {} cannot start or end with a `.`", quoted()));
    }
    if subject.contains("..") {
        issues.error(format!("subject {} cannot contain consecutive `.`", quoted()));
    }
}

/// Like [`check`], for a subject of which the server makes many copies.
pub(super) fn check_copied(subject: &str, issues: &mut Issues) {
    check(subject, issues);
    if subject.len() > COPIED_SUBJECT_MAX {
        let subject = quote(subject.as_bytes());
        issues.error(format!("subject {subject} is longer than {COPIED_SUBJECT_MAX} bytes"));
    }
}

/// Checks the local subject of an import. `$2` in it stands for the second `*` of `from`.
pub(super) fn check_renaming(local: &str, from: &str, issues: &mut Issues) {
    check(local, issues);
    if from.is_empty() {
        issues.error("subject cannot be empty");
    }
    let ends_open = |subject: &str| subject == ">" || subject.ends_with(".>");
    if ends_open(local) != ends_open(from) {
        issues.error("both, renaming subject and subject, need to end or not end in >");
    }
    let wildcards = from.split('.').filter(|token| *token == "*").count();
    let mut used = 0;
    for token in local.split('.') {
        used += usize::from(token == "*");
        match reference(token) {
            Some(at) if i64::try_from(wildcards).is_ok_and(|wildcards| at > wildcards) => {
                let local = quote(local.as_bytes());
                let from = quote(from.as_bytes());
                issues.error(format!(
                    "Reference ${at} in {local} reference * in {from} that do not exist"
                ));
            }
            Some(_) => used += 1,
            None => {}
        }
    }
    if used != wildcards {
        issues.error("subject does not contain enough * or reference wildcards $[0-9]");
    }
}

fn reference(token: &str) -> Option<i64> {
    token.strip_prefix('$').and_then(|digits| digits.parse().ok())
}

/// `local` with `*` in place of `$1` and so on.
pub(super) fn without_references(local: &str) -> String {
    let plain = |token| if reference(token).is_some() { "*" } else { token };
    local.split('.').map(plain).collect::<Vec<_>>().join(".")
}

/// Whether every subject that matches `inner` matches `outer`.
pub(super) fn is_within(inner: &str, outer: &str) -> bool {
    let (mut inner, mut outer) = (inner.split('.'), outer.split('.').peekable());
    while let Some(wide) = outer.next() {
        match inner.next() {
            Some(_) if wide == ">" && outer.peek().is_none() => return true,
            Some(token) if wide == token || wide == "*" => {}
            _ => return false,
        }
    }
    inner.next().is_none()
}

/// Passes each pair of positions `(inner, outer)` of which one subject is within the other to
/// `found`, in the order of the inner ones.
pub(super) fn for_each_nested(
    subjects: &[&String],
    steps: &mut Steps,
    mut found: impl FnMut(usize, usize),
) -> Result<(), TooComplex> {
    let index = SubjectIndex::new(subjects.iter().copied());
    subjects.iter().enumerate().try_for_each(|(inner, subject)| {
        index.trie.for_each_candidate(
            Relation::Covers,
            subject.as_bytes(),
            steps,
            |outer, steps| {
                steps.take(subject.len() + subjects[outer].len())?;
                if inner != outer && is_within(subject, subjects[outer]) {
                    found(inner, outer);
                }
                Ok(())
            },
        )
    })
}

pub(super) fn has_wildcard(subject: &str) -> bool {
    let tokens: Vec<&str> = subject.split('.').collect();
    tokens.contains(&"*") || tokens.last() == Some(&">")
}
