//! The `publish_rate {}` block of the server, an account or a user. Upstream has no such block.

use super::go::Plain;
use super::read::{ConfigError, Item, entries};
use super::schema::PublishRate;
use crate::conf::ValueKind;
use crate::model::Rate;

/// Reads the block.
pub(super) fn parse(item: Item<'_>) -> Result<Rate, ConfigError> {
    let map =
        item.map_or(|| format!("Expected publish_rate to be a map, got {}", item.type_name()))?;
    // The language reads the suffix `m` as millions, so a bare `1m` cannot be told from 1000000.
    let is_ambiguous = |entry: &Item<'_>| {
        PublishRate::find(&entry.key()) == Some(PublishRate::Burst)
            && matches!(entry.kind(), ValueKind::Integer(n @ 1..) if n % 1_000_000 == 0)
    };
    if let Some(burst) = entries(map).find(is_ambiguous) {
        return Err(burst.error(
            "publish_rate: put this burst in quotes: \"1m\" is a minute, and \"1000000\" a number",
        ));
    }
    let text = |entry: Item<'_>| entry.text().unwrap_or_else(|_| Plain(entry.value).to_string());
    let fields: Vec<_> = entries(map).map(|entry| (entry.key(), text(entry))).collect();
    let rate = Rate::read("", fields.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let rate = rate.map_err(|e| item.error(format!("publish_rate: {e}")))?;
    rate.ok_or_else(|| item.error("publish_rate needs msgs or bytes"))
}
