//! Lets parts of the server, such as streams, subscribe like a client.

use super::batch::Publisher;
use super::posts::Posts;
use super::sub::Subscription;
use super::{Endpoint, Hub, Workspace};
use std::fmt;
use std::sync::{Arc, Weak};

/// A message for a service.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<'a> {
    /// The subscription that it matched.
    pub sub: &'a Arc<Subscription>,
    /// The subject that it was sent to.
    pub to: &'a [u8],
    /// Its subject. For messages of consumers, this is the stored message's.
    pub subject: &'a [u8],
    /// The reply subject; empty if the publisher wants no answer.
    pub reply: &'a [u8],
    /// The header block; empty if there is none.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
}

impl Arrival<'_> {
    /// Whether the server itself sent this to a reply subject, as an answer or as the delivery of
    /// a consumer.
    pub fn is_answer(&self, by: &Publisher<'_>) -> bool {
        // The connection of an MQTT client is a service, too, but has an owner.
        by.endpoint.service().is_some()
            && (self.reply.is_empty() || self.reply.starts_with(b"$JS.ACK."))
            && by.endpoint.owner().is_none()
    }
}

/// A part of the server with subscriptions. Messages for them go to [`Service::take`].
pub trait Service: Send + Sync + fmt::Debug {
    /// Takes all messages for the service from one read of a connection, in order. It runs on that
    /// connection's thread and must not block. It publishes by adding to `posts`; calling
    /// [`publish`] here would panic.
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, posts: &mut Posts);

    /// Whether the service reads [`Posts::trace`]. If not, it gets no trace-only messages.
    fn takes_traces(&self) -> bool {
        false
    }

    /// Whether the service is a stream that acknowledges messages on their reply subjects.
    fn acknowledges(&self) -> bool {
        false
    }
}

/// The streams of a cluster. On other servers, their subscriptions look like those of clients.
pub trait ClusterStreams: Send + Sync + fmt::Debug {
    /// Whether a stream of `account` acknowledges messages to `to`.
    fn acknowledge(&self, account: &str, to: &[u8]) -> bool;
}

/// Publishes from a timer, a task or a thread of the server, on behalf of the service of endpoint
/// `by`. Delivers the messages that `fill` adds before returning; long work may continue in a task.
/// Do not call it during a delivery; use the [`Posts`] passed there.
pub fn publish(hub: &Arc<Hub>, by: &Arc<Endpoint>, fill: impl FnOnce(&mut Posts)) {
    Workspace::with(hub, |_, batch| {
        fill(batch.posts());
        batch.deliver_posts(hub, by, by, hub.env.clock().now());
    });
}

/// Creates the endpoint of a service.
pub fn endpoint(hub: &Arc<Hub>, service: Weak<dyn Service>) -> Arc<Endpoint> {
    Arc::new(Endpoint::of_service(hub.next_service_id(), hub.clone(), service))
}
