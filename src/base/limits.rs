//! All built-in limits and defaults. The defaults are upstream's (`server/const.go`,
//! `server/opts.go`). docs/limits.md says what users see at each limit.

use std::time::Duration;

// Identity

/// The upstream release whose behaviour this server has. Clients and other servers decide by it
/// which features they use.
pub const COMPATIBLE_VERSION: &str = "2.15.1";
/// The name and version of this server, which tell it from upstream's.
pub const IMPLEMENTATION: &str = concat!(env!("CARGO_PKG_NAME"), " ", env!("CARGO_PKG_VERSION"));

// Defaults of options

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

// Before login

/// Most bytes that a peer may send in a TLS handshake.
pub const TLS_HANDSHAKE_MAX: usize = 256 * 1024;
/// Time a WebSocket client has for TLS and its HTTP request, unless `handshake_timeout` is set.
pub const WEBSOCKET_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest HTTP request of a WebSocket client, bytes.
pub const WEBSOCKET_REQUEST_MAX: usize = 128 * 1024;
/// Most headers in the HTTP request of a WebSocket client, and in the response of a hub.
pub const WEBSOCKET_HEADERS_MAX: usize = 1024;
/// Longest header of a monitoring request among those that the server looks at, bytes.
pub const MONITOR_HEADER_MAX: usize = 64 * 1024;
/// Most monitoring requests that are answered at once; as many health checks come on top. Further
/// ones wait.
pub const MONITOR_ANSWERS_MAX: usize = 16;
/// Most monitoring connections that stay open between requests. Further ones are closed after
/// their response.
pub const MONITOR_KEPT_MAX: usize = 1024;
/// Those connections also take at most one in this many file descriptors.
pub const MONITOR_KEPT_SHARE: u64 = 8;
/// How long a monitoring client may take nothing of a response before it is closed.
pub const MONITOR_STALL_MAX: Duration = Duration::from_secs(10);
/// Most bytes that `/metrics` shows of a description, or of a name that another server or a JWT gave.
pub const METRIC_LABEL_MAX: usize = 256;
/// Most logins that an embedding program's hooks check at once. Further ones wait.
pub const AUTH_HOOKS_MAX: usize = 64;
/// Most accounts that are fetched at once because a login names them. Further ones wait.
pub const RESOLVER_FETCHES_MAX: usize = 64;
/// The same for those that a server or a trusted JWT names; one account's imports take an eighth.
pub(crate) const TRUSTED_FETCHES_MAX: usize = 256;
/// The search for an account's exporters ends when the resolver has delivered none for so long. The
/// account's first logins wait for it.
pub const MISSING_EXPORTERS_WAIT: Duration = Duration::from_secs(4);
/// How long a login waits for its turn at a password hash, a hook or the resolver, and a monitoring
/// request for its turn, before it is refused.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(20);
/// Longest response of a resolver's web server or an OCSP responder, bytes.
pub const WEB_RESPONSE_MAX: usize = 2 * 1024 * 1024;
/// Most headers of such a response.
pub(crate) const WEB_HEADERS_MAX: usize = 4096;
/// Most bytes of the OCSP responses that are kept about peers.
pub(crate) const OCSP_CACHE_MAX: usize = 32 * 1024 * 1024;
/// Most redirects that a request to a web server follows.
pub const WEB_REDIRECTS_MAX: usize = 10;
/// Longest JWT, bytes.
pub const JWT_MAX: usize = 1024 * 1024;
/// Longest subject in an account's JWT that is copied for each import, request or destination, bytes.
pub const COPIED_SUBJECT_MAX: usize = 4096;
/// Longest first CONNECT of a server with `token_issuers`, unless `max_control_line` is higher. Tokens with many
/// groups exceed its default.
pub const TOKEN_CONNECT_MAX: usize = 16 * 1024;
/// Longest `sub` of such a token, which names its user.
pub const TOKEN_SUBJECT_MAX: usize = 1024;
/// Most subjects in one list of permissions after its templates are replaced.
pub const TEMPLATE_SUBJECTS_MAX: usize = 4096;
/// Most bytes of those subjects together. Each tag that a template looks at counts as one.
pub const TEMPLATE_BYTES_MAX: usize = 1024 * 1024;
/// Deepest nesting of the JSON values that are decoded. Values that are skipped may nest deeper.
pub const JSON_DEPTH_MAX: usize = 32;
/// Most bytes that are kept of each name that a refused client gave.
pub const REFUSED_NAME_MAX: usize = 256;
/// Maximum bytes that a peer server may send in one piece before it has identified itself.
pub const GREETING_MAX: usize = 1024 * 1024;
/// Longest name of a leaf node's or hub's cluster, bytes. Each of its subscriptions holds a copy.
pub const CLUSTER_NAME_MAX: usize = 512;
/// Most bytes that a leaf node may send up to the end of its CONNECT, before and after
/// decompression, as a multiple of `max_control_line`. Its INFO and its CONNECT may each take half.
pub const LEAF_GREETING_FACTOR: usize = 32;
/// Largest route pool size that a peer may request.
pub const ROUTE_POOL_MAX: usize = 1000;

