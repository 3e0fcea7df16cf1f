//! Streams, subjects and headers that upstream uses too, so that a store can move between both
//! servers.

use crate::base::json;
use crate::base::limits::{MQTT_ACK_MAX, MQTT_NAME_MAX};
use crate::model::short_hash;
use crate::operator::Issued;
use crate::wire::mqtt::Qos;
pub(super) use crate::wire::mqtt::copies::published_qos;
use crate::wire::mqtt::copies::{self, HEADER, PUBLISHED, RETAIN};
use crate::wire::{headers, subject};
use smallvec::SmallVec;

/// Prefix of the deliver subjects of message consumers.
pub(super) const DELIVER: &str = "$MQTT.sub.";
/// Prefix of the deliver subjects of PUBREL consumers.
pub(super) const DELIVER_RELEASES: &str = "$MQTT.deliver.pubrel.";

/// Stream name and subject prefix for QoS 1 and 2 messages.
pub(super) const MESSAGES: (&str, &str) = ("$MQTT_msgs", copies::PREFIX);
/// Stream name and subject prefix for retained messages.
pub(super) const RETAINED: (&str, &str) = ("$MQTT_rmsgs", "$MQTT.rmsgs.");
/// Stream name and subject prefix for session records.
pub(super) const SESSIONS: (&str, &str) = ("$MQTT_sess", "$MQTT.sess.");
/// Stream name and subject prefix for incoming QoS 2 messages that await their PUBREL.
pub(super) const UNRELEASED: (&str, &str) = ("$MQTT_qos2in", "$MQTT.qos2.in.");
/// Stream name and subject prefix for outgoing PUBRELs that await their PUBCOMP.
pub(super) const RELEASES: (&str, &str) = ("$MQTT_out", "$MQTT.out.");
/// All of these streams.
pub(super) const STREAMS: [(&str, &str); 5] = [MESSAGES, RETAINED, UNRELEASED, RELEASES, SESSIONS];
/// The subjects of PUBRELs begin with this.
pub(super) const RELEASE: &str = "$MQTT.out.pubrel.";

/// Whether `name` is one literal token of a subject, as names of streams and consumers are.
pub(super) fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| !byte.is_ascii_control() && !b" .*>".contains(&byte);
    (1..=MQTT_NAME_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}

/// The header block of a message that came by MQTT.
pub(super) fn published(qos: Qos) -> &'static [u8] {
    match qos {
        0 => b"NATS/1.0\r\nNmqtt-Pub:0\r\n\r\n",
        1 => b"NATS/1.0\r\nNmqtt-Pub:1\r\n\r\n",
        _ => b"NATS/1.0\r\nNmqtt-Pub:2\r\n\r\n",
    }
}

const SUBJECT: &[u8] = b"Nmqtt-Subject";
const RELEASED: &[u8] = b"Nmqtt-PubRel";
const CONNECTION: &[u8] = b"Nmqtt-Connection";
const HOME: &[u8] = b"Nmqtt-Domain";
const RELEASED_MESSAGE: &[u8] = b"Nmqtt-Released";

/// The header block of a message with QoS 2 until it is released: with the flags of its PUBLISH,
/// and its subject.
pub(super) fn unreleased(flags: u8, subject: &[u8]) -> Vec<u8> {
    let flags = char::from_digit(u32::from(flags & 0x0f), 16).unwrap_or('0');
    let mut block = format!("NATS/1.0\r\nNmqtt-Pub:2{flags}\r\nNmqtt-Subject:").into_bytes();
    block.extend_from_slice(subject);
    block.extend_from_slice(b"\r\n\r\n");
    block
}

/// Parses the flags and subject out of [`unreleased`] headers; `None` for any other headers. Older
/// servers wrote no flags.
pub(super) fn read_unreleased(block: &[u8]) -> Option<(u8, &[u8])> {
    let published = headers::value(block, PUBLISHED)?;
    let subject = headers::value(block, SUBJECT).filter(|subject| !subject.is_empty())?;
    let flags = published.get(1).and_then(|flags| char::from(*flags).to_digit(16)).unwrap_or(0);
    (published.first() == Some(&b'2')).then_some((flags as u8, subject))
}

/// Adds the number of its connection to [`unreleased`] headers, if that has one.
pub(super) fn mark_connection(block: &mut Vec<u8>, number: Option<u64>) {
    if let Some(number) = number {
        headers::append(block, CONNECTION, itoa::Buffer::new().format(number).as_bytes());
    }
}

