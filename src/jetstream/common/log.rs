//! Runs the server's log, which has the entries of all Raft groups and the writes of all other streams and
//! consumers. One job at a time writes and syncs it; what arrives meanwhile is the next batch.
//!
//! Whatever tells a client or a peer of a change waits in one queue, until the log is synced up to the change's
//! position. The job that has synced sends that output, while the next one syncs.
//!
//! Before that, it brings the files that lag behind the log up to date, without a sync. So after a mere kill they
//! have all that was acknowledged, and upstream's server can start on the store of a single server.
//!
//! Early acknowledgements wait in the same queue, but only for the writes ([`WRITTEN`]).
//!
//! After an error the job tries again, and the output goes on waiting.

use super::context::{Context, concerns_all_streams};
use crate::base::disk::DiskUse;
use crate::base::fs::WriteBehind;
use crate::base::histogram::Underway;
use crate::base::host::cache_id;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::Sort as _;
use crate::base::tally::Reservation;
use crate::broker::{Endpoint, Posts, service};
use crate::raft::log::Layout;
use crate::store::file::files::FileError;
use crate::store::redo::RedoLog;
use crate::store::wal::Wal;
use arc_swap::ArcSwapOption;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How often the log's space is looked at, and how long after an error.
const RECLAIM_EVERY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// A full segment cuts the first time short, down to this.
const RECLAIM_PAUSE: Duration = Duration::from_millis(5);
/// A shorter `sync_interval` would keep an idle server busy.
const SYNC_DELAY_MIN: Duration = Duration::from_millis(10);
/// The pause after a failed sync doubles from the first time to the second.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// The time from a write to the sync of its file, which lets the log drop its record.
pub const CHECKPOINT_DELAY: Duration = Duration::from_secs(1);
/// The position of output that waits until the changes so far are written, but not for their sync.
pub const WRITTEN: u64 = 0;

/// The log of a running server. A single server has none if there was no room for one.
#[derive(Debug)]
pub struct ServerLog {
    open: OnceLock<Arc<RedoLog>>,
    queue: Mutex<Queue>,
    /// No output waits for this position or an earlier one. It changes under the queue's lock.
    released: AtomicU64,
    /// Why the last sync has failed.
    failure: ArcSwapOption<String>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<Output>,
    lagging: Vec<Arc<dyn LaggingFiles>>,
    /// The highest position that has to be synced.
    wanted: u64,
    is_syncing: bool,
    is_releasing: bool,
    /// Whether [`WRITTEN`] was asked for since the releasing job last looked.
    wants_writes: bool,
    is_closed: bool,
    /// The last pause after a failed sync.
    pause: Duration,
}

/// Files that lack changes which the log has.
pub trait LaggingFiles: Send + Sync + std::fmt::Debug {
    /// Writes the changes, now that the log is durable up to `synced`. Returns false if that has to wait for a later
    /// sync. Blocks.
    fn write(&self, synced: u64) -> bool;
}

/// Messages and work that wait for a sync.
#[derive(Debug)]
pub struct Output {
    /// The [`Wal::position`] that has to be durable first.
    pub position: u64,
    /// Outputs of one sender leave together, in the order of their arrival.
    pub sender: Sender,
    /// The endpoint that publishes it.
    pub by: Arc<Endpoint>,
    /// The messages and the work.
    pub posts: Posts,
    /// When the messages arrived that it acknowledges.
    pub acks: Underway,
    /// Its part in a budget.
    pub held: Option<Reservation>,
    /// The files that must have taken their writes. It is dropped if they have not.
    pub files: Option<WriteBehind>,
}

/// Whose output it is. Messages that leave together also wait together for a congested route, so accounts share
/// no sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sender {
    /// The Raft groups of the account whose name has this hash. Their work runs at once, since it sends their answers.
    Groups(u64),
    /// The streams, consumers and API of the account with this id. Work that may wait for the disk, or for a stream, goes to tasks.
    Account(u64),
}

impl Default for ServerLog {
    fn default() -> Self {
        Self {
            open: OnceLock::new(),
            queue: Mutex::new(Rank::Leaf, Queue::default()),
            released: 0.into(),
            failure: ArcSwapOption::empty(),
        }
    }
}

impl ServerLog {
    /// The log, for the folders of streams and consumers.
    pub fn redo(&self) -> Option<&Arc<RedoLog>> {
        self.open.get()
    }

    /// The log itself.
    pub fn wal(&self) -> Option<&Arc<Wal>> {
        self.redo().map(|redo| redo.wal())
    }

    /// Whether output that depends on the changes up to `position` may leave at once, and overtakes none.
    pub fn is_released(&self, position: u64) -> bool {
        position <= self.released.load(Ordering::Acquire)
    }

    /// The error of the last sync, until one succeeds.
    pub fn failure(&self) -> Option<Arc<String>> {
        self.wal().filter(|wal| wal.is_failing()).and_then(|_| self.failure.load_full())
    }

