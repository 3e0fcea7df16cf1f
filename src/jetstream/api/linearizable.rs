//! `STREAM.MSG.GET` with the header `Nats-Read: linearizable`.
//!
//! A leader that is cut off answers ordinary gets until it notices, while another one may already
//! acknowledge newer messages. With this header, it first has a quorum confirm that it still leads.

use super::cluster::ClusterApi;
use super::{Call, MSG_GET, deliver, messages, resume};
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors;
use crate::wire::headers;
use std::time::Duration;

const HEADER: &[u8] = b"Nats-Read";
const LINEARIZABLE: &[u8] = b"linearizable";

/// How long a quorum may take; less than the request timeout of clients.
const TIMEOUT: Duration = Duration::from_secs(2);

/// `STREAM.MSG.GET.<stream>`, with or without the header.
pub(super) fn get(call: &Call<'_>) -> Answer {
    match headers::value(&call.request.headers, HEADER) {
        None => return messages::get(call),
        Some(LINEARIZABLE) => {}
        Some(_) => return Err(errors::BAD_REQUEST),
    }
    let Some(group) = call.account.stream(&call.name(3))?.group() else {
        // The stream may have been deleted and created elsewhere while this server was down.
        if ClusterApi::of(&call.account.ctx).is_some_and(|cluster| !cluster.follows_meta_leader()) {
            return Err(errors::CLUSTER_NOT_AVAIL);
        }
        return get_confirmed(call);
    };
    let ticket = call.account.requests.backlog.admit(call.request);
    let ticket = ticket.ok_or(errors::STREAM_TOO_MANY_REQUESTS)?;
    let confirmed = group.confirm_read();
    let (account, request) = (call.account.clone(), call.request.clone());
    call.account.ctx.tasks.spawn_abortable(async move {
        let confirmed = account.ctx.hub.env.clock().timeout(TIMEOUT, confirmed).await;
        let owner = account.clone();
        let answer = async move {
            drop(ticket);
            let call = Call::new(&owner, &request);
            let answer = match confirmed {
                Some(Ok(())) => get_confirmed(&call),
                _ => Err(errors::CLUSTER_NOT_AVAIL),
            };
            deliver(&call, MSG_GET, answer);
        };
        resume(&account, answer).await;
    });
    call.answer_later(true)
}

/// The response repeats the header, since an upstream leader ignores it.
fn get_confirmed(call: &Call<'_>) -> Answer {
    let stream = call.account.stream(&call.name(3))?;
    let answer = messages::get(call);
    // Check after the read: a replica that has stepped down may have emptied its store to repair it.
    if stream.is_damaged() || !stream.leads() {
        return Err(errors::CLUSTER_NOT_AVAIL);
    }
    headers::append(&mut call.headers.borrow_mut(), HEADER, LINEARIZABLE);
    answer
}
