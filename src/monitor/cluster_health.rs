//! `/healthz` for clustered JetStream: whether the streams and consumers assigned to this server
//! are running and caught up.

use super::Monitor;
use super::healthz::{Asked, Finding, Problem};
use crate::jetstream::consumer::StreamExt;
use crate::jetstream::group::{Group, Health, ReplicaLifecycle, ReplicaState};
use crate::jetstream::meta::Cluster;
use crate::jetstream::plan::assignment::{Assigned, RaftGroup};
use crate::jetstream::plan::lifecycle::Lifecycle;
use crate::jetstream::plan::table::Table;
use crate::jetstream::{JetStream, JsAccount};
use std::sync::Arc;
use std::time::Duration;

/// How long after its creation a stream or consumer may still be about to start.
const STARTING_NS: u64 = 5_000_000_000;

/// A joining replica without progress for this long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// Why the meta group is unhealthy, if it is.
fn meta(cluster: &Cluster) -> Option<&'static str> {
    let Some(status) = cluster.node.meta_group().map(|group| group.status()) else {
        return Some("JetStream meta layer is not running");
    };
    let is_recovering = match cluster.node.lifecycle() {
        Lifecycle::Replaying { .. } => true,
        Lifecycle::CatchingUp { .. } => status.leader.is_some(),
        _ => false,
    };
    if !status.is_open {
        Some("JetStream meta layer is not running")
    } else if is_recovering {
        Some("JetStream is still recovering meta layer")
    } else if status.leader.is_none() {
        Some("JetStream has not established contact with a meta leader")
    } else if !status.is_healthy {
        Some("JetStream is not current with the meta leader")
    } else {
        None
    }
}

/// For whom a group waits although a majority of it is up, if it does.
fn wait(cluster: &Cluster, group: Option<&Group>) -> Option<String> {
    cluster.describe_wait(group.filter(|group| group.health().has_doubt)?)
}

/// Why an asset's Raft group is unhealthy, if it is. Unreplicated assets need no group.
fn group(group: Option<Arc<Group>>, is_replicated: bool) -> Option<&'static str> {
    let health = match group {
        _ if !is_replicated => return None,
        Some(group) => group.health(),
        None => return Some("group node missing"),
    };
    match (health.is_open, health.is_healthy) {
        (false, _) => Some("node write error: log is closed"),
        (_, false) => Some("group node unhealthy"),
        _ => None,
    }
}

/// Whether a new consumer's group may still be electing its first leader. Clients create consumers
/// all the time, so that is no fault.
fn is_starting(group: &Group, account: &JsAccount) -> bool {
    let age = account.ctx.hub.env.clock().now().since(group.created);
    group.is_new && age.as_nanos() < STARTING_NS.into() && group.health().is_open
}

/// Whether a stream that was created during this server's run is being opened, or awaits its first leader.
fn is_being_created(
    account: &JsAccount,
    one: &Assigned,
    cluster: &Cluster,
    is_applying: bool,
) -> bool {
    let age_ns = account.ctx.now_ns().abs_diff(one.stream.created.unix_ns());
    let now = account.ctx.hub.env.clock().now();
    let uptime = cluster.node.meta_group().map_or(Duration::ZERO, |meta| now.since(meta.created));
    if age_ns >= STARTING_NS || uptime.as_nanos() <= age_ns.into() {
        return false;
    }
    match account.stream(&one.stream.config.name).ok().and_then(|stream| stream.replica()?.group())
    {
        Some(group) => is_starting(&group, account) && group.status().applied == 0,
        None => is_applying,
    }
}

/// Whether a replica is on its way into a group that moves or scales up, while all former peers still
/// hold the data. `is_applying` means that this server is carrying out an entry of the meta group.
fn is_joining(
    assigned: &RaftGroup,
    replica: Option<&ReplicaLifecycle>,
    cluster: &Cluster,
    is_applying: bool,
) -> bool {
    if replica.is_some_and(|replica| replica.is_damaged() || replica.has_failed()) {
        return false;
    }
    // The leader counts a member once it has the log, which is before it learns what to apply.
    let is_about_to_apply = replica.and_then(ReplicaLifecycle::group).is_some_and(|group| {
        group.is_progressing(STUCK_AFTER)
            && matches!(group.health(), Health { is_open: true, is_newcomer: true, .. })
    });
    let Some(desired) = &assigned.desired else { return is_about_to_apply && !assigned.scale_up };
    // The replacement of a removed peer restores a copy that is missing.
    if desired.members.is_empty() || !desired.removed.is_empty() {
        return false;
    }
    let has_data = desired.members.contains(&cluster.node.id.to_string());
    let Some(replica) = replica else { return is_applying && !has_data };
    let Some(group) = replica.group() else { return is_applying };
    // A single replica that scales up begins a group, which has to elect it.
    let age = cluster.node.ctx.hub.env.clock().now().since(group.created);
    let is_founding = group.is_new && age < STUCK_AFTER;
    let is_fetching = !has_data && group.is_progressing(STUCK_AFTER);
    (is_founding || is_fetching || is_about_to_apply) && group.health().is_open
}

