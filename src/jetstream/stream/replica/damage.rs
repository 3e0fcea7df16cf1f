//! Which messages of a replica are damaged.
//!
//! Damage is found when the store is opened, when a message is read, by the scrub, or by a comparison. Until
//! its [repair](super::repair), a replica does not lead, serve reads or write snapshots, since others would
//! mistake its holes for deleted messages. It does serve its sound records to the other members.
//!
//! An only copy has nobody to ask, so it gives its damaged messages up, and reports them as lost.

use super::{Entry, Replica};
use crate::base::text::parse_u64;
use crate::jetstream::context::Context;
use crate::jetstream::group::{Group, Transition};
use crate::jetstream::stream::{Store, Stream};
use crate::model::{RetentionPolicy, StreamConfig};
use crate::raft::wire::{AppendEntry, EntryKind};
use crate::store::file::recover::{self, Recovered, Remedy};
use crate::store::file::state::Gaps;
use crate::store::stream::StoreError;
use crate::store::stream_state::{DeleteBlock, EncodedStreamState};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// In the stream's folder: the sequences whose damaged records have left the files, as `5-5 70-79`.
const MARK: &str = "damaged.idx";

/// What a replica has to repair.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The sequences whose messages may be lost.
    pub seqs: Gaps,
    /// A file is unreadable, and it is not known yet which messages that concerns.
    pub is_unlocated: bool,
    /// A comparison has found this replica to be wrong.
    pub differs: bool,
}

impl Damage {
    pub fn of(seqs: Gaps) -> Self {
        Self { seqs, ..Self::default() }
    }

    /// The damage that has made a read fail, if any.
    pub fn behind(error: &StoreError) -> Option<Self> {
        match error {
            StoreError::BadMessage(seq) => Some(Self::of(Gaps::of(*seq, *seq))),
            _ => error.is_damage().then(|| Self { is_unlocated: true, ..Self::default() }),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.seqs.is_empty() && !self.is_unlocated && !self.differs
    }

    pub fn add(&mut self, other: &Self) {
        self.seqs = self.seqs.union(&other.seqs);
        self.is_unlocated |= other.is_unlocated;
        self.differs |= other.differs;
    }

    /// Those of `seqs` for which the lack of a message does not prove its removal.
    pub fn doubted(&self, seqs: &Gaps) -> Gaps {
        if self.differs { seqs.clone() } else { seqs.within(&self.seqs) }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.seqs.bounds(), self.seqs.len()) {
            (None, _) if self.differs => f.write_str("differs from its leader"),
            (None, _) => f.write_str("has a damaged file"),
            (Some((seq, _)), 1) => write!(f, "has damage at sequence {seq}"),
            (Some((first, last)), count) => {
                write!(f, "has damage at {count} sequences from {first} to {last}")
            }
        }
    }
}

/// Marks the sequences at which recovery has found holes. A lost tail needs no mark: the log or a catch-up
/// restores it. Nor do lost tombstones: the snapshot and the log name what is deleted.
pub fn mark_holes(ctx: &Context, dir: &Path, found: &Recovered) {
    let lost = |damage: &recover::Damage| match (damage.remedy, damage.seqs) {
        (Remedy::Rewrite | Remedy::Remove, _) | (Remedy::Cut, None) => None,
        (_, Some(seqs)) => Some(seqs),
        (_, None) => Some((damage.intact_until.checked_add(1)?, u64::MAX)),
    };
    if ctx.is_clustered() {
        let seqs = Gaps::from_iter(found.damage.iter().filter_map(lost));
        mark(ctx, dir, &seqs.within(&Gaps::of(1, found.totals.last_seq)));
    }
}

fn mark(ctx: &Context, dir: &Path, seqs: &Gaps) {
    if seqs.is_empty() {
        return;
    }
    let (path, all) = (dir.join(MARK), marked(ctx, dir).union(seqs));
    let ranges = Vec::from_iter(all.ranges().iter().map(|(first, last)| format!("{first}-{last}")));
    if let Err(e) = ctx.hub.env.fs().replace(&path, ranges.join(" ").as_bytes(), 0o600) {
        ctx.hub.log.error(format_args!("{}: {e}", path.display()));
    }
}