// Messages, imports and the system account

/// Lines between servers may be this many times as long as `max_control_line`.
pub const PEER_LINE_FACTOR: usize = 16;
/// Bytes of headers by which a message on a leaf connection may exceed `max_payload`. Servers add
/// headers to messages of legal size.
pub const ADDED_HEADERS_MAX: usize = 64 * 1024;
/// Bytes of headers and subject that a stream takes from a publisher. A stored message can have 65,535 bytes of
/// headers, and a source adds one with the subject, the origin's name and its filter.
pub(crate) const PUBLISHED_HEADERS_MAX: usize = 63 * 1024;
/// Another server may have this many times `max_pending` unwritten, and at least as many times
/// [`MAX_PENDING`]. Beyond that a leaf connection is closed. A route or gateway is *congested*:
/// its publishers wait.
pub const PEER_PENDING_FACTOR: usize = 4;
/// With this many times as much, a route or gateway *overflows*: it drops accounts' messages.
pub const LINK_OVERFLOWS: usize = 2;
/// With this many times as much, it is *jammed*: whoever changes subscriptions waits, and replication
/// is dropped. No account's messages reach this mark, so they cause neither for anybody else.
pub const LINK_JAMS: usize = 3;
/// With this many times as much, and the lines of all subscriptions, it is closed. That bounds what
/// can neither wait nor be dropped, such as the system account's events for a server that reads nothing.
pub const LINK_CLOSES: usize = 4;
/// Memory for the requests from other accounts that one account's services have yet to answer,
/// bytes. Beyond it, the oldest requests of the accounts that have the most are forgotten.
pub const PENDING_RESPONSES_BYTES: usize = 64 * 1024 * 1024;
/// Memory for one account's waiting requests to the system service and the trace events for it,
/// bytes. Further ones are dropped. Accounts without JetStream have as much for requests to its
/// API.
pub const QUEUED_PER_ACCOUNT: usize = 16 * 1024 * 1024;
/// Most accounts whose requests to the system service are answered at the same time.
pub const SYSTEM_WORKERS_MAX: usize = 4;
/// Memory for each of the system account's own two queues of requests, bytes.
pub const QUEUED_FOR_SYSTEM: usize = 64 * 1024 * 1024;
/// Memory for an account's recent subscriptions on a server with gateways, and as much for the
/// return paths of its recent requests, bytes. Beyond it, the oldest are forgotten early.
pub const RETURN_PATHS_BYTES: usize = 16 * 1024 * 1024;
/// Most requests of one account that wait for the answers of other servers.
pub const FORWARDED_PER_ACCOUNT: usize = 10_000;
/// Bytes of unanswered reply subjects after which a connection with `allow_responses` loses the
/// right to answer those that came before them.
pub const TRACKED_REPLIES_BYTES: usize = 64 * 1024 * 1024;
/// Bytes in which an account's stream imports record the subscriptions that they concern. One
/// subscription may concern thousands of imports.
pub const SHADOW_BYTES: usize = 64 * 1024 * 1024;
/// Each subscription of the account adds this much to [`SHADOW_BYTES`].
pub const SHADOW_BYTES_PER_SUB: usize = 1024;
/// Longest description of a requester that is passed on whole, bytes of JSON.
pub const REQUEST_INFO_MAX: usize = 16 * 1024;
/// Most pending requests that one `UNSUB` cancels. Others end at their export's threshold.
pub const CANCELLED_PER_UNSUB: usize = 4096;
/// Most bytes of their reply subjects.
pub const CANCELLED_BYTES_PER_UNSUB: usize = 512 << 10;
/// Most advertised servers of its hub that a leaf node remembers.
pub const HUB_URLS_MAX: usize = 1024;
/// Log lines that an account's clients can cause at once, and the time in which they can cause one more.
pub const LOG_LINES_OF_ACCOUNT: (u32, Duration) = (10_000, Duration::from_millis(100));
/// The same for the notices, warnings and errors of one place in the code.
pub const LOG_LINES_OF_PLACE: (u32, Duration) = (200_000, Duration::from_millis(10));
/// Longest notice, warning or error in the log, bytes.
pub const LOG_LINE_MAX: usize = 16 * 1024;
/// Longest name of a client's program or user in such a line, bytes.
pub const LOG_NAME_MAX: usize = 1024;
/// Most requests from other servers whose latency one account measures at a time.
pub const MEASURED_REQUESTS: usize = 10_000;
/// Longest reply subject of such a request, bytes. Those that servers make have about 50.
pub const MEASURED_REPLY_MAX: usize = 256;
/// Most bytes that the list of closed connections keeps of each name that a connection gave.
pub const CLOSED_NAME_MAX: usize = 1024;
/// Most bytes that it keeps of a user's JWT with its name and tags. Of a larger one it keeps nothing.
pub const CLOSED_PROFILE_MAX: usize = 16 * 1024;
/// Longest text in the options of a request to the system account, and longest subject and queue group
/// whose subscribers it counts, bytes.
pub const SYSTEM_REQUEST_TEXT_MAX: usize = 4096;
/// Largest document in an answer of the system account, bytes. Other accounts get at most
/// `max_pending`.
pub const SYSTEM_DOCUMENT_MAX: usize = 512 * 1024 * 1024;
/// Logs, events and monitoring show this many bytes of the name in an account's JWT.
pub const ACCOUNT_DISPLAY_NAME_MAX: usize = 256;
/// Most tokens in all permissions that a user gets from JWTs. Each takes about 100 bytes.
pub const CLAIMED_PERMISSION_TOKENS_MAX: usize = 128 * 1024;
/// Permissions from JWTs with more tokens than this count against their account.
pub const LARGE_PERMISSION_TOKENS: usize = 4096;
/// Most tokens in such permissions of all connections of an account.
pub const ACCOUNT_PERMISSION_TOKENS_MAX: usize = 2 * 1024 * 1024;
/// A client's further `CONNECT` waits while the system account has this many events to publish.
pub const EVENTS_BEHIND: usize = 256;
/// Most uses of the subject or its tokens in the destination of one transform or mapping.
pub const MAX_TRANSFORM_PLACEHOLDERS: usize = 128;
/// Longest subject that a transform may produce, bytes.
pub const MAX_TRANSFORMED_SUBJECT: usize = 16 * 1024;
/// A client or leaf node waits for the deliveries that it causes. It goes on if they seem endless,
/// unless it has caused this many such chains.
pub const POSTPONED_MAX: u32 = 16;
/// A message causes others (by imports and republishing) at most this many times in a row.
pub const CHAIN_MAX: usize = 256;
/// Most imports that are followed to find out whether a request has a responder. Imports that branch
/// and join again have exponentially many paths.
pub const RESPONDER_SEARCH_MAX: usize = 256;
/// From this depth of such a chain on, each step has at most [`CHAIN_DEEP_MESSAGES`].
pub const CHAIN_DEEP: usize = 8;
/// More messages than one batch of a connection holds.
pub const CHAIN_DEEP_MESSAGES: usize = 32 * 1024;
/// Most messages that the server publishes in answer to one batch.
pub const POSTS_MAX: usize = 256 * 1024;
/// The server publishes no further message in answer to one batch once they have this many bytes.
pub const POSTED_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Most bytes that an account's chains hold while they wait for their turns, besides one of them.
pub const WAITING_CHAINS_BYTES: usize = 128 << 20;
/// Largest message that the server publishes, bytes. Other servers close the connection at a size
/// of more than nine digits.
pub const POSTED_MESSAGE_MAX: usize = 999_999_999;
/// One server's report of a traced message takes no more events once they have this many bytes.
pub const TRACE_REPORT_MAX: usize = 4 * 1024 * 1024;
/// Most tokens of a subscription with wildcards. This bounds the depth of the trie, and so the
/// stack.
pub const MAX_PATTERN_TOKENS: usize = 4096;
/// Tokens of such a subscription that do not count towards [`MAX_ACCOUNT_PATTERN_TOKENS`].
pub const FREE_PATTERN_TOKENS: usize = 32;
/// Most further tokens in all of an account's. Each takes about 280 bytes, unless patterns begin alike.
pub const MAX_ACCOUNT_PATTERN_TOKENS: usize = 256 << 10;
/// Once a message has matched this many subscriptions of an importing account, that account's
/// further stream imports miss it. Overlapping imports would each list them again.
pub const OVERLAPPING_MATCHES_MAX: usize = 256 << 10;

