//! Requests that take a peer out of a stream or consumer. They are refused if no server can replace
//! it.

use super::Call;
use crate::jetstream::common::response::{Answer, success};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::assignment::{ConsumerAssignment, RaftGroup, consumer_replicas};
use crate::jetstream::plan::reconcile::Departure;
use crate::jetstream::plan::table::Change;
use crate::raft::wire::PeerId;
use serde::Deserialize;
use std::sync::Arc;

#[derive(Default, Deserialize)]
#[serde(default)]
struct RemoveRequest {
    peer: String,
}

impl RemoveRequest {
    fn read(call: &Call<'_>, go_type: &'static str) -> Result<(Self, Departure), ApiError> {
        call.require_body()?;
        let request: Self = call.read(&call.decoder(go_type))?;
        let departure =
            if call.name(2) == "REMOVE" { Departure::Removed } else { Departure::Evacuated };
        if request.peer.is_empty() { Err(errors::BAD_REQUEST) } else { Ok((request, departure)) }
    }

    /// Finds the requested peer in `group`, by server name or peer id.
    fn peer_in(&self, group: &RaftGroup) -> Result<String, ApiError> {
        let by_name = PeerId::of_server(&self.peer).to_string();
        let found =
            group.involved().into_iter().find(|peer| *peer == by_name || *peer == self.peer);
        found.ok_or(errors::CLUSTER_PEER_NOT_MEMBER)
    }
}

/// `STREAM.PEER.REMOVE.<stream>` and `STREAM.PEER.EVACUATE.<stream>`.
pub fn replace_stream_peer(call: &Call<'_>) -> Answer {
    let cluster = call.required_cluster()?;
    let (request, departure) = RemoveRequest::read(call, "JSApiStreamRemovePeerRequest")?;
    cluster.meta.decide(|table| {
        let known =
            table.get(&call.account.account.name, &call.name(3)).ok_or(errors::STREAM_NOT_FOUND)?;
        let old = [request.peer_in(&known.stream.group)?];
        let group = cluster.meta.planner().replace_peers(table, &known.stream, &old, departure);
        let whole = group.filter(|group| group.target().0.len() >= known.stream.replicas());
        Ok(cluster.meta.planner().regroup(known, whole.ok_or(errors::PEER_REMAP)?))
    })?;
    success()
}

/// `CONSUMER.PEER.REMOVE.<stream>.<consumer>` and `CONSUMER.PEER.EVACUATE.<stream>.<consumer>`.
pub fn replace_consumer_peer(call: &Call<'_>) -> Answer {
    let cluster = call.required_cluster()?;
    let (request, departure) = RemoveRequest::read(call, "JSApiConsumerRemovePeerRequest")?;
    cluster.meta.decide(|table| {
        let known =
            table.get(&call.account.account.name, &call.name(3)).ok_or(errors::STREAM_NOT_FOUND)?;
        let consumer = known.consumers.get(&call.name(4)).ok_or(errors::CONSUMER_NOT_FOUND)?;
        let old = [request.peer_in(&consumer.group)?];
        let replicas = consumer_replicas(&consumer.config, &known.stream.config);
        let group = cluster.meta.planner().consumer_group(consumer, &known.stream, &old);
        let mut group =
            group.filter(|group| group.target().0.len() >= replicas).ok_or(errors::PEER_REMAP)?;
        if departure == Departure::Removed {
            group.remove(&old);
        }
        Ok(vec![Change::Consumer(Arc::new(ConsumerAssignment {
            group,
            ..consumer.without_request()
        }))])
    })?;
    success()
}
