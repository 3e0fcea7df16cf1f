//! Raft, wire-compatible with upstream servers in the same group. Go: `server/raft.go`.
//!
//! | module | owns |
//! | --- | --- |
//! | [`wire`] | the messages between members, byte-compatible with upstream |
//! | [`core`] | a member's state machine, without clock, disk, network or lock |
//! | [`log`] | a group's directory: entries, snapshots, term and vote, peers |
//!
//! A driver connects them with the *owner*: the stream, consumer or meta layer that applies the
//! committed entries. The driver works as follows:
//!
//! 1. It opens the log ([`log::Log::open`]), gives the owner the snapshot, builds the core from the
//!    persisted state ([`core::Core::new`]), and reports the snapshot as processed.
//! 2. It calls the core with each message, proposal and progress report of the owner, and at
//!    [`core::Core::deadline`]. It may pass in all messages of one socket read before the next
//!    step.
//! 3. It executes the [`core::Action`]s in order until none remain. After flushing or syncing
//!    appended entries, it reports the last one ([`core::Core::persisted`]), which lets the core
//!    ack or commit them.
//!
//! If the log fails, the driver stops the group. A restart recovers the entries written so far.

pub mod core;
pub mod log;
pub mod wire;
