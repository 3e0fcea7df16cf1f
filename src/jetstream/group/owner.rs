//! Delivers a group's events to its owner: a stream, a consumer or the meta layer.

use super::actions::Sender;
use super::durability::Flusher;
use super::invariants::checked;
use super::{Drain, Group, LeadershipTransfer, State};
use crate::base::changes::Changes;
use crate::base::disk::DiskUse;
use crate::base::limits::LONG_STEP_TIME;
use crate::base::tasks;
use crate::broker::{Posts, Work, service};
use crate::jetstream::common::overhead::Charge;
use crate::jetstream::common::subjects::META;
use crate::raft::core::{Core, Snapshot};
use crate::raft::log::LogError;
use crate::raft::wire::{AppendEntry, EntryKind, PeerId, PeerState};
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// The maximum entries and bytes in one [`Event::Committed`].
const BATCH_MAX: (usize, usize) = (64, 1 << 20);
/// The most events that a connection's thread delivers before a task takes over.
const CONSECUTIVE_MAX: u32 = 32;
/// After a slow event, tasks deliver the group's events for this many times as long as it took.
const IN_TASKS_FACTOR: u32 = 100;

/// An event for the owner of a group.
#[derive(Clone, Debug)]
pub enum Event {
    /// The owner must replace its state with this snapshot.
    Restore(Snapshot),
    /// These entries are committed. Each comes once, in order.
    Committed(Vec<AppendEntry>),
    /// The group's leader changed or was lost.
    Leader {
        /// The leader, if one is known.
        leader: Option<PeerId>,
        /// Whether this server leads and the owner has received all earlier entries.
        leading: bool,
        /// The current term.
        term: u64,
    },
    /// Entries after this index are younger than this process.
    LeaderAt(u64),
    /// The group lost its quorum.
    QuorumLost,
    /// The group has removed this server.
    Removed,
}

impl Event {
    /// The last log index that the event covers.
    fn end(&self) -> Option<u64> {
        match self {
            Self::Restore(snapshot) => Some(snapshot.index),
            Self::Committed(entries) => entries.last().map(AppendEntry::index),
            _ => None,
        }
    }
}

/// The owner's result for an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyResult {
    /// The event is applied.
    Done,
    /// The event is processed, but a restart must replay the entries after this index.
    UpTo(u64),
    /// The owner is still working; see [`Group::finish_in_task`].
    Later,
    /// The owner cannot read an entry or snapshot. Skipping it would make this member differ from
    /// the others, so the member stops.
    Unreadable,
    /// The owner has left the group or cannot store. The event does not count as applied, so no
    /// snapshot covers it, and no further event follows.
    Stopped,
}

/// The owner of a group.
pub trait Owner: Send + Sync {
    /// Handles an event; the next one follows only when this one is finished. Runs on a
    /// connection's thread and must not block.
    fn on_event(
        self: Arc<Self>,
        group: &Arc<Group>,
        event: Event,
        posts: &mut Posts,
    ) -> ApplyResult;

    /// Whether its events may wait for the disk although the group's log is in memory.
    fn disk_use(&self) -> DiskUse {
        DiskUse::Never
    }

    /// Where the group announces its changes, if the owner waits for those together with its own.
    fn changes(&self) -> Arc<Changes> {
        Arc::default()
    }

    /// Whether the leader may append an entry that another server has forwarded.
    fn admits(&self, _entry: &[u8]) -> bool {
        true
    }

    /// Whether its clients would not notice a planned change of the leader, which this server is. Blocks.
    fn may_move(&self) -> bool {
        false
    }

    /// Whether this follower would serve at once if it were elected. Blocks.
    fn could_lead(&self) -> bool {
        true
    }

    /// The owner's state after all delivered events; `None` if it is unavailable.
    fn snapshot(&self) -> Option<Vec<u8>>;

    /// Makes the state that the last snapshot describes durable. Blocks.
    ///
    /// # Errors
    /// On an I/O error.
    fn save(&self) -> io::Result<()>;

    /// Entries and bytes of the log above which a snapshot is worth its cost.
    fn log_max(&self) -> (u64, u64);

    /// An empty part of the budget that the log's memory counts against.
    fn log_memory(&self) -> Option<Charge> {
        None
    }

