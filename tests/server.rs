//! The tests that drive server processes. `cargo test --test server guards::` runs one suite.
//!
//! `CONFORMANCE_BINARY` names another build of this server, for example to see a test fail without
//! its fix.

// The tests stand outside the server: they drive processes, files and sockets of their own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)]

mod backups;
mod changes_log;
mod configuration;
mod console;
mod default_store;
mod extensions;
mod grants;
mod guards;
mod inputs;
mod leaf_cluster;
mod manual;
mod metrics;
mod migration_check;
mod mqtt5;
mod packages;
mod renewal;
mod second_tries;
mod store_archive;
mod store_commands;
mod store_damaged;
mod store_files;
mod store_load;
mod store_losses;
mod tokens;
mod volumes;
