//! All built-in limits and defaults. They are upstream's where it has one (`server/const.go`,
//! `server/opts.go`).

use std::time::Duration;

/// The upstream release whose behaviour this server has. Clients and other servers decide by it
/// which features they use.
pub const COMPATIBLE_VERSION: &str = "2.15.1";

/// Default client port.
pub const DEFAULT_PORT: u16 = 4222;
/// Default client bind address.
pub const DEFAULT_HOST: &str = "0.0.0.0";
/// Longest protocol line without payload, bytes.
pub const MAX_CONTROL_LINE: usize = 4096;
/// Longest message payload with its headers, bytes.
pub const MAX_PAYLOAD: usize = 1024 * 1024;
/// The server warns about a `max_payload` above this, bytes.
pub const MAX_PAYLOAD_WARN: usize = 8 * 1024 * 1024;
/// Largest amount of unwritten output per connection, bytes.
pub const MAX_PENDING: usize = 64 * 1024 * 1024;
/// Default limit on connections.
pub const MAX_CONNECTIONS: usize = 64 * 1024;
/// Interval between server PINGs.
pub const PING_INTERVAL: Duration = Duration::from_secs(2 * 60);
/// Unanswered PINGs before a connection is stale.
pub const PING_MAX_OUT: usize = 2;
/// How long one write may take.
pub const WRITE_DEADLINE: Duration = Duration::from_secs(10);
/// Time a client has to authenticate.
pub const AUTH_TIMEOUT: Duration = Duration::from_secs(2);
/// Time a TLS handshake may take.
pub const TLS_TIMEOUT: Duration = Duration::from_secs(2);
/// Closed connections kept for /connz.
pub const MAX_CLOSED_CLIENTS: usize = 10_000;
/// How long lame duck mode spreads the closing of connections.
pub const LAME_DUCK_DURATION: Duration = Duration::from_secs(2 * 60);
/// Wait before the first connection is closed in lame duck mode.
pub const LAME_DUCK_GRACE: Duration = Duration::from_secs(10);

/// Maximum bytes that a peer server may send in one piece before it has identified itself.
pub const GREETING_MAX: usize = 1024 * 1024;
/// Largest route pool size that a peer may request.
pub const ROUTE_POOL_MAX: usize = 1000;

/// Longest subject, filter, prefix or transform in the configuration of a stream or consumer, and
/// longest filter in a request to JetStream, bytes.
pub const MAX_CONFIG_SUBJECT: usize = 4096;
/// Most subjects, filters, transforms and sources in one such configuration or request.
pub const MAX_CONFIG_SUBJECTS: usize = 32 * 1024;
/// Most tokens in all of these together.
pub const MAX_CONFIG_TOKENS: usize = 128 * 1024;
/// Most arrangements of `*` among these: `a.*` and `b.*` share one, `*.b` has another. Matching a
/// subject follows at most one path for each.
pub const MAX_WILDCARD_LAYOUTS: usize = 128;
/// Most steps of the search for overlapping subjects in one configuration.
pub const MAX_OVERLAP_STEPS: usize = 8_000_000;
/// Most subject transforms of one mirror or source; each message tries them in turn.
pub const MAX_ORIGIN_TRANSFORMS: usize = 1024;
/// Most placement tags of a stream, and most priority groups of a consumer.
pub const MAX_CONFIG_NAMES: usize = 256;
/// Most uses of the subject or its tokens in the destination of one transform or mapping.
pub const MAX_TRANSFORM_PLACEHOLDERS: usize = 128;
/// Longest subject that a transform may produce, bytes.
pub const MAX_TRANSFORMED_SUBJECT: usize = 16 * 1024;
/// Consumers of mirrors and sources that a stream may have besides those that the account's
/// `max_consumers` allows, or as many again if that is more.
pub const MAX_SOURCING_CONSUMERS: usize = 1024;
/// Most pull requests that wait at one consumer, whatever its `max_waiting`.
pub const MAX_WAITING_PULLS: usize = 64 * 1024;
/// Shortest interval between the heartbeats of a pull request.
pub const MIN_PULL_HEARTBEAT: Duration = Duration::from_millis(10);
/// Most sequences that `deleted_details` lists.
pub const MAX_DELETED_DETAILS: u64 = 4_000_000;
/// Most sequences in flight that a replicated mirror proposes one by one to fill gaps. Beyond that
/// it proposes ranges.
pub const MAX_SKIPS_IN_FLIGHT: u64 = 1_000_000;
/// Bytes of all open atomic batches of a server, which it holds in memory.
pub const MAX_OPEN_BATCH_BYTES: usize = 1 << 30;
/// Bytes of open atomic batches that an account may always have, however small its storage limit
/// is and whatever other accounts hold.
pub const RESERVED_BATCH_BYTES: usize = 8 << 20;
/// Batches of each kind that an account may open even if others have used up the server's limit.
pub const RESERVED_BATCHES: usize = 8;
/// Bytes that an account's `multi_last` requests may hold until they are sent. Beyond that, an
/// answer ends early, as at `max_bytes`.
pub const MAX_HELD_READS: usize = 128 << 20;
/// Bytes of memory that an account may always use to detect duplicates. If its storage limit is
/// higher, that applies.
pub const RESERVED_ID_BYTES: usize = 16 << 20;

/// Size of each worker thread's input buffer, bytes.
pub const READ_SCRATCH: usize = 256 * 1024;
/// Messages whose line and payload have at least this many bytes on average count as large.
pub const LARGE_MESSAGE: usize = 512;
/// Bytes read at once from a connection that publishes large messages. With 64 KiB the server needs
/// 1.4 to 1.7 times the CPU at one subscriber. With 256 KiB it needs 1.1 to 1.2 times as much at
/// four, because their output no longer fits into the sockets.
pub const READ_WINDOW_LARGE: usize = 128 * 1024;
/// How long a connection may process its input before it yields to others. Yielding more often
/// wakes other threads for nothing and does not shorten the neighbours' latency.
pub const TURN_TIME: Duration = Duration::from_millis(1);
/// Reads that a connection may process before it yields to others, however short they are.
pub const BATCHES_PER_TURN: usize = 16;
/// A batch delivers after this many bytes of messages, so that its output stays in the processor's
/// cache and needs half the memory.
pub const INPUT_PER_FLUSH: usize = 128 * 1024;
/// A batch with this many pending deliveries takes no more messages. It delivers first and, if that
/// took a whole turn, yields before it looks at the rest of the input.
pub const DELIVERIES_PER_FLUSH: usize = 256 * 1024;
/// A batch takes at least this many messages before it delivers early, so that each write to one of
/// very many connections carries enough.
pub const MESSAGES_PER_FLUSH: usize = 256;
/// Most subscriptions in all match results of one thread's cache.
pub const CACHED_SUBSCRIPTIONS: usize = 256 * 1024;
/// A payload with at least this many bytes still to arrive is read on its own, up to its end.
pub const LARGE_REST: usize = 32 * 1024;
/// Most tokens of a subscription with wildcards. This bounds the depth of the trie, and so the
/// stack.
pub const MAX_PATTERN_TOKENS: usize = 4096;
/// Slots of a worker thread's match cache (a power of two).
pub const MATCH_CACHE_SLOTS: usize = 8192;
/// Message tails of at least this many bytes are written directly from the input, not copied.
pub const BORROW_THRESHOLD: usize = 4096;
/// How often a publisher's thread writes for one subscriber while others keep appending output.
pub const WRITE_ROUNDS: usize = 8;
