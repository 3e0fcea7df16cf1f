//! The format of `ids.log`, which keeps the ids of removed messages.
//!
//! ```text
//! record: uvarint length | ids, sealed like meta.inf | hash
//! ```

use super::crypt::AssetKey;
use super::hash::{HASH_LEN, KeyedHash};
use super::layout;
use crate::base::codec::{Cursor, put_bytes};

/// The record of encoded ids, which are sealed if their stream has a key.
pub(super) fn record(ids: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    put_bytes(&mut record, ids);
    record.extend_from_slice(&KeyedHash::named(layout::IDS).sum(&[ids]));
    record
}

/// The encoded ids up to the first record that is torn, damaged or under another key, and whether
/// those are all.
pub(super) fn read(file: &[u8], key: Option<&AssetKey>) -> (Vec<u8>, bool) {
    let (mut cursor, mut ids) = (Cursor::new(file), Vec::new());
    let next = |cursor: &mut Cursor<'_>| {
        let (body, sum) = (cursor.prefixed()?, cursor.array::<HASH_LEN>()?);
        match key {
            _ if sum != KeyedHash::named(layout::IDS).sum(&[body]) => None,
            Some(key) => key.unseal(body).ok(),
            None => Some(body.to_vec()),
        }
    };
    while !cursor.is_empty() {
        let Some(body) = next(&mut cursor) else { return (ids, false) };
        ids.extend(body);
    }
    (ids, true)
}