/// Checks the meta group, then the assets assigned to this server that match `asked`.
pub fn find(
    monitor: &Monitor,
    asked: &Asked<'_>,
    jetstream: &JetStream,
    cluster: &Cluster,
    only_meta: bool,
) -> Option<Finding> {
    if let Some(problem) = meta(cluster) {
        let error = match wait(cluster, cluster.node.meta_group().map(|group| &**group)) {
            Some(wait) => format!("{problem}: {wait}"),
            None => problem.to_owned(),
        };
        return Some(Finding::unavailable(vec![Problem::new("JETSTREAM", error)]));
    }
    if only_meta {
        return None;
    }
    let table = cluster.node.table();
    let found = find_in(&table, monitor, asked, jetstream, cluster)?;
    // A replica that has ended during the check is no fault.
    let latest = cluster.node.table();
    match Arc::ptr_eq(&table, &latest) {
        true => Some(found),
        false => find_in(&latest, monitor, asked, jetstream, cluster),
    }
}

fn find_in(
    table: &Table,
    monitor: &Monitor,
    asked: &Asked<'_>,
    jetstream: &JetStream,
    cluster: &Cluster,
) -> Option<Finding> {
    // After the table is read, so that this covers each entry that the table has.
    let status = cluster.node.meta_group().map(|group| group.status());
    let is_applying = status.is_some_and(|status| status.applied < status.commit);
    let is_here =
        |one: &&Assigned| one.stream.group.has(cluster.node.id) && !one.stream.group.deleting;
    let assigned: Vec<_> = match asked.account {
        "" => table.all().filter(is_here).collect(),
        account => table.of_account(account).filter(is_here).collect(),
    };
    if !asked.account.is_empty() && table.of_account(asked.account).next().is_none() {
        return Some(asked.missing_account());
    }
    let mut problems = Vec::new();
    let (mut is_stream_there, mut is_consumer_there) = (false, false);
    for one in assigned {
        let name = &one.stream.config.name;
        if !asked.stream.is_empty() && name != asked.stream {
            continue;
        }
        is_stream_there = true;
        is_consumer_there |= one
            .consumers
            .get(asked.consumer)
            .is_some_and(|consumer| consumer.group.has(cluster.node.id));
        match jetstream.account(one.stream.account()) {
            // Whoever names the stream wants to know whether it serves.
            Some(account)
                if asked.stream.is_empty()
                    && is_being_created(&account, one, cluster, is_applying) => {}
            Some(account) => {
                problems.extend(check(&account, one, asked.consumer, cluster, is_applying))
            }
            None => problems.extend(without_jetstream(monitor, one.stream.account(), name)),
        }
    }
    // A missing account is the same problem for each of its streams.
    problems.dedup();
    if !asked.stream.is_empty() && !is_stream_there {
        return Some(asked.missing_stream());
    }
    if !asked.consumer.is_empty() && !is_consumer_there {
        return Some(asked.missing_consumer());
    }
    (!problems.is_empty()).then(|| Finding::unavailable(problems))
}

/// What is wrong with a replica in this state, whatever its group says.
fn state(state: ReplicaState) -> Option<&'static str> {
    match state {
        ReplicaState::CatchingUp | ReplicaState::Damaged => Some("stream catching up"),
        ReplicaState::Failed => Some("replica has failed, see the log"),
        _ => None,
    }
}

fn not_current(account: &str, stream: &str, problem: &str) -> Problem {
    let error = format!("JetStream stream '{account} > {stream}' is not current: {problem}");
    Problem {
        account: account.to_owned(),
        stream: stream.to_owned(),
        ..Problem::new("STREAM", error)
    }
}

