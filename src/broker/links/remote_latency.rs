//! Measures services whose responder is on another server than the requester.
//!
//! The reply subject of a measured request ends with `.<hash of the requester's server>.T`. The
//! responder's server times its client, and sends that part of the measurement to
//! `$SYS.LATENCY.M2.<hash>` in the system account.

use super::super::account::Account;
use super::super::batch::Publisher;
use super::super::hub::Hub;
use crate::base::duration::GoDuration;
use crate::base::limits::{MEASURED_REPLY_MAX, MEASURED_REQUESTS};
use crate::base::lock::{Mutex, Rank};
use crate::base::{Mono, json};
use crate::model::{ClientInfo, Time, short_hash};
use crate::wire::subject::split_return_path;
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Ends the reply subjects of measured requests.
const MEASURED: &str = ".T";

/// The subject on which a server gets measurements; its hash follows.
pub const LATENCY_SUBJECT: &str = "$SYS.LATENCY.M2";

/// Publishes in the system account.
pub trait SystemPublisher: Send + Sync {
    /// Publishes a message within the limits of the account that causes it.
    fn publish_for(&self, account: &str, subject: &str, payload: Vec<u8>);
}

crate::base::debug_by_name!(SystemPublisher);

/// The measurement that the responder's server sends. Go: `remoteLatency`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemoteLatency {
    /// The exporting account.
    pub account: String,
    /// The reply subject of the request.
    req_id: String,
    m2: ResponderPart,
}

/// The part of a measurement that only the responder's server knows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ResponderPart {
    status: u16,
    pub responder: Option<Value>,
    start: Time,
    pub service: GoDuration,
    total: GoDuration,
}

/// The tasks that wait for a value, by reply subject.
#[derive(Debug)]
pub(super) struct Waiters<T>(Arc<Mutex<HashMap<Vec<u8>, oneshot::Sender<T>>>>);

/// An entry of [`Waiters`]; dropping it removes the entry.
#[derive(Debug)]
pub(super) struct Waiter<T> {
    all: Waiters<T>,
    reply: Vec<u8>,
    value: oneshot::Receiver<T>,
}

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Rank::Leaf, HashMap::new())))
    }
}

impl<T> Waiters<T> {
    pub(super) fn add(&self, reply: &[u8]) -> Waiter<T> {
        let (sender, value) = oneshot::channel();
        let reply = without_path(reply).to_vec();
        self.0.lock().insert(reply.clone(), sender);
        Waiter { all: Self(self.0.clone()), reply, value }
    }

    fn send(&self, reply: &[u8], value: T) {
        let sender = self.0.lock().remove(without_path(reply));
        // The waiter may have given up just now.
        let _ = sender.map(|sender| sender.send(value));
    }
}

impl<T> Waiter<T> {
    pub(super) async fn value(mut self) -> Option<T> {
        (&mut self.value).await.ok()
    }
}

impl<T> Drop for Waiter<T> {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.reply);
    }
}

fn without_path(reply: &[u8]) -> &[u8] {
    split_return_path(reply).map_or(reply, |(_, reply)| reply)
}

/// The measurements of an account that involve another server.
#[derive(Debug, Default)]
pub(super) struct Remote {
    /// Requests of this server's clients, which wait for the responder's part.
    pub parts: Waiters<ResponderPart>,
    /// Requests from other servers, which wait for the response time and the responder.
    answers: Waiters<(Mono, Option<ClientInfo>)>,
}

/// The reply subject suffix of sampled requests; empty without a system account.
pub(super) fn suffix(hub: &Hub) -> String {
    let name = hub.system.get().and(hub.server_name.get());
    name.map(|name| format!(".{}{MEASURED}", short_hash(name))).unwrap_or_default()
}

/// Whether this may be the reply subject of a measured request.
#[inline]
pub(in super::super) fn is_measured(reply: &[u8]) -> bool {
    reply.ends_with(MEASURED.as_bytes())
}

/// The hash of the requester's server, if a relay can have made this reply subject. Clients cannot
/// use such subjects. Leaf nodes can, and a measurement keeps copies, so long ones do not count.
fn requester_server(reply: &[u8]) -> Option<&str> {
    if reply.len() > MEASURED_REPLY_MAX {
        return None;
    }
    let rest = without_path(reply).strip_prefix(b"_R_.")?.strip_suffix(MEASURED.as_bytes())?;
    let ([.., b'.'], hash) = rest.split_last_chunk::<8>()? else { return None };
    std::str::from_utf8(hash).ok().filter(|_| hash.iter().all(u8::is_ascii_alphanumeric))
}

/// Starts to time a measured request that came from another server.
#[cold]
pub(in super::super) fn time_request(by: &Publisher<'_>, subject: &[u8], reply: &[u8]) {
    let (account, hub) = (by.scope.account, by.hub.clone());
    let Some(system) = hub.system.get().cloned() else { return };
    let Some(server) = requester_server(reply) else { return };
    let terms = account.links.terms(account.id, &String::from_utf8_lossy(subject));
    let Some(terms) = terms.filter(|terms| terms.latency.is_some()) else { return };
    let answers = &account.links.remote.answers;
    if answers.0.lock().len() >= MEASURED_REQUESTS {
        return;
    }
    let (answer, to) = (answers.add(reply), format!("{LATENCY_SUBJECT}.{server}"));
    let (account, req_id) = (account.name.clone(), String::from_utf8_lossy(reply).into_owned());
    let (asked, start) = (by.now, Time::from_unix_ns(hub.env.clock().wall_ns()));
    by.hub.tasks.spawn_abortable(async move {
        let answer = hub.env.clock().timeout(terms.threshold, answer.value()).await;
        let Some(Some((answered, Some(responder)))) = answer else { return };
        let total = GoDuration(super::latency::nanos(answered.since(asked)));
        let service = GoDuration((total.0 - responder.rtt.0).max(0));
        let responder = serde_json::to_value(responder).ok();
        let m2 = ResponderPart { status: 200, responder, start, service, total };
        if let Some(system) = system.upgrade() {
            let part = RemoteLatency { account, req_id, m2 };
            system.publish_for(&part.account, &to, json::compact(&part));
        }
    });
}

/// Ends the timing of a request, whose answer goes to another server. A server that only passes
/// the answer on reports nothing.
#[cold]
pub(in super::super) fn time_answer(by: &Publisher<'_>, reply: &[u8]) {
    let responder = by.connection().filter(|from| from.kind.is_here());
    let responder = responder.and_then(|from| from.client_info(true));
    by.scope.account.links.remote.answers.send(reply, (by.now, responder));
}

impl Account {
    /// Completes a measurement with what the responder's server sent.
    pub fn complete_latency(&self, remote: RemoteLatency) {
        self.links.remote.parts.send(remote.req_id.as_bytes(), remote.m2);
    }
}
