//! The leader of a stream or consumer hands over to another server of the group.

use super::Call;
use super::cluster::ClusterApi;
use crate::jetstream::common::response::{Answer, success};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::group::Group;
use crate::model::Placement;
use crate::raft::wire::PeerId;
use serde::Deserialize;
use std::sync::Arc;

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiLeaderStepdownRequest")]
pub struct StepDownRequest {
    pub placement: Option<Placement>,
}

/// `STREAM.LEADER.STEPDOWN.<stream>`.
pub fn stream_step_down(call: &Call<'_>) -> Answer {
    let cluster = call.required_cluster()?;
    let stream = call.account.stream(&call.name(3))?;
    let group = stream.replica().and_then(|replica| replica.group());
    cluster.step_down(group, call, "stream_leader_stepdown")
}

/// `CONSUMER.LEADER.STEPDOWN.<stream>.<consumer>`.
pub fn consumer_step_down(call: &Call<'_>) -> Answer {
    let cluster = call.required_cluster()?;
    let consumer = call.account.stream(&call.name(3))?.consumer(&call.name(4))?;
    let group = consumer.replica().and_then(|replica| replica.group());
    cluster.step_down(group, call, "consumer_leader_stepdown")
}

impl ClusterApi {
    fn step_down(&self, group: Option<Arc<Group>>, call: &Call<'_>, kind: &'static str) -> Answer {
        // An unreplicated asset has no peer to hand over to.
        let Some(group) = group else { return success() };
        let request: StepDownRequest = call.optional_body()?;
        let next = request.placement.map(|wanted| self.successor(&group, &wanted)).transpose()?;
        let transfer = || Ok(((), group.transfer_by_operator(next)));
        call.answer_with_quorum(kind, transfer, |_, ()| success())
    }

    /// Picks the group's next leader according to the requested placement.
    ///
    /// # Errors
    /// If no other member matches.
    pub(super) fn successor(&self, group: &Group, wanted: &Placement) -> Result<PeerId, ApiError> {
        let refused = |text: String| errors::cluster_no_peers(text);
        let peers =
            group.peers().into_iter().filter_map(|id| Some((id, self.node.peers().get(id)?)));
        if !wanted.preferred.is_empty() {
            let name = &wanted.preferred;
            let mut peers = peers;
            return match peers.find(|(_, peer)| peer.name == *name) {
                Some((id, _)) if id == self.node.id => {
                    Err(refused(format!("preferred server {name:?} is already leader")))
                }
                Some((id, _)) => Ok(id),
                None => Err(refused(format!("preferred server {name:?} not known"))),
            };
        }
        let fits = |(id, peer): &(PeerId, crate::jetstream::plan::peers::Peer)| {
            *id != self.node.id
                && !peer.offline
                && (wanted.cluster.is_empty() || peer.cluster == wanted.cluster)
                && wanted
                    .tags
                    .iter()
                    .all(|tag| peer.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
        };
        let mut fitting: Vec<_> = peers.filter(fits).map(|(id, _)| id).collect();
        crate::jetstream::plan::placement::shuffle(&mut fitting, &mut self.ctx.hub.rng());
        fitting.pop().ok_or_else(|| refused("no replacement peer connected".to_owned()))
    }
}
