//! A clustered consumer. Its leader delivers, and proposes deliveries and acks. Clients get
//! messages and ack confirmations once those entries are committed.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the consumer's Raft group and leadership |
//! | `owner.rs` | handling the group's events |
//! | `order.rs` | waiting for the meta log and for the stream's |
//! | `roles.rs` | starting and stopping delivery |
//! | `proposals.rs` | the leader's proposals |
//! | `drain.rs` | answering clients before a planned leadership transfer |
//! | `relay.rs` | passing acks and waiting pulls on to the next leader |
//! | `recovered.rs` | going back if the stream has lost delivered messages |
//! | `entries.rs` | log entries, in upstream's encoding |
//!
//! An R1 consumer has no Raft group and is always its own leader.

mod drain;
mod entries;
mod order;
mod owner;
mod proposals;
mod prune;
mod recovered;
mod relay;
mod roles;

pub(super) use proposals::Proposals;

use super::core::Update;
use super::{Consumer, keep};
use crate::base::Mono;
use crate::base::json;
use crate::base::lock::{Mutex, Rank};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Hears, Posts, Service, Subscription};
use crate::jetstream::common::requester::Requester;
use crate::jetstream::common::response;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{self, Action};
use crate::jetstream::group::info::ClusterInfo;
use crate::jetstream::group::{Deferred, Driver, GroupSetup, Halt, Node, Role, Transition};
use crate::jetstream::plan::assignment::{ConsumerAssignment, RaftGroup};
use crate::jetstream::stream::sourcing::position::STREAM_IDENTITY;
use crate::jetstream::stream::{JsAccount, Stream};
use crate::model::{ConsumerConfig, ConsumerState, StorageType};
use crate::raft::core::LOST_QUORUM;
use crate::raft::log::LogError;
use owner::CommittedState;
use recovered::Recovered;
use std::ops::{Deref, Range};
use std::sync::{Arc, Weak};

/// The cluster state of a consumer on this server.
#[derive(Debug)]
pub struct Replica {
    driver: Driver<ConsumerAssignment>,
    consumer: Weak<Consumer>,
    /// The committed state.
    committed: Mutex<CommittedState>,
    /// The subscriptions for acks, flow control and pulls; only on the leader.
    subs: Mutex<Vec<Arc<Subscription>>>,
}

impl Deref for Replica {
    type Target = Driver<ConsumerAssignment>;

    fn deref(&self) -> &Self::Target {
        &self.driver
    }
}

impl Consumer {
    /// Forgets purged messages, on every replica. The leader runs a turn even if no client waits,
    /// to propose acks for the purged messages that were pending.
    pub fn stream_purged(self: &Arc<Self>, first_seq: u64, posts: &mut Posts) {
        if let Some(replica) = self.replica() {
            replica.committed.lock().core.remove_redelivered_below(first_seq);
        }
        posts.later(self.clone());
    }