    /// Makes the changes up to `position` durable. Blocks.
    ///
    /// # Errors
    /// If the sync fails.
    pub fn sync(&self, position: u64) -> Result<(), FileError> {
        self.wal().filter(|wal| wal.synced() < position).map_or(Ok(()), |wal| wal.sync())
    }

    /// Drops the records of a stream's folder, which has just been removed or renamed. Blocks.
    ///
    /// # Errors
    /// If that cannot be synced.
    pub fn forget(&self, dir: &Path) -> io::Result<()> {
        self.redo().map_or(Ok(()), |redo| redo.forget(dir)).map_err(io::Error::other)
    }

    /// Has `files` written before any output leaves whose position is taken after this call.
    pub fn write_before_output(&self, files: Arc<dyn LaggingFiles>) {
        let mut queue = self.queue.lock();
        if !queue.is_closed {
            return queue.lagging.push(files);
        }
        // The owner of the files may take locks when it is dropped.
        drop(queue);
    }

    /// Drops the output that waits, and ends the syncs, before the log is closed.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        let waiting = (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.lagging));
        drop(queue);
        drop(waiting);
    }
}

impl Context {
    /// Calls `work` with the logs of this server's store.
    pub fn with_layout<R>(&self, work: impl FnOnce(&Layout<'_>) -> R) -> R {
        work(&Layout {
            env: &self.hub.env,
            store: &self.dir,
            dir: self.system_dir(),
            boot: cache_id(&self.hub.env, &self.dir),
            keys: &|owner| self.keys(owner),
            warn: &|text| self.hub.log.warn(text),
        })
    }

    /// Makes this the server's log, before any stream is opened.
    pub fn use_log(&self, wal: &Arc<Wal>) {
        self.log.open.get_or_init(|| RedoLog::new(&self.hub.env, wal, &self.dir));
    }

    /// Has the changes up to `position` synced. Never blocks.
    pub fn sync_soon(self: &Arc<Self>, position: u64) {
        self.request_sync(position, None);
    }

    /// Sends `output` once its position is durable. Never blocks.
    pub fn send_after_sync(self: &Arc<Self>, output: Output) {
        self.request_sync(output.position, Some(output));
    }

    fn request_sync(self: &Arc<Self>, position: u64, output: Option<Output>) {
        let mut queue = self.log.queue.lock();
        if queue.is_closed {
            // The output's work may take locks when it is dropped.
            return drop(queue);
        }
        if position == WRITTEN {
            queue.waiting.extend(output);
            queue.wants_writes = true;
            let is_first = !std::mem::replace(&mut queue.is_releasing, true);
            drop(queue);
            if is_first {
                let ctx = self.clone();
                self.tasks.spawn_blocking(move || {
                    ctx.log.wal().into_iter().for_each(|wal| ctx.release(wal))
                });
            }
            return;
        }
        if let Some(output) = output {
            // The sender's next output must wait behind this one.
            self.log.released.fetch_min(position.saturating_sub(1), Ordering::AcqRel);
            queue.waiting.push(output);
        }
        queue.wanted = queue.wanted.max(position);
        let is_first = !std::mem::replace(&mut queue.is_syncing, true);
        drop(queue);
        if is_first {
            self.spawn_sync();
        }
    }

    fn spawn_sync(self: &Arc<Self>) {
        let ctx = self.clone();
        self.tasks.spawn_blocking(move || ctx.sync_and_release());
    }

    /// Syncs until there is output to send, or nothing more is wanted. Blocks.
    fn sync_and_release(self: &Arc<Self>) {
        let Some(wal) = self.log.wal() else { return };
        loop {
            if self.log.queue.lock().wanted > wal.synced()
                && let Err(error) = self.latencies.time_sync(self.hub.env.clock(), || wal.sync())
            {
                return self.sync_failed(wal, error);
            }
            let mut queue = self.log.queue.lock();
            let has_failed = !std::mem::take(&mut queue.pause).is_zero();
            let has_more = queue.wanted > wal.synced();
            let has_work = !queue.waiting.is_empty() || !queue.lagging.is_empty();
            let releases = !queue.is_releasing && (!has_more || has_work);
            (queue.is_syncing, queue.is_releasing) = (has_more, queue.is_releasing || releases);
            drop(queue);
            if has_failed {
                self.log.failure.store(None);
                self.hub.log.info(format_args!("JetStream's disk works again"));
            }
            match (has_more, releases) {
                (true, false) => continue,
                (false, false) => return,
                (true, true) => self.spawn_sync(),
                (false, true) => {}
            }
            return self.release(wal);
        }
    }

    /// Sends the output whose position is durable, until there is none.
    fn release(self: &Arc<Self>, wal: &Wal) {
        loop {
            let mut queue = self.log.queue.lock();
            let synced = wal.synced();
            queue.wants_writes = false;
            // Later output may depend on writes that are queued meanwhile.
            let mut due: Vec<_> =
                queue.waiting.extract_if(.., |it| it.position <= synced).collect();
            if !queue.lagging.is_empty() {
                let mut lagging = std::mem::take(&mut queue.lagging);
                drop(queue);
                lagging.retain(|files| !files.write(synced));
                queue = self.log.queue.lock();
                queue.lagging.append(&mut lagging);
            }
            let positions = due.iter().chain(&queue.waiting).map(|it| it.position);
            let first =
                positions.filter(|position| (WRITTEN + 1..=synced).contains(position)).min();
            self.log.released.store(first.map_or(synced, |it| it - 1), Ordering::Release);
            // A sync that has ended meanwhile has left its output to this job.
            let goes_on =
                !due.is_empty() || first.is_some() || queue.wants_writes || wal.synced() > synced;
            queue.is_releasing = goes_on;
            drop(queue);
            if !goes_on {
                return;
            }
            let has_entries =
                |it: &Output| it.position == WRITTEN && matches!(it.sender, Sender::Groups(_));
            if due.iter().any(has_entries)
                && let Err(error) = wal.flush_unless_synced()
            {
                // Such a log takes no more.
                self.ends_after(wal, error);
                due.retain(|it| !has_entries(it));
            }
            // A stream that has just left its group may have told another thread of its writes.
            due.retain(|it| it.files.as_ref().is_none_or(|files| files.write_queued().is_ok()));
            due.order_by_key(|output| output.sender);
            for some in due.chunk_by_mut(|one, next| one.sender == next.sender) {
                if catch_unwind(AssertUnwindSafe(|| self.send_together(some))).is_err() {
                    self.hub.log.error(format_args!(
                        "Sending JetStream's answers after a sync has panicked"
                    ));
                }
            }
        }
    }

    fn send_together(&self, outputs: &mut [Output]) {
        let (hub, sender, by) = (&self.hub, outputs[0].sender, outputs[0].by.clone());
        let fill = &mut |posts: &mut Posts| {
            for output in &mut *outputs {
                output.acks.end(u64::MAX, || hub.env.clock().now(), &self.latencies.ack);
                output.held = None;
                posts.append(std::mem::take(&mut output.posts));
            }
        };
        match sender {
            Sender::Groups(_) => service::publish(hub, &by, fill),
            Sender::Account(_) => service::publish_using(hub, &by, DiskUse::Never, fill),
        }
    }

    /// Tries again after a pause, if the log can. Otherwise JetStream has to start anew.
    #[cold]
    fn sync_failed(self: &Arc<Self>, wal: &Wal, error: FileError) {
        let text = error.to_string();
        if self.ends_after(wal, error) {
            return;
        }
        let mut queue = self.log.queue.lock();
        let (is_first, pause) =
            (queue.pause.is_zero(), (queue.pause * 2).clamp(RETRY_AFTER.0, RETRY_AFTER.1));
        queue.pause = pause;
        drop(queue);
        if is_first {
            self.hub
                .log
                .error(format_args!("JetStream cannot write its log, and keeps trying: {text}"));
        }
        self.log.failure.store(Some(Arc::new(text)));
        let ctx = self.clone();
        self.tasks.spawn_abortable(async move {
            ctx.hub.env.clock().sleep(pause).await;
            ctx.spawn_sync();
        });
    }

    /// Shuts JetStream down if the log cannot go on after this error. Returns whether it cannot.
    fn ends_after(self: &Arc<Self>, wal: &Wal, error: FileError) -> bool {
        if self.log.queue.lock().is_closed {
            return true;
        }
        let FileError::Io { source, .. } = error else { return false };
        let ends = wal.is_closed() || wal.is_failing() && concerns_all_streams(&source);
        if ends {
            self.disk_failed("", &source);
        }
        ends
    }

    /// Syncs the log and frees its space, forever. `thin_out` may block, and is called before space is freed.
    pub async fn tend_log(self: Arc<Self>, thin_out: impl Fn() + Send + Sync + 'static) {
        let (Some(wal), clock) = (self.log.wal(), self.hub.env.clock()) else { return };
        let sync = async {
            let delay = self.options.load().ack_sync_delay().max(SYNC_DELAY_MIN);
            loop {
                clock.sleep(delay).await;
                if wal.rest() || wal.is_failing() {
                    self.sync_soon(wal.position());
                }
            }
        };
        let thin_out = Arc::new(thin_out);
        let reclaim = async {
            loop {
                clock.sleep(RECLAIM_PAUSE).await;
                clock.timeout(RECLAIM_EVERY.0, wal.segment_full()).await;
                let (ctx, own, thin_out, now) =
                    (self.clone(), wal.clone(), thin_out.clone(), clock.now());
                let reclaim = move || {
                    thin_out();
                    own.reclaim(now).map_err(|error| ctx.reclaim_failed(&own, error))
                };
                if wal.needs_reclaim(now) && self.tasks.blocking(reclaim).await != Some(Ok(())) {
                    clock.sleep(RECLAIM_EVERY.1).await;
                }
            }
        };
        tokio::join!(sync, reclaim);
    }

    fn reclaim_failed(self: &Arc<Self>, wal: &Wal, error: FileError) {
        let text = error.to_string();
        if !self.ends_after(wal, error) && !wal.is_failing() {
            self.hub.log.warn(format_args!("RAFT The shared log cannot free space: {text}"));
        }
    }
}
