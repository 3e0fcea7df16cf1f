//! Takes over the deadlines of sessions that no server keeps: those of this server after a restart
//! or an eviction, and those of other servers that have stopped answering.

use super::table::Sessions;
use super::{Session, read_record};
use crate::base::limits::MQTT_ADOPTED_MAX;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::model::api::errors;
use crate::mqtt::api::{Get, RequestError, unless};
use crate::mqtt::names::{SESSIONS, is_name};
use crate::mqtt::{Pace, all, shared, wall_ms};
use crate::wire::mqtt::connect::is_client_id;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Time until the first round. Clients that return before it keep their sessions.
const FIRST_ROUND: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(5);
/// Time between attempts to write the record of an orphan.
const WRITE_PAUSE: Duration = Duration::from_millis(500);
/// A server is gone if it has not answered in this many rounds.
const MISSED_MAX: u8 = 3;
/// Most servers to watch. Clients can forge their names.
const SERVERS_MAX: usize = 1024;

/// The other servers that hold sessions with deadlines.
#[derive(Debug)]
pub(crate) struct Watch {
    servers: Mutex<SortedMap<String, Watched>>,
    /// The stream may have sessions of this server that are not in memory.
    needs_search: AtomicBool,
}

#[derive(Debug, Default)]
struct Watched {
    missed: u8,
    /// Whether it has written a record since the last ping was sent, as after its restart.
    has_written: bool,
    /// The end of the stream before the last ping that it missed. A later record may be of its next run.
    silent_after: u64,
    /// Hash and sequence of the records taken from it. It may only have been cut off, and must then
    /// close their clients.
    taken: Vec<(String, u64)>,
}

impl Watch {
    pub(crate) fn new() -> Self {
        Self {
            servers: Mutex::new(Rank::Leaf, SortedMap::new()),
            needs_search: AtomicBool::new(false),
        }
    }

    /// Has the next round search the stream.
    pub(crate) fn search_again(&self) {
        self.needs_search.store(true, Ordering::Relaxed);
    }

    /// Notes that a server has written a record. One that counts as gone may fail again before a ping.
    pub(crate) fn note_write(&self, server: &str) {
        self.add(server);
        if let Some(watched) = self.servers.lock().get_mut(server) {
            watched.has_written = true;
            if watched.missed >= MISSED_MAX {
                self.search_again();
            }
        }
    }

    /// Whether a server has missed its last ping, and has not been heard of since.
    pub(super) fn is_silent(&self, server: &str) -> bool {
        self.servers.lock().get(server).is_some_and(|one| one.missed > 0 && !one.has_written)
    }

    /// Starts watching a server, which must be one that answers pings.
    fn add(&self, server: &str) {
        let mut servers = self.servers.lock();
        if !servers.contains_key(server) && servers.len() < SERVERS_MAX && is_name(server) {
            servers.insert(server.to_owned(), Watched::default());
        }
    }

    /// Notes that the record with this hash and sequence was taken from a server.
    fn note_taken(&self, server: &str, hash: &str, seq: u64) {
        let mut servers = self.servers.lock();
        let count: usize = servers.values().map(|watched| watched.taken.len()).sum();
        if let Some(watched) = servers.get_mut(server).filter(|_| count < MQTT_ADOPTED_MAX) {
            watched.taken.push((hash.to_owned(), seq));
        }
    }

    /// Whether a server is gone since it wrote the record at `seq`. The next round decides on a record
    /// that is too new.
    fn is_gone(&self, server: &str, seq: u64) -> bool {
        let servers = self.servers.lock();
        let Some(watched) = servers.get(server).filter(|one| one.missed >= MISSED_MAX) else {
            return false;
        };
        if seq > watched.silent_after {
            self.search_again();
        }
        seq <= watched.silent_after
    }
}

impl Sessions {
    /// Looks for orphans now and then. Never returns.
    pub(crate) async fn watch_servers(self: &Arc<Self>) {
        let clock = self.api.hub.env.clock();
        clock.sleep(FIRST_ROUND).await;
        loop {
            self.check_all().await;
            if self.watch.needs_search.swap(false, Ordering::Relaxed) {
                match self.search_and_check().await {
                    // The next search must still know which servers are gone.
                    Ok(()) if self.watch.needs_search.load(Ordering::Relaxed) => {}
                    Ok(()) => self
                        .watch
                        .servers
                        .lock()
                        .retain(|_, one| one.missed < MISSED_MAX || !one.taken.is_empty()),
                    Err(_) => self.watch.search_again(),
                }
            }
            clock.sleep(INTERVAL).await;
        }
    }

    /// A search can take long, and must stop taking the clients of a server that is back.
    async fn search_and_check(self: &Arc<Self>) -> Result<(), RequestError> {
        let ended = Notify::new();
        let search = async {
            let outcome = self.search().await;
            ended.notify_one();
            outcome
        };
        let checks = async {
            while self.api.hub.env.clock().timeout(INTERVAL, ended.notified()).await.is_none() {
                self.check_all().await;
            }
        };
        tokio::join!(search, checks).0
    }

