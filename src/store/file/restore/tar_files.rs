//! Restores from the tar archives of servers before 2.15, which hold the stream's own files.
//!
//! The sender chose every byte of those files, so no store ever runs on them. They are staged and
//! read like a stream after a crash, and only their messages go into the new directory.

use super::admission::{FILE_COST, Meter};
use super::{DOCUMENT_MAX, RestoreError, Restored, store, text, unexpected};
use crate::base::fs::Fs;
use crate::base::json;
use crate::base::limits::ERROR_DESCRIPTION_MAX;
use crate::ds::seq_set::NODE_BITS;
use crate::model::{ConsumerState, FileConsumerInfo, FileStreamInfo, Time};
use crate::store::consumer::codec;
use crate::store::file::build::{Builder, Message, Place};
use crate::store::file::compress::{self, BLOCK_LEN_MAX};
use crate::store::file::crypt::KeyRing;
use crate::store::file::files::BlockError;
use crate::store::file::hash::{HASH_LEN, KeyedHash};
use crate::store::file::record::{Kind, Record, SEQ_MAX};
use crate::store::file::recover::{self, Cause, RecoverError, Recovered};
use crate::store::file::{index, layout};
use crate::store::tar;
use serde::Deserialize;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::ops::ControlFlow;
use std::path::Path;

/// Maximum size of an archived `index.db`, bytes.
const INDEX_MAX: u64 = 1 << 30;
/// The server writes the index last, so it may know of this many messages more than the blocks.
const INDEX_LEAD_MAX: u64 = 1 << 20;

/// The memory that recovery takes for a block that the index lists, and for each stretch of
/// [`NODE_BITS`] sequences with a tombstone, bytes.
const ENTRY_COST: u64 = 512;

/// The part of a stream's archived `meta.inf` that a restore needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ArchivedMeta {
    #[serde(rename = "Created")]
    created: Time,
    name: String,
}

/// The files of a consumer in a tar archive, in any order.
#[derive(Default)]
struct ConsumerFiles {
    meta: Option<Vec<u8>>,
    sum: Option<Vec<u8>>,
    state: Option<Vec<u8>>,
}

impl ConsumerFiles {
    fn is_complete(&self) -> bool {
        self.meta.is_some() && self.sum.is_some() && self.state.is_some()
    }

    fn len(&self) -> u64 {
        [&self.meta, &self.sum, &self.state]
            .into_iter()
            .flatten()
            .map(|file| file.len() as u64)
            .sum()
    }
}

/// The meaning of a file's name in a tar archive.
enum FileName<'a> {
    Meta,
    MetaSum,
    Block(u32),
    Index,
    Consumer(&'a str, &'a str),
    /// A file that the server can rebuild from the messages.
    Derived,
    /// The reason why the server could not complete the archive.
    Errors,
}

impl<'a> FileName<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let parts: Vec<&str> = name.strip_prefix("./").unwrap_or(name).split('/').collect();
        Some(match parts[..] {
            [layout::META] => Self::Meta,
            [layout::META_SUM] => Self::MetaSum,
            ["errors.txt"] => Self::Errors,
            [layout::MESSAGES, layout::INDEX] => Self::Index,
            [layout::MESSAGES, file] => {
                layout::block_index(file.as_ref()).map_or(Self::Derived, Self::Block)
            }
            [layout::CONSUMERS, consumer, file] if layout::is_asset_name(consumer) => {
                Self::Consumer(consumer, file)
            }
            _ => return None,
        })
    }
}

