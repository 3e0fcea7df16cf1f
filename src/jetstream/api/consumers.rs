//! Requests about consumers.

use super::cluster::consumers::{propose_config, propose_create, propose_delete};
use super::overdue::Patience;
use super::{Call, Mode, RESET, Role};
use crate::base::duration::GoDuration;
use crate::base::json::{self, is_zero};
use crate::jetstream::common::response::{Answer, success};
use crate::jetstream::consumer::{Consumer, ConsumerInfo, StreamExt};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::metadata;
use crate::jetstream::plan::consumer_config;
use crate::jetstream::stream::Stream;
use crate::jetstream::stream::sourcing::position::{
    BEGAN, MIRRORED_IDENTITY, RESTORED_SEQUENCE, STREAM_IDENTITY, identity,
};
use crate::model::api::CreateConsumerRequest;
use crate::model::{AckPolicy, ConsumerConfig, RetentionPolicy, StreamConfig, Time};
use crate::wire::headers;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Reads a request to create a consumer, and checks its names against its subject.
///
/// # Errors
/// If the request is malformed, or its names differ from the subject's.
pub(super) fn read_creation(call: &Call<'_>) -> Result<CreateConsumerRequest, ApiError> {
    let mut request = match (&*call.name(1), &*call.name(3)) {
        ("DURABLE", _) => read_durable(call),
        (_, "") => read_ephemeral(call),
        _ => read_any(call),
    }?;
    if (request.config.direct || request.config.sourcing) && is_from_client(call) {
        consumer_config::mark_as_clients(&mut request.config);
    }
    Ok(request)
}

/// `CONSUMER.CREATE.<stream>`: not durable, with a name or without.
fn read_ephemeral(call: &Call<'_>) -> Result<CreateConsumerRequest, ApiError> {
    let request: CreateConsumerRequest = call.body()?;
    check_names(call, 2, &request, &request.config.name)?;
    match request.config.durable_name.is_empty() {
        true => Ok(request),
        false => Err(errors::CONSUMER_EPHEMERAL_WITH_DURABLE_NAME),
    }
}

/// `CONSUMER.DURABLE.CREATE.<stream>.<consumer>`.
fn read_durable(call: &Call<'_>) -> Result<CreateConsumerRequest, ApiError> {
    let mut request: CreateConsumerRequest = call.body()?;
    let name = call.name(4);
    check_names(call, 3, &request, &name)?;
    if request.config.durable_name.is_empty() {
        return Err(errors::CONSUMER_DURABLE_NAME_NOT_SET);
    }
    if request.config.durable_name != name {
        return Err(errors::CONSUMER_DURABLE_NAME_NOT_MATCH_SUBJECT);
    }
    request.config.name = name;
    Ok(request)
}

/// `CONSUMER.CREATE.<stream>.<consumer>[.<filter>]`: any kind. The filter is there so that
/// permissions can limit which subjects a client may read.
fn read_any(call: &Call<'_>) -> Result<CreateConsumerRequest, ApiError> {
    let mut request: CreateConsumerRequest = call.body()?;
    let name = call.name(3);
    check_names(call, 2, &request, &name)?;
    let config = &mut request.config;
    if !config.durable_name.is_empty() && config.durable_name != name {
        return Err(errors::CONSUMER_DURABLE_NAME_NOT_MATCH_SUBJECT);
    }
    config.name = name;
    let filter = call.rest(4);
    if !filter.is_empty() && !config.filter_subjects.is_empty() {
        return Err(errors::CONSUMER_MULTIPLE_FILTERS_NOT_ALLOWED);
    }
    if !filter.is_empty() && config.filter_subject != filter {
        return Err(errors::CONSUMER_CREATE_FILTER_SUBJECT_MISMATCH);
    }
    Ok(request)
}

/// Whether a client sent the request, and not a stream of this server, of its cluster or of a leaf
/// node.
fn is_from_client(call: &Call<'_>) -> bool {
    serde_json::to_value(call.client()).is_ok_and(|client| client["kind"] == "Client")
}

