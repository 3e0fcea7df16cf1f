//! How many messages of a stream other servers have stored. The Raft log does not show that, since
//! a new peer fetches old messages outside of it.

use super::Asset;
use crate::base::json;
use crate::jetstream::cluster::Cluster;
use serde_json::Value;
use std::collections::BTreeMap;

/// Last sequences by peer and account, then by stream. One request serves all streams of a round.
#[derive(Default)]
pub struct Progress(BTreeMap<(String, String), BTreeMap<String, u64>>);

impl Progress {
    /// A stream's last sequence on a peer; `None` if the peer lacks it or does not respond. Blocks.
    pub(super) fn last_seq(&mut self, cluster: &Cluster, peer: &str, asset: &Asset) -> Option<u64> {
        let known = self.0.entry((peer.to_owned(), asset.account.clone()));
        let streams =
            known.or_insert_with(|| ask(cluster, peer, &asset.account).unwrap_or_default());
        streams.get(&asset.stream).copied()
    }
}

fn ask(cluster: &Cluster, peer: &str, account: &str) -> Option<BTreeMap<String, u64>> {
    let subject = format!("$SYS.REQ.SERVER.{}.JSZ", cluster.peers.find(peer)?.id);
    let request = serde_json::json!({ "account": account, "streams": true });
    let mut jsz = Value::Null;
    cluster.ask(&[subject], &json::compact(&request), |answer| {
        jsz = serde_json::from_slice(answer).unwrap_or_default();
        true
    });
    let last = |stream: &Value| {
        Some((stream["name"].as_str()?.to_owned(), stream["state"]["last_seq"].as_u64()?))
    };
    Some(
        jsz["data"]["account_details"][0]["stream_detail"]
            .as_array()?
            .iter()
            .filter_map(last)
            .collect(),
    )
}
