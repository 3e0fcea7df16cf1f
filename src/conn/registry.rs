//! The open and the recently closed connections of a server.

use super::client::{Client, Snapshot};
use crate::auth::users::ConnectionType;
use crate::base::limits::CLOSED_NAME_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::ds::ring::Ring;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Most subscriptions that all closed connections keep together. A connection keeps either all of
/// its subscriptions or none.
const CLOSED_SUBS_MAX: usize = 256 * 1024;

/// A subscription counts once more for each this many bytes of its subject, queue group and id.
const SUB_BYTES: usize = 128;

/// What a connection's subscriptions count against [`CLOSED_SUBS_MAX`].
fn weight(snapshot: &Snapshot) -> usize {
    let subs = snapshot.subs.iter();
    subs.map(|sub| 1 + (sub.subject().len() + sub.queue().len() + sub.sid().len()) / SUB_BYTES)
        .sum()
}

/// The connections of a server.
#[derive(Debug)]
pub struct Registry {
    next_cid: AtomicU64,
    total: AtomicU64,
    /// The open connections whose clients have hung up, while their messages wait for a rate limit.
    pub(super) lingering: AtomicUsize,
    clients: Mutex<SortedMap<u64, Arc<Client>>>,
    /// The ids of account and connection, for each client that an account counts.
    by_account: Mutex<SortedSet<(u32, u64)>>,
    closed: Mutex<Closed>,
    /// The totals of closed MQTT connections. It changes under the lock of `clients`, so that each
    /// connection counts once.
    closed_mqtt: Mutex<MqttTotals>,
}

/// What MQTT clients have done since the start.
#[derive(Clone, Copy, Debug, Default)]
#[allow(missing_docs)]
pub struct MqttTotals {
    pub open: u64,
    pub accepted: u64,
    pub in_msgs: u64,
    pub in_bytes: u64,
    pub out_msgs: u64,
    pub out_bytes: u64,
}

impl MqttTotals {
    /// Counts a client, if it speaks MQTT.
    fn add(&mut self, client: &Client) {
        if matches!(client.connection(), ConnectionType::Mqtt | ConnectionType::MqttWs) {
            let stats = &client.endpoint.stats;
            self.accepted += 1;
            self.in_msgs += stats.in_msgs.load(Ordering::Relaxed);
            self.in_bytes += stats.in_bytes.load(Ordering::Relaxed);
            self.out_msgs += stats.out_msgs.load(Ordering::Relaxed);
            self.out_bytes += stats.out_bytes.load(Ordering::Relaxed);
        }
    }
}

/// The most recently closed connections.
#[derive(Debug)]
struct Closed {
    ring: Ring<Arc<Snapshot>>,
    /// The [`weight`] of the subscriptions that they keep.
    subs: usize,
}

impl Closed {
    /// Adds a connection. Returns what no longer fits, so that the caller drops it outside the
    /// lock: the oldest connections, and their subscriptions first.
    fn push(&mut self, mut snapshot: Snapshot) -> Vec<Arc<Snapshot>> {
        snapshot.shorten(CLOSED_NAME_MAX);
        self.subs += weight(&snapshot);
        let mut freed = Vec::from_iter(self.ring.push(Arc::new(snapshot)));
        self.subs -= freed.iter().map(|gone| weight(gone)).sum::<usize>();
        let mut with_subs = self.ring.iter_mut().filter(|kept| !kept.subs.is_empty());
        while self.subs > CLOSED_SUBS_MAX
            && let Some(kept) = with_subs.next()
        {
            self.subs -= weight(kept);
            let without = Snapshot { subs: Vec::new(), ..Snapshot::clone(kept) };
            freed.push(std::mem::replace(kept, Arc::new(without)));
        }
        freed
    }
}

impl Registry {
    /// Creates an empty registry that remembers up to `closed_max` closed connections.
    pub fn new(closed_max: usize) -> Self {
        Self {
            next_cid: AtomicU64::new(1),
            total: AtomicU64::new(0),
            lingering: AtomicUsize::new(0),
            closed_mqtt: Mutex::new(Rank::Leaf, MqttTotals::default()),
            clients: Mutex::new(Rank::ServerRegistry, SortedMap::new()),
            by_account: Mutex::new(Rank::Leaf, SortedSet::new()),
            closed: Mutex::new(
                Rank::ServerRegistry,
                Closed { ring: Ring::new(closed_max), subs: 0 },
            ),
        }
    }

    /// Takes the next connection id and counts the client.
    pub fn next_cid(&self) -> u64 {
        self.total.fetch_add(1, Ordering::Relaxed);
        self.next_id()
    }

    /// Takes the next connection id without counting a client.
    pub fn next_id(&self) -> u64 {
        self.next_cid.fetch_add(1, Ordering::Relaxed)
    }

