//! Header blocks: `NATS/1.0[ status[ description]]\r\n`, then `Key: value\r\n` lines, then `\r\n`.
//!
//! Reading borrows from a block; changes edit a `Vec<u8>` in place. Clients may send malformed
//! blocks, and these functions leave unchanged what they cannot parse. Keys are case-sensitive,
//! except [`TRACE_PARENT`]. Each function takes time in proportion to the block. Go:
//! `server/client.go`, `server/msgtrace.go`.

use crate::base::long_step;
use memchr::{memchr, memchr2_iter, memmem};
use std::borrow::Cow;

/// The first line of a header block without status.
pub const VERSION_LINE: &[u8] = b"NATS/1.0\r\n";
/// A block without headers.
pub const EMPTY: &[u8] = b"NATS/1.0\r\n\r\n";
/// Tells a service in another account who sent a request.
pub const REQUEST_INFO: &[u8] = b"Nats-Request-Info";
/// In a consumer's heartbeat, names a subject to which the client publishes at once.
pub const CONSUMER_STALLED: &[u8] = b"Nats-Consumer-Stalled";
/// Names the subject for trace events of a message.
pub const TRACE_DEST: &[u8] = b"Nats-Trace-Dest";
/// Value of [`TRACE_DEST`] that turns tracing off.
pub const TRACE_DEST_DISABLED: &[u8] = b"trace disabled";
/// The W3C trace header. Its key ignores case.
pub const TRACE_PARENT: &[u8] = b"traceparent";

const VERSION: &[u8] = b"NATS/1.0";
const CRLF: &[u8] = b"\r\n";

/// Notes a pass over the lines of a block, which may be very many.
fn count_lines(block: &[u8]) {
    long_step::count(block.len() / 256);
}

/// The value of the first header `key`, without leading spaces.
pub fn value<'a>(block: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    let rest = &block[key_index(block, key)? + key.len() + 1..];
    let spaces = rest.iter().take_while(|b| **b == b' ').count();
    let rest = &rest[spaces..];
    Some(&rest[..memmem::find(rest, CRLF).unwrap_or(rest.len())])
}

/// Offset of the line that begins with `key:`. The key may also occur in a value or within a longer
/// key; those do not count.
fn key_index(block: &[u8], key: &[u8]) -> Option<usize> {
    /// Up to this length, visiting each line takes less time than preparing a search.
    const SHORT: usize = 512;
    if key.is_empty() || block.is_empty() {
        return None;
    }
    let is_key =
        |at: &usize| block.get(at + key.len()) == Some(&b':') && block[..*at].ends_with(CRLF);
    if block.len() > SHORT {
        return memmem::find_iter(block, key).find(is_key);
    }
    let mut lines = memchr::memchr_iter(b'\n', block).map(|end| end + 1);
    lines.find(|at| is_key(at) && block[*at..].starts_with(key))
}

/// Appends a header, even if the key already exists. An empty block first gets its version line.
///
/// Adds nothing if HTTP does not allow the key. Replaces line breaks in the value by spaces and
/// trims it.
pub fn append(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    if block.len() > CRLF.len() {
        block.truncate(block.len() - CRLF.len());
    } else {
        block.clear();
        block.extend_from_slice(VERSION_LINE);
    }
    write_line(block, key, value);
    block.extend_from_slice(CRLF);
}

/// Removes all headers `key` and appends this one.
pub fn replace(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    remove(block, key);
    append(block, key, value);
}

/// A copy of the block without the headers `keys`, for a sender that adds its own. Clients read only
/// the first of two.
pub fn without(block: &[u8], keys: &[&[u8]]) -> Vec<u8> {
    let is_named = |line: &[u8], key: &[u8]| {
        line.strip_prefix(key).is_some_and(|rest| rest.first() == Some(&b':'))
    };
    count_lines(block);
    let mut copy = Vec::with_capacity(block.len());
    for line in block.split_inclusive(|byte| *byte == b'\n') {
        if !keys.iter().any(|key| is_named(line, key)) {
            copy.extend_from_slice(line);
        }
    }
    copy
}

