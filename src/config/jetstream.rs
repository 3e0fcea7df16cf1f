//! The `jetstream {}` block.

use super::Secret;
use super::backup::{self, BackupOptions};
use super::go::{Plain, parse_int, quote};
use super::options::{Options, default_to};
use super::read::{ConfigError, Cx, Item, SWITCH, entries};
use super::schema;
use crate::conf::{Map, ValueKind, whole_number};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Cipher for encryption at rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreCipher {
    /// ChaCha20-Poly1305, the default.
    #[default]
    ChaCha,
    /// AES-256-GCM.
    Aes,
}

impl fmt::Display for StoreCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ChaCha => "ChaCha20-Poly1305",
            Self::Aes => "AES-GCM",
        })
    }
}

/// The `jetstream {}` block (`store_dir` is in [`super::Options`]).
#[derive(Clone, Debug, PartialEq)]
pub struct JetStreamOptions {
    /// Whether JetStream is on.
    pub enabled: bool,
    /// Ignore unknown fields in requests instead of refusing them.
    pub no_strict: bool,
    /// Memory for streams, bytes; with -1 the server chooses at start.
    pub max_memory: i64,
    /// Disk space for streams, bytes; with -1 the server chooses at start.
    pub max_store: i64,
    /// JetStream domain.
    pub domain: String,
    /// Hint for extending JetStream to the other side of a leaf node connection.
    pub ext_hint: String,
    /// Encryption key.
    pub key: Secret,
    /// The previous encryption key.
    pub old_key: Secret,
    /// Cipher; `None` is the default.
    pub cipher: Option<StoreCipher>,
    /// Prefix of the tags that keep replicas on different servers.
    pub unique_tag: String,
    /// Limits of this server.
    pub limits: JetStreamLimits,
    /// Key kept in a TPM.
    pub tpm: TpmOptions,
    /// Bytes in flight for catchup; 0 is the default.
    pub max_catchup: i64,
    /// Most pending API requests; further ones are dropped.
    pub request_queue_limit: i64,
    /// Most pending API requests for information.
    pub info_queue_limit: i64,
    /// Entries after which the meta log is compacted.
    pub meta_compact: u64,
    /// Bytes after which the meta log is compacted.
    pub meta_compact_size: u64,
    /// Compact the meta log while writing instead of in the background.
    pub meta_compact_sync: bool,
    /// Most concurrent disk operations.
    pub concurrent_ios: i64,
    /// Messages a stream may buffer; 0 is the default.
    pub stream_max_buffered_msgs: i64,
    /// Bytes a stream may buffer; 0 is the default.
    pub stream_max_buffered_size: i64,
    /// Interval between syncs.
    pub sync_interval: Duration,
    /// Sync before every acknowledgement, unless `sync_interval` names a time.
    pub sync_always: bool,
    /// The silence after which a server's groups look for other leaders.
    pub failover_timeout: Duration,
    /// Whether leaders are spread over the servers; `None` if only where no client notices.
    pub balance_leaders: Option<bool>,
    /// Where and how streams are backed up.
    pub backup: Option<BackupOptions>,
    /// Default domain by account (`default_js_domain`).
    pub account_default_domain: BTreeMap<String, String>,
}

/// `jetstream { limits {} }`; with 0 the block sets no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JetStreamLimits {
    /// Messages in one pull request.
    pub max_request_batch: i64,
    /// Outstanding acknowledgements.
    pub max_ack_pending: i64,
    /// Replicated assets.
    pub max_ha_assets: i64,
    /// Longest window for duplicates.
    pub duplicates: Duration,
    /// Open publish batches per stream.
    pub max_batch_inflight_per_stream: i64,
    /// Open publish batches per server.
    pub max_batch_inflight_total: i64,
    /// Messages in a publish batch.
    pub max_batch_size: i64,
    /// Time between first and commit message of a batch.
    pub max_batch_timeout: Duration,
    /// Most consumers of a stream if neither the stream nor its account sets a limit; 0 means the
    /// default, -1 no limit.
    pub default_max_consumers: i64,
    /// Bytes of memory beside messages for each account without a limit of its own; -1 is no limit.
    pub max_overhead: Option<i64>,
}

