//! One match result for a series of subjects that are each used once.
//!
//! Replies (`_INBOX.<client>.<request>`) and acknowledgements (`$JS.ACK.<stream>...`) never repeat,
//! so the match cache cannot hold them. But they differ only in their last tokens, which the
//! subscriptions match by wildcards. The cache therefore keeps its last result for this whole
//! family.

use super::account::Account;
use super::cache::Scope;
use super::matched::Matched;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// Subjects with the same prefix and the same number of tokens after it, and their targets.
#[derive(Debug, Default)]
pub(super) struct Family {
    generation: u64,
    account: Weak<Account>,
    permissions: u64,
    /// Ends with a dot.
    prefix: Vec<u8>,
    tokens: usize,
    result: Option<Rc<Matched>>,
}

impl Family {
    /// Becomes the family of `subject`, whose `result` has a [`Matched::free_tail`]. Returns the
    /// result that it had before.
    pub(super) fn replace(
        &mut self,
        scope: &Scope<'_>,
        generation: u64,
        subject: &[u8],
        result: Rc<Matched>,
    ) -> Option<Rc<Matched>> {
        let (prefix, tail) = subject.split_at(subject.len() - result.free_tail);
        self.tokens = plain_tokens(tail)?;
        if !std::ptr::eq(self.account.as_ptr(), Arc::as_ptr(scope.account)) {
            self.account = Arc::downgrade(scope.account);
        }
        (self.generation, self.permissions) = (generation, scope.permissions_id());
        prefix.clone_into(&mut self.prefix);
        self.result.replace(result)
    }

    /// The result for `subject`, if it is of this family. The caller checks the permission to
    /// publish.
    pub(super) fn get(&self, scope: &Scope<'_>, subject: &[u8]) -> Option<&Rc<Matched>> {
        let (result, sublist) = (self.result.as_ref()?, &scope.account.sublist);
        let belongs = plain_tokens(subject.strip_prefix(&self.prefix[..])?)? == self.tokens
            && std::ptr::eq(self.account.as_ptr(), Arc::as_ptr(scope.account))
            && self.permissions == scope.permissions_id()
            && !sublist.has_literal(subject)
            && self.generation == sublist.generation();
        belongs.then_some(result)
    }
}

/// Counts the tokens; `None` if one is empty, or has a wildcard character or a space.
fn plain_tokens(tail: &[u8]) -> Option<usize> {
    let (mut dots, mut odd, mut after_dot) = (0, false, true);
    for byte in tail {
        let is_dot = *byte == b'.';
        odd |= is_dot & after_dot | matches!(byte, b'*' | b'>' | b' ');
        dots += usize::from(is_dot);
        after_dot = is_dot;
    }
    (!odd && !after_dot).then_some(dots + 1)
}
