//! The client behind a request, as assignments and log entries name it.

use crate::base::json;
use crate::base::limits::{PROPOSED_TAGS_MAX, PROPOSED_TEXT_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The fields that say for whom and where a request is carried out.
const PLACE: [&str; 3] = ["acc", "svc", "cluster"];

fn shortened(value: &Value) -> Value {
    match value {
        Value::String(text) => text[..text.floor_char_boundary(PROPOSED_TEXT_MAX)].into(),
        Value::Array(all) => all.iter().take(PROPOSED_TAGS_MAX).map(shortened).collect(),
        other => other.clone(),
    }
}

/// The requesting client, as its server describes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Requester(pub Map<String, Value>);

impl Requester {
    /// Reads the client's description from a request.
    pub fn read(info: &[u8]) -> Self {
        json::from_slice(info).map(Self).unwrap_or_default()
    }

    /// A requester that names only an account.
    pub fn of_account(account: &str, cluster: &str) -> Self {
        let fields = [("acc", account), ("cluster", cluster)];
        Self(fields.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect())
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
        self.0.remove("svc");
        self.0.insert("acc".to_owned(), account.into());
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
            self.0.insert("cluster".to_owned(), cluster.into());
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
        Self(self.0.iter().filter_map(field).collect())
    }

    /// The size of the fields that a snapshot does not keep, about as JSON, bytes.
    pub fn details_len(&self) -> usize {
        let details = self.0.iter().filter(|(key, _)| !PLACE.contains(&key.as_str()));
        details.map(|(key, value)| key.len() + json::compact(value).len()).sum()
    }

    /// The description for advisories.
    #[must_use]
    pub fn for_advisory(&self) -> Self {
        let mut fields = self.0.clone();
        fields.retain(|key, _| key != "jwt" && key != "alts");
        Self(fields)
    }

    /// A copy with only the fields that a snapshot keeps.
    #[must_use]
    pub fn for_snapshot(&self) -> Self {
        let mut fields = self.0.clone();
        fields.retain(|key, _| PLACE.contains(&key.as_str()));
        Self(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