/// `jetstream { tpm {} }`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TpmOptions {
    /// File that holds the sealed keys.
    pub keys_file: String,
    /// Password of the encryption key.
    pub key_password: Secret,
    /// Password of the storage root key.
    pub srk_password: Secret,
    /// Platform configuration register.
    pub pcr: i64,
}

impl JetStreamOptions {
    /// Whether a standalone server should join its hub's meta group.
    pub fn will_extend(&self) -> bool {
        self.ext_hint.eq_ignore_ascii_case("will_extend")
    }

    /// Whether a cluster elects its meta leader without waiting for contact with its hub.
    pub fn will_not_extend(&self) -> bool {
        self.ext_hint.eq_ignore_ascii_case("no_extend")
    }

    /// The most bytes that wait in one queue of a stream.
    pub(crate) fn queue_bytes(&self) -> usize {
        let configured = usize::try_from(self.stream_max_buffered_size).ok();
        configured.filter(|bytes| *bytes > 0).unwrap_or(128 << 20)
    }

    /// The longest time from a write to its sync, if nobody waits for that.
    pub fn ack_sync_delay(&self) -> Duration {
        if self.sync_always { Duration::from_secs(1) } else { self.sync_interval }
    }
}

impl Default for JetStreamOptions {
    fn default() -> Self {
        Self {
            enabled: false,
            no_strict: false,
            max_memory: -1,
            max_store: -1,
            domain: String::new(),
            ext_hint: String::new(),
            key: Secret::default(),
            old_key: Secret::default(),
            cipher: None,
            unique_tag: String::new(),
            limits: JetStreamLimits::default(),
            tpm: TpmOptions::default(),
            max_catchup: 0,
            request_queue_limit: 0,
            info_queue_limit: 0,
            meta_compact: 0,
            meta_compact_size: 0,
            meta_compact_sync: false,
            concurrent_ios: 0,
            stream_max_buffered_msgs: 0,
            stream_max_buffered_size: 0,
            sync_interval: Duration::from_secs(2 * 60),
            sync_always: true,
            failover_timeout: Duration::from_millis(1250),
            balance_leaders: None,
            backup: None,
            account_default_domain: BTreeMap::new(),
        }
    }
}

impl JetStreamOptions {
    /// Sets default values.
    pub(super) fn fill_defaults(&mut self) {
        default_to(&mut self.request_queue_limit, 10_000);
        default_to(&mut self.info_queue_limit, self.request_queue_limit);
        default_to(&mut self.concurrent_ios, 4096);
        default_to(&mut self.limits.default_max_consumers, 1000);
    }
}

/// Reads the block. Like upstream, reports values of the wrong type at the position of the block.
/// Go: parseJetStream.
pub(super) fn parse(
    item: Item<'_>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    match item.kind() {
        ValueKind::Bool(enabled) => options.jetstream.enabled = *enabled,
        ValueKind::String(text) => match text.to_lowercase().as_str() {
            "enabled" | "enable" => options.jetstream.enabled = true,
            "disabled" | "disable" => options.jetstream.enabled = false,
            _ => {
                return Err(item.error(format!(
                    "Expected 'enabled' or 'disabled' for string value, got '{text}'"
                )));
            }
        },
        ValueKind::Map(map) => {
            options.jetstream.enabled = true;
            for entry in entries(map) {
                field(entry, item, options, cx)?;
            }
        }
        _ => {
            let got = item.type_name();
            let message = format!("Expected map, bool or string to define JetStream, got {got}");
            return Err(item.error(message));
        }
    }
    Ok(())
}

