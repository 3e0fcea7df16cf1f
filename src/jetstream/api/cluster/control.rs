//! Operators' requests to the cluster, in the system account. The meta leader answers.

use super::{ClusterApi, streams};
use crate::base::json::{self, Decoder};
use crate::jetstream::api::account;
use crate::jetstream::api::leaders::StepDownRequest;
use crate::jetstream::common::request::Request;
use crate::jetstream::common::requester::Requester;
use crate::jetstream::common::response::{self, Answer, success};
use crate::jetstream::context::Identity;
use crate::jetstream::errors::{self, ApiError};
use crate::jetstream::events::{AdvisoryClient, ApiAudit, MetaRescue};
use crate::jetstream::group::Group;
use crate::jetstream::metadata;
use crate::jetstream::plan::assignment::StreamAssignment;
use crate::jetstream::plan::moves::MoveRequest;
use crate::jetstream::plan::table::{Change, Table};
use crate::raft::core::MembershipError;
use crate::raft::wire::PeerId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiMetaServerRemoveRequest")]
struct RemoveRequest {
    peer: String,
    #[serde(rename = "peer_id")]
    peer_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename = "JSApiMetaRescueRequest")]
struct RescueRequest {
    quorum_needed: i64,
}

#[derive(Serialize)]
struct Rescued<'a> {
    server: &'a str,
    server_id: &'a str,
    prev_quorum: usize,
    new_quorum: usize,
}

/// The meta leader's result for a request: a response, or none until its proposal is committed.
type Decision = Result<Option<Vec<u8>>, ApiError>;

/// The kind of request.
#[derive(Clone, Debug)]
pub(super) enum Control {
    StepDown,
    RemoveServer,
    EvacuateServer,
    /// Lowers the quorum after servers are permanently lost.
    Rescue,
    /// Always an error: the system account has no JetStream.
    Info,
    PurgeAccount(String),
    /// Holds the account and stream names.
    Move(String, String),
    CancelMove(String, String),
}

impl Control {
    /// Parses a subject, given without `$JS.API.`.
    pub(super) fn of(subject: &[u8]) -> Option<Self> {
        let tokens: Vec<_> = std::str::from_utf8(subject).ok()?.split('.').collect();
        Some(match tokens[..] {
            ["META", "LEADER", "STEPDOWN"] => Self::StepDown,
            ["META", "RESCUE"] => Self::Rescue,
            ["SERVER", "REMOVE"] => Self::RemoveServer,
            ["SERVER", "EVACUATE"] => Self::EvacuateServer,
            ["INFO"] => Self::Info,
            ["ACCOUNT", "PURGE", account] => Self::PurgeAccount(account.into()),
            ["ACCOUNT", "STREAM", "MOVE", account, stream] => {
                Self::Move(account.into(), stream.into())
            }
            ["ACCOUNT", "STREAM", "CANCEL_MOVE", account, stream] => {
                Self::CancelMove(account.into(), stream.into())
            }
            _ => return None,
        })
    }

    /// Whether a non-system account may send this request: only to move its own streams.
    pub(super) fn is_open_to(&self, account: &str) -> bool {
        matches!(self, Self::Move(owner, _) | Self::CancelMove(owner, _) if owner == account)
    }

    /// The type of the answer.
    fn kind(&self) -> &'static str {
        match self {
            Self::StepDown => "meta_leader_stepdown",
            Self::RemoveServer => "meta_server_remove",
            Self::EvacuateServer => "meta_server_evacuate",
            Self::Move(..) => "stream_update",
            Self::CancelMove(..) => "stream_cancel_move",
            Self::Rescue => "meta_rescue",
            Self::Info => "account_info",
            Self::PurgeAccount(_) => "account_purge",
        }
    }
}

fn read<T: DeserializeOwned + Default>(payload: &[u8]) -> Result<T, ApiError> {
    Decoder { strict: true, ..Decoder::default() }.decode(payload).map_err(errors::invalid_json)
}

