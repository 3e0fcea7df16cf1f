//! A stream's position in each of its sources, as `sources.db` and replicas store it. Message
//! headers are not enough, because the messages may be deleted. Go: `server/filestore.go`
//! `writeSourcesState`.

use crate::base::codec::{Cursor, put_bytes, put_uvarint};
use crate::base::sorted::SortedMap;
use crate::ds::state_file::{self, DecodeError};

/// The state of each source, by the name that distinguishes it from the stream's other sources.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources(pub SortedMap<Vec<u8>, SourceState>);

/// How far a source was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceState {
    /// Last sequence of the source that the stream has seen.
    pub seq: u64,
    /// Identity of the source's stream, which changes when that stream is created anew. Empty if
    /// the source does not send it.
    pub ident: Vec<u8>,
}

impl Sources {
    /// Encodes the state as `sources.db`: a [`state_file`] with the entries of
    /// [`Sources::encode_entries`].
    pub fn encode(&self, high_seq: u64) -> Vec<u8> {
        let mut out = state_file::begin(self.0.len(), high_seq);
        self.encode_entries(&mut out);
        out
    }

    /// Decodes a file that [`Sources::encode`] or upstream wrote; also returns its high sequence.
    ///
    /// # Errors
    /// If the bytes are not such a file.
    pub fn decode(bytes: &[u8]) -> Result<(Self, u64), DecodeError> {
        let mut sources = Self::default();
        let high_seq = state_file::read(bytes, |cursor| sources.decode_entry(cursor))?;
        Ok((sources, high_seq))
    }

    /// Appends an entry for each source: its name, a uvarint of the sequence, and its identity. A
    /// uvarint with its length precedes each text.
    pub fn encode_entries(&self, out: &mut Vec<u8>) {
        for (name, source) in &self.0 {
            put_bytes(out, name);
            put_uvarint(out, source.seq);
            put_bytes(out, &source.ident);
        }
    }

    /// Decodes and adds one entry of [`Sources::encode_entries`]; `None` if it is malformed.
    pub fn decode_entry(&mut self, cursor: &mut Cursor<'_>) -> Option<()> {
        let name = cursor.prefixed()?.to_vec();
        let (seq, ident) = (cursor.uvarint()?, cursor.prefixed()?.to_vec());
        self.0.insert(name, SourceState { seq, ident });
        Some(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(in crate::store) fn sources() -> impl Strategy<Value = Sources> {
        let source = (any::<u64>(), any::<Vec<u8>>());
        let source = source.prop_map(|(seq, ident)| SourceState { seq, ident });
        prop::collection::btree_map(any::<Vec<u8>>(), source, 0..4)
            .prop_map(|map| Sources(map.into_iter().collect()))
    }

    proptest! {
        #[test]
        fn is_read_back(sources in sources(), high: u64, bit in any::<prop::sample::Index>()) {
            let mut bytes = sources.encode(high);
            prop_assert_eq!(Sources::decode(&bytes), Ok((sources, high)));
            for len in 0..bytes.len() {
                prop_assert!(Sources::decode(&bytes[..len]).is_err());
            }
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            let _ = Sources::decode(&bytes);
        }
    }
}