fn field<'a>(
    entry: Item<'a>,
    block: Item<'a>,
    options: &mut Options,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    use schema::JetStream as Key;
    let typed = entry.reported_at(block);
    let js = &mut options.jetstream;
    let expected = |what: &str| {
        let (name, value) = (quote(entry.name), Plain(entry.value));
        entry.error(format!("Expected {what} for {name}, got {value}"))
    };
    let absolute = "an absolute size";
    let number = || typed.integer().map_err(|_| expected("a parseable size"));
    let lower = entry.key();
    match Key::find(&lower) {
        Some(Key::Strict) => {
            js.no_strict = !entry.boolean().map_err(|_| {
                let value = Plain(entry.value);
                let got = match entry.kind() {
                    ValueKind::String(_) => value.to_string(),
                    kind => format!("%!s({}={value})", super::go::type_name(kind)),
                };
                let message = format!("Expected 'true' or 'false' for bool value, got '{got}'");
                entry.takes(SWITCH, message)
            })?;
        }
        Some(Key::StoreDir) => {
            if !options.store_dir.is_empty() {
                return Err(entry.error("Duplicate 'store_dir' configuration"));
            }
            options.store_dir = typed.text()?;
        }
        Some(Key::SyncInterval) => match entry.kind() {
            ValueKind::String(text) if text.eq_ignore_ascii_case("always") => {
                js.sync_always = true;
            }
            _ => {
                js.sync_interval = cx.duration(entry.name, entry).to_std();
                js.sync_always = false;
            }
        },
        Some(Key::MaxMemoryStore) => {
            js.max_memory = storage_size(entry, "max_mem_store")?;
        }
        Some(Key::MaxFileStore) => js.max_store = storage_size(entry, "max_file_store")?,
        Some(Key::Domain) => js.domain = typed.text()?,
        Some(Key::Enabled) => js.enabled = typed.boolean()?,
        Some(Key::EncryptionKey) => js.key = cx.secret(typed)?.into(),
        Some(Key::PrevEncryptionKey) => js.old_key = cx.secret(typed)?.into(),
        Some(Key::Cipher) => js.cipher = Some(cipher(entry, block)?),
        Some(Key::RaftLog) => check_raft_log(entry)?,
        Some(Key::FailoverTimeout) => js.failover_timeout = failover_timeout(entry)?,
        Some(Key::BalanceLeaders) => js.balance_leaders = balance_leaders(entry)?,
        Some(Key::Backup) => js.backup = Some(backup::parse(entry, cx)?),
        Some(Key::ExtensionHint) => js.ext_hint = typed.text()?,
        Some(Key::Limits) => js.limits = limits(entry, block, cx)?,
        Some(Key::Tpm) => tpm(entry, block, js, cx)?,
        Some(Key::UniqueTag) => js.unique_tag = typed.string()?.trim().to_lowercase(),
        Some(Key::MaxOutstandingCatchup) => js.max_catchup = storage_size(entry, &lower)?,
        Some(Key::MaxBufferedSize) => js.stream_max_buffered_size = storage_size(entry, &lower)?,
        Some(Key::MaxBufferedMsgs) => {
            js.stream_max_buffered_msgs = number()?;
        }
        Some(Key::RequestQueueLimit) => js.request_queue_limit = number()?.max(0),
        Some(Key::InfoQueueLimit) => js.info_queue_limit = number()?.max(0),
        Some(Key::MetaCompact) => {
            let size = entry.integer().ok().and_then(|n| u64::try_from(n).ok());
            js.meta_compact = size.ok_or_else(|| expected(absolute))?;
        }
        Some(Key::MetaCompactSize) => {
            let size = storage_size(entry, &lower)?;
            js.meta_compact_size = u64::try_from(size).map_err(|_| expected(absolute))?;
        }
        Some(Key::MetaCompactSync) => js.meta_compact_sync = typed.boolean()?,
        Some(Key::MaxConcurrentIo) => {
            let count = entry.integer().ok().filter(|n| (4..=8192).contains(n));
            js.concurrent_ios = count.ok_or_else(|| {
                let (name, value) = (quote(entry.name), Plain(entry.value));
                entry.error(format!(
                    "Expected an absolute size for {name} between 4 and 8192, got {value}"
                ))
            })?;
        }
        None => cx.unknown(entry),
    }
    Ok(())
}

