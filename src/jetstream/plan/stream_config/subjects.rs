//! Validates a stream's subjects, its subject transform and its republishing.

use super::{Setting, invalid};
use crate::base::text::quote;
use crate::ds::overlap::{Relation, Steps, SubjectIndex};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::catalog::Catalog;
use crate::model::StreamConfig;
use crate::wire::subject::{collide, is_valid_subject, subset_match};
use crate::wire::transform::{Transform, validate_mapping};

const ALL: &str = ">";

/// Validates the subjects. They default to the stream's name, unless it has a mirror or sources.
pub(super) fn check(config: &mut StreamConfig) -> Result<(), ApiError> {
    if config.subjects.is_empty() && config.mirror.is_none() && config.sources.is_empty() {
        config.subjects.push(config.name.clone());
        return Ok(());
    }
    let (index, mut steps) = (SubjectIndex::new(&config.subjects), Steps::default());
    for (at, subject) in config.subjects.iter().enumerate() {
        if !is_valid_subject(subject.as_bytes()) {
            return Err(invalid("invalid subject"));
        }
        check_reserved(subject, config)?;
        let found = index.find(Relation::Overlaps, subject.as_bytes(), Some(at), &mut steps);
        if let Some(other) = found.map_err(invalid)?.map(|other| &config.subjects[other]) {
            let (subject, other) = (quote(subject.as_bytes()), quote(other.as_bytes()));
            return Err(invalid(format_args!("subject {subject} overlaps with {other}")));
        }
    }
    Ok(())
}

/// Requires `no_ack` on the server's own subjects, where a stream would ack its own acks.
fn check_reserved(subject: &str, config: &StreamConfig) -> Result<(), ApiError> {
    if config.no_ack {
        return match subject == ALL && config.num_replicas != 1 {
            true => Err(invalid("capturing all subjects requires replicas of 1")),
            false => Ok(()),
        };
    }
    if subject == ALL {
        return Err(invalid("capturing all subjects requires no-ack to be true"));
    }
    let collides = |reserved: &&str| collide(subject.as_bytes(), reserved.as_bytes());
    let is_in = |allowed: &str| subset_match(subject.as_bytes(), allowed.as_bytes());
    if ["$JS.>", "$JSC.>", "$NRG.>"].iter().any(&collides) && !is_in("$JS.EVENT.>") {
        let text = "subjects that overlap with jetstream api require no-ack to be true";
        return Err(invalid(text));
    }
    if collides(&"$SYS.>") && !is_in("$SYS.ACCOUNT.>") {
        return Err(invalid("subjects that overlap with system api require no-ack to be true"));
    }
    Ok(())
}

/// Checks a stream's subjects against those of the other `streams`.
///
/// # Errors
/// If two overlap.
pub fn check_overlap(config: &StreamConfig, streams: &Catalog) -> Result<(), ApiError> {
    let others = streams.candidates(&config.subjects).filter(|stream| stream.name != config.name);
    let theirs = others.flat_map(|other| &other.subjects);
    let index = SubjectIndex::new(&config.subjects);
    match index.overlaps_any(theirs, &mut Steps::default()).map_err(invalid)? {
        true => Err(errors::STREAM_SUBJECT_OVERLAP),
        false => Ok(()),
    }
}

/// Validates a filter; an empty one matches all subjects.
pub(super) fn check_filter(filter: &str) -> Result<(), String> {
    match filter.is_empty() || is_valid_subject(filter.as_bytes()) {
        true => Ok(()),
        false => Err(format!("invalid subject {filter}")),
    }
}

/// Validates the subject transform.
pub(super) fn check_transform(config: &StreamConfig) -> Result<(), ApiError> {
    let Some(transform) = &config.subject_transform else { return Ok(()) };
    check_filter(&transform.src).map_err(errors::stream_transform_invalid_source)?;
    validate_mapping(&transform.src, &transform.dest)
        .map_err(errors::stream_transform_invalid_destination)
}

/// Validates `republish`, whose destination must not loop back into the stream.
pub(super) fn check_republish(
    config: &mut StreamConfig,
    setting: &Setting<'_>,
) -> Result<(), ApiError> {
    let Some(republish) = &mut config.republish else { return Ok(()) };
    if republish.src.is_empty() {
        setting.or_pedantic("republish source can not be empty")?;
        republish.src = ALL.to_owned();
    }
    if let Some(transform) = &config.subject_transform {
        // If the transform covers all subjects, `>` to `>` means the transform's destination.
        let transforms_all = config.subjects.as_slice() == std::slice::from_ref(&transform.src);
        if republish.dest == ALL && republish.src == ALL && transforms_all {
            setting.or_pedantic("implicit republish based on subject transform")?;
            republish.src.clone_from(&transform.dest);
            republish.dest.clone_from(&transform.dest);
        }
    }
    let comes_back = |subject: &String| collide(republish.dest.as_bytes(), subject.as_bytes());
    if config.subjects.iter().any(comes_back) {
        let text = "stream configuration for republish destination forms a cycle";
        return Err(invalid(text));
    }
    // A destination with white space is accepted, but a message is republished only if its own
    // destination is a valid subject.
    let transform = Transform::new(&republish.src, &republish.dest).map_err(|_| {
        let (from, to) = (&republish.src, &republish.dest);
        let text = "stream configuration for republish with transform";
        invalid(format_args!("{text} from '{from}' to '{to}' not valid"))
    })?;
    transform.map_or(Ok(()), |transform| transform.check_cost().map_err(invalid))
}
