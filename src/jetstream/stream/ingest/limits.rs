//! The limits and the time by which a replica removes messages. Both come from its group's log.
//!
//! The table of assignments reaches each server at another time, and clocks differ. So the leader
//! stamps each message with the limits by which it is stored, and a store's limits are those of the
//! last stamp. Between messages, a tick carries new limits, or the time up to which messages expire.
//! Whether a message is refused is up to the leader alone, which goes by its table.
//!
//! Upstream's leaders leave it to each follower's table and clock.

use super::timers::Task;
use super::{Stream, Turn};
use crate::jetstream::stream::replica::Message;
use crate::model::RetentionPolicy;
use crate::store::limits::Limits;
use crate::store::stream::{NO_TIME, StoreError};
use std::sync::Arc;

/// How soon a follower looks again whether it has to go by its own view.
const AGAIN_NS: i64 = 1_000_000_000;

/// Whether a leader's table has every update that an earlier leader has put into the log. Streams
/// elect their leaders without a meta leader, so a table can be of any age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TableAge {
    #[default]
    Unknown,
    /// The leader is asking the meta leader.
    Asked,
    Current,
}

impl Stream {
    /// Whether the log has yet to bring the limits of the configuration to this replica, or the end of
    /// interest retention. If so, the replica is told of the next tick.
    pub(in crate::jetstream::stream) fn awaits_limits(&self) -> bool {
        let (mut state, config) = (self.lock(), self.config());
        let (limits, stored) = (Limits::of(&config), state.store.get().limits());
        let Some(pipeline) = &mut state.ingest.pipeline else { return false };
        let ends_roster =
            config.retention != RetentionPolicy::Interest && pipeline.roster.get().is_some();
        pipeline.leading.as_mut().is_some_and(|leading| {
            leading.is_tick_awaited = leading.limits != limits || stored != limits || ends_roster;
            leading.is_tick_awaited
        })
    }

    /// As the leader, proposes a tick at which each replica sends its digest to the inbox of `token`.
    pub(in crate::jetstream::stream) fn propose_digests(self: &Arc<Self>, token: &[u8]) {
        self.turn_outside_delivery(|turn| turn.push_tick(token));
    }

    /// Removes what has expired or exceeds the limits of the configuration, or has the log do so.
    pub(in crate::jetstream::stream) fn enforce_limits(self: &Arc<Self>) {
        self.turn_outside_delivery(|turn| turn.enforce_limits());
    }

    /// Notes that entries were skipped, which may have changed the limits.
    pub(in crate::jetstream::stream) fn note_limits_may_be_stale(self: &Arc<Self>) {
        self.turn_outside_delivery(|turn| turn.note_limits_may_be_stale());
    }

    /// Lets the leader of `term` lower limits, once the meta leader has confirmed its table.
    async fn confirm_table(self: Arc<Self>, term: u64) {
        let Some(node) = self.replica().and_then(|replica| replica.node()) else { return };
        if let Some(group) = self.group()
            && node.await_current_table(&group, || group.led_term() == Some(term)).await
        {
            self.turn_outside_delivery(|turn| {
                if let Some(leading) = turn.leading().filter(|leading| leading.term == term) {
                    leading.table_age = TableAge::Current;
                    turn.enforce_limits();
                }
            });
        }
    }
}

