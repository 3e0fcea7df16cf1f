//! Requests that the server itself sends, and the replies that its tasks wait for.

use super::batch::Publisher;
use super::{
    Account, Arrival, Endpoint, Hears, Hub, Post, Posts, ScopedSubscription, Service, service,
};
use crate::base::Mono;
use crate::base::lock::{Mutex, Rank};
use hashbrown::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Passes replies to the tasks that wait for them, and drops all others.
#[derive(Debug)]
pub(crate) struct Requester {
    hub: Arc<Hub>,
    endpoint: Arc<Endpoint>,
    hears: Hears,
    /// By reply subject.
    waiting: Mutex<HashMap<String, UnboundedSender<Reply>>>,
}

/// A message that a task waits for.
#[derive(Debug)]
pub(crate) struct Reply {
    /// Its subject.
    pub to: Vec<u8>,
    /// Its own reply subject.
    pub reply: Vec<u8>,
    pub payload: Vec<u8>,
}

/// The replies to one subject, until this is dropped.
#[derive(Debug)]
pub(crate) struct Replies {
    requester: Arc<Requester>,
    subject: String,
    arrived: UnboundedReceiver<Reply>,
    subscription: Option<ScopedSubscription>,
}

impl Requester {
    /// A requester to which those may answer whom it `hears`.
    pub(crate) fn new(hub: &Arc<Hub>, hears: Hears) -> Arc<Self> {
        Arc::new_cyclic(|me: &Weak<Self>| Self {
            hub: hub.clone(),
            endpoint: service::endpoint(hub, me.clone()),
            hears,
            waiting: Mutex::new(Rank::Leaf, HashMap::new()),
        })
    }

    /// The endpoint that sends its requests.
    pub(crate) fn endpoint(&self) -> &Arc<Endpoint> {
        &self.endpoint
    }

    /// Subscribes to the reply subjects of many requests, so that other servers are told only once.
    pub(crate) fn listen(&self, account: &Arc<Account>, pattern: &str) -> ScopedSubscription {
        ScopedSubscription::new(account, &self.endpoint, pattern)
    }

    /// Begins to keep the replies to `subject`, which no other request may have. They come by
    /// [`Requester::listen`] or [`Replies::subscribe`].
    pub(crate) fn expect(self: &Arc<Self>, subject: String) -> Replies {
        let (sender, arrived) = unbounded_channel();
        self.waiting.lock().insert(subject.clone(), sender);
        Replies { requester: self.clone(), subject, arrived, subscription: None }
    }

    /// Passes a reply on, also one that another service has subscribed to.
    pub(crate) fn deliver(&self, arrival: &Arrival<'_>) {
        let waiting = self.waiting.lock();
        let find = |subject| waiting.get(str::from_utf8(subject).ok()?);
        if let Some(sender) = find(arrival.to).or_else(|| find(arrival.sub.subject())) {
            pass(arrival, sender);
        }
    }

    /// Passes on the only reply of a request that is expected by a `name` in its reply subject, for
    /// subjects that change on their way. Returns whether a task waited for it.
    pub(crate) fn deliver_once(&self, name: &[u8], arrival: &Arrival<'_>) -> bool {
        let sender = str::from_utf8(name).ok().and_then(|name| self.waiting.lock().remove(name));
        sender.inspect(|sender| pass(arrival, sender)).is_some()
    }
}

fn pass(arrival: &Arrival<'_>, to_task: &UnboundedSender<Reply>) {
    let (to, reply) = (arrival.to.to_vec(), arrival.reply.to_vec());
    // Fails only if the task has just stopped waiting.
    let _ = to_task.send(Reply { to, reply, payload: arrival.payload.to_vec() });
}

impl Service for Requester {
    fn hears(&self) -> Hears {
        self.hears
    }

    fn take(self: Arc<Self>, arrivals: &[Arrival<'_>], _: &Publisher<'_>, _: &mut Posts) {
        arrivals.iter().for_each(|arrival| self.deliver(arrival));
    }
}

impl Replies {
    /// The reply subject.
    pub(crate) fn subject(&self) -> &[u8] {
        self.subject.as_bytes()
    }

    /// Gives the reply subject a subscription of its own. It may then have wildcards.
    pub(crate) fn subscribe(&mut self, account: &Arc<Account>) {
        self.subscription = Some(self.requester.listen(account, &self.subject));
    }

    /// Sends a request with this reply subject. Mappings do not apply. Do not call it from within a
    /// delivery.
    pub(crate) fn ask(&self, account: &Arc<Account>, to: &[u8], headers: &[u8], payload: &[u8]) {
        let request = Post { account, to, subject: to, reply: self.subject(), headers, payload };
        let Requester { hub, endpoint, .. } = &*self.requester;
        service::publish(hub, endpoint, |posts| posts.post_unmapped(&request));
    }

    /// The next reply, if one arrives within `timeout`.
    pub(crate) async fn next(&mut self, timeout: Duration) -> Option<Reply> {
        self.requester.hub.env.clock().timeout(timeout, self.arrived.recv()).await?
    }

    /// The next reply, unless `end` comes first or has passed.
    pub(crate) async fn before(&mut self, end: Mono) -> Option<Reply> {
        let now = self.requester.hub.env.clock().now();
        if now < end { self.next(end.since(now)).await } else { None }
    }

    /// The replies that have arrived already.
    pub(crate) fn arrived(&mut self) -> impl Iterator<Item = Reply> {
        std::iter::from_fn(|| self.arrived.try_recv().ok())
    }
}

impl Drop for Replies {
    fn drop(&mut self) {
        self.requester.waiting.lock().remove(&self.subject);
    }
}
