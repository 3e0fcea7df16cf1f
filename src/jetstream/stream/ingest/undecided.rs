//! Messages of an interest stream whose entries do not say whether the leader has kept them, as
//! those of upstream's leaders.
//!
//! A follower goes by its table, which may be older or newer than the message. So it updates the
//! table before it drops one. It may still keep messages that the leader has dropped, and under a size
//! limit those displace wanted ones. So it then asks for the leader's gaps after its consumers have
//! changed, and before it evicts.

use super::Turn;
use super::pipeline::Pipeline;
use crate::jetstream::stream::replica::Message;
use crate::jetstream::stream::{Stream, retention};
use crate::model::RetentionPolicy;
use crate::store::stream::{Filter, NewMessage};
use crate::store::stream_state::DeleteBlock;
use std::ops::Range;
use std::sync::Arc;

/// What a follower has to find out before it applies a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// No known consumer wants the message, but the table may be older than it.
    Table,
    /// The leader may have dropped the message, or still have those that it would evict.
    Leader(Comparison),
}

/// What to ask of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The leader must have applied this sequence.
    pub seq: u64,
    /// The sequence from which all gaps are needed, besides the one before its first message.
    pub gaps_from: Option<u64>,
    /// Surplus messages are likely, and about to evict others. That is worth the wait for an election.
    pub prevents_loss: bool,
    /// The version of the consumers, which the leader's answer is no older than.
    readers_version: u64,
}

/// Sequences that a leader does not have.
#[derive(Debug, Default)]
pub struct LeaderGaps {
    /// The leader's term. After a power cut, a later one may use the sequences again.
    pub term: u64,
    /// Its last sequence.
    pub last_seq: u64,
    /// The gaps, ascending.
    pub gaps: Vec<Range<u64>>,
    /// Whether these are all.
    pub are_all: bool,
}

impl LeaderGaps {
    fn contains(&self, seq: u64) -> bool {
        let at = self.gaps.partition_point(|gap| gap.end <= seq);
        self.gaps.get(at).is_some_and(|gap| gap.contains(&seq))
    }
}

/// What a replica knows about undecided messages.
#[derive(Debug, Default)]
pub struct Undecided {
    /// The last one's sequence, or 0.
    last_seq: u64,
    leader: LeaderGaps,
    /// The version of the consumers when the leader was last asked.
    readers_version: u64,
    /// No leader has answered after a change of the consumers.
    is_unchecked: bool,
    /// The entries up to this index have waited for a leader in vain.
    unanswered_index: u64,
}

impl Undecided {
    /// Whether all leaders so far have decided on their messages.
    pub(super) fn is_unused(&self) -> bool {
        self.last_seq == 0 && self.leader.gaps.is_empty()
    }

    /// Forgets the gaps of a leader before `term`.
    pub(super) fn enter_term(&mut self, term: u64) {
        if self.leader.term < term {
            self.leader = LeaderGaps { term, ..LeaderGaps::default() };
        }
    }
}

/// How much messages add to a store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Growth {
    messages: u64,
    bytes: u64,
}

impl std::ops::Add for Growth {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { messages: self.messages + other.messages, bytes: self.bytes + other.bytes }
    }
}

impl Stream {
    /// Whether the store may have undecided messages. Blocks.
    pub(in crate::jetstream::stream) fn has_undecided(&self) -> bool {
        let state = self.lock();
        let first_seq = state.store.get().fast_state().first_seq.max(1);
        state.ingest.pipeline.as_ref().is_some_and(|it| it.undecided.last_seq >= first_seq)
    }

    /// Removes the messages in the leader's gaps. Blocks.
    pub(in crate::jetstream::stream) fn remove_gaps(self: &Arc<Self>, leader: &LeaderGaps) {
        let gaps = leader.gaps.iter().filter(|gap| !gap.is_empty());
        let runs: Vec<_> = gaps
            .map(|gap| DeleteBlock::Run { first: gap.start, count: gap.end - gap.start })
            .collect();
        self.write(|turn| turn.store.sync_deleted(&runs));
    }

    /// Removes the messages in the leader's gaps, and skips those that are yet to be applied. Without
    /// an answer, the entries up to `commit` go on as they are.
    pub(in crate::jetstream::stream) fn follow_gaps(
        self: &Arc<Self>,
        asked: Comparison,
        leader: Option<LeaderGaps>,
        commit: u64,
    ) {
        leader.as_ref().inspect(|leader| self.remove_gaps(leader));
        let mut state = self.lock();
        let Some(Pipeline { undecided, .. }) = state.ingest.pipeline.as_deref_mut() else { return };
        undecided.readers_version = asked.readers_version;
        undecided.is_unchecked = !asked.prevents_loss
            && (undecided.is_unchecked || leader.is_none() && asked.gaps_from.is_some());
        match leader {
            Some(leader) => undecided.leader = leader,
            None => undecided.unanswered_index = commit,
        }
    }
}

