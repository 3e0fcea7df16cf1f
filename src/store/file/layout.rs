//! The names of files and folders in a store directory.
//!
//! ```text
//! <store>/jetstream/.snap-staging/lock          the lock; see `base::fs`
//! <store>/jetstream/.snap-staging/manifests/    what must exist; see `manifest`
//! <store>/jetstream/<account>/streams/<stream>/
//!     meta.inf meta.sum [meta.key]              configuration, its hash, the stream's key
//!     msgs/<N>.blk [<N>.key]                    blocks of messages and their keys, N from 1
//!     msgs/index.db [thw.db sched.db]           state, expiries, schedules
//!     [unswept.idx]                             empty; blocks still have purged messages
//!     [compacted.idx]                           how far a replica's blocks may be compacted
//!     [sources.db]                              how far the stream's sources were read
//!     [ids.log]                                 ids of removed messages in the duplicate window
//!     [lengths.db]                              checksums for the lengths in records
//!     obs/<consumer>/meta.inf meta.sum [meta.key] o.dat [o.log]
//!     msgs/<N>.blk.damaged [<N>.key.damaged]    damaged blocks; further ones end in .2 and so on
//!     next.sum                                  a change of the configuration under way
//!     converting.key                            a change of key or cipher under way
//!     __new_msgs__/                             a purge under way: blocks here replace msgs/
//!     __msgs__/                                 what a purge removes
//! ```

use super::hash::KeyedHash;
use crate::base::fs::SCRATCH;
use std::path::{Path, PathBuf};

/// Folder of an account's streams.
pub const STREAMS: &str = "streams";
/// Folder of a stream's blocks and indexes.
pub const MESSAGES: &str = "msgs";
/// Folder of the system account with a folder for each Raft group.
pub const GROUPS: &str = "_js_";
/// Folder of the system account with the server's log.
pub const SHARED_LOG: &str = "_wal_";
/// Folder of an account with orphans and damaged logs, for an operator to look at.
pub const SET_ASIDE: &str = "set_aside";
/// All that the server keeps in an account's folder.
pub const IN_ACCOUNT: [&str; 5] = [STREAMS, GROUPS, SHARED_LOG, SET_ASIDE, "adopt"];
/// Folder that replaces [`MESSAGES`] once it holds a block.
pub const NEW_MESSAGES: &str = "__new_msgs__";
/// Folder with purged messages that are not removed yet, or with an unfinished [`NEW_MESSAGES`].
pub const PURGED_MESSAGES: &str = "__msgs__";
/// Folder of a stream's consumers.
pub const CONSUMERS: &str = "obs";
/// The configuration of a stream or consumer.
pub const META: &str = "meta.inf";
/// A damaged configuration that a cluster's has replaced.
pub const DAMAGED_META: &str = "damaged.meta.inf";
/// The hash of the configuration.
pub const META_SUM: &str = "meta.sum";
/// The hash of a stream's next configuration, until it replaces [`META_SUM`].
pub const NEXT_META_SUM: &str = "next.sum";
/// The key file for the configuration.
pub const META_KEY: &str = "meta.key";
/// A key file under the new key, while a stream's blocks are being converted to that key.
pub const CONVERTING: &str = "converting.key";
/// A sequence up to which compaction may have left gaps between the blocks of a replica. It was synced.
pub const COMPACTED: &str = "compacted.idx";
/// An empty file that exists while blocks have records of purged or erased messages.
pub(crate) const UNSWEPT: &str = "unswept.idx";
/// The state of a stream.
pub const INDEX: &str = "index.db";
/// When messages expire; in the folder of blocks.
pub const EXPIRIES: &str = "thw.db";
/// The message schedules; in the folder of blocks.
pub const SCHEDULES: &str = "sched.db";
/// How far a stream has read its sources; beside its `meta.inf`.
pub const SOURCES: &str = "sources.db";
/// The ids of a stream's removed messages; beside its `meta.inf`.
pub(crate) const IDS: &str = "ids.log";
/// See [`super::lengths`]; beside `meta.inf`.
pub(crate) const LENGTHS: &str = "lengths.db";
/// The state of a consumer.
pub const CONSUMER_STATE: &str = "o.dat";
/// Changes of a consumer's state that are not in [`CONSUMER_STATE`] yet.
pub const CONSUMER_JOURNAL: &str = "o.log";
/// In a cluster, tells a stream or consumer from its successor of the same name.
pub const IDENTITY: &str = "identity.idx";
const DAMAGED: &str = ".damaged";

