//! Builds a stream's directory from its messages in order.
//!
//! The builder writes to a sibling staging directory whose name begins with a dot, and renames it
//! when everything is on disk. After a crash the stream is either absent or complete. Servers do
//! not load a directory with such a name as a stream, and upstream removes it at startup. The
//! builder only needs memory for one block and the index.
//!
//! Missing sequences need no records: between two records of a block, upstream takes them for
//! deleted. It counts them one by one, so a long gap begins a new block. If the last sequence has
//! no message, the builder writes a skipped record for it.
//!
//! Go: server/filestore.go dynBlkSize, SkipMsgs; server/stream.go autoTuneFileStorageBlockSize.

use super::compress;
use super::crypt::{AssetKey, KeyRing};
use super::hash::{HASH_LEN, KeyedHash};
use super::index::Index;
use super::layout;
use super::record::{EMPTY_LEN, SEQ_MAX, TooLarge, append_message, append_skipped, message_len};
use super::spelling;
use super::staged::{self, Staged};
use super::state::BlockState;
use crate::base::fs::{self, File, Fs, OpenMode};
use crate::ds::expiries::Expiries;
use crate::model::{
    FileConsumerInfo, FileStreamInfo, RetentionPolicy, StoreCompression, StreamConfig,
};
use crate::store::message;
use crate::store::schedules::Schedules;
use crate::store::sources::Sources;
use crate::wire::{headers, subject};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Maximum number of files and directories to sync in one batch.
const UNSYNCED_MAX: usize = 16;
/// Maximum sequences that may be missing in one block.
pub(super) const DELETED_MAX: u64 = 64 * 1024;
const BLOCK_MIN: u64 = 32_000;
const BLOCK_MEDIUM: u64 = 4 << 20;
const BLOCK_MAX: u64 = 8 << 20;
const BLOCK_MAX_ENCRYPTED: u64 = 2 << 20;

/// Why a directory cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The system reported an error.
    #[error("{}: {}", path.display(), fs::reason(source))]
    Io {
        /// The file it concerns.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The disk does not take the name of the stream or of a consumer.
    #[error(transparent)]
    Name(io::Error),
    /// A sequence is 0, too large, or not above the previous one.
    #[error("sequence {seq} after {last}")]
    Sequence {
        /// The sequence.
        seq: u64,
        /// The previous sequence; 0 if there is none.
        last: u64,
    },
    /// The message is too large for a record.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> BuildError {
    let path = path.to_owned();
    |source| BuildError::Io { path, source }
}

pub use crate::store::archive::Message;

/// Where to build a stream, and with which keys.
pub struct Place<'a> {
    /// The file system.
    pub fs: &'a dyn Fs,
    /// The stream's folder; its name must be the stream's.
    pub dir: &'a Path,
    /// The store's keys; `None` if it is not encrypted.
    pub keys: Option<&'a KeyRing>,
    /// Source of cryptographically secure random bytes.
    pub entropy: &'a mut dyn FnMut(&mut [u8]),
}

/// A stream's directory while it is being built. Dropping the builder before it is finished removes
/// the directory.
pub struct Builder<'a> {
    place: Place<'a>,
    aside: PathBuf,
    info: &'a FileStreamInfo,
    block_len_max: u64,
    key: Option<AssetKey>,
    records: Vec<u8>,
    hash: KeyedHash,
    block: BlockState,
    index: Index,
    expiries: Expiries,
    schedules: Option<Schedules>,
    sources: Sources,
    /// Whether a message names its source as servers before 2.10 did, which `sources` lacks.
    has_old_sources: bool,
    unsynced: Vec<Box<dyn File>>,
    /// Directories under the staging directory `aside` that still need a sync.
    unsynced_dirs: Vec<PathBuf>,
}

impl<'a> Builder<'a> {
    /// Begins a stream without messages.
    ///
    /// # Errors
    ///
    /// If the directory exists already ([`ErrorKind::AlreadyExists`]), or the system reports an
    /// error.
    pub fn new(place: Place<'a>, info: &'a FileStreamInfo) -> Result<Self, BuildError> {
        Self::staged_as(place, info, "load")
    }

    /// Like [`Builder::new`], with a staging directory that no other builder uses. While an archive
    /// arrives, clients may create or restore the same stream; the first to finish gets the name.
    pub(super) fn for_restore(
        place: Place<'a>,
        info: &'a FileStreamInfo,
        what: &str,
    ) -> Result<Self, BuildError> {
        let mut id = [0_u8; 8];
        (place.entropy)(&mut id);
        Self::staged_as(place, info, &format!("{what}-{:x}", u64::from_le_bytes(id)))
    }

