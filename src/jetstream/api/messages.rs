//! Requests about the messages of a stream.

use super::{Call, MSG_GET};
use crate::base::json::{self, is_zero};
use crate::jetstream::common::response::{Answer, success};
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::plan::bounds::{self, is_long_pattern};
use crate::jetstream::stream::Stream;
use crate::jetstream::stream::replica::{self, Delete, Purge};
use crate::model::Time;
use crate::model::api::{DeleteRequest, GetRequest, PurgeRequest};
use crate::store::stream::{Filter, StoreError, StoredMessage};
use crate::wire::headers;
use data_encoding::BASE64;
use serde::Serialize;
use std::sync::Arc;

/// A get with this header learns from the same header in its response that it was confirmed.
const READ_HEADER: (&str, &str) = ("Nats-Read", "linearizable");

#[derive(Serialize)]
struct Purged {
    success: bool,
    purged: u64,
}

/// Refuses to take messages out of a stream that does not allow it.
fn check_open(stream: &Stream, denied: bool, error: ApiError) -> Result<(), ApiError> {
    match (stream.config().sealed, denied) {
        (true, _) => Err(errors::STREAM_SEALED),
        (_, true) => Err(error),
        _ => Ok(()),
    }
}

/// `STREAM.PURGE.<stream>`.
pub(super) fn purge(call: &Call<'_>) -> Answer {
    let request: PurgeRequest = call.optional_body()?;
    if request.seq > 0 && request.keep > 0 || is_long_pattern(request.filter.as_bytes()) {
        return Err(errors::BAD_REQUEST);
    }
    let stream = call.account.stream(&call.name(2))?;
    let denied = errors::stream_purge_failed("stream purge not permitted");
    check_open(&stream, stream.config().deny_purge, denied)?;
    let verb = match request.filter.is_empty() {
        true => "purges".to_owned(),
        false => format!("purges {} from", crate::base::text::quote(request.filter.as_bytes())),
    };
    call.log_change(&verb, "stream", &[&stream.name]);
    if stream.is_replicated() {
        let PurgeRequest { seq, filter, keep } = request;
        let purge = Purge {
            client: Some(call.requester().for_proposal()),
            stream: stream.name.clone(),
            last_seq: stream.state().last_seq,
            subject: String::from_utf8_lossy(&call.request.subject).into_owned(),
            reply: String::from_utf8_lossy(&call.request.reply).into_owned(),
            request: Some(replica::PurgeRequest { seq, filter, keep }),
        };
        return propose(call, &stream, &purge.encode());
    }
    let purge = async move {
        stream.purge(Filter::of(request.filter.as_bytes()), request.seq, request.keep).await
    };
    call.answer_after(purge, |_, purged| {
        let purged = purged.map_err(errors::stream_general_error)?;
        Ok(json::compact(&Purged { success: true, purged }))
    })
}

/// Proposes the entry of a request to the stream's group, unless too much waits there.
fn propose(call: &Call<'_>, stream: &Arc<Stream>, entry: &[u8]) -> Answer {
    let status = stream.group().map(|group| group.status());
    let waiting = status.map_or(0, |status| status.last.1.saturating_sub(status.applied));
    if (waiting as usize).saturating_mul(entry.len()) > crate::base::limits::UNCOMMITTED_MAX {
        return Err(errors::STREAM_TOO_MANY_REQUESTS);
    }
    stream.propose(entry);
    call.answer_later()
}

/// `STREAM.MSG.DELETE.<stream>`.
pub(super) fn delete(call: &Call<'_>) -> Answer {
    let request: DeleteRequest = call.required_body()?;
    let stream = call.account.stream(&call.name(3))?;
    let denied = errors::stream_msg_delete_failed("message delete not permitted");
    check_open(&stream, stream.config().deny_delete, denied)?;
    if stream.is_replicated() {
        // In the log, the request could hit a later message when it is replayed.
        if request.seq > stream.state().last_seq {
            stream.out_of_range(StoreError::Eof).map_err(errors::stream_msg_delete_failed)?;
            return Err(errors::sequence_not_found(request.seq));
        }
        let delete = Delete {
            client: Some(call.requester().for_proposal()),
            stream: stream.name.clone(),
            seq: request.seq,
            no_erase: request.no_erase,
            subject: String::from_utf8_lossy(&call.request.subject).into_owned(),
            reply: String::from_utf8_lossy(&call.request.reply).into_owned(),
        };
        return propose(call, &stream, &delete.encode());
    }
    // As upstream, failures after this point do not count as API errors.
    call.skips_error_count.set(true);
    let DeleteRequest { seq, no_erase } = request;
    let delete = async move { stream.delete_message(seq, !no_erase).await };
    call.answer_after(delete, move |_, deleted| match deleted {
        Ok(true) => success(),
        Ok(false) => Err(errors::sequence_not_found(seq)),
        Err(e) => Err(errors::stream_msg_delete_failed(e)),
    })
}