/// `drain` takes the input after the archive's end, before the long work begins: clients wait long
/// only for the answer to their last, empty chunk.
pub(super) fn restore<R: Read>(
    place: Place<'_>,
    info: &FileStreamInfo,
    meter: &mut Meter<'_>,
    mut tar: tar::Reader<R>,
    drain: impl FnOnce(R),
) -> Result<Restored, RestoreError> {
    let read = |entry: &tar::Entry, tar: &mut tar::Reader<R>, max: u64| {
        if entry.size > max {
            return Err(RestoreError::DocumentTooLarge(entry.name.clone()));
        }
        let mut content = Vec::new();
        tar.read_to_end(&mut content)?;
        Ok(content)
    };
    // Every server writes the configuration first.
    let first = tar.next_entry()?.ok_or(RestoreError::Truncated)?;
    if !matches!(FileName::parse(&first.name), Some(FileName::Meta)) {
        return Err(unexpected(layout::META, &first.name));
    }
    meter.add_overhead(first.size)?;
    let meta = read(&first, &mut tar, DOCUMENT_MAX)?;
    let archived: ArchivedMeta = json::from_slice_exactly(&meta)
        .map_err(|e| RestoreError::Json(layout::META.to_owned(), e))?;
    if archived.name != info.config.name {
        return Err(RestoreError::Name);
    }
    let name = info.config.name.clone();
    let created = Some(archived.created).filter(|created| !created.is_zero());
    let info =
        FileStreamInfo { created: created.unwrap_or(info.created), config: info.config.clone() };
    let Place { fs, dir, keys, entropy } = place;
    let entropy = RefCell::new(entropy);
    let shared = |buf: &mut [u8]| (*entropy.borrow_mut())(buf);
    let (mut one, mut other) = (shared, shared);
    let mut builder =
        Builder::for_restore(Place { fs, dir, keys, entropy: &mut one }, &info, "restore")?;
    let mut staged =
        Builder::for_restore(Place { fs, dir, keys, entropy: &mut other }, &info, "received")?;
    let mut consumers: BTreeMap<String, ConsumerFiles> = BTreeMap::new();
    let (mut seen, mut stretches) = (BTreeSet::new(), BTreeSet::new());
    let mut restored = Restored { created, consumers: Vec::new() };
    // The highest sequence in the blocks so far, and the consumers that are beyond it.
    let (mut last_seq, mut ahead) = (0, Vec::new());
    // The bytes in `consumers` and `ahead`, the records in all blocks, and the messages that the index claims.
    let (mut waiting, mut records, mut indexed) = (0, 0, 0);
    while let Some(entry) = tar.next_entry()? {
        if !seen.insert(entry.name.clone()) {
            return Err(RestoreError::Twice(entry.name));
        }
        let what = FileName::parse(&entry.name);
        let what = what.ok_or_else(|| unexpected("a file of a stream", &entry.name))?;
        meter.add_overhead(FILE_COST + entry.name.len() as u64)?;
        match what {
            FileName::Block(_) => meter.add_bytes(entry.size)?,
            _ => meter.add_overhead(entry.size)?,
        }
        match what {
            FileName::Meta => return Err(RestoreError::Twice(entry.name)),
            FileName::MetaSum => {
                let sum = read(&entry, &mut tar, DOCUMENT_MAX)?;
                check_sum(&meta, &sum, &name, layout::META)?;
            }
            FileName::Block(index) => {
                let block = read(&entry, &mut tar, BLOCK_LEN_MAX as u64)?;
                let hash = KeyedHash::for_block(&name, index);
                let (count, last) = check_block(&entry.name, &block, &hash, meter, &mut stretches)?;
                (records, last_seq) = (records + count, last_seq.max(last));
                staged.add_block(index, block)?;
            }
            FileName::Index => {
                let mut content = read(&entry, &mut tar, INDEX_MAX)?;
                let hash = KeyedHash::named(&name);
                let Some(at) = content.len().checked_sub(HASH_LEN) else { continue };
                if hash.sum(&[&content[..at]])[..] != content[at..] {
                    return Err(RestoreError::Checksum(entry.name));
                }
                content.truncate(at);
                let (messages, blocks) = index::claims(&content).unwrap_or_default();
                indexed = indexed.max(messages);
                meter.add_overhead(blocks.saturating_mul(ENTRY_COST))?;
                staged.add_index(content)?;
            }
            FileName::Consumer(consumer, file) => {
                let content = read(&entry, &mut tar, DOCUMENT_MAX - waiting)?;
                waiting += entry.size;
                let files = consumers.entry(consumer.to_owned()).or_default();
                match file {
                    layout::META => files.meta = Some(content),
                    layout::META_SUM => files.sum = Some(content),
                    layout::CONSUMER_STATE => files.state = Some(content),
                    _ => return Err(unexpected("a file of a consumer", &entry.name)),
                }
                if files.is_complete()
                    && let Some((consumer, files)) = consumers.remove_entry(consumer)
                {
                    waiting -= files.len();
                    let consumer = admit_consumer(meter, &name, consumer, files)?;
                    if consumer.last_seq > last_seq {
                        waiting += consumer.state.as_ref().map_or(0, |file| file.len() as u64);
                        ahead.push(consumer);
                    } else {
                        restored.consumers.push(consumer.add_to(&mut builder)?);
                    }
                }
            }
            FileName::Derived => {}
            FileName::Errors => {
                let content = read(&entry, &mut tar, ERROR_DESCRIPTION_MAX as u64)?;
                return Err(RestoreError::Failed(text(&content)));
            }
        }
    }
    for (consumer, files) in consumers {
        ahead.push(admit_consumer(meter, &name, consumer, files)?);
    }
    if indexed > records + INDEX_LEAD_MAX {
        return Err(RestoreError::Truncated);
    }
    drain(tar.into_inner());
    staged.write_meta()?;
    let found = verify(staged.aside(), fs, keys, &name)?;
    copy(&found, fs, keys, &mut builder, meter)?;
    drop(staged);
    for mut consumer in ahead {
        consumer.clamp_to(builder.last_seq())?;
        restored.consumers.push(consumer.add_to(&mut builder)?);
    }
    builder.finish()?;
    Ok(restored)
}