    pub(super) fn staged_as(
        place: Place<'a>,
        info: &'a FileStreamInfo,
        what: &str,
    ) -> Result<Self, BuildError> {
        let (dir, name) = (place.dir, &info.config.name);
        spelling::check(place.fs, "stream", name).map_err(BuildError::Name)?;
        match place.fs.metadata(dir) {
            Ok(_) => return Err(io_error(dir)(ErrorKind::AlreadyExists.into())),
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(io_error(dir)(e)),
        }
        let aside = layout::beside(dir, what);
        match place.fs.remove_dir_all(&aside) {
            Err(e) if e.kind() != ErrorKind::NotFound => return Err(io_error(&aside)(e)),
            _ => {}
        }
        create_durably(place.fs, &aside.join(layout::MESSAGES))?;
        let block_len_max = block_len_max(&info.config, place.keys.is_some());
        let mut builder = Self {
            place,
            aside,
            info,
            block_len_max,
            key: None,
            records: Vec::new(),
            hash: KeyedHash::for_block(name, 1),
            block: BlockState { index: 1, ..BlockState::default() },
            index: Index::default(),
            expiries: Expiries::new(),
            schedules: None,
            sources: Sources::default(),
            has_old_sources: false,
            unsynced: Vec::new(),
            unsynced_dirs: Vec::new(),
        };
        builder.key = builder.create_key(name, layout::META_KEY.as_ref())?;
        Ok(builder)
    }

    /// Adds a message.
    ///
    /// # Errors
    ///
    /// If the sequence is not above all previous ones, the message is too large, or the system
    /// reports an error. The builder is unusable then.
    pub fn add(&mut self, message: &Message<'_>) -> Result<(), BuildError> {
        let Message { seq, time_ns, subject, headers, payload } = *message;
        self.check_seq(seq)?;
        let len = message_len(subject.len(), headers.len(), payload.len());
        self.make_room(seq, len)?;
        append_message(&mut self.records, &self.hash, seq, time_ns, subject, headers, payload)?;
        self.note_gap(seq);
        let block = &mut self.block;
        if block.messages == 0 {
            (block.first_seq, block.first_ns) = (seq, time_ns);
        }
        block.messages += 1;
        block.bytes += len as u64;
        block.ttls += u64::from(headers::value(headers, b"Nats-TTL").is_some());
        block.schedules += u64::from(headers::value(headers, b"Nats-Schedule").is_some());
        self.index.subjects.add(subject, block.index, seq);
        let ttl_s = message::ttl_s(headers);
        if ttl_s > 0 {
            self.expiries.add(seq, message::expiry_ns(time_ns, ttl_s));
        }
        if let Some((name, state)) = message::source(headers) {
            self.sources.0.insert(name, state);
        } else {
            self.has_old_sources |= message::source_stream(headers).is_some();
        }
        let totals = &mut self.index.totals;
        if totals.messages == 0 {
            (totals.first_seq, totals.first_ns) = (seq, time_ns);
        }
        totals.messages += 1;
        totals.bytes += len as u64;
        self.set_last(seq, time_ns);
        Ok(())
    }

    /// Marks the sequences up to `seq` as used, without messages.
    ///
    /// # Errors
    ///
    /// The same as for [`Builder::add`].
    pub fn skip_to(&mut self, seq: u64) -> Result<(), BuildError> {
        // As upstream, use the time of the previous message.
        self.skip_to_time(seq, self.index.totals.last_ns)
    }

    /// The last sequence so far.
    pub(super) fn last_seq(&self) -> u64 {
        self.index.totals.last_seq
    }

    /// Like [`Builder::skip_to`], with the time of that sequence.
    pub(super) fn skip_to_time(&mut self, seq: u64, time_ns: i64) -> Result<(), BuildError> {
        self.check_seq(seq)?;
        self.make_room(seq, EMPTY_LEN)?;
        append_skipped(&mut self.records, &self.hash, seq, time_ns)?;
        self.note_gap(seq);
        if self.block.messages > 0 {
            self.block.deleted.push(seq, seq);
        } else {
            self.block.first_seq = seq + 1;
        }
        if self.index.totals.messages == 0 {
            self.index.totals.first_seq = seq + 1;
        }
        self.set_last(seq, time_ns);
        Ok(())
    }

    /// Sets which messages are schedules. Without this call, the server searches the messages for
    /// them.
    pub fn set_schedules(&mut self, schedules: Schedules) {
        self.schedules = Some(schedules);
    }