/// The number in [that mark](mark_connection).
pub(super) fn marked_connection(block: &[u8]) -> Option<u64> {
    headers::value(block, CONNECTION).and_then(crate::base::text::parse_u64)
}

/// Upstream's id for the stored copy of a released message: the sequence that it had while unreleased. Streams
/// behind leaf connections get the copy too, so the id begins with the `scope` of that sequence.
pub(super) fn release_id(scope: &str, unreleased_seq: u64) -> String {
    format!("q2-{scope}{unreleased_seq}")
}

/// Gives a message an id, so that a stream drops its repeats.
pub(super) fn mark_once(block: &mut Vec<u8>, id: &str) {
    block.truncate(block.len() - "\r\n".len());
    block.extend_from_slice(format!("Nats-Msg-Id:{id}\r\n\r\n").as_bytes());
}

/// Gives the copy of a will an id, by the hash of its session and its sequence among the sessions.
pub(super) fn mark_will(block: &mut Vec<u8>, hash: &str, seq: u64) {
    mark_once(block, &release_id(&format!("will-{hash}-"), seq));
}

const ORIGIN: &[u8] = b"Nmqtt-Origin";
const SENT: &[u8] = b"Nmqtt-Sent";

/// Marks a message that was published with QoS 0, and takes the way of those with QoS 1.
pub(super) fn mark_sent_with_qos_0(block: &mut Vec<u8>) {
    headers::append(block, SENT, b"0");
}

pub(super) fn was_sent_with_qos_0(block: &[u8]) -> bool {
    !has_only_qos(block) && headers::value(block, SENT).is_some()
}

/// Notes that a message was published with the retain flag.
pub(super) fn mark_retained(block: &mut Vec<u8>) {
    headers::append(block, RETAIN, b"1");
}

/// Whether a message has [that mark](mark_retained).
pub(super) fn was_retained(block: &[u8]) -> bool {
    headers::value(block, RETAIN) == Some(b"1")
}

/// Notes that the session with this hash has published a message.
pub(super) fn mark_origin(block: &mut Vec<u8>, hash: &str) {
    headers::append(block, ORIGIN, hash.as_bytes());
}

/// Whether a message has [that mark](mark_origin).
pub(super) fn is_from(block: &[u8], hash: &str) -> bool {
    headers::value(block, ORIGIN) == Some(hash.as_bytes())
}

/// Whether a block is empty or one of [`published`], as that of most messages is.
#[inline]
pub(super) fn has_only_qos(block: &[u8]) -> bool {
    block.is_empty() || block.len() == published(0).len() && block.starts_with(HEADER)
}

/// The headers of a stored will, besides its properties.
pub(super) struct WillHeaders<'a> {
    pub(super) qos: Qos,
    pub(super) retain: bool,
    /// The configured user who left it; empty for other logins.
    pub(super) user: &'a str,
    /// The JWT of the user who left it.
    pub(super) issued: Option<Issued>,
}

impl<'a> WillHeaders<'a> {
    const QOS: &'static [u8] = b"Nmqtt-Will";
    const USER: &'static [u8] = b"Nmqtt-User";
    const ISSUED: &'static [u8] = b"Nmqtt-Issued";

    pub(super) fn block(&self) -> Vec<u8> {
        let mut block = Vec::new();
        headers::append(&mut block, Self::QOS, &[b'0' + self.qos]);
        headers::append(&mut block, Self::USER, self.user.as_bytes());
        if let Some(issued) = &self.issued {
            headers::append(&mut block, Self::ISSUED, &json::compact(issued));
        }
        if self.retain {
            mark_retained(&mut block);
        }
        block
    }

    pub(super) fn read(block: &'a [u8]) -> Option<Self> {
        let [digit @ b'0'..=b'2'] = headers::value(block, Self::QOS)? else { return None };
        let user = std::str::from_utf8(headers::value(block, Self::USER)?).ok()?;
        let issued = headers::value(block, Self::ISSUED).and_then(|it| json::from_slice(it).ok());
        Some(Self { qos: digit - b'0', retain: was_retained(block), user, issued })
    }
}

/// The header block of a PUBREL. It names the consumer and the sequence of its message, which that
/// consumer delivers again if the server stops before it has acked it.
pub(super) fn release(identifier: u16, message: Option<(&str, u64)>) -> Vec<u8> {
    let mut block = format!("NATS/1.0\r\nNmqtt-PubRel:{identifier}\r\n\r\n").into_bytes();
    if let Some((consumer, seq)) = message {
        headers::append(&mut block, RELEASED_MESSAGE, format!("{consumer}.{seq}").as_bytes());
    }
    block
}