impl ClusterApi {
    /// Handles a request of the system account.
    pub(super) fn take_control(self: &Arc<Self>, control: Control, request: Request) {
        // Without a leader, each server can lower its quorum.
        let leads = self.node.is_meta_leader() && self.meta.fence.admits(request.sent_after);
        if !leads && !matches!(control, Control::Rescue) {
            return;
        }
        // Of two removals, the first is to begin and the second to be refused.
        if let (Control::RemoveServer, Some(system)) = (&control, &self.ctx.system) {
            return self.defer(system.name.clone(), Some(control), request);
        }
        let cluster = self.clone();
        self.ctx
            .tasks
            .spawn_blocking_task(async move { cluster.answer_control(&control, &request).await });
    }

    /// Carries out an authorized request, and answers it. Blocks.
    pub(super) async fn answer_control(self: &Arc<Self>, control: &Control, request: &Request) {
        if let Some(answer) = self.control(control, request).await.transpose() {
            self.respond(control, request, answer);
        }
    }

    fn respond(&self, control: &Control, request: &Request, answer: Answer) {
        let refused = answer.is_err();
        let answer = response::encode(control.kind(), answer);
        let mut text = answer.get().to_owned();
        // Every server responds to a rescue, so errors name their server too.
        if refused && matches!(control, Control::Rescue) {
            let of = |text: &str| serde_json::Value::from(text).to_string();
            let Identity { name, id, .. } = &self.ctx.identity;
            text.truncate(text.len() - 1);
            text += &format!(r#","server":{},"server_id":{}}}"#, of(name), of(id));
        }
        if !request.reply.is_empty() {
            self.node.send(&request.reply, b"", text.as_bytes());
        }
        self.node.publish_system_event(&ApiAudit {
            server: &self.ctx.identity.name,
            client: &Some(AdvisoryClient::Elsewhere(self.operator_of(request).for_advisory())),
            subject: &String::from_utf8_lossy(&request.subject),
            request: &String::from_utf8_lossy(&request.payload),
            response: &text,
        });
    }

    /// The client of a request, as far as it is known here.
    fn operator_of(&self, request: &Request) -> Requester {
        let system = self.ctx.system.as_ref().map_or("", |system| &system.name);
        request
            .relayed
            .clone()
            .unwrap_or_else(|| Requester::of_account(system, &self.ctx.cluster_name()))
    }

    /// Proposes a changed assignment for a stream of any account. The stream's leader responds.
    fn reassign(
        &self,
        request: &Request,
        (account, stream): (&str, &str),
        change: impl FnOnce(&Table, &StreamAssignment) -> Result<StreamAssignment, ApiError>,
    ) -> Decision {
        self.assets.server_accounts.get(account).ok_or(errors::NO_ACCOUNT)?;
        self.meta.decide(|table| {
            let known = table.get(account, stream).ok_or(errors::STREAM_NOT_FOUND)?;
            Ok(vec![Change::StreamUpdate(Arc::new(StreamAssignment {
                client: Some(self.operator_of(request).for_proposal().for_account(account)),
                subject: String::from_utf8_lossy(&request.subject).into_owned(),
                reply: String::from_utf8_lossy(&request.reply).into_owned(),
                ..change(table, &known.stream)?
            }))])
        })?;
        Ok(None)
    }

    async fn control(self: &Arc<Self>, control: &Control, request: &Request) -> Decision {
        let (group, payload) =
            (self.node.meta_group().ok_or(errors::CLUSTER_NOT_ACTIVE)?, &*request.payload);
        if !metadata::is_level_enough(&request.headers) {
            return Err(errors::REQUIRED_API_LEVEL);
        }
        let answer = match control {
            Control::Move(account, stream) => {
                let wanted: MoveRequest = read(payload)?;
                self.assets.fetch_account(account).await;
                self.meta.await_proposals(account).await;
                return self.reassign(request, (account, stream), |table, stream| {
                    self.meta.planner().moved(table, stream, wanted)
                });
            }
            Control::CancelMove(account, stream) => {
                let owner = self.assets.fetch_account(account).await;
                self.meta.await_proposals(account).await;
                return self.reassign(request, (account, stream), |table, stream| match &owner {
                    Some(owner) => streams::cancelled(self, owner, table, stream),
                    None => self.meta.planner().cancelled(stream),
                });
            }
            Control::StepDown => {
                let is_object = matches!(payload.trim_ascii_start(), [b'{' | b'[', ..]);
                let request: StepDownRequest =
                    if is_object { read(payload)? } else { StepDownRequest::default() };
                let next =
                    request.placement.map(|wanted| self.successor(group, &wanted)).transpose()?;
                if let Some(transferred) = group.transfer_leadership(next) {
                    // This fails only if the leadership has ended anyway.
                    let _ = transferred.await;
                }
                success()
            }
            Control::RemoveServer if group.status().changing.is_some() => {
                Err(errors::CLUSTER_SERVER_MEMBER_CHANGE_INFLIGHT)
            }
            Control::RemoveServer => {
                let peer = self.named_server(group, payload)?;
                match group.remove_peer(peer) {
                    Ok(()) => {
                        let respond = self.clone().respond_when_removed(peer, request.clone());
                        self.ctx.tasks.spawn_blocking_task(respond);
                        return Ok(None);
                    }
                    Err(MembershipError::InProgress) => {
                        Err(errors::CLUSTER_SERVER_MEMBER_CHANGE_INFLIGHT)
                    }
                    Err(e) => Err(errors::raft_general(e)),
                }
            }
            Control::EvacuateServer => {
                self.meta.evacuate(&self.named_server(group, payload)?.to_string());
                success()
            }
            Control::Rescue => self.rescue(group, payload),
            Control::Info => Err(errors::NOT_ENABLED_FOR_ACCOUNT),
            Control::PurgeAccount(name) => account::purge(name, || self.propose_purge(name)),
        };
        answer.map(Some)
    }

    /// Responds once the server's removal is committed.
    async fn respond_when_removed(self: Arc<Self>, peer: PeerId, request: Request) {
        let Some(group) = self.node.meta_group() else { return };
        let has_ended = group.wait_until(None, || group.status().changing != Some(peer)).await;
        let answer = match has_ended && !group.peers().contains(&peer) {
            true => success(),
            false => Err(errors::CLUSTER_NOT_LEADER),
        };
        self.respond(&Control::RemoveServer, &request, answer);
    }

    /// Lowers the quorum, so that the remaining servers can elect a leader.
    fn rescue(&self, group: &Group, payload: &[u8]) -> Answer {
        if payload.trim_ascii().is_empty() || payload.trim_ascii() == b"{}" {
            return Err(errors::BAD_REQUEST);
        }
        let request: RescueRequest = read(payload)?;
        let quorum = usize::try_from(request.quorum_needed).unwrap_or(0);
        let (prev_quorum, new_quorum) = group.rescue(quorum).map_err(errors::cluster_rescue)?;
        let (server, server_id) = (&*self.ctx.identity.name, &*self.ctx.identity.id);
        let log = &self.ctx.hub.log;
        log.warn(format_args!(
            "JetStream cluster quorum lowered from {prev_quorum} to {new_quorum}"
        ));
        let cluster = &self.ctx.cluster_name();
        self.node.publish_system_event(&MetaRescue {
            server,
            server_id,
            prev_quorum,
            new_quorum,
            cluster,
        });
        Ok(json::compact(&Rescued { server, server_id, prev_quorum, new_quorum }))
    }

    /// The server that a request names.
    fn named_server(&self, group: &Group, payload: &[u8]) -> Result<PeerId, ApiError> {
        if payload.trim_ascii().is_empty() || payload.trim_ascii() == b"{}" {
            return Err(errors::BAD_REQUEST);
        }
        let request: RemoveRequest = read(payload)?;
        let is_named = |id: &PeerId| match request.peer_id.is_empty() {
            true => *id == PeerId::of_server(&request.peer),
            false => id.to_string() == request.peer_id,
        };
        let peer = group.peers().into_iter().find(is_named);
        peer.ok_or(errors::CLUSTER_SERVER_NOT_MEMBER)
    }

    /// Proposes deleting all streams and consumers of an account.
    fn propose_purge(&self, account: &str) -> Result<(), ApiError> {
        self.meta.decide(|table| {
            let mut changes = Vec::new();
            for assigned in table.of_account(account) {
                for consumer in assigned.consumers.values() {
                    changes.push(Change::ConsumerGone(Arc::new(consumer.without_request())));
                }
                changes.push(Change::StreamGone(Arc::new(assigned.stream.purged())));
            }
            let (log, count) = (&self.ctx.hub.log, table.of_account(account).count());
            log.info(format_args!("Purge request for account {account} (streams: {count})"));
            Ok(changes)
        })
    }
}