// JetStream

/// Bytes that a restore may spend on consumers, indexes and gaps between sequences, beyond as many
/// as its messages have, before they count against the account's storage.
pub const RESTORE_OVERHEAD_FREE: u64 = 16 << 20;
/// The same bytes of all running restores at which one is refused, whatever the account may store.
pub const RESTORE_OVERHEAD_MAX: u64 = 512 << 20;
/// Most restores and snapshots of one account that run on a server at the same time.
pub const TRANSFERS_MAX: usize = 16;
/// Most bytes of chunks that wait to be read by all restores of an account. Its snapshots may also
/// keep this much more than it stores in memory, and than twice what it stores in files.
pub const TRANSFER_BYTES_MAX: u64 = 64 << 20;
/// Most threads of the shared pool that do background work for one account at the same time.
pub const ACCOUNT_THREADS_MAX: usize = 32;
/// Most threads that answer other servers' questions about one account's streams and consumers.
pub const QUESTION_THREADS_MAX: usize = 8;
/// Most such questions that wait. One page of a list asks 256.
pub const QUESTIONS_MAX: usize = 16 * 1024;
/// Most streams for which one queue of an account's API requests is answered at the same time.
pub const API_WORKERS_MAX: usize = 4;
/// Most bytes of an account's API requests in one queue, or put off until later.
pub const API_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Longest subject, filter, prefix or transform in the configuration of a stream or consumer, and
/// longest filter in a request to JetStream, bytes.
pub const MAX_CONFIG_SUBJECT: usize = 4096;
/// Most subjects, filters, transforms and sources in one such configuration or request.
pub const MAX_CONFIG_SUBJECTS: usize = 32 * 1024;
/// Most tokens in all of these together.
pub const MAX_CONFIG_TOKENS: usize = 128 * 1024;
/// Tokens in a consumer's filters that do not count towards [`MAX_ACCOUNT_FILTER_TOKENS`].
pub const FREE_FILTER_TOKENS: usize = 32;
/// Most further tokens in the filters of all consumers of an account. Each takes about 150 bytes,
/// unless filters begin alike.
pub const MAX_ACCOUNT_FILTER_TOKENS: usize = 4 << 20;
/// Longest configuration of a stream or consumer as JSON, bytes.
pub const MAX_CONFIG_BYTES: usize = 8 << 20;
/// Most bytes in the assignments of one account in a cluster: about 200,000 ordinary consumers.
pub const MAX_ACCOUNT_ASSIGNMENT_BYTES: i64 = 256 << 20;
/// Most bytes in the assignments of all accounts. A snapshot is one S2 block, which ends at 4 GiB.
pub const MAX_ASSIGNMENT_BYTES: i64 = 2 << 30;
/// Most bytes that an assignment or a log entry keeps of each text that describes its requester.
pub const PROPOSED_TEXT_MAX: usize = 256;
/// Most tags that it keeps of the requester's user.
pub const PROPOSED_TAGS_MAX: usize = 32;
/// Bytes of an account's changes that the meta leader has proposed and not yet applied, at which the
/// account's next ones wait. Each counts as at least [`PROPOSAL_COST`].
pub const UNAPPLIED_BYTES_MAX: usize = 16 << 20;
/// With this cost, one account stays well below the number of entries at which a leader steps down.
pub const PROPOSAL_COST: usize = 2048;
/// Bytes of consumers that the meta leader reassigns at one report of their stream's leader, counted
/// in the same way.
pub const REMAPPED_BYTES_MAX: usize = 2 << 20;
/// Most threads on which the meta leader handles reports about streams and consumers.
pub const REPORT_THREADS_MAX: usize = 4;
/// Most delays in a consumer's `backoff`.
pub const MAX_BACKOFF_DELAYS: usize = 4096;
/// Longest configuration that the entry for the removal of an inactive consumer repeats, bytes.
pub const REMOVED_CONFIG_MAX: usize = 4096;
/// Most arrangements of `*` among the subjects of one configuration: `a.*` and `b.*` share one,
/// `*.b` has another. Matching a subject follows at most one path for each.
pub const MAX_WILDCARD_LAYOUTS: usize = 128;
/// Most steps of the search for overlapping subjects in one configuration.
pub const MAX_OVERLAP_STEPS: usize = 8_000_000;
/// Most subject transforms of one mirror or source; each message tries them in turn.
pub const MAX_ORIGIN_TRANSFORMS: usize = 1024;
/// Up to this many sources of a stream contact their origins without delay.
pub const SOURCES_AT_ONCE: usize = 1024;
/// Each further source adds this much to the time over which their requests are spread.
pub const SOURCE_SPACING: Duration = Duration::from_millis(4);
/// Most placement tags of a stream, and most priority groups of a consumer.
pub const MAX_CONFIG_NAMES: usize = 256;
/// Consumers of mirrors and sources that a stream may have besides those that the account's
/// `max_consumers` allows, or as many again if that is more.
pub const MAX_SOURCING_CONSUMERS: usize = 1024;
/// Most pull requests that wait at one consumer, whatever its `max_waiting`.
pub const MAX_WAITING_PULLS: usize = 64 * 1024;
/// The reason of a `+TERM` is cut to this many bytes.
pub const TERM_REASON_MAX: usize = 64 << 10;
/// Bytes of a stream's purges and deletions, or of a consumer's answers to acks, that may wait for a commit.
pub const UNCOMMITTED_MAX: usize = 64 << 20;
/// Filters of a consumer's limits per key. Each message is compared with them in turn.
pub const MAX_KEY_FILTERS: usize = 64;
/// Shortest interval between the heartbeats of a pull request.
pub const MIN_PULL_HEARTBEAT: Duration = Duration::from_millis(10);
/// Longest description of an error of the API, bytes. It has room for several subjects.
pub const ERROR_DESCRIPTION_MAX: usize = 4 * MAX_CONFIG_SUBJECT;
/// Most bytes of configurations in one page of a list of streams or consumers.
pub const LIST_BYTES_MAX: usize = 32 << 20;
/// Most bytes of an account's requests that wait side by side for a server that does not answer.
pub const OVERDUE_BYTES_MAX: usize = 16 << 20;
/// Most sequences that `deleted_details` lists.
pub const MAX_DELETED_DETAILS: u64 = 4_000_000;
/// Most sequences in flight that a replicated mirror proposes one by one to fill gaps. Beyond that
/// it proposes ranges.
pub const MAX_SKIPS_IN_FLIGHT: u64 = 1_000_000;
/// The most bytes that the sources of a replicated stream may have proposed and not yet stored.
pub const MAX_SOURCED_IN_FLIGHT: u64 = 256 << 20;
/// The most bytes of a stream's acks and republished messages that may wait for a sync.
pub const MAX_PARKED_BYTES: usize = 128 << 20;
/// Longest message of a replicated stream in files, and longest forwarded proposal, bytes. With
/// what else an entry of a Raft log holds, it must fit into one record of 32 MiB.
pub const MAX_REPLICATED_BYTES: usize = (32 << 20) - (512 << 10);
/// Longest configuration and state of a consumer that is restored in a cluster, as JSON, bytes.
/// They are proposed together with who asked, within [`MAX_REPLICATED_BYTES`].
pub const MAX_RESTORED_CONSUMER_BYTES: usize = 28 << 20;
/// Most bytes in the configurations of the consumers that an account is restoring on one server of
/// a cluster. Other servers do not see them yet, so this must be well below [`MAX_ASSIGNMENT_BYTES`].
pub const MAX_RESTORED_CONFIG_BYTES: usize = 64 << 20;
/// Bytes of all open atomic batches of a server, which it holds in memory.
pub const MAX_OPEN_BATCH_BYTES: usize = 1 << 30;
/// Batches of each kind that an account may open even if others have used up the server's limit.
pub const RESERVED_BATCHES: usize = 8;
/// What a batched direct get counts against its account besides its subjects and messages, bytes.
pub const READ_COST: usize = 16 << 10;
/// About the memory of a pending message, bytes.
pub const PENDING_COST: usize = 64;
/// Pending messages that each consumer may always have, and that do not count.
pub const FREE_PENDING: usize = 1024;
/// What a waiting pull or ack counts against its account besides its subject, bytes.
pub const REPLY_COST: usize = 512;
/// So many pulls or acks of each consumer do not count; the default of `max_waiting`.
pub const FREE_REPLIES: usize = 512;
/// The longest reply subject of those, bytes.
pub const FREE_REPLY_LEN: usize = 256;
/// The longest reply subject of a fast batch that a stream's next leader resumes, bytes.
pub const RESUMED_REPLY_MAX: usize = 1024;
/// Bytes of its log in memory, and of cached entries, that a group keeps if its account has no room.
pub const SHORT_LOG_BYTES: usize = 512 << 10;

