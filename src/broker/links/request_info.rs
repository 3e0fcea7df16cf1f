//! The header `Nats-Request-Info`, which tells a service in another account who sent a request.

use super::super::batch::Publisher;
use super::super::hub::Hub;
use super::super::service::Arrival;
use crate::base::json;
use crate::model::ClientInfo;
use crate::wire::headers;
use std::collections::BTreeMap;

const REQUEST_INFO: &[u8] = b"Nats-Request-Info";

/// Suffix of the reply subjects of fast batches, which hold a message's position in its batch.
const FAST_BATCH: &[u8] = b".$FI";

/// Describes one publisher to one service.
pub(super) struct RequestInfo {
    json: Vec<u8>,
    /// The header block for requests that have no headers of their own.
    alone: Vec<u8>,
}

impl RequestInfo {
    /// With `share`, the service learns details. JetStream places streams in the requester's
    /// cluster, so the server's own requests name it, too.
    pub(super) fn new(by: &Publisher<'_>, account: &str, share: bool) -> Self {
        let info = by.endpoint.client_info(share).unwrap_or_else(|| {
            let info = ClientInfo { account: account.to_owned(), ..ClientInfo::default() };
            if share { by.hub.locate(info) } else { info }
        });
        let json = json::compact(&info);
        let mut alone = Vec::with_capacity(json.len() + 2 * REQUEST_INFO.len());
        headers::append(&mut alone, REQUEST_INFO, &json);
        Self { json, alone }
    }

    /// The headers of a request from `account`, with this one among them.
    pub(super) fn headers(
        &self,
        arrival: &Arrival<'_>,
        account: &str,
        by: &Publisher<'_>,
    ) -> std::borrow::Cow<'_, [u8]> {
        let is_batch = arrival.reply.ends_with(FAST_BATCH);
        if arrival.headers.is_empty() && !is_batch {
            return self.alone.as_slice().into();
        }
        // Trust the header only if another import wrote it.
        let known =
            headers::value(arrival.headers, REQUEST_INFO).filter(|_| !by.scope.relayed.is_empty());
        let known = known.and_then(|info| with_field(info, "svc", account.as_bytes()));
        let info = known.as_deref().unwrap_or(&self.json);
        // A stream needs the original reply subject of a fast batch.
        let batch = is_batch.then(|| with_field(info, "reply", arrival.reply));
        let mut block = Vec::with_capacity(arrival.headers.len() + self.alone.len());
        block.extend_from_slice(arrival.headers);
        headers::replace(&mut block, REQUEST_INFO, batch.flatten().as_deref().unwrap_or(info));
        block.into()
    }
}

impl Hub {
    /// Notes the account to which a hub has bound a leaf connection of the account `own`.
    pub fn note_name_at_hub(&self, own: &str, theirs: &str) {
        self.names_at_hubs.rcu(|names| {
            let mut names = BTreeMap::clone(names);
            match own == theirs {
                true => names.remove(own),
                false => names.insert(own.to_owned(), theirs.to_owned()),
            };
            names
        });
    }
}

/// The headers of a request for a leaf connection, if the hub has another name for the requester's
/// account. JetStream and the system account's services there look the account up by that name.
pub(in crate::broker) fn renamed(hub: &Hub, block: &[u8]) -> Option<Vec<u8>> {
    let names = Some(hub.names_at_hubs.load()).filter(|names| !names.is_empty())?;
    let info = headers::value(block, REQUEST_INFO)?;
    let fields: serde_json::Value = json::from_slice(info).ok()?;
    let info = with_field(info, "acc", names.get(fields.get("acc")?.as_str()?)?.as_bytes())?;
    let mut block = block.to_vec();
    headers::replace(&mut block, REQUEST_INFO, &info);
    Some(block)
}

/// Sets a string field in a JSON object.
fn with_field(object: &[u8], name: &str, text: &[u8]) -> Option<Vec<u8>> {
    let mut fields: serde_json::Map<_, _> = json::from_slice(object).ok()?;
    fields.insert(name.to_owned(), String::from_utf8_lossy(text).into());
    Some(json::compact(&fields))
}
