//! The client behind a request, as assignments and log entries name it.

use crate::base::json;
use crate::base::limits::{PROPOSED_TAGS_MAX, PROPOSED_TEXT_MAX};
use crate::base::lock::{Mutex, Rank};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, Value};
use std::sync::Arc;

/// The fields that say for whom and where a request is carried out.
const PLACE: [&str; 3] = ["acc", "svc", "cluster"];
/// Most bytes of a description that [`LastRequester`] keeps.
const REMEMBERED_MAX: usize = 4096;

fn shortened(value: &Value) -> Value {
    match value {
        Value::String(text) => text[..text.floor_char_boundary(PROPOSED_TEXT_MAX)].into(),
        Value::Array(all) => all.iter().take(PROPOSED_TAGS_MAX).map(shortened).collect(),
        other => other.clone(),
    }
}

/// The requesting client, as its server describes it. Clones share the description.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "Map<String, Value>")]
pub struct Requester(Arc<Map<String, Value>>);

impl From<Map<String, Value>> for Requester {
    fn from(fields: Map<String, Value>) -> Self {
        Self(Arc::new(fields))
    }
}

impl Serialize for Requester {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Map::serialize(&self.0, serializer)
    }
}

/// The description that was read last. Every server reads each request's, and a client's requests
/// often come in a row.
#[derive(Debug)]
pub struct LastRequester(Mutex<(Box<[u8]>, Requester)>);

impl Default for LastRequester {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, Default::default()))
    }
}

impl LastRequester {
    /// The same as [`Requester::read`].
    pub fn read(&self, info: &[u8]) -> Requester {
        let last = Some(self.0.lock()).filter(|last| *last.0 == *info).map(|last| last.1.clone());
        last.unwrap_or_else(|| {
            let requester = Requester::read(info);
            if info.len() <= REMEMBERED_MAX {
                *self.0.lock() = (info.into(), requester.clone());
            }
            requester
        })
    }
}

impl Requester {
    /// Reads the client's description from a request.
    pub fn read(info: &[u8]) -> Self {
        json::from_slice(info).unwrap_or_default()
    }

    /// A requester that names only an account.
    pub fn of_account(account: &str, cluster: &str) -> Self {
        let fields = [("acc", account), ("cluster", cluster)];
        Map::from_iter(fields.map(|(key, value)| (key.to_owned(), value.into()))).into()
    }

    fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// The account that the request is for.
    pub fn account(&self) -> &str {
        let service = self.text("svc");
        if service.is_empty() { self.text("acc") } else { service }
    }

    /// The same client, acting for another account.
    #[must_use]
    pub fn for_account(mut self, account: &str) -> Self {
        let fields = Arc::make_mut(&mut self.0);
        fields.remove("svc");
        fields.insert("acc".to_owned(), account.into());
        self
    }

    /// The cluster of its server.
    pub fn cluster(&self) -> &str {
        self.text("cluster")
    }

    /// Fills in the cluster, which a request from a server's own service lacks.
    #[must_use]
    pub fn in_cluster(mut self, cluster: &str) -> Self {
        if self.cluster().is_empty() {
            Arc::make_mut(&mut self.0).insert("cluster".to_owned(), cluster.into());
        }
        self
    }

    /// Its own cluster and the others, the nearest first.
    pub fn clusters(&self) -> impl Iterator<Item = &str> {
        let all = self.0.get("alts").and_then(Value::as_array);
        std::iter::once(self.cluster()).chain(all.into_iter().flatten().filter_map(Value::as_str))
    }

    /// A copy without the fields that a proposal does not need, and with the texts that only
    /// describe the client cut short.
    #[must_use]
    pub fn for_proposal(&self) -> Self {
        let field = |(key, value): (&String, &Value)| match key.as_str() {
            "jwt" | "issuer_key" => None,
            name if name == "alts" || PLACE.contains(&name) => Some((key.clone(), value.clone())),
            _ => Some((key.clone(), shortened(value))),
        };
        Map::from_iter(self.0.iter().filter_map(field)).into()
    }

    /// The size of the fields that a snapshot does not keep, about as JSON, bytes.
    pub fn details_len(&self) -> usize {
        let details = self.0.iter().filter(|(key, _)| !PLACE.contains(&key.as_str()));
        details.map(|(key, value)| key.len() + json::compact(value).len()).sum()
    }

    /// The description for advisories.
    #[must_use]
    pub fn for_advisory(&self) -> Self {
        self.only(|key| key != "jwt" && key != "alts")
    }

    /// A copy with only the fields that a snapshot keeps.
    #[must_use]
    pub fn for_snapshot(&self) -> Self {
        self.only(|key| PLACE.contains(&key))
    }

    fn only(&self, is_kept: impl Fn(&str) -> bool) -> Self {
        if self.0.keys().all(|key| is_kept(key)) {
            return self.clone();
        }
        let kept = self.0.iter().filter(|(key, _)| is_kept(key));
        Map::from_iter(kept.map(|(key, value)| (key.clone(), value.clone()))).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_request_never_gets_the_account_of_the_last_one() {
        let last = LastRequester::default();
        let (a, b) = (r#"{"acc":"A"}"#, r#"{"acc":"B"}"#);
        for (info, account) in
            [("", ""), (a, "A"), (a, "A"), (b, "B"), ("{", ""), (a, "A"), ("", "")]
        {
            let requester = last.read(info.as_bytes());
            assert_eq!(requester.account(), account);
            assert_eq!(requester.for_account("C").account(), "C");
        }
    }

    #[test]
    fn a_proposal_keeps_the_whole_account_and_little_of_the_client() {
        let long = "\u{20ac}".repeat(20_000);
        let info = json!({"acc": long, "name": long, "tags": vec![&long[..300]; 100], "id": 7});
        let proposed = Requester::read(info.to_string().as_bytes()).for_proposal();
        assert_eq!((proposed.account(), proposed.text("name")), (&*long, &long[..255]));
        assert_eq!(proposed.0["tags"], json!(vec![&long[..255]; PROPOSED_TAGS_MAX]));
        assert_eq!(proposed.0["id"], 7);
    }
}
