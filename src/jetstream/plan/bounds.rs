//! Bounds on the names and subjects in configurations and requests.
//!
//! They come before all other checks, which may then assume short texts and short lists. The
//! functions name every field of a configuration, so a new one does not compile until somebody has
//! decided about it.

use super::stream_config::{NAME_LEN_MAX, invalid};
use crate::base::json;
use crate::base::limits::{
    FREE_FILTER_TOKENS, MAX_ACCOUNT_FILTER_TOKENS, MAX_BACKOFF_DELAYS, MAX_CONFIG_BYTES,
    MAX_CONFIG_NAMES, MAX_CONFIG_SUBJECT, MAX_CONFIG_SUBJECTS, MAX_CONFIG_TOKENS,
    MAX_ORIGIN_TRANSFORMS, MAX_WILDCARD_LAYOUTS,
};
use crate::base::sorted::SortedSet;
use crate::jetstream::errors::{self, ApiError};
use crate::model::{
    ConsumerConfig, ExternalStream, Placement, RePublish, StreamConfig, StreamConsumerSource,
    StreamSource, SubjectTransformConfig,
};
use crate::wire::subject::{WILDCARD, token_count, tokens};
use serde::Serialize;

/// The subjects of one configuration or request, counted so far.
#[derive(Debug, Default)]
struct Extent {
    subjects: usize,
    tokens: usize,
    /// The positions of `*` in a subject, for each arrangement.
    layouts: SortedSet<Vec<usize>>,
}

impl Extent {
    fn add(&mut self, field: &str, subject: &str) -> Result<(), ApiError> {
        check_length(field, subject, MAX_CONFIG_SUBJECT)?;
        let subject = subject.as_bytes();
        self.subjects += usize::from(!subject.is_empty());
        self.tokens += token_count(subject);
        let wildcards = tokens(subject).enumerate().filter(|(_, token)| *token == [WILDCARD]);
        self.layouts.insert(wildcards.map(|(at, _)| at).collect());
        check_count("subjects", self.subjects, MAX_CONFIG_SUBJECTS)?;
        check_count("tokens in all subjects", self.tokens, MAX_CONFIG_TOKENS)?;
        check_count("arrangements of wildcards", self.layouts.len(), MAX_WILDCARD_LAYOUTS)
    }

    fn add_transform(&mut self, transform: &SubjectTransformConfig) -> Result<(), ApiError> {
        let SubjectTransformConfig { src, dest } = transform;
        self.add("transform source", src)?;
        check_length("transform destination", dest, MAX_CONFIG_SUBJECT)
    }

    fn add_origin(&mut self, origin: &StreamSource) -> Result<(), ApiError> {
        let StreamSource {
            name,
            filter_subject,
            subject_transforms,
            external,
            consumer,
            opt_start_seq: _,
            opt_start_time: _,
        } = origin;
        check_length("origin's stream name", name, NAME_LEN_MAX)?;
        // An origin without a filter counts, too.
        self.subjects += usize::from(filter_subject.is_empty());
        self.add("filter subject", filter_subject)?;
        check_count("transforms of one origin", subject_transforms.len(), MAX_ORIGIN_TRANSFORMS)?;
        subject_transforms.iter().try_for_each(|transform| self.add_transform(transform))?;
        if let Some(ExternalStream { api, deliver }) = external {
            check_length("external api prefix", api, MAX_CONFIG_SUBJECT)?;
            check_length("external delivery prefix", deliver, MAX_CONFIG_SUBJECT)?;
        }
        if let Some(StreamConsumerSource { name, deliver_subject }) = consumer {
            check_length("origin's consumer name", name, NAME_LEN_MAX)?;
            check_length("deliver subject", deliver_subject, MAX_CONFIG_SUBJECT)?;
        }
        Ok(())
    }
}

fn check_length(field: &str, text: &str, max: usize) -> Result<(), ApiError> {
    match text.len() > max {
        true => Err(invalid(format_args!("{field} is too long, maximum allowed is {max}"))),
        false => Ok(()),
    }
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), ApiError> {
    match count > max {
        true => Err(invalid(format_args!("too many {what}, maximum allowed is {max}"))),
        false => Ok(()),
    }
}

/// Checks the whole of a configuration, which becomes one entry in the meta group's log.
fn check_size(config: &impl Serialize) -> Result<(), ApiError> {
    check_count("bytes in the configuration", json::compact(config).len(), MAX_CONFIG_BYTES)
}

/// Checks a name that no later check looks at.
fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    check_length(field, name, NAME_LEN_MAX)?;
    match name.contains(char::is_control) {
        true => Err(invalid(format_args!("{field} can not contain control characters"))),
        false => Ok(()),
    }
}

