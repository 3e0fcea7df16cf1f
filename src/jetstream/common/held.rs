//! Counts the memory that accounts hold outside their streams.

pub use crate::base::tally::{Held, Tally};
use std::sync::Arc;

/// What an account holds on this server, by kind.
#[derive(Debug, Default)]
pub struct HeldMemory {
    /// Open atomic batches.
    pub atomic: Arc<Tally>,
    /// Open fast batches.
    pub fast: Arc<Tally>,
    /// The filters of consumers, counted in tokens.
    pub filters: Arc<Tally>,
    /// Direct gets that wait for their turn.
    pub gets: Arc<Tally>,
    /// Messages that direct gets have read and not yet sent.
    pub reads: Arc<Tally>,
    /// Message ids within their duplicate windows.
    pub ids: Arc<Tally>,
    /// The subject indexes of streams in files.
    pub subjects: Arc<Tally>,
    /// Pending messages of the consumers that this server leads.
    pub pending: Arc<Tally>,
    /// Reply subjects of pulls and acks that wait.
    pub replies: Arc<Tally>,
    /// Raft logs in memory, and cached entries.
    pub logs: Arc<Tally>,
    /// What the messages in flight will add to streams in files.
    pub proposed_to_files: Arc<Tally>,
    /// The same for streams in memory.
    pub proposed_to_memory: Arc<Tally>,
    /// Configurations of restored consumers that a cluster has yet to assign.
    pub restored: Arc<Tally>,
    /// What their states will add to the table of assignments.
    pub restored_states: Arc<Tally>,
    /// The filters of restored consumers that are not open yet, counted in tokens.
    pub restored_filters: Arc<Tally>,
    /// Finished restores whose consumers are being assigned; without bytes.
    pub assigning: Arc<Tally>,
    /// Consumers, indexes and gaps of the archives that are being restored.
    pub archives: Arc<Tally>,
    /// Messages that reached a source before its origin's answer.
    pub early: Arc<Tally>,
    /// Messages that wait for their stream.
    pub queued: Arc<Tally>,
    /// Messages that mirrors and sources have received, and have yet to store.
    pub backlogs: Arc<Tally>,
}
