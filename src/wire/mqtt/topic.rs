//! Converts between MQTT topics and NATS subjects.
//!
//! Each topic level becomes a subject token. A level never contains `/`, so it serves as the escape
//! character: `/` alone is an empty level, and `//` is a dot.
//!
//! | topic | subject |
//! | --- | --- |
//! | `home/room` | `home.room` |
//! | `/home//room/` | `/.home./.room./` |
//! | `v1.2/data` | `v1//2.data` |
//! | `home/+/#` | `home.*.>` |

use super::Malformed;
use std::borrow::Cow;

/// The subject of a topic to publish to.
///
/// # Errors
/// If the topic has wildcards, or characters that subjects cannot have.
pub fn to_subject(topic: &[u8]) -> Result<Cow<'_, [u8]>, Malformed> {
    if topic.iter().any(|b| matches!(b, b'+' | b'#')) {
        // Report the first invalid character.
        let first = topic.iter().find(|b| is_unsupported(**b) || matches!(b, b'+' | b'#'));
        return match first {
            Some(b'+' | b'#') => Err(Malformed::Wildcard(topic.to_vec())),
            _ => Err(Malformed::TopicCharacter),
        };
    }
    convert(topic)
}

/// The subject of a topic filter.
///
/// # Errors
/// If the filter has characters that subjects cannot have.
pub fn to_pattern(filter: &[u8]) -> Result<Cow<'_, [u8]>, Malformed> {
    convert(filter)
}

/// White space would end a subject, and the index of retained messages reserves DEL.
fn is_unsupported(b: u8) -> bool {
    matches!(b, b' ' | b'\t' | b'\n' | b'\r' | 0x0c | 0x7f)
}

fn convert(topic: &[u8]) -> Result<Cow<'_, [u8]>, Malformed> {
    if topic.iter().any(|b| is_unsupported(*b)) {
        return Err(Malformed::TopicCharacter);
    }
    if !topic.iter().any(|b| matches!(b, b'/' | b'.' | b'+' | b'#')) {
        return Ok(Cow::Borrowed(topic));
    }
    let mut subject = Vec::with_capacity(topic.len() + 8);
    for (i, level) in topic.split(|b| *b == b'/').enumerate() {
        if i > 0 {
            subject.push(b'.');
        }
        if level.is_empty() {
            subject.push(b'/');
        }
        for byte in level {
            match byte {
                b'.' => subject.extend_from_slice(b"//"),
                b'+' => subject.push(b'*'),
                b'#' => subject.push(b'>'),
                byte => subject.push(*byte),
            }
        }
    }
    Ok(Cow::Owned(subject))
}

/// Appends the topic of a subject. Drops a `/` that is not part of an escape.
pub fn write(subject: &[u8], out: &mut Vec<u8>) {
    let mut rest = subject;
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match (byte, after.first()) {
            (b'.', _) => out.push(b'/'),
            (b'/', Some(next @ (b'.' | b'/'))) => {
                out.push(if *next == b'.' { b'/' } else { b'.' });
                rest = &after[1..];
            }
            (b'/', _) => {}
            (byte, _) => out.push(*byte),
        }
    }
}

/// The topic of a subject.
pub fn from_subject(subject: &[u8]) -> Vec<u8> {
    let mut topic = Vec::with_capacity(subject.len());
    write(subject, &mut topic);
    topic
}

/// Whether `subject` is hidden from a subscription to `pattern`: in MQTT, a filter that begins with
/// a wildcard does not match `$` topics.
pub fn is_hidden(pattern: &[u8], subject: &[u8]) -> bool {
    subject.first() == Some(&b'$') && begins_with_wildcard(pattern)
}

/// Whether a subscription's subject begins with a wildcard.
pub fn begins_with_wildcard(pattern: &[u8]) -> bool {
    matches!(pattern, [b'>' | b'*'] | [b'*', b'.', ..])
}

/// For a subscription to `a.>`, the subject `a`: in MQTT, `a/#` also matches its parent level.
pub fn level_above(pattern: &[u8]) -> Option<&[u8]> {
    pattern.strip_suffix(b".>").filter(|above| !above.is_empty())
}
