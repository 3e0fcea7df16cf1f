//! The header `Nats-Request-Info`, which tells a service in another account who sent a request.
//!
//! [`RequestInfo::headers`] writes it into all that a service import relays, or refuses the
//! message. So a message without it comes from its own account, on whichever server it arrives.
//! [`asker`] decides whether to believe it.

use super::super::batch::Publisher;
use super::super::endpoint::{Endpoint, flag};
use super::super::hub::Hub;
use super::super::service::{Arrival, Sender};
use crate::base::limits::REQUEST_INFO_MAX;
use crate::base::sorted::SortedMap;
use crate::base::{json, long_step};
use crate::model::ClientInfo;
use crate::wire::author;
use crate::wire::headers::{self, REQUEST_INFO};
use std::borrow::Cow;

/// The field for [`relayed_from`]; upstream's servers lack it.
const VIA: &str = "via";

/// Suffix of the reply subjects of fast batches, which hold a message's position in its batch.
const FAST_BATCH: &[u8] = b".$FI";

/// For whom a service acts on a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker<'a> {
    /// The message is no request, or it is not known whose.
    Nobody,
    /// The account that the message was published in.
    Own,
    /// The client that this JSON describes.
    Described(&'a [u8]),
}

/// Who asks with this message. The header counts if an import of this server wrote it, and in the
/// system account, where it comes from the imports of other servers.
pub fn asker<'a>(arrival: &Arrival<'a>, by: &Publisher<'_>) -> Asker<'a> {
    let described = || described(arrival.headers).map(Asker::Described);
    // Such a link drops the header on the way.
    let is_blind = || by.endpoint.kind.is_server() && by.endpoint.flags() & flag::HEADERS == 0;
    match arrival.sender(by) {
        Sender::Answer => Asker::Nobody,
        Sender::Import => described().unwrap_or(Asker::Nobody),
        Sender::Connection if by.scope.account.is_system => match is_blind() {
            true => Asker::Nobody,
            false => described().unwrap_or(Asker::Own),
        },
        Sender::Connection | Sender::Server | Sender::Service => Asker::Own,
    }
}

/// The header's value, whoever wrote it.
pub(in crate::broker) fn described(block: &[u8]) -> Option<&[u8]> {
    if block.is_empty() { None } else { headers::value(block, REQUEST_INFO) }
}

/// The account from which a two-way import has relayed a message to `subject`. A service may copy
/// the header into its own messages, so the header names the subject that it was written for.
pub(super) fn relayed_from(block: &[u8], subject: &[u8]) -> Option<String> {
    let info = described(block).filter(|info| memchr::memmem::find(info, b"\"via\":").is_some())?;
    let fields = json::parse(info).ok().filter(|fields| {
        fields.get(VIA).and_then(|via| via.as_str()).is_some_and(|via| via.as_bytes() == subject)
    })?;
    Some(fields.get("svc").or(fields.get("acc"))?.as_str()?.to_owned())
}

/// Describes one publisher to one service.
pub(super) struct RequestInfo {
    json: Vec<u8>,
    /// The header block for requests that have no headers of their own.
    alone: Vec<u8>,
    /// The subject in the exporting account, for a two-way import.
    pub via: Option<Vec<u8>>,
    /// The import changes the subject, so the permissions of an order's author name none of the exporter's.
    pub renames: bool,
}

impl RequestInfo {
    /// With `share`, the service learns details. JetStream places streams in the requester's
    /// cluster, so the server's own requests name it, too.
    pub(super) fn new(by: &Publisher<'_>, share: bool) -> Self {
        let info = by.connection().and_then(|from| from.client_info(share)).unwrap_or_else(|| {
            if share { by.hub.locate(ClientInfo::default()) } else { ClientInfo::default() }
        });
        let info = ClientInfo { account: by.scope.account.name.clone(), ..info };
        let mut json = json::compact(&info);
        // Each request carries a copy, however small it is.
        if json.len() > REQUEST_INFO_MAX {
            json = json::compact(&info.shortened());
        }
        let mut alone = Vec::with_capacity(json.len() + 2 * REQUEST_INFO.len());
        headers::append(&mut alone, REQUEST_INFO, &json);
        Self { json, alone, via: None, renames: false }
    }

