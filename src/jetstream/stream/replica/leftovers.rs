//! Removes the acknowledged messages that a follower of an interest stream still has, although its
//! leader does not.
//!
//! Upstream's followers remove an acknowledged first message by themselves. One that does so just
//! before it is elected never proposes that removal. This server may not know of all consumers yet,
//! so it asks the leader instead of deciding alone.

use super::Replica;
use super::state::{SOON, Timer};
use crate::jetstream::stream::{Stream, retention};
use crate::model::RetentionPolicy;
use std::sync::Arc;

impl Replica {
    /// As a follower of an interest stream, soon looks for such messages.
    pub fn remove_leftovers_soon(self: &Arc<Self>) {
        if self.assignment.load().config.retention == RetentionPolicy::Interest {
            self.set_timer(Timer::Leftovers, SOON);
        }
    }

    /// Blocks.
    pub(super) fn remove_leftovers(self: &Arc<Self>, stream: &Arc<Stream>) {
        let group = self.group().filter(|group| group.leader().is_some() && !self.leads());
        let Some(group) = group else { return };
        let Some(first) = retention::first_if_unneeded(stream) else { return };
        // The leader's removal is usually on its way.
        if std::mem::replace(&mut self.state.lock().unneeded_seq, first) != first {
            return self.remove_leftovers_soon();
        }
        let (replica, stream) = (self.clone(), stream.clone());
        self.ctx.tasks.spawn_blocking_task(async move {
            match replica.seqs_of_leader(&group).await {
                Some(kept) if kept.start > first => {
                    replica.void_comparison();
                    retention::remove_unneeded_before(&stream, kept.start);
                    replica.void_comparison();
                }
                Some(_) => {}
                None => replica.remove_leftovers_soon(),
            }
        });
    }
}