    /// Stops taking requests and answers those that it has, before a planned transfer. May block.
    fn drain<'a>(&'a self, _: &'a LeadershipTransfer) -> Drain<'a> {
        Box::pin(async {})
    }

    /// Whether the next event waits until a snapshot is written. Only for an owner that finishes
    /// every event on a blocking thread.
    fn waits_for_snapshots(&self) -> bool {
        false
    }
}

crate::base::debug_by_name!(Owner);

/// A queued event.
#[derive(Debug)]
enum Waiting {
    Event(Event),
    /// Entries from the first to the last index.
    Commit(u64, u64),
    /// A moment between two events, for a snapshot.
    Pause,
}

/// Events that the owner has yet to get.
#[derive(Debug, Default)]
pub struct EventQueue {
    waiting: VecDeque<Waiting>,
    /// An event is being delivered, or its delivery is scheduled.
    busy: bool,
    /// The last index of the event in progress.
    end: Option<u64>,
    consecutive: u32,
}

impl EventQueue {
    /// A paused queue that starts with the log's snapshot, if there is one.
    pub fn beginning_with(snapshot: Option<Snapshot>) -> Self {
        let waiting = snapshot.into_iter().map(|it| Waiting::Event(Event::Restore(it))).collect();
        Self { waiting, busy: true, ..Self::default() }
    }

    /// Allows event delivery to start.
    pub fn allow(&mut self) {
        self.busy = false;
    }

    pub fn add(&mut self, event: Event) {
        self.waiting.push_back(Waiting::Event(event));
    }

    pub fn add_pause(&mut self) {
        self.waiting.push_back(Waiting::Pause);
    }

    pub fn commit(&mut self, first: u64, last: u64) {
        match self.waiting.back_mut() {
            Some(Waiting::Commit(_, end)) if *end + 1 == first => *end = last,
            _ => self.waiting.push_back(Waiting::Commit(first, last)),
        }
    }

    /// Whether the caller must start delivering events.
    pub fn begin(&mut self) -> bool {
        !self.waiting.is_empty() && !std::mem::replace(&mut self.busy, true)
    }
}

/// The snapshot embedded in an entry. A group's first leader uses one to share state that the
/// others lack.
fn embedded_snapshot(entry: &AppendEntry) -> Option<Snapshot> {
    let is_snapshot = |kind| matches!(kind, EntryKind::Snapshot | EntryKind::OldSnapshot);
    let item = entry.control_entries().find(|item| is_snapshot(item.kind))?;
    let data = entry.bytes().slice_ref(item.data);
    let (term, index) = (entry.header.term, entry.index());
    Some(Snapshot { term, index, peers: PeerState::default(), data })
}

impl State {
    /// An entry of the log.
    pub(super) fn entry(&mut self, index: u64) -> Result<AppendEntry, LogError> {
        match (self.recent.get(index), &mut self.log) {
            (Some(entry), _) => Ok(entry.clone()),
            (None, Some(log)) => log.load(index),
            (None, None) => Err(LogError::NoPeers),
        }
    }

    /// The owner's next event.
    fn next_event(&mut self) -> Result<Option<Event>, LogError> {
        let mut event = None;
        while event.is_none()
            && let Some(waiting) = self.events.waiting.pop_front()
        {
            event = match waiting {
                Waiting::Event(event) => Some(event),
                Waiting::Pause => Some(Event::Committed(Vec::new())),
                Waiting::Commit(first, last) => {
                    // A later entry brings the leader's snapshot, which covers the entries that the
                    // log no longer has.
                    self.committed(first.max(self.core.snapshot().index + 1), last)?
                }
            };
        }
        self.events.busy = event.is_some();
        if event.is_none() {
            self.events.consecutive = 0;
        }
        self.events.end = event.as_ref().and_then(Event::end);
        Ok(event)
    }

