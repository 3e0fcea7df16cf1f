//! `STREAM.MSG.GET` with the header `Nats-Read: linearizable`.
//!
//! A leader that is cut off answers ordinary gets for three more seconds, while another one may already
//! acknowledge newer messages. With this header, it first has a quorum confirm that it still leads.

use super::{Call, MSG_GET, Mode, messages};
use crate::jetstream::common::response::Answer;
use crate::jetstream::errors;
use crate::wire::headers;

const HEADER: &[u8] = b"Nats-Read";
const LINEARIZABLE: &[u8] = b"linearizable";

/// `STREAM.MSG.GET.<stream>`, with or without the header.
pub(super) fn get(call: &Call<'_>) -> Answer {
    match headers::value(&call.request.headers, HEADER) {
        None if asks_replicas(call) => {}
        None if call.account.stream(&call.name(3)).is_ok_and(|it| !it.is_in_touch()) => {
            return Err(errors::CLUSTER_NOT_AVAIL);
        }
        None => return messages::get(call),
        Some(LINEARIZABLE) => {}
        Some(_) => return Err(errors::BAD_REQUEST),
    }
    let Some(group) = call.account.stream(&call.name(3))?.group() else {
        // The stream may have been deleted and created elsewhere while this server was down.
        if matches!(&call.mode, Mode::Clustered(cluster) if !cluster.follows_meta_leader()) {
            return Err(errors::CLUSTER_NOT_AVAIL);
        }
        return get_confirmed(call);
    };
    let ask = || Ok(((), Some(group.confirm_read())));
    call.answer_with_quorum(MSG_GET, ask, |call, ()| get_confirmed(call))
}

/// Whether this is a get of MQTT for a replicated stream. Its other streams must serve without a meta leader.
fn asks_replicas(call: &Call<'_>) -> bool {
    headers::value(&call.request.headers, headers::READ_QUORUM).is_some()
        && call.account.stream(&call.name(3)).is_ok_and(|stream| stream.group().is_some())
}

/// The response repeats the header, since an upstream leader ignores it.
fn get_confirmed(call: &Call<'_>) -> Answer {
    let stream = call.account.stream(&call.name(3))?;
    let answer = messages::get(call);
    // Check after the read: a replica that has stepped down may have emptied its store to repair it.
    // After a write error, the store may show a message that its disk never got.
    if stream.is_damaged() || !stream.leads() || stream.write_error().is_some() {
        return Err(errors::CLUSTER_NOT_AVAIL);
    }
    headers::append(&mut call.headers.borrow_mut(), HEADER, LINEARIZABLE);
    answer
}
