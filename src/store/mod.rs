//! Stores for streams and consumers: their traits, the memory stores, and upstream's store
//! directories.
//!
//! Code here accesses disks only through [`crate::base::fs`]; codecs work on bytes.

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
pub mod s2_stream;
pub mod scheduled;
pub mod schedules;
pub mod sources;
pub mod stream;
pub mod stream_state;
pub mod subject_counts;
pub mod tar;
pub mod wal;