    /// Builds one event from the start of this index range, and requeues the rest.
    fn committed(&mut self, first: u64, last: u64) -> Result<Option<Event>, LogError> {
        let (mut entries, mut bytes, mut next) = (Vec::new(), 0, first);
        let mut event = None;
        while next <= last && entries.len() < BATCH_MAX.0 && bytes < BATCH_MAX.1 {
            let entry = self.entry(next)?;
            assert_eq!(entry.index(), next, "committed entries are applied in order");
            if entry.control_entries().any(|item| matches!(item.kind, EntryKind::Unknown(_))) {
                if entries.is_empty() {
                    return Err(LogError::Unreadable);
                }
                break;
            }
            if let Some(snapshot) = embedded_snapshot(&entry) {
                if entries.is_empty() {
                    event = Some(Event::Restore(snapshot));
                    next += 1;
                }
                break;
            }
            bytes += entry.bytes().len();
            entries.push(entry);
            next += 1;
        }
        if next <= last {
            self.events.waiting.push_front(Waiting::Commit(next, last));
        }
        Ok(event.or((!entries.is_empty()).then_some(Event::Committed(entries))))
    }
}

/// Delivers events to the owner, after the replies to peers have left.
#[derive(Debug)]
pub struct EventDispatcher {
    group: Weak<Group>,
    sender: Arc<Sender>,
    flusher: Arc<Flusher>,
    /// Until when events stay off connections' threads; see [`crate::base::Mono`]. One route carries
    /// the traffic of all groups, and nobody reads it while its thread applies an event.
    in_tasks_until: AtomicU64,
}

impl EventDispatcher {
    pub fn new(group: &Weak<Group>, disk_use: DiskUse) -> Arc<Self> {
        let sender = Arc::new(Sender(group.clone(), disk_use));
        let flusher = Arc::new(Flusher(group.clone()));
        Arc::new(Self { group: group.clone(), sender, flusher, in_tasks_until: AtomicU64::new(0) })
    }

    pub fn group(&self) -> Weak<Group> {
        self.group.clone()
    }

    pub fn sender(&self) -> Arc<Sender> {
        self.sender.clone()
    }

    pub fn flusher(&self) -> Arc<Flusher> {
        self.flusher.clone()
    }
}

impl Work for EventDispatcher {
    fn disk_use(&self) -> DiskUse {
        match self.sender.1 {
            DiskUse::Usual => DiskUse::Usual,
            own => {
                let owner = self.group.upgrade().and_then(|group| group.owner.upgrade());
                owner.map_or(own, |owner| owner.disk_use().max(own))
            }
        }
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        let Some(group) = self.group.upgrade() else { return };
        let until = self.in_tasks_until.load(Ordering::Relaxed);
        match until > 0 && group.ctx.hub.env.clock().now().0 < until {
            true => group.deliver_in_task(),
            false => group.deliver_event(posts),
        }
    }
}

/// Delivers an event in the task that was started for it.
struct InTask(Arc<Group>);

impl Work for InTask {
    fn disk_use(&self) -> DiskUse {
        self.0.dispatcher.disk_use()
    }

    fn run(self: Arc<Self>, posts: &mut Posts) {
        self.0.deliver_event(posts);
    }
}

impl Group {
    /// The number of committed entries that the owner has yet to get.
    pub fn queued_entries(&self) -> usize {
        let entries = |waiting: &Waiting| match waiting {
            Waiting::Commit(first, last) => (last + 1).saturating_sub(*first) as usize,
            Waiting::Event(_) | Waiting::Pause => 0,
        };
        self.state.lock().events.waiting.iter().map(entries).sum()
    }

    /// Delivers one event.
    fn deliver_event(self: &Arc<Self>, posts: &mut Posts) {
        let event = {
            let mut state = self.state.lock();
            if state.log.is_none() {
                return;
            }
            match checked(|| state.next_event()) {
                Ok(Ok(event)) => event,
                Ok(Err(error)) => return self.fail(&mut state, &error),
                Err(problem) => return self.abort_locked(&mut state, &problem),
            }
        };
        let (Some(event), Some(owner)) = (event, self.owner.upgrade()) else { return };
        if matches!(&event, Event::Committed(entries) if entries.is_empty()) {
            return self.finish_event(ApplyResult::Done, posts);
        }
        let clock = self.ctx.hub.env.clock();
        let began = clock.now();
        let outcome = checked(|| owner.on_event(self, event, posts));
        let took = clock.now().since(began);
        if took >= LONG_STEP_TIME {
            let until = began.after(took * IN_TASKS_FACTOR);
            self.dispatcher.in_tasks_until.fetch_max(until.0, Ordering::Relaxed);
        }
        match outcome {
            Ok(result) => self.finish_event(result, posts),
            Err(problem) => self.abort(&problem),
        }
    }

