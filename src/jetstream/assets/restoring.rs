//! Restores a stream in a cluster. The assignment's preferred server receives the archive, then
//! lets the other peers join and proposes the archive's consumers.
//!
//! An upstream server only takes the archive once the group has elected it, so the others join at
//! once. This server takes it alone and then scales up, so that no empty replica can lead in the
//! meantime. The client gets its last response when a majority has the messages, and the meta group
//! the consumers.

use super::progress::Progress;
use super::{Assets, upload};
use crate::base::limits::UNAPPLIED_BYTES_MAX;
use crate::base::sorted::Sort as _;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::consumer::{Consumer, StreamExt};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::AdvisoryClient;
use crate::jetstream::group::Group;
use crate::jetstream::plan::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, StreamAssignment, consumer_replicas,
};
use crate::jetstream::plan::migration::Asset;
use crate::jetstream::plan::placement::group_name;
use crate::jetstream::plan::table::Change;
use crate::jetstream::plan::table_size;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::{ConsumerConfig, StreamConfig};
use std::sync::Arc;
use std::time::Duration;

/// The response and the interest in the chunk subject travel on different routes. Clients do not
/// retry a chunk after "no responders", so the interest gets this head start.
const INTEREST_LEAD: Duration = Duration::from_millis(100);
/// How long a forwarded change may take to apply before it counts as lost.
const FORWARD_AGAIN: Duration = Duration::from_secs(2);
/// The longest wait for one step of a restore with very many consumers.
const STEP_MAX: Duration = Duration::from_secs(60);
/// The pause between two looks at the progress of a restore grows from the first time to the second.
const LOOK_EVERY: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(250));
/// The last response is an error once the copying has made no progress for this long.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// How long it then waits for leaders. Clients use the stream and its consumers at once, or try again.
const LEADER_WAIT: Duration = Duration::from_secs(3);

/// Whether a stream and its consumers on this server all have a leader, here or elsewhere.
fn has_leaders(stream: &Stream) -> bool {
    let follows = |group: Option<Arc<Group>>| group.is_some_and(|group| !group.awaits_leader());
    let is_led = |consumer: &Arc<Consumer>| {
        consumer.leads() || follows(consumer.replica().and_then(|replica| replica.group()))
    };
    (stream.leads() || follows(stream.replica().and_then(|replica| replica.group())))
        && stream.client_consumers().iter().all(is_led)
}

/// What ends a restore in place of `done`, if a client's update has made the assignment `now`.
fn updated(now: &StreamAssignment, done: &StreamAssignment) -> Arc<StreamAssignment> {
    let is_alone = now.group.peers.len() == 1 && now.group.desired.is_none();
    let grows = is_alone && done.group.is_replicated() && now.replicas() == done.replicas();
    let group = if grows { &done.group } else { &now.group }.clone();
    Arc::new(StreamAssignment { group, ..now.without_request() })
}

impl Assets {
    /// Starts receiving the archive.
    pub(super) fn restore(self: &Arc<Self>, account: &Arc<JsAccount>, assigned: &Assigned) {
        let assignment = assigned.stream.clone();
        let client = assignment.client.as_ref().map(Requester::for_advisory);
        let config = StreamConfig::clone(&assignment.config);
        let begun = upload::begin(
            account,
            config,
            assignment.created,
            client.map(AdvisoryClient::Elsewhere),
        );
        let (assets, account) = (self.clone(), account.clone());
        let (answer, restore) = match begun {
            Ok(begun) => begun,
            Err(refusal) => {
                return self.ctx.tasks.spawn_abortable(async move {
                    let gone = Change::StreamGone(Arc::new(assignment.without_request()));
                    assets.node.forward(&gone);
                    assignment.request().send(&account, "stream_restore", Err(refusal));
                    assets.repeat_end(account, vec![gone]).await;
                });
            }
        };
        self.ctx.tasks.spawn_blocking_task(async move {
            let mut done = StreamAssignment { restore: None, ..assignment.without_request() };
            if assignment.group.is_replicated() {
                let mut alone = assignment.without_request();
                alone.group.peers = vec![assets.node.id.to_string()];
                assets.node.forward(&Change::StreamUpdate(Arc::new(alone)));
                done.group.rename(assignment.group.peers.len(), &mut assets.node.stamp());
                done.group.scale_up = true;
            }
            assets.ctx.hub.env.clock().sleep(INTEREST_LEAD).await;
            assignment.request().send(&account, "stream_restore", Ok(answer));
            let mut ended = restore.run().await;
            let last_seq = ended.stream.as_ref().map(|stream| stream.state().last_seq);
            let changes = assets.end_restore(&account, Arc::new(done), ended.stream.clone());
            let assigning = account.counts.assigning.reserve();
            assets.forward_in_steps(&account, changes.clone()).await;
            let repeated = assets.clone().repeat_end(account.clone(), changes.clone());
            assets.ctx.tasks.spawn_abortable(async move {
                repeated.await;
                drop(assigning);
            });
            if let Some(last_seq) = last_seq
                && let Err(error) =
                    assets.await_majority(&account, &assignment, last_seq, &changes).await
            {
                ended.fail(error);
            } else {
                assets.await_leaders(&account, &assignment.config.name, &changes).await;
            }
            ended.respond();
        });
    }

