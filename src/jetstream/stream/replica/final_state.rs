//! The leader's state at the end of a catch-up, which makes that catch-up exact.
//!
//! The leader sends each message as it finds it, and removes others meanwhile. The follower then applies
//! the log from an older index, to a store that lacks some of what that index had. Limits would count
//! wrongly there, and evict other messages than on the leader.
//!
//! So the leader says at the end which sequences it has. The follower removes all others, and skips them
//! when the log brings them. Until the log has reached that state, the store has only messages that
//! outlast it, and no limit, purge or rollup finds anything to remove.

use crate::base::codec::{Cursor, put_uvarint};
use crate::base::fs::Fs;
use crate::store::stream::StreamStore;
use crate::store::stream_state::{DeleteBlock, EncodedStreamState};
use std::io;
use std::path::Path;

/// In the stream's folder, since a restart applies the same entries again.
const FILE: &str = "catchup.idx";
/// Begins the part of a catch-up that has the state. No entry of a log has this op code.
const OP: u8 = 0xff;

/// Which messages a leader had when it had read the last one of a catch-up.
#[derive(Debug)]
pub struct FinalState {
    /// The leader's term. After a power cut, a later leader may use the same sequences again.
    pub term: u64,
    pub state: EncodedStreamState,
}

impl FinalState {
    /// The part for the `store` of the leader of `term`; `None` if the store is closed.
    pub fn encode(term: u64, store: &dyn StreamStore) -> Option<Vec<u8>> {
        let mut part = vec![OP];
        put_uvarint(&mut part, term);
        part.extend(store.encoded_stream_state(0, false).ok()?);
        Some(part)
    }

    /// Reads a part of a catch-up; `None` if it is of another kind.
    pub fn decode(part: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(part.strip_prefix(&[OP])?);
        let (term, mut state) =
            (cursor.uvarint()?, EncodedStreamState::decode(cursor.rest()).ok()?);
        state.deleted.retain(|block| block.bounds().is_some());
        Some(Self { term, state })
    }

    /// Whether the leader had removed the message with this sequence.
    pub fn has_removed(&self, seq: u64) -> bool {
        let EncodedStreamState { first_seq, last_seq, deleted, .. } = &self.state;
        let ends_before = |block: &DeleteBlock| block.bounds().is_some_and(|(_, last)| last < seq);
        let block = deleted.get(deleted.partition_point(ends_before));
        seq <= *last_seq && (seq < *first_seq || block.is_some_and(|block| block.contains(seq)))
    }

    /// Durably saves a `part` in the stream's folder. Blocks.
    pub fn save(fs: &dyn Fs, dir: &Path, part: &[u8]) -> io::Result<()> {
        let content = [part, &crc32c::crc32c(part).to_le_bytes()].concat();
        fs.replace(&dir.join(FILE), &content, 0o600)
    }

    /// The saved state. Without it, a comparison finds any difference that a restart leaves. Blocks.
    pub fn load(fs: &dyn Fs, dir: &Path) -> Option<Self> {
        let file = fs.read(&dir.join(FILE)).ok()?;
        let (part, sum) = file.split_last_chunk()?;
        Self::decode(part).filter(|_| crc32c::crc32c(part).to_le_bytes() == *sum)
    }

    /// Durably removes the saved state. Blocks.
    pub fn remove(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
        match fs.remove_file(&dir.join(FILE)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| fs.sync_dir(dir)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Env;
    use crate::model::{StorageType, StreamConfig};
    use crate::store::memory::MemoryStore;
    use crate::store::stream::NewMessage;

    #[test]
    fn it_names_the_removed_messages_and_none_that_came_later() {
        let config = StreamConfig { storage: StorageType::Memory, ..StreamConfig::default() };
        let mut store = MemoryStore::new(&Env::simulated(1), &config).unwrap();
        let message = NewMessage { subject: b"a", ..NewMessage::default() };
        (0..9).for_each(|_| _ = store.store(message, 1).unwrap());
        let removed = [1, 2, 5, 6, 9];
        removed.iter().for_each(|seq| _ = store.remove(*seq).unwrap());
        let part = FinalState::encode(7, &store).unwrap();
        let read = FinalState::decode(&part).unwrap();
        assert_eq!(read.term, 7);
        assert!((1..20).filter(|seq| read.has_removed(*seq)).eq(removed));
        assert!(FinalState::decode(&part[1..]).is_none());
    }
}