/// Checks the sizes in a stream's configuration.
///
/// # Errors
/// Names the limit that is exceeded.
pub fn check_stream(config: &StreamConfig) -> Result<(), ApiError> {
    let StreamConfig {
        subjects,
        mirror,
        sources,
        subject_transform,
        republish,
        placement,
        name: _,
        description: _,
        retention: _,
        max_consumers: _,
        max_msgs: _,
        max_bytes: _,
        max_age: _,
        max_msgs_per_subject: _,
        max_msg_size: _,
        discard: _,
        storage: _,
        num_replicas: _,
        no_ack: _,
        duplicate_window: _,
        compression: _,
        first_seq: _,
        allow_direct: _,
        mirror_direct: _,
        discard_new_per_subject: _,
        sealed: _,
        deny_delete: _,
        deny_purge: _,
        allow_rollup_hdrs: _,
        consumer_limits: _,
        allow_msg_ttl: _,
        subject_delete_marker_ttl: _,
        allow_msg_counter: _,
        allow_atomic: _,
        allow_msg_schedules: _,
        persist_mode: _,
        allow_batched: _,
        metadata: _,
    } = config;
    let mut extent = Extent::default();
    subjects.iter().try_for_each(|subject| extent.add("subject", subject))?;
    mirror.iter().chain(sources).try_for_each(|origin| extent.add_origin(origin))?;
    subject_transform.iter().try_for_each(|transform| extent.add_transform(transform))?;
    if let Some(RePublish { src, dest, headers_only: _ }) = republish {
        extent.add("republish source", src)?;
        check_length("republish destination", dest, MAX_CONFIG_SUBJECT)?;
    }
    if let Some(Placement { cluster, tags, preferred: _ }) = placement {
        check_name("placement cluster", cluster)?;
        check_tags(tags)?;
    }
    check_size(config)
}

/// Checks the tags of a placement or a move.
pub(super) fn check_tags(tags: &[String]) -> Result<(), ApiError> {
    check_count("placement tags", tags.len(), MAX_CONFIG_NAMES)?;
    tags.iter().try_for_each(|tag| check_name("placement tag", tag))
}

/// Checks the sizes in a consumer's configuration.
///
/// # Errors
/// Names the limit that is exceeded.
pub fn check_consumer(config: &ConsumerConfig) -> Result<(), ApiError> {
    let ConsumerConfig {
        name,
        durable_name,
        filter_subject,
        filter_subjects,
        deliver_subject,
        deliver_group,
        priority_groups,
        backoff,
        description: _,
        deliver_policy: _,
        opt_start_seq: _,
        opt_start_time: _,
        ack_policy: _,
        ack_wait: _,
        max_deliver: _,
        replay_policy: _,
        rate_limit_bps: _,
        sample_freq: _,
        max_waiting: _,
        max_ack_pending: _,
        flow_control: _,
        headers_only: _,
        max_batch: _,
        max_expires: _,
        max_bytes: _,
        idle_heartbeat: _,
        inactive_threshold: _,
        num_replicas: _,
        mem_storage: _,
        direct: _,
        sourcing: _,
        metadata: _,
        pause_until: _,
        priority_policy: _,
        priority_timeout: _,
    } = config;
    if name.len().max(durable_name.len()) > NAME_LEN_MAX {
        return Err(errors::consumer_name_too_long(NAME_LEN_MAX));
    }
    check_filters(filter_subjects.iter().chain([filter_subject]))?;
    check_length("deliver subject", deliver_subject, MAX_CONFIG_SUBJECT)?;
    check_length("deliver group", deliver_group, MAX_CONFIG_SUBJECT)?;
    if deliver_group.contains(|c: char| c.is_ascii_whitespace()) {
        return Err(invalid("deliver group can not contain white space"));
    }
    check_count("priority groups", priority_groups.len(), MAX_CONFIG_NAMES)?;
    check_count("backoff values", backoff.len(), MAX_BACKOFF_DELAYS)?;
    check_size(config)
}

/// Checks filters that are matched against many subjects.
///
/// # Errors
/// Names the limit that is exceeded.
pub fn check_filters<'a>(filters: impl IntoIterator<Item = &'a String>) -> Result<(), ApiError> {
    let mut extent = Extent::default();
    filters.into_iter().try_for_each(|filter| extent.add("filter subject", filter))
}

/// The tokens of a consumer's filters that count against its account. The indexes of filters take
/// many times their length. Long tokens count by their bytes.
pub fn filter_tokens(config: &ConsumerConfig) -> usize {
    const BYTES_PER_TOKEN: usize = 32;
    let filters = config.filter_subjects.iter().chain([&config.filter_subject]);
    let weight =
        |filter: &String| token_count(filter.as_bytes()).max(filter.len() / BYTES_PER_TOKEN);
    let tokens: usize = filters.map(weight).sum();
    tokens.saturating_sub(FREE_FILTER_TOKENS)
}

/// Checks the [`filter_tokens`] of all consumers of an account, before and after a change.
///
/// # Errors
/// If they become more, and too many.
pub fn check_filter_tokens(before: usize, after: usize) -> Result<(), ApiError> {
    let what = "tokens in the filters of the account's consumers";
    check_count(what, if after > before { after } else { 0 }, MAX_ACCOUNT_FILTER_TOKENS)
}

/// Whether a filter is too long to be matched against many subjects. A literal one is only looked
/// up, and may be as long as a stored subject.
pub fn is_long_pattern(filter: &[u8]) -> bool {
    filter.len() > MAX_CONFIG_SUBJECT && crate::wire::subject::has_wildcard(filter)
        || filter.len() > usize::from(u16::MAX)
}