    /// The owner has finished an event.
    fn finish_event(self: &Arc<Self>, result: ApplyResult, posts: &mut Posts) {
        let applied = match result {
            ApplyResult::Later | ApplyResult::Stopped => return,
            ApplyResult::Unreadable => {
                return self.fail(&mut self.state.lock(), &LogError::Unreadable);
            }
            ApplyResult::Done => None,
            ApplyResult::UpTo(applied) => Some(applied),
        };
        let next = self.drive(posts, |state, now| {
            if let Some(end) = state.events.end.take() {
                self.note_progress(now);
                state.core.processed(end, applied.unwrap_or(end));
                state.recent.forget(end);
            }
            // Stay busy, so that no other thread starts delivering.
            state.events.consecutive += 1;
            state.events.consecutive
        });
        if let Err(problem) = checked(|| self.compact_if_needed()) {
            return self.abort(&problem);
        }
        match next {
            None => {}
            Some(row)
                if row % CONSECUTIVE_MAX != 0 && !self.ctx.hub.env.buggify("event in a task") =>
            {
                posts.later(self.dispatcher.clone());
            }
            Some(_) => self.deliver_in_task(),
        }
    }

    fn deliver_in_task(self: &Arc<Self>) {
        let group = self.clone();
        self.ctx.tasks.spawn(async move {
            let work = Arc::new(InTask(group.clone()));
            service::publish(&group.ctx.hub, group.endpoint(), |posts| posts.later(work));
        });
    }

    /// Finishes the current event in a blocking task. The owner returns this function's result.
    pub fn finish_in_task(
        self: &Arc<Self>,
        task: impl Future<Output = ApplyResult> + Send + 'static,
    ) -> ApplyResult {
        let group = self.clone();
        self.spawn_task(async move {
            let mut result = ApplyResult::Stopped;
            if tasks::panics(async { result = task.await }).await {
                return group.abort("its owner has panicked");
            }
            service::publish(&group.ctx.hub, group.endpoint(), |posts| {
                group.finish_event(result, posts)
            });
        });
        ApplyResult::Later
    }

    /// Runs a blocking task of the owner. It takes turns with those of other groups, at each of its waits.
    pub(in crate::jetstream) fn spawn_task(&self, task: impl Future<Output = ()> + Send + 'static) {
        // All others wait for the meta group, and those in memory must not wait for a stalled disk.
        match self.name == META || self.disk_use == DiskUse::Never {
            true => self.ctx.tasks.spawn_blocking_task(task),
            false => self.ctx.replicas.spawn_in_steps(task),
        }
    }

    /// On a follower, repeats the leader event, so that the owner can act between two events.
    pub fn repeat_leader(&self) {
        self.drive_outside_delivery(|state, _| {
            let (leader, term) = (state.core.leader(), state.core.term());
            if !state.core.is_leader() {
                state.events.add(Event::Leader { leader, leading: false, term });
            }
        });
    }

    /// After a log failure, notifies the owner that it does not lead.
    pub(super) fn report_failure(&self, term: u64) {
        let (group, owner) = (self.dispatcher.group(), self.owner.clone());
        self.ctx.tasks.spawn(async move {
            let (Some(group), Some(owner)) = (group.upgrade(), owner.upgrade()) else { return };
            service::publish(&group.ctx.hub, group.endpoint(), |posts| {
                owner.on_event(&group, Event::Leader { leader: None, leading: false, term }, posts);
            });
        });
    }

    /// The unapplied entries, committed or not, for an owner that continues unreplicated.
    pub fn unapplied(&self) -> Vec<AppendEntry> {
        self.entries_after(Core::applied)
    }

    /// All entries of the log. Blocks.
    pub fn entries(&self) -> Vec<AppendEntry> {
        self.entries_after(|core| core.snapshot().index)
    }

    fn entries_after(&self, index: fn(&Core) -> u64) -> Vec<AppendEntry> {
        let mut state = self.state.lock();
        let indexes = index(&state.core) + 1..=state.core.last().index;
        indexes.map_while(|index| state.entry(index).ok()).collect()
    }
}
