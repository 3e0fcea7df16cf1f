//! Whether a replica knows all consumers of its stream, so that it may drop what none of them needs.
//!
//! A new leader does once its table has been recent. From then on it needs no meta leader: a new
//! consumer or filter is confirmed only after the leader has answered its announcement.
//!
//! Upstream's leaders leave the decision to each follower. Ours updates its table before it drops a
//! message.

use super::Replica;
use crate::base::{Mono, json};
use crate::jetstream::common::questions::Question;
use crate::jetstream::group::{Group, Node};
use crate::jetstream::plan::consumer_config;
use crate::jetstream::stream::{Stream, retention};
use crate::raft::core::{HEARTBEAT, LOST_QUORUM};
use crate::store::file::hash::KeyedHash;
use crate::store::stream::Filter;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// An announcement is first repeated after this time, since the stream may be between two leaders.
const REPEAT: Duration = Duration::from_millis(100);
/// A leader that has not answered for this long has lost its majority.
const ANSWER_TIMEOUT: Duration = LOST_QUORUM.saturating_add(HEARTBEAT);
/// How long a replica waits for its table. Until that has caught up, it stores unwanted messages.
const TABLE_WAIT: Duration = Duration::from_millis(500);

/// Tells a stream's replicas of a new or updated consumer. It is sent as an info request, so that
/// upstream's leaders answer, too.
#[derive(Debug, Serialize, Deserialize)]
pub struct Announcement {
    consumer: String,
    version: Version,
    /// An index at which the meta log has that version.
    meta_index: u64,
    /// Whether followers pass it on. The two leaders may have no route, but their majorities share a
    /// server.
    relay: bool,
}

/// What decides which messages a stream keeps for a consumer.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Version {
    created: i64,
    filters_hash: u64,
}

/// How recent the table has to be before a replica drops a message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AwaitedTable {
    /// Its lease has to reach this time.
    time: Mono,
    /// It has to have the meta log up to here.
    index: u64,
    /// The group's commit index before the last [`Replica::update_table`] under this leader, or 0.
    pub covers: u64,
}

impl Replica {
    /// Drops no message until the table's lease reaches `time`.
    pub(super) fn await_table_of(&self, time: Mono) {
        let awaited = &mut self.state.lock().awaited_table;
        awaited.time = awaited.time.max(time);
    }

    /// Drops no message until the table has the meta log up to `index`.
    fn await_table_up_to(&self, index: u64) {
        let awaited = &mut self.state.lock().awaited_table;
        awaited.index = awaited.index.max(index);
    }

    /// Whether the stream's entry at `index` has to wait for [`Replica::update_table`]. After a wait in
    /// vain, none does until the table has caught up.
    pub fn must_update_table(&self, index: u64) -> bool {
        let covered = self.state.lock().awaited_table.covers;
        index > covered && (covered == 0 || !self.may_miss_consumers())
    }

    /// Waits for the consumers that were confirmed before the group's committed entries. If that takes
    /// long, the replica [may miss some](Replica::may_miss_consumers). Blocks.
    pub(super) async fn update_table(&self, stream: &Stream, group: &Arc<Group>) {
        let commit = group.status().commit;
        if let Some(node) = self.node() {
            if let Some(index) = node.meta_read_index().await {
                // With a limit, keeping all messages meanwhile is not safe either.
                let wait = if retention::has_size_limit(stream) { LOST_QUORUM } else { TABLE_WAIT };
                node.await_applied(index, wait, self.changes(), || self.lifecycle.has(group)).await;
                // An index that is not committed may never be reached.
                let committed = node.meta_group().map_or(0, |meta| meta.status().commit);
                self.await_table_up_to(index.min(committed));
            } else {
                self.await_table_of(node.ctx.hub.env.clock().now());
            }
        }
        self.state.lock().awaited_table.covers = commit;
    }