/// Most bytes of an account's latency reports that wait for the responder's server.
pub const WAITING_REPORTS_MAX: usize = 16 << 20;
/// A stream is compacted at once if its files have this many bytes more than twice its messages.
pub const DEAD_BYTES_MIN: u64 = 32 << 20;
/// Most sources of a stream with the same deliver subject, of which each handles every message.
pub const SOURCES_PER_SUBJECT_MAX: usize = 128;
/// Most bytes that a source has received and not stored: twice the largest window of flow control.
pub const SOURCE_BACKLOG_MAX: usize = 64 << 20;
/// Longest identity of an origin, and longest error text that a source keeps of it, bytes.
pub const SOURCE_TEXT_MAX: usize = 256;

// MQTT

/// Longest MQTT CONNECT, bytes: its fixed parts, and five fields of the greatest length.
pub const MQTT_CONNECT_MAX: usize = 16 + 5 * (2 + 65_535);
/// Longest MQTT topic or topic filter as a subject, bytes. With the prefixes under which it is
/// stored, it must fit into the filter of a consumer.
pub const MQTT_SUBJECT_MAX: usize = MAX_CONFIG_SUBJECT - 96;
/// Longest MQTT client id, bytes. It is part of subjects and of each log line about the client.
pub const MQTT_CLIENT_ID_MAX: usize = 1024;
/// Longest name from a client or a record that MQTT puts into a request or a header: that of a
/// stream, a consumer or a user, bytes.
pub const MQTT_NAME_MAX: usize = 255;
/// Longest ack subject that an MQTT session keeps, bytes, without the consumer's name.
pub const MQTT_ACK_MAX: usize = 512;
/// Most topic filters in one MQTT SUBSCRIBE or UNSUBSCRIBE.
pub const MQTT_FILTERS_MAX: usize = 16 * 1024;
/// Most bytes of all topic filters of an MQTT session. Each change writes them all again.
pub const MQTT_SESSION_MAX: usize = 2 * 1024 * 1024;
/// Most bytes of a storage limit that MQTT's messages leave to its sessions.
pub const MQTT_RESERVE_MAX: u64 = 16 * 1024 * 1024;
/// Most consumers of an MQTT session. Its record holds the configuration of each.
pub const MQTT_CONSUMERS_MAX: usize = 16 * 1024;
/// Most shared subscriptions of an MQTT session. Each ack looks at all of them.
pub const MQTT_SHARED_MAX: usize = 1024;
/// Most bytes of a consumer's deliveries that wait in memory for an MQTT client's window. Further
/// ones are fetched again when their turn comes.
pub const MQTT_QUEUE_MAX: usize = 4 * 1024 * 1024;
/// Most deliveries whose place an MQTT session keeps in its queue.
pub const MQTT_QUEUED_MAX: usize = 64 * 1024;
/// Most bytes for the places of unsent retained messages in an MQTT session whose client is away.
pub const MQTT_ABSENT_RETAINED_MAX: usize = 1024 * 1024;
/// Most bytes for the places of unacked messages in all sessions of an account whose clients are away.
pub const MQTT_ABSENT_MAX: usize = 128 * 1024 * 1024;
/// Most bytes of those sessions themselves. Further ones are only in their stream.
pub const MQTT_ABSENT_SESSIONS_MAX: usize = 256 * 1024 * 1024;
/// The same for those that can be read from their records without any loss.
pub const MQTT_CACHED_SESSIONS_MAX: usize = 64 * 1024 * 1024;
/// Most sessions of an account that a server remembers to have adopted from servers that are silent.
pub const MQTT_ADOPTED_MAX: usize = 256 * 1024;
/// Most consumers of an account that a server goes on trying to delete.
pub const MQTT_DISCARDS_MAX: usize = 128 * 1024;
/// Bytes by which the index of an account's retained messages may exceed its storage limit.
pub const MQTT_INDEX_SLACK: usize = 16 * 1024 * 1024;
/// Most bytes of unreleased messages with QoS 2 that an MQTT connection keeps in memory. Further
/// ones are read from their stream.
pub const MQTT_UNRELEASED_MAX: usize = 4 * 1024 * 1024;