/// A copy of the block in which every parser finds this header, and no other that it could take for
/// `key`: in any case, amid blanks, or after a bare CR or LF.
///
/// `None` if the block is malformed, so that a parser could miss the header: it lacks the version,
/// or does not end at its first empty line.
pub fn with_only(block: &[u8], key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let block = if block.is_empty() { EMPTY } else { block };
    let lines = block.strip_suffix(CRLF).filter(|lines| lines.ends_with(CRLF))?;
    let [b' ' | b'\t' | b'\r', ..] = lines.strip_prefix(VERSION)? else { return None };
    count_lines(block);
    let mut copy = Vec::with_capacity(block.len() + key.len() + value.len() + ": \r\n".len());
    let mut start = 0;
    for end in memmem::find_iter(lines, CRLF) {
        let line = &lines[start..end];
        if let Some(len) = before_look_alike(line, key)?.checked_sub(1) {
            copy.extend_from_slice(&line[..len]);
            copy.extend_from_slice(CRLF);
        }
        start = end + CRLF.len();
    }
    write_line(&mut copy, key, value);
    copy.extend_from_slice(CRLF);
    Some(copy)
}

/// Names the stream and consumer for which a dead letter was replayed. It is the first header, and only servers
/// write it.
pub const REPLAY_FOR: &[u8] = b"Nats-Replay-For";

/// The value of [`REPLAY_FOR`]. Each delivery asks, so this does not search.
#[inline]
pub fn replay_for(block: &[u8]) -> Option<&[u8]> {
    let rest = block.strip_prefix(VERSION_LINE)?.strip_prefix(REPLAY_FOR)?.strip_prefix(b": ")?;
    Some(&rest[..memmem::find(rest, CRLF)?])
}

/// The block without any line in which a parser could find the header `key`: in any case, amid blanks, or
/// after a bare CR or LF. Whole lines go, so that no other header comes to begin a line.
pub(crate) fn without_look_alikes<'a>(block: &'a [u8], key: &[u8]) -> Cow<'a, [u8]> {
    count_lines(block);
    let has_key = |text: &[u8]| {
        text.split(|byte| matches!(byte, b'\r' | b'\n')).any(|part| looks_like(part, key))
    };
    if !has_key(block) {
        return Cow::Borrowed(block);
    }
    let (mut copy, mut rest) = (Vec::with_capacity(block.len()), block);
    while !rest.is_empty() {
        let (line, after) =
            rest.split_at(memmem::find(rest, CRLF).map_or(rest.len(), |at| at + CRLF.len()));
        if !has_key(line) {
            copy.extend_from_slice(line);
        } else if copy.is_empty() {
            copy.extend_from_slice(VERSION_LINE);
        }
        rest = after;
    }
    Cow::Owned(copy)
}

/// Whether a lenient parser could take a line for the header `key`.
fn looks_like(line: &[u8], key: &[u8]) -> bool {
    let name = line.iter().take_while(|byte| **byte != b':').filter(|byte| byte.is_ascii_graphic());
    name.map(u8::to_ascii_lowercase).eq(key.iter().map(u8::to_ascii_lowercase))
}

/// A copy of a block whose values have empty lines, as some clients send them. It has a blank for each.
pub(crate) fn without_empty_lines(block: &[u8]) -> Option<Vec<u8>> {
    let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let lines = block.strip_suffix(CRLF)?.strip_suffix(CRLF)?;
    let version_len = memmem::find(lines, CRLF)?;
    let (start, mut rest) = lines.split_at(version_len + memchr(b':', &lines[version_len..])?);
    let mut copy = start.to_vec();
    while let Some(at) = rest.iter().position(is_line_end) {
        let (ends, after) =
            rest[at..].split_at(rest[at..].iter().take_while(|b| is_line_end(b)).count());
        let key_len = after.iter().take_while(|byte| is_key_byte(byte)).count();
        let begins_header =
            ends.ends_with(CRLF) && key_len > 0 && after.get(key_len) == Some(&b':');
        copy.extend_from_slice(&rest[..at]);
        copy.extend_from_slice(if begins_header { CRLF } else { b" " });
        rest = after;
    }
    Some([&copy, rest, CRLF, CRLF].concat())
}

