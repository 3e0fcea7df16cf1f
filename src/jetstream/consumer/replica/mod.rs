//! A consumer in a cluster. Its leader delivers, and proposes what it delivered and what was acknowledged;
//! clients get messages and confirmations once most servers know of them.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the consumer's place in the cluster: its group, whether it leads |
//! | `owner.rs` | what the group tells |
//! | `roles.rs` | beginning and ceasing to deliver |
//! | `proposals.rs` | what the leader proposes |
//! | `entries.rs` | the group's entries, as upstream writes them |
//!
//! A consumer on one server has no group, and leads.

mod entries;
mod owner;
mod proposals;
mod roles;

pub(super) use proposals::Proposals;

use super::core::Update;
use super::{Consumer, keep};
use crate::base::json;
use crate::base::lock::{Mutex, Rank};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Endpoint, Posts, Service, Subscription, service};
use crate::jetstream::account::JsAccount;
use crate::jetstream::api;
use crate::jetstream::cluster::assignment::ConsumerAssignment;
use crate::jetstream::cluster::{Cluster, ClusterInfo};
use crate::jetstream::events::{self, Action};
use crate::jetstream::group::{Group, Owner};
use crate::model::{ConsumerState, StorageType, short_hash};
use crate::raft::log::LogError;
use arc_swap::{ArcSwap, ArcSwapOption};
use owner::Agreed;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// Without a leader, others answer questions after this time.
const DELAY: Duration = Duration::from_millis(500);

/// A consumer's place in the cluster.
#[derive(Debug)]
pub struct Replica {
    consumer: Weak<Consumer>,
    cluster: Weak<Cluster>,
    assignment: ArcSwap<ConsumerAssignment>,
    group: ArcSwapOption<Group>,
    leads: AtomicBool,
    /// Held while it begins to lead, or ceases to.
    leading: Mutex<()>,
    /// What the servers have agreed on.
    agreed: Mutex<Agreed>,
    /// Requests that the leader answers.
    owed: Mutex<Vec<Arc<ConsumerAssignment>>>,
    endpoint: OnceLock<Arc<Endpoint>>,
    /// What other servers ask.
    question: Mutex<Option<Arc<Subscription>>>,
    /// What clients send; only on the leader.
    subs: Mutex<Vec<Arc<Subscription>>>,
}

impl Consumer {
    /// Forgets purged messages on every replica. The leader takes a turn even if no client waits, so
    /// that it proposes the end of those that were pending.
    pub fn stream_purged(self: &Arc<Self>, first_seq: u64, posts: &mut Posts) {
        if let Some(replica) = self.replica() {
            replica.agreed.lock().core.remove_redelivered_below(first_seq);
        }
        posts.later(self.clone());
    }

    /// Its place in the cluster, if there is one.
    pub fn replica(&self) -> Option<Arc<Replica>> {
        self.replica.load_full()
    }

    /// Whether this server speaks for the consumer.
    pub fn leads(&self) -> bool {
        match &*self.replica.load() {
            Some(replica) => replica.leads(),
            None => !self.ctx.is_clustered(),
        }
    }

    /// Whether other servers have the consumer, too.
    pub fn is_replicated(&self) -> bool {
        self.replica.load().as_ref().is_some_and(|replica| replica.group.load().is_some())
    }

    /// What answers say of its servers.
    pub fn cluster_info(&self) -> Option<ClusterInfo> {
        let replica = self.replica()?;
        let cluster = replica.cluster.upgrade()?;
        let (group, assignment) = (replica.group.load_full(), replica.assignment.load());
        Some(cluster.info(&assignment.group, group.as_deref()))
    }

    /// Takes its place in the cluster. `is_new` says that the assignment was made just now, and its client
    /// waits for an answer. Blocks.
    ///
    /// # Errors
    /// When the group's log cannot be used.
    pub(in crate::jetstream) fn join(
        self: &Arc<Self>,
        cluster: &Arc<Cluster>,
        assignment: &Arc<ConsumerAssignment>,
        is_new: bool,
    ) -> Result<(), LogError> {
        // A file that this server has just made holds the start that it chose itself. That only counts
        // for a consumer without a group and without an assigned state.
        let is_alone = !assignment.group.is_replicated() && assignment.state.is_none() && !is_new;
        let kept = self.kept.lock().as_deref().and_then(keep::state);
        let kept = kept.filter(|kept| is_alone || kept.delivered.consumer_seq > 0);
        let states = assignment.state.clone().into_iter().chain(kept);
        let state = states.max_by_key(|state| state.delivered.consumer_seq);
        let agreed = Agreed::new(&self.config(), state);
        let replica = Arc::new(Replica {
            consumer: Arc::downgrade(self),
            cluster: Arc::downgrade(cluster),
            assignment: ArcSwap::new(assignment.clone()),
            group: ArcSwapOption::empty(),
            leads: AtomicBool::new(false),
            leading: Mutex::new(Rank::Leading, ()),
            agreed: Mutex::new(Rank::Leaf, agreed),
            owed: Mutex::new(Rank::Leaf, is_new.then(|| assignment.clone()).into_iter().collect()),
            endpoint: OnceLock::new(),
            question: Mutex::new(Rank::Leaf, None),
            subs: Mutex::new(Rank::Leaf, Vec::new()),
        });
        let service: Weak<dyn Service> = Arc::<Replica>::downgrade(&replica) as _;
        let endpoint = replica.endpoint.get_or_init(|| service::endpoint(&self.ctx.hub, service));
        let subject =
            format!("$JSC.CI.{}.{}.{}", assignment.account(), assignment.stream, self.name);
        if let Some(system) = &self.ctx.system {
            let sub = Subscription::new(Arc::downgrade(endpoint), subject.as_bytes(), b"", b"info");
            let sub = Arc::new(sub);
            if system.sublist.insert(sub.clone()).is_ok() {
                *replica.question.lock() = Some(sub);
            }
        }
        self.replica.store(Some(replica.clone()));
        let _leading = replica.leading.lock();
        replica.begin(self, is_new)
    }
}