/// Checks and counts the records of a block; returns their number and the highest sequence of a
/// message. `stretches` are those with tombstones so far.
fn check_block(
    file: &str,
    block: &[u8],
    hash: &KeyedHash,
    meter: &mut Meter<'_>,
    stretches: &mut BTreeSet<u64>,
) -> Result<(u64, u64), RestoreError> {
    let damaged = |cause: Cause| RestoreError::Damaged { file: file.to_owned(), cause };
    let mut unpacked = Vec::new();
    let mut rest = block;
    if let Some(len) = compress::announced_len(block) {
        meter.add_bytes(len.saturating_sub(block.len() as u64))?;
        let checked = compress::decompress_strictly(block, &mut unpacked);
        checked.map_err(|e| damaged(BlockError::from(e).into()))?;
        rest = &unpacked;
    }
    let (mut count, mut last_seq) = (0, 0);
    while !rest.is_empty() {
        let record = Record::decode(rest, hash).map_err(|e| damaged(e.into()))?;
        (rest, count) = (&rest[record.len..], count + 1);
        if record.kind == Kind::Message {
            if (record.headers.len() + record.payload.len()) as u64 > meter.limits.message {
                return Err(RestoreError::MessageTooLarge(record.seq));
            }
            meter.check_message(record.seq, record.subject, record.headers)?;
            last_seq = last_seq.max(record.seq);
        }
        if record.kind == Kind::Tombstone && stretches.insert(record.seq / NODE_BITS) {
            meter.add_overhead(ENTRY_COST)?;
        }
    }
    Ok((count, last_seq))
}

/// Reads every record of the staged files, and refuses damaged ones.
fn verify(
    staged: &Path,
    fs: &dyn Fs,
    keys: Option<&KeyRing>,
    name: &str,
) -> Result<Recovered, RestoreError> {
    let options = recover::Options { keys, verify: true, now_ns: None };
    let mut found = recover::stream_named(fs, staged, name, options)?;
    // The server writes the index last, so it may know of changes after the blocks were read.
    let is_later = |cause: &Cause| matches!(cause, Cause::Behind | Cause::Removed | Cause::Tail);
    let damage = found.damage.drain(..).find(|damage| !is_later(&damage.cause));
    if let Some(damage) = damage {
        let file = damage.file.strip_prefix(staged).unwrap_or(&damage.file);
        let file = file.display().to_string();
        return Err(RestoreError::Damaged { file, cause: damage.cause });
    }
    if found.totals.last_seq > SEQ_MAX {
        return Err(RestoreError::Order(found.totals.last_seq));
    }
    // The builder lists the subjects anew.
    drop(std::mem::take(&mut found.subjects));
    Ok(found)
}

