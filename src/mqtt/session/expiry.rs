//! What happens to sessions while their clients are away: wills come due, and sessions end.
//!
//! The server that wrote a session's record last keeps its deadlines. Before it acts, it writes the
//! record again, which fails if another server has taken the session.

use super::Session;
use super::table::Sessions;
use crate::base::Mono;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedSet;
use crate::broker::CloseReason;
use crate::mqtt::api::RequestError;
use crate::mqtt::delivery::receiver::Receiver;
use crate::mqtt::names::MESSAGES;
use crate::mqtt::{AT_ONCE, all, consumers, shared, wall_ms, will};
use hashbrown::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Time until the next attempt, if a connection is changing the session.
const BUSY: Duration = Duration::from_millis(100);
/// The same, if JetStream has failed.
const FAILED: Duration = Duration::from_secs(5);

/// When to [tend](Sessions::tend) which session, by its hash.
#[derive(Debug)]
pub(crate) struct Deadlines {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    by_time: SortedSet<(Mono, String)>,
    by_hash: HashMap<String, Mono>,
}

impl Deadlines {
    pub(crate) fn new() -> Self {
        Self { queue: Mutex::new(Rank::Leaf, Queue::default()), changed: Notify::new() }
    }

    fn set(&self, hash: &str, at: Mono) {
        self.clear(hash);
        let mut queue = self.queue.lock();
        queue.by_hash.insert(hash.to_owned(), at);
        queue.by_time.insert((at, hash.to_owned()));
        if queue.by_time.first().is_some_and(|(first, _)| *first == at) {
            self.changed.notify_one();
        }
    }

    pub(crate) fn clear(&self, hash: &str) {
        let mut queue = self.queue.lock();
        if let Some((hash, at)) = queue.by_hash.remove_entry(hash) {
            queue.by_time.remove(&(at, hash));
        }
    }

    /// Takes out some that are due, and tells when the next one is.
    fn take_due(&self, now: Mono) -> (Vec<String>, Option<Mono>) {
        let (mut queue, mut due) = (self.queue.lock(), Vec::new());
        while due.len() < AT_ONCE
            && queue.by_time.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, hash)) = queue.by_time.pop_first()
        {
            queue.by_hash.remove(&hash);
            due.push(hash);
        }
        (due, queue.by_time.first().map(|(at, _)| *at))
    }
}

impl Sessions {
    /// Tends sessions as they come due. Never returns.
    pub(crate) async fn keep_deadlines(self: &Arc<Self>) {
        let clock = self.api.hub.env.clock();
        loop {
            let (due, next) = self.deadlines.take_due(clock.now());
            let due: Vec<Arc<Session>> = due.iter().filter_map(|hash| self.by_hash(hash)).collect();
            all(due.iter().map(|session| self.tend(session)).collect::<Vec<_>>()).await;
            let changed = self.deadlines.changed.notified();
            match next {
                Some(at) => drop(clock.timeout(at.since(clock.now()), changed).await),
                None => changed.await,
            }
        }
    }

    pub(crate) fn tend_after(&self, session: &Session, wait: Duration) {
        self.deadlines.set(&session.hash, self.api.hub.env.clock().now().after(wait));
    }

    /// Whether another server is publishing a session's will.
    pub(crate) fn is_will_published_elsewhere(&self, session: &Session) -> bool {
        let state = session.lock();
        state.will.as_ref().is_some_and(|will| will.published)
            && state.foreign.as_ref().is_some_and(|server| !self.watch.is_silent(server))
    }

    /// Does what is due for a session, and notes when more will be.
    pub(crate) async fn tend(self: &Arc<Self>, session: &Arc<Session>) {
        if session.holder().is_some() {
            return self.renew_pulls(session);
        }
        let Some(_reserved) = self.try_reserve(&session.id) else {
            return self.tend_after(session, BUSY);
        };
        if !self.has(session) || session.holder().is_some() {
            return;
        }
        let wait = match self.advance(session).await {
            Ok(wait) => wait,
            Err(_) if !self.has(session) => return,
            Err(problem) if problem.is_conflict() => return self.abandon(session),
            Err(problem) => {
                let (id, account) = (&session.id, &self.api.account.name);
                self.api.warn(format_args!(
                    "Unable to update MQTT session {id:?} of account {account:?}, trying again: {problem}"
                ));
                Some(FAILED)
            }
        };
        match (self.has_room_for(session, wait.is_some()), wait) {
            (true, Some(wait)) => self.tend_after(session, wait),
            (true, None) => {}
            // Searches of the stream find it again, until it is due or there is room.
            (false, Some(_)) => self.abandon(session),
            (false, None) => self.remove(session),
        }
    }