impl Turn<'_> {
    /// See [`Stream::enforce_limits`].
    pub(super) fn enforce_limits(&mut self) {
        if self.leading().is_some() {
            return self.propose_tick();
        }
        // Timers also run before a stream has joined its group, and while it leaves that at a stop.
        let is_own_view = match self.stream.replica() {
            Some(replica) if self.is_replicated() => replica.has_upstream_leader(),
            Some(replica) => (!replica.assignment().group.is_replicated()).then_some(true),
            None => (!self.stream.ctx.is_clustered()).then_some(true),
        };
        let is_catching_up = self.stream.replica().is_some_and(|it| it.is_catching_up());
        let limits = self.rules.limits;
        if is_own_view.is_none() || is_catching_up && self.is_replicated() {
            self.plan(Task::Expire, self.now_ns.saturating_add(AGAIN_NS));
        } else if is_own_view == Some(true) {
            self.set_limits(&limits);
            self.expire(self.now_ns);
        } else if self.limits_may_be_stale()
            && limits != self.store.limits()
            && limits.leave_all(self.store)
        {
            // An idle stream gets no stamp, and its folder may be opened without its group.
            self.set_limits(&limits);
        }
    }

    /// The limits that a new leader begins with.
    pub(super) fn logged_limits(&self) -> Limits {
        let limits = self.store.limits();
        if self.limits_may_be_stale() { limits.lifted() } else { limits }
    }

    fn limits_may_be_stale(&self) -> bool {
        self.ingest.pipeline.as_ref().is_some_and(|pipeline| pipeline.limits_may_be_stale)
    }

    pub(super) fn note_limits_may_be_stale(&mut self) {
        self.ingest.pipeline.iter_mut().for_each(|pipeline| pipeline.limits_may_be_stale = true);
        self.plan(Task::Expire, self.now_ns);
    }

    /// As the leader, proposes a tick if the limits have changed or a message has expired.
    fn propose_tick(&mut self) {
        let due_ns = match self.store.expire(NO_TIME) {
            Ok(due_ns) => due_ns,
            Err(e) => return self.store_failed(e),
        };
        let (stream, wanted) = (self.stream, self.rules.limits);
        let now_ns = self.now_ns;
        let is_unstamped = self.limits_may_be_stale() && wanted != self.store.limits();
        let Some(leading) = self.leading() else { return };
        let limits = match leading.table_age {
            TableAge::Current => wanted,
            _ => wanted.or_looser(&leading.limits),
        };
        if limits != wanted && leading.table_age == TableAge::Unknown {
            leading.table_age = TableAge::Asked;
            stream.ctx.tasks.spawn_blocking_task(stream.clone().confirm_table(leading.term));
        }
        let is_changed = std::mem::replace(&mut leading.limits, limits) != limits
            || is_unstamped && limits == wanted;
        let is_due = due_ns.is_some_and(|due_ns| due_ns <= now_ns);
        if is_due && !is_changed && limits.marker_ttl_ns > 0 && limits == self.store.limits() {
            // With delete markers, each removal gets an entry of its own.
            self.expire(now_ns);
        } else if is_changed || is_due {
            self.push_tick(b"");
        } else if let Some(due_ns) = due_ns {
            self.plan(Task::Expire, due_ns);
        }
    }

    /// As the leader, proposes a tick. With a token, it asks for digests.
    pub(super) fn push_tick(&mut self, digest_token: &[u8]) {
        let Some(stated) = self.leading().map(|it| (it.limits, it.roster)) else { return };
        self.propose_entry(&Message::encode_tick(
            self.last_seq(),
            self.now_ns,
            stated,
            digest_token,
        ));
    }

    /// The limits by which a committed message is stored.
    fn limits_of(&self, message: &Message<'_>) -> Limits {
        message.stamp.map_or(self.rules.limits, |stamp| stamp.limits)
    }

    /// Whether a committed message or tick brings other limits, which takes syncs.
    pub(super) fn changes_limits(&self, message: &Message<'_>) -> bool {
        !message.is_skipped() && self.limits_of(message) != self.store.limits()
    }

    /// Takes on the limits of a committed message or tick that the store has not passed yet.
    pub(super) fn follow_limits(&mut self, message: &Message<'_>) {
        self.ingest.pipeline.iter_mut().for_each(|pipeline| pipeline.limits_may_be_stale = false);
        self.set_limits(&self.limits_of(message));
    }

    /// Gives the store these limits, which removes what exceeds them. Nothing expires.
    pub(super) fn set_limits(&mut self, limits: &Limits) {
        if *limits != self.store.limits()
            && let Err(e) = self.change_limits(limits)
        {
            self.store_failed(e);
        }
    }

    #[cold]
    fn change_limits(&mut self, limits: &Limits) -> Result<(), StoreError> {
        self.is_changed = true;
        let bytes = self.store.bytes();
        self.store.update_config(&limits.applied_to(&self.rules.config), NO_TIME)?;
        // A lowered limit empties all its blocks at once, so waiting would gather no more.
        if self.store.bytes() < bytes {
            self.plan(Task::Reclaim, self.now_ns);
        }
        self.readers.wake_all(self.posts);
        self.plan(Task::Expire, self.now_ns);
        Ok(())
    }
}
