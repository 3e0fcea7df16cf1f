//! Moves and scaling among servers before 2.15, which ignore a desired state.
//!
//! For them, a group with more peers than replicas is moving to the last of its peers. The group's
//! leader waits until those have caught up, and then proposes the final assignment itself.

use super::assignment::{ConsumerAssignment, RaftGroup, StreamAssignment, consumer_replicas};
use super::desired::{Desired, among, union, without};
use super::planner::Planner;
use super::table::{Change, Table};
use crate::base::sorted::Sort as _;
use std::sync::Arc;

impl RaftGroup {
    /// The group with the desired state that its list of peers stands for.
    pub fn with_legacy_target(&self, replicas: usize) -> Self {
        let peers = self.peers[self.peers.len().saturating_sub(replicas)..].to_vec();
        Self { desired: Some(Desired { peers, ..Desired::default() }), ..self.clone() }
    }

    /// If the group has gained peers without a desired state, keeps the new ones from leading with
    /// an empty store. Servers before 2.15 only do so when they scale up.
    fn grown_from(&self, before: &Self) -> Option<Self> {
        let kept = among(&self.peers, &before.peers);
        let preferred = match &before.peers[..] {
            [alone] => alone.clone(),
            _ => String::new(),
        };
        (self.desired.is_none() && (1..self.peers.len()).contains(&kept.len())).then(|| Self {
            scale_up: true,
            preferred,
            ..self.clone()
        })
    }
}

impl Change {
    /// Marks a group that this change enlarges as growing.
    pub fn mark_growth(&mut self, table: &Table) {
        let (account, name) = self.place();
        let Some(known) = table.get(account, name) else { return };
        match self {
            Self::Stream(stream) | Self::StreamUpdate(stream) => {
                if stream.created == known.stream.created
                    && let Some(group) = stream.group.grown_from(&known.stream.group)
                {
                    Arc::make_mut(stream).group = group;
                }
            }
            Self::Consumer(consumer) => {
                if let Some(before) = known.consumers.get(&consumer.name)
                    && consumer.created == before.created
                    && let Some(group) = consumer.group.grown_from(&before.group)
                {
                    Arc::make_mut(consumer).group = group;
                }
            }
            Self::StreamGone(_) | Self::ConsumerGone(_) => {}
        }
    }
}

impl Planner {
    /// Remaps the consumers that are heading for other peers than their stream. The final
    /// assignment that a group's leader proposes may overwrite a later one, such as a cancellation.
    pub fn recall_consumers(&self, table: &Table, (account, stream): (&str, &str)) -> Vec<Change> {
        let known = table.get(account, stream).filter(|one| one.stream.group.desired.is_none());
        let Some(mut strays) = known.filter(|one| self.is_legacy(&one.stream.group)).cloned()
        else {
            return Vec::new();
        };
        let stream = strays.stream.clone();
        strays.consumers.retain(|_, one| {
            let replicas = consumer_replicas(&one.config, &stream.config);
            let mut target = one.group.peers.iter().rev().take(replicas);
            one.group.desired.is_none()
                && target.any(|peer| !stream.consumer_hosts().contains(peer))
        });
        self.remap_consumers(&strays, &stream)
    }