    /// Waits until the `changes` that end a restore have applied, and a majority of the stream's servers has
    /// its messages up to `last_seq`.
    ///
    /// # Errors
    /// If that makes no progress, or the stream is deleted meanwhile.
    async fn await_majority(
        &self,
        account: &JsAccount,
        restored: &StreamAssignment,
        last_seq: u64,
        changes: &[Change],
    ) -> Result<(), ApiError> {
        let clock = self.ctx.hub.env.clock();
        let (account_name, name) = (&account.account.name, &restored.config.name);
        let (began, mut best) = (clock.now(), (0, 0));
        let mut progressed = began;
        while clock.now().since(progressed) < STALLED_AFTER && !self.ctx.tasks.is_cancelled() {
            let now =
                self.node.stream(account_name, name).filter(|now| now.created == restored.created);
            let now =
                now.ok_or_else(|| errors::stream_restore("the stream was deleted meanwhile"))?;
            let applied = changes.iter().filter(|it| !self.restore_awaits(account, it)).count();
            let mut stored = Vec::new();
            if applied == changes.len() {
                stored = self.stored_by_others(account, &now).await;
                let copies = 1 + stored.iter().filter(|seq| **seq >= last_seq).count();
                if copies > now.replicas().min(now.group.peers.len()) / 2 {
                    return Ok(());
                }
            }
            let reached = (applied, stored.into_iter().max().unwrap_or(0));
            if reached > best {
                (best, progressed) = (reached, clock.now());
            }
            clock.sleep((clock.now().since(began) / 8).clamp(LOOK_EVERY.0, LOOK_EVERY.1)).await;
        }
        Err(errors::stream_restore(
            "no majority of the stream's servers has it yet; keep the archive until its replicas are current",
        ))
    }

    /// The last sequence of a stream on each other server of its group that answers.
    async fn stored_by_others(&self, account: &JsAccount, stream: &StreamAssignment) -> Vec<u64> {
        let (account_name, name) = (account.account.name.clone(), stream.config.name.clone());
        let group = account.stream(&name).ok().and_then(|stream| stream.group());
        let asset = Asset { account: account_name, stream: name, consumer: String::new() };
        let mut peers = stream.group.ids();
        // Only a leader hears from all members. The request to a dead one would hold up the others.
        if let Some(group) = group.filter(|group| group.status().is_leader) {
            peers = group.responsive_peers(&peers);
        }
        let (mut progress, mut stored) = (Progress::default(), Vec::new());
        for peer in peers.into_iter().filter(|peer| *peer != self.node.id) {
            stored.extend(progress.last_seq(&self.node, &peer.to_string(), &asset).await);
        }
        stored
    }

    /// Waits a while until the changes that end a restore have applied, and the stream and its consumers have leaders.
    async fn await_leaders(&self, account: &JsAccount, name: &str, changes: &[Change]) {
        let clock = self.ctx.hub.env.clock();
        let end = clock.now().after(LEADER_WAIT);
        while clock.now() < end && !self.ctx.tasks.is_cancelled() {
            if !changes.iter().any(|change| self.restore_awaits(account, change))
                && account.stream(name).ok().is_none_or(|stream| has_leaders(&stream))
            {
                return;
            }
            clock.sleep(LOOK_EVERY.0).await;
        }
    }

    /// Forwards the changes that end a restore until they apply. They get lost while the meta group
    /// has no leader.
    async fn repeat_end(self: Arc<Self>, account: Arc<JsAccount>, mut changes: Vec<Change>) {
        while !changes.is_empty() {
            self.ctx.hub.env.clock().sleep(FORWARD_AGAIN).await;
            // An outdated table may hide that a client has replaced the stream.
            if self.node.is_current() {
                changes.retain(|change| self.restore_awaits(&account, change));
                self.forward_first(&changes);
            }
        }
    }

    /// Forwards as many changes as an account may have unapplied. Returns their number.
    fn forward_first(&self, changes: &[Change]) -> usize {
        let first = table_size::first_within(changes, UNAPPLIED_BYTES_MAX);
        first.iter().for_each(|change| self.node.forward(change));
        first.len()
    }

