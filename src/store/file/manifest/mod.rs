//! A stream's *manifest* lists what must exist: its folder, its blocks with messages, and its consumers. It also
//! has the last used sequence. Whatever is listed and missing was lost, not deleted. For an only copy it also has
//! the [`Removals`], so that lost tombstones bring no message back. Between two writes of `lengths.db`, it keeps
//! the checksums of lengths.
//!
//! Two rules keep a crash from looking like a loss:
//!
//! - Nothing is listed before it is durable.
//! - Nothing is removed or shortened before the manifest durably allows it.
//!
//! Each change is appended to the file and recorded in the shared log, so listing takes no sync of its own.
//!
//! Manifests are in the store's scratch folder, so they outlast a stream's folder. Upstream's server removes them
//! when it starts, before it deletes anything. A manifest that is missing or damaged lists nothing.

mod content;

pub use content::{Extent, ListedBlock, LostMessages, Removals};

use super::files::{self, FileError};
use super::hash::KeyedHash;
use super::lengths::SealedSums;
use super::state::Gaps;
use super::{layout, replace};
use crate::base::Env;
use crate::base::fs::{OpenMode, SCRATCH, is_no_room};
use crate::base::lock::{Mutex, Rank};
use crate::store::redo::{Redo, RedoLog, Write};
use arc_swap::ArcSwap;
use content::{Change, Content};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// In the store's scratch folder. It has a folder for each account, and that one for each stream.
const MANIFESTS: &str = "manifests";
const FILE: &str = "manifest";
/// The file is written anew once it has grown by its last whole length and this many bytes.
const GROWTH_MAX: u64 = 16 << 10;
/// The file is synced after this many records, so that the log can drop them.
const RECORDS_MAX: u32 = 256;

/// Whether a name in the shared log is that of a manifest's folder.
pub fn is_manifest_name(name: &str) -> bool {
    name.split('/').skip(1).take(2).eq([SCRATCH, MANIFESTS])
}

fn unless_gone(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|e| if e.kind() == ErrorKind::NotFound { Ok(()) } else { Err(e) })
}

/// The manifests of one account's streams. All methods block.
#[derive(Debug)]
pub struct Manifests {
    env: Env,
    dir: PathBuf,
    log: Option<Arc<RedoLog>>,
}

impl Manifests {
    /// Those of an account in the store at `root`.
    pub fn new(env: &Env, root: &Path, account: &str, log: Option<&Arc<RedoLog>>) -> Self {
        // An account's name may have slashes.
        let dir = root.join(SCRATCH).join(MANIFESTS).join(KeyedHash::named(account).hex(b""));
        Self { env: env.clone(), dir, log: log.cloned() }
    }

    /// The names of the streams that have one, or have left the folder of one.
    pub fn names(&self) -> Vec<String> {
        let dirs = self.env.fs().read_dir(&self.dir).unwrap_or_default();
        dirs.iter().filter_map(|dir| Some(dir.file_name()?.to_str()?.to_owned())).collect()
    }

    /// Whether a stream of this name must exist.
    pub fn lists(&self, stream: &str) -> bool {
        let read = || self.env.fs().read(&self.dir.join(stream).join(FILE)).ok();
        layout::is_asset_name(stream)
            && read().and_then(|file| Content::decode(&file)?.created_ns).is_some()
    }

    /// Reads the manifest of a stream that is not open.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn open(&self, stream: &str) -> Result<Arc<Manifest>, FileError> {
        let dir = self.dir.join(stream);
        self.log.iter().try_for_each(|log| log.replay(&dir).map(drop))?;
        let file = files::read_if_there(self.env.fs(), &dir.join(FILE))?;
        let state = State {
            content: file.as_deref().and_then(Content::decode).unwrap_or_default(),
            may_exist: file.is_some(),
            ..State::default()
        };
        Ok(Arc::new(Manifest {
            env: self.env.clone(),
            log: self.log.as_ref().map(|log| (log.clone(), log.folder(&dir))),
            dir,
            lost: ArcSwap::new(state.content.lost.clone()),
            state: Mutex::new(Rank::Manifest, state),
        }))
    }

    /// Durably removes the manifest of a stream that is not open. Call it before the stream's folder is removed or
    /// renamed.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn remove(&self, stream: &str) -> io::Result<()> {
        match layout::is_asset_name(stream) {
            true => remove(&self.env, &self.dir.join(stream), self.log.as_deref()),
            false => Ok(()),
        }
    }

    /// Like [`Manifests::remove`], for all streams.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn remove_all(&self) -> io::Result<()> {
        remove(&self.env, &self.dir, self.log.as_deref())
    }
}

