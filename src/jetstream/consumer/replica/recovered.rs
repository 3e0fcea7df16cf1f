//! Moves a consumer back whose recovered state covers messages that its stream has lost, as in a
//! power cut. It would otherwise skip the new messages that get their sequences.

use crate::broker::Posts;
use crate::jetstream::consumer::{Consumer, State};
use crate::jetstream::group::Status;
use crate::jetstream::stream::Stream;
use crate::model::{ConsumerConfig, DeliverPolicy, SequencePair};

/// Follows whether a replica's committed position is still one from before it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recovered {
    /// The term and index at which the log ended when it was opened.
    log_end: (u64, u64),
    /// The member's term at that time, if the log may have lost its end. The first leader takes it.
    doubtful_term: Option<u64>,
    /// The last delivered stream sequence; `None` once the group has moved on.
    seq: Option<u64>,
}

impl Recovered {
    pub fn new(seq: u64) -> Self {
        Self { seq: Some(seq), ..Self::default() }
    }

    /// Counts the entries of a log that was just opened as recovered. They continue from `seq`.
    pub fn set_log(&mut self, status: &Status, seq: u64) {
        self.seq = self.seq.or((status.last.1 > 0).then_some(seq));
        self.log_end = status.last;
        self.doubtful_term = status.may_have_lost_entries.then_some(status.term);
    }

    /// Notes where a leader's log ends. One that this member has elected after a power cut may have
    /// kept more of the old entries.
    pub fn note_leader_at(&mut self, index: u64, has_elected: bool) {
        if let Some(term) = self.doubtful_term.take().filter(|_| has_elected) {
            self.log_end = (term, index.max(self.log_end.1));
        }
    }

    fn is_old(&self, (term, index): (u64, u64)) -> bool {
        term <= self.log_end.0 && index <= self.log_end.1
    }

    /// Notes the position after an update with this term and index.
    pub fn updated(&mut self, at: (u64, u64), seq: u64) {
        self.seq = self.seq.filter(|own| *own == seq || self.is_old(at)).map(|_| seq);
    }

    /// Notes the position in a snapshot with this term and index.
    pub fn replaced(&mut self, at: (u64, u64), seq: u64) {
        self.seq = self.seq.filter(|_| self.is_old(at)).map(|_| seq);
    }

    /// The last delivered stream sequence, if it is recovered and the stream once had it. A client
    /// may also start a consumer beyond the stream's end.
    pub fn seq(&self, config: &ConsumerConfig, delivered: SequencePair) -> Option<u64> {
        let began_at_end = matches!(
            config.deliver_policy,
            DeliverPolicy::New | DeliverPolicy::Last | DeliverPolicy::LastPerSubject
        );
        self.seq.filter(|_| delivered.consumer_seq > 0 || began_at_end)
    }
}

impl Consumer {
    /// As the leader, goes back before the new messages that the recovered position covers.
    #[cold]
    pub(in crate::jetstream::consumer) fn check_recovered_position(
        &self,
        state: &mut State,
        stream: &Stream,
        posts: &mut Posts,
    ) {
        let delivered = state.core.positions().0.stream_seq;
        if state.recovered_seq != Some(delivered) {
            // It has delivered further old messages, which the stream may yet drop for its leader's
            // new ones. Any other move is a client's reset.
            let has_advanced = state.core.positions().0.consumer_seq > 0;
            state.recovered_seq = has_advanced.then_some(delivered);
            if !has_advanced {
                return;
            }
        }
        let Some(first) = stream.first_new_seq(stream.lock().store.get_mut()) else { return };
        state.recovered_seq = None;
        if first > delivered {
            return;
        }
        let label = self.label();
        self.ctx.hub.log.warn(format_args!(
            "Consumer '{label}' goes back to sequence {first}: its stream lost messages up to {delivered}"
        ));
        state.core.rewind(first - 1);
        if let Some(proposals) = &state.proposals {
            // No update moves a consumer back and keeps its pending messages. The whole state does,
            // and includes the updates that are not proposed yet.
            state.core.take_updates();
            let wall_ns = self.ctx.now_ns();
            proposals.propose_state(&state.core.state(self.now(), wall_ns), wall_ns, posts);
        }
    }

    /// Whether a message is new although the recovered position covers its sequence. The stream must
    /// keep it until the consumer has gone back.
    pub(in crate::jetstream::consumer) fn mistakes_for_delivered(&self, seq: u64) -> bool {
        let Some(replica) = self.replica() else { return false };
        let recovered = match replica.group() {
            Some(_) => {
                let config = self.config();
                replica.committed.lock().recovered_seq(&config)
            }
            None => self.state.lock().recovered_seq,
        };
        let stream = self.stream.upgrade().filter(|_| Some(seq) <= recovered);
        stream.is_some_and(|stream| stream.may_be_new(seq))
    }
}
