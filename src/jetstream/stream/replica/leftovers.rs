//! Removes the acknowledged messages that a follower of an interest stream still has, although its
//! leader does not.
//!
//! Upstream's followers remove an acknowledged first message by themselves. One that does so just
//! before it is elected never proposes that removal. This server may not know of all consumers yet,
//! so it asks the leader instead of deciding alone.

use super::Replica;
use crate::base::json;
use crate::jetstream::stream::retention;
use crate::model::RetentionPolicy;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Replica {
    /// As a follower of an interest stream, soon looks for such messages.
    pub fn remove_leftovers_soon(self: &Arc<Self>) {
        if self.assignment.load().config.retention == RetentionPolicy::Interest {
            self.soon(|replica| &replica.leftover_scan_scheduled, Self::remove_leftovers);
        }
    }

    /// Blocks.
    fn remove_leftovers(self: &Arc<Self>) {
        let has_leader = self.group().is_some_and(|group| group.leader().is_some());
        let stream = self.stream.upgrade().filter(|_| has_leader && !self.leads());
        let Some(stream) = stream else { return };
        let Some(first) = retention::first_if_unneeded(&stream) else { return };
        // The leader's removal is usually on its way.
        if self.unneeded_seq.swap(first, Ordering::Relaxed) != first {
            return self.remove_leftovers_soon();
        }
        let replica = self.clone();
        stream.ctx.tasks.clone().spawn_blocking_task(async move {
            match replica.first_seq_of_leader().await {
                Some(kept) => retention::remove_unneeded_before(&stream, kept),
                None => replica.remove_leftovers_soon(),
            }
        });
    }

    async fn first_seq_of_leader(&self) -> Option<u64> {
        let subject = self.info_subject();
        let info = json::parse(&self.node.upgrade()?.request(subject, b"").await?).ok()?;
        // Followers answer, too, if they have no leader.
        info["state"]["first_seq"].as_u64().filter(|_| info["cluster"]["leader"].is_string())
    }
}
