//! Fast batches: the publisher gets periodic flow acknowledgements and a final one. Go:
//! `server/stream.go` `processJetStreamFastBatchMsg`, `server/batching.go`.
//!
//! The reply subject gives a message's batch and position: `<prefix>.<id>.<flow>.<gap
//! mode>.<sequence>.<operation>.$FI`.

use super::answers::{AckFields, Flow};
use super::atomic::ID_LEN_MAX;
use super::check::Refusal;
use super::directives::Directives;
use super::open::Slot;
use super::staged::Staged;
use super::{Incoming, Turn};
use crate::base::limits::RESUMED_REPLY_MAX;
use crate::base::{json, text};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::wire::headers;
use std::borrow::Cow;
use std::collections::HashMap;

const SUFFIX: &[u8] = b".$FI";
/// The default number of messages between two flow acks.
const FLOW: u16 = 10;
/// The maximum number of messages between flow acks, shared by a stream's open batches.
const FLOW_MAX: u16 = 500;

/// Fast batches of a stream.
#[derive(Debug, Default)]
pub struct Batches(pub(super) HashMap<String, Batch>);

/// The last committed message of each open batch. Every replica keeps it, so that the next leader
/// can go on with the batch.
#[derive(Debug, Default)]
pub struct Committed(HashMap<String, LastMessage>);

impl Committed {
    /// A batch may end without a log entry. So before the table grows, this drops the expired ones,
    /// and all but the `most` latest: no more can be open.
    fn make_room(&mut self, most: usize, now_ns: i64) {
        if self.0.len() < self.0.capacity().min(most.saturating_mul(2)) {
            return;
        }
        self.0.retain(|_, last| last.ends_ns > now_ns);
        let mut seqs: Vec<u64> = self.0.values().map(|last| last.stream_seq).collect();
        if let Some(at) = seqs.len().checked_sub(most.saturating_add(1)) {
            let (_, newest_dropped, _) = seqs.select_nth_unstable(at);
            self.0.retain(|_, last| last.stream_seq > *newest_dropped);
        }
    }
}

#[derive(Clone, Debug)]
struct LastMessage {
    reply: Vec<u8>,
    stream_seq: u64,
    /// When the batch expires, in nanoseconds since the Unix epoch.
    ends_ns: i64,
}

/// A batch that is under way.
#[derive(Debug)]
pub struct Batch {
    _slot: Slot,
    /// The batch sequence of the last message received.
    last: u64,
    /// The stream sequence of that message.
    stream_seq: u64,
    /// Sequence that was acknowledged last.
    acked: u64,
    /// Messages between two acknowledgements.
    every: u16,
    /// The client's upper limit for `every`.
    every_max: u16,
    /// Whether the batch tolerates gaps.
    gaps: bool,
    /// When an idle batch is abandoned, in nanoseconds since the Unix epoch.
    pub(super) ends_ns: i64,
}

/// The operation that a message's reply subject names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// Append the message.
    Add,
    /// Append the message and commit.
    Commit,
    /// Commit without appending.
    End,
    /// Ask for a flow acknowledgement.
    Ping,
}

/// A message's batch and its position there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BatchPosition {
    id: String,
    flow: u16,
    gaps: bool,
    seq: u64,
    operation: Operation,
}

impl BatchPosition {
    /// Parses a reply subject. The outer `None` means no fast batch, the inner one a malformed
    /// subject.
    pub(super) fn read(reply: &[u8]) -> Option<Option<Self>> {
        let rest = reply.strip_suffix(SUFFIX).filter(|rest| !rest.is_empty())?;
        Some(Self::parse(rest))
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let mut tokens = text.rsplitn(6, |byte| *byte == b'.');
        let (operation, seq, gaps) = (tokens.next()?, tokens.next()?, tokens.next()?);
        let (flow, id) = (tokens.next()?, tokens.next()?);
        // Require a prefix before the id.
        tokens.next()?;
        let seq = text::parse_u64(seq).filter(|seq| (1..u64::MAX).contains(seq))?;
        let operation = match (text::parse_u64(operation)?, seq) {
            (0, 1) => Operation::Add,
            (1, 2..) => Operation::Add,
            (2, _) => Operation::Commit,
            (3, 2..) => Operation::End,
            (4, _) => Operation::Ping,
            _ => return None,
        };
        let gaps = match gaps {
            b"ok" => true,
            b"fail" => false,
            _ => return None,
        };
        let flow = match text::parse_u64(flow) {
            None | Some(0) => FLOW,
            Some(flow) => u16::try_from(flow).unwrap_or(u16::MAX),
        };
        Some(Self { id: String::from_utf8_lossy(id).into_owned(), flow, gaps, seq, operation })
    }
}

