//! The server's entries in the metadata of streams and consumers: the required API level, the streams that a
//! restored one continues and, in responses, the server's version and API level.

use crate::base::small_map::SmallMap;
use crate::model::{AckPolicy, ConsumerConfig, PersistMode, PriorityPolicy, StreamConfig, Time};
use crate::wire::headers;

/// The API level of this server.
pub const API_LEVEL: u32 = 5;
/// The maximum total size of keys and values, in bytes.
pub const LEN_MAX: usize = 128 * 1024;

/// The API level that an asset needs; stored with it.
const REQUIRED_LEVEL: &str = "_nats.req.level";
/// The streams that a backup continues, newest first, each as `identity:last sequence`. A backup's
/// configuration brings it to the restored stream, whose responses do not show it.
const BACKUP_OF: &str = "_nats.backup.of";
/// The most that it names, and the longest of its entries.
const PREDECESSORS_MAX: usize = 8;
const PREDECESSOR_LEN_MAX: usize = 64;
/// Version and API level of the server that answers; only in responses.
const SERVER_VERSION: &str = "_nats.ver";
const SERVER_LEVEL: &str = "_nats.level";
/// The header by which a request says which API level it needs.
const REQUIRED_LEVEL_HEADER: &[u8] = b"Nats-Required-Api-Level";

/// The key-value metadata of a stream or consumer.
pub type Metadata = SmallMap<String, String>;

/// Bytes of names and values together.
pub fn len(metadata: &Metadata) -> usize {
    metadata.iter().map(|(name, value)| name.len() + value.len()).sum()
}

/// Records the stream's required API level in its metadata.
pub fn set_stream_level(config: &mut StreamConfig) {
    let level = [
        (config.allow_batched, 4),
        (config.allow_msg_counter, 2),
        (config.allow_atomic, 2),
        (config.allow_msg_schedules, 2),
        (config.persist_mode == PersistMode::Async, 2),
        (config.allow_msg_ttl || config.subject_delete_marker_ttl.0 > 0, 1),
    ];
    set_level(&mut config.metadata, &level);
    forget_predecessors(&mut config.metadata);
}

fn predecessors(metadata: &Metadata) -> impl Iterator<Item = &str> {
    let all = metadata.get(BACKUP_OF).into_iter().flat_map(|all| all.split(' '));
    all.filter(|one| one.len() <= PREDECESSOR_LEN_MAX).take(PREDECESSORS_MAX)
}

/// Up to which sequence a restored stream has the messages of the stream with this identity.
pub fn restored_seq(metadata: &Metadata, identity: &[u8]) -> Option<u64> {
    let mut all = predecessors(metadata).filter_map(|one| one.split_once(':'));
    all.find(|(of, _)| of.as_bytes() == identity)?.1.parse().ok()
}

/// Whether the stream was restored from a backup.
pub fn has_predecessors(metadata: &Metadata) -> bool {
    predecessors(metadata).next().is_some()
}

/// Makes a stream's metadata that of its backup.
pub fn note_backup(metadata: &mut Metadata, identity: &str, last_seq: u64) {
    let all =
        predecessors(metadata).fold(format!("{identity}:{last_seq}"), |all, one| all + " " + one);
    metadata.insert(BACKUP_OF.to_owned(), all);
}

/// Keeps the streams that `old` continues.
pub fn copy_predecessors(new: &mut Metadata, old: &Metadata) {
    match Vec::from_iter(predecessors(old)).join(" ") {
        all if all.is_empty() => forget_predecessors(new),
        all => drop(new.insert(BACKUP_OF.to_owned(), all)),
    }
}

/// Removes them.
pub fn forget_predecessors(metadata: &mut Metadata) {
    metadata.remove(BACKUP_OF);
}

/// Records the consumer's required API level in its metadata.
pub fn set_consumer_level(config: &mut ConsumerConfig) {
    let level = [
        (config.ack_policy == AckPolicy::FlowControl, 4),
        (config.pause_until.is_some_and(|until| !Time::is_zero(until)), 1),
        (config.priority_policy != PriorityPolicy::None, 1),
        (config.priority_timeout.0 != 0 || !config.priority_groups.is_empty(), 1),
    ];
    set_level(&mut config.metadata, &level);
}

/// Records the level of the first feature in use. `features` holds (in use, level) pairs, highest
/// level first.
fn set_level(metadata: &mut Metadata, features: &[(bool, u32)]) {
    let level = features.iter().find(|(used, _)| *used).map_or(0, |(_, level)| *level);
    metadata.remove(SERVER_VERSION);
    metadata.remove(SERVER_LEVEL);
    metadata.insert(REQUIRED_LEVEL.to_owned(), level.to_string());
}

/// Copies the server-managed entries from `old`, so that only client-set entries affect a
/// comparison.
pub fn copy_level(new: &mut Metadata, old: &Metadata) {
    new.remove(SERVER_VERSION);
    new.remove(SERVER_LEVEL);
    match old.get(REQUIRED_LEVEL) {
        Some(level) => new.insert(REQUIRED_LEVEL.to_owned(), level.clone()),
        None => new.remove(REQUIRED_LEVEL),
    };
}

/// Gives the checked metadata of a restored asset the level that its backup had.
///
/// # Errors
/// If this server could not run the asset with that level.
pub fn restore_level(checked: &mut Metadata, archived: &Metadata) -> Result<(), String> {
    copy_level(checked, archived);
    if len(checked) > LEN_MAX {
        return Err(format!("metadata exceeds maximum size of {LEN_MAX} bytes"));
    }
    unsupported_level(checked).map_or(Ok(()), Err)
}

/// Adds this server's version and API level, for a response.
pub fn add_server(metadata: &mut Metadata) {
    metadata.insert(SERVER_VERSION.to_owned(), crate::base::limits::COMPATIBLE_VERSION.to_owned());
    metadata.insert(SERVER_LEVEL.to_owned(), API_LEVEL.to_string());
}

/// Whether this server supports the API level that the metadata requires.
pub fn is_supported(metadata: &Metadata) -> bool {
    unsupported_level(metadata).is_none()
}

/// Why this server cannot run an asset, if it cannot.
pub fn unsupported_level(metadata: &Metadata) -> Option<String> {
    let level = metadata.get(REQUIRED_LEVEL).filter(|level| !level.is_empty())?;
    let is_enough = level.parse::<i64>().is_ok_and(|level| level <= i64::from(API_LEVEL));
    (!is_enough).then(|| {
        format!("unsupported - required API level: {level}, current API level: {API_LEVEL}")
    })
}

/// Whether this server has the API level that a request needs.
pub fn is_level_enough(headers: &[u8]) -> bool {
    let needed = headers::value(headers, REQUIRED_LEVEL_HEADER).filter(|level| !level.is_empty());
    needed.is_none_or(|level| {
        let level = std::str::from_utf8(level).ok().and_then(|level| level.parse::<i64>().ok());
        level.is_some_and(|level| level <= i64::from(API_LEVEL))
    })
}
