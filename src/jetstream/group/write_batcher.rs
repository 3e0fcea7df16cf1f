//! While many groups have entries in flight, new ones leave together: in one write to each route, and one to the
//! shared log. They only wait until the tasks that are ready have run.

use super::{Group, State};
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::Sort as _;
use crate::base::tally::Tally;
use crate::base::tasks;
use crate::broker::service;
use std::sync::Arc;

/// With fewer busy groups, the change to another task costs more than it saves.
const BUSY_MIN: usize = 4;

/// The groups whose entries wait.
#[derive(Debug)]
pub struct WriteBatcher {
    /// Counts the groups with entries in flight.
    busy: Arc<Tally>,
    waiting: Mutex<Vec<Arc<Group>>>,
}

impl Default for WriteBatcher {
    fn default() -> Self {
        Self { busy: Arc::default(), waiting: Mutex::new(Rank::Leaf, Vec::new()) }
    }
}

impl Group {
    /// To be called before a proposal. Has the [`WriteBatcher`] send and write it, if that pays.
    pub(super) fn join_write_batch(&self, state: &mut State) {
        let logs = &self.logs;
        let busy = &logs.write_batcher.busy;
        if !state.core.is_leader() {
            return;
        }
        state.in_flight.get_or_insert_with(|| busy.reserve());
        let pays = busy.holders() >= BUSY_MIN || self.ctx.hub.env.buggify("write batch");
        let Some(group) =
            (pays && !state.sending).then(|| self.dispatcher.group().upgrade()).flatten()
        else {
            return;
        };
        (state.sending, state.is_in_write_batch) = (true, true);
        let mut waiting = logs.write_batcher.waiting.lock();
        waiting.push(group);
        let is_first = waiting.len() == 1;
        drop(waiting);
        if is_first {
            let logs = logs.clone();
            self.ctx.tasks.spawn(async move {
                tasks::yield_now().await;
                logs.write_batcher.flush();
            });
        }
    }
}

impl WriteBatcher {
    fn flush(&self) {
        let mut groups = std::mem::take(&mut *self.waiting.lock());
        let Some(first) = groups.first().cloned() else { return };
        let hub = &first.ctx.hub;
        service::publish(hub, first.endpoint(), |posts| {
            groups.iter().for_each(|group| posts.later(group.dispatcher.sender()));
        });
        // Commits may follow, whose answers wait together for a congested route. So accounts share none.
        groups.order_by(|a, b| a.account.cmp(&b.account));
        for some in groups.chunk_by(|a, b| a.account == b.account) {
            service::publish(hub, some[0].endpoint(), |posts| {
                some.iter().for_each(|group| posts.later(group.dispatcher.flusher()));
            });
        }
    }
}
