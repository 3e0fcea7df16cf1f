//! The extensions of consumers.

use super::key_limits::KeyLimits;
use super::{Extensions, PREFIX, inherited, named, unknown};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata::Metadata;
use crate::model::{AckPolicy, ConsumerConfig, StreamConfig};

const DEAD_LETTER: &str = "dead_letter";
const PER_SUBJECT: &str = "max_ack_pending_per_subject";

/// What a consumer's metadata turns on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerExtensions {
    /// Which messages get a dead letter.
    pub dead_letter: DeadLetterReasons,
    /// The limits of unacknowledged messages per key.
    pub key_limits: KeyLimits,
}

/// The reasons for which a consumer sends dead letters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterReasons {
    /// A message has used up its deliveries.
    pub max_deliver: bool,
    /// A client has terminated a message.
    pub term: bool,
}

impl DeadLetterReasons {
    fn parse(value: &str, config: &ConsumerConfig) -> Result<Self, &'static str> {
        let mut reasons = Self::default();
        for reason in value.split(',') {
            match reason.trim() {
                "max_deliver" => reasons.max_deliver = true,
                "term" => reasons.term = true,
                _ => return Err("the value must be max_deliver, term, or both with a comma"),
            }
        }
        match config.ack_policy {
            AckPolicy::Explicit => Ok(reasons),
            _ => Err("dead letters need the ack policy explicit"),
        }
    }

    /// Whether there is any.
    pub fn any(self) -> bool {
        self.max_deliver || self.term
    }
}

impl ConsumerExtensions {
    /// Refuses a key that could never have an effect, unless it was so in `old`: an application may
    /// declare its consumer at each start.
    pub(crate) fn check_effect(
        new: &ConsumerConfig,
        old: Option<&ConsumerConfig>,
        stream: &StreamConfig,
    ) -> Result<(), ApiError> {
        let known = old.map(|old| Self::idle_keys(old, stream)).unwrap_or_default();
        let mut idle = Self::idle_keys(new, stream).into_iter();
        let first = idle.find(|(key, _)| !known.iter().any(|(other, _)| other == key));
        first.map_or(Ok(()), |(key, error)| {
            let key = format!("{PREFIX}{key}");
            let was_set = old.is_some_and(|old| old.metadata.get(&key) == new.metadata.get(&key));
            Err(if was_set { inherited(&key, error) } else { named(&key, error) })
        })
    }

    fn idle_keys(config: &ConsumerConfig, stream: &StreamConfig) -> Vec<(&'static str, ApiError)> {
        let Self { dead_letter, key_limits } = Self::of(config);
        let mut idle = Vec::new();
        if dead_letter.max_deliver && !dead_letter.term && config.max_deliver <= 0 {
            let text = "no message uses up its deliveries without max_deliver; set that, too";
            idle.push((DEAD_LETTER, errors::consumer_create(text)));
        }
        // Other streams can have any subject.
        let has_own_subjects = stream.mirror.is_none()
            && stream.sources.is_empty()
            && stream.subject_transform.is_none();
        if let Some(filter) =
            key_limits.filter_beside(&stream.subjects).filter(|_| has_own_subjects)
        {
            let text = format!("the filter {filter:?} matches none of the stream's subjects");
            idle.push((PER_SUBJECT, errors::consumer_per_subject_invalid(text)));
        }
        idle
    }
}

impl Extensions for ConsumerExtensions {
    type Config = ConsumerConfig;
    const NAMES: &[&str] = &[DEAD_LETTER, PER_SUBJECT];
    const KEYS: &[&str] = Self::NAMES;

    fn metadata(config: &ConsumerConfig) -> &Metadata {
        &config.metadata
    }

    fn set(&mut self, key: &str, value: &str, config: &ConsumerConfig) -> Result<(), ApiError> {
        match key {
            DEAD_LETTER => {
                self.dead_letter =
                    DeadLetterReasons::parse(value, config).map_err(errors::consumer_create)?;
            }
            PER_SUBJECT => self.key_limits = KeyLimits::parse(value, config)?,
            _ => return Err(errors::consumer_create(unknown("consumer", Self::NAMES))),
        }
        Ok(())
    }

    fn names(&self) -> Vec<&'static str> {
        let all =
            [(DEAD_LETTER, self.dead_letter.any()), (PER_SUBJECT, !self.key_limits.is_empty())];
        all.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name).collect()
    }
}