fn remove(env: &Env, dir: &Path, log: Option<&RedoLog>) -> io::Result<()> {
    // The file goes before its records: without them, it may be an older one.
    let removed = env.fs().remove_dir_all(dir);
    unless_gone(removed.and_then(|()| env.fs().sync_dir(dir.parent().unwrap_or(dir))))?;
    log.map_or(Ok(()), |log| log.forget(dir)).map_err(io::Error::other)
}

/// The manifest of an open stream. Methods that change it block, and fail on I/O errors.
#[derive(Debug)]
pub struct Manifest {
    env: Env,
    dir: PathBuf,
    log: Option<(Arc<RedoLog>, Redo)>,
    /// A copy for monitoring, which must not wait for the disk.
    lost: ArcSwap<LostMessages>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    content: Content,
    /// Changes that wait for a sync of the blocks, each with that sync's ticket.
    staged: Vec<(u64, Change)>,
    last_ticket: u64,
    /// The file's length and last bytes; `None` unless this process knows it to have all of `content`.
    end: Option<(u64, [u8; 8])>,
    /// Its length when it was last written whole.
    whole_len: u64,
    /// Whether the disk or the log may have any version of the file.
    may_exist: bool,
    /// The writes since the file was synced.
    unsynced: u32,
    is_closed: bool,
}

/// Lists the blocks that a sync covers, once that has ended.
#[derive(Debug)]
pub(super) struct Ticket {
    manifest: Arc<Manifest>,
    number: u64,
    /// Whether blocks are about to be removed. A sync now spares one under the stream's lock.
    precedes_removal: bool,
}

impl Ticket {
    /// Call it once the blocks are synced, and before the log drops their records.
    pub fn commit(self) -> io::Result<()> {
        let mut state = self.manifest.state.lock();
        let due = state.staged.extract_if(.., |(ticket, _)| *ticket <= self.number);
        let changes = due.map(|(_, change)| change).collect();
        self.manifest.write(&mut state, changes)?;
        if self.precedes_removal {
            // After an error, the removal tries again, and reports it.
            _ = self.manifest.make_durable(&mut state);
        }
        Ok(())
    }
}

impl Manifest {
    /// The messages that are lost for good.
    pub fn lost(&self) -> Arc<LostMessages> {
        self.lost.load_full()
    }

    /// The stream's extent, and its listed blocks in ascending order.
    pub(super) fn blocks(&self) -> (Extent, Vec<(u32, ListedBlock)>) {
        let content = &self.state.lock().content;
        (content.extent, content.blocks.iter().map(|(index, it)| (*index, it.clone())).collect())
    }

    /// What was removed on purpose up to the last sync.
    pub(super) fn removals(&self) -> Removals {
        let content = &self.state.lock().content;
        let early = Gaps::of(1, content.extent.first_seq.saturating_sub(1));
        Removals {
            created_ns: content.created_ns,
            early: early.without(&content.lost.seqs),
            by_block: content.removed.clone(),
        }
    }

    /// Has the next [`Manifest::stage`] note these removals of each block, and drop those of the blocks that
    /// `is_clean` of removed records.
    pub(super) fn stage_removals(&self, more: Vec<(u32, Gaps)>, is_clean: &dyn Fn(u32) -> bool) {
        let state = &mut *self.state.lock();
        let more = more.into_iter().map(|(index, seqs)| Change::MoreRemoved(index, seqs));
        let changes = state.content.without_removals(is_clean).into_iter().chain(more);
        let number = state.last_ticket + 1;
        state.staged.extend(changes.map(|change| (number, change)));
    }

