//! Which gets a replica answers. A direct get goes to the replica on the client's server, or else to any that subscribes.

use super::Replica;
use super::state::Timer;
use crate::jetstream::group::Group;
use crate::jetstream::plan::extensions::StreamExtensions;
use crate::jetstream::stream::Stream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The queue group for direct gets, so that only one replica responds to each.
const DIRECT_GROUP: &[u8] = b"_sys_";

impl Stream {
    /// The group that has to confirm a read; `None` with one replica, or with `ext.reads: local`.
    pub(in crate::jetstream) fn group_for_reads(&self) -> Option<Arc<Group>> {
        self.group().filter(|_| !StreamExtensions::has_local_reads(&self.config.load()))
    }

    /// Whether its store holds exactly what the applied entries have stored.
    pub(in crate::jetstream) fn is_readable(&self) -> bool {
        // After a write error, the store of a replica may show a message that its disk never got.
        !self.is_replicated()
            || !self.is_damaged() && !self.awaits_final_state() && self.write_error().is_none()
    }

    /// Whether this replica may answer gets that nobody confirms. One that is cut off leaves them to the others.
    pub(in crate::jetstream) fn is_in_touch(&self) -> bool {
        let Some(replica) = &*self.replica.load() else { return true };
        let is_in_touch = replica.group().is_none_or(|group| group.is_in_touch());
        if !is_in_touch {
            replica.set_timer(Timer::DirectGets, Duration::ZERO);
        }
        is_in_touch
    }

    /// Takes no direct gets until this replica keeps up with a leader again.
    pub(in crate::jetstream) fn leave_direct_gets_to_others(&self) {
        if let Some(replica) = self.replica() {
            replica.state.lock().has_refused_gets = true;
            replica.set_timer(Timer::DirectGets, Duration::ZERO);
        }
    }
}

impl Replica {
    /// Subscribes to direct gets, if the configuration allows them and this replica has caught up.
    pub(super) fn update_direct_subscriptions(self: &Arc<Self>) {
        let stream = self.stream.upgrade().filter(|stream| stream.replica().is_some());
        let Some((account, stream)) = stream.and_then(|it| Some((it.account.upgrade()?, it)))
        else {
            return;
        };
        let config = stream.config();
        let mut names = Vec::new();
        if config.allow_direct {
            names.push(config.name.clone());
        }
        let origin = config.mirror.as_ref().filter(|mirror| !names.contains(&mirror.name));
        let origin = origin.filter(|_| config.mirror_direct);
        // Tolerate some lag, since a follower under load is always a little behind. A replica that
        // already serves direct gets continues during an election.
        let answers = {
            let mut state = self.state.lock();
            !std::mem::take(&mut state.has_refused_gets) && !state.direct.is_empty()
        };
        let lags = self.group().filter(|_| !answers && !self.leads()).is_some_and(|group| {
            let status = group.status();
            status.leader.is_none() || !status.is_healthy
        });
        let lags = lags
            || self.group().is_some_and(|group| !group.is_in_touch())
            || stream.awaits_final_state();
        if self.lifecycle.has_failed() {
            names.clear();
        } else if (config.allow_direct || origin.is_some()) && (lags || self.is_catching_up()) {
            names.clear();
            self.update_direct_subscriptions_soon();
        } else if let Some(origin) = origin {
            // Only the leader knows a mirror's lag behind its origin. As upstream, a follower
            // answers once it is current with the leader.
            let leader = self.group().and_then(|group| group.leader());
            if leader.is_some_and(|leader| leader != stream.ctx.peer_id()) {
                stream.caught_up.store(true, Ordering::Relaxed);
            }
            if stream.has_caught_up() {
                names.push(origin.name.clone());
            }
        }
        let new = names.iter().flat_map(|name| {
            // All replicas give the same answer, and this one saves two hops. A mirror may lag.
            let is_preferred = *name == config.name;
            [format!("$JS.API.DIRECT.GET.{name}"), format!("$JS.API.DIRECT.GET.{name}.>")]
                .map(|subject| account.listen(subject.as_bytes(), DIRECT_GROUP, is_preferred))
        });
        let new: Vec<_> = new.collect();
        let mut before = std::mem::replace(&mut self.state.lock().direct, new);
        if stream.replica().is_none() {
            // The stream was stopped or deleted meanwhile.
            before.append(&mut self.state.lock().direct);
        }
        before.iter().for_each(|sub| account.unlisten(sub));
    }
}