/// The marked sequences. A range without an end goes up to the last one, and an unreadable one has all.
fn marked(ctx: &Context, dir: &Path) -> Gaps {
    let Ok(text) = ctx.hub.env.fs().read(&dir.join(MARK)) else { return Gaps::default() };
    let range = |text: &[u8]| {
        let mut ends = text.splitn(2, |byte| *byte == b'-').map(parse_u64);
        Some((ends.next()??.max(1), ends.next().unwrap_or(Some(u64::MAX))?))
            .filter(|it| it.0 <= it.1)
    };
    text.split(|byte| *byte == b' ').map(|it| range(it).unwrap_or((1, u64::MAX))).collect()
}

/// The sequences of the messages in a log that was just opened.
pub(super) fn logged_seqs(group: &Group) -> Vec<u64> {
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

/// The sequences whose messages were gone when the log's snapshot was taken.
pub(super) fn removed_by_snapshot(group: &Group) -> Gaps {
    let state = group.saved_snapshot().and_then(|it| EncodedStreamState::decode(&it.data).ok());
    let Some(state) = state else { return Gaps::default() };
    let mut ranges = vec![(1, state.first_seq.saturating_sub(1))];
    for block in &state.deleted {
        match block {
            DeleteBlock::Set(set) => ranges.extend(set.runs()),
            DeleteBlock::Run { .. } => ranges.extend(block.bounds()),
            DeleteBlock::List(seqs) => ranges.extend(seqs.iter().map(|seq| (*seq, *seq))),
        }
    }
    Gaps::from_iter(ranges)
}

/// Whether a message is in the snapshot, and no limit has evicted it since.
fn is_expected(stream: &Stream, snapshot: &EncodedStreamState, seq: u64) -> bool {
    let config = stream.config();
    let evicts = config.max_age.0 > 0 || config.max_msgs > 0 || config.max_bytes > 0;
    (!evicts || seq > stream.state().first_seq)
        && (snapshot.first_seq..=snapshot.last_seq).contains(&seq)
        && !snapshot.deleted.iter().any(|block| block.contains(seq))
}

impl Stream {
    /// Whether this replica waits for its repair.
    pub fn is_damaged(&self) -> bool {
        self.replica.load().as_ref().is_some_and(|replica| replica.is_damaged())
    }

    /// Whether a failed read is no proof that the message is gone. Starts a repair if that helps.
    pub fn may_hide_message(self: &Arc<Self>, error: &StoreError) -> bool {
        self.repair_after(error)
            || matches!(error, StoreError::Closed | StoreError::Io(_)) && !error.is_damage()
    }

    /// Deals with the damage that a failed read shows. Returns whether the message will be readable
    /// again. May be called under the stream's lock.
    pub fn repair_after(self: &Arc<Self>, error: &StoreError) -> bool {
        Damage::behind(error).is_some_and(|damage| self.meet(damage))
            // Until the stream is opened again, its files may lack messages that the log has.
            || self.write_error().is_some()
    }

    pub(super) fn is_only_copy(&self) -> bool {
        self.replica().is_none_or(|replica| !replica.has_peers())
    }

    /// Has damage repaired, or else given up. Returns whether it is repaired. May be called under the stream's lock.
    pub(super) fn meet(self: &Arc<Self>, damage: Damage) -> bool {
        if !self.is_only_copy() {
            return self.begin_repair(damage);
        }
        if !self.is_giving_up.swap(true, Ordering::AcqRel) {
            let stream = self.clone();
            self.spawn_blocking(move || {
                stream.check(&if damage.is_unlocated {
                    Gaps::of(1, u64::MAX)
                } else {
                    damage.seqs
                });
                stream.is_giving_up.store(false, Ordering::Release);
            });
        }
        false
    }

    /// Reads all messages. Damaged ones are given up when this returns, unless other replicas may repair them.
    pub(in crate::jetstream) async fn check_all(self: &Arc<Self>) {
        let stream = self.clone();
        _ = self.ctx.tasks.blocking(move || stream.check(&Gaps::of(1, u64::MAX))).await;
    }

    /// Like [`Stream::check_all`], if any of these messages is damaged. Blocks.
    fn check(self: &Arc<Self>, seqs: &Gaps) {
        let seqs = seqs.within(&Gaps::of(1, self.state().last_seq));
        let damaged = self.read_in_steps(&seqs, &mut |_| ()).unwrap_or_default();
        // After a write error, the files may lack messages that the log has.
        if damaged.is_empty() || self.write_error().is_some() {
            return;
        }
        if !self.is_only_copy() {
            self.begin_repair(Damage::of(damaged));
            return;
        }
        let lost = Damage::of(self.give_up_damaged());
        if let Some(account) = self.account.upgrade().filter(|_| !lost.is_empty()) {
            self.ctx.hub.log.warn(format_args!(
                "Stream '{} > {}' {lost}, and goes on without these since it has no other replica",
                account.account.name, self.name
            ));
            self.wake_readers();
        }
    }

    /// Adds to this replica's damage. Returns whether it has a group to repair it.
    pub(super) fn begin_repair(self: &Arc<Self>, damage: Damage) -> bool {
        let (Some(replica), Some(group)) = (self.replica(), self.group()) else { return false };
        replica.state.lock().damage.add(&damage);
        let (before, after) = replica.lifecycle.apply(Transition::FindDamage);
        if before != after {
            self.ctx.tasks.spawn_blocking(move || {
                group.step_down(None);
                group.repeat_leader();
            });
        }
        true
    }

    /// Durably notes damage that a start could not find in the files. Blocks.
    pub(super) fn mark_damage(&self, seqs: &Gaps) {
        self.dir().inspect(|dir| mark(&self.ctx, dir, seqs));
    }

    /// Removes the mark. Blocks.
    pub(super) fn clear_damage_mark(&self) {
        let (Some(dir), fs) = (self.dir(), self.ctx.hub.env.fs()) else { return };
        // A mark that a power cut brings back would put later removals in doubt.
        if fs.remove_file(&dir.join(MARK)).is_ok()
            && let Err(e) = fs.sync_dir(&dir)
        {
            self.ctx.hub.log.error(format_args!("{}: {e}", dir.display()));
        }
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
    /// deletes them again. Only other members have those of the snapshot.
    fn check_unexplained(&self, stream: &Arc<Stream>) -> Option<()> {
        let gaps = match &mut stream.lock().store {
            Store::File(store) => store.take_unexplained(),
            Store::Memory(_) => Vec::new(),
        };
        if gaps.is_empty() {
            return None;
        }
        let group = self.group_for_replay(stream)?;
        let covered = match group.saved_snapshot() {
            Some(snapshot) => {
                let state = EncodedStreamState::decode(&snapshot.data).ok()?;
                let lost = gaps.iter().filter(|gap| is_expected(stream, &state, *gap.start()));
                let lost =
                    Gaps::from_iter(lost.map(|gap| (*gap.start(), state.last_seq.min(*gap.end()))));
                if !lost.is_empty()
                    && self.has_peers()
                    && !may_have_deleted(&stream.config(), &group)
                {
                    stream.mark_damage(&lost);
                    self.state.lock().damage.add(&Damage::of(lost));
                    self.lifecycle.apply(Transition::FindDamage);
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

    /// Has the log repeat the marked messages that it has, and leaves the others to a repair.
    fn check_damage_mark(&self, stream: &Arc<Stream>) {
        let mut seqs = stream.dir().map(|dir| marked(&stream.ctx, &dir)).unwrap_or_default();
        if seqs.is_empty() && !self.is_damaged() {
            return;
        }
        let covered = self.group_for_replay(stream).map_or(u64::MAX, |group| {
            match group.saved_snapshot().map(|snapshot| EncodedStreamState::decode(&snapshot.data))
            {
                Some(Ok(state)) => {
                    // Recovery counts the sequences before a hole that had no message as lost, too.
                    seqs = seqs
                        .without(&Gaps::of(state.last_message().saturating_add(1), state.last_seq));
                    state.last_seq
                }
                None if group.status().commit > 0 && self.assignment().group.desired.is_none() => 0,
                _ => logged_seqs(&group).first().map_or(u64::MAX, |seq| seq - 1),
            }
        });
        let logged = seqs.without(&Gaps::of(0, covered));
        if logged.bounds().is_some_and(|(first, _)| stream.rewind(first - 1)) {
            seqs = seqs.without(&logged);
        }
        let (has_peers, mut state) = (self.has_peers(), self.state.lock());
        state.damage.add(&Damage::of(seqs));
        if has_peers && !state.damage.is_empty() {
            drop(state);
            self.lifecycle.apply(Transition::FindDamage);
        } else {
            state.damage = Damage::default();
            drop(state);
            stream.clear_damage_mark();
            self.lifecycle.apply(Transition::EndRepair);
        }
    }
}
