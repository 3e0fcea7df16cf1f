//! What happens when a stream cannot write its files.

use super::Stream;
use crate::jetstream::context::concerns_all_streams;
use std::io;

impl Stream {
    /// The error after which this stream stores nothing until it is opened again.
    pub fn write_error(&self) -> Option<&str> {
        self.write_error.get().map(String::as_str)
    }

    /// Stops this stream, and this server's member of its group. Other streams go on, unless the
    /// error concerns the whole disk.
    #[cold]
    pub(super) fn write_failed(&self, error: &io::Error) {
        if self.write_error.set(error.to_string()).is_err() {
            return;
        }
        if concerns_all_streams(error) {
            return self.ctx.disk_failed(&self.name, self.endpoint(), error);
        }
        let Some(account) = self.account.upgrade() else { return };
        self.ctx.hub.log.error(format_args!(
            "JetStream stream '{} > {}' critical write error: {error}",
            account.account.name, self.name
        ));
        if let Some(group) = self.group() {
            let error = io::Error::new(error.kind(), error.to_string());
            self.ctx.tasks.spawn_blocking(move || group.give_up(error));
        }
    }
}