impl Turn<'_> {
    /// Handles a message or a control operation of a fast batch.
    pub(super) fn take_fast(
        &mut self,
        message: &Incoming<'_>,
        directives: &Directives<'_>,
        position: Option<BatchPosition>,
    ) {
        let position = match self.find_fast(message, position) {
            Ok(position) => position,
            Err(error) => return self.refuse(message.reply, &error),
        };
        let mut block = Cow::Borrowed(message.headers);
        if directives.api_level.is_some() {
            if !metadata::is_level_enough(message.headers) {
                self.ingest.fast.0.remove(&position.id);
                return self.refuse(message.reply, &errors::REQUIRED_API_LEVEL);
            }
            headers::remove(block.to_mut(), b"Nats-Required-Api-Level");
        }
        // Recovery would take the message for an atomic batch that was cut short.
        if directives.batch_id.is_some() {
            headers::remove_prefix(block.to_mut(), b"Nats-Batch-");
        }
        let ends_ns = self.batch_ends_ns();
        // Take the batch out of the table while working on it; it returns unless it ends.
        let Some(mut batch) = self.ingest.fast.0.remove(&position.id) else { return };
        batch.ends_ns = ends_ns;
        let message = Incoming { headers: &block, ..*message };
        let mark = self.posts.mark();
        if self.step(&mut batch, &position, &message) {
            self.ingest.fast.0.insert(position.id, batch);
        }
        self.ingest.park(mark, self.posts);
    }

    /// Finds the batch, or opens it.
    fn find_fast(
        &mut self,
        message: &Incoming<'_>,
        position: Option<BatchPosition>,
    ) -> Result<BatchPosition, ApiError> {
        let config = &self.rules.config;
        if config.sealed {
            return Err(errors::STREAM_SEALED);
        }
        if self.rules.is_too_large(message.headers.len(), message.payload.len()) {
            return Err(errors::STREAM_MESSAGE_EXCEEDS_MAXIMUM);
        }
        if !config.allow_batched {
            return Err(errors::BATCH_PUBLISH_DISABLED);
        }
        let position = position.ok_or(errors::BATCH_PUBLISH_INVALID_PATTERN)?;
        if position.id.len() > ID_LEN_MAX {
            return Err(errors::BATCH_PUBLISH_INVALID_BATCH_ID);
        }
        if self.ingest.fast.0.contains_key(&position.id) {
            return Ok(position);
        }
        if position.seq != 1 {
            return Err(errors::BATCH_PUBLISH_UNKNOWN_BATCH_ID);
        }
        self.open_fast(&position)?;
        Ok(position)
    }

    fn open_fast(&mut self, position: &BatchPosition) -> Result<&mut Batch, ApiError> {
        let (of_stream, of_server) = self.batch_limits().fast;
        let open = &mut self.ingest.fast.0;
        let (account, server) = (&self.account.counts.fast, &self.stream.ctx.fast);
        let slot = Slot::open(account, server, of_server).filter(|_| open.len() < of_stream);
        let slot = slot.ok_or(errors::BATCH_PUBLISH_TOO_MANY_INFLIGHT)?;
        // A lone batch gets the window that it asks for; further ones start small.
        let every = if open.is_empty() { position.flow.min(FLOW_MAX) } else { 1 };
        let batch = Batch {
            _slot: slot,
            last: 0,
            stream_seq: 0,
            acked: 0,
            every,
            every_max: position.flow,
            gaps: position.gaps,
            ends_ns: self.now_ns,
        };
        Ok(open.entry(position.id.clone()).or_insert(batch))
    }

    /// Notes a committed message if it belongs to a fast batch. Returns whether it does.
    pub(super) fn note_fast(&mut self, reply: &[u8], stream_seq: u64, time_ns: i64) -> bool {
        let Some(position) = BatchPosition::read(reply).flatten() else { return false };
        let ends_ns = time_ns.saturating_add(self.batch_limits().timeout_ns);
        let (most, _) = self.batch_limits().fast;
        let Some(pipeline) = &mut self.ingest.pipeline else { return true };
        pipeline.fast.make_room(most, self.now_ns);
        let open = &mut pipeline.fast.0;
        match position.operation {
            Operation::Commit => open.remove(&position.id),
            _ if reply.len() > RESUMED_REPLY_MAX => open.remove(&position.id),
            _ => {
                open.insert(position.id, LastMessage { reply: reply.to_vec(), stream_seq, ends_ns })
            }
        };
        true
    }

    /// Resumes the previous leader's batches, and sends each publisher a flow ack.
    pub(super) fn resume_fast(&mut self) {
        let Some(pipeline) = &self.ingest.pipeline else { return };
        let open = pipeline.fast.0.values().filter(|last| last.ends_ns > self.now_ns);
        for last in open.cloned().collect::<Vec<_>>() {
            let Some(position) = BatchPosition::read(&last.reply).flatten() else { continue };
            let ends_ns = self.batch_ends_ns();
            if !self.ingest.fast.0.contains_key(&position.id)
                && let Ok(batch) = self.open_fast(&position)
            {
                (batch.last, batch.acked) = (position.seq, position.seq);
                (batch.stream_seq, batch.ends_ns) = (last.stream_seq, ends_ns);
                let msgs = batch.every;
                self.send_reply(&last.reply, &Flow::Ack { seq: position.seq, msgs });
            }
        }
    }

    /// Applies one operation. Returns whether the batch stays open.
    fn step(
        &mut self,
        batch: &mut Batch,
        position: &BatchPosition,
        message: &Incoming<'_>,
    ) -> bool {
        let reply = message.reply;
        if position.operation == Operation::Ping {
            return self.ping(batch, position, reply);
        }
        let next = batch.last + 1;
        if position.seq != next {
            self.send_reply(reply, &Flow::Gap { last_seq: next, seq: position.seq });
        }
        if position.seq != next && !(batch.gaps && position.seq > next) {
            return self.end(batch, &position.id, reply);
        }
        if position.operation == Operation::End {
            batch.last = position.seq - 1;
            return self.end(batch, &position.id, reply);
        }
        batch.last = position.seq;
        let commits = position.operation == Operation::Commit;
        if position.seq == 1 && !commits {
            self.send_reply(reply, &Flow::Ack { seq: 0, msgs: batch.every });
        }
        let directives = Directives::read(message.headers);
        // Replicas read the batch position from the reply subject, which an import has replaced.
        let proposed = if reply.ends_with(SUFFIX) { reply } else { b"" };
        let mut checked = self.check_staged(message, &directives, &mut Staged::default());
        if checked.is_ok() && !self.charge([*message], reply) {
            checked = Err(errors::STREAM_TOO_MANY_REQUESTS.into());
        }
        match checked {
            Ok(checked) => match self.put(message, &checked, proposed) {
                Ok(seq) => batch.stream_seq = seq,
                Err(e) => {
                    self.store_failed(e);
                    return false;
                }
            },
            Err(Refusal::Duplicate(_)) if !commits => {}
            Err(Refusal::Duplicate(seq)) => {
                self.send_flow_ack(batch, reply);
                if !batch.gaps && position.seq == 1 {
                    self.acknowledge(reply, seq, AckFields::DuplicateBatch(&position.id, 1));
                    return false;
                }
            }
            Err(refusal) => {
                let error = refusal.into_error();
                if !batch.gaps && position.seq == 1 {
                    self.refuse(reply, &error);
                    return false;
                }
                self.stream.refusals.count(&error, 1, self.now_ns);
                self.send_reply(reply, &Flow::Err { seq: position.seq, error: &error });
                if !batch.gaps || commits {
                    batch.last = position.seq - 1;
                    return self.end(batch, &position.id, reply);
                }
                return true;
            }
        }
        if commits {
            return self.end(batch, &position.id, reply);
        }
        self.send_flow_ack(batch, reply);
        true
    }

    fn ping(&mut self, batch: &mut Batch, position: &BatchPosition, reply: &[u8]) -> bool {
        if position.seq > batch.last {
            self.send_reply(reply, &Flow::Gap { last_seq: batch.last + 1, seq: position.seq + 1 });
            if !batch.gaps {
                return self.end(batch, &position.id, reply);
            }
            batch.last = position.seq;
            if self.send_flow_ack(batch, reply) {
                return true;
            }
        }
        self.send_reply(reply, &Flow::Ack { seq: batch.acked, msgs: batch.every });
        true
    }

    /// Sends the final acknowledgement, which ends the batch.
    fn end(&mut self, batch: &Batch, id: &str, reply: &[u8]) -> bool {
        self.acknowledge(reply, batch.stream_seq, AckFields::Batch(id, batch.last));
        false
    }

    /// Sends a flow acknowledgement if one is due, with the next window. The windows of concurrent
    /// batches converge on equal shares.
    fn send_flow_ack(&mut self, batch: &mut Batch, reply: &[u8]) -> bool {
        let every = u64::from(batch.every);
        let steps = (batch.last - batch.acked) / every;
        if steps == 0 {
            return false;
        }
        batch.acked += steps * every;
        // The current batch is not in the table.
        let open = u16::try_from(self.ingest.fast.0.len() + 1).unwrap_or(u16::MAX);
        let share = (FLOW_MAX / open).clamp(1, batch.every_max);
        batch.every = match batch.every {
            every if every < share => every.saturating_mul(2).min(share),
            every => (every / 2).max(share),
        };
        self.send_reply(reply, &Flow::Ack { seq: batch.acked, msgs: batch.every });
        true
    }

    fn send_reply(&mut self, reply: &[u8], what: &Flow<'_>) {
        self.answer(reply, &json::compact(what));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_that_end_without_an_entry_do_not_pile_up() {
        let mut committed = Committed::default();
        for stream_seq in 1..1000 {
            committed.make_room(10, 0);
            let last = LastMessage { reply: Vec::new(), stream_seq, ends_ns: 1 };
            committed.0.insert(stream_seq.to_string(), last);
            assert!(committed.0.len() <= 20);
        }
        assert!((990..1000).all(|seq| committed.0.contains_key(&seq.to_string())));
    }

    #[test]
    fn places_in_reply_subjects() {
        let read = |reply: &str| BatchPosition::read(reply.as_bytes());
        for other in ["", "_INBOX.x", "$FI", ".$FI", "a.$FI.b"] {
            assert_eq!(read(other), None, "{other}");
        }
        let position =
            |seq, operation| BatchPosition { id: "u".into(), flow: 5, gaps: true, seq, operation };
        assert_eq!(read("_I.x.u.5.ok.1.0.$FI"), Some(Some(position(1, Operation::Add))));
        assert_eq!(read("_I.x.u.5.ok.7.3.$FI"), Some(Some(position(7, Operation::End))));
        let flow = |reply: &str| read(reply).flatten().map(|position| position.flow);
        assert_eq!(flow("_I.u.0.fail.1.2.$FI"), Some(FLOW));
        assert_eq!(flow("_I.u.x.fail.1.2.$FI"), Some(FLOW));
        assert_eq!(flow("_I.u.70000.fail.1.2.$FI"), Some(u16::MAX));
        for wrong in [
            "a.$FI",
            "u.5.ok.1.0.$FI",
            "_I.u.5.ok.2.0.$FI",
            "_I.u.5.ok.1.1.$FI",
            "_I.u.5.ok.1.3.$FI",
            "_I.u.5.ok.1.5.$FI",
            "_I.u.5.ok.0.2.$FI",
            "_I.u.5.maybe.1.0.$FI",
            "_I.u.5.ok.18446744073709551615.1.$FI",
        ] {
            assert_eq!(read(wrong), Some(None), "{wrong}");
        }
    }
}