impl Turn<'_> {
    /// Whether the committed message with this sequence and stored subject is to be kept.
    pub(super) fn keeps(&self, seq: u64, message: &Message<'_>, subject: &[u8]) -> bool {
        let pipeline = self.ingest.pipeline.as_ref();
        !pipeline.is_some_and(|pipeline| pipeline.undecided.leader.contains(seq))
            && message.wanted.unwrap_or_else(|| {
                self.rules.config.retention != RetentionPolicy::Interest
                    || retention::is_wanted_by_follower(self.stream, self.readers, subject)
            })
    }

    /// Checks that the table can decide on the message of entry `index`. Returns what the message adds
    /// to a limited store that has undecided ones.
    pub(super) fn require_table(
        &mut self,
        index: u64,
        seq: u64,
        message: &Message<'_>,
    ) -> Result<Growth, Lookup> {
        let by_interest = self.rules.config.retention == RetentionPolicy::Interest;
        let pipeline =
            self.ingest.pipeline.as_mut().filter(|_| by_interest && !message.is_skipped());
        let Some(pipeline) = pipeline else { return Ok(Growth::default()) };
        if message.wanted.is_none() {
            pipeline.undecided.last_seq = seq;
        }
        if pipeline.undecided.last_seq == 0 || seq <= self.store.last_seq() {
            return Ok(Growth::default());
        }
        let subject = self.stored_subject(message);
        if message.wanted.is_none()
            && !self.readers.has_interest(&subject)
            && let Some(replica) = self.stream.replica()
        {
            if replica.must_update_table(index) {
                return Err(Lookup::Table);
            }
            if replica.may_miss_consumers() {
                replica.remove_leftovers_soon();
            }
        }
        let grows = retention::has_size_limit(self.stream)
            && self.keeps(seq, message, &subject)
            && !self.is_subject_full(&subject);
        let Message { headers, payload, .. } = *message;
        let bytes =
            self.store.size_of(&NewMessage { subject: &subject, headers, payload, ttl_s: 0 });
        Ok(if grows { Growth { messages: 1, bytes } } else { Growth::default() })
    }

    /// Whether a new message replaces one of its own subject.
    fn is_subject_full(&self, subject: &[u8]) -> bool {
        let (max, mut count) = (self.rules.config.max_msgs_per_subject, 0);
        if max > 0 {
            self.store.for_each_subject(Filter::Literal(subject), &mut |_, found| count = found);
        }
        exceeds(count + 1, max)
    }

    /// Checks that the messages up to `seq`, of entry `index`, take no room that they leave on the leader.
    pub(super) fn require_room(&self, index: u64, seq: u64, growth: Growth) -> Result<(), Lookup> {
        let pipeline = self.ingest.pipeline.as_ref().filter(|it| it.leading.is_none());
        let Some(pipeline) = pipeline.filter(|_| growth.messages > 0) else { return Ok(()) };
        let (undecided, config) = (&pipeline.undecided, &self.rules.config);
        let state = self.store.fast_state();
        let evicts = exceeds(state.messages + growth.messages, config.max_msgs)
            || exceeds(state.bytes + growth.bytes, config.max_bytes);
        let is_covered = seq <= undecided.leader.last_seq;
        let readers_version = self.readers.version;
        let ask = |gaps_from, prevents_loss| {
            Err(Lookup::Leader(Comparison { seq, gaps_from, prevents_loss, readers_version }))
        };
        if undecided.last_seq < state.first_seq {
            Ok(())
        } else if evicts && undecided.is_unchecked {
            ask(Some(1), true)
        } else if index <= undecided.unanswered_index {
            Ok(())
        } else if undecided.last_seq == seq && undecided.readers_version != readers_version {
            // The messages up to the leader's last one may be older than the change.
            ask(Some(state.last_seq + 1), false)
        } else if evicts && !is_covered {
            ask(None, false)
        } else if evicts && !undecided.leader.are_all {
            // The leader's first sequence has not made room, so the stores differ after it.
            ask(Some(1), true)
        } else {
            Ok(())
        }
    }
}

fn exceeds(amount: u64, limit: i64) -> bool {
    limit > 0 && amount > limit.unsigned_abs()
}
