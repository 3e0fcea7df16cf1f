//! Converts between MQTT topics and NATS subjects.
//!
//! Each topic level becomes a subject token. A level never contains `/`, so it serves as the escape
//! character: `/` alone is an empty level, and `//` is a dot. A blank, and a level that is `*` or
//! `>`, become `/` and their code.
//!
//! | topic | subject |
//! | --- | --- |
//! | `home/room` | `home.room` |
//! | `/home//room/` | `/.home./.room./` |
//! | `v1.2/data` | `v1//2.data` |
//! | `Living Room/*` | `Living/20Room./2A` |
//! | `home/+/#` | `home.*.>` |

use super::Malformed;
use crate::base::limits::MQTT_SUBJECT_MAX;
use crate::wire::subject;
use std::borrow::Cow;
use std::ops::Deref;

/// The prefix of the subjects under which servers keep the state of MQTT.
pub const RESERVED: &str = "$MQTT.";

/// The prefix of shared subscriptions.
pub const SHARE: &str = "$share/";
/// The token in the subjects of stored wills that precedes the hash of the session or the payload.
pub const WILL: &str = "$will";

/// The subject of a topic. It is safe in a protocol line: no blank, no control character, no empty
/// token, and at most [`MQTT_SUBJECT_MAX`] bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject<'a>(Cow<'a, [u8]>);

impl Deref for Subject<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// The subject of a topic filter. It is as safe as a [`Subject`], and not [`RESERVED`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern(String);

impl Pattern {
    /// Checks a filter that already has the form of a subject, as in a stored session.
    ///
    /// # Errors
    /// If no client could have subscribed to it.
    pub fn checked(pattern: String) -> Result<Self, Malformed> {
        check(pattern.as_bytes())?;
        if is_reserved(pattern.as_bytes()) { Err(Malformed::Reserved) } else { Ok(Self(pattern)) }
    }
}

impl Deref for Pattern {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// Whether the subject is [`RESERVED`]. The messages of all topics pass there, whatever a client's
/// permissions say about those topics.
#[inline]
pub fn is_reserved(subject: &[u8]) -> bool {
    subject.starts_with(RESERVED.as_bytes())
}

/// Subscriptions that collide with none of these get nothing that [`carried`] knows.
pub const CARRIERS: [&[u8]; 2] = [b"$MQTT.>", b"$sparkplug.certificates.>"];

/// The messages of topics that a server passes on under another subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried<'a> {
    /// Those to this subject.
    Of(&'a [u8]),
    /// Those to any subject: only their headers or bodies say which.
    Any,
}

/// The prefixes under which a server passes on a message to the rest of the subject.
const COPIES: [&str; 3] = [super::copies::PREFIX, "$MQTT.rmsgs.", "$sparkplug.certificates."];

/// Whether `subject` is that of a topic's copy, for subscribers anywhere.
pub(super) fn is_copy(subject: &[u8]) -> bool {
    COPIES.iter().any(|prefix| subject.starts_with(prefix.as_bytes()))
}

/// The patterns of the copies of messages to these ones.
pub(crate) fn copies_of(patterns: &[String]) -> Vec<String> {
    const RETAINED_CERTIFICATES: &str = "$MQTT.rmsgs.$sparkplug.certificates.";
    let prefixes = || COPIES.into_iter().chain([RETAINED_CERTIFICATES]);
    patterns.iter().flat_map(|own| prefixes().map(move |it| format!("{it}{own}"))).collect()
}

/// Which messages a server passes on under `subject`, if any.
#[inline]
pub fn carried(subject: &[u8]) -> Option<Carried<'_>> {
    const RECORDS: [&[u8]; 2] = [b"$MQTT.qos2.in.", b"$MQTT.JSA."];
    if subject.first() != Some(&b'$') {
        return None;
    }
    let copy =
        COPIES.iter().find_map(|prefix| subject.strip_prefix(prefix.as_bytes())).map(Carried::Of);
    copy.or_else(|| stored_will(subject).map(Carried::Of)).or_else(|| {
        RECORDS.iter().any(|prefix| subject.starts_with(prefix)).then_some(Carried::Any)
    })
}

/// The subject of the will that is stored under `$MQTT.sess.[<domain>.]$will.<hash>.<subject>`. A
/// server publishes it with its own rights, so permissions must hold for whoever stores it.
#[inline]
pub fn stored_will(subject: &[u8]) -> Option<&[u8]> {
    let mut tokens = subject::tokens(subject.strip_prefix(b"$MQTT.sess.")?);
    tokens.find(|token| *token == WILL.as_bytes())?;
    tokens.next()?;
    tokens.rest()
}

