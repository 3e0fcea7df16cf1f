//! Takes the notices by which a group's leader has this server pause its subjects (`broker::publish_pause`).
//!
//! Each server of a cluster does, also one without JetStream, since its clients publish to the others' streams.

use crate::base::json;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::base::tasks::TaskScope;
use crate::broker::batch::Publisher;
use crate::broker::publish_pause::PublishPause;
use crate::broker::{
    Account, Arrival, Endpoint, Hears, Hub, Post, Posts, Service, Subscription, service,
};
use crate::raft::wire::PeerId;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest wait for confirmations, and for a round trip to other servers.
pub const CONFIRM_MAX: Duration = Duration::from_millis(200);

/// Begins a pause, or ends it if it has no subjects.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::jetstream) struct Notice {
    pub group: String,
    /// The term that the leadership transfer ends.
    pub term: u64,
    /// The sender's cluster.
    pub cluster: String,
    pub account: String,
    pub subjects: Vec<String>,
}

/// Finds an account by its name.
pub type FindAccount = Box<dyn Fn(&str) -> Option<Arc<Account>> + Send + Sync>;

/// The pauses that leaders have asked of this server.
pub struct PauseNotices {
    hub: Arc<Hub>,
    tasks: TaskScope,
    system: Arc<Account>,
    account: FindAccount,
    /// By group: the latest term that a notice has named within [`PAUSE_MAX`], and its pause until that ends.
    table: Mutex<SortedMap<String, (u64, Option<PublishPause>)>>,
    /// How many pauses no leader has ended in time.
    pub timed_out: AtomicU64,
    endpoint: Arc<Endpoint>,
}

impl std::fmt::Debug for PauseNotices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PauseNotices").finish_non_exhaustive()
    }
}

/// Removes an entry of the table, also if the server stops.
struct Expiry<'a>(&'a PauseNotices, &'a Notice);

impl Drop for Expiry<'_> {
    fn drop(&mut self) {
        let (mut table, Notice { group, term, .. }) = (self.0.table.lock(), self.1);
        let is_own = table.get(group).is_some_and(|(known, _)| known == term);
        let ended = is_own.then(|| table.remove(group));
        drop(table);
        drop(ended);
    }
}

/// Where a server takes notices, in the system account.
pub(in crate::jetstream) fn subject_of(peer: PeerId) -> String {
    format!("$JSC.HOLD.{peer}")
}

impl PauseNotices {
    /// Subscribes to the notices for the server of this name.
    pub fn start(
        (hub, tasks): (&Arc<Hub>, &TaskScope),
        (name, system): (&str, &Arc<Account>),
        account: FindAccount,
    ) -> Arc<Self> {
        let notices = Arc::new_cyclic(|me: &Weak<Self>| Self {
            hub: hub.clone(),
            tasks: tasks.clone(),
            system: system.clone(),
            account,
            table: Mutex::new(Rank::Leaf, SortedMap::new()),
            timed_out: AtomicU64::new(0),
            endpoint: service::endpoint(hub, me.clone()),
        });
        let subject = subject_of(PeerId::of_server(name));
        let sub =
            Subscription::new(Arc::downgrade(&notices.endpoint), subject.as_bytes(), b"", b"hold");
        // Cannot fail: the subject is valid.
        _ = system.sublist.insert(Arc::new(sub));
        notices
    }

    /// The term and account of a group's pause.
    pub(in crate::jetstream) fn pause_of(&self, group: &str) -> Option<(u64, Arc<Account>)> {
        let table = self.table.lock();
        let (term, pause) = table.get(group)?;
        Some((*term, pause.as_ref()?.account.clone()))
    }

    async fn follow(self: Arc<Self>, notice: Notice, reply: Vec<u8>) {
        let (hub, clock) = (&self.hub, self.hub.env.clock());
        let end = clock.now().after(PAUSE_MAX);
        // The next leader's cluster knows its subscriptions, but they may still be on their way here.
        if notice.subjects.is_empty()
            && hub.other_clusters.load().contains(&notice.cluster)
            && let Some((_, account)) = self.pause_of(&notice.group)
        {
            clock.timeout(CONFIRM_MAX, account.sublist.flush_gateway(&notice.cluster)).await;
        }
        let account = (self.account)(&notice.account).filter(|_| !notice.subjects.is_empty());
        let (pause, reads) = account.map(|it| PublishPause::new(hub, it, &notice.subjects)).unzip();
        let mut entry = (notice.term, pause);
        {
            let mut table = self.table.lock();
            let known = table.entry(notice.group.clone()).or_default();
            // The end of a pause comes from another server than its notice, and may overtake that.
            if notice.term > known.0 || notice.term == known.0 && entry.1.is_none() {
                std::mem::swap(known, &mut entry);
            }
        }
        drop(entry);
        let _expiry = Expiry(&self, &notice);
        if let Some(reads) = reads {
            clock.timeout(CONFIRM_MAX, reads.over()).await;
        }
        if !reply.is_empty() {
            let (account, to) = (&self.system, &reply[..]);
            let post = Post { account, to, subject: to, reply: b"", headers: b"", payload: b"" };
            service::publish(hub, &self.endpoint, |posts| posts.post(&post));
        }
        clock.sleep_until(end).await;
        let is_own = |(term, _): (u64, _)| term == notice.term;
        if !notice.subjects.is_empty() && self.pause_of(&notice.group).is_some_and(is_own) {
            self.timed_out.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Service for PauseNotices {
    fn hears(&self) -> Hears {
        Hears::Servers
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        for arrival in arrivals {
            if let Ok(notice) = json::from_slice_exactly(arrival.payload) {
                self.tasks.spawn_abortable(self.clone().follow(notice, arrival.reply.to_vec()));
            }
        }
    }
}
