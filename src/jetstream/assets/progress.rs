//! How many messages of a stream other servers have stored. The Raft log does not show that, since
//! a new peer fetches old messages outside of it.

use crate::base::json;
use crate::base::sorted::SortedMap;
use crate::jetstream::group::Node;
use crate::jetstream::plan::migration::Asset;
use serde_json::Value;

/// Last sequences by stream and consumer; a stream's own has an empty consumer.
type Sequences = SortedMap<(String, String), u64>;

/// Responses by peer, account, and whether they include consumers. One request serves all assets
/// of a round.
#[derive(Default)]
pub struct Progress(SortedMap<(String, String, bool), Sequences>);

impl Progress {
    /// The last sequence that a stream has stored, or a consumer has delivered, according to a
    /// peer; `None` if the peer lacks the asset or does not respond.
    pub(super) async fn last_seq(&mut self, node: &Node, peer: &str, asset: &Asset) -> Option<u64> {
        let Asset { account, stream, consumer } = asset;
        let consumers = !consumer.is_empty();
        let key = (peer.to_owned(), account.clone(), consumers);
        if !self.0.contains_key(&key) {
            let all = ask(node, peer, account, consumers).await;
            self.0.insert(key.clone(), all.unwrap_or_default());
        }
        self.0.get(&key)?.get(&(stream.clone(), consumer.clone())).copied()
    }
}

async fn ask(node: &Node, peer: &str, account: &str, consumers: bool) -> Option<Sequences> {
    let subject = format!("$SYS.REQ.SERVER.{}.JSZ", node.peers().find(peer)?.id);
    let request = serde_json::json!({ "account": account, "streams": true, "consumer": consumers });
    let jsz = json::parse(&node.request(subject, &json::compact(&request)).await?).ok()?;
    let name = |asset: &Value| asset["name"].as_str().unwrap_or_default().to_owned();
    let mut all = Sequences::new();
    for stream in jsz["data"]["account_details"][0]["stream_detail"].as_array()? {
        let mut note = |consumer, seq: &Value| {
            all.extend(seq.as_u64().map(|seq| ((name(stream), consumer), seq)));
        };
        note(String::new(), &stream["state"]["last_seq"]);
        for consumer in stream["consumer_detail"].as_array().into_iter().flatten() {
            note(name(consumer), &consumer["delivered"]["stream_seq"]);
        }
    }
    Some(all)
}
