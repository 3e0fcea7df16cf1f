//! Bounds the table of assignments. Every server holds all of it, and it must fit into one snapshot.

use super::assignment::{Assigned, ConsumerAssignment, StreamAssignment};
use super::bounds;
use super::table::Change;
use crate::base::limits::{MAX_ACCOUNT_ASSIGNMENT_BYTES, MAX_ASSIGNMENT_BYTES, PROPOSAL_COST};
use crate::base::sorted::SortedMap;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::errors::{self, ApiError};
use crate::model::ConsumerState;
use std::borrow::Borrow;
use std::sync::Arc;

/// About what an assignment takes in a snapshot besides its configuration, bytes.
const OVERHEAD: i64 = 512;

/// About what an entry of a consumer's state takes in memory, bytes.
const STATE_ENTRY: i64 = 32;

/// The size of the request that an assignment keeps.
fn of_request(client: Option<&Requester>, subject: &str, reply: &str) -> i64 {
    (client.map_or(0, Requester::details_len) + subject.len() + reply.len()) as i64
}

/// The size of a stream's assignment.
pub fn of_stream(one: &StreamAssignment) -> i64 {
    let request = of_request(one.client.as_ref(), &one.subject, &one.reply);
    one.written.get().len() as i64 + request + OVERHEAD
}

/// The size of a restored consumer's assignment besides its configuration. The table keeps the state.
pub fn of_restored(state: &ConsumerState) -> i64 {
    (state.pending.len() + state.redelivered.len()) as i64 * STATE_ENTRY + OVERHEAD
}

/// The size of a consumer's assignment.
pub fn of_consumer(one: &ConsumerAssignment) -> i64 {
    let request = of_request(one.client.as_ref(), &one.subject, &one.reply);
    one.written.get().len() as i64 + request + one.state.as_ref().map_or(OVERHEAD, of_restored)
}

/// The size of a stream with its consumers.
pub fn of_assigned(one: &Assigned) -> i64 {
    let consumers = one.consumers.values().map(|consumer| of_consumer(consumer));
    of_stream(&one.stream) + consumers.sum::<i64>()
}

/// The first changes, up to the one with which they cost `budget` bytes in the log.
pub fn first_within<C: Borrow<Change>>(
    changes: impl IntoIterator<Item = C>,
    budget: usize,
) -> Vec<C> {
    let (mut changes, mut first, mut bytes) = (changes.into_iter(), Vec::new(), 0);
    while bytes < budget
        && let Some(change) = changes.next()
    {
        let size = match change.borrow() {
            Change::Stream(one) | Change::StreamUpdate(one) | Change::StreamGone(one) => {
                of_stream(one)
            }
            Change::Consumer(one) | Change::ConsumerGone(one) => of_consumer(one),
        };
        bytes += PROPOSAL_COST.max(size as usize);
        first.push(change);
    }
    first
}

/// The [`bounds::filter_tokens`] of these consumers.
pub fn filter_tokens<'a>(consumers: impl IntoIterator<Item = &'a Arc<ConsumerAssignment>>) -> i64 {
    consumers.into_iter().map(|one| bounds::filter_tokens(&one.config) as i64).sum()
}

/// The bytes of the assignments, by account and in all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSize {
    accounts: SortedMap<String, i64>,
    /// Restores on several servers can take an account beyond its limit. That excess is left out
    /// here, so that it takes no room from others.
    total: i64,
    /// The [`filter_tokens`] of each account that has any.
    tokens: SortedMap<String, i64>,
}

fn add_to(sums: &mut SortedMap<String, i64>, account: &str, growth: i64) {
    let sum = sums.entry(account.to_owned()).or_default();
    *sum += growth;
    if *sum == 0 {
        sums.remove(account);
    }
}

impl TableSize {
    fn of(&self, account: &str) -> i64 {
        self.accounts.get(account).copied().unwrap_or(0)
    }

