//! Recovers the position in a source when a stream starts to follow it.

use super::request::Start;
use crate::jetstream::stream::Stream;
use crate::model::{StreamConfig, StreamSource, StreamState};
use crate::store::message;
use crate::store::sources::SourceState;
use crate::store::stream::{Filter, StoredMessage};
use std::collections::BTreeSet;

/// The index names of the sources that an update adds. One that replaces a source of the same
/// stream, as with another filter, does not count: it may select messages that were read.
pub(super) fn added(old: &StreamConfig, new: &StreamConfig) -> BTreeSet<String> {
    let names = |config: &StreamConfig| -> BTreeSet<_> {
        config.sources.iter().map(StreamSource::index_name).collect()
    };
    let (before, after) = (names(old), names(new));
    let gone = old.sources.iter().filter(|source| !after.contains(&source.index_name()));
    let replaced: BTreeSet<_> = gone.map(StreamSource::stream_name).collect();
    let others = new.sources.iter().filter(|source| !replaced.contains(&source.stream_name()));
    others.map(StreamSource::index_name).filter(|name| !before.contains(name)).collect()
}

/// The start position of a source without saved progress. Unless it was just added, messages that
/// the stream has removed may have come from that source, and must not return.
pub(super) fn begin(stream: &Stream, source: &StreamSource, is_added: bool) -> Start {
    let StreamState { messages, first_seq, last_seq, last_ts: last, .. } = stream.state();
    match Start::configured(source) {
        configured if is_added || messages == last_seq => configured,
        Start::All if first_seq > 1 && !last.is_zero() => Start::Time(last),
        Start::Time(time) if time.unix_ns() < last.unix_ns() => Start::Time(last),
        configured => configured,
    }
}

/// Messages to scan before releasing the stream's lock.
const AT_ONCE: usize = 1000;

/// The saved progress of a source. For a source that was added again, its last stored message gives
/// the progress.
pub(super) fn read_so_far(stream: &Stream, source: &StreamSource) -> SourceState {
    let known = stream.lock().store.get().sources_state();
    match known.0.get(source.index_name().as_bytes()) {
        Some(state) => state.clone(),
        None => last_message(stream, source).unwrap_or_default(),
    }
}

fn last_message(stream: &Stream, source: &StreamSource) -> Option<SourceState> {
    let name = source.index_name().into_bytes();
    let mut message = StoredMessage::default();
    let mut seq = stream.state().last_seq;
    loop {
        let mut held = stream.lock();
        for _ in 0..AT_ONCE {
            held.store.get_mut().load_prev(Filter::All, seq, &mut message).ok()?;
            if let Some((_, state)) =
                message::source(message.headers()).filter(|(found, _)| *found == name)
            {
                return Some(state);
            }
            // A server before 2.10 named only the stream.
            let older = message::source_stream(message.headers());
            if let Some((_, seq)) = older.filter(|(stream, _)| source.reads(stream)) {
                return Some(SourceState { seq, ident: Vec::new() });
            }
            seq = message.seq.checked_sub(1).filter(|seq| *seq > 0)?;
        }
    }
}