    /// Renames the staging directory to its final path. The stream is durable once this returns.
    ///
    /// # Errors
    ///
    /// The underlying I/O error. The directory is removed then, unless only the last step failed,
    /// which makes the name durable.
    pub fn finish(self) -> Result<(), BuildError> {
        let (fs, dir) = (self.place.fs, self.place.dir);
        let installed = staged::install(fs, vec![self.stage()?]);
        installed.into_iter().collect::<io::Result<()>>().map_err(io_error(dir))
    }

    /// Writes the last files, and leaves the syncs and the rename to [`staged::install`].
    pub(super) fn stage(mut self) -> Result<Staged, BuildError> {
        if !self.records.is_empty() {
            let last_hash: [u8; HASH_LEN] = self.records.last_chunk().copied().unwrap_or_default();
            (self.index.last_block, self.index.last_hash) = (self.block.index, last_hash);
            self.write_block(true)?;
            self.write_derived()?;
            self.write_index()?;
        }
        self.write_meta()?;
        let consumers = self.aside.join(layout::CONSUMERS);
        if self.place.fs.metadata(&consumers).is_ok() {
            self.unsynced_dirs.push(consumers);
        }
        self.unsynced_dirs.extend([self.aside.join(layout::MESSAGES), self.aside.clone()]);
        Ok(Staged {
            aside: std::mem::take(&mut self.aside),
            dir: self.place.dir.to_owned(),
            files: std::mem::take(&mut self.unsynced),
            dirs: std::mem::take(&mut self.unsynced_dirs),
        })
    }

    /// Adds a consumer. `state` is the unencrypted content of its `o.dat`, if it has one.
    ///
    /// # Errors
    ///
    /// If the consumer exists already ([`ErrorKind::AlreadyExists`]), or the system reports an
    /// error.
    pub fn add_consumer(
        &mut self,
        info: &FileConsumerInfo,
        state: Option<&[u8]>,
    ) -> Result<(), BuildError> {
        let (stream, name) = (&self.info.config.name, &info.name);
        spelling::check(self.place.fs, "consumer", name).map_err(BuildError::Name)?;
        let (asset, hash) =
            (layout::consumer_asset(stream, name), KeyedHash::named(&format!("{stream}/{name}")));
        let folder = Path::new(layout::CONSUMERS).join(name);
        let dir = self.aside.join(&folder);
        self.place.fs.create_dir_all(&dir).map_err(io_error(&dir))?;
        let key = self.create_key(&asset, &folder.join(layout::META_KEY))?;
        let meta = sealed(key.as_ref(), info.encode(), self.place.entropy);
        self.write(&folder.join(layout::META), &meta)?;
        self.write(&folder.join(layout::META_SUM), hash.hex(&meta).as_bytes())?;
        if let Some(state) = state {
            let state = sealed(key.as_ref(), state.to_vec(), self.place.entropy);
            self.write(&folder.join(layout::CONSUMER_STATE), &state)?;
        }
        self.unsynced_dirs.push(dir);
        Ok(())
    }

    /// Adds a complete block; its records are not encrypted.
    pub(super) fn add_block(&mut self, index: u32, mut records: Vec<u8>) -> Result<(), BuildError> {
        let (name, folder) = (&self.info.config.name, Path::new(layout::MESSAGES));
        let asset = layout::block_asset(name, index);
        if let Some(key) = self.create_key(&asset, &layout::block_key(folder, index))? {
            key.apply(0, &mut records);
        }
        self.write(&layout::block(folder, index), &records)
    }

    /// Adds a complete index, without encryption and hash.
    pub(super) fn add_index(&mut self, content: Vec<u8>) -> Result<(), BuildError> {
        let mut file = sealed(self.key.as_ref(), content, self.place.entropy);
        let sum = KeyedHash::named(&self.info.config.name).sum(&[&file]);
        file.extend_from_slice(&sum);
        self.write(&Path::new(layout::MESSAGES).join(layout::INDEX), &file)
    }

    /// Adds the encoded ids of the duplicate window, in the order of their sequences.
    pub(super) fn add_ids(&mut self, ids: Vec<u8>) -> Result<(), BuildError> {
        let ids = sealed(self.key.as_ref(), ids, self.place.entropy);
        self.write(layout::IDS.as_ref(), &super::id_file::record(&ids))
    }

