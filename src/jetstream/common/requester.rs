//! The client behind a request, as assignments and log entries name it.

use crate::base::json;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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

    /// A copy without the fields that a proposal does not need.
    #[must_use]
    pub fn for_proposal(&self) -> Self {
        let mut fields = self.0.clone();
        fields.retain(|key, _| key != "jwt" && key != "issuer_key");
        Self(fields)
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
        fields.retain(|key, _| ["acc", "svc", "cluster"].contains(&key.as_str()));
        Self(fields)
    }
}