/// Checks that subject token `at` matches the request's stream name, and that the consumer name has
/// no path separator.
fn check_names(
    call: &Call<'_>,
    at: usize,
    request: &CreateConsumerRequest,
    consumer: &str,
) -> Result<(), ApiError> {
    if request.stream_name != call.name(at) {
        return Err(errors::STREAM_MISMATCH);
    }
    match consumer.contains(['\\', '/']) {
        true => Err(errors::CONSUMER_NAME_CONTAINS_PATH_SEPARATORS),
        false => Ok(()),
    }
}

/// `CONSUMER.CREATE` and `CONSUMER.DURABLE.CREATE`.
pub(super) fn create(call: &Call<'_>) -> Answer {
    let mut request = call.new_consumer.take().unwrap_or_else(|| read_creation(call))?;
    let config = &mut request.config;
    let is_named_source = config.direct && config.sourcing && !config.name.is_empty();
    if let (Mode::Clustered(cluster), Role::MetaLeader) = (&call.mode, call.role) {
        let stream = cluster.meta.read_proposed_table(|table| {
            let known = table.get(&call.account.account.name, &request.stream_name);
            known.map(|known| known.stream.clone()).ok_or(errors::STREAM_NOT_FOUND)
        })??;
        if is_named_source {
            make_durable(config);
        }
        check_identity(call, config, &identity(stream.created), &stream.config)?;
        return propose_create(cluster, call, request, stream.created);
    }
    let stream = call.account.stream(&request.stream_name).ok();
    let is_ahead = |stream: &Arc<Stream>| {
        request.config.opt_start_seq > stream.state().last_seq.saturating_add(1)
    };
    let Some(group) =
        stream.filter(|stream| is_named_source && is_ahead(stream)).and_then(|it| it.group())
    else {
        return create_here(call, request, false);
    };
    call.patience.set(Some(Patience::of_change(call)));
    call.answer_after(group.confirm_leader(), |call, confirmed| {
        create_here(call, request, confirmed.is_ok())
    })
}

/// Creates a consumer that exists only on this server. `is_confirmed` says that a quorum has just confirmed
/// the stream's leader.
fn create_here(call: &Call<'_>, request: CreateConsumerRequest, is_confirmed: bool) -> Answer {
    let CreateConsumerRequest { stream_name, mut config, action, pedantic } = request;
    let is_named_source = config.direct && config.sourcing && !config.name.is_empty();
    if config.num_replicas > 1 {
        return Err(errors::STREAM_REPLICAS_NOT_SUPPORTED);
    }
    let stream = call.account.stream(&stream_name)?;
    if is_named_source {
        // Mirrors and sources reuse the same consumer name on every retry.
        match stream.config().retention {
            RetentionPolicy::Limits => {
                config.name = format!("{}-{}", config.name, stream.free_name());
            }
            _ => make_durable(&mut config),
        }
    }
    check_identity(call, &config, &stream.identity(), &stream.config())?;
    let seq = config.opt_start_seq.saturating_sub(1);
    let (asked, is_confirmed) =
        ((seq, &call.request.headers[..]), is_confirmed || !stream.is_replicated());
    if is_named_source
        && seq > 0
        && let Some(kept) =
            stream.compare_before(asked, is_confirmed, |name, value| call.answer_with(name, value))
    {
        config.opt_start_seq = kept + 1;
    }
    let is_mirror = headers::value(&call.request.headers, MIRRORED_IDENTITY.as_bytes()).is_some();
    if let Some(began_ns) = is_mirror.then(|| stream.began_ns()).flatten() {
        call.answer_with(BEGAN, &began_ns.to_string());
    }
    let old = stream.consumer(consumer_config::name(&config)).map(|consumer| consumer.config());
    let created = stream.create_consumer(config, action, pedantic);
    let (consumer, delivery_pause) = created.map_err(|error| {
        if error.err_code != errors::consumer_store_failed("").err_code {
            return error;
        }
        // Log the disk's error, and keep its details from the client.
        let (account_name, text) = (&call.account.account.name, error.description);
        call.account.warn(format_args!(
            "Consumer create failed for '{account_name} > {stream_name}': {text}"
        ));
        errors::consumer_create("error creating store for consumer")
    })?;
    call.delivery_pause.set(delivery_pause);
    if let Ok(old) = old {
        log_change(call, &stream_name, &old, Some(&consumer.config()));
    }
    Ok(encode_info(&consumer))
}

