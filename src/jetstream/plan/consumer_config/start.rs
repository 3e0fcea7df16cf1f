//! Validates a consumer's filters and start position.

use super::filters;
use crate::ds::overlap::{Relation, Steps, SubjectIndex};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::stream_config::invalid;
use crate::model::{ConsumerConfig, DeliverPolicy};
use crate::wire::subject::is_valid_subject;

/// Filters must be valid subjects, and none may contain another.
pub(super) fn check_filters(config: &ConsumerConfig) -> Result<(), ApiError> {
    let bad_subject = || invalid("invalid subject");
    let single = &config.filter_subject;
    if !single.is_empty() && !config.filter_subjects.is_empty() {
        return Err(errors::CONSUMER_DUPLICATE_FILTER_SUBJECTS);
    }
    if config.filter_subjects.iter().any(String::is_empty) {
        return Err(errors::CONSUMER_EMPTY_FILTER);
    }
    let (index, mut steps) = (SubjectIndex::new(filters(config)), Steps::default());
    for (at, filter) in filters(config).enumerate() {
        if !is_valid_subject(filter.as_bytes()) {
            return Err(bad_subject());
        }
        let found = index.find(Relation::Covers, filter.as_bytes(), Some(at), &mut steps);
        if found.map_err(invalid)?.is_some() {
            return Err(errors::CONSUMER_OVERLAPPING_SUBJECT_FILTERS);
        }
    }
    Ok(())
}

/// A start sequence or time requires the matching deliver policy, and the reverse.
pub(super) fn check(config: &ConsumerConfig) -> Result<(), ApiError> {
    let refuse = |policy: &str, what: &str, is: &str| {
        let text =
            format!("consumer delivery policy is deliver {policy}, but optional {what} {is}");
        Err(errors::consumer_invalid_policy(text))
    };
    let (sequence, time) = (config.opt_start_seq > 0, config.opt_start_time.is_some());
    let policy = match config.deliver_policy {
        DeliverPolicy::All => "all",
        DeliverPolicy::Last => "last",
        DeliverPolicy::LastPerSubject => "last per subject",
        DeliverPolicy::New => "new",
        DeliverPolicy::ByStartSequence => {
            let policy = "by start sequence";
            return match (sequence, time) {
                (false, _) => refuse(policy, "start sequence", "is not set"),
                (true, true) => refuse(policy, "start time", "is also set"),
                (true, false) => Ok(()),
            };
        }
        DeliverPolicy::ByStartTime => {
            let policy = "by start time";
            return match (time, sequence) {
                (false, _) => refuse(policy, "start time", "is not set"),
                (true, true) => refuse(policy, "start start sequence", "is also set"),
                (true, false) => Ok(()),
            };
        }
    };
    if sequence {
        return refuse(policy, "start sequence", "is also set");
    }
    if time {
        return refuse(policy, "start time", "is also set");
    }
    match config.deliver_policy == DeliverPolicy::LastPerSubject && filters(config).next().is_none()
    {
        true => refuse(policy, "filter subject", "is not set"),
        false => Ok(()),
    }
}
