//! Lists of the streams and consumers on all servers.

use super::{ClusterApi, Decision};
use crate::base::json;
use crate::jetstream::api::lists::{self, Missing};
use crate::jetstream::api::{Call, account};
use crate::jetstream::errors;
use crate::jetstream::group::requests::REPLY_TIMEOUT;
use crate::jetstream::plan::assignment::{Assigned, RaftGroup, consumer_replicas};
use crate::jetstream::plan::offline::Offline;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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
    awaited: BTreeSet<String>,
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
            None if cluster.node.peers().all_offline(&group.peers) => {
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
        let (Self { mut awaited, mut missing }, mut found) = (self, BTreeMap::new());
        let subjects: Vec<_> = awaited.iter().map(|name| format!("{subject}.{name}")).collect();
        let mut replies = (!subjects.is_empty()).then(|| cluster.node.request_all(&subjects, b""));
        while let Some(replies) = &mut replies
            && !awaited.is_empty()
            && let Some(reply) = replies.next(REPLY_TIMEOUT).await
        {
            let InfoResponse { name, config, offline_reason } =
                json::from_slice(&reply.payload).unwrap_or_default();
            let name = if name.is_empty() { config.name } else { name };
            if let Ok(text) =
                RawValue::from_string(String::from_utf8_lossy(&reply.payload).into_owned())
                && awaited.remove(&name)
            {
                match offline_reason.is_empty() {
                    true => _ = found.insert(name, text),
                    false => missing.add(&name, offline_reason),
                }
            }
        }
        missing.names.extend(awaited);
        missing.names.sort();
        (found.into_values().collect(), missing)
    }
}

/// `STREAM.NAMES`.
pub fn name_streams(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let streams =
        cluster.meta.read_proposed_table(|table| table.configs(&call.account.account.name))?;
    lists::name_streams(call, streams).map(Some)
}

/// `STREAM.LIST`.
pub fn streams(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let account = &call.account.account.name;
    let streams = cluster.meta.read_proposed_table(|table| table.configs(account))?;
    let (page, streams) = lists::streams_to_list(call, streams)?;
    let assigned: Vec<_> = cluster.read_latest_table(|table| {
        streams.iter().filter_map(|stream| table.get(account, &stream.name).cloned()).collect()
    });
    let mut listing = Listing::default();
    for one in &assigned {
        let offline = Offline::assigned(one).map(|offline| offline.reason);
        listing.add(cluster, &one.stream.config.name, &one.stream.group, offline);
    }
    let infos = listing.collect(cluster.clone(), format!("$JSC.SI.{account}"));
    call.answer_after(infos, |_, (infos, missing)| lists::list_streams(page, infos, missing))
        .map(Some)
}

/// The sorted names of a stream's assigned consumers.
fn consumers_of(
    cluster: &Arc<ClusterApi>,
    call: &Call<'_>,
    stream: &str,
) -> Result<Vec<String>, errors::ApiError> {
    cluster.meta.read_proposed_table(|table| {
        let known = table.get(&call.account.account.name, stream);
        let known = known.ok_or(errors::STREAM_NOT_FOUND)?;
        Ok(known.consumers.keys().cloned().collect())
    })?
}

/// `CONSUMER.NAMES.<stream>`.
pub fn name_consumers(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    lists::name_consumers(call, consumers_of(cluster, call, &call.name(2))?).map(Some)
}

/// `CONSUMER.LIST.<stream>`.
pub fn consumers(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let (account, stream) = (&call.account.account.name, call.name(2));
    let (mut page, names) = lists::consumers_to_list(call, consumers_of(cluster, call, &stream)?)?;
    let mut assigned: Vec<_> = cluster.read_latest_table(|table| {
        names.iter().filter_map(|name| table.consumer(account, &stream, name).cloned()).collect()
    });
    page.shorten(&mut assigned, |one| one.written.get().len());
    let mut listing = Listing::default();
    for one in &assigned {
        listing.add(cluster, &one.name, &one.group, Offline::consumer_reason(one));
    }
    let infos = listing.collect(cluster.clone(), format!("$JSC.CI.{account}.{stream}"));
    call.answer_after(infos, |_, (infos, missing)| lists::list_consumers(page, infos, missing))
        .map(Some)
}

/// `INFO`.
pub fn account_info(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let name = &call.account.account.name;
    let used = |one: &Assigned| account::Used {
        config: one.stream.config.clone(),
        consumers: one
            .consumers
            .values()
            .map(|consumer| consumer_replicas(&consumer.config, &one.stream.config))
            .collect(),
    };
    let streams: Vec<_> =
        cluster.meta.read_proposed_table(|table| table.of_account(name).map(used).collect())?;
    Ok(Some(account::describe(call, &streams)))
}