/// Notes in a PUBREL which domain stores it. Its consumer has the same deliver subject in all of them.
pub(super) fn mark_home(block: &mut Vec<u8>, home: &str) {
    headers::append(block, HOME, short_hash(home).as_bytes());
}

/// Whether a PUBREL has [that mark](mark_home) of another domain.
pub(super) fn is_of_another_domain(block: &[u8], home: &str) -> bool {
    headers::value(block, HOME).is_some_and(|hash| hash != short_hash(home).as_bytes())
}

/// The message in [`release`].
pub(super) fn released_message(block: &[u8]) -> Option<(&str, u64)> {
    let text = std::str::from_utf8(headers::value(block, RELEASED_MESSAGE)?).ok()?;
    let (consumer, seq) = text.split_once('.').filter(|(consumer, _)| is_name(consumer))?;
    Some((consumer, seq.parse().ok()?))
}

/// The packet identifier in [`release`].
pub(super) fn released(block: &[u8]) -> Option<u16> {
    let number = headers::value(block, RELEASED)?;
    std::str::from_utf8(number).ok()?.trim().parse().ok().filter(|identifier| *identifier > 0)
}

/// The metadata of a consumer's delivery, parsed from its ack subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Delivered {
    /// Its sequence in the stream.
    pub(super) seq: u64,
    /// Its number among the consumer's deliveries.
    pub(super) consumer_seq: u64,
    /// The delivery count.
    pub(super) times: u64,
    /// Messages that the consumer has yet to deliver.
    pub(super) pending: u64,
}

impl Delivered {
    /// Reads `$JS.ACK.<stream>.<consumer>.<times>.<seq>.<consumer seq>.<time>.<pending>`. Behind
    /// `$JS.ACK` there may be a domain and an account. `None` unless it is the ack subject of this
    /// consumer, since the server publishes there with its own rights.
    pub(super) fn read(reply: &[u8], stream: &str, consumer: &str) -> Option<Self> {
        if reply.len() > MQTT_ACK_MAX + consumer.len() {
            return None;
        }
        let tokens: SmallVec<[&[u8]; 10]> =
            subject::tokens(reply.strip_prefix(b"$JS.ACK.")?).collect();
        let (names, numbers) = match tokens.len() {
            7 => tokens.split_at(2),
            9.. => tokens[2..].split_at(2),
            _ => return None,
        };
        if names != [stream.as_bytes(), consumer.as_bytes()] {
            return None;
        }
        let number = |at: usize| crate::base::text::parse_u64(numbers[at]);
        Some(Self {
            times: number(0)?,
            seq: number(1)?,
            consumer_seq: number(2)?,
            pending: number(4)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_written() {
        for qos in 0..3 {
            assert_eq!(published_qos(published(qos)), Some(qos));
        }
        assert_eq!(published_qos(b""), None);
        assert_eq!(published_qos(b"NATS/1.0\r\nA: b\r\n\r\n"), None);
        assert_eq!(published_qos(b"NATS/1.0\r\nA: b\r\nNmqtt-Pub: 1\r\n\r\n"), Some(1));
        assert_eq!(read_unreleased(&unreleased(5, b"foo.bar")), Some((5, &b"foo.bar"[..])));
        let older = b"NATS/1.0\r\nNmqtt-Pub:2\r\nNmqtt-Subject:foo\r\n\r\n";
        assert_eq!(read_unreleased(older), Some((0, &b"foo"[..])));
        assert_eq!(read_unreleased(published(2)), None);
        assert_eq!(released(&release(65535, None)), Some(65535));
        assert_eq!(released_message(&release(1, Some(("C", 7)))), Some(("C", 7)));
        assert_eq!(released(published(1)), None);
    }

    #[test]
    fn what_a_consumer_delivers() {
        let delivered = Some(Delivered { seq: 7, consumer_seq: 3, times: 2, pending: 5 });
        assert_eq!(Delivered::read(b"$JS.ACK.S.C.2.7.3.1700000000.5", "S", "C"), delivered);
        assert_eq!(Delivered::read(b"$JS.ACK.hub.abc.S.C.2.7.3.1700000000.5", "S", "C"), delivered);
        for other in [
            "",
            "$JS.ACK.S.C.2.7",
            "$JS.ACK.S.C.x.7.3.1700000000.5",
            "$JS.ACK.S.D.2.7.3.1.5",
            "_INBOX.1",
        ] {
            assert_eq!(Delivered::read(other.as_bytes(), "S", "C"), None, "{other}");
        }
    }
}