/// Splits a line at bare CRs and LFs, and counts the bytes of the parts before the first one that
/// looks like the header `key`, each with one byte for its end. `None` at an empty part.
fn before_look_alike(line: &[u8], key: &[u8]) -> Option<usize> {
    let mut start = 0;
    for end in memchr2_iter(b'\r', b'\n', line).chain([line.len()]) {
        let part = Some(&line[start..end]).filter(|part| !part.is_empty())?;
        if looks_like(part, key) {
            break;
        }
        start = end + 1;
    }
    Some(start)
}

fn write_line(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    if key.is_empty() || !key.iter().all(is_key_byte) {
        return;
    }
    block.extend_from_slice(key);
    block.extend_from_slice(b": ");
    let start = block.len();
    block.extend_from_slice(trim_value(value));
    for byte in &mut block[start..] {
        if matches!(byte, b'\r' | b'\n') {
            *byte = b' ';
        }
    }
    block.extend_from_slice(CRLF);
}

/// Changes the value of the first header `key` in place, or appends the header. Writes the value
/// unchanged and keeps one space after the colon.
///
/// Leaves a block unchanged if the header's line has no end.
pub fn set(block: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    if let Some(at) = key_index(block, key) {
        let start = at + key.len() + 1;
        let start = start + usize::from(block.get(start) == Some(&b' '));
        if let Some(len) = memchr(b'\r', &block[start..]) {
            block.splice(start..start + len, value.iter().copied());
        }
        return;
    }
    if block.is_empty() {
        block.extend_from_slice(EMPTY);
    }
    let closed = block.ends_with(CRLF);
    if closed {
        block.truncate(block.len() - CRLF.len());
    }
    for piece in [key, b": ", value, CRLF] {
        block.extend_from_slice(piece);
    }
    if closed {
        block.extend_from_slice(CRLF);
    }
}

/// Removes all headers `key`. A block without headers becomes empty.
pub fn remove(block: &mut Vec<u8>, key: &[u8]) {
    remove_lines(block, |rest| key_index(rest, key));
}

/// Removes all headers whose key begins with `prefix`. A block without headers becomes empty.
pub fn remove_prefix(block: &mut Vec<u8>, prefix: &[u8]) {
    if !prefix.is_empty() {
        let begins_line = |rest: &[u8], at: usize| rest[..at].ends_with(b"\n");
        remove_lines(block, |rest| {
            memmem::find_iter(rest, prefix).find(|at| begins_line(rest, *at))
        });
    }
}

/// Removes lines in one pass. `find` gets the rest of the block from a line end on, and returns the
/// offset of the next line to remove.
fn remove_lines(block: &mut Vec<u8>, find: impl Fn(&[u8]) -> Option<usize>) {
    count_lines(block);
    let (mut read, mut kept) = (0_usize, 0);
    loop {
        let from = read.saturating_sub(CRLF.len());
        let Some(start) = find(&block[from..]).map(|at| from + at) else { break };
        let Some(len) = memmem::find(&block[start..], CRLF) else { break };
        block.copy_within(read..start, kept);
        (kept, read) = (kept + start - read, start + len + CRLF.len());
    }
    block.drain(kept..read);
    if read > 0 && block.len() <= EMPTY.len() {
        block.clear();
    }
}

/// Removes status and description from the first line. A block without headers then becomes empty.
pub fn remove_status(block: &mut Vec<u8>) {
    let Some(end) = memchr(b'\r', block) else { return };
    if !block.starts_with(VERSION) || end <= VERSION.len() {
        return;
    }
    block.drain(VERSION.len()..end);
    if block.len() == EMPTY.len() {
        block.clear();
    }
}

