//! Reads the subjects of consumers' acks and flow control replies, for those who pass them on.
//!
//! An ack goes to `$JS.ACK.<stream>.<consumer>.<deliveries>.<sequence>.<consumer sequence>.<time>.<pending>`.
//! The newer form has a domain and an account before the stream, and may have further tokens.

use super::subject;
use crate::base::text::parse_u64;

const ACK: &[u8] = b"$JS.ACK.";
const FLOW_CONTROL: &[u8] = b"$JS.FC.";

/// What a server sends in place of an ack for a delivery that no client has got. Upstream's servers
/// ignore it.
pub(crate) const UNTAKEN: &[u8] = b"-UNTAKEN";

/// Whether `subject` begins as an ack or a flow control reply does.
#[inline]
pub(crate) fn has_prefix(subject: &[u8]) -> bool {
    subject.starts_with(ACK) || subject.starts_with(FLOW_CONTROL)
}

/// The tokens from the stream's name on, if there are as many as such a subject has.
fn from_stream(subject: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let (rest, short) = match subject.strip_prefix(ACK) {
        Some(rest) => (rest, 7),
        None => (subject.strip_prefix(FLOW_CONTROL)?, 3),
    };
    let before = match subject::token_count(rest) {
        count if count == short => 0,
        count if count >= short + 2 => 2,
        _ => return None,
    };
    Some(subject::tokens(rest).skip(before))
}

/// The domain of the newer form, the stream and the consumer.
type Names<'a> = (Option<&'a [u8]>, &'a [u8], &'a [u8]);

/// The names in such a subject.
pub(crate) fn names(subject: &[u8]) -> Option<Names<'_>> {
    let mut tokens = from_stream(subject)?;
    let (stream, consumer, third) = (tokens.next()?, tokens.next()?, subject::token_at(subject, 3));
    Some(((!std::ptr::eq(third, stream)).then_some(third), stream, consumer))
}

/// Whether a consumer could take a message to `subject`.
pub(crate) fn is_well_formed(subject: &[u8]) -> bool {
    from_stream(subject).is_some()
}

/// The time of the message that an ack is for, from its token. Tools that make an ack's subject up put
/// a small number there.
#[inline]
pub(crate) fn time(token: &[u8]) -> Option<u64> {
    /// Thirteen days after 1970, in nanoseconds.
    const MADE_UP_MAX: u64 = 1 << 50;
    parse_u64(token).filter(|time| *time > MADE_UP_MAX)
}

/// Whether `subject` is an ack that its sender can have written without getting the delivery. Servers
/// write such acks for the sessions of MQTT clients.
#[inline]
pub(crate) fn is_made_up(subject: &[u8]) -> bool {
    subject.starts_with(ACK)
        && from_stream(subject).is_some_and(|mut tokens| {
            let is_of_mqtt = tokens.next().is_some_and(|stream| stream.starts_with(b"$MQTT_"));
            !is_of_mqtt && tokens.nth(4).and_then(time).is_none()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ack_without_its_messages_time_is_made_up() {
        for (subject, expected) in [
            ("$JS.ACK.S.C.1.2.3.1700000000000000000.0", false),
            ("$JS.ACK.hub.hash.S.C.1.2.3.1700000000000000000.0.more", false),
            ("$JS.ACK.S.C.1.2.3.1.1700000000000000000", true),
            ("$JS.ACK.hub.hash.S.C.1.1700000000000000000.3.x.0", true),
            ("$JS.ACK.$MQTT_msgs.C.1.2.3.0.0", false),
            ("$JS.ACK.S.C", false),
            ("$JS.FC.S.C.token", false),
        ] {
            assert_eq!(is_made_up(subject.as_bytes()), expected, "{subject}");
        }
    }
}
