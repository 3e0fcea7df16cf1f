//! The server's options: typed and validated, with upstream's defaults and error texts.
//!
//! Configuration text becomes a [`crate::conf::Map`] and then [`Options`], to which the flags are
//! applied. Options are plain data and never change while in use; a reload compares old and new
//! ones. Go: server/opts.go, server/reload.go, main.go.

pub mod accounts;
mod authorization;
pub mod backup;
mod cautions;
pub mod cluster;
pub mod console;
pub mod diff;
pub mod feature_flags;
pub mod flags;
pub mod gateway;
pub(crate) mod go;
mod grant_checks;
mod guard_warnings;
pub mod http_authorization;
pub mod jetstream;
mod keys;
pub mod leafnode;
pub(crate) mod listener;
pub mod mqtt;
pub mod operator;
pub mod options;
mod parse;
mod publish_rate;
mod read;
pub mod schema;
pub mod signal;
mod tls;
pub mod token_issuers;
pub mod url;
pub mod validate;
mod void_restrictions;
pub mod websocket;

#[cfg(test)]
mod inventory_tests;
#[cfg(test)]
mod tests;

pub use crate::base::secret::Secret;
pub use diff::reload_diff;
pub use flags::{CliError, Command, parse_args, reread, tls_usage, usage};
pub use options::{Options, Unsupported, WriteTimeoutPolicy};
pub use parse::{ConfigErrors, load, load_str};
pub use read::{ConfigError, Warning};
pub use url::Url;
