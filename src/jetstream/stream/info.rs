//! Stream information, for the API and monitoring.

use super::Stream;
use super::sourcing::SourceInfo;
use crate::jetstream::cluster::ClusterInfo;
use crate::jetstream::metadata;
use crate::model::{StreamConfig, StreamState, Time};
use serde::Serialize;

/// A stream as responses describe it.
#[derive(Clone, Debug, Serialize)]
pub struct StreamInfo {
    /// Its configuration.
    pub config: StreamConfig,
    /// The creation time.
    pub created: Time,
    /// Message counts and sequences.
    pub state: StreamState,
    /// The domain of its server.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// Its servers, in a cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterInfo>,
    /// The mirror's origin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mirror: Option<SourceInfo>,
    /// The state of each source.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<SourceInfo>,
    /// When this information was gathered.
    pub ts: Time,
}

impl Stream {
    /// The state of the mirror's origin, or of each source.
    pub fn origins(&self) -> Vec<SourceInfo> {
        self.sourcing.info()
    }

    /// The stream's information, with this server's version and API level in its metadata.
    pub fn info(&self) -> StreamInfo {
        let mut info = self.listed_info();
        metadata::add_server(&mut info.config.metadata);
        info
    }

    /// The stream's information in a list, which says nothing about the server.
    pub fn listed_info(&self) -> StreamInfo {
        let mut state = self.state();
        // Some consumers may be on other servers.
        let everywhere = self.replica().and_then(|replica| replica.consumer_count());
        let here = || self.client_consumers().len() as u64;
        state.consumer_count = everywhere.unwrap_or_else(here);
        let mut config = StreamConfig::clone(&self.config());
        if let Some(replica) = self.replica() {
            // Report the requested retention, even while a migration delays the change.
            config.retention = replica.assignment().config.retention;
        }
        let mut sources = self.sourcing.info();
        let mirror = if config.mirror.is_some() { sources.pop() } else { None };
        StreamInfo {
            mirror,
            sources,
            config,
            created: self.created,
            state,
            domain: self.ctx.options.load().domain.clone(),
            cluster: self.cluster_info(),
            ts: Time::from_unix_ns(self.ctx.now_ns()),
        }
    }
}
