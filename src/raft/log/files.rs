//! The small files beside the entries.

use crate::base::codec::Cursor;
use crate::base::fs::{Fs, OpenMode};
use crate::raft::wire::{NUMBER_MAX, PeerId, PeerState};
use crate::store::file::files::{FileError, read_if_there};
use crate::store::file::hash::{HASH_LEN, KeyedHash};
use std::path::Path;

/// Term and vote.
pub const VOTE: &str = "tav.idx";
/// The members.
pub const PEERS: &str = "peers.idx";
/// The [`Trust`] record, which upstream does not have.
pub const TRUST: &str = "trust.idx";
/// A commit index.
const COMMIT: &str = "commit.idx";
/// Upstream's servers give their files these permissions.
const MODE: u32 = 0o600;

/// Replaces files of a directory durably. After a crash, each one is the old or the new one.
pub fn save_all(fs: &dyn Fs, dir: &Path, files: &[(&str, &[u8])]) -> Result<(), FileError> {
    let aside = |name: &str| dir.join(format!("{name}.tmp"));
    let mut opened = Vec::new();
    for (name, content) in files {
        let path = aside(name);
        let mode = OpenMode {
            write: true,
            create: true,
            truncate: true,
            mode: MODE,
            ..Default::default()
        };
        let file = fs.open(&path, mode).map_err(FileError::io(&path))?;
        file.write_at(content, 0).map_err(FileError::io(&path))?;
        opened.push(file);
    }
    fs.sync_together(&opened, &[]).map_err(FileError::io(dir))?;
    for (name, _) in files {
        let path = dir.join(name);
        fs.rename(&aside(name), &path).map_err(FileError::io(&path))?;
    }
    fs.sync_dir(dir).map_err(FileError::io(dir))
}

/// The bytes of `tav.idx`.
pub fn encode_vote((term, vote): (u64, Option<PeerId>)) -> Vec<u8> {
    let mut out = term.to_le_bytes().to_vec();
    out.extend(vote.iter().flat_map(|vote| vote.0));
    out
}

fn decode_vote(bytes: &[u8]) -> Option<(u64, Option<PeerId>)> {
    let (term, vote) = bytes.split_first_chunk()?;
    let vote = match vote {
        [] => None,
        vote => {
            Some(PeerId::decode(vote).filter(|vote| vote.0.iter().all(u8::is_ascii_alphanumeric))?)
        }
    };
    let term = u64::from_le_bytes(*term);
    // All members adopt a damaged term, so it must leave room for their elections.
    (term <= NUMBER_MAX / 2).then_some((term, vote))
}

/// Reads term and vote; `None` if neither `tav.idx` nor `trust.idx` has them.
///
/// `tav.idx` has no checksum, so a term below the one in `trust.idx` means damage. A higher term
/// comes from an upstream server, which does not write `trust.idx`; if that is damage too, this
/// member merely skips terms.
pub fn read_vote(
    fs: &dyn Fs,
    dir: &Path,
    trust: Option<&Trust>,
) -> Result<Option<(u64, Option<PeerId>)>, FileError> {
    let read = read_if_there(fs, &dir.join(VOTE))?.and_then(|bytes| decode_vote(&bytes));
    let known = trust.map(|trust| trust.vote);
    Ok(match (read, known) {
        (Some(read), Some(known)) if known.0 > read.0 => Some(known),
        (Some(read), Some(known)) if known.0 == read.0 => Some((read.0, known.1.or(read.1))),
        (read, known) => read.or(known),
    })
}

/// Reads the members; `None` if neither `peers.idx` nor `trust.idx` has them.
///
/// `peers.idx` has no checksum, but is the newer one after an upstream server has run.
pub fn read_peers(
    fs: &dyn Fs,
    dir: &Path,
    trust: Option<&Trust>,
) -> Result<Option<PeerState>, FileError> {
    let read = read_if_there(fs, &dir.join(PEERS))?.unwrap_or_default();
    let known = trust.map(|trust| trust.peers.clone()).filter(PeerState::is_plausible);
    let is_damaged = known.as_ref().is_some_and(|known| is_damaged_copy(&read, &known.encode()));
    let read = PeerState::decode(&read).filter(|read| read.is_plausible() && !is_damaged);
    Ok(read.or(known).map(|mut peers| {
        // Raise the size to the member count: a damaged size could make one member a quorum.
        peers.size = peers.size.max(u32::try_from(peers.peers.len()).unwrap_or(u32::MAX));
        peers
    }))
}

