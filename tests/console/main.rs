//! The web console, in Chromium, on clusters that mix this server with upstream's.
//!
//! A test that lacks `chromium` on the `PATH`, or the oracle in `$NATS_SERVER_UPSTREAM`, is skipped
//! and says so. With `CONFORMANCE_REQUIRE=1` it fails.

// The tests stand outside the server: they drive processes, files and sockets of their own.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)]

#[path = "../guards/kit/mod.rs"]
mod kit;
#[allow(dead_code)]
#[path = "../oracle/mod.rs"]
mod oracle;
#[path = "../skips/mod.rs"]
mod skips;

mod browser;
mod scene;

mod actions;
mod browsing;
mod door;
mod findings;
mod login;
