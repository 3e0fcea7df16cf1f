//! Reply subjects that wait for their answer, and count against their account meanwhile.

use super::account::AccountContext;
use super::overhead::{Charge, Kind};
use crate::base::limits::{FREE_REPLIES, FREE_REPLY_LEN, REPLY_COST};
use std::ops::Deref;

/// A reply subject that a consumer keeps.
#[derive(Debug)]
pub struct KeptReply {
    subject: Box<[u8]>,
    _charge: Option<Charge>,
}

impl KeptReply {
    /// Keeps a subject for a list that has `listed` ones already. `None` if the account keeps too
    /// much. Usual subjects in short lists are free, so that one consumer cannot stop the others.
    pub fn new(account: &AccountContext, subject: &[u8], listed: usize) -> Option<Self> {
        let is_free = listed < FREE_REPLIES && subject.len() <= FREE_REPLY_LEN;
        let mut charge = (!is_free).then(|| account.overhead.charge(Kind::Replies));
        // The leader of a replicated consumer has three copies.
        if charge.as_mut().is_some_and(|it| !it.try_reserve(3 * subject.len() + REPLY_COST)) {
            account.warn_of_overhead(Kind::Replies);
            return None;
        }
        Some(Self { subject: subject.into(), _charge: charge })
    }

    /// A subject without an account.
    #[cfg(test)]
    pub fn free(subject: &str) -> Self {
        Self { subject: subject.as_bytes().into(), _charge: None }
    }
}

impl Deref for KeptReply {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.subject
    }
}