/// The headers of a block in order, with trimmed values. Skips empty keys and values. Yields
/// nothing if the first line has a status.
pub fn fields(block: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    count_lines(block);
    let mut rest = block.strip_prefix(VERSION_LINE).unwrap_or_default();
    std::iter::from_fn(move || {
        loop {
            let (key, tail) = rest.split_at(memchr(b':', rest)?);
            let spaces = |b: &&u8| matches!(b, b' ' | b'\t');
            let tail = &tail[1..];
            let tail = &tail[tail.iter().take_while(spaces).count()..];
            let (value, after) = tail.split_at(memmem::find(tail, CRLF)?);
            rest = &after[CRLF.len()..];
            let value = &value[..value.len() - value.iter().rev().take_while(spaces).count()];
            if !key.is_empty() && !value.is_empty() {
                return Some((key, value));
            }
        }
    })
}

/// Which headers ask for message tracing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceRequest {
    /// [`TRACE_DEST`], which names the subject for trace events.
    Destination,
    /// Only a sampled [`TRACE_PARENT`]; the account names the subject for trace events.
    External,
}

/// A cheap pre-check for [`trace_request`], run on every message with headers.
pub fn may_ask_for_trace(block: &[u8]) -> bool {
    may_ask_for_trace_or(block, |_| false)
}

