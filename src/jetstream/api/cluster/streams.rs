//! The assignments that the meta leader proposes for requests about streams. The stream's leader
//! responds once one is applied.

use super::ClusterApi;
use crate::jetstream::api::Call;
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::plan::catalog::Catalog;
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::plan::stream_config::{self, Creation, Setting, check_restore};
use crate::jetstream::plan::table::{Change, Table};
use crate::jetstream::stream::JsAccount;
use crate::model::{StreamConfig, StreamState};
use std::sync::Arc;

/// Attaches the request to an assignment, so that the stream's leader can respond.
fn with_request(call: &Call<'_>, assignment: StreamAssignment) -> Arc<StreamAssignment> {
    Arc::new(StreamAssignment {
        client: Some(call.requester().for_proposal()),
        subject: String::from_utf8_lossy(&call.request.subject).into_owned(),
        reply: String::from_utf8_lossy(&call.request.reply).into_owned(),
        ..assignment
    })
}

/// Places a new stream, or repeats the assignment of an identical one.
pub fn propose_create(
    cluster: &ClusterApi,
    call: &Call<'_>,
    config: &StreamConfig,
    pedantic: bool,
) -> Answer {
    let (account, name, client) = (call.account, config.name.clone(), call.requester());
    let created = cluster.creation_time();
    let read = |table: &Table| Ok(table.configs(&account.account.name));
    let check = |streams: &Arc<Catalog>| {
        account.check_among(streams, pedantic, |setting| {
            stream_config::check_create(config.clone(), setting)
        })
    };
    cluster.meta.check_and_decide(read, check, |table, creation| {
        let assignment = match creation {
            Creation::Same => {
                let known = table.get(&account.account.name, &name);
                StreamAssignment::clone(&known.ok_or(errors::STREAM_NOT_FOUND)?.stream)
            }
            Creation::New(config) => {
                let mut rng = cluster.ctx.hub.rng();
                let group = cluster
                    .meta
                    .planner()
                    .placer(table, |placer| placer.group(&client, &config, &mut rng))?;
                let new = StreamAssignment::new(client.clone(), created, *config, group);
                StreamAssignment { sync: cluster.node.inbox("SYNC"), ..new }
            }
        };
        Ok(vec![Change::Stream(with_request(call, assignment))])
    })?;
    call.answer_later()
}

/// Places a stream of which one server receives the archive and replicates its content.
pub fn propose_restore(cluster: &ClusterApi, call: &Call<'_>, config: &StreamConfig) -> Answer {
    let client = call.requester();
    let (account, created) = (call.account, cluster.creation_time());
    let read = |table: &Table| Ok(table.configs(&account.account.name));
    let check = |streams: &Arc<Catalog>| {
        account.check_among(streams, false, |setting| check_restore(config.clone(), setting))
    };
    cluster.meta.check_and_decide(read, check, |table, config| {
        let mut rng = cluster.ctx.hub.rng();
        let group = cluster
            .meta
            .planner()
            .placer(table, |placer| placer.group(&client, &config, &mut rng))?;
        let new = StreamAssignment::new(client.clone(), created, config, group);
        let restore = Some(StreamState::default());
        let assignment = StreamAssignment { sync: cluster.node.inbox("SYNC"), restore, ..new };
        Ok(vec![Change::Stream(with_request(call, assignment))])
    })?;
    call.log_change("restores", "stream", &[&config.name]);
    call.answer_later()
}

