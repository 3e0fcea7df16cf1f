//! The JetStream domain that a server keeps its MQTT state in, as the end of its reply subjects.
//!
//! MQTT's streams have the same subjects in every domain, so what a server stores also reaches those
//! behind leaf connections. They tell by the reply subject that another domain is meant.

use super::topic::is_copy;

/// Separates the domain from the rest of a reply subject's last token.
const MARK: u8 = b'@';

/// What a stream does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intake {
    /// It stores and acknowledges it.
    Own,
    /// It stores it for its subscribers. The acknowledgement is left to the publisher's domain.
    Silent,
    /// It ignores it: that is the state of a session in another domain.
    Ignored,
}

/// Appends `domain`, which may be empty, to a reply subject.
pub fn mark(reply: &mut impl Extend<u8>, domain: &str) {
    reply.extend([MARK].into_iter().chain(domain.bytes()));
}

/// Splits the last token of a reply subject into its own part and the domain, if it has a [`mark`].
pub fn split(reply: &[u8]) -> (&[u8], Option<&[u8]>) {
    let last = &reply[memchr::memrchr(b'.', reply).map_or(0, |dot| dot + 1)..];
    match memchr::memchr(MARK, last) {
        Some(at) => (&last[..at], Some(&last[at + 1..])),
        None => (last, None),
    }
}

/// What one of MQTT's streams in the domain `own` does with a message.
pub fn intake(subject: &[u8], reply: &[u8], own: &str) -> Intake {
    match split(reply).1.filter(|_| reply.starts_with(b"$MQTT.JSA.")) {
        Some(domain) if domain != own.as_bytes() && is_copy(subject) => Intake::Silent,
        Some(domain) if domain != own.as_bytes() => Intake::Ignored,
        _ => Intake::Own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_tells_whose_message_it_gets() {
        let unmarked = b"$MQTT.JSA.server.MS.rs-abc7";
        let of = |subject: &str, domain, own| {
            let mut reply = unmarked.to_vec();
            mark(&mut reply, domain);
            assert_eq!(split(&reply), (&b"rs-abc7"[..], Some(domain.as_bytes())));
            intake(subject.as_bytes(), &reply, own)
        };
        assert_eq!(of("$MQTT.qos2.in.a.1", "hub", "hub"), Intake::Own);
        assert_eq!(of("$MQTT.qos2.in.a.1", "", ""), Intake::Own);
        assert_eq!(of("$MQTT.qos2.in.a.1", "a@b", ""), Intake::Ignored);
        assert_eq!(of("$MQTT.out.pubrel.a", "", "hub"), Intake::Ignored);
        assert_eq!(of("$MQTT.sess.edge.a", "edge", ""), Intake::Ignored);
        assert_eq!(of("$MQTT.msgs.a", "edge", "hub"), Intake::Silent);
        assert_eq!(of("$MQTT.rmsgs.a", "edge", "hub"), Intake::Silent);
        assert_eq!(intake(b"$MQTT.qos2.in.a.1", unmarked, "hub"), Intake::Own);
        assert_eq!(intake(b"$MQTT.qos2.in.a.1", b"_INBOX.a@b", "hub"), Intake::Own);
    }
}