/// Checks the stream identity that a mirror or source expects, and returns the actual one in a
/// response header.
///
/// # Errors
/// If the stream was recreated under the same name.
fn check_identity(
    call: &Call<'_>,
    config: &ConsumerConfig,
    identity: &str,
    stream: &StreamConfig,
) -> Result<(), ApiError> {
    if config.direct || config.sourcing {
        if expects_other_stream(call, identity) {
            if name_backup(call, STREAM_IDENTITY, stream) {
                call.answer_with(STREAM_IDENTITY, identity);
            }
            return Err(errors::consumer_stream_identity_mismatch(identity));
        }
        call.answer_with(STREAM_IDENTITY, identity);
        name_backup(call, MIRRORED_IDENTITY, stream);
    }
    Ok(())
}

/// Whether a source asks for an earlier stream of this name.
fn expects_other_stream(call: &Call<'_>, identity: &str) -> bool {
    let expected = headers::value(&call.request.headers, STREAM_IDENTITY.as_bytes());
    expected.is_some_and(|it| !it.is_empty() && it != identity.as_bytes())
}

/// Tells a copy where the backup ends, if its origin was restored from one of the stream that `header` names.
fn name_backup(call: &Call<'_>, header: &str, stream: &StreamConfig) -> bool {
    let read = headers::value(&call.request.headers, header.as_bytes());
    let seq = read.and_then(|read| metadata::restored_seq(&stream.metadata, read));
    seq.inspect(|seq| call.answer_with(RESTORED_SEQUENCE, &seq.to_string())).is_some()
}

/// The body of a response that describes one consumer.
fn encode_info(consumer: &Arc<Consumer>) -> Vec<u8> {
    json::compact(&consumer.info_with_server())
}

/// Makes the consumer of a source durable, with acknowledgements by flow control. A stream that
/// removes acknowledged messages needs that.
fn make_durable(config: &mut ConsumerConfig) {
    config.direct = false;
    config.durable_name.clone_from(&config.name);
    config.ack_policy = AckPolicy::FlowControl;
    config.ack_wait.0 = 0;
    config.max_deliver = 0;
    config.inactive_threshold.0 = 0;
}

/// `CONSUMER.INFO.<stream>.<consumer>`.
pub(super) fn info(call: &Call<'_>) -> Answer {
    call.no_body()?;
    let (stream, name) = (call.name(2), call.name(3));
    if let Some(offline) = call.account.offline_stream(&stream) {
        let reason = offline.consumers.get(&name).ok_or(errors::CONSUMER_NOT_FOUND)?;
        return Err(errors::consumer_offline_reason(reason));
    }
    let consumer = call.account.stream(&stream)?.consumer(&name)?;
    Ok(encode_info(&consumer))
}

/// `CONSUMER.DELETE.<stream>.<consumer>`.
pub(super) fn delete(call: &Call<'_>) -> Answer {
    call.no_body()?;
    let (stream, name) = (call.name(2), call.name(3));
    if let Mode::Clustered(cluster) = &call.mode {
        return propose_delete(cluster, call, &stream, &name);
    }
    let stream = call.account.stream(&stream)?;
    let old = stream.consumer(&name).map(|consumer| consumer.config());
    stream.delete_consumer(&name)?;
    if let Ok(old) = old {
        log_change(call, &stream.name, &old, None);
    }
    success()
}

/// Logs that a durable consumer gets a `new` configuration, or is deleted. Applications repeat theirs at each start.
pub(super) fn log_change(
    call: &Call<'_>,
    stream: &str,
    old: &ConsumerConfig,
    new: Option<&ConsumerConfig>,
) {
    if !old.durable_name.is_empty() && new != Some(old) {
        let verb = if new.is_some() { "updates" } else { "deletes" };
        call.log_change(verb, "consumer", &[stream, &old.durable_name]);
    }
}

