//! An only copy whose server stopped at the end of a move or scaling.
//!
//! Its group has confirmed entries until then, and only that group's log has them. So the copy runs in
//! the group once more, and takes its final assignment when it has applied that log.

use super::Assets;
use crate::jetstream::group::Group;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::desired::Desired;
use crate::jetstream::plan::migration::Asset;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// A log with further members commits nothing. The final assignment then applies its entries as they are.
const REPLAY_MAX: Duration = Duration::from_secs(2);

impl Assets {
    /// The group that the only copy in this folder had last, if its log is still there. Blocks.
    pub(super) fn last_group(&self, dir: &Path, assigned: &RaftGroup) -> Option<RaftGroup> {
        let own = self.saved_identity(dir).filter(|_| !assigned.is_replicated())?.identity;
        self.identity_of_log(&own.group).filter(|log| log.identity.is_same(&own))?;
        let peers = assigned.peers.clone();
        let desired = Desired { members: peers.clone(), peers, ..Desired::default() };
        Some(RaftGroup {
            name: own.group,
            scale_up: false,
            desired: Some(desired),
            ..assigned.clone()
        })
    }

    /// Gives an asset its assignment from the table, once it has applied the log of its last group.
    pub(super) fn leave_last_group(self: &Arc<Self>, group: Option<Arc<Group>>, asset: Asset) {
        let Some(group) = group else { return };
        let (assets, last) = (self.clone(), group.status().last.1);
        self.ctx.tasks.spawn_abortable(async move {
            group.wait_until(Some(REPLAY_MAX), || group.status().applied >= last).await;
            assets.ctx.clone().tasks.spawn_blocking(move || assets.reconcile_asset(&asset));
        });
    }
}
