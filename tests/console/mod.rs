//! The web console, in Chromium, on clusters that mix this server with upstream's.
//!
//! A test that lacks `chromium` on the `PATH`, or the oracle in `$NATS_SERVER_UPSTREAM`, is skipped
//! and says so. With `CONFORMANCE_REQUIRE=1` it fails.

mod backups;
mod browser;
mod scene;

mod actions;
mod browsing;
mod door;
mod extensions;
mod findings;
mod login;
mod messages;
mod mqtt;
