//! The feature flags of the compatible release, and their defaults.

use std::collections::BTreeMap;

const SNAPSHOT_SOURCES: &str = "js_snapshot_sources";

const FLAGS: [(&str, bool); 4] = [
    ("js_ack_fc_v2", false),
    ("js_api_reply_v2", false),
    ("js_raft_delete_range", true),
    (SNAPSHOT_SOURCES, false),
];

/// All flags with the values from `configured` (`feature_flags {}`) or their defaults. Ignores
/// unknown flags.
pub fn merged(configured: &BTreeMap<String, bool>) -> BTreeMap<String, bool> {
    let set = |(name, default)| {
        let on = configured.get(name).copied().unwrap_or(default);
        (String::from(name), on)
    };
    FLAGS.into_iter().map(set).collect()
}

/// The flags as JetStream reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    /// Ack and flow control subjects include the domain and the account.
    pub ack_fc_v2: bool,
    /// Reply subjects of mirrors and sources name domain, account, stream and consumer.
    pub api_reply_v2: bool,
    /// A replicated mirror skips a gap with one entry, which servers before 2.14 cannot read.
    pub raft_delete_range: bool,
    /// A replicated stream's snapshot has the progress of its sources in a format that servers
    /// before 2.15 cannot read. `None` if it is not configured.
    pub snapshot_sources: Option<bool>,
}

impl Features {
    /// The values from `configured`, or the defaults.
    pub fn new(configured: &BTreeMap<String, bool>) -> Self {
        let flags = merged(configured);
        let [ack_fc_v2, api_reply_v2, raft_delete_range, _] = FLAGS.map(|(name, _)| flags[name]);
        let snapshot_sources = configured.get(SNAPSHOT_SOURCES).copied();
        Self { ack_fc_v2, api_reply_v2, raft_delete_range, snapshot_sources }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_wins_and_strangers_are_left_out() {
        let configured = BTreeMap::from([("js_ack_fc_v2".into(), true), ("other".into(), true)]);
        let flags = merged(&configured);
        assert_eq!(flags.len(), FLAGS.len());
        assert!(flags["js_ack_fc_v2"] && flags["js_raft_delete_range"]);
        assert!(!flags["js_api_reply_v2"]);
    }
}
