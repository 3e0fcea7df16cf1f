//! Advisories and metrics, which JetStream publishes under `$JS.EVENT.`.
//!
//! An event is a struct with upstream's fields, except type, id, time and domain, and it knows its
//! subject. An event without subscribers is not encoded.

use super::account::AccountContext;
use super::requester::Requester;
use crate::base::Rng;
use crate::base::duration::GoDuration;
use crate::base::json::{self, is_zero};
use crate::broker::{Account, Post, Posts, service};
use crate::jetstream::context::Context;
use crate::model::{ClientInfo, StreamState, Time};
use serde::Serialize;
use std::sync::Arc;

/// An advisory or metric.
pub trait Event: Serialize {
    /// Its type, after `io.nats.jetstream.`.
    const TYPE: &'static str;

    /// Whether the system account gets a copy that names the event's account.
    const COPIED_TO_SYSTEM: bool = false;

    /// The subject after `$JS.EVENT.`.
    fn subject(&self) -> String;
}

/// The fields that all events have.
#[derive(Serialize)]
struct Envelope<'a, T> {
    r#type: String,
    id: String,
    timestamp: Time,
    #[serde(skip_serializing_if = "str::is_empty")]
    account: &'a str,
    #[serde(flatten)]
    event: &'a T,
    #[serde(skip_serializing_if = "str::is_empty")]
    domain: &'a str,
}

/// Adds an event for an account's subscribers to `posts`.
pub fn publish<E: Event>(ctx: &Context, account: &Arc<Account>, posts: &mut Posts, event: &E) {
    let subject = format!("$JS.EVENT.{}", event.subject());
    let mut post = |account: &Arc<Account>, named: &str| {
        if !account.has_interest(subject.as_bytes()) {
            return;
        }
        let text = encode(ctx, named, event);
        posts.post_unmapped(&Post {
            account,
            to: subject.as_bytes(),
            subject: subject.as_bytes(),
            reply: b"",
            headers: b"",
            payload: &text,
        });
    };
    post(account, "");
    if E::COPIED_TO_SYSTEM
        && let Some(system) = &ctx.system
    {
        post(system, &account.name);
    }
}

/// Like [`publish`], but delivers the event before returning, and may block. Do not call it from
/// within a delivery.
pub fn send(account: &AccountContext, event: &impl Event) {
    service::publish(&account.ctx.hub, account.endpoint(), |posts| {
        publish(&account.ctx, &account.account, posts, event);
    });
}

fn encode<E: Event>(ctx: &Context, account: &str, event: &E) -> Vec<u8> {
    json::compact(&Envelope {
        r#type: format!("io.nats.jetstream.{}", E::TYPE),
        id: unique_id(&mut ctx.hub.rng()),
        timestamp: Time::from_unix_ns(ctx.now_ns()),
        account,
        event,
        domain: &ctx.options.load().domain,
    })
}

/// A random id of 22 letters and digits.
pub fn unique_id(rng: &mut Rng) -> String {
    rng.letters(22)
}

/// The client that made a request.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum AdvisoryClient {
    /// A client of this server.
    Here(Box<ClientInfo>),
    /// A client as its server describes it.
    Elsewhere(Requester),
}

impl AdvisoryClient {
    /// Its user, account and address, to begin a line of the log; `None` for a part of a server.
    pub fn describe(&self) -> Option<String> {
        let fields = serde_json::to_value(self).ok()?;
        let text = |key: &str| fields[key].as_str().unwrap_or_default();
        let (user, account, host) = (text("user"), text("acc"), text("host"));
        let is_connection = ["Client", "Leafnode"].contains(&text("kind"));
        is_connection.then(|| format!("User {user:?} of account {account:?} at {host:?}"))
    }
}

/// What was done to a stream or consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Created.
    Create,
    /// Deleted.
    Delete,
    /// Updated.
    Modify,
}

impl Action {
    /// The action's token in subjects.
    fn token(self) -> &'static str {
        match self {
            Self::Create => "CREATED",
            Self::Delete => "DELETED",
            Self::Modify => "UPDATED",
        }
    }
}

/// A stream was created, updated or deleted.
#[derive(Debug, Serialize)]
pub struct StreamAction<'a> {
    /// Its name.
    pub stream: &'a str,
    /// The action.
    pub action: Action,
}

impl Event for StreamAction<'_> {
    const TYPE: &'static str = "advisory.v1.stream_action";

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.{}.{}", self.action.token(), self.stream)
    }
}

