//! Restores a stream's directory from an archive. It reads upstream 2.15's format
//! ([`super::snapshot`]) and the tar files of earlier servers, both compressed with S2.
//!
//! Like [`super::build`], a restore writes to a staging directory, encrypted with the configured
//! keys from the first byte, and renames it when everything is verified and on disk. The archive is
//! untrusted: names are matched against known ones instead of being joined to paths, and declared
//! sizes are enforced. Any damaged, truncated, out-of-order or duplicate entry fails the restore.
//! Everything is checked and counted as it arrives ([`Admission`]). Consumers keep nothing beyond the
//! last message: a replica would hold that in memory, and wait for the messages.
//!
//! The caller provides the configuration. Opening the stream enforces its limits, as after any
//! change of the configuration.
//!
//! Go: server/stream_backup.go RestoreStreamV2, server/stream.go RestoreStream.

mod admission;
mod tar_files;

pub use admission::{Admission, Limits};

use super::build::{BuildError, Builder, Message, Place};
use super::layout;
use super::record;
use super::recover::{Cause, RecoverError};
use super::snapshot::{CONSUMERS, STATE};
use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::model::{ConsumerState, FileConsumerInfo, FileStreamInfo, Time};
use crate::store::archive::{self, ArchiveError, Entry};
use crate::store::consumer::codec::{self, DecodeError};
use crate::store::ids::KnownId;
use crate::store::message;
use crate::store::s2_stream::Unpacker;
use crate::store::sources::Sources;
use crate::store::stream::StoreError;
use crate::store::tar::{self, TarError};
use admission::{FILE_COST, Meter};
use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::io::{self, BufRead, Read};

/// Maximum size of a state or configuration, bytes. A consumer's pending messages can take that
/// much.
const DOCUMENT_MAX: u64 = 64 << 20;
const SECOND_NS: i64 = 1_000_000_000;

/// The part of a stream's archived state that a restore needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ArchivedState {
    bytes: u64,
    first_seq: u64,
    last_seq: u64,
    consumer_count: u64,
    /// Those of [`super::snapshot::Remembered`].
    ids: String,
    sources: String,
}

/// A [`super::snapshot::Consumer`] whose configuration is not parsed yet.
#[derive(Deserialize)]
struct ArchivedConsumer<'a> {
    #[serde(borrow)]
    config: Option<&'a RawValue>,
    state: Option<ConsumerState>,
}

/// The result of a restore.
#[derive(Debug, Default)]
pub struct Restored {
    /// When the stream was created, if the archive says so.
    pub created: Option<Time>,
    /// The stream's consumers. Those without a durable name were ephemeral, and become ephemeral
    /// again when the stream is opened.
    pub consumers: Vec<FileConsumerInfo>,
}

