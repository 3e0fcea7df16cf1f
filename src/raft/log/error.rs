//! Why a log cannot be used, and whether that is damage.

use crate::base::fs::Fs;
use crate::raft::wire::DecodeError;
use crate::store::file::convert::ConvertError;
use crate::store::file::crypt::{CryptError, KeyRing};
use crate::store::file::files::{FileError, asset_key};
use crate::store::file::layout;
use crate::store::file::recover::RecoverError;
use crate::store::file::store::OpenError;
use crate::store::stream::StoreError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Why a log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The replica has stopped because of a bug.
    #[error("an invariant of the replica was violated, restart the server")]
    Invariant,
    /// The entries cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// An entry cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Another file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A stored record is not a valid entry.
    #[error(transparent)]
    Entry(#[from] DecodeError),
    /// A committed entry or a snapshot is intact, but this server does not understand it.
    #[error("a committed entry or snapshot is unreadable; a newer server may have written it")]
    Unreadable,
    /// The fence is there, but no segment of the shared log.
    #[error("{}: the Raft logs are missing; restore this folder, or start the server in its cluster, which fills it", .0.display())]
    NoSharedLog(PathBuf),
    /// No file or entry lists the members.
    #[error("no peerstate")]
    NoPeers,
}

impl LogError {
    /// Tells a damaged `meta.key` in the log's folder from a wrong key: that would open no other key
    /// file of the store either.
    pub(super) fn blame_key_file(
        mut self,
        fs: &dyn Fs,
        dir: &Path,
        keys: Option<&KeyRing>,
    ) -> Self {
        if let Self::Open(
            OpenError::Recover(RecoverError::File(FileError::Crypt { path, source }))
            | OpenError::Convert(ConvertError::File(FileError::Crypt { path, source })),
        ) = &mut self
            && path.ends_with(layout::META_KEY)
            && keys.is_some_and(|keys| opens_others(fs, dir, keys))
        {
            *source = CryptError::Damaged;
        }
        self
    }

    /// Whether the files are at fault, rather than the system or the configured key.
    pub fn is_damage(&self) -> bool {
        match self {
            // The key has opened the key file.
            Self::Open(
                OpenError::Recover(RecoverError::File(FileError::Crypt { source, .. }))
                | OpenError::Convert(ConvertError::File(FileError::Crypt { source, .. })),
            ) => matches!(source, CryptError::Damaged),
            Self::Open(OpenError::Recover(RecoverError::File(e))) => e.is_not_found(),
            Self::Open(OpenError::Build(_) | OpenError::Convert(_)) | Self::File(_) => false,
            Self::Open(OpenError::Store(StoreError::Io(e))) | Self::Store(StoreError::Io(e)) => {
                matches!(e.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData)
            }
            _ => true,
        }
    }

    /// The operating system's error, if that is the cause.
    pub fn io(&self) -> Option<&std::io::Error> {
        match self {
            Self::Store(StoreError::Io(error))
            | Self::File(FileError::Io { source: error, .. }) => Some(error),
            _ => None,
        }
    }
}

/// Whether the configured key opens a key file of the log's blocks, of another log or of a stream. Not while the
/// log is being converted to another key.
fn opens_others(fs: &dyn Fs, dir: &Path, keys: &KeyRing) -> bool {
    let list = |dir: &Path| fs.read_dir(dir).unwrap_or_default();
    let name = |dir: &Path| dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let opens = |folder: &Path, owner: &Path| {
        let (keys, asset) = (keys.with_owner(&name(owner)), name(folder));
        let blocks = list(&folder.join(layout::MESSAGES)).into_iter().filter_map(|path| {
            let asset = layout::block_asset(&asset, layout::key_index(&path)?);
            Some((path, asset))
        });
        let mut files = [(folder.join(layout::META_KEY), asset.clone())].into_iter().chain(blocks);
        files.any(|(path, asset)| matches!(asset_key(fs, &path, &asset, Some(&keys)), Ok(Some(_))))
    };
    let opens_in = |account: &PathBuf| {
        list(&account.join(layout::GROUPS)).iter().any(|group| opens(group, group))
            || list(&account.join(layout::STREAMS)).iter().any(|stream| opens(stream, account))
    };
    let is_in_store = dir.parent().is_some_and(|groups| groups.ends_with(layout::GROUPS));
    let accounts = dir.ancestors().nth(3).filter(|_| is_in_store).map(list).unwrap_or_default();
    fs.metadata(&dir.join(layout::CONVERTING)).is_err()
        && (opens(dir, dir) || accounts.iter().any(opens_in))
}
