//! Stores for streams and consumers: their traits, the memory stores, and upstream's store
//! directories.
//!
//! Code here accesses disks only through [`crate::base::fs`]; codecs work on bytes.
//!
//! | module | owns |
//! | --- | --- |
//! | `stream` | the trait that every store of messages implements |
//! | `memory`, `file` | the stores; `file::store` is the running one, the rest also works without a server |
//! | `consumer` | a consumer's state and its bytes |
//! | `wal` | one write-ahead log that holds many |
//! | `redo` | makes writes to the files of streams and consumers durable through that log |
//! | `commit` | syncs the files of all streams on a few threads |
//! | `ids` | the message ids within the duplicate window |
//! | `lookahead` | the next matches of a consumer that reads a few messages among many |
//! | `scheduled` | the messages that schedules produce when they are due |
//! | `digest` | the summary that replicas compare |
//! | `model_tests` | compares every kind of store with a plain list of messages |
//!
//! Tests crash the stores at every operation of `base::fs::CrashFs`.

pub mod archive;
pub mod commit;
pub mod consumer;
pub(crate) mod digest;
pub mod file;
pub mod ids;
pub mod limits;
pub mod lookahead;
pub mod memory;
pub mod message;
#[cfg(test)]
mod model_tests;
mod proposals;
pub mod redo;
pub mod s2_stream;
pub mod scheduled;
pub mod schedules;
pub mod sources;
pub mod stream;
pub mod stream_state;
pub mod subject_counts;
pub mod tar;
pub mod wal;