/// Why an archive cannot be restored. The directory is removed then.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The archive is damaged, cut off or unreadable.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// Like [`RestoreError::Archive`], for tar files.
    #[error(transparent)]
    Tar(#[from] TarError),
    /// The archive cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The directory cannot be created.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The state, a consumer or a configuration is not valid JSON.
    #[error("error in {0}: {1}")]
    Json(String, json::DecodeError),
    /// The state of a consumer cannot be decoded.
    #[error("error in {0}: {1}")]
    State(String, DecodeError),
    /// The state of a consumer contradicts itself.
    #[error("error in {0}: {1}")]
    Consumer(String, StoreError),
    /// The stream cannot have this consumer.
    #[error("failed to add consumer {0:?}: {1}")]
    Refused(String, String),
    /// No client could have published this message.
    #[error("message sequence {0} has {1}")]
    Message(u64, &'static str),
    /// Consumers, indexes and gaps are out of proportion to the messages.
    #[error("the archive has too many consumers or deleted sequences for its messages: {0}")]
    Overhead(String),
    /// A different entry was expected at this position.
    #[error("expected {expected}, found {found:?}")]
    Unexpected {
        /// The expected entry.
        expected: &'static str,
        /// The name of the entry that was found.
        found: String,
    },
    /// An entry is repeated.
    #[error("{0:?} is there twice")]
    Twice(String),
    /// Sequences do not increase.
    #[error("message sequence {0} out of order")]
    Order(u64),
    /// A message exceeds the limit.
    #[error("message sequence {0} exceeds maximum size")]
    MessageTooLarge(u64),
    /// The stream exceeds the limit.
    #[error("the stream exceeds the resources of its account")]
    StreamTooLarge,
    /// A document is too large.
    #[error("{0:?} is too large")]
    DocumentTooLarge(String),
    /// The archive belongs to another stream.
    #[error("stream names do not match")]
    Name,
    /// The archive ends too early.
    #[error("backup was truncated")]
    Truncated,
    /// A file does not match its hash.
    #[error("{0:?} does not match its checksum")]
    Checksum(String),
    /// The server that created the archive reported an error in it.
    #[error("the snapshot failed where it was made: {0}")]
    Failed(String),
    /// Messages are damaged.
    #[error("{}: {cause}", file)]
    Damaged {
        /// The damaged file.
        file: String,
        /// The first damage.
        cause: Cause,
    },
    /// The restored directory cannot be read.
    #[error(transparent)]
    Recover(#[from] RecoverError),
}

/// Restores a stream. `now_ns` is the current time, nanoseconds since the Unix epoch; messages
/// whose time to live has ended are left out.
///
/// # Errors
///
/// If the archive is not sound, belongs to another stream or is too large, the stream exists
/// already, or the system reports an error. The directory is removed then.
pub fn restore(
    place: Place<'_>,
    info: &FileStreamInfo,
    mut admission: impl Admission,
    now_ns: i64,
    input: impl Read,
) -> Result<Restored, RestoreError> {
    let meter = &mut Meter::new(&mut admission, &info.config);
    let mut input = Unpacker::new(input);
    let mut head = Vec::new();
    input.by_ref().take(archive::MAGIC.len() as u64).read_to_end(&mut head)?;
    let is_archive = head == archive::MAGIC;
    let input = head.as_slice().chain(input);
    if is_archive {
        entries(place, info, meter, now_ns, archive::Reader::new(input))
    } else {
        tar_files::restore(place, info, meter, tar::Reader::new(input), |rest| {
            // The archive is complete, whatever happens to the input after its end.
            let _ = io::copy(&mut rest.into_inner().1.into_inner(), &mut io::sink());
        })
    }
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn unexpected(expected: &'static str, found: &str) -> RestoreError {
    RestoreError::Unexpected { expected, found: found.to_owned() }
}

/// Reads the content of a state or consumer entry.
fn document<R: BufRead>(
    archive: &mut archive::Reader<R>,
    entry: &Entry,
    meter: &mut Meter<'_>,
) -> Result<Vec<u8>, RestoreError> {
    let size = entry.header_size.saturating_add(entry.payload_size);
    if size > DOCUMENT_MAX {
        return Err(RestoreError::DocumentTooLarge(text(&entry.name)));
    }
    meter.add_overhead(FILE_COST + size)?;
    let mut content = Vec::new();
    archive.read_to_end(&mut content)?;
    Ok(content)
}

fn entries<R: BufRead>(
    place: Place<'_>,
    info: &FileStreamInfo,
    meter: &mut Meter<'_>,
    now_ns: i64,
    mut archive: archive::Reader<R>,
) -> Result<Restored, RestoreError> {
    let first = archive.next_entry()?.ok_or(RestoreError::Truncated)?;
    if first.name != STATE.as_bytes() {
        return Err(unexpected(STATE, &text(&first.name)));
    }
    let content = document(&mut archive, &first, meter)?;
    let state: ArchivedState =
        json::from_slice_exactly(&content).map_err(|e| RestoreError::Json(STATE.to_owned(), e))?;
    if state.bytes > meter.limits.stream {
        return Err(RestoreError::StreamTooLarge);
    }
    let Place { fs, dir, keys, entropy } = place;
    let mut builder = Builder::for_restore(Place { fs, dir, keys, entropy }, info, "restore")?;
    let mut consumers = SortedMap::new();
    for _ in 0..state.consumer_count {
        let entry = archive.next_entry()?.ok_or(RestoreError::Truncated)?;
        let content = document(&mut archive, &entry, meter)?;
        let (config, mut position) = consumer(&text(&entry.name), &content, meter)?;
        let mut info = FileConsumerInfo { created: Time::from_unix_ns(now_ns), ..config };
        if consumers.contains_key(&info.name) {
            return Err(RestoreError::Twice(info.name));
        }
        meter.check_consumer(&mut info, &position)?;
        position.clamp_to(state.last_seq);
        builder.add_consumer(&info, Some(&codec::encode_file(&position)))?;
        consumers.insert(info.name.clone(), info);
    }
    messages(&mut archive, &mut builder, info, meter, now_ns, &state)?;
    let ids = known_ids(&state.ids, builder.last_seq(), now_ns);
    if !ids.is_empty() {
        builder.add_ids(ids)?;
    }
    let sources = BASE64.decode(state.sources.as_bytes()).unwrap_or_default();
    Sources::decode(&sources).into_iter().for_each(|(sources, _)| builder.set_sources(&sources));
    builder.finish()?;
    Ok(Restored { created: None, consumers: consumers.into_values().collect() })
}

/// Encodes those ids of an archive that a stream up to `last_seq` can have had by now.
fn known_ids(text: &str, last_seq: u64, now_ns: i64) -> Vec<u8> {
    let (mut ids, mut before) = (Vec::new(), 0);
    for mut known in KnownId::decode_all(&BASE64.decode(text.as_bytes()).unwrap_or_default()) {
        if before < known.seq && known.seq <= last_seq {
            (before, known.time_ns) = (known.seq, known.time_ns.min(now_ns));
            known.encode(&mut ids);
        }
    }
    ids
}

/// Reads a consumer from its entry.
fn consumer(
    entry: &str,
    content: &[u8],
    meter: &mut Meter<'_>,
) -> Result<(FileConsumerInfo, ConsumerState), RestoreError> {
    let name = entry.strip_prefix(CONSUMERS).filter(|name| layout::is_asset_name(name));
    let name = name.ok_or_else(|| unexpected("a consumer", entry))?.to_owned();
    let invalid = |e| RestoreError::Json(entry.to_owned(), e);
    let ArchivedConsumer { config, state } = json::from_slice_exactly(content).map_err(invalid)?;
    let config = config.map_or("{}", RawValue::get).as_bytes();
    meter.add_config(entry, config)?;
    let config = json::from_slice(config).map_err(invalid)?;
    Ok((FileConsumerInfo { created: Time::ZERO, name, config }, state.unwrap_or_default()))
}

fn messages<R: BufRead>(
    archive: &mut archive::Reader<R>,
    builder: &mut Builder<'_>,
    info: &FileStreamInfo,
    meter: &mut Meter<'_>,
    now_ns: i64,
    state: &ArchivedState,
) -> Result<(), RestoreError> {
    let configured = u64::try_from(info.config.max_msg_size).ok().filter(|max| *max > 0);
    let message_max = meter.limits.message.min(configured.unwrap_or(u64::MAX));
    // All sequences before the first one are used up.
    let mut last = state.first_seq.saturating_sub(1);
    let mut content = Vec::new();
    loop {
        let entry = archive.next_entry()?.ok_or(RestoreError::Truncated)?;
        if entry.is_end() {
            break;
        }
        let seq = entry.sequence;
        if seq == 0 {
            return Err(unexpected("a message", &text(&entry.name)));
        }
        if entry.header_size.saturating_add(entry.payload_size) > message_max {
            return Err(RestoreError::MessageTooLarge(seq));
        }
        if seq <= last {
            return Err(RestoreError::Order(seq));
        }
        last = seq;
        content.clear();
        archive.read_to_end(&mut content)?;
        let header_len = usize::try_from(entry.header_size).unwrap_or(usize::MAX);
        let (headers, payload) =
            content.split_at_checked(header_len).ok_or(ArchiveError::Invalid)?;
        // Messages that are left out count too, or an archive could be endless.
        meter
            .add_bytes(record::message_len(entry.name.len(), headers.len(), payload.len()) as u64)?;
        let ttl_ns = message::ttl_s(headers).saturating_mul(SECOND_NS);
        if info.config.allow_msg_ttl
            && ttl_ns > 0
            && now_ns > entry.timestamp.saturating_add(ttl_ns)
        {
            // The message would expire at once. Leave it out, but keep its sequence as used.
            continue;
        }
        meter.check_message(seq, &entry.name, headers)?;
        let (time_ns, subject) = (entry.timestamp, &entry.name[..]);
        store(builder, meter, &Message { seq, time_ns, subject, headers, payload })?;
    }
    let last = last.max(state.last_seq);
    if last > builder.last_seq() {
        builder.skip_to(last)?;
    }
    Ok(())
}

/// Adds a message, and counts the gap before it.
fn store(
    builder: &mut Builder<'_>,
    meter: &mut Meter<'_>,
    message: &Message<'_>,
) -> Result<(), RestoreError> {
    if builder.last_seq() > 0 {
        meter.add_gap(message.seq.saturating_sub(builder.last_seq() + 1))?;
    }
    Ok(builder.add(message)?)
}

#[cfg(test)]
mod tests;
