//! Mirrors and sources: which streams a stream reads.

use super::subjects::check_filter;
use super::{Setting, invalid};
use crate::base::limits::SOURCES_PER_SUBJECT_MAX;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::ds::overlap::{Relation, Steps, SubjectIndex};
use crate::jetstream::errors::{self, ApiError};
use crate::model::{StreamConfig, StreamConsumerSource, StreamSource};
use crate::store::file::layout::is_asset_name;
use crate::wire::subject::{collide, is_valid_publish_subject};
use crate::wire::transform::validate_mapping;
use std::collections::VecDeque;

/// The prefix of the API's subjects.
const API_PREFIX: &str = "$JS.API";

/// Validates the mirror or the sources. A mirror answers direct gets if its origin does.
pub(super) fn check(config: &mut StreamConfig, setting: &Setting<'_>) -> Result<(), ApiError> {
    let steps = &mut Steps::default();
    if let Some(mirror) = &config.mirror {
        check_mirror_features(config)?;
        check_mirror(mirror)?;
        if config.subject_delete_marker_ttl.0 > 0 {
            // A mirror's own markers would use sequences that belong to the origin's messages.
            return Err(invalid("subject delete markers forbidden on mirrors"));
        }
        check_mirror_transforms(mirror, steps)?;
        if !is_asset_name(&mirror.name) {
            return Err(errors::MIRROR_INVALID_STREAM_NAME);
        }
        if let Some(origin) = setting.stream(&mirror.name).filter(|_| mirror.external.is_none()) {
            if is_smaller(config, origin) {
                return Err(errors::MIRROR_MAX_MESSAGE_SIZE_TOO_BIG);
            }
            if config.mirror_direct != origin.allow_direct {
                setting.or_pedantic("origin stream has direct get set, mirror has it disabled")?;
                config.mirror_direct = origin.allow_direct;
            }
        }
    }
    check_sources(config, setting, steps)?;
    check_prefixes(config, setting, steps)?;
    check_cycle(config, setting, steps)
}

/// Checks that the filters of mirrors and sources are valid subjects.
pub(super) fn check_filters(config: &StreamConfig) -> Result<(), String> {
    let check = |source: &StreamSource, kind: &str| {
        let filter = &source.filter_subject;
        check_filter(filter)
            .map_err(|_| format!("subject filter '{filter}' for the {kind} invalid subject"))
    };
    if let Some(mirror) = &config.mirror {
        check(mirror, "mirror")?;
    }
    config.sources.iter().try_for_each(|source| check(source, "source:"))
}

/// Whether messages of the origin may be too large for the stream.
fn is_smaller(config: &StreamConfig, origin: &StreamConfig) -> bool {
    config.max_msg_size > 0 && config.max_msg_size < origin.max_msg_size
}

fn check_mirror_features(config: &StreamConfig) -> Result<(), ApiError> {
    for (refused, error) in [
        (config.first_seq > 0, errors::MIRROR_WITH_FIRST_SEQ),
        (!config.subjects.is_empty(), errors::MIRROR_WITH_SUBJECTS),
        (!config.sources.is_empty(), errors::MIRROR_WITH_SOURCES),
        (config.allow_msg_counter, errors::MIRROR_WITH_COUNTERS),
        (config.allow_atomic, errors::MIRROR_WITH_ATOMIC_PUBLISH),
        (config.allow_batched, errors::MIRROR_WITH_BATCH_PUBLISH),
        (config.allow_msg_schedules, errors::MIRROR_WITH_MSG_SCHEDULES),
    ] {
        if refused {
            return Err(error);
        }
    }
    Ok(())
}

fn check_mirror(mirror: &StreamSource) -> Result<(), ApiError> {
    if mirror.consumer.as_ref().is_some_and(|consumer| !is_consumer_valid(mirror, consumer)) {
        return Err(errors::MIRROR_DURABLE_CONSUMER_CFG_INVALID);
    }
    if !mirror.filter_subject.is_empty() && !mirror.subject_transforms.is_empty() {
        return Err(errors::MIRROR_MULTIPLE_FILTERS_NOT_ALLOWED);
    }
    Ok(())
}

/// Whether a source may use an existing consumer, which then decides start position and filters.
fn is_consumer_valid(source: &StreamSource, consumer: &StreamConsumerSource) -> bool {
    is_asset_name(&consumer.name)
        && is_valid_publish_subject(consumer.deliver_subject.as_bytes())
        && source.opt_start_seq == 0
        && source.opt_start_time.is_none()
        && source.filter_subject.is_empty()
}

fn check_mirror_transforms(mirror: &StreamSource, steps: &mut Steps) -> Result<(), ApiError> {
    let transforms = &mirror.subject_transforms;
    let index = SubjectIndex::new(transforms.iter().map(|transform| &transform.src));
    for (at, transform) in transforms.iter().enumerate() {
        check_filter(&transform.src).map_err(errors::mirror_invalid_subject_filter)?;
        validate_mapping(&transform.src, &transform.dest)
            .map_err(errors::mirror_invalid_transform_destination)?;
        let found = index.find(Relation::Overlaps, transform.src.as_bytes(), Some(at), steps);
        if found.map_err(invalid)?.is_some() {
            return Err(errors::MIRROR_OVERLAPPING_SUBJECT_FILTERS);
        }
    }
    Ok(())
}

