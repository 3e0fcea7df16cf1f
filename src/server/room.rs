//! How much memory and disk JetStream may take where the configuration does not say, and keeping it
//! within them.

use crate::base::Env;
use crate::base::container::{cgroup_memory_limit, go_memory_limit};
use crate::base::fs::Fs;
use crate::base::limits::{CACHE_BYTES_DEFAULT, CACHE_SHARE};
use crate::config::jetstream::JetStreamOptions;
use crate::jetstream::JetStream;
use crate::jetstream::context::Context;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The limits on a machine that does not tell what it has, bytes.
const DISK: i64 = 1 << 40;
const MEMORY: i64 = 256 << 20;
/// Levels of directories in a store: account, `streams`, stream, `obs`, consumer, and a reserve.
/// Ends the walk through a loop of links.
const DEPTH_MAX: usize = 8;
const RECLAIM_EVERY: Duration = Duration::from_secs(1);

/// Fills in the limits that are not configured: three quarters of what there is. Blocks.
pub(super) fn with_room(env: &Env, dir: &Path, mut options: JetStreamOptions) -> JetStreamOptions {
    if options.max_store < 0 {
        // What the store holds counts as available, or each restart would lower the limit.
        let with_store = |free: u64| free.saturating_add(size(env.fs(), dir, DEPTH_MAX));
        options.max_store = env.fs().available(dir).map(with_store).map_or(DISK, three_quarters);
    }
    if options.max_memory < 0 {
        let contained = cgroup_memory_limit(env).map_or(i64::MAX, three_quarters);
        options.max_memory = promisable_memory(env).min(contained);
    }
    options
}

/// Holds streams in memory to the default limit by what they really take. A `configured` limit counts
/// only what they report.
pub(super) fn budget_memory(ctx: &Context, configured: &JetStreamOptions) {
    let default = u64::try_from(ctx.options.load().max_memory).ok();
    ctx.memory.set_max(default.filter(|_| configured.max_memory < 0));
}

/// Has streams compact their files while the disk is short of room, also idle ones. Never returns.
pub(super) async fn reclaim_while_tight(jetstream: Arc<JetStream>) {
    let ctx = jetstream.context();
    loop {
        ctx.hub.env.clock().sleep(RECLAIM_EVERY).await;
        if ctx.hub.env.space().is_tight() {
            let accounts = jetstream.accounts();
            let streams = accounts.into_iter().flat_map(|account| account.streams());
            ctx.tasks.blocking(move || streams.for_each(|stream| stream.reclaim_room())).await;
        }
    }
}

/// The memory that the limits of all accounts may add up to. The cgroup does not count here:
/// accounts seldom use all that they may, and must not lose JetStream in a small container.
pub(super) fn promisable_memory(env: &Env) -> i64 {
    let limits = env.memory().into_iter().chain(go_memory_limit(env).unwrap_or_default());
    limits.min().map_or(MEMORY, three_quarters)
}

/// The size of the store's cache, bytes. Blocks.
pub(super) fn cache_room(env: &Env) -> usize {
    let limits = [env.memory(), go_memory_limit(env).unwrap_or_default(), cgroup_memory_limit(env)];
    let share = limits.into_iter().flatten().min().map(|bytes| bytes / CACHE_SHARE);
    share.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(CACHE_BYTES_DEFAULT)
}

pub(super) fn three_quarters(bytes: u64) -> i64 {
    i64::try_from(bytes / 4 * 3).unwrap_or(i64::MAX)
}

/// The bytes of a file, or of the files up to `depth` levels below a directory.
fn size(fs: &dyn Fs, path: &Path, depth: usize) -> u64 {
    match fs.metadata(path) {
        Ok(found) if !found.is_dir => found.len,
        Ok(_) if depth > 0 => {
            let entries = fs.read_dir(path).unwrap_or_default();
            entries.iter().map(|entry| size(fs, entry, depth - 1)).fold(0, u64::saturating_add)
        }
        _ => 0,
    }
}
