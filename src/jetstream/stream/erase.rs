//! Deletes and purges messages on request.

use super::Stream;
use crate::model::StorageType;
use crate::store::stream::{Filter, StoreError};
use std::sync::Arc;

impl Stream {
    /// Purges matching messages: those below `seq` unless that is 0, except the last `keep`.
    /// Returns their number. Blocks. Must not be called during a delivery.
    ///
    /// # Errors
    /// On an I/O error.
    pub async fn purge(
        self: &Arc<Self>,
        filter: Filter<'_>,
        seq: u64,
        keep: u64,
    ) -> Result<u64, StoreError> {
        self.change(|store| store.purge_ex(filter, seq, keep)).await
    }

    /// Deletes a message and returns whether it existed. With `erase`, its bytes become
    /// unrecoverable. Blocks. Do not call it from within a delivery.
    ///
    /// # Errors
    /// If `seq` is outside the range of a stream in files, or on an I/O error.
    pub async fn delete_message(
        self: &Arc<Self>,
        seq: u64,
        erase: bool,
    ) -> Result<bool, StoreError> {
        let deleted = self
            .change(|store| match seq {
                _ if seq < store.fast_state().first_seq.max(1) => {
                    self.out_of_range(StoreError::NotFound)
                }
                _ if seq > store.last_seq() => self.out_of_range(StoreError::Eof),
                _ if erase => store.erase(seq),
                _ => store.remove(seq),
            })
            .await;
        if erase && matches!(deleted, Ok(true)) {
            self.ctx.log.wal().inspect(|wal| wal.erase_removed());
            if self.note_erased(seq) {
                // Backups try again, and report an error that lasts.
                let _ = self.ctx.erasures.save(&self.ctx);
            }
        }
        deleted
    }

    /// The outcome of deleting a sequence outside the stream's range.
    ///
    /// # Errors
    /// As upstream, only a stream in files fails with `error`.
    pub fn out_of_range(&self, error: StoreError) -> Result<bool, StoreError> {
        if self.config().storage == StorageType::File { Err(error) } else { Ok(false) }
    }
}