    async fn check_all(&self) {
        let servers: Vec<String> = self.watch.servers.lock().keys().cloned().collect();
        all(servers.iter().map(|server| self.check(server)).collect::<Vec<_>>()).await;
    }

    async fn check(&self, server: &str) {
        let is_last_chance =
            self.watch.servers.lock().get(server).is_some_and(|one| one.missed >= MISSED_MAX - 1);
        let end = if is_last_chance {
            self.api.state(SESSIONS.0).await.map_or(0, |it| it.last_seq)
        } else {
            0
        };
        if let Some(watched) = self.watch.servers.lock().get_mut(server) {
            watched.has_written = false;
        }
        let answers = self.api.ping(server).await;
        let taken = {
            let mut servers = self.watch.servers.lock();
            let Some(watched) = servers.get_mut(server) else { return };
            watched.missed = if answers { 0 } else { watched.missed.saturating_add(1) };
            watched.silent_after = if answers { 0 } else { watched.silent_after.max(end) };
            if watched.missed == MISSED_MAX {
                self.watch.search_again();
            }
            if answers { std::mem::take(&mut watched.taken) } else { Vec::new() }
        };
        let mut pace = Pace::new(self.api.hub.env.clock());
        for (hash, seq) in taken {
            self.announce(&hash, seq);
            pace.keep().await;
        }
    }

    /// Reads all records, and adopts the orphans. Then checks the members of shared subscriptions.
    async fn search(self: &Arc<Self>) -> Result<(), RequestError> {
        let (all, mut seq, mut pace) =
            (self.subject("*"), 0_u64, Pace::new(self.api.hub.env.clock()));
        loop {
            let next = Get { seq: seq.saturating_add(1), next_by_subj: &all, ..Get::default() };
            let Some(stored) =
                unless(self.api.get(SESSIONS.0, next).await, &errors::NO_MESSAGE_FOUND)?
            else {
                return shared::sweep(self).await;
            };
            seq = stored.seq;
            pace.keep().await;
            let Some(record) = read_record(seq, &stored.data).ok().filter(|one| one.has_deadline())
            else {
                continue;
            };
            let (origin, is_own) = (record.origin.clone(), record.origin == self.api.server);
            if !is_own && record.is_extended() {
                self.watch.add(&origin);
            }
            if is_own || record.is_extended() && self.watch.is_gone(&origin, seq) {
                let session = Arc::new(Session::restore(seq, record));
                if self.subject(&session.hash) == stored.subject && is_client_id(&session.id) {
                    self.adopt(&session, &origin).await;
                }
            }
        }
    }

    async fn adopt(self: &Arc<Self>, session: &Arc<Session>, origin: &str) {
        let (is_own, seq) = (origin == self.api.server, session.lock().record);
        // This server may have missed that the client of an absent session went to another one.
        let is_outdated =
            |known: Arc<Session>| !is_own && known.holder().is_none() && known.lock().record < seq;
        let is_unknown = || self.by_hash(&session.hash).is_none_or(is_outdated);
        // A connected client that finds its session reserved takes that for a takeover.
        if !is_unknown() {
            return;
        }
        let Some(reserved) = self.try_reserve(&session.id).filter(|_| is_unknown()) else {
            // The connection that is taking the session may fail.
            return self.watch.search_again();
        };
        let was_connected = {
            let mut state = session.lock();
            let was_connected = state.left_ms.is_none();
            state.left_ms.get_or_insert_with(|| wall_ms(&self.api.hub));
            was_connected
        };
        // The write fails if the record has changed since it was read, if only by an earlier attempt.
        if (was_connected || !is_own) && !self.save_until_answered(session).await {
            return self.watch.search_again();
        }
        self.watch.note_taken(origin, &session.hash, seq);
        session.lock().outbox.park(&self.absent);
        self.add(session);
        drop(reserved);
        // The queue of deadlines may be long, so only a session that is charged waits in it.
        match self.has_room_for(session, true) {
            true => self.tend_after(session, Duration::ZERO),
            false => self.tend(session).await,
        }
    }

    /// Returns whether the record is written. A write without an answer may take effect at any later
    /// time. The session's former server would then let go of it, and this one would not know.
    async fn save_until_answered(&self, session: &Session) -> bool {
        loop {
            match session.save(self).await {
                Err(unsaved) if unsaved.cause.is_temporary() => {}
                Err(unsaved) if unsaved.cause.is(&errors::STREAM_WRONG_LAST_SEQUENCE_CONSTANT) => {}
                saved => return saved.is_ok(),
            }
            self.api.hub.env.clock().sleep(WRITE_PAUSE).await;
        }
    }
}
