//! A server that cannot run an assignment reports this to the meta leader, which responds to the
//! client and removes the assignment if it is new. A stream or consumer stays while a majority of
//! its servers may run it, since those may have acknowledged messages.

use super::Cluster;
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::broker::Arrival;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::table::Change;
use crate::model::Time;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// The age, in nanoseconds, from which a failed assignment is kept.
/// So is one from the future, whose age is unknown after a clock step.
const NEW_NS: u64 = 5_000_000_000;

/// How many servers could not create a new asset, by its creation time and group. Reports do not
/// name their server.
pub(super) type FailedCreations = SortedMap<(i64, String), usize>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Outcome {
    account: String,
    stream: String,
    consumer: String,
    create_response: Option<Value>,
    restore_response: Option<Value>,
    response: Option<Value>,
    /// Upstream omits this for consumers; their assignments are then kept.
    is_update: Option<bool>,
}

impl Cluster {
    /// Handles a server's report of a failed assignment.
    pub(super) fn take_result(self: &Arc<Self>, arrival: &Arrival<'_>) {
        if !self.node.is_meta_leader() {
            return;
        }
        let Ok(outcome) = json::from_slice::<Outcome>(arrival.payload) else { return };
        let cluster = self.clone();
        self.reports.spawn(move || cluster.handle_failure_report(&outcome));
    }

    /// Counts a server that could not create an asset. Returns whether the others are a majority.
    fn count_failure(&self, created: Time, group: &RaftGroup) -> bool {
        let now_ns = self.ctx.now_ns();
        let mut all = self.failed_creations.lock();
        all.retain(|(created, _), _| now_ns.abs_diff(*created) < NEW_NS);
        let failed = all.entry((created.unix_ns(), group.name.clone())).or_default();
        *failed += 1;
        2 * *failed < group.peers.len()
    }

    fn handle_failure_report(&self, outcome: &Outcome) {
        let Outcome { account, stream, consumer, .. } = outcome;
        let is_new = |created: i64| {
            !outcome.is_update.unwrap_or(!consumer.is_empty())
                && self.ctx.now_ns().abs_diff(created) < NEW_NS
        };
        let answers = [&outcome.create_response, &outcome.restore_response, &outcome.response];
        let Some(answer) = answers.into_iter().flatten().next() else { return };
        let mut request = None;
        self.propose(|table| {
            let Some(known) = table.get(account, stream) else { return Vec::new() };
            let (created, removal) = match known.consumers.get(consumer) {
                Some(one) => {
                    if is_new(one.created.unix_ns()) && self.count_failure(one.created, &one.group)
                    {
                        return Vec::new();
                    }
                    request = Some(one.request());
                    (one.created, Change::ConsumerGone(Arc::new(one.without_request())))
                }
                None if consumer.is_empty() => {
                    // A restore depends on the one server that receives the archive.
                    let is_creation = outcome.restore_response.is_none()
                        && is_new(known.stream.created.unix_ns());
                    if is_creation && self.count_failure(known.stream.created, &known.stream.group)
                    {
                        // The leader that the others elect responds.
                        return Vec::new();
                    }
                    request = Some(known.stream.request());
                    (
                        known.stream.created,
                        Change::StreamGone(Arc::new(known.stream.without_request())),
                    )
                }
                None => return Vec::new(),
            };
            Vec::from_iter(is_new(created.unix_ns()).then_some(removal))
        });
        // Respond outside the meta lock: the response may trigger a request that needs the table.
        if let Some((request, account)) = request.zip(self.assets.account(account)) {
            request.pass_on(&account, &json::compact(answer), true);
        }
    }
}
