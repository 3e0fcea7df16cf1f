//! Creates an archive of a stream and its consumers in the format of upstream 2.15: state,
//! consumers and messages in order ([`crate::store::archive`]), compressed with S2.
//!
//! The archive contains what is on disk. The stream's owner flushes first, and passes the state and
//! the list of blocks to define the end. Later messages are left out. Nothing may be removed until
//! the snapshot ends. The archive is not encrypted, even if the store is.
//!
//! Every record is verified. An unreadable one aborts the snapshot, so only a complete archive has
//! an end marker.
//!
//! Go: server/stream_backup.go streamSnapshotV2.

use super::block::{self, Unreadable};
use super::crypt::KeyRing;
use super::files::{Block, BlockError, BlockReader, FileError};
use super::hash::KeyedHash;
use super::layout;
use super::record::{Kind, RecordError};
use super::state::BlockState;
use crate::base::fs::Fs;
use crate::base::json;
use crate::model::{ConsumerConfig, ConsumerState, StreamState};
use crate::store::archive::{ArchiveError, Entry, Message, Writer};
use crate::store::ids::Ids;
use crate::store::s2_stream::{Chunks, Packer};
use crate::store::stream::StreamStore;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// Name of the first entry.
pub(super) const STATE: &str = "state.json";
/// Prefix of the consumers' entries.
pub(super) const CONSUMERS: &str = "consumers/";

/// The most ids in an archive. They take 11 MB, which a restore does not count against its account.
const IDS_MAX: usize = 250_000;

/// The content of [`STATE`].
#[derive(Serialize)]
struct State<'a> {
    #[serde(flatten)]
    state: StreamState,
    #[serde(flatten)]
    remembered: &'a Remembered,
}

/// What a stream knows of messages that it may have removed, each in base64. Upstream's server ignores it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Remembered {
    /// See [`removed_ids`].
    #[serde(skip_serializing_if = "String::is_empty")]
    ids: String,
    /// How far it has read its sources, as in `sources.db`.
    #[serde(skip_serializing_if = "String::is_empty")]
    sources: String,
}

impl Remembered {
    pub(in crate::store) fn of(store: &dyn StreamStore, state: &StreamState) -> Self {
        let sources = Some(store.sources_state()).filter(|sources| !sources.0.is_empty());
        let sources = sources.map(|sources| BASE64.encode(&sources.encode(0))).unwrap_or_default();
        Self { ids: removed_ids(store.ids(), state), sources }
    }
}

/// The latest ids of the duplicate window in base64, if one may belong to a removed message. A restore
/// reads those of later messages from their headers.
fn removed_ids(ids: &Ids, state: &StreamState) -> String {
    let last =
        if state.num_deleted > 0 { state.last_seq } else { state.first_seq.saturating_sub(1) };
    let count = ids.len() - ids.after(last).count();
    let mut encoded = Vec::new();
    ids.after(0)
        .take(count)
        .skip(count.saturating_sub(IDS_MAX))
        .for_each(|it| it.encode(&mut encoded));
    BASE64.encode(&encoded)
}

/// The stream to archive.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The file system.
    pub fs: &'a dyn Fs,
    /// The folder of the blocks.
    pub messages_dir: &'a Path,
    /// The stream's name.
    pub stream: &'a str,
    /// The store's keys; `None` if it is not encrypted.
    pub keys: Option<&'a KeyRing>,
    /// The blocks at the time of the state, ascending.
    pub blocks: &'a [BlockState],
}

/// A consumer to archive. The snapshot clamps its state to the stream's last sequence.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consumer {
    /// Its configuration, with a name.
    pub config: ConsumerConfig,
    /// Its state.
    pub state: ConsumerState,
}

/// Why an archive could not be completed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// A block is unreadable.
    #[error("{}: {cause}", path.display())]
    Block {
        /// The block.
        path: PathBuf,
        /// The reason.
        cause: BlockError,
    },
    /// A record is unreadable.
    #[error("{}: at byte {offset}: {cause}", path.display())]
    Record {
        /// The block.
        path: PathBuf,
        /// Offset in the records of the block.
        offset: usize,
        /// The reason.
        cause: RecordError,
    },
    /// A block has fewer messages than it should.
    #[error("{}: {found} messages instead of {expected}", path.display())]
    Missing {
        /// The block.
        path: PathBuf,
        /// The expected number.
        expected: u64,
        /// The number that was found.
        found: u64,
    },
    /// The receiver of the chunks failed.
    #[error(transparent)]
    Sink(#[from] io::Error),
}

impl From<ArchiveError> for SnapshotError {
    fn from(error: ArchiveError) -> Self {
        Self::Sink(match error {
            ArchiveError::Io(error) => error,
            // The other errors are impossible here, since the sizes match the content.
            error => io::Error::other(error),
        })
    }
}