/// The subject of a topic to publish to.
///
/// # Errors
/// If the topic has wildcards, or characters that subjects cannot have, or is too long.
pub fn to_subject(topic: &[u8]) -> Result<Subject<'_>, Malformed> {
    if topic.iter().any(|b| matches!(b, b'+' | b'#')) {
        // Report the first invalid character.
        let first = topic.iter().find(|b| b.is_ascii_control() || matches!(b, b'+' | b'#'));
        return match first {
            Some(b'+' | b'#') => Err(Malformed::Wildcard(topic.to_vec())),
            _ => Err(Malformed::TopicCharacter),
        };
    }
    let subject = convert(topic);
    check(&subject)?;
    Ok(Subject(subject))
}

/// The subject of a topic filter.
///
/// # Errors
/// If the filter has misplaced wildcards or control characters, is too long, or is reserved.
pub fn to_pattern(filter: &str) -> Result<Pattern, Malformed> {
    let is_partial = |level: &str| level.len() > 1 && level.contains(['+', '#']);
    if filter.split('/').any(is_partial) || filter.contains("#/") {
        return Err(Malformed::PartialWildcard);
    }
    Pattern::checked(String::from_utf8_lossy(&convert(filter.as_bytes())).into_owned())
}

/// Splits `$share/<name>/<filter>`; any other filter has no name.
///
/// # Errors
/// If it begins like a shared subscription, but is none.
pub fn split_share(filter: &str) -> Result<(Option<&str>, &str), Malformed> {
    let Some(rest) = filter.strip_prefix(SHARE) else { return Ok((None, filter)) };
    match rest.split_once('/') {
        Some((name, filter)) if is_share_name(name) && !filter.is_empty() => {
            Ok((Some(name), filter))
        }
        _ => Err(Malformed::Share),
    }
}

/// Whether a shared subscription can have this name.
pub fn is_share_name(name: &str) -> bool {
    (1..=MQTT_SUBJECT_MAX).contains(&name.len()) && !name.contains(['/', '+', '#'])
}

/// White space would end a subject, the index of retained messages reserves DEL, and MQTT lets a
/// receiver close the connection at any control character.
fn is_unsupported(b: u8) -> bool {
    b == b' ' || b.is_ascii_control()
}

fn check(subject: &[u8]) -> Result<(), Malformed> {
    match subject.len() {
        0 => Err(Malformed::NoTopic),
        len if len > MQTT_SUBJECT_MAX => Err(Malformed::LongTopic(len)),
        _ if subject.iter().any(|b| is_unsupported(*b)) => Err(Malformed::TopicCharacter),
        _ => Ok(()),
    }
}

fn convert(topic: &[u8]) -> Cow<'_, [u8]> {
    if !topic.iter().any(|b| matches!(b, b'/' | b'.' | b'+' | b'#' | b' ' | b'*' | b'>')) {
        return Cow::Borrowed(topic);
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
                b' ' => subject.extend_from_slice(b"/20"),
                b'*' if level.len() == 1 => subject.extend_from_slice(b"/2A"),
                b'>' if level.len() == 1 => subject.extend_from_slice(b"/3E"),
                b'+' => subject.push(b'*'),
                b'#' => subject.push(b'>'),
                byte => subject.push(*byte),
            }
        }
    }
    Cow::Owned(subject)
}

/// Puts the topic of a subject into `topic`. `None` if no topic has this subject: the packet would
/// be malformed, or pass for a message to another subject.
pub fn write(subject: &[u8], topic: &mut Vec<u8>) -> Option<()> {
    topic.clear();
    for (i, token) in subject::tokens(subject).enumerate() {
        if i > 0 {
            topic.push(b'/');
        }
        let mut bytes = match token {
            b"" => return None,
            b"/" => continue,
            b"/2A" => b"*".iter(),
            b"/3E" => b">".iter(),
            token => token.iter(),
        };
        while let Some(byte) = bytes.next() {
            topic.push(match *byte {
                b'/' => match bytes.next()? {
                    b'/' => b'.',
                    b'2' if bytes.next() == Some(&b'0') => b' ',
                    _ => return None,
                },
                b'+' | b'#' => return None,
                byte if is_unsupported(byte) => return None,
                byte => byte,
            });
        }
    }
    let fits = (1..=usize::from(u16::MAX)).contains(&topic.len());
    (fits && (topic.is_ascii() || std::str::from_utf8(topic).is_ok())).then_some(())
}

/// The topic of a subject; see [`write()`].
pub fn from_subject(subject: &[u8]) -> Option<Vec<u8>> {
    let mut topic = Vec::with_capacity(subject.len());
    write(subject, &mut topic).map(|()| topic)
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

/// Whether the filter with this `pattern` has `subject` among its topics, [hidden](is_hidden) ones
/// included. Subscriptions, consumers and searches get the same ones, by `pattern` and its [`level_above`].
pub fn covers(pattern: &[u8], subject: &[u8]) -> bool {
    [pattern].into_iter().chain(level_above(pattern)).any(|it| subject::matches(subject, it))
}

/// For a subscription to `a.>`, the subject `a`: in MQTT, `a/#` also matches its parent level.
pub fn level_above(pattern: &[u8]) -> Option<&[u8]> {
    pattern.strip_suffix(b".>").filter(|above| !above.is_empty())
}
