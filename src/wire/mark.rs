//! The mark of a user, and the two kinds of subjects that bear one.
//!
//! ```text
//! _TO_.<mark>.<subject>    a user's path: of the subscribers of the subject, only that user gets the message
//! _INBOX.~<mark><name>     the inbox `_INBOX.<name>` of a user with `$CAN.inbox`
//! ```
//!
//! A mark is a hash of the user's name, so all servers agree on it without any state. It is no secret:
//! a connection gets its mark from its login, never from what it sends.

use sha2::{Digest, Sha256};
use smallvec::SmallVec;

/// How a path begins.
pub(crate) const PATH: &[u8] = b"_TO_.";
/// How an inbox begins.
pub(crate) const INBOX: &[u8] = b"_INBOX.";
/// How a marked inbox begins.
const MARKED_INBOX: &[u8] = b"_INBOX.~";
/// The letters of a mark, one for each four bits.
const LETTERS: usize = 16;
const PATH_LEN: usize = PATH.len() + LETTERS + 1;

/// A subject that was put together. Usual inboxes need no allocation.
pub(crate) type Joined = SmallVec<[u8; 128]>;

pub(crate) fn join(parts: &[&[u8]]) -> Joined {
    let mut all = Joined::new();
    parts.iter().for_each(|part| all.extend_from_slice(part));
    all
}

/// Stands for one user of one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark(pub(crate) u64);

impl Mark {
    /// What services and users without permissions have. No subject bears it.
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn of(account: &str, user: &str) -> Self {
        let hash = Sha256::digest(format!("{} {account} {user}", account.len()));
        Self(hash.iter().take(8).fold(0_u64, |bits, byte| (bits << 8) | u64::from(*byte)).max(1))
    }

    fn letters(self) -> [u8; LETTERS] {
        std::array::from_fn(|at| b'a' + ((self.0 >> (4 * at)) & 15) as u8)
    }

    fn is_at_start_of(self, text: &[u8]) -> bool {
        self != Self::NONE && text.starts_with(&self.letters())
    }

    /// `subject` behind the user's path.
    pub(crate) fn path_to(self, subject: &[u8]) -> Joined {
        join(&[PATH, &self.letters(), b".", subject])
    }

    /// What follows the first path of `subject`, if that is the user's.
    pub(crate) fn after_own_path(self, subject: &[u8]) -> Option<&[u8]> {
        after_path(subject).filter(|_| self.is_at_start_of(&subject[PATH.len()..]))
    }

    /// The user's own form of `inbox`, which begins with [`INBOX`]. It has as many tokens, so that
    /// permissions such as `_INBOX.*.*` cover it.
    pub(crate) fn on_inbox(self, inbox: &[u8]) -> Joined {
        join(&[MARKED_INBOX, &self.letters(), inbox.strip_prefix(INBOX).unwrap_or(inbox)])
    }

    /// Whether `inbox` bears this mark.
    pub(crate) fn is_on_inbox(self, inbox: &[u8]) -> bool {
        inbox.strip_prefix(MARKED_INBOX).is_some_and(|rest| self.is_at_start_of(rest))
    }
}

#[inline]
fn after_path(subject: &[u8]) -> Option<&[u8]> {
    let (letters, rest) = subject.strip_prefix(PATH)?.split_at_checked(LETTERS)?;
    rest.strip_prefix(b".")
        .filter(|rest| !rest.is_empty() && letters.iter().all(u8::is_ascii_lowercase))
}

#[inline]
pub(crate) fn has_path(subject: &[u8]) -> bool {
    after_path(subject).is_some()
}

/// Splits a subject into its paths and the rest. A hub puts the path of a leaf connection before that
/// of the leaf node's user.
#[inline]
pub(crate) fn split_paths(subject: &[u8]) -> (&[u8], &[u8]) {
    let mut rest = subject;
    while let Some(after) = after_path(rest) {
        rest = after;
    }
    subject.split_at(subject.len() - rest.len())
}

/// A subject without its paths.
#[inline]
pub(crate) fn bare(subject: &[u8]) -> &[u8] {
    split_paths(subject).1
}

/// Whether this is the pattern of all subjects behind one path.
pub(crate) fn is_whole_path(pattern: &[u8]) -> bool {
    pattern.len() == PATH_LEN + 1 && after_path(pattern) == Some(b">")
}

/// What follows a path in the subjects that match `pattern`, if its wildcards can stand for one.
pub(crate) fn after_possible_path(pattern: &[u8]) -> Option<&[u8]> {
    let mut parts = pattern.splitn(3, |byte| *byte == b'.');
    let (first, second) = (parts.next()?, parts.next()?);
    let may_be_path =
        (first == b"*" || pattern.starts_with(PATH)) && (second == b"*" || second.len() == LETTERS);
    parts.next().filter(|_| may_be_path)
}

/// Whether this is an inbox with anybody's mark.
#[inline]
pub(crate) fn is_marked_inbox(subject: &[u8]) -> bool {
    subject.starts_with(MARKED_INBOX) && subject.len() > MARKED_INBOX.len() + LETTERS
}

/// The inbox as its client wrote it; `None` if it has no mark.
#[inline]
pub(crate) fn unmarked(inbox: &[u8]) -> Option<Joined> {
    is_marked_inbox(inbox).then(|| join(&[INBOX, &inbox[MARKED_INBOX.len() + LETTERS..]]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_come_off_one_by_one_or_all() {
        let (leaf, user) = (Mark::of("A", "leaf"), Mark::of("A", "user"));
        let inner = user.path_to(b"reply.1");
        let both = leaf.path_to(&inner);
        assert_eq!(bare(&both), b"reply.1");
        assert_eq!(leaf.after_own_path(&both), Some(&inner[..]));
        assert_eq!(user.after_own_path(&both), None);
        assert!(is_whole_path(&user.path_to(b">")) && !is_whole_path(&inner));
        assert_eq!(Mark::NONE.after_own_path(&Mark::NONE.path_to(b"x")), None);
        for plain in [&b"_TO_.short.x"[..], &user.path_to(b""), b"_TO_.a.cdefghijklmnop.x"] {
            assert_eq!(bare(plain), plain);
        }
    }

    #[test]
    fn an_inbox_keeps_its_tokens() {
        let (joe, other) = (Mark::of("A", "joe"), Mark::of("B", "joe"));
        let marked = joe.on_inbox(b"_INBOX.abc.*");
        assert!(crate::wire::subject::subset_match(&marked, b"_INBOX.*.*"));
        assert!(joe.is_on_inbox(&marked) && !other.is_on_inbox(&marked));
        assert_eq!(unmarked(&marked).as_deref(), Some(&b"_INBOX.abc.*"[..]));
        assert_eq!(unmarked(b"_INBOX.abc.*"), None);
    }
}
