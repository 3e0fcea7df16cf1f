//! Advisories of abandoned batches.

use super::Turn;
use super::atomic::Abandoned;
use crate::jetstream::events::{self, Event};
use serde::Serialize;

#[derive(Serialize)]
struct BatchAbandoned<'a> {
    stream: &'a str,
    batch: &'a str,
    reason: &'a str,
}

impl Event for BatchAbandoned<'_> {
    const TYPE: &'static str = "advisory.v1.stream_batch_abandoned";
    const COPIED_TO_SYSTEM: bool = true;

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.BATCH_ABANDONED.{}", self.stream)
    }
}

impl Turn<'_> {
    /// Publishes the advisory of an abandoned batch.
    pub(super) fn advise_abandoned(&mut self, id: &[u8], why: Abandoned) {
        let batch = &String::from_utf8_lossy(id);
        let event = BatchAbandoned { stream: &self.stream.name, batch, reason: why.name() };
        events::publish(&self.stream.ctx, &self.account.account, self.posts, &event);
    }
}