/// The body of a pause request.
#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiConsumerPauseRequest")]
struct PauseRequest {
    pause_until: Time,
}

#[derive(Serialize)]
struct Paused {
    paused: bool,
    pause_until: Time,
    #[serde(skip_serializing_if = "is_zero")]
    pause_remaining: GoDuration,
}

impl PauseRequest {
    /// A copy of `config` with this pause deadline.
    fn apply(&self, config: &ConsumerConfig) -> ConsumerConfig {
        let pause_until = Some(self.pause_until).filter(|until| !until.is_zero());
        let mut config = ConsumerConfig { pause_until, ..config.clone() };
        metadata::set_consumer_level(&mut config);
        config
    }

    /// The answer.
    fn answer(&self, now_ns: i64) -> Vec<u8> {
        let remaining = match self.pause_until.is_zero() {
            true => 0,
            false => self.pause_until.unix_ns().saturating_sub(now_ns).max(0),
        };
        json::compact(&Paused {
            paused: remaining > 0,
            pause_until: self.pause_until,
            pause_remaining: GoDuration(remaining),
        })
    }
}

/// `CONSUMER.PAUSE.<stream>.<consumer>`. A missing or past time resumes the consumer.
pub(super) fn pause(call: &Call<'_>) -> Answer {
    let request: PauseRequest = call.optional_body()?;
    let (stream, name) = (call.name(2), call.name(3));
    if let Mode::Clustered(cluster) = &call.mode {
        propose_config(cluster, call, &stream, &name, |config| request.apply(config))?;
    } else {
        let consumer = call.account.stream(&stream)?.consumer(&name)?;
        consumer.update(request.apply(&consumer.config()))?;
    }
    Ok(request.answer(call.account.ctx.now_ns()))
}

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiConsumerResetRequest")]
struct ResetRequest {
    seq: u64,
}

#[derive(Serialize)]
struct Reset {
    #[serde(flatten)]
    info: ConsumerInfo,
    reset_seq: u64,
}

/// `CONSUMER.RESET.<stream>.<consumer>`.
pub(super) fn reset(call: &Call<'_>) -> Answer {
    let request: ResetRequest = call.body()?;
    let stream = call.account.stream(&call.name(2))?;
    let consumer = stream.consumer(&call.name(3))?;
    call.delivery_pause.set(Some(consumer.pause_deliveries()));
    let own = consumer.clone();
    // A position in an earlier stream would skip messages of this one, which retention may then remove.
    let seq = if expects_other_stream(call, &stream.identity()) { 0 } else { request.seq };
    let ask = || own.reset_for_client(seq);
    call.answer_with_quorum(RESET, ask, move |call, reset_seq| {
        // The identity lets the client notice a recreated stream.
        if headers::value(&call.request.headers, STREAM_IDENTITY.as_bytes()).is_some() {
            call.answer_with(STREAM_IDENTITY, &stream.identity());
            name_backup(call, STREAM_IDENTITY, &stream.config());
        }
        Ok(json::compact(&Reset { info: consumer.info_with_server(), reset_seq }))
    })
}

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiConsumerUnpinRequest")]
struct UnpinRequest {
    group: String,
}

/// `CONSUMER.UNPIN.<stream>.<consumer>`.
pub(super) fn unpin(call: &Call<'_>) -> Answer {
    if call.request.payload.is_empty() {
        return Err(errors::invalid_json("unexpected end of JSON input"));
    }
    let UnpinRequest { group } = call.body()?;
    if group.is_empty() {
        return Err(errors::invalid_json("consumer group not specified"));
    }
    let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_/=)+".contains(&byte);
    if group.len() > 16 || !group.bytes().all(valid) {
        return Err(errors::CONSUMER_INVALID_GROUP_NAME);
    }
    let consumer = call.account.stream(&call.name(2))?.consumer(&call.name(3))?;
    if !consumer.config().priority_groups.contains(&group) {
        return Err(errors::CONSUMER_INVALID_PRIORITY_GROUP);
    }
    consumer.unpin(&group);
    Ok(b"{}".to_vec())
}
