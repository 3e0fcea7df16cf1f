//! The feature flags of the compatible release, and their defaults.

use super::schema::FeatureFlag;
use std::collections::BTreeMap;

/// All flags with the values from `configured` (`feature_flags {}`) or their defaults. Ignores
/// unknown flags.
pub fn merged(configured: &BTreeMap<String, bool>) -> BTreeMap<String, bool> {
    let features = Features::new(configured);
    let is_on = |flag| match flag {
        FeatureFlag::JsAckFcV2 => features.ack_fc_v2,
        FeatureFlag::JsApiReplyV2 => features.api_reply_v2,
        FeatureFlag::JsRaftDeleteRange => features.raft_delete_range,
        FeatureFlag::JsSnapshotSources => features.snapshot_sources.unwrap_or(false),
    };
    FeatureFlag::ALL.iter().map(|&flag| (flag.names()[0].to_owned(), is_on(flag))).collect()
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
        let get = |flag: FeatureFlag| configured.get(flag.names()[0]).copied();
        Self {
            ack_fc_v2: get(FeatureFlag::JsAckFcV2).unwrap_or(false),
            api_reply_v2: get(FeatureFlag::JsApiReplyV2).unwrap_or(false),
            raft_delete_range: get(FeatureFlag::JsRaftDeleteRange).unwrap_or(true),
            snapshot_sources: get(FeatureFlag::JsSnapshotSources),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_wins_and_strangers_are_left_out() {
        let configured = BTreeMap::from([("js_ack_fc_v2".into(), true), ("other".into(), true)]);
        let flags = merged(&configured);
        assert_eq!(flags.len(), FeatureFlag::ALL.len());
        assert!(flags["js_ack_fc_v2"] && flags["js_raft_delete_range"]);
        assert!(!flags["js_api_reply_v2"]);
    }
}