/// Like [`may_ask_for_trace`]; also true if the rest of the block from a line's start on `is_wanted`.
#[inline]
pub fn may_ask_for_trace_or(block: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> bool {
    memchr::memchr_iter(b'\n', block).any(|end| {
        let line = &block[end + 1..];
        line.starts_with(TRACE_DEST)
            || line.get(..TRACE_PARENT.len()).is_some_and(|k| k.eq_ignore_ascii_case(TRACE_PARENT))
            || is_wanted(line)
    })
}

/// How the message asks to be traced, if it does.
pub fn trace_request(block: &[u8]) -> Option<TraceRequest> {
    let (mut destination, mut sampled) = (false, false);
    for (key, value) in fields(block) {
        if !sampled && key.eq_ignore_ascii_case(TRACE_PARENT) {
            sampled = is_sampled(value);
        } else if !destination && key == TRACE_DEST {
            if value == TRACE_DEST_DISABLED {
                return None;
            }
            destination = true;
        }
    }
    match (destination, sampled) {
        (true, _) => Some(TraceRequest::Destination),
        (false, true) => Some(TraceRequest::External),
        (false, false) => None,
    }
}

/// Whether the lowest bit of the flags in a `traceparent` is set. As upstream, the flags are read
/// as a signed byte, so `ff` counts as no flags.
fn is_sampled(trace_parent: &[u8]) -> bool {
    let mut parts = trace_parent.split(|b| *b == b'-');
    let (Some(flags), None) = (parts.nth(3), parts.next()) else { return false };
    let flags = (flags.len() == 2).then_some(flags).and_then(|f| std::str::from_utf8(f).ok());
    flags.and_then(|f| i8::from_str_radix(f, 16).ok()).is_some_and(|f| f & 1 == 1)
}

/// Trims white space, but not form feeds.
fn trim_value(value: &[u8]) -> &[u8] {
    let space = |b: &u8| matches!(b, b' ' | b'\t' | b'\r' | b'\n');
    let start = value.iter().position(|b| !space(b)).unwrap_or(value.len());
    let end = value.iter().rposition(|b| !space(b)).map_or(start, |last| last + 1);
    &value[start..end]
}

/// Whether HTTP allows this byte in a header's key.
fn is_key_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn block(fields: &[(&str, &str)]) -> Vec<u8> {
        let mut block = Vec::new();
        fields.iter().for_each(|(k, v)| append(&mut block, k.as_bytes(), v.as_bytes()));
        block
    }

    #[test]
    fn appending() {
        let mut b = Vec::new();
        append(&mut b, b"a", b" 1\r\n2 ");
        append(&mut b, b"bad key", b"x");
        append(&mut b, b"a", b"");
        assert_eq!(b, b"NATS/1.0\r\na: 1  2\r\na: \r\n\r\n");
    }

    proptest! {
        #[test]
        fn the_length_of_a_block_does_not_change_a_look_up(text in "(\r\n|[ab: \n]){0,40}", key in "[ab]{1,2}") {
            let long = format!("{text}\r\n{}", "x".repeat(600));
            prop_assert_eq!(value(text.as_bytes(), key.as_bytes()), value(long.as_bytes(), key.as_bytes()));
        }
    }

    #[test]
    fn looking_up() {
        let b = b"NATS/1.0 503\r\nX: aaa: 2\r\naa: 3\r\na:  1 \r\nlast: x";
        assert_eq!(value(b, b"a"), Some(&b"1 "[..]));
        assert_eq!(value(b, b"last"), Some(&b"x"[..]));
        assert_eq!(value(b, b"A"), None);
        assert_eq!(value(b, b""), None);
        assert_eq!(value(b"a: 1\r\n", b"a"), None);
        assert_eq!(value(b"\r\na:", b"a"), Some(&b""[..]));
    }

    #[test]
    fn setting() {
        let mut b = b"NATS/1.0\r\nk:1\r\nj: 22\r\n\r\n".to_vec();
        set(&mut b, b"k", b"333");
        set(&mut b, b"j", b"");
        set(&mut b, b"new", b"x");
        assert_eq!(b, b"NATS/1.0\r\nk:333\r\nj: \r\nnew: x\r\n\r\n");
        let mut none = Vec::new();
        set(&mut none, b"a", b"b");
        assert_eq!(none, b"NATS/1.0\r\na: b\r\n\r\n");
        replace(&mut none, b"a", b"c");
        assert_eq!(none, b"NATS/1.0\r\na: c\r\n\r\n");
    }

    #[test]
    fn removing() {
        let mut b = block(&[("a", "1"), ("ab", "2"), ("a", "3")]);
        remove(&mut b, b"a");
        assert_eq!(b, block(&[("ab", "2")]));
        remove(&mut b, b"ab");
        assert!(b.is_empty());
        let mut b = block(&[("x", "Nats-A"), ("Nats-A", "1"), ("Nats-B", "2")]);
        remove_prefix(&mut b, b"Nats-");
        assert_eq!(b, block(&[("x", "Nats-A")]));
        let mut b = b"NATS/1.0 503 No Responders\r\nk: v\r\n\r\n".to_vec();
        remove_status(&mut b);
        assert_eq!(b, b"NATS/1.0\r\nk: v\r\n\r\n");
        let mut b = b"NATS/1.0 503\r\n\r\n".to_vec();
        remove_status(&mut b);
        assert!(b.is_empty());
    }

    #[test]
    fn removing_passes_each_line_once() {
        let kept = b"xa: a\r\n".repeat(100_000);
        let block = [VERSION_LINE, &kept, &b"a:\r\n".repeat(100_000), CRLF].concat();
        for change in [remove, remove_prefix] {
            let mut block = block.clone();
            change(&mut block, b"a");
            assert!(block == [VERSION_LINE, &kept, CRLF].concat());
        }
    }

    #[test]
    fn tracing() {
        assert!(!may_ask_for_trace(&block(&[("a", "Nats-Trace-Dest"), ("trace", "parent")])));
        let parent =
            |flags: &str| format!("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-{flags}");
        let ask = |fields: &[(&str, &str)]| {
            let (block, wanted) = (block(fields), trace_request(&block(fields)));
            assert!(may_ask_for_trace(&block) || wanted.is_none());
            wanted
        };
        assert_eq!(ask(&[("Nats-Trace-Dest", "t")]), Some(TraceRequest::Destination));
        assert_eq!(ask(&[("nats-trace-dest", "t")]), None);
        assert_eq!(ask(&[("TraceParent", &parent("01"))]), Some(TraceRequest::External));
        assert_eq!(ask(&[("traceparent", &parent("00")), ("k", "v")]), None);
        assert_eq!(ask(&[("traceparent", &parent("ff"))]), None);
        assert_eq!(ask(&[("traceparent", &parent("1"))]), None);
        let off = ("Nats-Trace-Dest", "trace disabled");
        assert_eq!(ask(&[("traceparent", &parent("01")), off]), None);
        let both = [("traceparent", &parent("01")[..]), ("Nats-Trace-Dest", "t")];
        assert_eq!(ask(&both), Some(TraceRequest::Destination));
        assert_eq!(trace_request(b"NATS/1.0 503\r\nNats-Trace-Dest: t\r\n\r\n"), None);
    }

    #[test]
    fn listing() {
        let b = b"NATS/1.0\r\nA:  1 \t\r\nempty:\r\n: none\r\nB:2\r\nunended: x";
        let all: Vec<_> = fields(b).collect();
        assert_eq!(all, [(&b"A"[..], &b"1"[..]), (b"B", b"2")]);
    }

    type Model = Vec<(String, String)>;

    fn model() -> impl Strategy<Value = Model> {
        prop::collection::vec(("[ab]{1,2}", "[ab:]{1,3}"), 0..6)
    }

    fn listed(block: &[u8]) -> Model {
        let text = |b: &[u8]| String::from_utf8(b.to_vec()).unwrap();
        fields(block).map(|(k, v)| (text(k), text(v))).collect()
    }

    proptest! {
        #[test]
        fn follows_a_list_of_pairs(pairs in model(), key in "[ab]{1,2}") {
            let borrowed: Vec<_> = pairs.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
            let original = block(&borrowed);
            prop_assert_eq!(listed(&original), pairs.clone());
            let first = pairs.iter().find(|(k, _)| *k == key).map(|(_, v)| v.as_bytes());
            prop_assert_eq!(value(&original, key.as_bytes()), first);

            let mut without = original.clone();
            remove(&mut without, key.as_bytes());
            let kept: Model = pairs.iter().filter(|(k, _)| *k != key).cloned().collect();
            prop_assert_eq!(listed(&without), kept);

            let mut without = original.clone();
            remove_prefix(&mut without, key.as_bytes());
            let kept: Model = pairs.iter().filter(|(k, _)| !k.starts_with(&key)).cloned().collect();
            prop_assert_eq!(listed(&without), kept);

            let mut changed = original;
            set(&mut changed, key.as_bytes(), b"new");
            let mut expected = pairs;
            match expected.iter_mut().find(|(k, _)| *k == key) {
                Some((_, v)) => *v = "new".to_owned(),
                None => expected.push((key, "new".to_owned())),
            }
            prop_assert_eq!(listed(&changed), expected);
        }

        #[test]
        fn a_header_has_no_look_alike(raw in "NATS/1.0(\r\n|\r|\n|a|A|:|b: | ){0,12}(\r\n\r\n)?") {
            let Some(block) = with_only(raw.as_bytes(), b"a", b"own") else { return Ok(()) };
            prop_assert_eq!(value(&block, b"a"), Some(&b"own"[..]));
            let text = String::from_utf8(block).unwrap().to_lowercase().replace("\r\n", "\n");
            let lines = text.split(['\r', '\n']);
            let is_alike = |line: &&str| line.split(':').next().unwrap().trim() == "a";
            prop_assert!(lines.clone().filter(is_alike).eq(["a: own"]));
            prop_assert!(lines.take_while(|line| !line.is_empty()).any(|line| line == "a: own"));
        }

        #[test]
        fn any_bytes_are_fine(raw in "(NATS/1.0)?( |\r\n|\r|\n|a|:|b: |\\PC){0,12}", key in "(a|:|b: |\n)?") {
            let (raw, key) = (raw.as_bytes(), key.as_bytes());
            let _ = (value(raw, key), trace_request(raw), fields(raw).count());
            for change in [remove, remove_prefix] {
                change(&mut raw.to_vec(), key);
            }
            for change in [append, set, replace] {
                change(&mut raw.to_vec(), key, b"v");
            }
            remove_status(&mut raw.to_vec());
        }
    }
}
