//! Requests to other servers, and their replies.

use super::Node;
use crate::base::lock::{Mutex, Rank};
use crate::broker::batch::Publisher;
use crate::broker::{Arrival, Posts, Service, Subscription};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The timeout for each reply.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// A message that a task waits for.
#[derive(Debug)]
pub struct Reply {
    /// Its subject.
    pub to: Vec<u8>,
    /// Its own reply subject.
    pub reply: Vec<u8>,
    /// The body.
    pub payload: Vec<u8>,
}

/// Channels to the waiting tasks, by subscribed subject.
#[derive(Debug)]
pub struct Inboxes(Mutex<HashMap<Vec<u8>, UnboundedSender<Reply>>>);

impl Default for Inboxes {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, HashMap::new()))
    }
}

impl Inboxes {
    /// Passes a reply to the task that waits for it.
    fn deliver(&self, arrival: &Arrival<'_>) {
        if let Some(sender) = self.0.lock().get(arrival.sub.subject()) {
            let (to, reply) = (arrival.to.to_vec(), arrival.reply.to_vec());
            // Fails only if the task has stopped waiting.
            let _ = sender.send(Reply { to, reply, payload: arrival.payload.to_vec() });
        }
    }
}

/// A subscription in the system account, until it is dropped.
pub struct ReplySubscription<'a> {
    node: &'a Node,
    sub: Option<Arc<Subscription>>,
    replies: UnboundedReceiver<Reply>,
}

impl ReplySubscription<'_> {
    /// The next reply, if one arrives within `timeout`.
    pub async fn next(&mut self, timeout: Duration) -> Option<Reply> {
        self.node.ctx.hub.env.clock().timeout(timeout, self.replies.recv()).await?
    }

    /// The replies that have arrived already.
    pub fn arrived(&mut self) -> impl Iterator<Item = Reply> {
        std::iter::from_fn(|| self.replies.try_recv().ok())
    }
}

impl Node {
    /// Subscribes to replies at a subject.
    pub fn subscribe_replies(&self, subject: &[u8]) -> ReplySubscription<'_> {
        let (sender, replies) = unbounded_channel();
        self.inboxes.0.lock().insert(subject.to_vec(), sender);
        ReplySubscription {
            node: self,
            sub: self.subscribe(self.endpoint(), subject, b"reply"),
            replies,
        }
    }

    /// A unique inbox subject.
    pub fn inbox(&self, kind: &str) -> String {
        format!("$JSC.{kind}.{}", self.ctx.hub.rng().letters(8))
    }

    /// Sends a request that several servers may answer.
    pub fn request_all(&self, subject: &str, payload: &[u8]) -> ReplySubscription<'_> {
        let inbox = self.inbox("R").into_bytes();
        let replies = self.subscribe_replies(&inbox);
        self.send(subject.as_bytes(), &inbox, payload);
        replies
    }

    /// Sends a request and returns the first reply, unless that takes too long.
    pub async fn request(&self, subject: String, payload: &[u8]) -> Option<Vec<u8>> {
        let mut replies = self.request_all(&subject, payload);
        Some(replies.next(REPLY_TIMEOUT).await?.payload)
    }
}

impl Service for Node {
    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], by: &Publisher<'_>, _: &mut Posts) {
        let native = arrivals.iter().filter(|arrival| arrival.is_native(by));
        native.for_each(|arrival| self.inboxes.deliver(arrival));
    }
}

impl Drop for ReplySubscription<'_> {
    fn drop(&mut self) {
        if let Some(sub) = &self.sub {
            self.node.inboxes.0.lock().remove(sub.subject());
            self.node.unsubscribe(sub);
        }
    }
}
