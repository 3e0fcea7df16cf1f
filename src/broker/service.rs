//! Lets parts of the server, such as streams, subscribe like a client.

use super::batch::Publisher;
use super::links::{ExportId, request_info};
use super::posts::{Post, Posts};
use super::sub::Subscription;
use super::{Acknowledger, Endpoint, Hub, Kind, SlowLink, Workspace};
use crate::base::call::Call;
use crate::base::disk::DiskUse;
use std::sync::{Arc, Weak};

/// A message for a service.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The subscription that it matched.
    pub sub: &'a Arc<Subscription>,
    /// The subject that it was routed by, after mappings and imports.
    pub to: &'a [u8],
    /// The same as `to`, unless the service hears [`Hears::Deliveries`]. It is then the stored
    /// subject of a consumer's delivery, which no permission covers.
    pub subject: &'a [u8],
    /// The reply subject; empty if the publisher wants no answer.
    pub reply: &'a [u8],
    /// The header block; empty if there is none.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
}

/// Who sent a message. Its text does not tell, since clients choose the subjects, headers and
/// bodies of much that the server sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// A client, a leaf node or another server.
    Connection,
    /// This server, to a part of a server.
    Server,
    /// A service that makes a request in its account, such as a mirror.
    Service,
    /// A service import that relays a request of another account.
    Import,
    /// Nobody who asks for anything: it is an answer, an event, a trace, a republished message or a
    /// consumer's delivery, also if it has passed imports since.
    Answer,
}

impl Sender {
    /// Who sent a message with this reply subject, unless it is a consumer's delivery.
    #[inline]
    pub(super) fn of(by: &Publisher<'_>, reply: &[u8]) -> Self {
        let scope = &by.scope;
        if reply.starts_with(b"$JS.ACK.") || scope.relayed.contains(&ExportId::ANSWER) {
            Self::Answer
        } else if !by.posted {
            Self::Connection
        } else if !scope.relayed.is_empty() {
            Self::Import
        } else if scope.from == Kind::Internal {
            Self::Server
        } else if scope.maps && !reply.is_empty() {
            // Streams and consumers post without mappings.
            Self::Service
        } else {
            Self::Answer
        }
    }
}

impl Arrival<'_> {
    /// Who sent it.
    #[inline]
    pub fn sender(&self, by: &Publisher<'_>) -> Sender {
        if self.is_delivery() { Sender::Answer } else { Sender::of(by, self.reply) }
    }

    /// Whether it has passed no service import, here or on another server. Only such a message can
    /// be one that servers send to each other.
    pub fn is_native(&self, by: &Publisher<'_>) -> bool {
        by.scope.relayed.is_empty() && request_info::described(self.headers).is_none()
    }

    /// Whether it is the delivery of a consumer.
    #[inline]
    fn is_delivery(&self) -> bool {
        self.reply.starts_with(b"$JS.ACK.")
            || !std::ptr::eq(self.to, self.subject) && self.to != self.subject
    }
}

/// Which of the messages that match its subscriptions a service gets. Each level includes those
/// before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hears {
    /// Only what servers can have sent to each other; see [`Arrival::is_native`].
    Servers,
    /// What is published in its account, also through service imports.
    Account,
    /// Also messages of imported streams, and deliveries of consumers with their stored subject.
    Deliveries,
}

impl Hears {
    /// The message as the service gets it, if it does. `imported` tells that it came by a stream
    /// import.
    #[inline]
    pub(super) fn admit<'a>(
        self,
        arrival: Arrival<'a>,
        by: &Publisher<'_>,
        imported: bool,
    ) -> Option<Arrival<'a>> {
        match self {
            Self::Deliveries => Some(arrival),
            _ if imported || arrival.is_delivery() => None,
            Self::Account => Some(arrival),
            Self::Servers => arrival.is_native(by).then_some(arrival),
        }
    }
}

/// A queue of messages that wait for a service while their thread must not wait for the disk.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    /// Tells the lines of one service apart.
    pub number: u64,
    /// Whether taking its messages may wait for the disk.
    pub disk_use: DiskUse,
}

