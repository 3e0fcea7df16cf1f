//! Repairs a replica whose files are damaged, with the leader's messages.
//!
//! Damage is detected when the store is opened, when a message is read, by the scrub after each
//! start, or by a comparison. A damaged replica does not lead, serve reads or write snapshots, since others would
//! mistake its holes for deleted messages. It keeps its messages until a leader starts sending
//! replacements.

use super::{Entry, Replica};
use crate::jetstream::context::Context;
use crate::jetstream::group::{Group, Transition};
use crate::jetstream::stream::{Store, Stream};
use crate::model::{RetentionPolicy, StreamConfig};
use crate::raft::wire::{AppendEntry, EntryKind};
use crate::store::file::recover::{Damage, Recovered, Remedy};
use crate::store::stream::{Filter, StoreError, StoredMessage};
use crate::store::stream_state::EncodedStreamState;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Marks a stream's folder as damaged over restarts. It holds the first sequence that may be lost.
const MARK: &str = "damaged.idx";
/// The most messages and bytes that the scrub reads per hold of the stream's lock.
const SCRUB_STEP: (usize, usize) = (1024, 256 << 10);
/// The pause after such a step. A smaller step has a part of it.
const SCRUB_PAUSE: Duration = Duration::from_millis(5);

/// Marks the stream as damaged if recovery has found holes. A lost tail needs no mark:
/// the log or a catch-up restores it. Nor do lost tombstones: the snapshot and the log name what is
/// deleted.
pub fn mark_holes(ctx: &Context, dir: &Path, found: &Recovered) {
    let first_lost = |damage: &Damage| match (damage.remedy, damage.seqs) {
        (Remedy::Rewrite | Remedy::Remove, _) | (Remedy::Cut, None) => None,
        (_, Some((first, _))) => Some(first),
        (_, None) => damage.intact_until.checked_add(1),
    };
    let (first, last_seq) =
        (found.damage.iter().filter_map(first_lost).min(), found.totals.last_seq);
    if let Some(first) = first.filter(|first| ctx.is_clustered() && *first <= last_seq) {
        mark(ctx, dir, first);
    }
}

fn mark(ctx: &Context, dir: &Path, first: u64) {
    let (path, first) = (dir.join(MARK), marked(ctx, dir).map_or(first, |old| old.min(first)));
    if let Err(e) = ctx.hub.env.fs().replace(&path, first.to_string().as_bytes(), 0o600) {
        ctx.hub.log.error(format_args!("{}: {e}", path.display()));
    }
}

fn marked(ctx: &Context, dir: &Path) -> Option<u64> {
    let text = ctx.hub.env.fs().read(&dir.join(MARK)).ok()?;
    Some(crate::base::text::parse_u64(&text).unwrap_or(0))
}

/// The sequences of the messages in a log that was just opened.
fn logged_seqs(group: &Group) -> Vec<u64> {
    let entries = group.entries();
    let items = entries.iter().flat_map(AppendEntry::entries);
    let seqs = items.filter(|item| item.kind == EntryKind::Normal).filter_map(|item| {
        let Entry::Message(body) = Entry::decode(item.data)? else { return None };
        body.message(&mut Vec::new()).filter(|it| !it.subject.is_empty())?.last_seq.checked_add(1)
    });
    seqs.collect()
}

/// Whether others than the oldest messages may have been deleted since the snapshot. Upstream and
/// earlier releases compact those without a trace, and if all replicas took that for damage, none
/// could lead.
fn may_have_deleted(config: &StreamConfig, group: &Group) -> bool {
    let deletes =
        |data: &[u8]| matches!(Entry::decode(data), Some(Entry::Purge(_) | Entry::Delete(_)));
    let entries = group.entries();
    let mut items = entries.iter().flat_map(AppendEntry::entries);
    config.retention != RetentionPolicy::Limits
        || config.max_msgs_per_subject > 0
        || config.allow_msg_ttl
        || config.allow_rollup_hdrs
        || items.any(|item| item.kind == EntryKind::Normal && deletes(item.data))
}