/// Parses a size. In quotes, `K M G T` are powers of 1024, unlike elsewhere. Go: getStorageSize.
fn storage_size(item: Item<'_>, name: &str) -> Result<i64, ConfigError> {
    let size = "a size without a fraction, such as 1536MB or 10GB";
    let error = |what: String| item.takes(size, format!("{name} {what}"));
    let text = match item.kind() {
        ValueKind::Integer(size) => return Ok(*size),
        ValueKind::String(text) if text.is_empty() => return Ok(0),
        ValueKind::String(text) => text,
        _ => return Err(error("must be int64 or string".to_owned())),
    };
    // A unit of one letter could have either meaning.
    let is_plain = text.ends_with(|c: char| c.is_ascii_digit() || "bBi".contains(c));
    if let Some(size) = whole_number(text).filter(|_| is_plain) {
        return Ok(size);
    }
    let last = text.char_indices().next_back().map_or(0, |(i, _)| i);
    let (digits, suffix) = text.split_at(last);
    let number = parse_int("ParseInt", digits).map_err(error)?;
    let shift = match suffix {
        "K" => 10,
        "M" => 20,
        "G" => 30,
        "T" => 40,
        _ => return Err(error("sizes defined as strings must end in K, M, G, T".to_owned())),
    };
    number
        .checked_mul(1 << shift)
        .ok_or_else(|| error(format!("{} is out of the range", quote(text))))
}

/// Reads `max_overhead`, of the server or of an account. With less, a floor would not hold one message.
pub(super) fn max_overhead(item: Item<'_>) -> Result<i64, ConfigError> {
    match storage_size(item, "max_overhead") {
        Ok(size @ (-1 | 16_000_000..)) => Ok(size),
        _ => Err(item.error("max_overhead must be at least 16M, or -1 for no limit")),
    }
}

fn cipher<'a>(entry: Item<'a>, block: Item<'a>) -> Result<StoreCipher, ConfigError> {
    let name = entry.reported_at(block).string()?;
    match name.to_lowercase().as_str() {
        "chacha" | "chachapoly" => Ok(StoreCipher::ChaCha),
        "aes" => Ok(StoreCipher::Aes),
        _ => Err(entry.error(format!("Unknown cipher type: {}", quote(name)))),
    }
}

fn check_raft_log(entry: Item<'_>) -> Result<(), ConfigError> {
    match entry.string().is_ok_and(|name| name.eq_ignore_ascii_case("shared")) {
        true => Ok(()),
        false => Err(entry.error(format!(
            "raft_log cannot be '{}': all Raft groups share one log. Remove the key; the store opens as it is. \
             After a kill, run `nats-server store export` before upstream's server starts",
            Plain(entry.value)
        ))),
    }
}

/// With less, one late pulse would start elections.
fn failover_timeout(entry: Item<'_>) -> Result<Duration, ConfigError> {
    Duration::try_from_secs_f64(entry.timeout("error parsing failover_timeout: ")?)
        .ok()
        .filter(|timeout| *timeout >= Duration::from_millis(750))
        .ok_or_else(|| entry.error("failover_timeout must be at least \"750ms\""))
}