    /// Sets how far the stream has read its sources, which may be beyond its last messages.
    pub(super) fn set_sources(&mut self, read: &Sources) {
        for name in self.info.config.sources.iter().map(|it| it.index_name().into_bytes()) {
            if let Some(state) = read.0.get(&name).filter(|state| state.seq > 0) {
                self.sources.0.insert(name, state.clone());
            }
        }
    }

    /// Writes the configuration.
    pub(super) fn write_meta(&mut self) -> Result<(), BuildError> {
        let meta = sealed(self.key.as_ref(), self.info.encode(), self.place.entropy);
        self.write(layout::META.as_ref(), &meta)?;
        let sum = KeyedHash::named(&self.info.config.name).hex(&meta);
        self.write(layout::META_SUM.as_ref(), sum.as_bytes())
    }

    /// The staging directory.
    pub(super) fn aside(&self) -> &Path {
        &self.aside
    }

    fn check_seq(&self, seq: u64) -> Result<(), BuildError> {
        let last = self.index.totals.last_seq;
        if seq > last && seq <= SEQ_MAX {
            return Ok(());
        }
        Err(BuildError::Sequence { seq, last })
    }

    /// Begins a new block if the current one has no room for the record, or too many gaps.
    fn make_room(&mut self, seq: u64, len: usize) -> Result<(), BuildError> {
        let full = (self.records.len() as u64).saturating_add(len as u64) > self.block_len_max;
        let gap = seq - self.index.totals.last_seq - 1;
        // The sum of the block's gaps would take time for each of them.
        let BlockState { first_seq, last_seq, messages, .. } = self.block;
        let missing = if messages == 0 { 0 } else { last_seq - first_seq + 1 - messages };
        let sparse = missing.saturating_add(gap) > DELETED_MAX;
        if self.records.is_empty() || !(full || sparse) {
            return Ok(());
        }
        self.write_block(false)?;
        let index = self.block.index.checked_add(1).ok_or(TooLarge)?;
        self.block = BlockState { index, ..BlockState::default() };
        self.hash = KeyedHash::for_block(&self.info.config.name, index);
        Ok(())
    }

    /// Counts the sequences before `seq` that the current block skips.
    fn note_gap(&mut self, seq: u64) {
        if self.block.messages > 0 {
            self.block.deleted.push(self.block.last_seq + 1, seq - 1);
        }
    }

    fn set_last(&mut self, seq: u64, time_ns: i64) {
        (self.block.last_seq, self.block.last_ns) = (seq, time_ns);
        (self.index.totals.last_seq, self.index.totals.last_ns) = (seq, time_ns);
    }

    /// Writes the current block. The last one stays uncompressed, because the server appends to it.
    fn write_block(&mut self, is_last: bool) -> Result<(), BuildError> {
        let index = self.block.index;
        let (name, folder) = (&self.info.config.name, Path::new(layout::MESSAGES));
        let asset = layout::block_asset(name, index);
        let key = self.create_key(&asset, &layout::block_key(folder, index))?;
        let mut packed = Vec::new();
        if !is_last && self.info.config.compression == StoreCompression::S2 {
            compress::compress(&self.records, &mut packed);
        }
        let mut records = std::mem::take(&mut self.records);
        let content = if packed.is_empty() { &mut records } else { &mut packed };
        if let Some(key) = key {
            key.apply(0, content);
        }
        self.write(&layout::block(folder, index), content)?;
        records.clear();
        self.records = records;
        self.index.blocks.push(self.block.clone());
        Ok(())
    }

    /// Writes the expiry, schedule and source files, as a clean shutdown does, so that the server
    /// need not rebuild them from the messages.
    fn write_derived(&mut self) -> Result<(), BuildError> {
        // These files cover the messages below the next sequence.
        let (config, next_seq) = (&self.info.config, self.index.totals.last_seq + 1);
        let messages = Path::new(layout::MESSAGES);
        if config.allow_msg_ttl {
            self.write(&messages.join(layout::EXPIRIES), &self.expiries.encode(next_seq))?;
        }
        if let Some(schedules) = self.schedules.as_ref().filter(|_| config.allow_msg_schedules) {
            self.write(&messages.join(layout::SCHEDULES), &schedules.encode(next_seq))?;
        }
        if !config.sources.is_empty() && !self.sources.0.is_empty() && !self.has_old_sources {
            self.write(layout::SOURCES.as_ref(), &self.sources.encode(next_seq))?;
        }
        Ok(())
    }

    fn write_index(&mut self) -> Result<(), BuildError> {
        let mut content = Vec::new();
        self.index.encode(&mut content);
        self.add_index(content)
    }