/// A consumer was created or deleted.
#[derive(Debug, Serialize)]
pub struct ConsumerAction<'a> {
    /// Its stream.
    pub stream: &'a str,
    /// Its name.
    pub consumer: &'a str,
    /// The action.
    pub action: Action,
}

impl Event for ConsumerAction<'_> {
    const TYPE: &'static str = "advisory.v1.consumer_action";

    fn subject(&self) -> String {
        format!("ADVISORY.CONSUMER.{}.{}.{}", self.action.token(), self.stream, self.consumer)
    }
}

/// A stream elected a new leader.
#[derive(Debug, Serialize)]
pub struct StreamLeader<'a> {
    /// Its name.
    pub stream: &'a str,
    /// The leader.
    pub leader: &'a str,
    /// All members, including the leader.
    pub replicas: &'a [PeerInfo],
}

impl Event for StreamLeader<'_> {
    const TYPE: &'static str = "advisory.v1.stream_leader_elected";
    const COPIED_TO_SYSTEM: bool = true;

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.LEADER_ELECTED.{}", self.stream)
    }
}

/// A stream lost its quorum.
#[derive(Debug, Serialize)]
pub struct StreamQuorumLost<'a> {
    /// Its name.
    pub stream: &'a str,
    /// Its servers.
    pub replicas: &'a [PeerInfo],
}

impl Event for StreamQuorumLost<'_> {
    const TYPE: &'static str = "advisory.v1.stream_quorum_lost";
    const COPIED_TO_SYSTEM: bool = true;

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.QUORUM_LOST.{}", self.stream)
    }
}

/// A consumer elected a new leader.
#[derive(Debug, Serialize)]
pub struct ConsumerLeader<'a> {
    /// Its stream.
    pub stream: &'a str,
    /// Its name.
    pub consumer: &'a str,
    /// The leader.
    pub leader: &'a str,
    /// All members, including the leader.
    pub replicas: &'a [PeerInfo],
}

impl Event for ConsumerLeader<'_> {
    const TYPE: &'static str = "advisory.v1.consumer_leader_elected";
    const COPIED_TO_SYSTEM: bool = true;

    fn subject(&self) -> String {
        format!("ADVISORY.CONSUMER.LEADER_ELECTED.{}.{}", self.stream, self.consumer)
    }
}

/// A snapshot of a stream begins.
#[derive(Debug, Serialize)]
pub struct SnapshotCreate<'a> {
    /// The stream.
    pub stream: &'a str,
    /// The stream's state.
    pub state: &'a StreamState,
    /// The client that asked for it.
    pub client: &'a Option<AdvisoryClient>,
}

impl Event for SnapshotCreate<'_> {
    const TYPE: &'static str = "advisory.v1.snapshot_create";

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.SNAPSHOT_CREATE.{}", self.stream)
    }
}

/// A snapshot of a stream has ended.
#[derive(Debug, Serialize)]
pub struct SnapshotComplete<'a> {
    /// The stream.
    pub stream: &'a str,
    /// The start time.
    pub start: Time,
    /// The end time.
    pub end: Time,
    /// The client that asked for it.
    pub client: &'a Option<AdvisoryClient>,
    /// Why the snapshot failed; empty on success.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error: &'a str,
}

impl Event for SnapshotComplete<'_> {
    const TYPE: &'static str = "advisory.v1.snapshot_complete";

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.SNAPSHOT_COMPLETE.{}", self.stream)
    }
}

/// A stream restore has started.
#[derive(Debug, Serialize)]
pub struct RestoreCreate<'a> {
    /// The stream.
    pub stream: &'a str,
    /// The client that restores it.
    pub client: &'a Option<AdvisoryClient>,
}

impl Event for RestoreCreate<'_> {
    const TYPE: &'static str = "advisory.v1.restore_create";

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.RESTORE_CREATE.{}", self.stream)
    }
}

/// A stream restore has finished receiving its archive.
#[derive(Debug, Serialize)]
pub struct RestoreComplete<'a> {
    /// The stream.
    pub stream: &'a str,
    /// The start time.
    pub start: Time,
    /// The end time.
    pub end: Time,
    /// Bytes received.
    pub bytes: u64,
    /// The client that restores it.
    pub client: &'a Option<AdvisoryClient>,
}

