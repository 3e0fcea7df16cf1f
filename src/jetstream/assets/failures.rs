//! Assignments that this server could not carry out. The health check reports them until a later
//! attempt succeeds. `reopen.rs` makes those attempts if the disk may be the cause.

use super::Assets;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::table::Table;

/// An account, a stream and a consumer. The consumer is empty for the stream itself.
type Place<'a> = [&'a str; 3];

/// The error of the last attempt, by [`Place`].
#[derive(Debug)]
pub(super) struct Failures(Mutex<SortedMap<[String; 3], ApiError>>);

impl Default for Failures {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, SortedMap::new()))
    }
}

/// The refusal of a group above `max_ha_assets`.
pub(super) fn too_many_groups() -> ApiError {
    errors::stream_create("system limit reached")
}

/// Whether an error may come from the disk, and not from a limit or the configuration.
fn is_of_store(error: &ApiError) -> bool {
    let kinds = [errors::stream_create(""), errors::consumer_store_failed("")];
    kinds.iter().any(|kind| kind.err_code == error.err_code) && *error != too_many_groups()
}

impl Failures {
    /// The accounts and names of the streams whose store, or that of a consumer, could not be opened.
    pub fn of_stores(&self) -> Vec<(String, String)> {
        let all = self.0.lock();
        let failed = all.iter().filter(|(_, error)| is_of_store(error));
        failed.map(|([account, stream, _], _)| (account.clone(), stream.clone())).collect()
    }

    /// Forgets the streams and consumers that are no longer assigned.
    pub fn prune(&self, table: &Table) {
        self.0.lock().retain(|[account, stream, consumer], _| {
            let known = table.get(account, stream);
            known.is_some_and(|known| consumer.is_empty() || known.consumers.contains_key(consumer))
        });
    }
}

impl Assets {
    /// Notes the outcome of an attempt.
    pub(super) fn note_attempt(&self, place: Place<'_>, outcome: &Result<(), ApiError>) {
        let place = place.map(str::to_owned);
        match outcome {
            Ok(()) => self.failures.0.lock().remove(&place),
            Err(error) => self.failures.0.lock().insert(place, error.clone()),
        };
        if outcome.as_ref().is_err_and(is_of_store) {
            self.ctx.stream_failed.notify_one();
        }
    }

    /// Why this server could not open or change a stream, or its consumer unless that is empty.
    pub fn failure(&self, account: &str, stream: &str, consumer: &str) -> Option<ApiError> {
        self.failures.0.lock().get(&[account, stream, consumer].map(str::to_owned)).cloned()
    }
}
