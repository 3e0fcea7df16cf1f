//! What all rooms of JetStream share.
//!
//! | module | owns |
//! | --- | --- |
//! | [`account`] | what the streams and requests of one account share |
//! | [`context`] | what all of JetStream on a server shares |
//! | [`deadlines`] | the timers of streams, consumers and groups |
//! | [`erasures`] | the erased messages that backups still have |
//! | [`errors`] | the errors of the API |
//! | [`events`] | advisories under `$JS.EVENT.` |
//! | [`footprint`] | what streams in memory really take |
//! | [`pause_notices`] | publishers wait while a leader hands over |
//! | [`kept_reply`] | reply subjects that wait for their answer |
//! | [`latencies`] | how long acks, syncs, commits and requests take |
//! | [`log`] | the server's log: its syncs, and the output that waits for them |
//! | [`metadata`] | what servers write into the metadata of streams and consumers |
//! | [`overhead`] | an account's budget for memory beside its messages |
//! | [`policy`] | how MQTT's streams differ from others |
//! | [`questions`] | other servers' questions about streams and consumers |
//! | [`refusals`] | the messages that a stream has refused, by cause |
//! | [`request`] | API requests and their queues |
//! | [`requester`] | the client behind a request |
//! | [`reservations`] | bytes that streams have reserved |
//! | [`response`] | API responses |
//! | [`subjects`] | names that the servers of a cluster share |
//! | [`usage`] | bytes that streams use |

pub mod account;
pub mod context;
pub mod deadlines;
pub mod erasures;
pub mod errors;
pub mod events;
pub mod footprint;
pub mod kept_reply;
pub mod latencies;
pub mod log;
pub mod metadata;
pub mod overhead;
pub mod pause_notices;
pub mod policy;
pub mod questions;
pub mod refusals;
pub mod request;
pub mod requester;
pub mod reservations;
pub mod response;
pub mod subjects;
pub mod usage;
