//! Has the servers of a cluster hold a group's subjects while its leader hands over (`broker::holds`).
//!
//! The leader sends a notice, and waits for the confirmations. The next leader ends the holds once all
//! servers know its subscriptions. If either fails, they end by themselves.

use super::{Group, HandOver, Node};
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::broker::batch::Publisher;
use crate::broker::holds::Hold;
use crate::broker::{Account, Arrival, Hears, Posts, Service, service};
use crate::raft::wire::PeerId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The longest hold.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The longest wait for confirmations, and for the routes' round trip.
const CONFIRM_MAX: Duration = Duration::from_millis(200);

/// Begins a hold, or ends it if it has no subjects.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Notice {
    group: String,
    /// The term that the hand-over ends.
    term: u64,
    account: String,
    subjects: Vec<String>,
}

/// By group: the latest term that a notice has named within [`HOLD_MAX`], and its hold until that ends.
pub(super) type HoldTable = SortedMap<String, (u64, Option<Hold>)>;

type FindAccount = Box<dyn Fn(&str) -> Option<Arc<Account>> + Send + Sync>;

/// Takes the notices for this server.
pub struct Holder {
    node: Arc<Node>,
    account: FindAccount,
}

/// Removes an entry of the table, also if JetStream stops.
struct Expiry<'a>(&'a Node, &'a Notice);

impl Drop for Expiry<'_> {
    fn drop(&mut self) {
        let (mut table, Notice { group, term, .. }) = (self.0.holds.lock(), self.1);
        let is_own = table.get(group).is_some_and(|(known, _)| known == term);
        let ended = is_own.then(|| table.remove(group));
        drop(table);
        drop(ended);
    }
}

fn subject_of(peer: PeerId) -> String {
    format!("$JSC.HOLD.{peer}")
}

impl Holder {
    /// Takes notices, forever.
    pub async fn run(node: Arc<Node>, account: FindAccount) {
        let holder = Arc::new(Self { node, account });
        let node = &holder.node;
        let endpoint = service::endpoint(&node.ctx.hub, Arc::<Self>::downgrade(&holder));
        node.subscribe(&endpoint, subject_of(node.id).as_bytes(), b"hold");
        std::future::pending().await
    }

    async fn follow(self: Arc<Self>, notice: Notice, reply: Vec<u8>) {
        let (node, hub) = (&self.node, &self.node.ctx.hub);
        let end = hub.env.clock().now().after(HOLD_MAX);
        let account = (self.account)(&notice.account).filter(|_| !notice.subjects.is_empty());
        let (hold, reads) = account.map(|it| Hold::new(hub, it, &notice.subjects)).unzip();
        let mut entry = (notice.term, hold);
        {
            let mut table = node.holds.lock();
            let known = table.entry(notice.group.clone()).or_default();
            // The end of a hold comes from another server than its notice, and may overtake that.
            if notice.term > known.0 || notice.term == known.0 && entry.1.is_none() {
                std::mem::swap(known, &mut entry);
            }
        }
        drop(entry);
        let _expiry = Expiry(node, &notice);
        if let Some(reads) = reads {
            hub.env.clock().timeout(CONFIRM_MAX, reads.over()).await;
        }
        if !reply.is_empty() {
            node.send(&reply, b"", b"");
        }
        hub.env.clock().sleep_until(end).await;
        let is_own = |(term, _): (u64, _)| term == notice.term;
        if !notice.subjects.is_empty() && node.hold_of(&notice.group).is_some_and(is_own) {
            node.holds_timed_out.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Service for Holder {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        for arrival in arrivals {
            if let Ok(notice) = json::from_slice_exactly(arrival.payload) {
                let follow = self.clone().follow(notice, arrival.reply.to_vec());
                self.node.ctx.tasks.spawn_abortable(follow);
            }
        }
    }
}

impl Node {
    /// The servers of this cluster that take notices, this one too.
    fn holders(&self) -> Vec<PeerId> {
        let (peers, cluster) = (self.peers(), self.ctx.cluster_name());
        let listens = |id: PeerId| {
            let subject = subject_of(id);
            self.ctx.system.as_ref().is_some_and(|it| it.sublist.has_interest(subject.as_bytes()))
        };
        let is_near =
            |id| peers.is_ours(id) && peers.get(id).is_some_and(|it| it.cluster == cluster);
        peers.ids().filter(|id| (*id == self.id || is_near(*id)) && listens(*id)).collect()
    }

    /// Returns the number of recipients.
    fn notify(&self, notice: &Notice, reply: &[u8]) -> usize {
        let (holders, notice) = (self.holders(), json::compact(notice));
        service::publish(&self.ctx.hub, self.endpoint(), |posts| {
            holders
                .iter()
                .for_each(|id| self.post(posts, subject_of(*id).as_bytes(), reply, &notice));
        });
        holders.len()
    }

    /// Ends the holds of a group, once all servers know the next leader's subscriptions.
    async fn end_holds(&self, group: String, term: u64, account: &Account) {
        self.ctx.hub.env.clock().timeout(CONFIRM_MAX, account.sublist.flush_routes()).await;
        self.notify(&Notice { group, term, ..Notice::default() }, b"");
    }

    /// The term and account of a group's hold on this server.
    fn hold_of(&self, group: &str) -> Option<(u64, Arc<Account>)> {
        let table = self.holds.lock();
        let (term, hold) = table.get(group)?;
        Some((*term, hold.as_ref()?.account.clone()))
    }
}

impl Group {
    /// Ends the holds of the last hand-over, if there are any. To be called once a leader has subscribed.
    pub(super) fn end_holds(&self) {
        let Some(node) = self.node.upgrade() else { return };
        let Some((term, account)) = node.hold_of(&self.name) else { return };
        let group = self.name.clone();
        self.ctx.tasks.spawn_abortable(async move { node.end_holds(group, term, &account).await });
    }
}

impl HandOver {
    /// Has the publishers of these subjects wait for the next leader. Ends when they do, and what they
    /// have published is on its way.
    pub async fn hold(&self, account: &Account, subjects: &[String]) {
        let Some(node) = self.group.node.upgrade().filter(|_| !subjects.is_empty()) else { return };
        let (group, account) = (self.group.name.clone(), account.name.clone());
        let notice = Notice { group, term: self.term, account, subjects: subjects.to_vec() };
        let mut confirmations = node.subscribe_replies(node.inbox("R"));
        let end = node.ctx.hub.env.clock().now().after(CONFIRM_MAX);
        for _ in 0..node.notify(&notice, confirmations.subject()) {
            confirmations.before(end).await;
        }
        self.held.get_or_init(|| subjects[0].clone());
    }

    /// Ends the holds for a successor that knows none, once that has subscribed.
    pub(super) async fn end_holds_for_successor(&self) {
        let (group, Some(subject)) = (&self.group, self.held.get()) else { return };
        let Some((node, leader)) = group.node.upgrade().zip(group.leader()) else { return };
        let Some((term, account)) = node.hold_of(&group.name) else { return };
        if !node.holders().contains(&leader) {
            self.await_subscriber(&account, subject.as_bytes()).await;
            // A server that stops waits for the hand-over, and for no other task.
            node.end_holds(group.name.clone(), term, &account).await;
        }
    }
}
