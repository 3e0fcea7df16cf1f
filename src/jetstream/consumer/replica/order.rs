//! Ties a consumer to the two other logs that it depends on: the meta log has its configuration, and its
//! stream's log the messages that it starts on.

use super::Replica;
use crate::jetstream::consumer::Consumer;
use crate::jetstream::group::{ReplicaState, Role};
use crate::jetstream::plan::assignment::ConsumerAssignment;
use crate::jetstream::plan::consumer_config::filters;
use crate::model::RetentionPolicy;
use crate::raft::core::LOST_QUORUM;
use std::sync::Arc;

impl Consumer {
    /// Notes a change of the configuration. The leader puts its index of the meta log into the consumer's
    /// log: a member without that entry cannot win an election, and one with it waits for its table. Blocks.
    pub(in crate::jetstream::consumer) fn note_configured(&self) {
        if let Some((node, replica)) = self.replica().and_then(|it| Some((it.node()?, it))) {
            let index = node.committed_index();
            replica.committed.lock().configured_at = index;
            self.propose_meta_index(index);
        }
    }
}

impl Replica {
    /// Waits until this server has the configuration that the log names, so that it skips no message by old
    /// filters. Returns whether it has. Blocks.
    pub(super) async fn await_configuration(
        &self,
        consumer: &Consumer,
        term: u64,
        is_needed: impl Fn() -> bool,
    ) -> bool {
        let (Some(node), logged) = (self.node(), self.committed.lock().meta_index) else {
            return true;
        };
        // Upstream's leaders name no index.
        let stream = consumer.stream.upgrade().and_then(|stream| stream.replica());
        let may_skip = term > 1
            && filters(&consumer.config()).next().is_some()
            && !stream.is_some_and(|stream| stream.has_only_our_peers());
        if node.has_applied(logged) && !may_skip {
            return true;
        }
        // The meta log may also have been lost, and begun again.
        let index = node.meta_read_index().await.unwrap_or(logged);
        node.await_applied(index, LOST_QUORUM, self.changes(), is_needed).await;
        node.has_applied(index.min(logged))
    }

    /// Has the stream admit the consumer with its present filters. Returns whether it has, and its replica
    /// on this server has come that far.
    pub(super) async fn await_admission(
        &self,
        consumer: &Consumer,
        is_needed: impl Fn() -> bool,
    ) -> bool {
        let (config, stream) =
            (consumer.config(), consumer.stream.upgrade().and_then(|it| it.replica()));
        if let Some(stream) = stream.filter(|stream| !stream.admits_at_once())
            && !stream.await_admission(is_needed).await
        {
            return false;
        }
        self.committed.lock().admitted = Some(config);
        true
    }

    /// Whether the leader of an interest stream may drop the next message for lack of the consumer's filters.
    pub(super) fn needs_admission(&self, consumer: &Consumer) -> bool {
        let (config, admitted) = (consumer.config(), self.committed.lock().admitted.clone());
        let stream = consumer.stream.upgrade().filter(|stream| stream.is_replicated());
        stream.is_some_and(|stream| stream.config().retention == RetentionPolicy::Interest)
            && admitted.is_none_or(|admitted| filters(&admitted).ne(filters(&config)))
    }

    /// Lets the only replica of a consumer lead, a new one once it is admitted. Blocks.
    pub(super) fn begin_alone(
        self: &Arc<Self>,
        consumer: &Arc<Consumer>,
        is_new: bool,
        role: &mut Role<'_, ConsumerAssignment>,
    ) {
        let stream = consumer.stream.upgrade().and_then(|stream| stream.replica());
        if !is_new || self.committed.lock().has_begun || stream.is_none_or(|it| it.admits_at_once())
        {
            return self.begin_leading(consumer, 0, role);
        }
        let (replica, consumer) = (self.clone(), consumer.clone());
        self.ctx.tasks.spawn_abortable(async move {
            let is_needed = || replica.state() == ReplicaState::Opening;
            let has_stream = || {
                let stream = consumer.stream.upgrade().and_then(|stream| stream.replica());
                !replica.ctx.tasks.is_cancelled()
                    && stream.is_some_and(|stream| stream.state() != ReplicaState::Stopped)
            };
            // No other replica could take its place, so it waits for a stream that lags.
            while !replica.await_admission(&consumer, is_needed).await
                && is_needed()
                && has_stream()
            {
                tokio::task::yield_now().await;
            }
            consumer.clone().spawn_blocking(move || {
                let mut role = replica.hold_role();
                if replica.state() == ReplicaState::Opening {
                    replica.begin_leading(&consumer, 0, &mut role);
                }
            });
        });
    }
}