/// Whether a message is in the snapshot, and no limit has evicted it since.
fn is_expected(stream: &Stream, snapshot: &EncodedStreamState, seq: u64) -> bool {
    let config = stream.config();
    let evicts = config.max_age.0 > 0 || config.max_msgs > 0 || config.max_bytes > 0;
    (!evicts || seq > stream.state().first_seq)
        && (snapshot.first_seq..=snapshot.last_seq).contains(&seq)
        && !snapshot.deleted.iter().any(|block| block.contains(seq))
}

fn is_damage(error: &StoreError) -> bool {
    match error {
        StoreError::Io(e) => matches!(
            e.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::InvalidData | ErrorKind::NotFound
        ),
        other => matches!(other, StoreError::BadMessage(_)),
    }
}

impl Stream {
    /// Whether this replica waits for its repair.
    pub fn is_damaged(&self) -> bool {
        self.replica.load().as_ref().is_some_and(|replica| replica.is_damaged())
    }

    /// Whether a failed read is no proof that the message is gone. Starts a repair if that helps.
    pub fn may_hide_message(self: &Arc<Self>, error: &StoreError) -> bool {
        self.repair_after(error)
            || matches!(error, StoreError::Closed | StoreError::Io(_)) && !is_damage(error)
    }

    /// Starts a repair if a failed read shows damage and there are other replicas. Returns whether
    /// the message will be readable again. May be called under the stream's lock.
    pub fn repair_after(self: &Arc<Self>, error: &StoreError) -> bool {
        let helps = |replica: Arc<Replica>| {
            is_damage(error) && replica.has_peers() && replica.lost_for_good(error).is_none()
        };
        self.replica().is_some_and(helps) && self.begin_repair()
            // Until the stream is opened again, its files may lack messages that the log has.
            || self.write_error().is_some()
    }

    /// Marks this replica as damaged. Returns whether it has a group to repair it.
    pub(super) fn begin_repair(self: &Arc<Self>) -> bool {
        let (Some(replica), Some(group)) = (self.replica(), self.group()) else { return false };
        let (before, after) = replica.lifecycle.apply(Transition::FindDamage);
        if before != after {
            let (ctx, dir) = (self.ctx.clone(), self.dir());
            self.ctx.tasks.spawn_blocking(move || {
                dir.inspect(|dir| mark(&ctx, dir, 0));
                group.step_down(None);
                group.repeat_leader();
            });
        }
        true
    }

    /// Removes the mark. Blocks.
    pub(super) fn clear_damage_mark(&self) {
        let (Some(dir), fs) = (self.dir(), self.ctx.hub.env.fs()) else { return };
        // If a power cut brought back the marks of all replicas, none could repair the others.
        if fs.remove_file(&dir.join(MARK)).is_ok()
            && let Err(e) = fs.sync_dir(&dir)
        {
            self.ctx.hub.log.error(format_args!("{}: {e}", dir.display()));
        }
    }

    /// Reads all messages once, slowly and in turns with other streams. A store with a sound index opens without reading any, and a
    /// follower might never read them before the other replicas are gone.
    pub(super) fn scrub(self: &Arc<Self>) {
        let (ctx, weak, last) = (self.ctx.clone(), Arc::downgrade(self), self.state().last_seq);
        self.ctx.tasks.spawn_abortable(async move {
            let mut next = Some(1);
            while let Some(seq) = next.filter(|seq| *seq <= last) {
                let _turn = ctx.scrubbing.lock().await;
                let Some(stream) = weak.upgrade() else { return };
                let step = ctx.tasks.blocking(move || stream.scrub_from(seq)).await;
                let (after, share) = step.unwrap_or_default();
                ctx.hub.env.clock().sleep(SCRUB_PAUSE.mul_f64(share)).await;
                next = after;
            }
        });
    }

    /// One step of the scrub. Returns where the next one begins, and its size in whole steps.
    fn scrub_from(self: &Arc<Self>, mut next: u64) -> (Option<u64>, f64) {
        let (mut state, mut message) = (self.lock(), StoredMessage::default());
        let (mut messages, mut bytes, mut size) = (0.0, 0.0, 0.0);
        while size < 1.0 {
            if let Err(error) = state.store.get_mut().load_next(Filter::All, next, &mut message) {
                self.repair_after(&error);
                return (None, size);
            }
            next = message.seq + 1;
            messages += 1.0 / SCRUB_STEP.0 as f64;
            bytes +=
                (message.headers().len() + message.payload().len()) as f64 / SCRUB_STEP.1 as f64;
            size = f64::max(messages, bytes);
        }
        (Some(next), size)
    }
}

