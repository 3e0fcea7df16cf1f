//! JetStream's options in a reload: it may be turned on or off, and its limits may grow.

use super::{Compared, ReloadError, fixed};
use crate::base::text::friendly_bytes;
use crate::config::jetstream::JetStreamOptions;
use crate::config::options::Options;

/// Compares the JetStream options. `old.jetstream.enabled` means that it is currently running.
pub(super) fn compare(old: &Options, new: &Options) -> Compared {
    let refused =
        |what: &str| Err(ReloadError::Invalid(format!("config reload not supported for {what}")));
    let (old_dir, new_dir) = (&old.store_dir, &new.store_dir);
    let (old, new) = (&old.jetstream, &new.jetstream);
    let JetStreamOptions {
        enabled,
        no_strict,
        max_memory,
        max_store,
        domain,
        ext_hint,
        key,
        old_key,
        cipher,
        unique_tag,
        limits,
        tpm,
        max_catchup,
        request_queue_limit,
        info_queue_limit,
        // These apply only to the meta log of a cluster.
        meta_compact: _,
        meta_compact_size: _,
        meta_compact_sync: _,
        concurrent_ios,
        stream_max_buffered_msgs,
        stream_max_buffered_size,
        sync_interval,
        sync_always,
        failover_timeout,
        balance_leaders,
        backup,
        account_default_domain,
    } = new;
    let stays = old.enabled && *enabled;
    let mut lines = Vec::new();
    if old.enabled != *enabled {
        lines.push("Reloaded: JetStream".to_owned());
    }
    fixed("NoJetStreamStrict")(&old.no_strict, no_strict)?;
    let mut unset = false;
    for (name, old_max, new_max) in [
        ("max_mem_store", old.max_memory, *max_memory),
        ("max_file_store", old.max_store, *max_store),
    ] {
        match (old_max, new_max) {
            _ if !old.enabled || old_max == new_max => {}
            (-1, _) => return refused("jetstream dynamic max memory and store"),
            (_, -1) => unset = true,
            _ if new_max < old_max => {
                return refused("decreasing jetstream max memory and store");
            }
            _ => {
                let max = friendly_bytes(new_max);
                lines.push(format!("Reloaded: JetStream {name} = {max}"));
            }
        }
    }
    fixed("JetStreamDomain")(&old.domain, domain)?;
    fixed("JetStreamExtHint")(&old.ext_hint, ext_hint)?;
    fixed("JetStreamKey")(&old.key, key)?;
    fixed("JetStreamOldKey")(&old.old_key, old_key)?;
    fixed("JetStreamCipher")(&old.cipher.unwrap_or_default(), &cipher.unwrap_or_default())?;
    fixed("JetStreamUniqueTag")(&old.unique_tag, unique_tag)?;
    if old.limits != *limits {
        lines.push("Reloaded: JetStream limits".to_owned());
    }
    fixed("JetStreamTpm")(&old.tpm, tpm)?;
    fixed("JetStreamMaxCatchup")(&old.max_catchup, max_catchup)?;
    fixed("JetStreamRequestQueueLimit")(&old.request_queue_limit, request_queue_limit)?;
    fixed("JetStreamInfoQueueLimit")(&old.info_queue_limit, info_queue_limit)?;
    if *enabled {
        fixed("JetStreamConcurrentIOs")(&old.concurrent_ios, concurrent_ios)?;
    }
    let messages = (&old.stream_max_buffered_msgs, stream_max_buffered_msgs);
    fixed("StreamMaxBufferedMsgs")(messages.0, messages.1)?;
    let size = (&old.stream_max_buffered_size, stream_max_buffered_size);
    fixed("StreamMaxBufferedSize")(size.0, size.1)?;
    if old.enabled && old_dir != new_dir && !new_dir.is_empty() {
        return refused("jetstream storage directory");
    }
    fixed("SyncInterval")(&old.sync_interval, sync_interval)?;
    fixed("SyncAlways")(&old.sync_always, sync_always)?;
    if old.failover_timeout != *failover_timeout {
        lines.push(format!("Reloaded: JetStream failover_timeout = {failover_timeout:?}"));
    }
    if old.balance_leaders != *balance_leaders {
        let value = balance_leaders.map_or("auto".to_owned(), |on| on.to_string());
        lines.push(format!("Reloaded: JetStream balance_leaders = {value}"));
    }
    if old.backup != *backup {
        lines.push("Reloaded: JetStream backup".to_owned());
    }
    fixed("JsAccDefaultDomain")(&old.account_default_domain, account_default_domain)?;
    // These changes matter only if JetStream stays enabled; removing the block disables it.
    match stays {
        true if unset => refused("jetstream max memory and max store"),
        true if old_dir != new_dir => refused("jetstream storage dir"),
        _ => Ok(lines),
    }
}
