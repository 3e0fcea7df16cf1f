//! What happens when a stream cannot write its files, or fails an assertion while it stores.

use super::Stream;
use crate::jetstream::context::concerns_all_streams;
use crate::jetstream::group::Transition;
use std::io;
use std::sync::atomic::Ordering;

impl Stream {
    /// The error after which this stream stores nothing until it is opened again.
    pub fn write_error(&self) -> Option<&str> {
        self.write_error.get().map(String::as_str)
    }

    /// Halts this stream after a failed assertion in a turn.
    #[cold]
    pub(super) fn abort(&self, problem: &str) {
        self.write_error.get_or_init(|| "invariant violated, see the log".to_owned());
        if let Some(account) = self.account.upgrade() {
            self.ctx.hub.log.error(format_args!(
                "Invariant violated, stopping stream '{} > {}' until a restart: {problem}",
                account.account.name, self.name
            ));
        }
        let Some(replica) = self.replica() else { return };
        // At once, so that the entries of this turn never count as applied.
        replica.group().inspect(|group| group.abort(problem));
        // Halting takes locks that the caller may hold.
        self.ctx.tasks.spawn_blocking(move || _ = replica.lifecycle().apply(Transition::Fail));
    }

    /// Whether the disk has stopped this stream, so that it should be opened again.
    pub(in crate::jetstream) fn has_disk_error(&self) -> bool {
        self.is_disk_error.load(Ordering::Acquire)
    }

    /// Stops this stream after an error of the disk, until it is opened again.
    #[cold]
    pub(super) fn write_failed(&self, error: &io::Error) {
        let is_first = self.write_error().is_none();
        self.stop_after(error);
        if is_first && !concerns_all_streams(error) {
            self.is_disk_error.store(true, Ordering::Release);
            self.ctx.stream_failed.notify_one();
        }
    }

    /// Stops this stream, and this server's member of its group. Other streams go on, unless the
    /// error concerns the whole disk.
    #[cold]
    pub(super) fn stop_after(&self, error: &io::Error) {
        if self.write_error.set(error.to_string()).is_err() {
            return;
        }
        if concerns_all_streams(error) {
            return self.ctx.disk_failed(&self.name, error);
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
