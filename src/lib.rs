//! A NATS server, `nats-server` in Rust, as a library.
//!
//! Programs that embed a server call [`Server::start`] with an [`Options`] value. [`run`] is the
//! whole command line of `nats-server`.
//!
//! The modules form layers, and each imports from lower ones. ARCHITECTURE.md has the map;
//! `tests/tidy.rs` enforces it.

// Where the target has no native thread locals, clippy asks for `const` although it is there.
#![cfg_attr(windows, allow(clippy::missing_const_for_thread_local))]

#[doc(hidden)]
pub mod auth;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod base;
#[doc(hidden)]
pub mod broker;
#[doc(hidden)]
pub mod conf;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod conn;
#[doc(hidden)]
pub mod ds;
#[doc(hidden)]
pub mod jetstream;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod model;
#[doc(hidden)]
pub mod monitor;
mod mqtt;
#[doc(hidden)]
pub mod ocsp;
#[doc(hidden)]
pub mod operator;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod system;
#[doc(hidden)]
pub mod tls;
#[doc(hidden)]
pub mod web;
#[doc(hidden)]
pub mod wire;

pub use auth::hook::{Admission, AuthHook, AuthHooks, Login};
pub use auth::users::{Permissions, ResponsePermission, SubjectPermission};
pub use config::options::Options;
pub use server::cli::run;
pub use server::{InProcess, ReloadError, Server, StartError};
