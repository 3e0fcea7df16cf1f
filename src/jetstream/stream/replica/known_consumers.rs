//! Whether a replica knows all consumers of its stream, so that it may drop what none of them needs.
//!
//! A new leader does once its table has been recent. From then on it needs no meta leader: a new
//! consumer or filter is confirmed only after the leader runs it, or was warned of it.

use super::Replica;
use crate::base::{Mono, json};
use crate::jetstream::group::Node;
use crate::jetstream::plan::consumer_config;
use crate::jetstream::plan::table_lease::TABLE_LEASE;
use crate::store::stream::Filter;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The field of an info request that makes it such a warning.
const NEW_CONSUMER: &str = "new_consumer";
/// How long a confirmation waits for the leader's answer to a warning.
const WARNING_TIMEOUT: Duration = Duration::from_millis(500);

impl Replica {
    /// Drops no message until the table's lease reaches `time`.
    pub(super) fn await_table_of(&self, time: Mono) {
        self.awaited_table_time.fetch_max(time.0, Ordering::Relaxed);
    }

    /// Warns all replicas of a consumer that their tables may lack, or have with other filters. Waits
    /// for the leader's answer.
    pub async fn warn_of_consumer(&self, name: &str) {
        let (Some(node), Some(created)) = (self.node(), self.consumer_created(name)) else {
            return;
        };
        let filters = self.filters_in_force(name);
        let warning =
            serde_json::json!({NEW_CONSUMER: name, "created": created, "filters": filters});
        let (clock, warning) = (node.ctx.hub.env.clock(), json::compact(&warning));
        clock.timeout(WARNING_TIMEOUT, node.request(self.info_subject(), &warning)).await;
    }

    /// Heeds an info request that is such a warning.
    pub(super) fn take_warning(&self, node: &Node, request: &Value) {
        let Some(name) = request[NEW_CONSUMER].as_str() else { return };
        if self.consumer_created(name) != request["created"].as_i64()
            || self.filters_in_force(name).as_ref() != request.get("filters")
        {
            // Only a later contact with the meta leader has a lease that lasts so long.
            self.await_table_of(node.ctx.hub.env.clock().now().after(TABLE_LEASE));
        }
        // The two leaders may have no route, but their majorities share a server.
        if request["relayed"] != true && !self.leads() {
            let mut relayed = request.clone();
            relayed["relayed"] = true.into();
            let (subject, unheard) = (self.info_subject(), node.inbox("R"));
            node.send(subject.as_bytes(), unheard.as_bytes(), &json::compact(&relayed));
        }
    }

    fn consumer_created(&self, name: &str) -> Option<i64> {
        let stream = self.assignment();
        Some(self.node()?.consumer(stream.account(), &stream.config.name, name)?.created.unix_ns())
    }

    /// The filters by which this replica keeps messages for a consumer.
    fn filters_in_force(&self, name: &str) -> Option<Value> {
        let stream = self.stream.upgrade()?;
        let id = stream.attached(name)?.id();
        let config = stream.lock().readers.config_of(id)?;
        Some(consumer_config::filters(&config).map(String::as_str).collect())
    }

    /// Whether the other replicas may have consumers that this server has not heard of.
    pub fn may_miss_consumers(&self) -> bool {
        let time = Mono(self.awaited_table_time.load(Ordering::Relaxed));
        self.lifecycle.is_replicated() && self.node().is_some_and(|node| !node.has_table_of(time))
    }

    /// Has the messages from `seq` on checked for interest once all consumers are known.
    pub fn decide_later_from(self: &Arc<Self>, seq: u64) {
        self.undecided_from.fetch_min(seq, Ordering::Relaxed);
        self.enforce_retention_soon();
    }

    /// Takes the lowest sequence that [`Replica::decide_later_from`] got.
    pub fn take_undecided(&self) -> Option<u64> {
        Some(self.undecided_from.swap(u64::MAX, Ordering::Relaxed)).filter(|seq| *seq != u64::MAX)
    }

    /// Whether a consumer of this subject is assigned. It may not be open on this server yet.
    pub fn has_consumer_for(&self, subject: &[u8]) -> bool {
        let (Some(node), assignment) = (self.node.upgrade(), self.assignment.load()) else {
            return true;
        };
        let table = node.table();
        let known = table.get(assignment.account(), &assignment.config.name);
        let matches = |filter: &String| Filter::of(filter.as_bytes()).matches(subject);
        let mut consumers = known.into_iter().flat_map(|known| known.consumers.values());
        consumers.any(|consumer| match &consumer.config.filter_subjects[..] {
            [] => matches(&consumer.config.filter_subject),
            filters => filters.iter().any(matches),
        })
    }
}
