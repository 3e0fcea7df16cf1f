//! Raft groups that upstream's servers can be members of. Go: `server/raft.go`.
//!
//! | module | owns |
//! | --- | --- |
//! | [`wire`] | the messages between members, byte for byte upstream's |
//! | [`core`] | what a member does; it knows no clock, disk, network or lock |
//! | [`log`] | a group's directory: entries, snapshots, term and vote, peers |
//!
//! A driver connects them:
//!
//! 1. It opens the log ([`log::Log::open`]), gives the owner the snapshot, makes the core from what
//!    the log says ([`core::Core::new`]), and reports the snapshot as processed.
//! 2. It calls the core with each message, proposal and answer of the owner, and at
//!    [`core::Core::deadline`]. It may handle a whole read of messages before the next step.
//! 3. It carries out the [`core::Action`]s in order, and asks for more until there are none. Entries
//!    are appended to the log; after a flush or sync, it reports the last one
//!    ([`core::Core::persisted`]), which lets the core acknowledge or commit them.
//!
//! If the log fails, the driver stops the group. A new process then finds what was written.

pub mod core;
pub mod log;
pub mod wire;