    /// The cluster state; `None` on a standalone server.
    pub fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.load_full()
    }

    /// Whether this server is the consumer's leader, or standalone.
    pub fn leads(&self) -> bool {
        match &*self.replica.load() {
            Some(replica) => replica.leads(),
            None => !self.ctx.is_clustered(),
        }
    }

    /// Whether other servers have the consumer, too.
    pub fn is_replicated(&self) -> bool {
        self.replica.load().as_ref().is_some_and(|replica| replica.lifecycle.is_replicated())
    }

    /// The `cluster` field of the consumer's info.
    pub fn cluster_info(&self) -> Option<ClusterInfo> {
        let replica = self.replica()?;
        let node = replica.node()?;
        let (group, assignment) = (replica.group(), replica.assignment.load());
        Some(node.info(&assignment.group, group.as_deref()))
    }

    /// As the leader, completes the request that created or updated the consumer, and responds to
    /// it. Blocks.
    pub(in crate::jetstream) fn respond_to(self: &Arc<Self>, assignment: &ConsumerAssignment) {
        let stream = self.stream.upgrade().filter(|_| !assignment.reply.is_empty());
        let Some((account, stream)) = stream.and_then(|it| Some((it.account.upgrade()?, it)))
        else {
            return;
        };
        let mut request = response::DeferredResponse::new(
            &assignment.subject,
            &assignment.reply,
            assignment.client.as_ref(),
        );
        if assignment.config.sourcing {
            request.answer_with(STREAM_IDENTITY, &stream.identity());
        }
        let answer = self.restart_for_source().map(|()| json::compact(&self.info_with_server()));
        let respond = move || request.send(&account, "consumer_create", answer);
        let unadmitted = self.replica().filter(|replica| replica.needs_admission(self));
        let start = self.state.lock().proposals.as_mut().and_then(|it| it.watch_start());
        if unadmitted.is_none() && start.is_none() {
            return respond();
        }
        let (delivery_pause, consumer) =
            (self.is_delivery_paused().then(|| self.pause_deliveries()), self.clone());
        self.ctx.tasks.spawn_abortable(async move {
            if let Some(replica) = unadmitted {
                let clock = consumer.ctx.hub.env.clock();
                let end = clock.now().after(LOST_QUORUM);
                if !replica.await_admission(&consumer, || clock.now() < end).await {
                    return;
                }
            }
            // Without a response, the client asks again, and then gets the successor's.
            if let Some(start) = start
                && start.await.is_err()
            {
                return;
            }
            respond();
            drop(delivery_pause);
        });
    }

    /// Starts the consumer's replica. `is_new` means the assignment was just created and its client
    /// awaits a response. Blocks.
    ///
    /// # Errors
    /// When the group's log cannot be used.
    pub(in crate::jetstream) fn join(
        self: &Arc<Self>,
        node: &Arc<Node>,
        assignment: &Arc<ConsumerAssignment>,
        is_new: bool,
    ) -> Result<(), LogError> {
        // A state file without deliveries holds only a start position that this server chose. Use
        // it only for an existing R1 consumer without an assigned state.
        let is_alone = !assignment.group.is_replicated() && assignment.state.is_none() && !is_new;
        let kept = self.kept.lock().as_deref().and_then(keep::state);
        let kept = kept.filter(|kept| is_alone || kept.delivered.consumer_seq > 0);
        // An R1 consumer's own file is the latest state, also if a reset has moved it back.
        let is_latest = kept.is_some() && !assignment.group.is_replicated() && !is_new;
        let is_recovered = !is_new && (kept.is_some() || assignment.state.is_none());
        let states = assignment.state.clone().filter(|_| !is_latest).into_iter().chain(kept);
        let state = states.max_by_key(|state| state.delivered.consumer_seq);
        let mut committed = CommittedState::new(&self.config(), state);
        if is_recovered {
            committed.recovered = Recovered::new(committed.core.state().delivered.stream_seq);
        }
        let (account, stream, name) = (assignment.account(), &assignment.stream, &self.name);
        let label = format!("consumer '{account} > {stream} > {name}'");
        let replica = Arc::new_cyclic(|me| Replica {
            driver: Driver::new(node, me, assignment, label, is_new),
            consumer: Arc::downgrade(self),
            committed: Mutex::new(Rank::Leaf, committed),
            subs: Mutex::new(Rank::Leaf, Vec::new()),
        });
        replica.subscribe(&format!("$JSC.CI.{account}.{stream}.{name}"), b"info");
        self.replica.store(Some(replica.clone()));
        replica.begin(self, is_new, &mut replica.hold_role())
    }

    /// Starts a consumer that is not in the table: the ephemeral consumer of a mirror or source.
    /// Blocks.
    pub fn run_unassigned(
        self: &Arc<Self>,
        node: &Arc<Node>,
        stream: &Stream,
    ) -> Result<(), ApiError> {
        let Some(account) = stream.account.upgrade() else { return Ok(()) };
        let group = RaftGroup { peers: vec![node.id.to_string()], ..RaftGroup::default() };
        let client = Requester::of_account(&account.account.name, &self.ctx.cluster_name());
        let (place, config) = ((&*stream.name, &*self.name), self.config());
        let config = ConsumerConfig::clone(&config);
        let own = ConsumerAssignment::new(client, self.created, place, config, group);
        self.join(node, &Arc::new(own), false).map_err(errors::consumer_create)
    }
}

impl Replica {
    fn begin(
        self: &Arc<Self>,
        consumer: &Arc<Consumer>,
        is_new: bool,
        role: &mut Role<'_, ConsumerAssignment>,
    ) -> Result<(), LogError> {
        let assignment = self.assignment();
        let group = &assignment.group;
        if !group.is_replicated() {
            self.begin_alone(consumer, is_new, role);
            return Ok(());
        }
        let labels = [
            ("type", "consumer"),
            ("account", assignment.account()),
            ("stream", &assignment.stream),
            ("consumer", &consumer.name),
        ];
        let storage = match assignment.config.mem_storage {
            true => StorageType::Memory,
            false => group.store,
        };
        let has_initial_state = self.committed.lock().has_begun;
        let setup = GroupSetup::of(group, storage, &labels, is_new, has_initial_state);
        let group = self.start_group(setup, Arc::downgrade(self))?;
        if !is_new {
            let (status, seq) = (group.status(), self.delivered_seq());
            self.committed.lock().recovered.set_log(&status, seq);
        }
        group.begin();
        Ok(())
    }

