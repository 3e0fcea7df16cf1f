//! Upstream's servers ask the meta leader to assign a restored consumer, and to delete an idle one.
//! They get no response, and repeat a request until they see its effect.

use super::Cluster;
use crate::base::json;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::plan::assignment::{ConsumerAssignment, RaftGroup, read_raw};
use crate::jetstream::plan::table::Change;
use crate::model::{ConsumerState, Time};
use crate::store::file::layout::is_asset_name;
use crate::store::s2_stream::Unpacker;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::io::Read;
use std::sync::{Arc, OnceLock};

/// The first byte of a request that is an S2 stream.
const PACKED: u8 = 1;
/// The maximum size of such a request after decompression.
const UNPACKED_MAX: u64 = 128 << 20;

#[derive(Deserialize)]
struct CreateRequest {
    account: String,
    stream: String,
    consumer: String,
    created: Time,
    #[serde(deserialize_with = "read_raw")]
    config: Box<RawValue>,
    #[serde(default)]
    state: Option<ConsumerState>,
}

#[derive(Deserialize)]
struct DeleteRequest {
    account: String,
    stream: String,
    consumer: String,
    created: Time,
}

impl CreateRequest {
    fn read(request: &[u8]) -> Option<Self> {
        let mut unpacked = Vec::new();
        let text = match request {
            [PACKED, packed @ ..] => {
                Unpacker::new(packed).take(UNPACKED_MAX).read_to_end(&mut unpacked).ok()?;
                &unpacked[..]
            }
            text => text,
        };
        json::from_slice::<Self>(text).ok().filter(|request| is_asset_name(&request.consumer))
    }
}

impl Cluster {
    /// Assigns a consumer that exists on the requesting server, unless one has its name. Blocks.
    pub(super) fn assign_consumer(&self, request: &[u8]) {
        let Some(request) = CreateRequest::read(request) else { return };
        self.propose(|table| {
            let known = table.get(&request.account, &request.stream);
            let Some(known) = known.filter(|it| !it.consumers.contains_key(&request.consumer))
            else {
                return Vec::new();
            };
            let new = ConsumerAssignment {
                client: known.stream.client.as_ref().map(Requester::for_snapshot),
                created: request.created,
                name: request.consumer,
                stream: request.stream,
                written: request.config,
                group: RaftGroup::default(),
                subject: String::new(),
                reply: String::new(),
                state: request.state,
                config: Arc::default(),
                unsupported: OnceLock::new(),
            };
            let new = new.with_parsed_config();
            let Ok(group) = self.planner().new_group(table, known, &new.config) else {
                return Vec::new();
            };
            vec![Change::Consumer(Arc::new(ConsumerAssignment { group, ..new }))]
        });
    }

    /// Deletes a consumer, unless it is a later one of the same name. Blocks.
    pub(super) fn unassign_consumer(&self, request: &[u8]) {
        let Ok(request) = json::from_slice::<DeleteRequest>(request) else { return };
        self.propose(|table| {
            let known = table.consumer(&request.account, &request.stream, &request.consumer);
            let named = known.filter(|one| one.created.unix_ns() == request.created.unix_ns());
            Vec::from_iter(named.map(|one| Change::ConsumerGone(Arc::new(one.without_request()))))
        });
    }
}