/// Adds the messages of the staged files to the new directory. Removes each block after its
/// messages, so that the disk does not hold them twice.
fn copy(
    found: &Recovered,
    fs: &dyn Fs,
    keys: Option<&KeyRing>,
    builder: &mut Builder<'_>,
    meter: &mut Meter<'_>,
) -> Result<(), RestoreError> {
    let (mut blocks, mut copied) = (found.blocks.iter().peekable(), Ok(()));
    let read = found.messages(fs, keys, (0, SEQ_MAX), |record| {
        let Record { seq, time_ns, subject, headers, payload, .. } = *record;
        while let Some(done) = blocks.next_if(|block| block.last_seq < seq) {
            // A block that stays goes with its folder.
            let _ = fs.remove_file(&layout::block(&found.messages_dir, done.index));
        }
        copied = store(builder, meter, &Message { seq, time_ns, subject, headers, payload });
        if copied.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    read.map_err(RecoverError::from)?;
    copied?;
    if found.totals.last_seq > builder.last_seq() {
        builder.skip_to_time(found.totals.last_seq, found.totals.last_ns)?;
    }
    Ok(())
}

fn check_sum(content: &[u8], sum: &[u8], hashed: &str, file: &str) -> Result<(), RestoreError> {
    let matches = KeyedHash::named(hashed).hex(content).as_bytes() == sum;
    if matches { Ok(()) } else { Err(RestoreError::Checksum(file.to_owned())) }
}

/// A consumer that the stream may have.
struct Admitted {
    info: FileConsumerInfo,
    /// The file of its state, which takes less memory than the decoded one.
    state: Option<Vec<u8>>,
    /// The highest sequence of the stream in that state.
    last_seq: u64,
}

impl Admitted {
    fn clamp_to(&mut self, last_seq: u64) -> Result<(), RestoreError> {
        if let Some(file) = self.state.as_mut().filter(|_| self.last_seq > last_seq) {
            let mut state = decode_state(&self.info.name, file)?;
            state.clamp_to(last_seq);
            *file = codec::encode_file(&state);
        }
        Ok(())
    }

    fn add_to(self, builder: &mut Builder<'_>) -> Result<FileConsumerInfo, RestoreError> {
        builder.add_consumer(&self.info, self.state.as_deref())?;
        Ok(self.info)
    }
}

fn decode_state(name: &str, file: &[u8]) -> Result<ConsumerState, RestoreError> {
    let path = || format!("{}/{name}/{}", layout::CONSUMERS, layout::CONSUMER_STATE);
    codec::decode_file(file).map_err(|e| RestoreError::State(path(), e))
}

fn admit_consumer(
    meter: &mut Meter<'_>,
    stream: &str,
    name: String,
    files: ConsumerFiles,
) -> Result<Admitted, RestoreError> {
    let path = |file: &str| format!("{}/{name}/{file}", layout::CONSUMERS);
    let missing = |file| unexpected(file, &format!("{}/{name}", layout::CONSUMERS));
    let meta = files.meta.ok_or_else(|| missing(layout::META))?;
    let sum = files.sum.ok_or_else(|| missing(layout::META_SUM))?;
    check_sum(&meta, &sum, &format!("{stream}/{name}"), &path(layout::META))?;
    meter.add_config(&path(layout::META), &meta)?;
    let info =
        FileConsumerInfo::decode(&meta).map_err(|e| RestoreError::Json(path(layout::META), e))?;
    let state = files.state.as_deref().map(|file| decode_state(&name, file)).transpose()?;
    let mut info = FileConsumerInfo { name, ..info };
    let state = state.unwrap_or_default();
    meter.check_consumer(&mut info, &state)?;
    let listed = state.pending.keys().next_back().max(state.redelivered.keys().next_back());
    let last_seq = state.delivered.stream_seq.max(listed.copied().unwrap_or(0));
    Ok(Admitted { info, state: files.state, last_seq })
}