    /// The committed state.
    pub fn committed(&self) -> ConsumerState {
        self.committed.lock().core.state().clone()
    }

    /// Looks at the committed state without copying it.
    pub(super) fn read_committed(&self, read: impl FnOnce(&ConsumerState)) {
        read(self.committed.lock().core.state());
    }

    /// When this server applied the last delivery and the last acknowledgement.
    pub fn last_times(&self) -> (Option<i64>, Option<i64>) {
        self.committed.lock().last_times
    }

    /// The last stream sequence whose delivery is committed.
    pub fn delivered_seq(&self) -> u64 {
        self.committed.lock().core.state().delivered.stream_seq
    }

    /// Whether the consumer still needs a message, according to the committed state.
    pub fn needs(&self, seq: u64) -> bool {
        let committed = self.committed.lock();
        let state = committed.core.state();
        // A message that reached `max_deliver` is retained, even below the ack floor.
        seq > state.delivered.stream_seq
            || state.pending.contains_key(&seq)
            || state.redelivered.contains_key(&seq)
    }

    /// By the committed state, the consumer needs no message before this range, and all that it takes
    /// after it.
    pub(super) fn in_progress(&self, config: &ConsumerConfig) -> Range<u64> {
        let committed = self.committed.lock();
        let state = committed.core.state();
        let end = state.delivered.stream_seq.saturating_add(1);
        let firsts = [state.pending.keys().next(), state.redelivered.keys().next()];
        match committed.recovered_seq(config) {
            // A recovered position may cover new messages.
            Some(_) => 1..end,
            None => firsts.into_iter().flatten().copied().fold(end, u64::min)..end,
        }
    }

    /// Whether an earlier leader may have had a pull request that was sent after this time.
    pub(super) fn is_fenced_off(&self, account: &JsAccount, sent_after: Mono) -> bool {
        let is_late = !self.fence.admits(sent_after);
        if is_late {
            // A route may have got this account after the election.
            self.fence.ping_routes(&account.account);
        }
        is_late
    }

    /// Unsubscribes from pull requests, acks and flow control replies.
    fn unlisten(&self, consumer: &Consumer) {
        let subs = std::mem::take(&mut *self.subs.lock());
        if let Some(account) = consumer.stream.upgrade().and_then(|it| it.account.upgrade()) {
            subs.iter().for_each(|sub| account.unlisten(sub));
        }
    }

    /// Becomes the leader. Blocks.
    fn begin_leading(
        &self,
        consumer: &Arc<Consumer>,
        term: u64,
        role: &mut Role<'_, ConsumerAssignment>,
    ) {
        let Some(stream) = consumer.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        // The responses below report the state before the first delivery.
        let _delivery_pause = consumer.pause_deliveries();
        let ended = match self.deliver(consumer, &stream, &account, term) {
            Ok(ended) => ended,
            Err(e) => {
                let label = consumer.label();
                consumer.ctx.hub.log.error(format_args!("Consumer '{label}' does not begin: {e}"));
                return;
            }
        };
        if self.subs.lock().iter().any(|sub| sub.is_withdrawn()) {
            // The group has ended in the middle of a leadership transfer.
            self.unlisten(consumer);
        }
        if self.subs.lock().is_empty() {
            self.fence.ping_routes(&account.account);
            *self.subs.lock() = self.listen(&account, &stream.name, &consumer.name);
        }
        let leads = self.lifecycle.lead(term);
        // End the old pull requests only after subscribing, because their clients retry at once.
        consumer.publish(|posts| posts.append(ended));
        if !leads || consumer.replica().is_none() {
            // The consumer has failed, or was deleted meanwhile.
            self.unlisten(consumer);
            return consumer.stop_delivering();
        }
        let (configured_at, logged) = {
            let committed = self.committed.lock();
            (committed.configured_at, committed.meta_index)
        };
        if configured_at > logged {
            consumer.propose_meta_index(configured_at);
        }
        consumer.log_extensions(None);
        let config = consumer.config();
        if self.group().is_some() || !config.durable_name.is_empty() {
            consumer.ctx.hub.log.info(format_args!(
                "JetStream cluster new consumer leader for '{} > {} > {}'",
                account.account.name, stream.name, consumer.name
            ));
        }
        if let (Some(node), Some(group)) = (self.node(), self.group()) {
            events::send(
                &account,
                &events::ConsumerLeader {
                    stream: &stream.name,
                    consumer: &consumer.name,
                    leader: &consumer.ctx.identity.name,
                    replicas: &node.members_of(&group),
                },
            );
        }
        for (at, request) in role.drain(..).enumerate() {
            consumer.respond_to(&request.assignment);
            if at == 0 {
                stream.publish_consumer_advisory(&consumer.name, Action::Create);
                consumer.publish_initial_pause();
            }
        }
    }