/// A part of the server with subscriptions. Messages for them go to [`Service::take`].
pub trait Service: Send + Sync {
    /// Takes all messages for the service from one read of a connection, in order. It runs on that
    /// connection's thread and must not block, except as [`Service::disk_use`] says. It publishes by
    /// adding to `posts`; calling [`publish`] here would panic.
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts);

    /// Whether taking messages may wait for the disk. If their thread must not, the service gets
    /// copies later, in the same order.
    fn disk_use(&self) -> DiskUse {
        DiskUse::Never
    }

    /// The line in which the copy of the first message would wait, and how many messages in a row
    /// share it. Only the messages of one line keep their order. `arrivals` is not empty.
    fn line_of(&self, arrivals: &[Arrival<'_>]) -> (Line, usize) {
        (Line { number: 0, disk_use: self.disk_use() }, arrivals.len())
    }

    /// The bytes of messages that it has taken, and that wait in a queue of its own.
    fn queued_bytes(&self) -> usize {
        0
    }

    /// Which messages the service gets.
    fn hears(&self) -> Hears {
        Hears::Account
    }

    /// Whether the service reads [`Posts::trace`]. If not, it gets no trace-only messages.
    fn takes_traces(&self) -> bool {
        false
    }

    /// The service as a stream, if it acknowledges messages to this subject.
    fn acknowledger(&self, _to: &[u8]) -> Option<Acknowledger> {
        None
    }

    /// Where to note a link that cannot keep up with what the service [`publish`]es, in any account.
    fn slow_link(&self) -> Option<&SlowLink> {
        None
    }
}

crate::base::debug_by_name!(Service);

/// The streams of a cluster. On other servers, their subscriptions look like those of clients.
pub trait ClusterStreams: Send + Sync {
    /// The stream of `account` that acknowledges messages to `to`.
    fn acknowledger(&self, account: &str, to: &[u8]) -> Option<Acknowledger>;

    /// Whether this server has learned the cluster's streams since its start.
    fn are_known(&self) -> bool;

    /// How many servers of this cluster can take a replica, and whether all of them are this program.
    fn servers(&self) -> (usize, bool);

    /// Takes over a request that has no responders, if one is about to subscribe. Returns whether it
    /// did.
    fn hold(&self, request: &Post<'_>) -> bool;

    /// Notes that a route to this server has closed, and its subscriptions have ended.
    fn route_closed(&self, server_name: &str);
}

crate::base::debug_by_name!(ClusterStreams);

/// Publishes from a timer, a task or a thread of the server, on behalf of the service of endpoint
/// `by`. Delivers the messages that `fill` adds before returning; long work may continue in a task.
/// Do not call it during a delivery; use the [`Posts`] passed there.
pub fn publish(hub: &Arc<Hub>, by: &Arc<Endpoint>, fill: impl FnOnce(&mut Posts)) {
    let mut fill = Call::new(fill);
    publish_dyn(hub, by, &mut |posts| fill.run(|fill| fill(posts)));
}

fn publish_dyn(hub: &Arc<Hub>, by: &Arc<Endpoint>, fill: &mut dyn FnMut(&mut Posts)) {
    Workspace::with(hub, |_, batch| {
        fill(batch.posts());
        batch.deliver_posts(hub, by, by, hub.env.clock().now());
    });
}

/// Like [`publish`], in a task that does only work of this `disk_use` and has a turn for it
/// ([`Hub::use_disk`]). Other tasks get what may wait for the disk more often.
pub(crate) fn publish_using(
    hub: &Arc<Hub>,
    by: &Arc<Endpoint>,
    disk_use: DiskUse,
    fill: &mut dyn FnMut(&mut Posts),
) {
    Workspace::with(hub, |_, batch| {
        batch.limit_disk_use(disk_use);
        hub.env.disk().step(disk_use, || fill(batch.posts()));
        batch.deliver_posts(hub, by, by, hub.env.clock().now());
    });
}

/// Creates the endpoint of a service.
pub fn endpoint(hub: &Arc<Hub>, service: Weak<dyn Service>) -> Arc<Endpoint> {
    Arc::new(Endpoint::of_service(hub.next_service_id(), hub.clone(), service))
}