/// The streams of an account that are searched for sessions of servers before 2.10. The account can
/// forge the list, by a mapping.
pub const MQTT_LISTED_STREAMS_MAX: usize = 262_144;
/// Most ids of messages with QoS 2 that a stream keeps beyond its duplicate window.
pub const LASTING_IDS_MAX: usize = 250_000;
/// Most unreleased messages of a client of MQTT 5: the server's "receive maximum".
pub const MQTT_RECEIVE_MAX: u16 = 1024;
/// Most topic aliases of an MQTT connection, in each direction.
pub const MQTT_ALIASES_MAX: u16 = 64;
/// Most requests of an MQTT connection that NATS services can answer.
pub const MQTT_REQUESTS_MAX: usize = 1024;
/// Most bytes of the response topics and correlation data of those requests.
pub const MQTT_REQUEST_BYTES_MAX: usize = 1024 * 1024;

// File descriptors

/// Connections leave one in this many file descriptors to files, so that they cannot keep the
/// store from working.
pub const DESCRIPTOR_RESERVE_SHARE: u64 = 16;
/// Least and most descriptors in that reserve.
pub const DESCRIPTOR_RESERVE: (u64, u64) = (8, 256);
/// The store keeps at most one in this many file descriptors open between its operations.
pub const OPEN_FILES_SHARE: u64 = 4;
/// The store closes a file after one to two such periods without use.
pub const OPEN_FILE_IDLE: Duration = Duration::from_secs(2);
/// What streams in memory leave of their default limit, for the process itself, bytes.
pub(crate) const PROCESS_MEMORY: u64 = 16 << 20;
/// The store's cache takes at most one in this many bytes of the server's memory.
pub const CACHE_SHARE: u64 = 8;
/// The size of the store's cache where the server's memory is not known, bytes.
pub const CACHE_BYTES_DEFAULT: usize = 256 << 20;
/// The store's cache drops a value after at most two such periods without use.
pub const CACHE_IDLE: Duration = Duration::from_secs(120);