impl Replica {
    /// Whether this server speaks for the consumer.
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Whether this is its group now.
    fn has(&self, group: &Arc<Group>) -> bool {
        self.group().is_some_and(|own| Arc::ptr_eq(&own, group))
    }

    /// The group, if others have the consumer, too.
    pub fn group(&self) -> Option<Arc<Group>> {
        self.group.load_full()
    }

    /// Where it is, by the meta group.
    pub fn assignment(&self) -> Arc<ConsumerAssignment> {
        self.assignment.load_full()
    }

    /// The cluster.
    pub fn cluster(&self) -> Option<Arc<Cluster>> {
        self.cluster.upgrade()
    }

    fn begin(self: &Arc<Self>, consumer: &Arc<Consumer>, is_new: bool) -> Result<(), LogError> {
        let assignment = self.assignment();
        let group = &assignment.group;
        if !group.is_replicated() {
            self.lead(0);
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
        let brings_state = self.agreed.lock().has_begun;
        let plan = group.plan(storage, &labels, is_new, brings_state);
        let owner: Weak<dyn Owner> = Arc::<Self>::downgrade(self) as _;
        let group = Group::start(&consumer.ctx, plan, owner)?;
        self.group.store(Some(group.clone()));
        group.begin();
        Ok(())
    }

    /// The state that the servers have agreed on.
    pub fn agreed(&self) -> ConsumerState {
        self.agreed.lock().core.state().clone()
    }

    /// Whether a message is not done with, as far as the servers have agreed.
    pub fn needs(&self, seq: u64) -> bool {
        let agreed = self.agreed.lock();
        let state = agreed.core.state();
        // A message that was delivered as often as is allowed stays, also below the floor.
        seq > state.delivered.stream_seq
            || state.pending.contains_key(&seq)
            || state.redelivered.contains_key(&seq)
    }

    /// Gets no more pull requests and acknowledgements.
    fn unlisten(&self, consumer: &Consumer) {
        let subs = std::mem::take(&mut *self.subs.lock());
        if let Some(account) = consumer.stream.upgrade().and_then(|it| it.account.upgrade()) {
            subs.iter().for_each(|sub| account.unlisten(sub));
        }
    }

    /// Leaves the clients to another server.
    fn follow(&self, consumer: &Consumer) {
        self.leads.store(false, Ordering::Release);
        self.unlisten(consumer);
        consumer.rest();
    }

    /// Leads from now on. Blocks.
    fn lead(self: &Arc<Self>, term: u64) {
        let Some(consumer) = self.consumer.upgrade() else { return };
        let Some(stream) = consumer.stream.upgrade() else { return };
        let Some(account) = stream.account.upgrade() else { return };
        let ended = match self.deliver(&consumer, &stream, &account, term) {
            Ok(ended) => ended,
            Err(e) => {
                let label = consumer.label();
                consumer.ctx.hub.log.error(format_args!("Consumer '{label}' does not begin: {e}"));
                return;
            }
        };
        if self.subs.lock().is_empty() {
            *self.subs.lock() = self.listen(&account, &stream.name, &consumer.name);
        }
        self.leads.store(true, Ordering::Release);
        // Only now, since those clients ask again at once.
        consumer.publish(|posts| posts.append(ended));
        if consumer.replica().is_none() {
            // It was deleted meanwhile.
            return self.follow(&consumer);
        }
        let config = consumer.config();
        if self.group().is_some() || !config.durable_name.is_empty() {
            consumer.ctx.hub.log.info(format_args!(
                "JetStream cluster new consumer leader for '{} > {} > {}'",
                account.account.name, stream.name, consumer.name
            ));
        }
        if self.group().is_some() {
            let info = consumer.cluster_info();
            events::tell(
                &account,
                &events::ConsumerLeader {
                    stream: &stream.name,
                    consumer: &consumer.name,
                    leader: &consumer.ctx.identity.name,
                    replicas: info.as_ref().map(|info| &info.replicas[..]).unwrap_or_default(),
                },
            );
        }
        let owed = std::mem::take(&mut *self.owed.lock());
        for (at, assignment) in owed.iter().enumerate() {
            let asked =
                api::Later::new(&assignment.subject, &assignment.reply, assignment.client.as_ref());
            let answer = api::consumers::described(&consumer);
            asked.send(&account, "consumer_create", Ok(answer));
            if at == 0 {
                stream.tell_consumer(&consumer.name, Action::Create);
                consumer.tell_initial_pause();
            }
        }
        // Only now, since the answer tells what is left before the first delivery.
        consumer.call_soon();
    }

    /// Leaves the request of an assignment to the next leader or another server. False if this server leads,
    /// and has to answer now. Blocks.
    pub(in crate::jetstream) fn owe(&self, assignment: &Arc<ConsumerAssignment>) -> bool {
        let _leading = self.leading.lock();
        if !self.leads() && self.group().is_some_and(|group| group.awaits_leader()) {
            self.owed.lock().push(assignment.clone());
        }
        !self.leads()
    }

    /// What clients send to the consumer comes here from now on.
    fn listen(&self, account: &Arc<JsAccount>, stream: &str, name: &str) -> Vec<Arc<Subscription>> {
        let options = account.ctx.options.load();
        let domain = if options.domain.is_empty() { "_" } else { &*options.domain };
        let hash = short_hash(&account.account.name);
        let subjects = [
            format!("$JS.ACK.{stream}.{name}.>"),
            format!("$JS.ACK.{domain}.{hash}.{stream}.{name}.>"),
            format!("$JS.FC.{stream}.{name}.>"),
            format!("$JS.FC.{domain}.{hash}.{stream}.{name}.>"),
            format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"),
        ];
        subjects.iter().map(|subject| account.listen(subject.as_bytes(), b"")).collect()
    }

    /// The assignment has changed. Blocks.
    ///
    /// # Errors
    /// When the log of a new group cannot be used.
    pub(in crate::jetstream) fn reassign(
        self: &Arc<Self>,
        consumer: &Arc<Consumer>,
        assignment: &Arc<ConsumerAssignment>,
    ) -> Result<(), LogError> {
        let _leading = self.leading.lock();
        let before = self.assignment.swap(assignment.clone());
        let other_group = before.group.name != assignment.group.name;
        if !other_group && self.group.load().is_some() == assignment.group.is_replicated() {
            return Ok(());
        }
        // A leader goes on delivering, alone until its new group has elected it.
        let old = self.group.swap(None);
        if let Some(old) = &old {
            consumer.publish(|posts| self.apply(consumer, &old.unapplied(), posts));
            if self.leads() || !assignment.group.is_replicated() {
                self.lead(0);
            }
            consumer.save_now()?;
            old.delete();
        }
        if !assignment.group.is_replicated() {
            return Ok(());
        }
        let own = self.leads.swap(false, Ordering::AcqRel).then(|| consumer.snapshot());
        let agreed = Agreed::new(&consumer.config(), own.or_else(|| assignment.state.clone()));
        *self.agreed.lock() = agreed;
        self.begin(consumer, true)
    }

    /// Answers nobody any more, and leaves the group; `delete` removes the group's log. Blocks.
    pub(in crate::jetstream) fn leave(&self, delete: bool) {
        self.leads.store(false, Ordering::Release);
        let consumer = self.consumer.upgrade();
        if let Some(consumer) = &consumer {
            let question = self.question.lock().take();
            if let (Some(system), Some(sub)) = (&consumer.ctx.system, question) {
                system.sublist.remove(&sub);
                sub.close();
            }
            self.unlisten(consumer);
        }
        match self.group.swap(None) {
            Some(group) if delete => group.delete(),
            Some(group) => group.stop(),
            None => {}
        }
    }

    fn tell_info(&self, to: &[u8]) {
        let (Some(consumer), Some(cluster)) = (self.consumer.upgrade(), self.cluster()) else {
            return;
        };
        if !self.leads() {
            if self.group().is_some_and(|group| !group.is_leaderless()) {
                return;
            }
            consumer.ctx.hub.env.pause(DELAY);
        }
        cluster.send(to, b"", &json::compact(&consumer.info()));
    }
}

impl Service for Replica {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        let Some(consumer) = self.consumer.upgrade() else { return };
        for arrival in arrivals {
            let (replica, to) = (self.clone(), arrival.reply.to_vec());
            consumer.ctx.tasks.spawn_blocking(move || replica.tell_info(&to));
        }
    }
}
