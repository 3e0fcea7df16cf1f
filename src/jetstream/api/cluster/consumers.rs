//! The meta leader's handlers that create, update and delete consumers.

use super::{ClusterApi, Decision};
use crate::config::accounts::AccountJetStream;
use crate::jetstream::api::consumers::{
    self, CreateConsumerRequest, PauseRequest, check_identity, make_durable,
};
use crate::jetstream::api::{Call, Outcome};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::assignment::{Assigned, ConsumerAssignment, consumer_replicas};
use crate::jetstream::plan::consumer_config::{self, Plan, Setting};
use crate::jetstream::plan::offline::Offline;
use crate::jetstream::plan::table::{Change, Table};
use crate::jetstream::stream::identity;
use crate::model::{ConsumerConfig, StreamConfig, Time};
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

/// `CONSUMER.CREATE` and `CONSUMER.DURABLE.CREATE`. The ephemeral consumers of mirrors and sources
/// bypass the meta group and exist only on the server that led the stream when they began.
pub fn create(cluster: &Arc<ClusterApi>, call: &Call<'_>, is_enough: bool) -> Outcome {
    if let Ok(request) = CreateConsumerRequest::read(call)
        && request.config.direct
    {
        let (account, stream) = (&call.account.account.name, &request.stream_name);
        let known = cluster.read_latest_table(|table| {
            table.get(account, stream).map(|one| one.stream.config.clone())
        });
        // Only the meta leader knows all consumers that count towards a limit.
        let is_counted = |stream: &StreamConfig| {
            consumer_config::is_counted(&request.config)
                && consumer_config::is_limited(stream, &call.account.limits.load())
        };
        if known.is_some_and(|known| request.is_transient(known.retention) && !is_counted(&known)) {
            return match call.account.stream(stream) {
                Ok(stream) if stream.leads() => Outcome::Answer(consumers::create(call)),
                // A source waits long for its answer, so it must not get lost in an election.
                Ok(stream) if stream.group().is_some_and(|it| it.awaits_leader()) => Outcome::Again,
                _ => Outcome::Silence,
            };
        }
    }
    cluster.decide_as_leader(call, is_enough, propose_consumer)
}

fn propose_consumer(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let request = CreateConsumerRequest::read(call)?;
    let CreateConsumerRequest { stream_name, mut config, action, pedantic } = request;
    if config.direct && config.sourcing && !config.name.is_empty() {
        make_durable(&mut config);
    }
    let account = call.account;
    let (account_name, created) = (&account.account.name, Time::from_unix_ns(cluster.ctx.now_ns()));
    let since = cluster
        .meta
        .read_proposed_table(|table| Some(table.get(account_name, &stream_name)?.stream.created))?;
    let since = since.ok_or(errors::STREAM_NOT_FOUND)?;
    check_identity(call, &config, &identity(since))?;
    // The cluster would keep the assignment of a direct consumer after its end.
    config.direct = false;
    let read = |table: &Table| {
        let known =
            table.get(account_name, &stream_name).filter(|known| known.stream.created == since);
        let known = known.ok_or(errors::STREAM_NOT_FOUND)?;
        let all = known.consumer_configs(consumer_config::name(&config));
        Ok((known.stream.config.clone(), limits_for(&account.limits.load(), &config, known)?, all))
    };
    let check = |(stream, limits, all): &(Arc<StreamConfig>, AccountJetStream, Vec<_>)| {
        let options = cluster.ctx.options.load();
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
                if cluster.node.peers().all_offline(&consumer.group.peers) {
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
                ConsumerAssignment::new(client, created, place, config, group)
            }
        };
        Ok(vec![Change::Consumer(with_request(call, assignment))])
    })?;
    Ok(None)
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

/// `CONSUMER.DELETE.<stream>.<consumer>`.
pub fn delete(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    call.no_body()?;
    let (account, stream, name) = (&call.account.account.name, call.name(2), call.name(3));
    cluster.meta.decide(|table| {
        let known = table.get(account, &stream).ok_or(errors::STREAM_NOT_FOUND)?;
        let consumer = known.consumers.get(&name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        Ok(vec![Change::ConsumerGone(with_request(call, ConsumerAssignment::clone(consumer)))])
    })?;
    Ok(None)
}

/// `CONSUMER.PAUSE.<stream>.<consumer>`.
pub fn pause(cluster: &Arc<ClusterApi>, call: &Call<'_>) -> Decision {
    let request: PauseRequest = call.optional_body()?;
    let (account, stream, name) = (&call.account.account.name, call.name(2), call.name(3));
    cluster.meta.decide(|table| {
        let known = table.get(account, &stream).ok_or(errors::STREAM_NOT_FOUND)?;
        let consumer = known.consumers.get(&name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        if let Some(reason) = Offline::consumer_reason(consumer) {
            return Err(errors::consumer_offline_reason(reason));
        }
        let new = consumer.without_request();
        Ok(vec![Change::Consumer(Arc::new(new.with_config(request.apply(&consumer.config))))])
    })?;
    Ok(Some(request.answer(cluster.ctx.now_ns())))
}