    /// Creates a key for an asset, if the store is encrypted.
    fn create_key(&mut self, asset: &str, path: &Path) -> Result<Option<AssetKey>, BuildError> {
        let Some(keys) = self.place.keys else { return Ok(None) };
        let (key, file) = keys.create(asset, self.place.entropy);
        self.write(path, &file)?;
        Ok(Some(key))
    }

    /// Writes a file of the directory. It is durable after [`Builder::sync`].
    fn write(&mut self, path: &Path, content: &[u8]) -> Result<(), BuildError> {
        let path = self.aside.join(path);
        let mode = OpenMode { write: true, create_new: true, ..OpenMode::default() };
        let written = self.place.fs.open(&path, mode).and_then(|file| {
            file.write_at(content, 0)?;
            Ok(file)
        });
        self.unsynced.push(written.map_err(io_error(&path))?);
        if self.unsynced.len() + self.unsynced_dirs.len() < UNSYNCED_MAX {
            return Ok(());
        }
        self.sync()
    }

    /// Makes durable what was written so far.
    fn sync(&mut self) -> Result<(), BuildError> {
        let synced = self.place.fs.sync_together(&self.unsynced, &self.unsynced_dirs);
        self.unsynced.clear();
        self.unsynced_dirs.clear();
        synced.map_err(io_error(&self.aside))
    }
}

impl Drop for Builder<'_> {
    fn drop(&mut self) {
        // `stage` has taken the path of a finished directory. Cleanup is best effort.
        if !self.aside.as_os_str().is_empty() {
            let _ = self.place.fs.remove_dir_all(&self.aside);
        }
    }
}

/// The content of a file, sealed if there is a key.
pub(super) fn sealed(
    key: Option<&AssetKey>,
    content: Vec<u8>,
    entropy: &mut dyn FnMut(&mut [u8]),
) -> Vec<u8> {
    match key {
        Some(key) => key.seal(&content, entropy),
        None => content,
    }
}

/// Creates a directory with its parents and makes the new names durable, except for the last two.
/// Those become durable together with their content.
fn create_durably(fs: &dyn Fs, dir: &Path) -> Result<(), BuildError> {
    let missing = |path: &&Path| fs.metadata(path).is_err();
    let missing: Vec<&Path> = dir.ancestors().skip(2).take_while(missing).collect();
    let created = fs.create_dir_all(dir).map_err(io_error(dir)).and_then(|()| {
        let mut parents = missing.iter().rev().filter_map(|path| path.parent());
        parents.try_for_each(|path| fs.sync_dir(path).map_err(io_error(path)))
    });
    if created.is_err() {
        // The next stream would take folders that exist for durable ones.
        dir.ancestors().take(2 + missing.len()).for_each(|path| _ = fs.remove_dir(path));
    }
    created
}

/// Length at which the next block begins, bytes; the same as upstream's choice.
pub(super) fn block_len_max(config: &StreamConfig, is_encrypted: bool) -> u64 {
    let positive = |limit: i64| u64::try_from(limit).ok().filter(|limit| *limit > 0);
    let messages = positive(config.max_msgs);
    let expected = positive(config.max_bytes)
        .or(messages.map(|messages| messages.saturating_mul(message_len_estimate(config))));
    match expected {
        Some(bytes) => {
            let quarter = (bytes / 4 + 1).next_multiple_of(100);
            match quarter {
                ..=BLOCK_MIN => BLOCK_MIN,
                BLOCK_MAX.. => BLOCK_MAX,
                _ => BLOCK_MEDIUM,
            }
        }
        None if config.max_msgs_per_subject > 0 => BLOCK_MEDIUM,
        None if is_encrypted => BLOCK_MAX_ENCRYPTED,
        None if config.retention == RetentionPolicy::Limits => BLOCK_MAX,
        None => BLOCK_MEDIUM,
    }
}

/// Estimated length of a message, as far as the configuration tells.
fn message_len_estimate(config: &StreamConfig) -> u64 {
    const SUBJECT: usize = 256;
    const PAYLOAD: u64 = 1 << 20;
    let literal = |subject: &&String| subject::is_valid_literal_subject(subject.as_bytes());
    let subject = config.subjects.iter().filter(literal).map(String::len).max();
    let payload = u64::try_from(config.max_msg_size).ok().filter(|max| *max > 0);
    (EMPTY_LEN + 4 + subject.unwrap_or(SUBJECT)) as u64 + payload.unwrap_or(PAYLOAD)
}

#[cfg(test)]
#[path = "build_tests.rs"]
mod tests;