impl Replica {
    pub(super) fn is_damaged(&self) -> bool {
        self.lifecycle.is_damaged()
    }

    pub(super) fn has_peers(&self) -> bool {
        self.assignment.load().group.peers.len() > 1
    }

    /// Checks for holes in the store, before the log is replayed. Blocks.
    pub(super) fn check_holes(&self, stream: &Arc<Stream>) {
        self.check_damage_mark(stream);
        self.check_unexplained(stream);
    }

    /// The group, if its logs can supply the store's last messages again. After a power cut every
    /// replica may have holes in what was not synced, also a group's only member.
    fn group_for_replay(&self, stream: &Stream) -> Option<Arc<Group>> {
        self.group().filter(|group| {
            self.has_peers() || logged_seqs(group).pop() >= Some(stream.state().last_seq)
        })
    }

    /// Has the log repeat the messages that may be lost between two blocks. If they were deleted, it
    /// deletes them again. Only the leader has those of the snapshot.
    fn check_unexplained(&self, stream: &Arc<Stream>) -> Option<()> {
        let gaps = match &mut stream.lock().store {
            Store::File(store) => store.take_unexplained(),
            Store::Memory(_) => Vec::new(),
        };
        if gaps.is_empty() || self.is_damaged() {
            return None;
        }
        let group = self.group_for_replay(stream)?;
        let covered = match group.saved_snapshot() {
            Some(snapshot) => {
                let state = EncodedStreamState::decode(&snapshot.data).ok()?;
                let lost = gaps
                    .iter()
                    .map(|gap| *gap.start())
                    .find(|seq| is_expected(stream, &state, *seq));
                if let Some(first) = lost
                    && self.has_peers()
                    && !may_have_deleted(&stream.config(), &group)
                {
                    mark(&stream.ctx, &stream.dir()?, first);
                    self.lifecycle.apply(Transition::FindDamage);
                    return None;
                }
                state.last_seq
            }
            None => logged_seqs(&group).first()? - 1,
        };
        let sound = covered.max(gaps.iter().find(|gap| *gap.end() > covered)?.start() - 1);
        if sound < stream.state().last_seq && stream.rewind(sound) {
            self.warn(&format!(
                "messages may be missing after sequence {sound}, the log repeats them"
            ));
        }
        Some(())
    }

    fn check_damage_mark(&self, stream: &Arc<Stream>) {
        let Some(mut first) = stream.dir().and_then(|dir| marked(&stream.ctx, &dir)) else {
            return;
        };
        let covered = self.group_for_replay(stream).map_or(u64::MAX, |group| {
            match group.saved_snapshot().map(|snapshot| EncodedStreamState::decode(&snapshot.data))
            {
                Some(Ok(state)) => {
                    // Recovery counts the sequences before a hole that had no message as lost, too.
                    if first > state.last_message() {
                        first = first.max(state.last_seq.saturating_add(1));
                    }
                    state.last_seq
                }
                None if group.status().commit > 0 && self.assignment().group.desired.is_none() => 0,
                _ => logged_seqs(&group).first().map_or(u64::MAX, |seq| seq - 1),
            }
        });
        if first > covered && stream.rewind(first - 1) || !self.has_peers() {
            stream.clear_damage_mark();
            self.lifecycle.apply(Transition::DismissDamage);
        } else {
            self.lifecycle.apply(Transition::FindDamage);
        }
    }

    /// Replaces all messages with the leader's. Returns whether it succeeded. Blocks.
    pub(super) async fn repair(self: &Arc<Self>, stream: &Arc<Stream>, group: &Arc<Group>) -> bool {
        self.warn(
            "the files are damaged, and all messages are fetched from the leader. If no replica is \
             sound, docs/recovery.md says how to go on with what is left",
        );
        self.state.lock().opened.note_undated_after(0);
        self.catch_up(stream, group, (0, stream.applied_seq()), group.status().applied).await
    }
}
