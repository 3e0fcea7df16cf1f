//! Stream information, for the API and monitoring.

use super::ingest::RateInfo;
use super::sourcing::SourceInfo;
use super::{BackupStatus, JsAccount, Stream};
use crate::base::json;
use crate::jetstream::common::refusals::Refused;
use crate::jetstream::events::Action;
use crate::jetstream::group::extensions::log_extensions;
use crate::jetstream::group::info::ClusterInfo;
use crate::jetstream::metadata;
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::plan::extensions::{Extensions, Status, StreamExtensions};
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
    /// Its extensions, if its metadata names any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ext: Option<StreamExtInfo>,
    /// Its backups, if this server makes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The messages that it has refused on this server, but for conditions that were not met.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<Refused>,
}

/// The state of a stream's extensions.
#[derive(Clone, Debug, Serialize)]
pub struct StreamExtInfo {
    /// Which of them run.
    #[serde(flatten)]
    pub status: Status,
    /// Its rate limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<RateInfo>,
}

impl Stream {
    /// The state of its extensions, if its metadata names any.
    pub fn ext_info(&self) -> Option<StreamExtInfo> {
        let mut status = StreamExtensions::status(&self.config())?;
        self.group().inspect(|group| group.qualify(&mut status));
        let rate = StreamExtensions::of(&self.config()).rate;
        let rate = rate.map(|rate| RateInfo { rate, counts: self.lock().ingest.rate_counts() });
        Some(StreamExtInfo { status, rate })
    }

    /// Logs the `ext.` keys that cannot be used, and the extensions that it had `before` an update.
    pub(super) fn log_extensions(&self, before: Option<&StreamConfig>) {
        let Some(account) = self.account.upgrade() else { return };
        let label = || format!("stream '{} > {}'", account.account.name, self.name);
        let ended = before.map(|before| StreamExtensions::ended(before, &self.config()));
        log_extensions(&self.ctx, StreamExtensions::status(&self.config()), ended, label);
    }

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
        self.info_with(self.state())
    }

    /// The same with a given state.
    pub fn info_with(&self, mut state: StreamState) -> StreamInfo {
        // Some consumers may be on other servers.
        let everywhere = self.replica().and_then(|replica| replica.consumer_count());
        state.consumer_count = everywhere.unwrap_or_else(|| self.num_client_consumers() as u64);
        state.lost = self.lost();
        let mut config = StreamConfig::clone(&self.config());
        metadata::forget_predecessors(&mut config.metadata);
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
            ext: self.ext_info(),
            backup: self.backup.load().as_deref().cloned(),
            refused: self.refusals.troubles(),
        }
    }

    /// Encodes the response to the request that created the stream, or repeated that.
    pub fn create_response(&self, did_create: bool) -> Vec<u8> {
        // As upstream, this response does not name the domain.
        let info = StreamInfo { domain: String::new(), ..self.info() };
        json::compact(&Created { info, did_create })
    }

    /// Responds to the request behind an assignment. `is_new` means that it has created the
    /// stream. Returns the action for the advisory.
    pub fn respond_to(
        &self,
        account: &JsAccount,
        assignment: &StreamAssignment,
        is_new: bool,
    ) -> Action {
        if assignment.subject.starts_with("$JS.API.STREAM.CREATE.") {
            let (request, response) = (assignment.request(), Ok(self.create_response(is_new)));
            match self.account.upgrade().filter(|_| is_new) {
                // The stream's subscriptions take another route than the response, and the client
                // publishes as soon as it has that.
                Some(owner) => {
                    let send = request.audit_now(account, "stream_create", response);
                    self.ctx.tasks.spawn_abortable(async move {
                        const FLUSH_MAX: std::time::Duration =
                            std::time::Duration::from_millis(500);
                        let flushed = owner.account.sublist.flush_routes();
                        owner.ctx.hub.env.clock().timeout(FLUSH_MAX, flushed).await;
                        send(&owner);
                    });
                }
                None => request.send(account, "stream_create", response),
            }
            return Action::Create;
        }
        assignment.request().send(
            account,
            assignment.update_kind(),
            Ok(json::compact(&self.info())),
        );
        Action::Modify
    }
}

/// The body of a stream create response.
#[derive(Serialize)]
struct Created {
    #[serde(flatten)]
    info: StreamInfo,
    #[serde(skip_serializing_if = "json::is_zero")]
    did_create: bool,
}
