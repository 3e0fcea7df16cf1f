//! The meta leader's handlers that create, update and delete consumers.

use super::{Cluster, Decision};
use crate::config::accounts::AccountJetStream;
use crate::jetstream::api::consumers::{
    self, CreateConsumerRequest, PauseRequest, check_identity, make_durable,
};
use crate::jetstream::api::{Call, Outcome};
use crate::jetstream::cluster::assignment::{
    Assigned, ConsumerAssignment, RaftGroup, consumer_replicas,
};
use crate::jetstream::cluster::placement::{group_name, shuffle};
use crate::jetstream::cluster::table::{Change, Table};
use crate::jetstream::consumer::config::{self, Plan, Setting};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::stream::Offline;
use crate::jetstream::stream::identity;
use crate::model::{ConsumerConfig, StorageType, StreamConfig, Time};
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
pub fn create(cluster: &Arc<Cluster>, call: &Call<'_>, is_enough: bool) -> Outcome {
    if let Ok(request) = CreateConsumerRequest::read(call)
        && request.config.direct
    {
        let (account, stream) = (&call.account.account.name, &request.stream_name);
        let known = cluster.read_latest_table(|table| {
            table.get(account, stream).map(|one| one.stream.config.clone())
        });
        // Only the meta leader knows all consumers that count towards a limit.
        let is_counted = |stream: &StreamConfig| {
            config::is_counted(&request.config)
                && config::is_limited(stream, &call.account.limits.load())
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

fn propose_consumer(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    let request = CreateConsumerRequest::read(call)?;
    let CreateConsumerRequest { stream_name, mut config, action, pedantic } = request;
    if config.direct && config.sourcing && !config.name.is_empty() {
        make_durable(&mut config);
    }
    let account = call.account;
    let (account_name, created) = (&account.account.name, Time::from_unix_ns(cluster.ctx.now_ns()));
    let since = cluster
        .read_proposed_table(|table| Some(table.get(account_name, &stream_name)?.stream.created))?;
    let since = since.ok_or(errors::STREAM_NOT_FOUND)?;
    check_identity(call, &config, &identity(since))?;
    // The cluster would keep the assignment of a direct consumer after its end.
    config.direct = false;
    let read = |table: &Table| {
        let known =
            table.get(account_name, &stream_name).filter(|known| known.stream.created == since);
        let known = known.ok_or(errors::STREAM_NOT_FOUND)?;
        let named = |(name, one): (&String, &Arc<ConsumerAssignment>)| {
            let is_named = !one.config.name.is_empty() || !one.config.durable_name.is_empty();
            (name.clone(), if is_named { one.config.clone() } else { Arc::new(one.named_config()) })
        };
        let all: Vec<_> = known.consumers.iter().map(named).collect();
        Ok((known.stream.config.clone(), limits_for(&account.limits.load(), &config, known)?, all))
    };
    let check = |(stream, limits, all): &(Arc<StreamConfig>, AccountJetStream, Vec<_>)| {
        let options = cluster.ctx.options.load();
        let setting = Setting { stream, server: &options.limits, account: limits, pedantic };
        let is_bound = |subject: &str| account.account.has_interest(subject.as_bytes());
        config::plan(config.clone(), action, &setting, all, is_bound)
    };
    cluster.check_and_decide(read, check, |table, plan| {
        let known = table.get(account_name, &stream_name).ok_or(errors::STREAM_NOT_FOUND)?;
        let stream = &*known.stream.config;
        let assignment = match plan {
            Plan::Change(name, config) => {
                let consumer = known.consumers.get(&name).ok_or(errors::CONSUMER_NOT_FOUND)?;
                if cluster.peers.all_offline(&consumer.group.peers) {
                    return Err(errors::CONSUMER_OFFLINE);
                }
                if let Some(reason) = Offline::consumer_reason(consumer) {
                    return Err(errors::consumer_offline_reason(reason));
                }
                let scales = consumer_replicas(&config, stream)
                    != consumer_replicas(&consumer.config, stream);
                let mut changed = consumer.without_request().with_config(config);
                if scales && let Some(group) = cluster.consumer_group(&changed, &known.stream, &[])
                {
                    let (before, after) = (consumer.group.target().0, group.target().0);
                    cluster.placer(table, |placer| placer.check_scaling(before, after, 1))?;
                    changed.group = group;
                }
                changed
            }
            Plan::New(config) => {
                let mut rng = cluster.ctx.hub.rng();
                let mut name = config::name(&config).to_owned();
                while name.is_empty() || known.consumers.contains_key(&name) {
                    name = rng.letters(NAME_LEN);
                }
                let group = new_group(cluster, table, known, &config)?;
                let (client, place) = (call.requester(), (&*stream_name, &*name));
                ConsumerAssignment::new(client, created, place, config, group)
            }
        };
        Ok(vec![Change::Consumer(with_request(call, assignment))])
    })?;
    Ok(None)
}

/// The limits of the tier that a consumer belongs to by its own replicas.
fn limits_for(
    account: &AccountJetStream,
    config: &ConsumerConfig,
    known: &Assigned,
) -> Result<AccountJetStream, ApiError> {
    let tier = |config: &ConsumerConfig| consumer_replicas(config, &known.stream.config);
    let mut limits = account.tier(tier(config) as i64).ok_or(errors::NO_LIMITS)?.clone();
    if !account.tiers.is_empty() && limits.max_consumers > 0 {
        // The limit is compared with all consumers of the stream, but those of other tiers do not
        // count.
        let others = known
            .consumers
            .values()
            .filter(|one| config::is_counted(&one.config) && tier(&one.config) != tier(config));
        limits.max_consumers = limits.max_consumers.saturating_add(others.count() as i64);
    }
    Ok(limits)
}

/// The peers of a new consumer: some of its stream's, first those that are up and have the
/// messages.
pub(super) fn new_group(
    cluster: &Cluster,
    table: &Table,
    known: &Assigned,
    config: &ConsumerConfig,
) -> Result<RaftGroup, ApiError> {
    let (stream, rng) = (&known.stream, &mut cluster.ctx.hub.rng());
    let is_down = |peer: &String| cluster.peers.all_offline([peer]);
    let is_empty = |peer: &String| {
        stream.group.desired.as_ref().is_some_and(|desired| !desired.members.contains(peer))
    };
    let mut peers = stream.group.peers.clone();
    shuffle(&mut peers, rng);
    cluster.placer(table, |placer| {
        peers.sort_by_cached_key(|peer| {
            let is_leaving = !stream.consumer_hosts().contains(peer);
            (is_down(peer), is_empty(peer), placer.is_unreachable(peer), is_leaving)
        });
    });
    peers.truncate(consumer_replicas(config, &stream.config));
    let has_quorum = peers.iter().filter(|peer| !is_down(peer)).count() > peers.len() / 2;
    if !has_quorum
        || peers.len() > 1
            && cluster.placer(table, |placer| peers.iter().any(|peer| placer.is_full(peer)))
    {
        return Err(errors::INSUFFICIENT_RESOURCES);
    }
    let store = if config.mem_storage { StorageType::Memory } else { stream.config.storage };
    Ok(RaftGroup {
        name: group_name('C', peers.len(), store, rng),
        preferred: peers.first().cloned().unwrap_or_default(),
        peers,
        store,
        cluster: stream.group.cluster.clone(),
        ..RaftGroup::default()
    })
}

/// `CONSUMER.DELETE.<stream>.<consumer>`.
pub fn delete(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    call.no_body()?;
    let (account, stream, name) = (&call.account.account.name, call.name(2), call.name(3));
    cluster.decide(|table| {
        let known = table.get(account, &stream).ok_or(errors::STREAM_NOT_FOUND)?;
        let consumer = known.consumers.get(&name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        Ok(vec![Change::ConsumerGone(with_request(call, ConsumerAssignment::clone(consumer)))])
    })?;
    Ok(None)
}

/// `CONSUMER.PAUSE.<stream>.<consumer>`.
pub fn pause(cluster: &Arc<Cluster>, call: &Call<'_>) -> Decision {
    let request: PauseRequest = call.optional_body()?;
    let (account, stream, name) = (&call.account.account.name, call.name(2), call.name(3));
    cluster.decide(|table| {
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