// Sizes of buffers, batches and turns

/// Size of each worker thread's input buffer, bytes.
pub const READ_SCRATCH: usize = 256 * 1024;
/// Messages whose line and payload have at least this many bytes on average count as large.
pub const LARGE_MESSAGE: usize = 512;
/// Bytes read at once from a connection that publishes large messages. With 64 KiB the server needs
/// 1.4 to 1.7 times the CPU at one subscriber. With 256 KiB it needs 1.1 to 1.2 times as much at
/// four, because their output no longer fits into the sockets.
pub const READ_WINDOW_LARGE: usize = 128 * 1024;
/// Bytes read at once from a connection that has a rate limit. It keeps them while it is paused.
pub const READ_WINDOW_THROTTLED: usize = 16 * 1024;
/// Most closed connections of an account whose messages still wait for a rate limit.
pub(crate) const LINGERING_MAX: u64 = 1024;
/// Most messages that a consumer holds back beside `max_ack_pending`, for their keys and for their
/// dead letters each.
pub(crate) const HELD_BACK_MAX: usize = 1 << 21;
/// How long a connection may process its input before it yields to others. Yielding more often
/// wakes other threads for nothing and does not shorten the neighbours' latency.
pub const TURN_TIME: Duration = Duration::from_millis(1);
/// A connection whose read takes this long yields in the middle of it, and the deliveries that its
/// messages cause continue in a task.
pub const LONG_TURN_TIME: Duration = Duration::from_millis(10);
/// A task that has not yielded for this long, or has waited this long for a lock, hands its worker
/// to another thread.
pub const LONG_STEP_TIME: Duration = Duration::from_millis(20);
/// Storing or copying this many bytes at once is a long step.
pub const LONG_STEP_BYTES: usize = 8 << 20;
/// Tasks that use the disk at once, in one account and in all. Each may hold a thread.
pub(crate) const DISK_PERMITS: (usize, usize) = (16, 64);
/// A connection waits once this many bytes of messages wait for the disk in front of its own.
pub(crate) const PARKED_AHEAD: usize = 1 << 20;
/// The bytes of an account's messages that may wait for the disk.
pub(crate) const PARKED_BYTES_MAX: usize = 128 << 20;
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
/// Slots of a worker thread's match cache (a power of two).
pub const MATCH_CACHE_SLOTS: usize = 8192;
/// Message tails of at least this many bytes are written directly from the input, not copied.
pub const BORROW_THRESHOLD: usize = 4096;
/// How often a publisher's thread writes for one subscriber while others keep appending output.
pub const WRITE_ROUNDS: usize = 8;
/// The unwritten output of all closed connections, which count against no other limit.
pub const CLOSING_OUTPUT_MAX: usize = 512 << 20;
/// A connection that counts against no account may always have this much unwritten output.
pub const SMALL_OUTPUT: usize = 64 << 10;

/// How often the files of `tls` blocks are checked, unless `tls_watch` says otherwise.
pub const TLS_WATCH: Duration = Duration::from_secs(10);

/// The most bytes of an object of a backup, also once it is decompressed. A segment has 8 MiB, and one more message.
pub const BACKUP_OBJECT_MAX: usize = 1 << 30;