    /// Leaves the response to an assignment's request to the current or next leader. Returns false
    /// if the caller must respond, as on the leader. Blocks.
    pub(in crate::jetstream) fn defer_response(
        &self,
        assignment: &Arc<ConsumerAssignment>,
        has_new_filters: bool,
    ) -> bool {
        let mut role = self.hold_role();
        if !self.leads() && self.group().is_none_or(|group| group.awaits_leader()) {
            role.push(Deferred { assignment: assignment.clone(), is_new: false });
        } else if !self.leads()
            && !assignment.config.sourcing
            && let Some((group, consumer)) = self.group().zip(self.consumer.upgrade())
            // A successor that does not respond may still be skipping messages by the old filters.
            && (!has_new_filters || group.applies_entry_before_successor())
        {
            let assignment = assignment.clone();
            group.respond_for_successor(move || consumer.respond_to(&assignment));
        }
        !self.leads()
    }

    /// Subscribes to the consumer's ack, flow control and pull subjects.
    fn listen(&self, account: &Arc<JsAccount>, stream: &str, name: &str) -> Vec<Arc<Subscription>> {
        let tokens = &account.ack_tokens;
        let subjects = [
            format!("$JS.ACK.{stream}.{name}.>"),
            format!("$JS.ACK.{tokens}{stream}.{name}.>"),
            format!("$JS.FC.{stream}.{name}.>"),
            format!("$JS.FC.{tokens}{stream}.{name}.>"),
            format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"),
        ];
        subjects.iter().map(|subject| account.listen(subject.as_bytes(), b"", false)).collect()
    }

    /// Applies a changed assignment. Blocks.
    ///
    /// # Errors
    /// When the log of a new group cannot be used.
    pub(in crate::jetstream) fn reassign(
        self: &Arc<Self>,
        consumer: &Arc<Consumer>,
        assignment: &Arc<ConsumerAssignment>,
    ) -> Result<(), LogError> {
        let mut role = self.hold_role();
        if self.assign(assignment)? {
            return Ok(());
        }
        // A leader keeps delivering, unreplicated until its new group elects it.
        let old = self.lifecycle.take_group();
        if let Some(old) = &old {
            consumer.publish(|posts| _ = self.apply_entries(consumer, &old.unapplied(), posts));
            // The log goes first, since a start would prefer it to what the consumer saves alone.
            consumer.save_now()?;
            old.delete();
            if self.leads() || !assignment.group.is_replicated() {
                self.begin_leading(consumer, 0, &mut role);
            }
        }
        if !assignment.group.is_replicated() {
            return Ok(());
        }
        let own = self.lifecycle.leave(Transition::Reopen).0.then(|| consumer.snapshot());
        let committed =
            CommittedState::new(&consumer.config(), own.or_else(|| assignment.state.clone()));
        *self.committed.lock() = committed;
        self.begin(consumer, true, &mut role)
    }

    /// Unsubscribes and leaves the group; `delete` also removes the group's log. Blocks.
    pub(in crate::jetstream) fn leave(&self, delete: bool) {
        self.stop(delete, || self.consumer.upgrade().iter().for_each(|it| self.unlisten(it)));
    }
}

impl Service for Replica {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        let stream = self.consumer.upgrade().and_then(|consumer| consumer.stream.upgrade());
        let Some(account) = stream.and_then(|stream| stream.account.upgrade()) else { return };
        for arrival in arrivals {
            let (replica, to) = (self.clone(), arrival.reply.to_vec());
            account.questions.take(move |question| {
                let Some(consumer) = replica.consumer.upgrade() else { return };
                replica.answer_info(question, to, move || json::compact(&consumer.info()));
            });
        }
    }
}

impl Halt for Replica {
    fn halt(self: Arc<Self>) {
        let Some(consumer) = self.consumer.upgrade() else { return };
        consumer.stop_delivering();
        self.unlisten(&consumer);
    }
}
