//! Watches the room on the store's volume, and starts JetStream again after an error of the disk.

use super::Server;
use super::room::three_quarters;
use super::store_dir;
use crate::base::text::friendly_bytes;
use crate::config::jetstream::JetStreamOptions;
use crate::jetstream::Context;
use crate::model::StorageType;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// How often the volume is looked at, with room and without.
const LOOK_EVERY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(100));
/// How often JetStream tries to start, and the free bytes without which that is pointless.
const START_EVERY: Duration = Duration::from_secs(5);
const START_ROOM: u64 = 256 << 10;

impl Server {
    /// Keeps the reserve filled, and logs when messages begin and cease to be refused. Never returns.
    pub(super) async fn watch_space(self, jetstream: Arc<Context>) {
        let (space, log, mut was_full) = (self.0.ctx.hub.env.space(), &self.0.log, false);
        loop {
            let is_full = space.is_full();
            match (std::mem::replace(&mut was_full, is_full), is_full) {
                (false, true) if space.lacks_inodes() && space.free() >= START_ROOM => log.warn(format_args!(
                    "JetStream's disk has no free inodes, so streams in files refuse messages. Delete \
                     streams or consumers, or other files on the volume"
                )),
                (false, true) => log.warn(format_args!(
                    "JetStream's disk is full, so streams in files refuse messages. Purge or delete \
                     streams, or make room on the volume"
                )),
                (true, false) => log.info(format_args!("JetStream's disk has room again")),
                _ => {}
            }
            self.0.env.clock().sleep(if is_full { LOOK_EVERY.1 } else { LOOK_EVERY.0 }).await;
            let refreshed = space.clone();
            self.0.tasks.blocking(move || refreshed.refresh()).await;
            if is_full {
                space.forget_refusal();
            }
            if self.options().jetstream.max_store < 0 {
                self.raise_default_limit(&jetstream);
            }
        }
    }

    /// Follows a volume that has grown, or that others had filled when JetStream started. Small changes
    /// count only at the limit, so that the limit usually stays what the log has said at the start.
    fn raise_default_limit(&self, jetstream: &Context) {
        let (free, used) =
            (jetstream.hub.env.space().free(), jetstream.usage.get(StorageType::File));
        let (max_store, before) =
            (three_quarters(free.saturating_add(used)), jetstream.options.load().max_store);
        let ends_refusals = (before..max_store).contains(&used.cast_signed());
        if free < u64::MAX / 2 && (max_store - before > before / 4 || ends_refusals) {
            jetstream
                .options
                .rcu(|options| JetStreamOptions { max_store, ..JetStreamOptions::clone(options) });
            let max = friendly_bytes(max_store);
            self.0
                .log
                .info(format_args!("JetStream's disk has more room, so Max Storage is {max}"));
        }
    }

    /// Starts JetStream, which has found no room even in the reserve, as soon as it can.
    pub(super) fn start_jetstream_with_room(&self) {
        self.0.log.warn(format_args!("JetStream starts once its disk has room"));
        self.0.listeners.spawn_abortable(self.clone().await_room());
    }

    /// Starts JetStream, which another error of the disk has stopped, as soon as it can.
    pub(super) fn start_jetstream_when_writable(&self) {
        self.0.log.warn(format_args!("JetStream starts once its disk takes writes"));
        self.0.listeners.spawn_abortable(self.clone().await_room());
    }

    /// Boxed, because a start spawns the task that comes back here.
    fn await_room(self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(async move {
            loop {
                self.0.env.clock().sleep(START_EVERY).await;
                let env = self.0.env.clone();
                let dir = store_dir::locate(&env, &self.options().store_dir);
                let free = self.0.tasks.blocking(move || env.fs().available(&dir)).await.flatten();
                if free.is_some_and(|free| free < START_ROOM) {
                    continue;
                }
                let _reloading = self.0.reloading.lock().await;
                // A reload may have started it, or turned it off.
                if self.0.jetstream.load().is_some()
                    || self.restart_jetstream(&self.options()).await
                {
                    return;
                }
            }
        })
    }
}
