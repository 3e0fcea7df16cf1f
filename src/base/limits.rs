//! All built-in limits and defaults. They are upstream's where it has one (`server/const.go`,
//! `server/opts.go`).

use std::time::Duration;

/// The upstream release whose behaviour this server has. Clients and other servers decide by it
/// which features they use.
pub const COMPATIBLE_VERSION: &str = "2.15.1";
/// Longest response of a resolver's web server or an OCSP responder, bytes.
pub const WEB_RESPONSE_MAX: usize = 2 * 1024 * 1024;
/// Most redirects that a request to a web server follows.
pub const WEB_REDIRECTS_MAX: usize = 10;
/// The name and version of this server, which tell it from upstream's.
pub const IMPLEMENTATION: &str = concat!(env!("CARGO_PKG_NAME"), " ", env!("CARGO_PKG_VERSION"));

/// Default client port.
pub const DEFAULT_PORT: u16 = 4222;
/// Default client bind address.
pub const DEFAULT_HOST: &str = "0.0.0.0";
/// Longest protocol line without payload, bytes.
pub const MAX_CONTROL_LINE: usize = 4096;
/// Lines between servers may be this many times as long as `max_control_line`.
pub const PEER_LINE_FACTOR: usize = 16;
/// Longest message payload with its headers, bytes.
pub const MAX_PAYLOAD: usize = 1024 * 1024;
/// The server warns about a `max_payload` above this, bytes.
pub const MAX_PAYLOAD_WARN: usize = 8 * 1024 * 1024;
/// Largest amount of unwritten output per connection, bytes.
pub const MAX_PENDING: usize = 64 * 1024 * 1024;
/// Another server may have this many times `max_pending` unwritten, and at least as many times
/// [`MAX_PENDING`]. Beyond that a leaf connection is closed; for a route or gateway, publishers wait.
pub const PEER_PENDING_FACTOR: usize = 4;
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
/// Longest name of a leaf node's or hub's cluster, bytes. Each of its subscriptions holds a copy.
pub const CLUSTER_NAME_MAX: usize = 512;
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
/// A connection whose read takes this long yields in the middle of it, and the deliveries that its
/// messages cause continue in a task.
pub const LONG_TURN_TIME: Duration = Duration::from_millis(10);
/// A client or leaf node is not read while this many tasks continue deliveries that it caused.
pub const POSTPONED_MAX: u32 = 16;
/// A message causes others (by imports and republishing) at most this many times in a row.
pub const CHAIN_MAX: usize = 256;
/// From this depth of such a chain on, each step has at most [`CHAIN_DEEP_MESSAGES`].
pub const CHAIN_DEEP: usize = 8;
/// More messages than one batch of a connection holds.
pub const CHAIN_DEEP_MESSAGES: usize = 32 * 1024;
/// Most messages that the server publishes in answer to one batch.
pub const POSTS_MAX: usize = 256 * 1024;
/// The server publishes no further message in answer to one batch once they have this many bytes.
pub const POSTED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// One server's report of a traced message takes no more events once they have this many bytes.
pub const TRACE_REPORT_MAX: usize = 4 * 1024 * 1024;
/// Reads that a connection may process before it yields to others, however short they are.
pub const BATCHES_PER_TURN: usize = 16;
/// A batch delivers after this many bytes of messages, so that its output stays in the processor's
/// cache and needs half the memory.
pub const INPUT_PER_FLUSH: usize = 128 * 1024;
/// A batch with this many pending deliveries takes no more messages. It delivers first and, if that
/// took a whole turn, yields before it looks at the rest of the input.
pub const DELIVERIES_PER_FLUSH: usize = 256 * 1024;
/// A batch takes at least this many deliveries for each connection before it delivers early, so that
/// each write to one of very many connections carries enough.
pub const MESSAGES_PER_FLUSH: usize = 256;
/// A batch writes a connection's output whenever it has this many bytes, so that `max_pending` stops
/// a large fan-out before it is formatted.
pub const OUTPUT_PER_WRITE: usize = 1024 * 1024;
/// Longest subject, with the queue groups that another server names, that a match cache keeps.
pub const CACHED_SUBJECT_MAX: usize = 1024;
/// Most subscriptions in all match results of one thread's cache.
pub const CACHED_SUBSCRIPTIONS: usize = 256 * 1024;
/// A payload with at least this many bytes still to arrive is read on its own, up to its end.
pub const LARGE_REST: usize = 32 * 1024;
/// Most tokens of a subscription with wildcards. This bounds the depth of the trie, and so the
/// stack.
pub const MAX_PATTERN_TOKENS: usize = 4096;
/// Longest MQTT topic or topic filter as a subject, bytes. With the prefixes under which it is
/// stored, it must fit into a line between servers.
pub const MQTT_SUBJECT_MAX: usize = 8 * 1024;
/// Longest MQTT client id, bytes. It is part of subjects and of each log line about the client.
pub const MQTT_CLIENT_ID_MAX: usize = 1024;
/// Longest name from a client or a record that MQTT puts into a request or a header: that of a
/// stream, a consumer or a user, bytes.
pub const MQTT_NAME_MAX: usize = 255;
/// Most topic filters in one MQTT SUBSCRIBE or UNSUBSCRIBE.
pub const MQTT_FILTERS_MAX: usize = 16 * 1024;
/// Most bytes of all topic filters of an MQTT session. Each change writes them all again.
pub const MQTT_SESSION_MAX: usize = 2 * 1024 * 1024;
/// Slots of a worker thread's match cache (a power of two).
pub const MATCH_CACHE_SLOTS: usize = 8192;
/// Message tails of at least this many bytes are written directly from the input, not copied.
pub const BORROW_THRESHOLD: usize = 4096;
/// How often a publisher's thread writes for one subscriber while others keep appending output.
pub const WRITE_ROUNDS: usize = 8;
