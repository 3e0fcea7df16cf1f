//! Creates, updates and deletes streams. The meta leader validates the request and proposes an
//! assignment; the stream's leader responds once it is applied.

use super::{ClusterApi, Decision};
use crate::jetstream::api::{self, Call};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::plan::stream_config::{self, Creation, check_restore};
use crate::jetstream::plan::table::{Change, Table};
use crate::jetstream::stream::JsAccount;
use crate::model::{StreamConfig, StreamState, Time};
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

/// `STREAM.CREATE.<stream>`.
pub fn create(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let (config, pedantic) = api::streams::config(call)?;
    if config.name != call.name(2) {
        return Err(errors::STREAM_MISMATCH);
    }
    let (account, name, client) = (call.account, config.name.clone(), call.requester());
    let created = Time::from_unix_ns(cluster.ctx.now_ns());
    let read = |table: &Table| Ok(table.configs(&account.account.name));
    let check = |streams: &Vec<_>| {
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
    Ok(None)
}

/// `STREAM.RESTORE.<stream>`: one server receives the archive and replicates its content.
pub fn restore(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let (config, client) = (api::restore::requested(call)?, call.requester());
    let (account, created) = (call.account, Time::from_unix_ns(cluster.ctx.now_ns()));
    let read = |table: &Table| Ok(table.configs(&account.account.name));
    let check = |streams: &Vec<_>| {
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
    Ok(None)
}

/// `STREAM.UPDATE.<stream>`.
pub fn update(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let (config, pedantic) = api::streams::config(call)?;
    let (account, name) = (call.account, call.name(2));
    let read = |table: &Table| {
        let known = table.get(&account.account.name, &name).map(|known| &known.stream);
        let old = known.ok_or(errors::STREAM_NOT_FOUND).and_then(|stream| {
            if cluster.node.peers().all_offline(&stream.group.peers) {
                return Err(errors::STREAM_OFFLINE);
            }
            match Offline::stream_reason(stream) {
                Some(reason) => Err(errors::stream_offline_reason(reason)),
                None => Ok(stream.config.clone()),
            }
        });
        Ok((table.configs(&account.account.name), old))
    };
    let check = |(streams, old): &(Vec<_>, Result<Arc<StreamConfig>, ApiError>)| {
        account.check_among(streams, pedantic, |setting| {
            let mut config = stream_config::check(config.clone(), setting)?;
            if config.name != name {
                return Err(errors::STREAM_MISMATCH);
            }
            let old = old.clone()?;
            metadata::set_stream_level(&mut config);
            stream_config::check_scaling(&config, &old, setting)?;
            stream_config::check_update(&old, config, setting)
        })
    };
    cluster.meta.check_and_decide(read, check, |table, new| {
        let known = table.get(&account.account.name, &name).ok_or(errors::STREAM_NOT_FOUND)?;
        let old = &known.stream.config;
        let consumers = known.consumers.iter().map(|(name, one)| (&**name, &*one.config));
        stream_config::check_consumers(old, &new, consumers)?;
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
    Ok(None)
}

/// `STREAM.DELETE.<stream>`.
pub fn delete(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    call.no_body()?;
    let (account, name) = (&call.account.account.name, call.name(2));
    cluster.meta.decide(|table| {
        let known = table.get(account, &name).ok_or(errors::STREAM_NOT_FOUND)?;
        Ok(vec![Change::StreamGone(with_request(call, StreamAssignment::clone(&known.stream)))])
    })?;
    Ok(None)
}

/// `STREAM.CANCEL_MOVE.<stream>`.
pub fn cancel_move(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    cluster.meta.decide(|table| {
        let known =
            table.get(&call.account.account.name, &call.name(2)).ok_or(errors::STREAM_NOT_FOUND)?;
        let assignment = cancelled(cluster, call.account, table, &known.stream)?;
        Ok(vec![Change::StreamUpdate(with_request(call, assignment))])
    })?;
    Ok(None)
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
    Ok(cancelled)
}
