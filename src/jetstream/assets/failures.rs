//! Assignments that this server could not carry out. The health check reports them until a later
//! attempt succeeds.

use super::Assets;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::jetstream::errors::ApiError;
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

impl Failures {
    /// Notes the outcome of an attempt.
    pub fn note(&self, place: Place<'_>, outcome: &Result<(), ApiError>) {
        let place = place.map(str::to_owned);
        match outcome {
            Ok(()) => self.0.lock().remove(&place),
            Err(error) => self.0.lock().insert(place, error.clone()),
        };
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
    /// Why this server could not open or change a stream, or its consumer unless that is empty.
    pub fn failure(&self, account: &str, stream: &str, consumer: &str) -> Option<ApiError> {
        self.failures.0.lock().get(&[account, stream, consumer].map(str::to_owned)).cloned()
    }
}