/// Whether matching the request's filters against a stream's subjects would take too long.
pub(super) fn is_too_large(request: &GetRequest) -> bool {
    is_long_pattern(request.last_by_subj.as_bytes())
        || is_long_pattern(request.next_by_subj.as_bytes())
        || bounds::check_filters(&request.multi_last).is_err()
}

#[derive(Serialize)]
struct GetResponse<'a> {
    message: Message<'a>,
}

#[derive(Serialize)]
struct Message<'a> {
    subject: &'a str,
    seq: u64,
    #[serde(skip_serializing_if = "is_zero")]
    hdrs: String,
    #[serde(skip_serializing_if = "is_zero")]
    data: String,
    time: Time,
}

/// `STREAM.MSG.GET.<stream>`.
pub(super) fn get(call: &Call<'_>) -> Answer {
    let request: GetRequest = call.required_body()?;
    let several = request.batch > 0 || request.max_bytes > 0;
    if several || request.selects_nothing() || request.is_contradictory() || is_too_large(&request)
    {
        return Err(errors::BAD_REQUEST);
    }
    let asks = match headers::value(&call.request.headers, READ_HEADER.0.as_bytes()) {
        Some(value) if value != READ_HEADER.1.as_bytes() => return Err(errors::BAD_REQUEST),
        value => value.is_some(),
    };
    let stream = call.account.stream(&call.name(3))?;
    let (group, is_alone) = (stream.group_for_reads(), !stream.is_replicated());
    if group.is_none() && !stream.is_in_touch() {
        return Err(errors::CLUSTER_NOT_AVAIL);
    }
    let own = group.clone();
    let answer = move |call: &Call<'_>, ()| {
        let answer = load(&stream, &request);
        if !stream.is_readable() {
            return Err(errors::CLUSTER_NOT_AVAIL);
        }
        if asks && own.map_or(is_alone, |group| !group.waives_reads()) {
            call.answer_with(READ_HEADER.0, READ_HEADER.1);
        }
        answer
    };
    match group {
        Some(group) => {
            call.answer_with_quorum(MSG_GET, || Ok(((), Some(group.await_current()))), answer)
        }
        None => answer(call, ()),
    }
}

fn load(stream: &Arc<Stream>, request: &GetRequest) -> Answer {
    let mut found = StoredMessage::default();
    let loaded = {
        let mut state = stream.lock();
        let store = state.store.get_mut();
        let seq = match request.start_time {
            Some(time) => store.seq_from_time(time.unix_ns()),
            None => request.seq,
        };
        if !request.next_by_subj.is_empty() {
            store.load_next(Filter::of(request.next_by_subj.as_bytes()), seq, &mut found)
        } else if seq > 0 {
            store.load(seq, &mut found)
        } else {
            store.load_last(Filter::of(request.last_by_subj.as_bytes()), &mut found)
        }
    };
    loaded.map_err(|error| match stream.may_hide_message(&error) {
        true => errors::CLUSTER_NOT_AVAIL,
        false => errors::NO_MESSAGE_FOUND,
    })?;
    let headers: &[u8] = if request.no_hdr { b"" } else { found.headers() };
    Ok(json::compact(&GetResponse {
        message: Message {
            subject: &String::from_utf8_lossy(found.subject()),
            seq: found.seq,
            hdrs: BASE64.encode(headers),
            data: BASE64.encode(found.payload()),
            time: Time::from_unix_ns(found.time_ns),
        },
    }))
}
