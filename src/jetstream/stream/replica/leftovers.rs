//! Removes the acknowledged messages that a follower of an interest stream still has, although its
//! leader does not.
//!
//! Upstream's followers remove an acknowledged first message by themselves. One that does so just
//! before it is elected never proposes that removal. This server may not know of all consumers yet,
//! so it asks the leader instead of deciding alone.

use super::Replica;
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
        let group = self.group().filter(|group| group.leader().is_some() && !self.leads());
        let Some((stream, group)) = self.stream.upgrade().zip(group) else { return };
        let Some(first) = retention::first_if_unneeded(&stream) else { return };
        // The leader's removal is usually on its way.
        if self.unneeded_seq.swap(first, Ordering::Relaxed) != first {
            return self.remove_leftovers_soon();
        }
        let replica = self.clone();
        stream.ctx.tasks.clone().spawn_blocking_task(async move {
            match replica.seqs_of_leader(&group).await {
                Some(kept) => retention::remove_unneeded_before(&stream, kept.start),
                None => replica.remove_leftovers_soon(),
            }
        });
    }
}