fn check_sources(
    config: &StreamConfig,
    setting: &Setting<'_>,
    steps: &mut Steps,
) -> Result<(), ApiError> {
    if !config.sources.is_empty() && config.allow_msg_schedules {
        return Err(errors::SOURCE_WITH_MSG_SCHEDULES);
    }
    let (mut names, mut consumers) = (SortedSet::new(), SortedSet::new());
    let mut per_subject = SortedMap::<&str, usize>::new();
    for source in &config.sources {
        if !is_asset_name(&source.name) {
            return Err(errors::SOURCE_INVALID_STREAM_NAME);
        }
        if !names.insert(source.index_name()) {
            return Err(errors::SOURCE_DUPLICATE_DETECTED);
        }
        if !source.filter_subject.is_empty() && !source.subject_transforms.is_empty() {
            return Err(errors::SOURCE_MULTIPLE_FILTERS_NOT_ALLOWED);
        }
        check_source_transforms(source, steps)?;
        if let Some(consumer) = &source.consumer {
            if !is_consumer_valid(source, consumer) {
                return Err(errors::SOURCE_DURABLE_CONSUMER_CFG_INVALID);
            }
            let sharing = per_subject.entry(&consumer.deliver_subject).or_default();
            *sharing += 1;
            if !consumers.insert((source.stream_name(), &consumer.name))
                || *sharing > SOURCES_PER_SUBJECT_MAX
            {
                return Err(errors::SOURCE_DURABLE_CONSUMER_DUPLICATE_DETECTED);
            }
        }
        let origin = match source.external {
            Some(_) => None,
            None => setting.stream(&source.name),
        };
        if origin.is_some_and(|origin| is_smaller(config, origin)) {
            return Err(errors::SOURCE_MAX_MESSAGE_SIZE_TOO_BIG);
        }
    }
    Ok(())
}

fn check_source_transforms(source: &StreamSource, steps: &mut Steps) -> Result<(), ApiError> {
    let transforms = &source.subject_transforms;
    for transform in transforms {
        check_filter(&transform.src).map_err(errors::source_invalid_subject_filter)?;
        validate_mapping(&transform.src, &transform.dest)
            .map_err(errors::source_invalid_transform_destination)?;
    }
    let index = SubjectIndex::new(transforms.iter().map(|transform| &transform.src));
    for (at, transform) in transforms.iter().enumerate() {
        let found = index.find(Relation::Covers, transform.src.as_bytes(), Some(at), steps);
        if found.map_err(invalid)?.is_some() {
            return Err(errors::SOURCE_OVERLAPPING_SUBJECT_FILTERS);
        }
    }
    Ok(())
}

/// Checks that the prefixes of external sources overlap neither local streams nor the API.
fn check_prefixes(
    config: &StreamConfig,
    setting: &Setting<'_>,
    steps: &mut Steps,
) -> Result<(), ApiError> {
    let origins = || config.mirror.iter().chain(&config.sources);
    let local = origins().filter(|origin| origin.external.is_none());
    let mut names = SortedSet::new();
    // Only `>` lets a subject match a longer one.
    let read: Vec<_> = local
        .filter(|origin| names.insert(&origin.name))
        .filter_map(|origin| setting.stream(&origin.name))
        .flat_map(|origin| &origin.subjects)
        .filter(|subject| subject.ends_with('>'))
        .collect();
    let external = || origins().filter_map(|origin| origin.external.as_ref());
    for prefix in external().map(|external| &external.deliver).filter(|p| !p.is_empty()) {
        if !is_valid_publish_subject(prefix.as_bytes()) {
            return Err(errors::stream_invalid_external_delivery_subj(prefix));
        }
        for subject in &read {
            steps.take(prefix.len() + subject.len()).map_err(invalid)?;
            if collide(subject.as_bytes(), format!("{prefix}.{subject}").as_bytes()) {
                return Err(errors::stream_external_del_prefix_overlaps(prefix, subject));
            }
        }
    }
    for prefix in external().map(|external| &external.api).filter(|p| !p.is_empty()) {
        if !is_valid_publish_subject(prefix.as_bytes()) {
            let prefix = crate::base::text::quote(prefix.as_bytes());
            let text = "must be a valid subject without wildcards";
            return Err(invalid(format_args!("stream external api prefix {prefix} {text}")));
        }
        if collide(prefix.as_bytes(), API_PREFIX.as_bytes()) {
            return Err(errors::stream_external_api_overlap(prefix, API_PREFIX));
        }
    }
    Ok(())
}

/// Refuses cycles of sources. A source whose filter matches none of the reader's subjects does not
/// close a cycle.
fn check_cycle(
    config: &StreamConfig,
    setting: &Setting<'_>,
    steps: &mut Steps,
) -> Result<(), ApiError> {
    // Several paths may lead to a stream, and it is queued only once.
    let (mut visited, mut queued) = (SortedSet::new(), SortedSet::new());
    let mut to_visit = VecDeque::from([config]);
    while let Some(reader) = to_visit.pop_front() {
        visited.insert(&reader.name);
        let mut filters = Vec::new();
        let origins = reader.sources.iter().chain(&reader.mirror);
        for origin in origins.filter(|origin| origin.external.is_none()) {
            if !visited.contains(&origin.name) {
                to_visit.extend(setting.stream(&origin.name).filter(|it| queued.insert(&it.name)));
            } else if origin.filter_subject.is_empty() || reader.mirror.is_some() {
                return Err(invalid("detected cycle"));
            } else {
                filters.push(&origin.filter_subject);
            }
        }
        if SubjectIndex::new(filters).overlaps_any(&reader.subjects, steps).map_err(invalid)? {
            return Err(invalid("detected cycle"));
        }
    }
    Ok(())
}
