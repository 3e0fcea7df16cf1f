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
/// Connections leave one in this many file descriptors to files, so that they cannot keep the
/// store from working.
pub const DESCRIPTOR_RESERVE_SHARE: u64 = 16;
/// Least and most descriptors in that reserve.
pub const DESCRIPTOR_RESERVE: (u64, u64) = (8, 256);
/// The store keeps at most one in this many file descriptors open between its operations.
pub const OPEN_FILES_SHARE: u64 = 4;
/// The store closes a file after one to two such periods without use.
pub const OPEN_FILE_IDLE: Duration = Duration::from_secs(2);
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
/// Most deleted sequences that a stream's info lists. A longer list would exceed [`MAX_PENDING`].
pub const DELETED_DETAILS_MAX: u64 = 8_000_000;
/// Bytes that a restore may spend on consumers, indexes and gaps between sequences, beyond as many
/// as its messages have, before they count against the account's storage.
pub const RESTORE_OVERHEAD_FREE: u64 = 16 << 20;
/// The same bytes at which a restore is refused, whatever the account may store.
pub const RESTORE_OVERHEAD_MAX: u64 = 512 << 20;
/// Most restores and snapshots of one account that run on a server at the same time.
pub const TRANSFERS_MAX: usize = 16;
/// Most bytes of chunks that wait to be read by all restores of an account. Its snapshots may also
/// hold copies of this much more than it stores in memory.
pub const TRANSFER_BYTES_MAX: u64 = 64 << 20;
/// Most threads of the shared pool that do background work for one account at the same time.
pub const ACCOUNT_THREADS_MAX: usize = 32;
/// Most bytes of an account's API requests in one queue, or put off until later.
pub const API_QUEUE_BYTES_MAX: usize = 64 << 20;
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
