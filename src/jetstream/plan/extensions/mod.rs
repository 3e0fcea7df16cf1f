//! Reads and checks the `ext.` keys in the metadata of streams and consumers (`docs/extensions.md`).
//!
//! Upstream's servers store such keys unchecked. So a stored configuration may have any, and a key
//! that cannot be used only turns nothing on.
//!
//! Bad keys in a client's request are refused. Extensions store nothing that upstream cannot read.
//! A group's leader runs them, and each server lists its own in its statistics, so that a follower
//! can take over from a leader that lacks one (`assets::takeover`).

mod consumer;
mod key_limits;
mod stream;

pub use consumer::{ConsumerExtensions, DeadLetterReasons};
pub use key_limits::{KeyLimit, KeyLimits};
pub use stream::{READS, StreamExtensions};

use crate::jetstream::errors::ApiError;
use crate::jetstream::metadata::Metadata;
use serde::Serialize;

const PREFIX: &str = "ext.";
/// The value by which a request removes a key.
const OFF: &str = "off";
/// The key in a server's metadata that lists the extensions that it runs.
pub const SERVER_KEY: &str = "_nats.extensions";
/// The most errors in the information and the log of one stream or consumer.
const ERRORS_MAX: usize = 8;
/// An error quotes this many bytes of a key.
const KEY_SHOWN: usize = 64;

/// The names of all extensions that this server runs.
pub fn supported() -> impl Iterator<Item = &'static str> {
    StreamExtensions::NAMES.iter().chain(ConsumerExtensions::NAMES).copied()
}

/// The extensions that a configuration turns on.
pub trait Extensions: Default {
    /// The configuration of a stream or consumer.
    type Config;
    /// The names of all that exist.
    const NAMES: &[&str];

    /// The keys of all, without their prefix.
    const KEYS: &[&str];

    /// The configuration's metadata.
    fn metadata(config: &Self::Config) -> &Metadata;

    /// Takes one key, without its prefix.
    ///
    /// # Errors
    /// If the key is unknown, or its value is invalid or does not fit `config`.
    fn set(&mut self, key: &str, value: &str, config: &Self::Config) -> Result<(), ApiError>;

    /// The names of those that are on.
    fn names(&self) -> Vec<&'static str>;

    /// Completes the metadata of a request with the keys of `old` that it does not name, and applies its `off`. So
    /// an application that declares its stream or consumer again does not undo what an operator has set.
    fn inherit(new: &mut Metadata, old: Option<&Self::Config>) {
        let old = old.map(Self::metadata);
        let removes = |(key, value): &(&String, &String)| match key.strip_prefix(PREFIX) {
            Some(own) if Self::KEYS.contains(&own) => {
                *value == if own == stream::BACKUP { stream::ON } else { OFF }
            }
            // A misspelled key stays, so that it is refused.
            Some(_) => *value == OFF && old.is_some_and(|old| old.contains_key(*key)),
            None => false,
        };
        let removed: Vec<_> = new.iter().filter(removes).map(|(key, _)| key.clone()).collect();
        for (key, value) in old.into_iter().flat_map(Metadata::iter) {
            if key.starts_with(PREFIX) && !new.contains_key(key) {
                new.insert(key.clone(), value.clone());
            }
        }
        for key in removed {
            new.remove(&key);
        }
    }

    /// What the usable keys turn on.
    fn of(config: &Self::Config) -> Self {
        read(config, |_, _| {})
    }

    /// The names of those that `old` turns on, and `new` does not.
    fn ended(old: &Self::Config, new: &Self::Config) -> Vec<&'static str> {
        let (mut names, kept) = (Self::of(old).names(), Self::of(new).names());
        names.retain(|name| !kept.contains(name));
        names
    }

    /// Checks a client's configuration. A key that was unusable in `old` may stay as it is.
    ///
    /// # Errors
    /// Names the first key that cannot be used.
    fn check(new: &Self::Config, old: Option<&Self::Config>) -> Result<(), ApiError> {
        let is_kept = |key: &str| {
            old.is_some_and(|old| {
                let value = Self::metadata(old).get(key);
                let is_unusable =
                    |value: &String| Self::default().set(&key[PREFIX.len()..], value, old).is_err();
                value == Self::metadata(new).get(key) && value.is_some_and(is_unusable)
            })
        };
        let mut first = None;
        read::<Self>(new, |key, error| {
            if first.is_none() && !is_kept(key) {
                let was_set = old.is_some_and(|old| {
                    Self::metadata(old).get(key) == Self::metadata(new).get(key)
                });
                first = Some(if was_set { inherited(key, error) } else { named(key, error) });
            }
        });
        first.map_or(Ok(()), Err)
    }

    /// What is on and what cannot be used; `None` without `ext.` keys.
    fn status(config: &Self::Config) -> Option<Status> {
        let mut errors = Vec::new();
        let on = read::<Self>(config, |key, error| {
            if errors.len() < ERRORS_MAX {
                errors.push(named(key, error).description.into_owned());
            }
        });
        let active = on.names();
        let has_keys = !active.is_empty() || !errors.is_empty();
        has_keys.then(|| Status { active, off: String::new(), errors })
    }
}

fn read<E: Extensions>(config: &E::Config, mut refused: impl FnMut(&str, ApiError)) -> E {
    let mut extensions = E::default();
    for (key, value) in E::metadata(config).iter() {
        if let Some(Err(error)) =
            key.strip_prefix(PREFIX).map(|it| extensions.set(it, value, config))
        {
            refused(key, error);
        }
    }
    extensions
}

fn named(key: &str, error: ApiError) -> ApiError {
    let key = &key[..key.floor_char_boundary(KEY_SHOWN)];
    ApiError { description: format!("metadata {key:?}: {}", error.description).into(), ..error }
}

/// The error of a key that the request may not have named itself.
fn inherited(key: &str, error: ApiError) -> ApiError {
    let advice = format!("{}; the value \"{OFF}\" removes the key", error.description);
    named(key, error.saying(advice))
}

/// Why a key that is none of `keys` is refused.
fn unknown(asset: &str, keys: &[&str]) -> String {
    let known: Vec<_> = keys.iter().map(|key| format!("{PREFIX}{key}")).collect();
    match known.is_empty() {
        true => {
            format!("no such extension of a {asset}; keys that begin with {PREFIX} are reserved")
        }
        false => format!("no such extension of a {asset}; there are {}", known.join(", ")),
    }
}

/// The part of `ext` that the information of streams and of consumers share.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Status {
    /// The extensions that run.
    pub active: Vec<&'static str>,
    /// Why those that are turned on do not run.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub off: String,
    /// The keys that cannot be used, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
}

impl Status {
    /// Whether every key is in effect.
    pub fn is_whole(&self) -> bool {
        self.off.is_empty() && self.errors.is_empty()
    }
}