    /// The headers of a request, with this one among them. `None` if they are malformed.
    #[inline]
    pub(super) fn headers(
        &self,
        arrival: &Arrival<'_>,
        by: &Publisher<'_>,
    ) -> Option<Cow<'_, [u8]>> {
        let is_batch = arrival.reply.ends_with(FAST_BATCH);
        if arrival.headers.is_empty() && !is_batch && self.via.is_none() {
            return Some(self.alone.as_slice().into());
        }
        // A request that has passed another import keeps its first requester.
        let known = (arrival.sender(by) == Sender::Import).then(|| described(arrival.headers));
        let account = by.scope.account.name.as_bytes();
        let known = known.flatten().and_then(|info| with_field(info, "svc", account));
        let info = known.as_deref().unwrap_or(&self.json);
        // A stream needs the original reply subject of a fast batch.
        let batch = is_batch.then(|| with_field(info, "reply", arrival.reply)).flatten();
        let info = batch.as_deref().unwrap_or(info);
        let via = self.via.as_ref().and_then(|via| with_field(info, VIA, via));
        let info = via.as_deref().unwrap_or(info);
        let with_info = |block: &[u8]| headers::with_only(block, REQUEST_INFO, info);
        let is_foreign = self.renames && author::is_named(arrival.headers);
        let bare = is_foreign.then(|| author::without(arrival.headers));
        let block = bare.as_deref().unwrap_or(arrival.headers);
        let mended = || with_info(&headers::without_empty_lines(block)?);
        with_info(block).or_else(mended).map(Cow::Owned)
    }
}

impl Hub {
    /// Notes the account to which a hub has bound a leaf connection of the account `own`. The hub
    /// is known by its configured `addresses`, since it can say anything about itself.
    pub fn note_name_at_hub(&self, own: &str, addresses: &[String], theirs: &str) {
        self.names_at_hubs.rcu(|names| {
            let mut names = SortedMap::clone(names);
            let by_hub = names.entry(own.to_owned()).or_default();
            match own == theirs {
                true => by_hub.remove(addresses),
                false => by_hub.insert(addresses.to_vec(), theirs.to_owned()),
            };
            names.retain(|_, by_hub| !by_hub.is_empty());
            names
        });
    }
}

/// The headers of a request for the leaf connection `to`, if its hub has another name for an
/// account of the requester. JetStream and the system account's services there look the account up by
/// that name.
pub(in crate::broker) fn renamed(hub: &Hub, to: &Endpoint, block: &[u8]) -> Option<Vec<u8>> {
    let names = Some(hub.names_at_hubs.load()).filter(|names| !names.is_empty())?;
    let info = described(block)?;
    let fields = json::parse(info).ok()?;
    let (link, mut changed) = (to.owner()?, None::<Vec<u8>>);
    // A request that has passed a further import is for the account in `svc`.
    for field in ["acc", "svc"] {
        let by_hub = fields.get(field).and_then(|own| names.get(own.as_str()?));
        let mut by_hub = by_hub.into_iter().flatten();
        if let Some((_, name)) = by_hub.find(|(addresses, _)| link.leads_to(addresses)) {
            changed = with_field(changed.as_deref().unwrap_or(info), field, name.as_bytes());
        }
    }
    let info = changed?;
    headers::with_only(block, REQUEST_INFO, &info)
}

/// Sets a string field in a JSON object.
fn with_field(object: &[u8], name: &str, text: &[u8]) -> Option<Vec<u8>> {
    long_step::count(object.len() / 64);
    let mut fields: serde_json::Map<_, _> = json::from_slice(object).ok()?;
    fields.insert(name.to_owned(), String::from_utf8_lossy(text).into());
    Some(json::compact(&fields))
}
