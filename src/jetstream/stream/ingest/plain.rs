//! Applies the usual committed message with the least work: the next one, which our leader has checked and stamped
//! with the store's present limits, and which does nothing but get stored. `committed.rs` takes all others.

use super::Turn;
use super::answers::AckFields;
use super::directives::Directives;
use super::fast::BatchPosition;
use super::timers::Task;
use crate::jetstream::stream::replica::{Message, Stamp};
use crate::store::stream::{NewMessage, seq_max};

/// How the entries of such messages end.
#[derive(Debug, Default)]
pub struct PlainEnd {
    stamp: Stamp<'static>,
    bytes: Vec<u8>,
}

impl Turn<'_> {
    /// Whether the next entries may be plain messages, and if so updates `end`. Any other entry may change that.
    pub(super) fn expects_plain(&self, end: &mut PlainEnd) -> bool {
        let config = &self.rules.config;
        let is_plain = self
            .ingest
            .pipeline
            .as_ref()
            .is_some_and(|pipeline| pipeline.open.is_none() && !pipeline.limits_may_be_stale)
            && self.pending_final_state().is_none()
            && self.rules.republish.is_none()
            && !config.allow_msg_counter
            && !config.allow_msg_schedules
            && self.store.last_seq() < seq_max(self.store.kind()) / 2
            && !self.stream.ctx.hub.env.buggify("no plain messages");
        let allows_rollup = self.rules.allows_rollup();
        let stamp = Stamp { limits: self.store.limits(), subject: b"", allows_rollup };
        if is_plain && (end.stamp != stamp || end.bytes.is_empty()) {
            *end = PlainEnd { stamp, bytes: Message::plain_end(stamp) };
        }
        is_plain
    }

    /// Applies an entry if it is a plain message. Returns whether it was one.
    #[inline]
    pub(super) fn apply_plain(&mut self, entry: &[u8], end: &PlainEnd) -> bool {
        let Some(message) = Message::decode_plain(entry, &end.bytes) else { return false };
        let Message { subject, reply, headers, payload, time_ns, .. } = message;
        let last_seq = self.store.last_seq();
        if self.seq_before(&message) != last_seq || BatchPosition::read(reply).is_some() {
            return false;
        }
        let mut id = &b""[..];
        if !headers.is_empty() {
            let found = Directives::read(headers);
            if found.ttl.or(found.rollup).or(found.schedule_next).is_some() {
                return false;
            }
            id = found.msg_id.unwrap_or_default();
        }
        self.is_changed = true;
        self.readers.stored(subject);
        let new = NewMessage { subject, headers, payload, ttl_s: 0 };
        if let Err(e) = self.store.store_raw(new, 0, time_ns, false) {
            self.store_failed(e);
            return true;
        }
        self.remember(id, self.now_ns);
        if let max_age @ 1.. = self.rules.config.max_age.0 {
            self.plan(Task::Expire, time_ns.saturating_add(max_age));
        }
        if self.sends_acks() {
            self.acknowledge(reply, last_seq + 1, AckFields::Nothing);
            self.remove_if_unwanted(subject, last_seq + 1);
        }
        self.passed(last_seq + 1, &message);
        self.count_step(false);
        true
    }
}
