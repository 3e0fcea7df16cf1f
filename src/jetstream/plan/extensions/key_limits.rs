//! The value of `ext.max_ack_pending_per_subject`: what the key of a subject is, and how many of its
//! messages may be unacknowledged. The JSON is that of upstream's draft for 2.16.

use crate::base::json;
use crate::base::limits::{MAX_CONFIG_SUBJECT, MAX_KEY_FILTERS};
use crate::jetstream::errors::{self, ApiError};
use crate::model::{AckPolicy, ConsumerConfig};
use crate::wire::subject;
use serde_json::Value;

/// Limits for subjects that do not overlap. Other subjects have none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyLimits(Vec<KeyLimit>);

/// The limit of each key among the subjects of a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyLimit {
    filter: String,
    /// The positions of the tokens that make the key, ascending from 0. Without any, the subject is
    /// the key.
    tokens: Vec<usize>,
    /// How many messages of a key may be unacknowledged.
    pub most: u32,
}

impl KeyLimits {
    pub(super) fn parse(value: &str, config: &ConsumerConfig) -> Result<Self, ApiError> {
        if config.ack_policy != AckPolicy::Explicit {
            return Err(errors::CONSUMER_PER_SUBJECT_REQUIRES_EXPLICIT_ACK);
        }
        let limits = match () {
            () if config.max_ack_pending <= 0 => Err("max_ack_pending must be positive".to_owned()),
            // Upstream's servers take a deferred message for one that was delivered once.
            () if config.max_deliver == 1 => Err("max_deliver must not be 1".to_owned()),
            () => read(value),
        };
        limits.map(Self).map_err(errors::consumer_per_subject_invalid)
    }

    /// Whether no subject has a limit.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A filter that matches none of these subjects.
    pub(super) fn filter_beside(&self, subjects: &[String]) -> Option<&str> {
        let matches = |filter: &str| {
            subjects.iter().any(|own| subject::collide(own.as_bytes(), filter.as_bytes()))
        };
        self.0.iter().map(|limit| &*limit.filter).find(|filter| *filter != ">" && !matches(filter))
    }

    /// The limit that applies to a subject, and its position among all.
    pub fn find(&self, subject: &[u8]) -> Option<(usize, &KeyLimit)> {
        let applies =
            |it: &KeyLimit| it.filter == ">" || subject::matches(subject, it.filter.as_bytes());
        self.0.iter().enumerate().find(|(_, limit)| applies(limit))
    }
}

impl KeyLimit {
    /// Folds the parts of `subject` that make its key.
    pub fn fold_key<T>(&self, subject: &[u8], start: T, fold: impl Fn(T, &[u8]) -> T) -> T {
        if self.tokens.is_empty() {
            return fold(start, subject);
        }
        let tokens = subject::tokens(subject).enumerate();
        let chosen = tokens.filter(|(at, _)| self.tokens.binary_search(at).is_ok());
        chosen.fold(start, |folded, (_, token)| fold(folded, token))
    }
}

fn read(value: &str) -> Result<Vec<KeyLimit>, String> {
    let entries = match json::parse(value.as_bytes()) {
        Ok(most @ Value::Number(_)) => {
            let most = positive(&most).ok_or("the limit must be a positive number")?;
            return Ok(vec![KeyLimit { filter: ">".to_owned(), tokens: Vec::new(), most }]);
        }
        Ok(Value::Array(entries)) if (1..=MAX_KEY_FILTERS).contains(&entries.len()) => entries,
        _ => {
            return Err(format!(
                "the value must be a number, or a JSON list of 1 to {MAX_KEY_FILTERS} limits"
            ));
        }
    };
    let mut limits: Vec<KeyLimit> = Vec::new();
    for entry in &entries {
        let limit = read_entry(entry)?;
        let overlaps =
            |it: &&KeyLimit| subject::collide(it.filter.as_bytes(), limit.filter.as_bytes());
        if let Some(other) = limits.iter().find(overlaps) {
            return Err(format!("the filters {:?} and {:?} overlap", other.filter, limit.filter));
        }
        limits.push(limit);
    }
    Ok(limits)
}

fn read_entry(entry: &Value) -> Result<KeyLimit, String> {
    const FIELDS: [&str; 3] = ["filter_subject", "wildcards", "max_ack_pending"];
    let fields = entry.as_object().ok_or("each limit must be a JSON object")?;
    if let Some(field) = fields.keys().find(|field| !FIELDS.contains(&field.as_str())) {
        return Err(format!("unknown field {field:?}"));
    }
    let is_valid =
        |it: &&str| it.len() <= MAX_CONFIG_SUBJECT && subject::is_valid_subject(it.as_bytes());
    let filter = entry["filter_subject"].as_str().filter(is_valid);
    let filter = filter.ok_or("filter_subject must be a valid subject")?;
    let most = positive(&entry["max_ack_pending"]);
    let most = most.ok_or("max_ack_pending of each limit must be a positive number")?;
    let tokens = key_tokens(filter, &entry["wildcards"])
        .ok_or_else(|| format!("wildcards must list different * of {filter:?}, counted from 1"))?;
    Ok(KeyLimit { filter: filter.to_owned(), tokens, most })
}

/// The positions of the `*` that `wildcards` names.
fn key_tokens(filter: &str, wildcards: &Value) -> Option<Vec<usize>> {
    if wildcards.is_null() {
        return Some(Vec::new());
    }
    let stars = filter.split('.').enumerate().filter(|(_, token)| *token == "*");
    let stars: Vec<usize> = stars.map(|(at, _)| at).collect();
    let position = |number: &Value| stars.get(positive(number)? as usize - 1).copied();
    let mut tokens = wildcards.as_array()?.iter().map(position).collect::<Option<Vec<_>>>()?;
    tokens.sort_unstable();
    tokens.is_sorted_by(|a, b| a < b).then_some(tokens)
}

fn positive(number: &Value) -> Option<u32> {
    let number = number.as_u64().filter(|number| *number > 0)?;
    Some(u32::try_from(number).unwrap_or(u32::MAX))
}
