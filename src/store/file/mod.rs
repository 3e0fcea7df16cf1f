//! The file store, in upstream's directory format. Modules from the lowest layer up:
//!
//! | module | owns |
//! | --- | --- |
//! | [`hash`] | the keyed hash that protects all files |
//! | [`record`] | a message, a tombstone or a skipped sequence as bytes |
//! | [`compress`] | compressed blocks |
//! | [`crypt`] | keys, sealed files, encrypted blocks |
//! | [`block`] | finds the records of a block, and the readable ones of a damaged block |
//! | [`state`] | the state of a block, and of a stream |
//! | [`subjects`] | how many messages each subject has, and where the first and last are |
//! | [`id_file`] | `ids.log`, the ids of removed messages |
//! | [`index`] | `index.db`, the last written state of a stream |
//! | `lengths` | checksums for the lengths in records |
//! | [`manifest`] | lists the blocks and consumers that must exist |
//! | [`layout`] | the names of files |
//! | `spelling` | names that a disk takes for the same, or not at all |
//! | [`files`] | reads and verifies the files of a stream and its consumers |
//! | [`recover`] | reads the state of a stream from its directory |
//! | [`repair`] | repairs the damage that recovery found |
//! | [`consumers`] | reads the consumers of a stream from its directory |
//! | [`build`] | builds a directory from messages |
//! | `staged` | gives built directories their names, with shared syncs |
//! | [`adopt`] | adopts a directory that has lost its configuration |
//! | [`snapshot`] | creates an archive of a stream and its consumers |
//! | [`restore`] | builds a directory from an archive |
//! | [`replace`] | replaces files so that a crash leaves old or new ones |
//! | [`convert`] | converts a directory to the configured key and cipher |
//! | [`consumer_store`] | the directory of a running consumer |
//! | `journal` | the changes of a consumer's state since it was written whole |
//! | `consumer_syncs` | writes the files of a server's consumers, in rounds |

pub mod adopt;
pub mod block;
pub mod build;
pub mod compress;
pub mod consumer_store;
pub(crate) mod consumer_syncs;
pub mod consumers;
pub mod convert;
pub mod crypt;
pub mod files;
pub mod hash;
mod id_file;
pub mod index;
mod journal;
pub mod layout;
mod lengths;
pub mod manifest;
pub mod record;
pub mod recover;
pub mod repair;
pub mod replace;
pub mod restore;
mod scan;
pub mod snapshot;
pub(crate) mod spelling;
pub(crate) mod staged;
pub mod state;
pub mod store;
pub mod subjects;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod golden_tests;
