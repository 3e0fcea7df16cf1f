//! What docs/security.md guarantees, shown on server processes: one module for each guarantee.
//!
//! `GUARDS_BINARY` names another build of this server, for example to see a test fail without its fix.

// The tests stand outside the server: they drive processes, files and sockets of their own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)]

mod kit;

mod api_backlogs;

mod api_order;

mod archives;

mod before_login;

mod bystanders;

mod certificates;

mod claim_changes;

mod claims;

mod confirmed_acks;

mod crossing;

mod deliveries;

mod descriptors;

mod doubts;
mod exports;

mod fairness;

mod files;

mod identity;

mod imports;
mod lists;

mod jetstream_limits;

mod json;

mod leaf_imports;

mod leaf_payload;

mod meta_outages;
mod mqtt;

mod permissions;
mod placement;

mod protocol_text;

mod reloaded_logins;
mod reloads;

mod remains;

mod renamed_imports;

mod replaced_restores;

mod replicas;

mod shared_routes;

mod slow_commits;

mod sparse_consumers;

mod stores;

mod system_answers;

mod targets;

mod tiers;
mod websocket;

mod wide_subscriptions;
mod write_errors;
