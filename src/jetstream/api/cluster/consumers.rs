//! The assignments that the meta leader proposes for requests about consumers.

use super::ClusterApi;
use crate::config::accounts::AccountJetStream;
use crate::jetstream::api::Call;
use crate::jetstream::api::consumers::log_change;
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::assignment::{Assigned, ConsumerAssignment, consumer_replicas};
use crate::jetstream::plan::consumer_config::{self, Plan, Setting};
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::plan::table::{Change, Table};
use crate::model::api::CreateConsumerRequest;
use crate::model::{ConsumerConfig, RetentionPolicy, StreamConfig, Time};
use std::sync::Arc;

/// The length of a generated consumer name.
const NAME_LEN: usize = 8;

fn with_request(call: &Call<'_>, assignment: ConsumerAssignment) -> Arc<ConsumerAssignment> {
    Arc::new(ConsumerAssignment {
        client: Some(call.requester().for_proposal()),
        subject: String::from_utf8_lossy(&call.request.subject).into_owned(),
        reply: String::from_utf8_lossy(&call.request.reply).into_owned(),
        ..assignment
    })
}

/// Places or changes a consumer of the stream that was created at `since`. Its leader responds.
pub fn propose_create(
    cluster: &ClusterApi,
    call: &Call<'_>,
    request: CreateConsumerRequest,
    since: Time,
) -> Answer {
    let CreateConsumerRequest { stream_name, mut config, action, pedantic } = request;
    let account = call.account;
    let (account_name, created) = (&account.account.name, cluster.creation_time());
    // The cluster would keep the assignment of a direct consumer after its end.
    config.direct = false;
    let options = cluster.ctx.options.load_full();
    let read = |table: &Table| {
        let known =
            table.get(account_name, &stream_name).filter(|known| known.stream.created == since);
        let known = known.ok_or(errors::STREAM_NOT_FOUND)?;
        let (stream, limits) =
            (&known.stream.config, limits_for(&account.limits.load(), &config, known)?);
        let setting = Setting { stream, server: &options.limits, account: &limits, pedantic };
        let with_siblings = consumer_config::needs_siblings(&setting, known.consumers.len());
        let all = known.consumer_configs(consumer_config::name(&config), with_siblings);
        Ok((stream.clone(), limits, all))
    };
    let check = |(stream, limits, all): &(Arc<StreamConfig>, AccountJetStream, Vec<_>)| {
        let setting = Setting { stream, server: &options.limits, account: limits, pedantic };
        let is_bound = |subject: &str| account.account.has_interest(subject.as_bytes());
        consumer_config::plan(config.clone(), action, &setting, all, is_bound)
    };
    cluster.meta.check_and_decide(read, check, |table, plan| {
        let known = table.get(account_name, &stream_name).ok_or(errors::STREAM_NOT_FOUND)?;
        let stream = &*known.stream.config;
        let assignment = match plan {
            Plan::Change(name, config) => {
                let consumer = known.consumers.get(&name).ok_or(errors::CONSUMER_NOT_FOUND)?;
                if cluster.node.is_without_server(&consumer.group) {
                    return Err(errors::CONSUMER_OFFLINE);
                }
                if let Some(reason) = Offline::consumer_reason(consumer) {
                    return Err(errors::consumer_offline_reason(reason));
                }
                let scales = consumer_replicas(&config, stream)
                    != consumer_replicas(&consumer.config, stream);
                let mut changed = consumer.without_request().with_config(config);
                if scales
                    && let Some(group) =
                        cluster.meta.planner().consumer_group(&changed, &known.stream, &[])
                {
                    let (before, after) = (consumer.group.target().0, group.target().0);
                    cluster
                        .meta
                        .planner()
                        .placer(table, |placer| placer.check_scaling(before, after, 1))?;
                    changed.group = group;
                }
                log_change(call, &stream_name, &consumer.config, Some(&changed.config));
                changed
            }
            Plan::New(config) => {
                let mut rng = cluster.ctx.hub.rng();
                let mut name = consumer_config::name(&config).to_owned();
                while name.is_empty() || known.consumers.contains_key(&name) {
                    name = rng.letters(NAME_LEN);
                }
                let group = cluster.meta.planner().new_group(table, known, &config)?;
                let (client, place) = (call.requester(), (&*stream_name, &*name));
                // An interest stream tells its newcomers by this time, whatever the clocks have done.
                let created = match stream.retention {
                    RetentionPolicy::Interest if created.unix_ns() <= known.newest_ns => {
                        Time::from_unix_ns(known.newest_ns.saturating_add(1))
                    }
                    _ => created,
                };
                ConsumerAssignment::new(client, created, place, config, group)
            }
        };
        Ok(vec![Change::Consumer(with_request(call, assignment))])
    })?;
    call.answer_later()
}

/// The limits of the tier that a consumer belongs to by its own replicas. Fails if an update would
/// move the consumer to a full tier.
fn limits_for(
    account: &AccountJetStream,
    config: &ConsumerConfig,
    known: &Assigned,
) -> Result<AccountJetStream, ApiError> {
    let tier = |config: &ConsumerConfig| consumer_replicas(config, &known.stream.config);
    let mut limits = account.tier(tier(config) as i64).ok_or(errors::NO_LIMITS)?.clone();
    if !account.tiers.is_empty() && limits.max_consumers > 0 {
        let counted =
            known.consumers.values().filter(|one| consumer_config::is_counted(&one.config));
        let same = counted.clone().filter(|one| tier(&one.config) == tier(config)).count() as i64;
        let old = known.consumers.get(consumer_config::name(config));
        let moves = old.is_some_and(|old| tier(&old.config) != tier(config));
        if moves && consumer_config::is_counted(config) && same >= limits.max_consumers {
            return Err(errors::MAXIMUM_CONSUMERS_LIMIT);
        }
        // The limit is compared with all consumers of the stream, but those of other tiers do not
        // count.
        limits.max_consumers = limits.max_consumers.saturating_add(counted.count() as i64 - same);
    }
    Ok(limits)
}

/// Removes a consumer's assignment. Its leader responds.
pub fn propose_delete(cluster: &ClusterApi, call: &Call<'_>, stream: &str, name: &str) -> Answer {
    let account = &call.account.account.name;
    cluster.meta.decide(|table| {
        let known = table.get(account, stream).ok_or(errors::STREAM_NOT_FOUND)?;
        let consumer = known.consumers.get(name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        log_change(call, stream, &consumer.config, None);
        Ok(vec![Change::ConsumerGone(with_request(call, ConsumerAssignment::clone(consumer)))])
    })?;
    call.answer_later()
}

/// Assigns the configuration that `change` makes of the current one. The caller responds.
pub fn propose_config(
    cluster: &ClusterApi,
    call: &Call<'_>,
    stream: &str,
    name: &str,
    change: impl FnOnce(&ConsumerConfig) -> ConsumerConfig,
) -> Result<(), ApiError> {
    let account = &call.account.account.name;
    cluster.meta.decide(|table| {
        let known = table.get(account, stream).ok_or(errors::STREAM_NOT_FOUND)?;
        let consumer = known.consumers.get(name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        if let Some(reason) = Offline::consumer_reason(consumer) {
            return Err(errors::consumer_offline_reason(reason));
        }
        let new = consumer.without_request();
        Ok(vec![Change::Consumer(Arc::new(new.with_config(change(&consumer.config))))])
    })
}
