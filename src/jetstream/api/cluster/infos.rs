//! Collects the infos of a page of streams or consumers from their leaders.

use super::ClusterApi;
use crate::base::json;
use crate::base::sorted::{Sort as _, SortedMap, SortedSet};
use crate::jetstream::api::lists::{Missing, Page};
use crate::jetstream::group::requests::REPLY_TIMEOUT;
use crate::jetstream::plan::assignment::RaftGroup;
use crate::jetstream::plan::offline::Offline;
use crate::model::StreamConfig;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::sync::Arc;
use std::time::Duration;

/// The silences after which missing infos are requested again, since nobody answers during an election.
/// Together they are shorter than [`REPLY_TIMEOUT`].
const REPEAT_AFTER: [Duration; 3] =
    [Duration::from_millis(250), Duration::from_millis(750), Duration::from_secs(1)];

/// The fields that identify a stream or consumer info response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct InfoResponse {
    /// The consumer's name.
    name: String,
    /// Holds the stream's name.
    config: Named,
    /// Set by an upstream server for an asset that it cannot run.
    offline_reason: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
}

/// The entries of a list whose infos are being collected.
#[derive(Default)]
struct Listing {
    awaited: SortedSet<String>,
    missing: Missing,
}

impl Listing {
    fn add(
        &mut self,
        cluster: &ClusterApi,
        name: &str,
        group: &RaftGroup,
        offline: Option<String>,
    ) {
        match offline {
            Some(reason) => self.missing.add(name, reason),
            None if cluster.node.is_without_server(group) => {
                self.missing.names.push(name.to_owned())
            }
            None => _ = self.awaited.insert(name.to_owned()),
        }
    }

    /// Requests each entry's info from its leader at `<subject>.<name>`. Returns the infos sorted by
    /// name, and the missing entries.
    async fn collect(
        self,
        cluster: Arc<ClusterApi>,
        subject: String,
    ) -> (Vec<Box<RawValue>>, Missing) {
        let (Self { mut awaited, mut missing }, mut found) = (self, SortedMap::new());
        let (node, inbox) = (&cluster.node, cluster.node.inbox("R"));
        let mut replies = (!awaited.is_empty()).then(|| node.subscribe_replies(inbox.clone()));
        let ask = |name: &String| {
            node.send(format!("{subject}.{name}").as_bytes(), inbox.as_bytes(), b"")
        };
        awaited.iter().for_each(ask);
        let (mut repeats, mut silence) = (0, Duration::ZERO);
        while let Some(replies) = &mut replies
            && !awaited.is_empty()
        {
            let pause = REPEAT_AFTER.get(repeats).copied();
            let reply = tokio::select! {
                biased;
                // A shutdown waits for this task.
                () = node.ctx.tasks.cancelled() => break,
                reply = replies.next(pause.unwrap_or(REPLY_TIMEOUT - silence)) => reply,
            };
            let Some(reply) = reply else {
                let Some(pause) = pause else { break };
                (repeats, silence) = (repeats + 1, silence + pause);
                awaited.iter().for_each(ask);
                continue;
            };
            let InfoResponse { name, config, offline_reason } =
                json::from_slice(&reply.payload).unwrap_or_default();
            let name = if name.is_empty() { config.name } else { name };
            if let Ok(text) =
                RawValue::from_string(String::from_utf8_lossy(&reply.payload).into_owned())
                && awaited.remove(&name)
            {
                silence = Duration::ZERO;
                match offline_reason.is_empty() {
                    true => _ = found.insert(name, text),
                    false => missing.add(&name, offline_reason),
                }
            }
        }
        missing.names.extend(awaited);
        missing.names.order();
        (found.into_values().collect(), missing)
    }
}

/// The infos of these streams.
pub fn of_streams(
    cluster: &Arc<ClusterApi>,
    account: &str,
    streams: &[Arc<StreamConfig>],
) -> impl Future<Output = (Vec<Box<RawValue>>, Missing)> + use<> {
    let assigned: Vec<_> = cluster.read_latest_table(|table| {
        streams.iter().filter_map(|stream| table.get(account, &stream.name).cloned()).collect()
    });
    let mut listing = Listing::default();
    for one in &assigned {
        let offline = Offline::assigned(one).map(|offline| offline.reason);
        listing.add(cluster, &one.stream.config.name, &one.stream.group, offline);
    }
    listing.collect(cluster.clone(), format!("$JSC.SI.{account}"))
}

/// The infos of as many of these consumers as fit into `page`.
pub fn of_consumers(
    cluster: &Arc<ClusterApi>,
    account: &str,
    stream: &str,
    names: &[String],
    page: &mut Page,
) -> impl Future<Output = (Vec<Box<RawValue>>, Missing)> + use<> {
    let mut assigned: Vec<_> = cluster.read_latest_table(|table| {
        names.iter().filter_map(|name| table.consumer(account, stream, name).cloned()).collect()
    });
    page.shorten(&mut assigned, |one| one.written.get().len());
    let mut listing = Listing::default();
    for one in &assigned {
        listing.add(cluster, &one.name, &one.group, Offline::consumer_reason(one));
    }
    listing.collect(cluster.clone(), format!("$JSC.CI.{account}.{stream}"))
}