/// Assigns the configuration that `check` returns, given the current one.
pub fn propose_update(
    cluster: &ClusterApi,
    call: &Call<'_>,
    name: &str,
    pedantic: bool,
    check: impl Fn(Result<Arc<StreamConfig>, ApiError>, &Setting<'_>) -> Result<StreamConfig, ApiError>,
) -> Answer {
    let account = call.account;
    let read = |table: &Table| {
        let known = table.get(&account.account.name, name).map(|known| &known.stream);
        let old = known.ok_or(errors::STREAM_NOT_FOUND).and_then(|stream| {
            if cluster.node.is_without_server(&stream.group) {
                return Err(errors::STREAM_OFFLINE);
            }
            match Offline::stream_reason(stream) {
                Some(reason) => Err(errors::stream_offline_reason(reason)),
                None => Ok(stream.config.clone()),
            }
        });
        Ok((table.configs(&account.account.name), old))
    };
    let check = |(streams, old): &(Arc<Catalog>, Result<Arc<StreamConfig>, ApiError>)| {
        account.check_among(streams, pedantic, |setting| check(old.clone(), setting))
    };
    cluster.meta.check_and_decide(read, check, |table, new| {
        let known = table.get(&account.account.name, name).ok_or(errors::STREAM_NOT_FOUND)?;
        // The update would end the restore, and leave the stream on the server that takes the archive.
        if known.stream.restore.is_some()
            && known.stream.group.peers.len() == 1
            && known.stream.replicas() > 1
        {
            return Err(errors::stream_update(
                "stream is being restored, wait for that or delete it",
            ));
        }
        let old = &known.stream.config;
        let consumers = known.consumers.iter().map(|(name, one)| (&**name, &*one.config));
        stream_config::check_consumers(old, &new, consumers)?;
        let consumers = known.consumers.values().map(|one| &*one.config);
        stream_config::check_consumer_tiers(&new, old, &account.limits.load(), consumers)?;
        let group =
            cluster.meta.planner().updated_group(table, &known.stream, &new, &call.requester())?;
        cluster.meta.planner().placer(table, |placer| placer.check_growth(&known.stream, &new))?;
        let mut assignment =
            StreamAssignment { group, restore: None, ..known.stream.without_request() };
        if assignment.sync.is_empty() {
            assignment.sync = cluster.node.inbox("SYNC");
        }
        Ok(vec![Change::StreamUpdate(with_request(call, assignment.with_config(new)))])
    })?;
    call.log_change("updates", "stream", &[name]);
    call.answer_later()
}

/// Removes a stream's assignment, or has its servers delete it first.
pub fn propose_delete(cluster: &ClusterApi, call: &Call<'_>, name: &str) -> Answer {
    let account = &call.account.account.name;
    cluster.meta.decide(|table| {
        let known = table.get(account, name).ok_or(errors::STREAM_NOT_FOUND)?;
        let asked = with_request(call, StreamAssignment::clone(&known.stream));
        Ok(vec![cluster.meta.planner().deletion(Arc::unwrap_or_clone(asked))?])
    })?;
    call.log_change("deletes", "stream", &[name]);
    call.answer_later()
}

/// Undoes a stream's pending move or scaling.
pub fn propose_cancel_move(cluster: &ClusterApi, call: &Call<'_>, name: &str) -> Answer {
    cluster.meta.decide(|table| {
        let known = table.get(&call.account.account.name, name).ok_or(errors::STREAM_NOT_FOUND)?;
        let assignment = cancelled(cluster, call.account, table, &known.stream)?;
        Ok(vec![Change::StreamUpdate(with_request(call, assignment))])
    })?;
    call.answer_later()
}

/// The assignment that undoes a stream's pending changes, if the account's limits allow that.
pub(super) fn cancelled(
    cluster: &ClusterApi,
    account: &JsAccount,
    table: &Table,
    stream: &StreamAssignment,
) -> Result<StreamAssignment, ApiError> {
    let cancelled = cluster.meta.planner().cancelled(stream)?;
    account.check_among(&table.configs(stream.account()), false, |setting| {
        stream_config::check_cancellation(&cancelled.config, &stream.config, setting)
    })?;
    if let Some(known) = table.get(stream.account(), &stream.config.name) {
        let (limits, all) =
            (account.limits.load(), known.consumers.values().map(|one| &*one.config));
        stream_config::check_consumer_tiers(&cancelled.config, &stream.config, &limits, all)?;
    }
    Ok(cancelled)
}
