//! Restores a stream in a cluster. The assignment's preferred server receives the archive, then
//! lets the other peers join and proposes the archive's consumers.

use super::Cluster;
use super::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, Requester, StreamAssignment, consumer_replicas,
};
use super::placement::group_name;
use super::table::Change;
use crate::jetstream::account::JsAccount;
use crate::jetstream::api;
use crate::jetstream::consumer::Consumer;
use crate::jetstream::events::Asker;
use crate::jetstream::stream::Stream;
use crate::model::{ConsumerConfig, StreamConfig};
use std::sync::Arc;
use std::time::Duration;

/// The response and the interest in the chunk subject travel on different routes. Clients do not
/// retry a chunk after "no responders", so the interest gets this head start.
const INTEREST_LEAD: Duration = Duration::from_millis(100);

impl Cluster {
    /// Starts receiving the archive, if this server is the preferred peer.
    pub(super) fn restore(self: &Arc<Self>, account: &Arc<JsAccount>, assigned: &Assigned) {
        let assignment = assigned.stream.clone();
        if assignment.group.preferred != self.id.to_string() {
            return;
        }
        let client = assignment.client.as_ref().map(Requester::for_advisory);
        let config = StreamConfig::clone(&assignment.config);
        let (answer, restore) =
            api::restore::begin(account, config, assignment.created, client.map(Asker::Elsewhere));
        let (cluster, account) = (self.clone(), account.clone());
        self.ctx.tasks.spawn_blocking(move || {
            cluster.ctx.hub.env.pause(INTEREST_LEAD);
            assignment.request().send(&account, "stream_restore", Ok(answer));
            let done = Arc::new(StreamAssignment { restore: None, ..assignment.unasked() });
            let Some(stream) = restore.run() else {
                return cluster.forward(&Change::StreamGone(done));
            };
            let consumers = cluster.assign_consumers(&done, &stream);
            cluster.forward(&Change::StreamUpdate(done));
            consumers.iter().for_each(|change| cluster.forward(change));
        });
    }

    /// Builds assignments, with state, for the consumers of a restored or adopted stream.
    pub(super) fn assign_consumers(
        &self,
        assignment: &StreamAssignment,
        stream: &Stream,
    ) -> Vec<Change> {
        let assign = |consumer: Arc<Consumer>| {
            let config = ConsumerConfig::clone(&consumer.config());
            let mut group =
                RaftGroup { preferred: self.id.to_string(), ..assignment.group.clone() };
            group.peers.sort_by_key(|peer| *peer != group.preferred);
            group.peers.truncate(consumer_replicas(&config, &assignment.config));
            group.name = group_name('C', group.peers.len(), group.store, &mut self.ctx.hub.rng());
            let (client, place) =
                (assignment.client.clone().unwrap_or_default(), (&*stream.name, &*consumer.name));
            let new = ConsumerAssignment::new(client, consumer.created, place, config, group);
            Change::Consumer(Arc::new(ConsumerAssignment {
                state: Some(consumer.snapshot()),
                ..new
            }))
        };
        stream.client_consumers().into_iter().map(assign).collect()
    }
}