    /// The latest checksums of lengths.
    pub(super) fn lengths(&self) -> SealedSums {
        self.state.lock().content.lengths.clone()
    }

    /// Has the next [`Manifest::stage`] note these checksums of lengths.
    pub(super) fn stage_lengths(&self, changed: Vec<(u32, Box<[u8]>)>) {
        let state = &mut *self.state.lock();
        let number = state.last_ticket + 1;
        let changes = changed.into_iter().map(|(index, sums)| Change::Lengths(index, sums));
        state.staged.extend(changes.map(|change| (number, change)));
    }

    /// Notes these checksums of lengths at once, behind the staged ones. Checksums of records that a power cut
    /// takes do no harm, so they need not wait for a sync.
    pub(super) fn list_lengths(&self, changed: Vec<(u32, Box<[u8]>)>) -> io::Result<()> {
        let mut state = self.state.lock();
        let staged = state.staged.extract_if(.., |(_, it)| matches!(it, Change::Lengths(..)));
        let changed = changed.into_iter().map(|(index, sums)| Change::Lengths(index, sums));
        let changes = staged.map(|(_, change)| change).chain(changed).collect();
        self.write(&mut state, changes)
    }

    /// Durably allows removed messages to be stored again.
    pub(super) fn release_removals(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.staged.retain(|(_, change)| !matches!(change, Change::MoreRemoved(..)));
        let changes = state.content.without_removals(&|_| true);
        if changes.is_empty() {
            return Ok(());
        }
        self.write(&mut state, changes)?;
        self.make_durable(&mut state)
    }

