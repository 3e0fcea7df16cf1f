//! Lists of the streams and consumers on all servers.

use super::{Cluster, Decision};
use crate::base::json;
use crate::jetstream::api::lists::{self, Missing};
use crate::jetstream::api::{Call, account};
use crate::jetstream::cluster::assignment::{Assigned, RaftGroup, consumer_replicas};
use crate::jetstream::errors;
use crate::jetstream::stream::Offline;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The fields that identify a stream or consumer info response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Described {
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

impl Cluster {
    /// Requests each asset's info from its leader at `<subject>.<name>`. An asset is given as name,
    /// group and offline reason. Returns the infos sorted by name, and the missing assets. Blocks.
    fn describe<'a>(
        &self,
        assets: impl Iterator<Item = (&'a str, &'a RaftGroup, Option<String>)>,
        subject: &str,
    ) -> (Vec<Box<RawValue>>, Missing) {
        let (mut found, mut missing, mut awaited) =
            (BTreeMap::new(), Missing::default(), BTreeSet::new());
        for (name, group, reason) in assets {
            match reason {
                Some(reason) => missing.add(name, reason),
                None if self.peers.all_offline(&group.peers) => missing.names.push(name.to_owned()),
                None => _ = awaited.insert(name),
            }
        }
        let subjects: Vec<_> = awaited.iter().map(|name| format!("{subject}.{name}")).collect();
        if !subjects.is_empty() {
            self.ask(&subjects, b"", |answer| {
                let Described { name, config, offline_reason } =
                    json::from_slice(answer).unwrap_or_default();
                let name = if name.is_empty() { config.name } else { name };
                if let Ok(text) =
                    RawValue::from_string(String::from_utf8_lossy(answer).into_owned())
                    && awaited.remove(&*name)
                {
                    match offline_reason.is_empty() {
                        true => _ = found.insert(name, text),
                        false => missing.add(&name, offline_reason),
                    }
                }
                awaited.is_empty()
            });
        }
        missing.names.extend(awaited.into_iter().map(str::to_owned));
        missing.names.sort();
        (found.into_values().collect(), missing)
    }
}

/// `STREAM.NAMES`.
pub fn name_streams(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    let streams = cluster.look(|table| table.configs(&call.account.account.name))?;
    lists::name_streams(call, streams).map(Some)
}

/// `STREAM.LIST`.
pub fn streams(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    let account = &call.account.account.name;
    let streams = cluster.look(|table| table.configs(account))?;
    let answer = lists::list_streams(call, streams, |streams| {
        let page = cluster.look_anywhere(|table| {
            streams
                .iter()
                .filter_map(|stream| table.get(account, &stream.name).cloned())
                .collect::<Vec<_>>()
        });
        let assets = page.iter().map(|one| {
            (
                &*one.stream.config.name,
                &one.stream.group,
                Offline::assigned(one).map(|offline| offline.reason),
            )
        });
        cluster.describe(assets, &format!("$JSC.SI.{account}"))
    });
    answer.map(Some)
}

/// The sorted names of a stream's assigned consumers.
fn consumers_of(
    cluster: &Arc<Cluster>,
    call: &Call<'_>,
    stream: &str,
) -> Result<Vec<String>, errors::ApiError> {
    cluster.look(|table| {
        let known = table.get(&call.account.account.name, stream);
        let known = known.ok_or(errors::STREAM_NOT_FOUND)?;
        Ok(known.consumers.keys().cloned().collect())
    })?
}

/// `CONSUMER.NAMES.<stream>`.
pub fn name_consumers(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    lists::name_consumers(call, consumers_of(cluster, call, &call.name(2))?).map(Some)
}

/// `CONSUMER.LIST.<stream>`.
pub fn consumers(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    let (account, stream) = (&call.account.account.name, call.name(2));
    let answer =
        lists::list_consumers(call, consumers_of(cluster, call, &stream)?, |names: Vec<String>| {
            let page = cluster.look_anywhere(|table| {
                names
                    .iter()
                    .filter_map(|name| table.consumer(account, &stream, name).cloned())
                    .collect::<Vec<_>>()
            });
            let assets =
                page.iter().map(|one| (&*one.name, &one.group, Offline::consumer_reason(one)));
            cluster.describe(assets, &format!("$JSC.CI.{account}.{stream}"))
        });
    answer.map(Some)
}

/// `INFO`.
pub fn account_info(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    let name = &call.account.account.name;
    let used = |one: &Assigned| account::Used {
        config: one.stream.config.clone(),
        consumers: one
            .consumers
            .values()
            .map(|consumer| consumer_replicas(&consumer.config, &one.stream.config))
            .collect(),
    };
    let streams: Vec<_> = cluster.look(|table| table.of_account(name).map(used).collect())?;
    Ok(Some(account::describe(call, &streams)))
}