fn balance_leaders(entry: Item<'_>) -> Result<Option<bool>, ConfigError> {
    if let ValueKind::Bool(on) = entry.kind() {
        return Ok(Some(*on));
    }
    match entry.string().map(str::to_lowercase).as_deref() {
        Ok("auto") => Ok(None),
        Ok("true") => Ok(Some(true)),
        Ok("false") => Ok(Some(false)),
        _ => Err(entry.error(format!(
            "Expected 'auto', 'true' or 'false' for balance_leaders, got '{}'",
            Plain(entry.value)
        ))),
    }
}

/// Reads the map of a nested block.
fn nested<'a>(entry: Item<'a>, what: &str) -> Result<&'a Map, ConfigError> {
    entry.map_or(|| format!("Expected a map to define {what}, got {}", entry.type_name()))
}

/// Reads a duration. As upstream, the error for a wrong text has no position of its own.
fn placeless(typed: Item<'_>, cx: &mut Cx<'_>) -> Result<Duration, ConfigError> {
    let duration = match typed.duration("") {
        Err(e) if typed.string().is_ok() => cx.check(Err(ConfigError { pos: None, ..e })),
        duration => Some(duration?),
    };
    Ok(duration.unwrap_or_default().to_std())
}

fn limits<'a>(
    item: Item<'a>,
    block: Item<'a>,
    cx: &mut Cx<'_>,
) -> Result<JetStreamLimits, ConfigError> {
    use schema::JetStreamLimits as Key;
    let mut limits = JetStreamLimits::default();
    for entry in entries(nested(item, "JetStreamLimits")?) {
        let typed = entry.reported_at(block);
        match Key::find(&entry.key()) {
            Some(Key::MaxAckPending) => limits.max_ack_pending = typed.integer()?,
            Some(Key::MaxHaAssets) => limits.max_ha_assets = typed.integer()?,
            Some(Key::MaxRequestBatch) => limits.max_request_batch = typed.integer()?,
            Some(Key::DefaultMaxConsumers) => limits.default_max_consumers = typed.integer()?,
            Some(Key::DuplicateWindow) => limits.duplicates = placeless(typed, cx)?,
            Some(Key::MaxOverhead) => limits.max_overhead = Some(max_overhead(entry)?),
            Some(Key::Batch) => batch_limits(entry, block, &mut limits, cx)?,
            None => cx.unknown(entry),
        }
    }
    Ok(limits)
}

fn batch_limits<'a>(
    item: Item<'a>,
    block: Item<'a>,
    limits: &mut JetStreamLimits,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    use schema::Batch as Key;
    for entry in entries(nested(item, "batch limits")?) {
        let typed = entry.reported_at(block);
        match Key::find(&entry.key()) {
            Some(Key::MaxInflightPerStream) => {
                limits.max_batch_inflight_per_stream = typed.integer()?;
            }
            Some(Key::MaxInflightTotal) => limits.max_batch_inflight_total = typed.integer()?,
            Some(Key::MaxMsgs) => limits.max_batch_size = typed.integer()?,
            Some(Key::Timeout) => limits.max_batch_timeout = placeless(typed, cx)?,
            None => cx.unknown(entry),
        }
    }
    Ok(())
}

fn tpm<'a>(
    item: Item<'a>,
    block: Item<'a>,
    js: &mut JetStreamOptions,
    cx: &mut Cx<'_>,
) -> Result<(), ConfigError> {
    use schema::Tpm as Key;
    js.tpm = TpmOptions::default();
    for entry in entries(nested(item, "JetStreamLimits")?) {
        let typed = entry.reported_at(block);
        match Key::find(&entry.key()) {
            Some(Key::KeysFile) => js.tpm.keys_file = typed.text()?,
            Some(Key::EncryptionPassword) => js.tpm.key_password = typed.string()?.into(),
            Some(Key::SrkPassword) => js.tpm.srk_password = typed.string()?.into(),
            Some(Key::Pcr) => js.tpm.pcr = typed.integer()?,
            Some(Key::Cipher) => js.cipher = Some(cipher(entry, block)?),
            None => cx.unknown(entry),
        }
    }
    Ok(())
}
