//! Reply subjects that wait for their answer, and count against their account meanwhile.

use super::account::AccountContext;
use super::held::Held;
use crate::base::limits::{FREE_REPLIES, FREE_REPLY_LEN, REPLY_COST, RESERVED_REPLY_BYTES};
use std::ops::Deref;

/// A reply subject that a consumer keeps.
#[derive(Debug)]
pub struct KeptReply {
    subject: Box<[u8]>,
    _held: Option<Held>,
}

impl KeptReply {
    /// Keeps a subject for a list that has `listed` ones already. `None` if the account keeps too
    /// much. Usual subjects in short lists are free, so that one consumer cannot stop the others.
    pub fn new(account: &AccountContext, subject: &[u8], listed: usize) -> Option<Self> {
        let is_free = listed < FREE_REPLIES && subject.len() <= FREE_REPLY_LEN;
        let mut held = (!is_free).then(|| account.held.replies.hold());
        // The leader of a replicated consumer has three copies.
        let all = held.as_mut().map_or(0, |held| held.grow(3 * subject.len() + REPLY_COST));
        (!account.exceeds_overhead(all, RESERVED_REPLY_BYTES))
            .then(|| Self { subject: subject.into(), _held: held })
    }

    /// A subject without an account.
    #[cfg(test)]
    pub fn free(subject: &str) -> Self {
        Self { subject: subject.as_bytes().into(), _held: None }
    }
}

impl Deref for KeptReply {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.subject
    }
}
