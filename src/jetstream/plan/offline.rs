//! Streams on disk that this server cannot run, because a later version made them. They stay as
//! they are, and requests about them are answered with the reason.

use super::assignment::{Assigned, ConsumerAssignment, StreamAssignment};
use crate::base::json::Decoder;
use crate::base::sorted::SortedMap;
use crate::jetstream::metadata::{self, Metadata};
use crate::model::{ConsumerConfig, StreamConfig};
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// A stream that cannot run here.
#[derive(Clone, Debug)]
pub struct Offline {
    /// Its configuration, as far as this server knows its fields.
    pub config: Arc<StreamConfig>,
    /// Why the stream cannot run.
    pub reason: String,
    /// Its consumers that cannot run here either, and why.
    pub consumers: SortedMap<String, String>,
    /// Whether the disk is the reason, and not a configuration for a newer server.
    pub is_failed: bool,
}

impl Offline {
    /// Checks whether an assigned stream must stay offline; `None` if it can run.
    pub(in crate::jetstream) fn assigned(assigned: &Assigned) -> Option<Self> {
        let consumers = assigned
            .consumers
            .values()
            .filter_map(|one| Some((one.name.clone(), Self::consumer_reason(one)?)));
        Self::new(
            assigned.stream.config.clone(),
            Self::stream_reason(&assigned.stream),
            consumers.collect(),
        )
    }

    /// Why this server cannot run an assigned stream, whatever its consumers are.
    pub(in crate::jetstream) fn stream_reason(stream: &StreamAssignment) -> Option<String> {
        let find =
            || assigned_reason::<StreamConfig>(stream.written.get(), &stream.config.metadata);
        stream.unsupported.get_or_init(find).clone()
    }

    /// Why this server cannot run an assigned consumer.
    pub(in crate::jetstream) fn consumer_reason(consumer: &ConsumerAssignment) -> Option<String> {
        let find =
            || assigned_reason::<ConsumerConfig>(consumer.written.get(), &consumer.config.metadata);
        consumer.unsupported.get_or_init(find).clone()
    }

    /// `None` if neither the stream (`own`) nor one of its consumers has a reason.
    pub fn new(
        config: Arc<StreamConfig>,
        own: Option<String>,
        consumers: SortedMap<String, String>,
    ) -> Option<Self> {
        let stopped = |name: &String| format!("stopped - unsupported consumer {name:?}");
        let reason = own.or_else(|| consumers.keys().next().map(stopped))?;
        Some(Self { config, reason, consumers, is_failed: false })
    }
}

/// Why this server cannot run a stored configuration. `also` lists further known fields; `level` is
/// the error for an unsupported API level, if any.
pub fn reason<T: DeserializeOwned + Default>(
    content: &[u8],
    also: &'static [&'static str],
    level: Option<String>,
) -> Option<String> {
    let known = Decoder { strict: true, also, ..Decoder::default() }.decode::<T>(content);
    match (level, known) {
        (level, Ok(_)) => level,
        (None, Err(e)) => Some(format!("decoding error: {e}")),
        (Some(_), Err(e)) => Some(config_error(&e.to_string())),
    }
}

/// Like [`reason`], for an assignment. Its meta leader has understood the configuration, so an
/// unknown field means a newer server, whatever the API level.
fn assigned_reason<T: DeserializeOwned + Default>(
    written: &str,
    metadata: &Metadata,
) -> Option<String> {
    let known = Decoder { strict: true, ..Decoder::default() }.decode::<T>(written.as_bytes());
    known
        .err()
        .map(|e| config_error(&e.to_string()))
        .or_else(|| metadata::unsupported_level(metadata))
}

fn config_error(error: &str) -> String {
    format!("unsupported - config error: {}", error.strip_prefix("json: ").unwrap_or(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_is_decoded_once() {
        let read = |text: &str| ConsumerAssignment::read(text.as_bytes()).unwrap();
        let known = read(r#"{"name":"c","consumer":{}}"#);
        let newer = read(r#"{"name":"c","consumer":{"new_field":1}}"#);
        assert!(Offline::consumer_reason(&known).is_none());
        let swapped = ConsumerAssignment { written: newer.written, ..known };
        assert!(Offline::consumer_reason(&swapped).is_none());
        let parsed = swapped.with_parsed_config();
        assert!(Offline::consumer_reason(&parsed).is_some());
        assert!(Offline::consumer_reason(&parsed.with_config(ConsumerConfig::default())).is_none());
    }
}