    /// The announcement of a consumer that runs here. Blocks.
    pub fn announcement(&self, consumer: &str) -> Option<Announcement> {
        let version = self.version_in_force(consumer)?;
        let meta_index = self.node()?.meta_group()?.status().commit;
        Some(Announcement { consumer: consumer.to_owned(), version, meta_index, relay: false })
    }

    /// Sends an announcement to all replicas, and waits for the leader's answer.
    pub async fn announce(&self, mut announcement: Announcement) {
        let Some(node) = self.node() else { return };
        let (subject, inbox) = (self.info_subject(), node.inbox("R"));
        let mut answers = node.subscribe_replies(inbox.clone());
        let mut waited = Duration::ZERO;
        while waited < ANSWER_TIMEOUT {
            let wait = (waited / 4).clamp(REPEAT, HEARTBEAT);
            node.send(subject.as_bytes(), inbox.as_bytes(), &json::compact(&announcement));
            let awaits_leader = self.lifecycle.is_replicated() && !self.leads();
            if !awaits_leader || answers.next(wait).await.is_some() {
                return;
            }
            announcement.relay = true;
            waited += wait;
        }
    }

    /// Drops no message until this replica has the announced version. The leader answers. Blocks.
    pub(super) fn take_announcement(
        self: Arc<Self>,
        node: Arc<Node>,
        mut announcement: Announcement,
        question: Question,
        to: Vec<u8>,
    ) {
        let is_known =
            self.version_in_force(&announcement.consumer).as_ref() == Some(&announcement.version);
        let awaited = if is_known { 0 } else { announcement.meta_index };
        self.await_table_up_to(awaited);
        node.ctx.tasks.clone().spawn_abortable(async move {
            let is_heard = if self.leads() {
                node.await_applied(awaited, TABLE_WAIT, self.changes(), || self.leads()).await;
                true
            } else if std::mem::take(&mut announcement.relay) {
                let mut answers =
                    node.request_all(&self.info_subject(), &json::compact(&announcement));
                answers.next(2 * TABLE_WAIT).await.is_some()
            } else {
                false
            };
            if is_heard {
                node.send(&to, b"", b"{}");
            }
            drop(question);
        });
    }

    /// The version of a consumer by which this replica keeps messages.
    fn version_in_force(&self, name: &str) -> Option<Version> {
        let (stream, assignment) = (self.stream.upgrade()?, self.assignment());
        let assigned = self.node()?.consumer(assignment.account(), &stream.name, name)?;
        let id = stream.attached(name)?.id();
        let config = stream.lock().readers.config_of(id)?;
        let filters: Vec<_> = consumer_config::filters(&config).map(String::as_str).collect();
        let filters_hash =
            u64::from_le_bytes(KeyedHash::named(name).sum(&[filters.join(" ").as_bytes()]));
        Some(Version { created: assigned.created.unix_ns(), filters_hash })
    }

    /// Whether the other replicas may have consumers that this server has not heard of.
    pub fn may_miss_consumers(&self) -> bool {
        let AwaitedTable { time, index, .. } = self.state.lock().awaited_table;
        self.lifecycle.is_replicated()
            && self.node().is_some_and(|node| !node.has_table_of(time) || !node.has_applied(index))
    }

    /// Whether a consumer of this subject is assigned. It may not be open on this server yet.
    pub fn has_consumer_for(&self, subject: &[u8]) -> bool {
        let (Some(node), assignment) = (self.node(), self.assignment.load()) else {
            return true;
        };
        let table = node.table();
        let known = table.get(assignment.account(), &assignment.config.name);
        let matches = |filter: &String| Filter::of(filter.as_bytes()).matches(subject);
        let mut consumers = known.into_iter().flat_map(|known| known.consumers.values());
        consumers.any(|consumer| match &consumer.config.filter_subjects[..] {
            [] => matches(&consumer.config.filter_subject),
            filters => filters.iter().any(matches),
        })
    }
}