/// Whether two encoded lists of members differ too little for a change of the members. Their ids
/// are hashes, so another member changes most of eight bytes, or the length.
fn is_damaged_copy(read: &[u8], known: &[u8]) -> bool {
    // The extension, which is at the end, may change alone.
    let pairs = read.iter().zip(known).rev().skip(size_of::<u16>());
    read.len() == known.len() && (1..=3).contains(&pairs.filter(|(a, b)| a != b).count())
}

/// Reads the commit index that an upstream server saved; 0 if there is none.
pub fn read_commit(fs: &dyn Fs, dir: &Path, hash: &KeyedHash) -> Result<u64, FileError> {
    let bytes = read_if_there(fs, &dir.join(COMMIT))?.unwrap_or_default();
    Ok(verified(&bytes, hash).and_then(|mut content| content.u64()).unwrap_or(0))
}

/// The content without its trailing hash, if the hash matches.
fn verified<'a>(bytes: &'a [u8], hash: &KeyedHash) -> Option<Cursor<'a>> {
    let (content, sum) = bytes.split_last_chunk::<HASH_LEN>()?;
    (hash.sum(&[content]) == *sum).then(|| Cursor::new(content))
}

/// The content of `trust.idx`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// Set while the log is in use; a clean shutdown clears it.
    pub running: bool,
    /// The boot id under which the log was written.
    pub boot: Option<[u8; 16]>,
    /// Whether entries are synced before they are acknowledged.
    pub always_synced: bool,
    /// Whether the log may lack acknowledged entries.
    pub doubtful: bool,
    /// Whether the member lost its term, and may not have learned it again.
    pub forgot_term: bool,
    /// Term and vote, as in `tav.idx`.
    pub vote: (u64, Option<PeerId>),
    /// The last index at the clean shutdown.
    pub last: u64,
    /// The members, as in `peers.idx`.
    pub peers: PeerState,
}

impl Trust {
    /// ```text
    /// flags u8  boot [16]  last u64  term u64  vote [8]  members  hash [8]
    /// ```
    pub fn encode(&self, hash: &KeyedHash) -> Vec<u8> {
        let flags = [self.running, self.always_synced, self.doubtful, self.forgot_term];
        let flags = flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag));
        let mut out = vec![flags];
        out.extend_from_slice(&self.boot.unwrap_or_default());
        out.extend_from_slice(&self.last.to_le_bytes());
        out.extend_from_slice(&self.vote.0.to_le_bytes());
        out.extend_from_slice(&self.vote.1.map_or([0; 8], |vote| vote.0));
        out.extend_from_slice(&self.peers.encode());
        let sum = hash.sum(&[&out]);
        out.extend_from_slice(&sum);
        out
    }

    /// Reads the file; `None` if it is missing or damaged.
    pub fn read(fs: &dyn Fs, dir: &Path, hash: &KeyedHash) -> Result<Option<Self>, FileError> {
        let bytes = read_if_there(fs, &dir.join(TRUST))?.unwrap_or_default();
        Ok(Self::verified(&bytes, hash))
    }

    /// Decodes the content of the file; `None` if it is damaged.
    pub fn verified(bytes: &[u8], hash: &KeyedHash) -> Option<Self> {
        verified(bytes, hash).and_then(Self::decode)
    }

    fn decode(mut content: Cursor<'_>) -> Option<Self> {
        let (flags, boot) = (content.u8()?, content.array()?);
        let (last, term, vote) = (content.u64()?, content.u64()?, content.array()?);
        Some(Self {
            running: flags & 1 != 0,
            always_synced: flags & 2 != 0,
            doubtful: flags & 4 != 0,
            forgot_term: flags & 8 != 0,
            boot: Some(boot).filter(|boot| *boot != [0; 16]),
            vote: (term, Some(PeerId(vote)).filter(|vote| vote.0 != [0; 8])),
            last,
            peers: PeerState::decode(content.rest())?,
        })
    }
}