    /// Rewrites the meta leader's changes where they would give servers before 2.15 a new desired
    /// state. Also returns the updates that such a server will not respond to.
    pub fn for_legacy_servers(
        &self,
        table: &Table,
        changes: Vec<Change>,
    ) -> (Vec<Change>, Vec<Arc<StreamAssignment>>) {
        let (mut rewritten, mut unanswered) = (Vec::new(), Vec::new());
        // Changes of consumers follow that of their stream.
        let mut moving: Option<Arc<StreamAssignment>> = None;
        for mut change in changes {
            let (account, name) = change.place();
            let known = table.get(account, name).filter(|one| one.stream.group.desired.is_none());
            let is_remapped = moving
                .as_ref()
                .is_some_and(|stream| (stream.account(), &*stream.config.name) == (account, name));
            let mut consumers = Vec::new();
            match (&mut change, known) {
                (Change::Consumer(_) | Change::ConsumerGone(_), _) if is_remapped => continue,
                (Change::Stream(stream) | Change::StreamUpdate(stream), Some(known)) => {
                    if let Some(group) = self.legacy_form(&stream.group, stream.replicas())
                        && self.is_legacy(&stream.group)
                    {
                        Arc::make_mut(stream).group = group;
                        consumers = self.remap_consumers(known, stream);
                        for change in &mut consumers {
                            if let Change::Consumer(consumer) = change {
                                self.rewrite_consumer(consumer, stream);
                            }
                        }
                        moving = Some(stream.clone());
                    }
                }
                (Change::Consumer(consumer), Some(known))
                    if self.is_legacy(&known.stream.group) =>
                {
                    self.rewrite_consumer(consumer, &known.stream);
                }
                _ => {}
            }
            for mut change in std::iter::once(change).chain(consumers) {
                change.mark_growth(table);
                let change = self.share_legacy_store(table, change);
                rewritten.push(self.keep_legacy_group(table, change, &mut unanswered));
            }
        }
        (rewritten, unanswered)
    }

    /// A server before 2.15 that has a stream alone only sends its messages to new peers after an
    /// update. If the stream is assigned anew, it hands over to a peer that is still empty.
    fn share_legacy_store(&self, table: &Table, change: Change) -> Change {
        let Change::Stream(stream) = &change else { return change };
        let before = table.get(stream.account(), &stream.config.name);
        let grows = stream.group.peers.len() > 1
            && before.is_some_and(|known| known.stream.group.peers.len() == 1);
        match grows && self.is_legacy(&stream.group) {
            true => Change::StreamUpdate(stream.clone()),
            false => change,
        }
    }

    /// A server before 2.15 abandons a stream's running group at any update to one replica, however
    /// many peers are left. It keeps the group if the stream is assigned anew, but then does not
    /// respond.
    fn keep_legacy_group(
        &self,
        table: &Table,
        change: Change,
        unanswered: &mut Vec<Arc<StreamAssignment>>,
    ) -> Change {
        let Change::StreamUpdate(stream) = &change else { return change };
        let before = table.get(stream.account(), &stream.config.name);
        if stream.replicas() > 1
            || stream.group.peers.len() == 1
            || before.is_none_or(|known| known.stream.group.peers.len() == 1)
            || !self.is_legacy(&stream.group)
        {
            return change;
        }
        if !stream.reply.is_empty() {
            unanswered.push(stream.clone());
        }
        Change::Stream(Arc::new(stream.without_request()))
    }

    fn rewrite_consumer(&self, consumer: &mut Arc<ConsumerAssignment>, stream: &StreamAssignment) {
        let replicas = consumer_replicas(&consumer.config, &stream.config);
        if let Some(group) = self.legacy_form(&consumer.group, replicas) {
            Arc::make_mut(consumer).group = group;
        }
    }

    /// The group with its target at the end of its peers. Scaling down becomes a move, too, so that
    /// no peer leaves before those that stay have the data. `None` without a desired state, or if a
    /// leader is already working on it.
    fn legacy_form(&self, group: &RaftGroup, replicas: usize) -> Option<RaftGroup> {
        let desired = group.desired.as_ref().filter(|desired| desired.term == 0)?;
        let mut target = union(&among(&group.peers, &desired.peers), &desired.peers);
        if desired.scale_down {
            // A server that was killed does not count as offline for minutes.
            target.order_by_cached_key(|peer| {
                self.peers.all_offline([peer])
                    || !self.responsive.iter().any(|id| id.0 == peer.as_bytes())
            });
            target.truncate(replicas);
        }
        let peers = [without(&group.peers, &target), target].concat();
        Some(RaftGroup { peers, desired: None, ..group.clone() })
    }
}