    /// Counts `growth` more bytes for an account.
    pub fn add(&mut self, account: &str, growth: i64) {
        let counted = |size: &Self| size.of(account).min(MAX_ACCOUNT_ASSIGNMENT_BYTES);
        self.total -= counted(self);
        add_to(&mut self.accounts, account, growth);
        self.total += counted(self);
    }

    /// Counts `growth` more tokens of filters for an account.
    pub fn add_tokens(&mut self, account: &str, growth: i64) {
        add_to(&mut self.tokens, account, growth);
    }

    /// Checks that an account has room for `growth` more tokens of filters.
    pub fn check_tokens(&self, account: &str, growth: i64) -> Result<(), ApiError> {
        let own = self.tokens.get(account).copied().unwrap_or(0);
        bounds::check_filter_tokens(own as usize, (own + growth) as usize)
    }

    /// Checks that an account has room for `growth` more bytes.
    pub fn check(&self, account: &str, growth: i64) -> Result<(), ApiError> {
        let own = self.of(account);
        let (scope, max) = match growth {
            ..=0 => return Ok(()),
            _ if own + growth > MAX_ACCOUNT_ASSIGNMENT_BYTES => {
                ("account", MAX_ACCOUNT_ASSIGNMENT_BYTES)
            }
            _ if self.total + growth > MAX_ASSIGNMENT_BYTES => ("cluster", MAX_ASSIGNMENT_BYTES),
            _ => return Ok(()),
        };
        Err(errors::stream_invalid_config(format_args!(
            "the configurations of the {scope}'s streams and consumers would exceed {} MiB; \
             delete some or make them smaller",
            max >> 20
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_exceeds_the_limit_of_an_account_takes_no_room_from_others() {
        let mut size = TableSize::default();
        size.add("A", 2 * MAX_ASSIGNMENT_BYTES);
        assert!(size.check("A", 1).is_err() && size.check("B", 1).is_ok());
        size.add("A", -2 * MAX_ASSIGNMENT_BYTES);
        assert_eq!(size, TableSize::default());
    }

    #[test]
    fn the_request_in_an_assignment_counts() {
        let sizes = |text: &str| {
            let request =
                format!(r#""client":{{"name":"{text}"}},"subject":"{text}","reply":"{text}""#);
            let stream = format!(r#"{{{request},"stream":{{}}}}"#);
            let consumer = format!(r#"{{{request},"name":"c","consumer":{{}}}}"#);
            [
                of_stream(&StreamAssignment::read(stream.as_bytes()).unwrap()),
                of_consumer(&ConsumerAssignment::read(consumer.as_bytes()).unwrap()),
            ]
        };
        assert_eq!(sizes(&"x".repeat(1000)), sizes("").map(|size| size + 3000));
    }

    #[test]
    fn a_budget_ends_with_the_change_that_spends_it() {
        let one = ConsumerAssignment::read(br#"{"name":"c","consumer":{}}"#).unwrap();
        let changes = vec![Change::Consumer(one.into()); 3];
        let counts = [1, PROPOSAL_COST + 1, usize::MAX].map(|it| first_within(&changes, it).len());
        assert_eq!(counts, [1, 2, 3]);
    }

    #[test]
    fn a_full_account_can_shrink_and_leaves_room_for_others() {
        let mut size = TableSize::default();
        size.add("A", MAX_ACCOUNT_ASSIGNMENT_BYTES + 1);
        assert!(size.check("A", 1).unwrap_err().to_string().contains("account's"));
        assert!(size.check("A", 0).is_ok() && size.check("A", -1).is_ok());
        assert!(size.check("B", MAX_ACCOUNT_ASSIGNMENT_BYTES).is_ok());
        for other in 1..MAX_ASSIGNMENT_BYTES / MAX_ACCOUNT_ASSIGNMENT_BYTES {
            size.add(&other.to_string(), MAX_ACCOUNT_ASSIGNMENT_BYTES);
        }
        assert!(size.check("B", 1).unwrap_err().to_string().contains("cluster's"));
    }
}