    /// Publishes the will and ends the session, if they are due. Returns the time until either is.
    async fn advance(&self, session: &Session) -> Result<Option<Duration>, RequestError> {
        let now_ms = wall_ms(&self.api.hub);
        let is_due = |at: Option<u64>| at.is_some_and(|at| at <= now_ms);
        let (is_over, will_is_due, claims) = {
            let mut state = session.lock();
            // The clock was set back since, or another server's was ahead.
            state.left_ms = state.left_ms.map(|left_ms| left_ms.min(now_ms));
            let (is_over, will_is_due) = (is_due(state.ends_ms()), is_due(state.will_due_ms()));
            // A session that ends with its connection was this server's a moment ago.
            (is_over, will_is_due, state.is_unsaved || will_is_due || is_over && state.expiry_s > 0)
        };
        if claims {
            self.claim(session).await?;
        }
        if will_is_due {
            will::end_stored(self, session, true).await?;
            session.lock().is_unsaved = true;
            self.flush_routes().await;
        }
        if is_over {
            self.remove(session);
            if let Err(problem) = session.clear(self, false).await {
                self.api.error(format_args!("{problem}"));
            }
            return Ok(None);
        }
        if will_is_due {
            self.claim(session).await?;
        }
        let state = session.lock();
        let next = state.will_due_ms().or(state.ends_ms());
        Ok(next.map(|at| Duration::from_millis(at.saturating_sub(now_ms).min(u32::MAX.into()))))
    }

    /// Waits until the other servers of the cluster have what this one has published. A client's next
    /// connection may be on one of those, and its messages take other ways.
    pub(crate) async fn flush_routes(&self) {
        /// A server that takes longer to answer will count as dead.
        const ROUND_TRIP_MAX: Duration = Duration::from_millis(1500);
        if !self.is_standalone {
            let flushed = self.api.account.sublist.flush_routes();
            self.api.hub.env.clock().timeout(ROUND_TRIP_MAX, flushed).await;
        }
    }

    async fn claim(&self, session: &Session) -> Result<(), RequestError> {
        session.save_quietly(self).await.map_err(|unsaved| unsaved.cause)?;
        session.lock().is_unsaved = false;
        Ok(())
    }

    /// At a shutdown, closes the clients whose sessions go on, and stores their packet identifiers.
    pub(crate) async fn close_all(&self) {
        let mut closed = Vec::new();
        for session in self.in_memory() {
            let lasts = session.lock().expiry_s > 0;
            if let Some(client) = session.holder().filter(|_| lasts) {
                client.endpoint.close(CloseReason::ServerShutdown);
                closed.push((session, client));
            }
        }
        let saving: Vec<_> =
            closed.iter().map(|(session, client)| self.save_unacked(session, client)).collect();
        all(saving).await;
    }

    async fn save_unacked(&self, session: &Session, client: &Receiver) {
        client.gone().await;
        {
            let mut state = session.lock();
            if state.outbox.identified().next().is_none() && !state.lists_identifiers {
                return;
            }
            // As for all others, the expiry and the will's delay begin when a server is back.
            state.left_ms = None;
        }
        if let Err(unsaved) = session.save_quietly(self).await {
            self.api.warn(format_args!("{unsaved}"));
        }
    }

    /// Repeats the lost pull requests of a connected session.
    fn renew_pulls(&self, session: &Session) {
        let Some(client) = session.holder() else { return };
        let now = self.api.hub.env.clock().now();
        let found = client
            .deliver_now(|delivery| (delivery.pulls.take_lost(now), delivery.pulls.is_empty()));
        let Some((lost, false)) = found else { return };
        // The last other member may have deleted the consumer just as this one joined.
        lost.iter().for_each(|config| consumers::create_only(&self.api, MESSAGES.0, config));
        self.tend_after(session, shared::CHECK_INTERVAL);
    }
}