    /// Number of connections since the start.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Adds a connection, unless there are already `max` live ones.
    pub fn add(&self, client: &Arc<Client>, max: Option<usize>) -> bool {
        let mut clients = self.clients.lock();
        let live = clients.len().saturating_sub(self.lingering.load(Ordering::Relaxed));
        let room = max.is_none_or(|max| live < max);
        if room {
            clients.insert(client.cid(), client.clone());
        }
        room
    }

    /// Removes a connection and remembers how it ended.
    pub fn remove(&self, cid: u64, snapshot: Option<Snapshot>) {
        let mut clients = self.clients.lock();
        let removed = clients.remove(&cid);
        removed.iter().for_each(|client| self.closed_mqtt.lock().add(client));
        drop(clients);
        // Drop the connection after unlocking.
        drop(removed);
        if let Some(snapshot) = snapshot {
            let freed = self.closed.lock().push(snapshot);
            drop(freed);
        }
    }

    /// The connection of that id.
    pub fn get(&self, cid: u64) -> Option<Arc<Client>> {
        self.clients.lock().get(&cid).cloned()
    }

    /// Open connections, oldest first.
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.oldest(usize::MAX).1
    }

    /// The number of open connections, and the oldest `max` of them.
    pub fn oldest(&self, max: usize) -> (usize, Vec<Arc<Client>>) {
        let clients = self.clients.lock();
        (clients.len(), clients.values().take(max).cloned().collect())
    }

    /// Notes that a connection has left one account, or joined one, or both.
    pub(super) fn change_account(&self, cid: u64, from: Option<u32>, to: Option<u32>) {
        let mut by_account = self.by_account.lock();
        if let Some(from) = from {
            by_account.remove(&(from, cid));
        }
        by_account.extend(to.map(|to| (to, cid)));
    }

    /// The open connections of the account with this id, oldest first.
    pub fn of_account(&self, id: u32) -> Vec<Arc<Client>> {
        self.oldest_of_account(id, usize::MAX).1
    }

    /// Like [`Registry::oldest`], in the account with this id.
    pub fn oldest_of_account(&self, id: u32, max: usize) -> (usize, Vec<Arc<Client>>) {
        let own: Vec<_> = self.by_account.lock().range((id, 0)..=(id, u64::MAX)).copied().collect();
        let clients = self.clients.lock();
        let mut rest = own.iter();
        let open = rest.by_ref().filter_map(|(_, cid)| clients.get(cid).cloned());
        let oldest: Vec<_> = open.take(max).collect();
        (oldest.len() + rest.len(), oldest)
    }

    /// Number of open connections.
    pub fn num_open(&self) -> usize {
        self.clients.lock().len()
    }

    /// The totals of open and closed MQTT connections.
    pub fn mqtt_totals(&self) -> MqttTotals {
        let clients = self.clients.lock();
        let closed = *self.closed_mqtt.lock();
        let mut all = closed;
        clients.values().for_each(|client| all.add(client));
        MqttTotals { open: all.accepted - closed.accepted, ..all }
    }

    /// The remembered closed connections, oldest first.
    pub fn closed(&self) -> Vec<Arc<Snapshot>> {
        self.closed.lock().ring.iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::Subscription;
    use std::sync::Weak;

    fn closed(cid: u64, subs: usize) -> Snapshot {
        let sub = Arc::new(Subscription::new(Weak::new(), b"foo", b"", b"1"));
        Snapshot {
            cid,
            stop_ns: Some(0),
            num_subs: subs,
            subs: vec![sub; subs],
            ..Snapshot::default()
        }
    }

    #[test]
    fn subscriptions_of_closed_connections_are_bounded() {
        let registry = Registry::new(3);
        let kept = || -> Vec<(u64, usize, usize)> {
            registry.closed().iter().map(|s| (s.cid, s.num_subs, s.subs.len())).collect()
        };
        let half = CLOSED_SUBS_MAX / 2;
        (1..=2).for_each(|cid| registry.remove(cid, Some(closed(cid, half))));
        assert_eq!(kept(), [(1, half, half), (2, half, half)]);
        registry.remove(3, Some(closed(3, 1)));
        assert_eq!(kept(), [(1, half, 0), (2, half, half), (3, 1, 1)], "the oldest lost them");
        registry.remove(4, Some(closed(4, half - 1)));
        assert_eq!(kept(), [(2, half, half), (3, 1, 1), (4, half - 1, half - 1)]);
        registry.remove(5, Some(closed(5, CLOSED_SUBS_MAX + 1)));
        assert_eq!(kept().last(), Some(&(5, CLOSED_SUBS_MAX + 1, 0)), "too many on their own");
    }
}
