//! The part of a stream's configuration that decides which messages its store refuses and removes.

use super::stream::{Filter, StreamStore};
use crate::base::codec::{Cursor, put_varint};
use crate::model::{DiscardPolicy, StreamConfig};

const DISCARDS_NEW: u8 = 1;
const DISCARDS_NEW_PER_SUBJECT: u8 = 2;
const ALLOWS_TTL: u8 = 4;

/// The fields of [`StreamConfig`] of the same names. A limit that is not positive is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub(crate) max_msgs: i64,
    pub(crate) max_bytes: i64,
    pub(crate) max_msgs_per_subject: i64,
    pub(crate) max_age_ns: i64,
    pub(crate) marker_ttl_ns: i64,
    pub(crate) discard: DiscardPolicy,
    pub(crate) discard_new_per_subject: bool,
    pub(crate) allow_msg_ttl: bool,
}

/// A limit; `None` if it is not positive.
pub(super) fn limit(value: i64) -> Option<u64> {
    u64::try_from(value).ok().filter(|limit| *limit > 0)
}

impl Limits {
    /// Those of a configuration.
    pub(crate) fn of(config: &StreamConfig) -> Self {
        Self {
            max_msgs: config.max_msgs,
            max_bytes: config.max_bytes,
            max_msgs_per_subject: config.max_msgs_per_subject,
            max_age_ns: config.max_age.0,
            marker_ttl_ns: config.subject_delete_marker_ttl.0,
            discard: config.discard,
            discard_new_per_subject: config.discard_new_per_subject,
            allow_msg_ttl: config.allow_msg_ttl,
        }
    }

    /// A configuration with these limits in place of its own.
    pub(crate) fn applied_to(&self, config: &StreamConfig) -> StreamConfig {
        let mut config = config.clone();
        (config.max_msgs, config.max_bytes) = (self.max_msgs, self.max_bytes);
        config.max_msgs_per_subject = self.max_msgs_per_subject;
        config.max_age.0 = self.max_age_ns;
        config.subject_delete_marker_ttl.0 = self.marker_ttl_ns;
        config.discard = self.discard;
        config.discard_new_per_subject = self.discard_new_per_subject;
        config.allow_msg_ttl = self.allow_msg_ttl;
        // Upstream opens no stream whose window is longer.
        if self.max_age_ns > 0 {
            config.duplicate_window.0 = config.duplicate_window.0.min(self.max_age_ns);
        }
        config
    }

    /// Limits that remove only what both these and `other` remove.
    pub(crate) fn or_looser(self, other: &Self) -> Self {
        let looser = |own: i64, other: i64| match (limit(own), limit(other)) {
            (None, _) => own,
            (_, None) => other,
            _ => own.max(other),
        };
        let max_msgs_per_subject = looser(self.max_msgs_per_subject, other.max_msgs_per_subject);
        Self {
            max_msgs: looser(self.max_msgs, other.max_msgs),
            max_bytes: looser(self.max_bytes, other.max_bytes),
            max_msgs_per_subject,
            max_age_ns: looser(self.max_age_ns, other.max_age_ns),
            discard: if other.discard == DiscardPolicy::New { other.discard } else { self.discard },
            discard_new_per_subject: self.discard_new_per_subject && max_msgs_per_subject > 0,
            allow_msg_ttl: self.allow_msg_ttl || other.allow_msg_ttl,
            ..self
        }
    }

    /// Limits that remove nothing but by a message's own time to live.
    pub(crate) fn lifted(self) -> Self {
        self.or_looser(&Self {
            max_msgs: -1,
            max_bytes: -1,
            max_msgs_per_subject: -1,
            ..Self::default()
        })
    }

    /// Whether they would have left all of a store's messages when the last one came.
    pub(crate) fn leave_all(&self, store: &dyn StreamStore) -> bool {
        let within = |max: i64, found: u64| limit(max).is_none_or(|max| found <= max);
        let (state, mut most) = (store.fast_state(), 0);
        if self.max_msgs_per_subject > 0 {
            store.for_each_subject(Filter::All, &mut |_, count| most = most.max(count));
        }
        let span_ns = state.last_ts.unix_ns().abs_diff(state.first_ts.unix_ns());
        let fits = within(self.max_msgs, state.messages) && within(self.max_bytes, state.bytes);
        (fits || self.discard == DiscardPolicy::New)
            && within(self.max_msgs_per_subject, most)
            && (state.messages == 0 || within(self.max_age_ns, span_ns))
    }

    /// Appends their bytes: flags, and five varints.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        out.push(
            flag(self.discard == DiscardPolicy::New, DISCARDS_NEW)
                | flag(self.discard_new_per_subject, DISCARDS_NEW_PER_SUBJECT)
                | flag(self.allow_msg_ttl, ALLOWS_TTL),
        );
        let Self { max_msgs, max_bytes, max_msgs_per_subject, max_age_ns, .. } = *self;
        for number in [max_msgs, max_bytes, max_msgs_per_subject, max_age_ns, self.marker_ttl_ns] {
            put_varint(out, number);
        }
    }

    /// Reads them; `None` if they are cut short.
    pub(crate) fn decode(cursor: &mut Cursor<'_>) -> Option<Self> {
        let flags = cursor.u8()?;
        Some(Self {
            max_msgs: cursor.varint()?,
            max_bytes: cursor.varint()?,
            max_msgs_per_subject: cursor.varint()?,
            max_age_ns: cursor.varint()?,
            marker_ttl_ns: cursor.varint()?,
            discard: if flags & DISCARDS_NEW != 0 {
                DiscardPolicy::New
            } else {
                DiscardPolicy::Old
            },
            discard_new_per_subject: flags & DISCARDS_NEW_PER_SUBJECT != 0,
            allow_msg_ttl: flags & ALLOWS_TTL != 0,
        })
    }
}
