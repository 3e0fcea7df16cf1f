//! Decides who waits for the disk.
//!
//! A client's reader uses the disk itself, unless that is slow. So does that of the system account's
//! route, on a server with few cores and without groups in memory. The other readers of servers never do,
//! since they serve many clients and cannot know which call will stall. They leave such work to a task,
//! which the runtime runs next on the same thread; with many cores, to several that run side by side.
//! Work whose lock is occupied always goes to a task, which waits for that without a thread.

use super::{Batch, Publisher};
use crate::base::disk::{DiskUse, DiskWatch};
use crate::broker::endpoint::flag;
use crate::broker::{Account, Arrival, Endpoint, Hub, Posts, Service, Work, Workspace};
use std::collections::VecDeque;
use std::sync::Arc;

type Works = VecDeque<Arc<dyn Work>>;

/// The least work for a task of its own, since each makes its own writes to the log and the routes.
const TASK_WORKS_MIN: usize = 2;

/// Work that a thread leaves to tasks.
#[derive(Default)]
pub(super) struct Left {
    usual: Works,
    /// Work whose lock is occupied.
    locked_out: Vec<Arc<dyn Work>>,
}

impl Left {
    /// Takes the work that uses the disk more than `most`.
    pub(super) fn take_from(&mut self, works: &mut Works, most: DiskUse, disk: &DiskWatch) {
        for _ in 0..works.len() {
            let Some(work) = works.pop_front() else { break };
            match disk.present(work.disk_use()) {
                DiskUse::Locked(_) => self.locked_out.push(work),
                disk_use if disk_use > most => self.usual.push_back(work),
                _ => works.push_back(work),
            }
        }
    }

    /// Starts the tasks. `poster` and `cause` are those of [`Batch::deliver_posts`].
    pub(super) fn start(
        self,
        hub: &Arc<Hub>,
        poster: &Arc<Endpoint>,
        cause: &Arc<Endpoint>,
        account: Option<&Arc<Account>>,
    ) {
        let tasks = if hub.env.disk().is_slow() { 1 } else { hub.reader_tasks };
        let disk_use = DiskUse::Usual;
        let usual = divide(self.usual, tasks).map(|works| (disk_use, works));
        let locked_out = self.locked_out.into_iter().map(|work| (work.disk_use(), [work].into()));
        for (lock, mut works) in usual.chain(locked_out) {
            // A server's reader must not wait for the purge of one stream.
            let awaited = (cause.kind.is_server() && lock == disk_use).then(|| cause.await_disk());
            let (own_hub, poster, cause) = (hub.clone(), poster.clone(), cause.clone());
            let account = account.cloned();
            hub.tasks.spawn_abortable(async move {
                let (hub, _awaited) = (&own_hub, awaited);
                hub.env.disk().await_vacant(lock).await;
                let _of_account = match &account {
                    Some(account) => account.disk_permits.take(disk_use).await,
                    None => None,
                };
                let work = move |hub: &Arc<Hub>| {
                    Workspace::with(hub, |_, batch| {
                        batch.limit_disk_use(disk_use);
                        batch.posts.works.append(&mut works);
                        batch.deliver_posts(hub, &poster, &cause, hub.env.clock().now());
                    });
                };
                hub.use_disk(disk_use, work).await;
            });
        }
    }
}

/// Divides work among up to so many tasks. Those of different services or lines are independent.
fn divide(mut works: Works, tasks: usize) -> impl Iterator<Item = Works> {
    let len = works.len().div_ceil(tasks).max(TASK_WORKS_MIN);
    std::iter::from_fn(move || match works.len() {
        0 => None,
        left if left <= len => Some(std::mem::take(&mut works)),
        _ => Some(works.drain(..len).collect()),
    })
}

impl Hub {
    /// Runs `work` in a turn at the disk; on a blocking thread while that is slow.
    pub(crate) async fn use_disk(
        self: &Arc<Self>,
        disk_use: DiskUse,
        work: impl FnOnce(&Arc<Self>) + Send + 'static,
    ) {
        self.env.disk().await_vacant(disk_use).await;
        let turn = self.disk_permits.take(disk_use).await;
        if turn.is_none() || !self.env.disk().is_slow() {
            return work(self);
        }
        let hub = self.clone();
        self.tasks.blocking(move || work(&hub)).await;
    }
}

impl Batch {
    /// Sets what this turn may do itself, however quick or slow the disk is.
    pub(crate) fn limit_disk_use(&mut self, most: DiskUse) {
        self.disk_use = Some(most.min(DiskUse::Usual));
    }

    /// What this thread may do now.
    #[inline]
    pub(super) fn most_disk_use(&self, hub: &Hub) -> DiskUse {
        match self.disk_use {
            Some(most) => most,
            None if hub.env.disk().is_slow() => DiskUse::Never,
            None => DiskUse::Usual,
        }
    }
}

/// Gives messages to the service of `endpoint`, and parks those that use the disk more than `most`.
/// Returns whether it has parked any.
pub(super) fn serve(
    (endpoint, service): (&Arc<Endpoint>, Arc<dyn Service>),
    arrivals: &[Arrival<'_>],
    by: &Publisher<'_>,
    most: DiskUse,
    posts: &mut Posts,
) -> bool {
    let (disk, disk_use) = (by.hub.env.disk(), service.disk_use());
    let is_free = disk_use == DiskUse::Never || most != DiskUse::Never && !disk.has_occupied();
    if is_free && endpoint.flags() & flag::PARKED == 0 {
        disk.step(disk_use, || service.take(arrivals, by, posts));
        return false;
    }
    let (mut rest, mut has_parked) = (arrivals, false);
    while !rest.is_empty() {
        let alike;
        let (line, count) = service.line_of(rest);
        (alike, rest) = rest.split_at(count);
        if disk.present(line.disk_use) > most || endpoint.has_parked(line.number) {
            endpoint.park(line, alike, by, posts);
            has_parked = true;
        } else {
            disk.step(line.disk_use, || service.clone().take(alike, by, posts));
        }
    }
    has_parked
}

/// Whether a delivery to `endpoint` may wait for the disk.
#[inline]
pub(super) fn may_wait(endpoint: &Endpoint) -> bool {
    let service = endpoint.service().and_then(std::sync::Weak::upgrade);
    service.is_some_and(|service| service.disk_use() != DiskUse::Never)
}