impl Event for RestoreComplete<'_> {
    const TYPE: &'static str = "advisory.v1.restore_complete";

    fn subject(&self) -> String {
        format!("ADVISORY.STREAM.RESTORE_COMPLETE.{}", self.stream)
    }
}

/// A request to the API and its answer.
#[derive(Debug, Serialize)]
pub struct ApiAudit<'a> {
    /// Name of the server that answered.
    pub server: &'a str,
    /// The client that asked.
    pub client: &'a Option<AdvisoryClient>,
    /// The request's subject.
    pub subject: &'a str,
    /// The payload.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub request: &'a str,
    /// The answer.
    pub response: &'a str,
}

impl Event for ApiAudit<'_> {
    const TYPE: &'static str = "advisory.v1.api_audit";

    fn subject(&self) -> String {
        "ADVISORY.API".to_owned()
    }
}

/// The API queue overflowed; published in the system account.
#[derive(Debug, Serialize)]
pub struct LimitReached<'a> {
    /// Name of the server.
    pub server: &'a str,
    /// The number of dropped requests.
    pub dropped: usize,
}

impl Event for LimitReached<'_> {
    const TYPE: &'static str = "advisory.v1.api_limit_reached";

    fn subject(&self) -> String {
        "ADVISORY.API.LIMIT_REACHED".to_owned()
    }
}

/// The disk is full and this server disables JetStream; published in the system account.
#[derive(Debug, Serialize)]
pub struct OutOfStorage<'a> {
    /// Name of the server.
    pub server: &'a str,
    /// Its id.
    pub server_id: &'a str,
    /// The stream that could not write.
    pub stream: &'a str,
    /// Name of the server's cluster.
    pub cluster: &'a str,
}

impl Event for OutOfStorage<'_> {
    const TYPE: &'static str = "advisory.v1.server_out_of_space";

    fn subject(&self) -> String {
        "ADVISORY.SERVER.OUT_OF_STORAGE".to_owned()
    }
}

/// A server has lowered the meta group's quorum, so that the remaining servers can continue; for
/// the system account.
#[derive(Debug, Serialize)]
pub struct MetaRescue<'a> {
    /// Name of the server.
    pub server: &'a str,
    /// Its id.
    pub server_id: &'a str,
    /// The quorum before.
    pub prev_quorum: usize,
    /// The quorum now.
    pub new_quorum: usize,
    /// Name of the server's cluster.
    pub cluster: &'a str,
}

impl Event for MetaRescue<'_> {
    const TYPE: &'static str = "advisory.v1.meta_rescue";

    fn subject(&self) -> String {
        "ADVISORY.SERVER.META_RESCUE".to_owned()
    }
}

/// A server was removed from the cluster; for the system account.
#[derive(Debug, Serialize)]
pub struct ServerRemoved<'a> {
    /// Its name.
    pub server: &'a str,
    /// Its id.
    pub server_id: &'a str,
    /// Its cluster.
    pub cluster: &'a str,
}

impl Event for ServerRemoved<'_> {
    const TYPE: &'static str = "advisory.v1.server_removed";

    fn subject(&self) -> String {
        "ADVISORY.SERVER.REMOVED".to_owned()
    }
}

/// The meta group elected a new leader; published in the system account.
#[derive(Debug, Serialize)]
pub struct DomainLeader<'a> {
    /// Its peer id.
    pub leader: &'a str,
    /// All members.
    pub replicas: &'a [PeerInfo],
    /// The leader's cluster.
    pub cluster: &'a str,
}

impl Event for DomainLeader<'_> {
    const TYPE: &'static str = "advisory.v1.domain_leader_elected";

    fn subject(&self) -> String {
        "ADVISORY.DOMAIN.LEADER_ELECTED".to_owned()
    }
}

/// A server of a group.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PeerInfo {
    /// Its name.
    pub name: String,
    /// The peer was heard from recently, and is up to date.
    pub current: bool,
    /// The peer has shut down, or is unknown.
    #[serde(skip_serializing_if = "is_zero")]
    pub offline: bool,
    /// The time since the peer was last heard from.
    pub active: GoDuration,
    /// Entries that the peer lacks.
    #[serde(skip_serializing_if = "is_zero")]
    pub lag: u64,
    /// Its Raft peer id.
    pub peer: String,
    /// The peer is assigned, but not a member yet.
    #[serde(skip_serializing_if = "is_zero")]
    pub pending: bool,
}
