//! Validates a stream's configuration and fills in its defaults.
//!
//! | file | owns |
//! | --- | --- |
//! | `mod.rs` | the checks in their order |
//! | `new.rs` | further checks for a new stream |
//! | `defaults.rs` | name, limits, windows, features that exclude each other |
//! | `origins.rs` | mirrors and sources, and the streams they read |
//! | `subjects.rs` | subjects, transforms and republishing |
//! | `limits.rs` | limits of the server and the account |
//! | `update.rs` | the fields that an update may change |
//! | `recovered.rs` | repairs of configurations that older servers accepted |
//!
//! Nothing here looks at a running stream: a configuration and its [`Setting`] go in, a complete
//! configuration or an error comes out. The order of the checks decides which of several errors a
//! client gets, and is upstream's.

mod defaults;
pub mod limits;
mod new;
mod origins;
mod recovered;
mod subjects;
#[cfg(test)]
mod tests;
mod update;

pub use defaults::{DESCRIPTION_LEN_MAX, NAME_LEN_MAX};
pub use limits::{
    check_cancellation, check_capacity, check_consumer_tiers, check_scaling, check_streams,
};
pub use new::{Creation, check_create, check_new, check_restore};
pub use recovered::repair;
pub use subjects::check_overlap;
pub use update::{check_consumers, check_update};

use super::bounds;
use super::catalog::Catalog;
use crate::config::accounts::AccountJetStream;
use crate::config::jetstream::JetStreamLimits;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::reservations::Capacities;
use crate::model::StreamConfig;
use std::fmt::Display;
use std::sync::Arc;

/// The limits and the other streams that a configuration is checked against.
#[derive(Clone, Copy, Debug)]
pub struct Setting<'a> {
    /// Limits of the server.
    pub server: &'a JetStreamLimits,
    /// Limits of the account.
    pub account: &'a AccountJetStream,
    /// The account's streams.
    pub streams: &'a Catalog,
    /// The server's storage limits and reservations.
    pub capacities: Capacities,
    /// Refuse invalid values instead of correcting them.
    pub pedantic: bool,
    /// Whether JetStream is clustered.
    pub clustered: bool,
}

impl<'a> Setting<'a> {
    /// The stream of that name, if there is one.
    fn stream(&self, name: &str) -> Option<&'a StreamConfig> {
        self.streams.get(name).map(Arc::as_ref)
    }

    /// Allows a value to be corrected, or fails in pedantic mode.
    fn or_pedantic(&self, text: &str) -> Result<(), ApiError> {
        if self.pedantic { Err(errors::pedantic(text)) } else { Ok(()) }
    }
}

/// The error for an invalid configuration.
pub fn invalid(text: impl Display) -> ApiError {
    errors::stream_invalid_config(text)
}

/// Validates a configuration and returns it with its defaults.
///
/// # Errors
/// If the configuration is invalid.
pub fn check(mut config: StreamConfig, setting: &Setting<'_>) -> Result<StreamConfig, ApiError> {
    defaults::check_names(&config)?;
    bounds::check_stream(&config)?;
    defaults::fill_limits(&mut config, setting)?;
    defaults::fill_duplicate_window(&mut config, setting)?;
    defaults::check_features(&mut config, setting)?;
    origins::check(&mut config, setting)?;
    subjects::check(&mut config)?;
    limits::check_max_bytes(&config, setting.account)?;
    subjects::check_transform(&config)?;
    subjects::check_republish(&mut config, setting)?;
    if config.placement.as_ref().is_some_and(|placement| *placement == Default::default()) {
        config.placement = None;
    }
    if config.placement.as_ref().is_some_and(|placement| !placement.preferred.is_empty()) {
        return Err(invalid("preferred server not permitted in placement"));
    }
    origins::check_filters(&config).map_err(errors::stream_create)?;
    Ok(config)
}