/// The problem of an assigned stream whose account has no JetStream on this server. An expired
/// account is no fault of the server.
fn without_jetstream(monitor: &Monitor, account: &str, stream: &str) -> Option<Problem> {
    if let Some(operator) = &monitor.ctx.operator {
        // A later check passes once the resolver's outage has ended, or the account is renewed.
        operator.retry(account);
        if operator.is_expired(account) {
            return None;
        }
    }
    if monitor.ctx.accounts.get(account).is_some() {
        return Some(not_current(account, stream, "stream not found"));
    }
    let error = format!("JetStream can not lookup account {account:?}: account missing");
    Some(Problem { account: account.to_owned(), ..Problem::new("ACCOUNT", error) })
}

/// Checks a stream and, if it is healthy, its consumers: all of them if `only` is empty.
fn check(
    account: &JsAccount,
    one: &Assigned,
    only: &str,
    cluster: &Cluster,
    is_applying: bool,
) -> Vec<Problem> {
    let (whose, name) = (&account.account.name, &one.stream.config.name);
    if account.offline().iter().any(|offline| offline.config.name == *name) {
        return Vec::new();
    }
    let running = account.stream(name);
    let failure =
        cluster.assets.failure(whose, name, "").map(|e| format!("stream assignment error: {e}"));
    let write_error = running.as_ref().ok().and_then(|stream| stream.write_error());
    let failure = failure.or_else(|| write_error.map(|e| format!("stream write error: {e}")));
    let replica = running.as_ref().ok().and_then(|stream| stream.replica());
    let own = replica.as_ref().and_then(|replica| replica.group());
    let failure = failure.or_else(|| wait(cluster, own.as_deref()));
    let lifecycle = replica.as_ref().map(|replica| replica.lifecycle());
    let joins = is_joining(&one.stream.group, lifecycle, cluster, is_applying);
    let problem = match &running {
        _ if failure.is_some() => failure.as_deref(),
        _ if joins => None,
        // The stream starts when its archive has arrived.
        Err(_) if one.stream.restore.is_some() => None,
        Err(_) => Some("stream not found"),
        Ok(_) => {
            let state = replica.as_ref().and_then(|replica| state(replica.state()));
            let has_group = one.stream.group.is_replicated();
            state.or_else(|| group(own, has_group))
        }
    };
    let told = |problem: &str| not_current(whose, name, problem);
    let Ok(stream) = running.map_err(drop) else {
        return problem.into_iter().map(told).collect();
    };
    if let Some(problem) = problem {
        return vec![told(problem)];
    }
    let here = one.consumers.values().filter(|consumer| consumer.group.has(cluster.node.id));
    let asked = here.filter(|consumer| only.is_empty() || consumer.name == only);
    let broken = asked.filter_map(|assigned| {
        let age_ns = account.ctx.now_ns().abs_diff(assigned.created.unix_ns());
        let problem = match stream.consumer(&assigned.name) {
            Err(_) => match cluster.assets.failure(whose, name, &assigned.name) {
                Some(e) => format!("consumer assignment error: {e}"),
                None if joins || age_ns < STARTING_NS => return None,
                None if is_joining(&assigned.group, None, cluster, is_applying) => return None,
                None => "consumer not found".to_owned(),
            },
            Ok(consumer) => {
                let replica = consumer.replica();
                let lifecycle = replica.as_ref().map(|replica| replica.lifecycle());
                if is_joining(&assigned.group, lifecycle, cluster, is_applying) {
                    return None;
                }
                let state = replica.as_ref().and_then(|replica| state(replica.state()));
                let own = replica.and_then(|replica| replica.group());
                // A consumer can be assigned here before its stream is, and then joins with it.
                let is_opening = is_applying && age_ns < STARTING_NS;
                let has_begun =
                    !joins && !own.as_ref().map_or(is_opening, |own| is_starting(own, account));
                let is_checked = has_begun && assigned.group.is_replicated();
                wait(cluster, own.as_deref())
                    .or_else(|| state.or_else(|| group(own, is_checked)).map(str::to_owned))?
            }
        };
        let consumer = assigned.name.clone();
        let text =
            format!("JetStream consumer '{whose} > {name} > {consumer}' is not current: {problem}");
        let (account, stream) = (whose.clone(), name.clone());
        Some(Problem { account, stream, consumer, ..Problem::new("CONSUMER", text) })
    });
    broken.collect()
}