    /// Forwards each change once, and waits for a step to apply before the next one. If that takes too
    /// long, the rest is left to [`Assets::repeat_end`].
    async fn forward_in_steps(&self, account: &JsAccount, mut changes: Vec<Change>) {
        let clock = self.ctx.hub.env.clock();
        loop {
            let sent = self.forward_first(&changes);
            let last = changes.drain(..sent).next_back();
            let Some(last) = last.filter(|_| !changes.is_empty()) else { return };
            let end = clock.now().after(STEP_MAX);
            while self.restore_awaits(account, &last) {
                if clock.now() >= end || self.ctx.tasks.is_cancelled() {
                    return;
                }
                clock.sleep(LOOK_EVERY.0).await;
            }
            changes.retain(|change| self.restore_awaits(account, change));
        }
    }

    /// Whether a change that ends a restore is neither applied nor overtaken by a client's request.
    fn restore_awaits(&self, account: &JsAccount, change: &Change) -> bool {
        let (account_name, name) = change.place();
        let Some(now) = self.node.stream(account_name, name) else { return false };
        match change {
            Change::StreamUpdate(done) | Change::StreamGone(done) => {
                now.created == done.created && now.restore.is_some()
            }
            // A consumer that the table lacks was either never assigned, or deleted since. Only the
            // first kind still exists here without a group.
            Change::Consumer(new) => {
                let waits =
                    |own: Arc<Consumer>| own.created == new.created && own.replica().is_none();
                self.node.consumer(account_name, name, &new.name).is_none()
                    && account
                        .stream(name)
                        .is_ok_and(|own| own.consumer(&new.name).is_ok_and(waits))
            }
            Change::Stream(_) | Change::ConsumerGone(_) => false,
        }
    }

    /// The changes that start the `restored` stream, or withdraw its assignment. They apply by
    /// name, so there are none if a client has deleted or replaced the stream meanwhile. Blocks.
    fn end_restore(
        &self,
        account: &JsAccount,
        done: Arc<StreamAssignment>,
        restored: Option<Arc<Stream>>,
    ) -> Vec<Change> {
        let _assigned = self.reconciling.lock();
        let account_name = &account.account.name;
        let own = self
            .node
            .stream(account_name, &done.config.name)
            .filter(|now| now.created == done.created);
        match (restored, own) {
            (Some(stream), Some(own)) => {
                let done = if own.restore.is_some() { done } else { updated(&own, &done) };
                let mut changes = self.assign_consumers(&done, &stream);
                changes.retain(|change| self.restore_awaits(account, change));
                changes.insert(0, Change::StreamUpdate(done));
                changes
            }
            (Some(stream), None) => {
                if stream.replica().is_none()
                    && account.stream(&stream.name).is_ok_and(|open| Arc::ptr_eq(&open, &stream))
                    && let Err(e) = account.delete_stream(&stream.name)
                {
                    self.warn(account_name, &stream.name, &e);
                }
                Vec::new()
            }
            (None, Some(own)) if own.restore.is_some() => vec![Change::StreamGone(done)],
            // After an update, the stream runs without the archive, and needs its other replicas.
            (None, Some(own)) if own.group.peers.len() < own.replicas() => {
                vec![Change::StreamUpdate(updated(&own, &done))]
            }
            (None, _) => Vec::new(),
        }
    }

    /// Builds assignments, with state, for the consumers of a restored or adopted stream.
    pub(super) fn assign_consumers(
        &self,
        assignment: &StreamAssignment,
        stream: &Stream,
    ) -> Vec<Change> {
        let assign = |consumer: Arc<Consumer>| {
            let config = ConsumerConfig::clone(&consumer.config());
            let mut group = RaftGroup {
                preferred: self.node.id.to_string(),
                scale_up: false,
                ..assignment.group.clone()
            };
            group.peers.order_by_key(|peer| *peer != group.preferred);
            group.peers.truncate(consumer_replicas(&config, &assignment.config));
            group.name = group_name('C', group.peers.len(), group.store, &mut self.ctx.hub.rng());
            // The restore was admitted without the client's details in each of these.
            let client =
                assignment.client.as_ref().map(Requester::for_snapshot).unwrap_or_default();
            let place = (&*stream.name, &*consumer.name);
            let new = ConsumerAssignment::new(client, consumer.created, place, config, group);
            Change::Consumer(Arc::new(ConsumerAssignment {
                state: Some(consumer.snapshot()),
                ..new
            }))
        };
        stream.client_consumers().into_iter().map(assign).collect()
    }
}