/// The path of a block.
pub fn block(messages: &Path, index: u32) -> PathBuf {
    messages.join(format!("{index}.blk"))
}

/// The path of a block's key file.
pub fn block_key(messages: &Path, index: u32) -> PathBuf {
    messages.join(format!("{index}.key"))
}

/// The number of a block from its path.
pub fn block_index(path: &Path) -> Option<u32> {
    number(path, ".blk")
}

/// The number of a block from the path of its key file.
pub fn key_index(path: &Path) -> Option<u32> {
    number(path, ".key")
}

fn number(path: &Path, suffix: &str) -> Option<u32> {
    let digits = path.file_name()?.to_str()?.strip_suffix(suffix)?;
    let plain = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    digits.parse().ok().filter(|_| plain)
}

/// Where the `n`-th damaged copy of a block or its key file is kept. Servers do not take it for a
/// block, since its name does not end in `.blk`.
pub fn set_aside(file: &Path, n: u32) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(DAMAGED);
    if n > 1 {
        name.push(format!(".{n}"));
    }
    name.into()
}

/// Whether the path is that of a damaged block that was set aside.
pub fn is_set_aside(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.split_once(DAMAGED))
        .is_some_and(|(block, _)| block_index(Path::new(block)).is_some())
}

/// Whether a name begins with a dot, which marks what is neither an account nor a stream.
pub(crate) fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// The sibling staging folder `.<stream>.<what>` for an operation on a stream. Uses a hash of the
/// stream's name if the result would be too long for a file name.
pub fn beside(dir: &Path, what: &str) -> PathBuf {
    const NAME_LEN_MAX: usize = 255;
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let mut beside = format!(".{name}.{what}");
    if beside.len() > NAME_LEN_MAX {
        beside = format!(".{}.{what}", KeyedHash::named(&name).hex(b""));
    }
    dir.with_file_name(beside)
}

/// The name of the asset whose key is in a block's key file.
pub fn block_asset(stream: &str, index: u32) -> String {
    format!("{stream}:{index}")
}

/// The folder of a consumer within its stream's folder. The disk must have listed the name, or
/// [`super::spelling::check`] have passed it.
pub fn consumer(stream_dir: &Path, consumer: &str) -> PathBuf {
    stream_dir.join(CONSUMERS).join(consumer)
}

/// Whether a stream or consumer may have this name. It must be a token of a subject and the name of
/// a folder.
pub fn is_asset_name(name: &str) -> bool {
    !name.is_empty()
        && !name.contains([' ', '\t', '\r', '\n', '\x0c', '.', '*', '>', '\\', '/', '\0'])
}

/// Whether an account of this name has a folder to itself inside the store. A name with slashes
/// makes nested folders, which must not be those that the server keeps in an account's folder.
pub fn is_account_name(name: &str) -> bool {
    let is_folder = |part: &str| !["", ".", "..", SCRATCH].contains(&part) && !part.contains('\0');
    name.split('/').all(is_folder)
        && !name.split('/').skip(1).any(|part| IN_ACCOUNT.contains(&part))
}

/// The asset name of a consumer, which its key file belongs to.
pub fn consumer_asset(stream: &str, consumer: &str) -> String {
    format!("{stream}.{consumer}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stream_has_a_place_beside_it() {
        assert_eq!(beside(Path::new("/s/A"), "load"), Path::new("/s/.A.load"));
        let long = beside(&Path::new("/s").join("Z".repeat(255)), "load");
        assert!(long.starts_with("/s") && long.as_os_str().len() < 255);
    }

    #[test]
    fn blocks_are_told_from_the_rest() {
        let index = |name: &str| block_index(&Path::new("/msgs").join(name));
        assert_eq!(index("7.blk"), Some(7));
        assert_eq!(index("4294967295.blk"), Some(u32::MAX));
        for name in ["7.blk.tmp", ".blk", "x.blk", "+7.blk", "7.key", "4294967296.blk"] {
            assert_eq!(index(name), None, "{name}");
        }
        assert_eq!(key_index(Path::new("/msgs/7.key")), Some(7));
        for (n, name) in [(1, "7.blk.damaged"), (2, "7.blk.damaged.2")] {
            let path = set_aside(&block(Path::new("/msgs"), 7), n);
            assert_eq!(path, Path::new("/msgs").join(name));
            assert!(is_set_aside(&path) && block_index(&path).is_none());
        }
        for name in ["7.blk", "7.key.damaged", "7.blk.damage", "x.blk.damaged"] {
            assert!(!is_set_aside(Path::new(name)), "{name}");
        }
    }
}