/// An archive writer whose output is compressed and split into chunks.
pub type Archive<'a> = Writer<Packer<Chunks<'a>>>;

/// Writes an archive to `sink` in chunks of `chunk_len` bytes. `consumers` is empty if the request
/// excludes them; `now_ns` is the snapshot's time, nanoseconds since the Unix epoch.
///
/// # Errors
///
/// If a block is unreadable or `sink` fails. The archive is incomplete then.
pub fn snapshot(
    source: Source<'_>,
    state: &StreamState,
    consumers: &[Consumer],
    now_ns: i64,
    chunk_len: usize,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> Result<(), SnapshotError> {
    let Source { fs, messages_dir, stream, keys, blocks } = source;
    archive(
        (state, &Remembered::default()),
        consumers,
        now_ns,
        Chunks::new(chunk_len, sink),
        |archive| {
            let mut reader = BlockReader::new(fs, messages_dir, stream, keys);
            for block in blocks.iter().filter(|block| block.messages > 0) {
                let path = layout::block(messages_dir, block.index);
                let hash = KeyedHash::for_block(stream, block.index);
                let read = reader.read(block.index)?;
                visit_block(&read, &hash, (block, state.last_seq), path, &mut |it| {
                    archive.message(it)
                })?;
            }
            Ok(())
        },
    )
}

/// Like [`snapshot`], but `fill` supplies the messages, in sequence order.
pub(in crate::store) fn archive(
    stream: (&StreamState, &Remembered),
    consumers: &[Consumer],
    now_ns: i64,
    chunks: Chunks<'_>,
    fill: impl FnOnce(&mut Archive<'_>) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let mut archive = Writer::new(Packer::new(chunks));
    write_head(&mut archive, stream, consumers, now_ns)?;
    fill(&mut archive)?;
    archive.entry(&Entry::default())?;
    archive.finish()?.finish()?;
    Ok(())
}

/// Writes what an archive has before its messages: the state with what the stream remembers, and the consumers.
///
/// # Errors
/// If writing fails.
pub fn write_head<W: io::Write>(
    archive: &mut Writer<W>,
    (state, remembered): (&StreamState, &Remembered),
    consumers: &[Consumer],
    now_ns: i64,
) -> Result<(), ArchiveError> {
    let mut put = |name: &str, content: &[u8]| {
        let (name, payload_size) = (name.as_bytes().to_vec(), content.len() as u64);
        archive.entry(&Entry { name, timestamp: now_ns, payload_size, ..Entry::default() })?;
        archive.write(content)
    };
    let consumer_count = consumers.len() as u64;
    let counted = StreamState { consumer_count, ..state.clone() };
    put(STATE, &json::compact(&State { state: counted, remembered }))?;
    for consumer in consumers {
        let name = format!("{CONSUMERS}{}", consumer.config.name);
        put(&name, &json::compact(&bounded(consumer, state.last_seq)))?;
    }
    Ok(())
}

/// A copy of the consumer with its state clamped to `last_seq`.
fn bounded(consumer: &Consumer, last_seq: u64) -> Consumer {
    let mut consumer = consumer.clone();
    consumer.state.clamp_to(last_seq);
    consumer
}

/// Takes messages in the order of their sequences.
pub type Visitor<'a> = &'a mut dyn FnMut(&Message<'_>) -> Result<(), ArchiveError>;

/// Passes the messages of a block to `visit`.
pub(super) fn visit_block(
    block: &Block<'_>,
    hash: &KeyedHash,
    (state, last_seq): (&BlockState, u64),
    path: PathBuf,
    visit: Visitor<'_>,
) -> Result<(), SnapshotError> {
    if let Some(cause) = block.error {
        return Err(SnapshotError::Block { path, cause });
    }
    let (mut before, mut found, mut written) = (0, 0, Ok(()));
    let unreadable = block::scan(block.records, hash, |_, record| {
        if record.kind == Kind::Tombstone || record.seq <= before {
            return;
        }
        before = record.seq;
        let wanted = record.kind == Kind::Message && record.seq <= last_seq;
        if wanted && state.holds(record.seq) && written.is_ok() {
            found += 1;
            let (subject, headers, payload) = (record.subject, record.headers, record.payload);
            let (seq, time_ns) = (record.seq, record.time_ns);
            written = visit(&Message { seq, time_ns, subject, headers, payload });
        }
    });
    written?;
    if found == state.messages {
        // Ignore unreadable parts: a later message may be only partly written.
        return Ok(());
    }
    match unreadable.first() {
        Some(Unreadable { from, cause, .. }) => {
            Err(SnapshotError::Record { path, offset: *from, cause: *cause })
        }
        None => Err(SnapshotError::Missing { path, expected: state.messages, found }),
    }
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
pub(super) mod tests;