    /// Makes it the manifest of the stream that was created at this time, and whose last block is `last_block`.
    /// What it has listed for another stream is dropped.
    pub(super) fn bind(&self, created_ns: i64, last_block: u32) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.content.created_ns == Some(created_ns) {
            return Ok(());
        }
        state.content = Content::default();
        let extent = Change::Extent(Extent { last_block, ..Extent::default() });
        self.write(&mut state, vec![Change::Created(created_ns), extent])
    }

    /// Notes the state at the beginning of a sync. `blocks` has the number and length of each block with messages,
    /// in ascending order, and `describe` makes the entry of one of them.
    pub(super) fn stage(
        self: &Arc<Self>,
        extent: Extent,
        blocks: &[(u32, u64)],
        describe: &dyn Fn(u32) -> Option<ListedBlock>,
        precedes_removal: bool,
    ) -> Ticket {
        let state = &mut *self.state.lock();
        state.last_ticket += 1;
        let (number, listed) = (state.last_ticket, &state.content.blocks);
        let is_spent = |index: &&u32| blocks.binary_search_by_key(*index, |it| it.0).is_err();
        let only_summed = state.content.lengths.keys().filter(|it| !listed.contains_key(*it));
        let spent = listed.keys().chain(only_summed).filter(is_spent);
        let spent = spent.map(|index| Change::NoBlock(*index));
        let changed =
            blocks.iter().filter(|(index, len)| listed.get(index).is_none_or(|it| it.len != *len));
        let changed =
            changed.filter_map(|(index, _)| Some(Change::Block(*index, describe(*index)?)));
        let last_block = extent.last_block.max(state.content.extent.last_block);
        let moved = Some(Extent { last_block, ..extent }).filter(|it| *it != state.content.extent);
        let changes = spent.chain(changed).chain(moved.map(Change::Extent));
        state.staged.extend(changes.map(|change| (number, change)));
        Ticket { manifest: self.clone(), number, precedes_removal }
    }

    /// Has the next sync note these losses, in one step with the blocks that are left.
    pub(super) fn stage_lost(&self, lost: LostMessages) {
        self.state.lock().staged.push((0, Change::Lost(Arc::new(lost))));
    }

    /// Durably adds to the lost messages, as [`LostMessages::add`] does. Call it before they are removed.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn add_lost(&self, seqs: &Gaps, among: (u64, u64)) -> io::Result<()> {
        self.change_lost(&|lost| lost.add(seqs, among))
    }

    /// Durably notes that the stream has begun anew, after a loss of which nothing else is known.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn add_unknown_loss(&self) -> io::Result<()> {
        self.change_lost(&|lost| lost.has_unknown = true)
    }

    fn change_lost(&self, change: &dyn Fn(&mut LostMessages)) -> io::Result<()> {
        let mut state = self.state.lock();
        let mut lost = LostMessages::clone(&state.content.lost);
        change(&mut lost);
        if lost == *state.content.lost {
            return Ok(());
        }
        self.write(&mut state, vec![Change::Lost(Arc::new(lost))])?;
        self.make_durable(&mut state)
    }

    /// Lists a block whose file is durable.
    pub(super) fn list_block(&self, index: u32, block: ListedBlock) -> io::Result<()> {
        self.write(&mut self.state.lock(), vec![Change::Block(index, block)])
    }

    /// Durably allows a block's file to shrink to `len`, or to go if that is `None`.
    pub(super) fn release_block(&self, index: u32, len: Option<u64>) -> io::Result<()> {
        let mut state = self.state.lock();
        state.staged.retain(|(_, change)| !matches!(change, Change::Block(of, _) if *of == index));
        let change = match (state.content.blocks.get(&index), len) {
            (None, None) if index <= state.content.extent.last_block => None,
            (_, None) => Some(Change::NoBlock(index)),
            (listed, Some(len)) => listed.filter(|it| it.len > len).cloned().map(|mut shorter| {
                shorter.len = len;
                Change::Block(index, shorter)
            }),
        };
        self.write(&mut state, Vec::from_iter(change))?;
        self.make_durable(&mut state)
    }

    /// Durably allows all blocks up to `last` to go, with one sync. A purge of all messages `clears_lost`.
    pub(super) fn release_blocks(&self, last: u32, clears_lost: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        state.staged.retain(|(_, change)| !matches!(change, Change::Block(of, _) if *of <= last));
        let listed = state.content.blocks.range(..last).map(|(index, _)| *index);
        let released = listed.chain([last]).map(Change::NoBlock);
        let changes = released.chain(clears_lost.then(|| Change::Lost(Arc::default()))).collect();
        self.write(&mut state, changes)?;
        self.make_durable(&mut state)
    }

    /// Durably allows the sequences after `seq` to be used again.
    pub(super) fn release_seqs_after(&self, seq: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        state.staged.retain(|(_, change)| matches!(change, Change::Lengths(..)));
        let old = state.content.extent;
        let first_seq = old.first_seq.min(seq.saturating_add(1));
        let extent = Extent { first_seq, last_seq: old.last_seq.min(seq), ..old };
        let mut changes = state.content.without_removals(&|_| true);
        changes.push(Change::Extent(extent));
        self.write(&mut state, changes)?;
        self.make_durable(&mut state)
    }

    /// The consumers whose folders must exist.
    pub fn consumers(&self) -> Vec<String> {
        self.state.lock().content.consumers.iter().cloned().collect()
    }

    /// The consumers that were lost, although a cluster may have given them folders again.
    pub fn lost_consumers(&self) -> Vec<String> {
        self.state.lock().content.lost_consumers.iter().cloned().collect()
    }

    /// Adds a consumer to those, or takes it out. That is durable with the log's next sync.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn set_consumer_lost(&self, name: &str, is_lost: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.content.lost_consumers.contains(name) == is_lost {
            true => Ok(()),
            false => self.write(&mut state, vec![Change::LostConsumer(name.to_owned(), is_lost)]),
        }
    }

    /// Lists a consumer whose folder is durable.
    pub(super) fn list_consumer(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        match state.content.consumers.contains(name) {
            true => Ok(()),
            false => self.write(&mut state, vec![Change::Consumer(name.to_owned())]),
        }
    }

    /// Allows a consumer's folder to go. Unless `durably`, that waits for the log's next sync.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn release_consumer(&self, name: &str, durably: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.content.consumers.contains(name) {
            self.write(&mut state, vec![Change::NoConsumer(name.to_owned())])?;
        }
        if durably { self.make_durable(&mut state) } else { self.bring_up_to_date(&mut state) }
    }

    /// Ignores all later changes. A sync that is under way must not write for a stream that has stopped.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
    }

    /// Durably removes it. Call it before the stream's folder is removed.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.close();
        remove(&self.env, &self.dir, self.log.as_ref().map(|(log, _)| &**log))
    }

    fn write(&self, state: &mut State, changes: Vec<Change>) -> io::Result<()> {
        if changes.is_empty() || state.is_closed {
            return Ok(());
        }
        let frame = content::frame(&changes);
        changes.into_iter().for_each(|change| state.content.apply(change));
        self.lost.store(state.content.lost.clone());
        let end = state.end.take().filter(|(len, _)| *len < 2 * state.whole_len + GROWTH_MAX);
        match end.map(|end| self.append(state, end, &frame)) {
            Some(Ok(())) if state.unsynced >= RECORDS_MAX => self.sync_file(state),
            Some(Err(e)) if !is_no_room(&e) && e.kind() != ErrorKind::NotFound => Err(e),
            _ => self.bring_up_to_date(state),
        }
    }

    fn append(&self, state: &mut State, end: (u64, [u8; 8]), bytes: &[u8]) -> io::Result<()> {
        let ((offset, after), mode) = (end, OpenMode { write: true, ..OpenMode::default() });
        self.env.fs().open(&self.dir.join(FILE), mode)?.write_at(bytes, offset)?;
        self.record(state, &[Write::Append { file: FILE, offset, after, bytes }])?;
        state.end = bytes.last_chunk().map(|last| (offset + bytes.len() as u64, *last));
        Ok(())
    }

    fn record(&self, state: &mut State, writes: &[Write<'_>]) -> io::Result<()> {
        state.unsynced += 1;
        let Some((_, redo)) = &self.log else { return Ok(()) };
        writes.iter().try_for_each(|write| redo.record(*write).map(drop))
    }

    /// Writes the whole file, unless it is current. A full disk must not keep messages from being removed, so the
    /// stream then does without the file.
    fn bring_up_to_date(&self, state: &mut State) -> io::Result<()> {
        if state.end.is_some() || state.is_closed {
            return Ok(());
        }
        let (fs, bytes) = (self.env.fs(), state.content.encode());
        let written = (fs.create_dir_all(&self.dir))
            .and_then(|()| replace::file(fs, &self.dir.join(FILE), &bytes, false));
        if written.as_ref().is_err_and(is_no_room) {
            if state.may_exist {
                remove(&self.env, &self.dir, None)?;
                self.trim()?;
                self.log.iter().try_for_each(|(_, redo)| redo.sync())?;
            }
            (state.may_exist, state.unsynced) = (false, 0);
            return Ok(());
        }
        state.may_exist = true;
        written?;
        self.record(state, &[Write::Create, Write::Replace { file: FILE, bytes: &bytes }])?;
        state.whole_len = bytes.len() as u64;
        state.end = bytes.last_chunk().map(|last| (bytes.len() as u64, *last));
        Ok(())
    }

    fn make_durable(&self, state: &mut State) -> io::Result<()> {
        // What an earlier process has written may not be durable, so this one writes it again.
        self.bring_up_to_date(state)?;
        match &self.log {
            Some((_, redo)) => redo.sync(),
            None if state.unsynced > 0 && !state.is_closed => self.sync_file(state),
            None => Ok(()),
        }
    }

    fn sync_file(&self, state: &mut State) -> io::Result<()> {
        let (fs, mode) = (self.env.fs(), OpenMode { write: true, ..OpenMode::default() });
        // After a failed sync, only a new file is sure to reach the disk.
        let end = state.end.take();
        let file = fs.open(&self.dir.join(FILE), mode)?;
        fs.sync_together(
            &[file],
            &Vec::from_iter(self.dir.ancestors().take(4).map(Path::to_owned)),
        )?;
        (state.end, state.unsynced) = (end, 0);
        self.trim()
    }

    fn trim(&self) -> io::Result<()> {
        self.log.iter().try_for_each(|(_, redo)| redo.trim(redo.begin_checkpoint()))
    }
}
