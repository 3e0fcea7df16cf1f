//! Posts a consumer's output to the subscribers in its account.

use super::core::{DeadLetter, Event, Interest, Outlet};
use super::letters::DeadLetterInbox;
use super::{Consumer, State, events};
use crate::base::Rng;
use crate::broker::account::Account;
use crate::broker::sublist::Collect;
use crate::broker::{Endpoint, Post, Posts, Subscription};
use crate::store::stream::{StoreError, StoredMessage};
use crate::wire::headers::{CONSUMER_STALLED, without_look_alikes};
use std::sync::Arc;

/// An empty reply.
pub(super) fn answer<'a>(account: &'a Arc<Account>, to: &'a [u8]) -> Post<'a> {
    Post { account, to, subject: to, reply: b"", headers: b"", payload: b"" }
}

/// The most messages delivered in one turn.
const MESSAGES: usize = 500;
/// The most bytes delivered in one turn.
const BYTES: usize = 128 * 1024;
/// A turn takes no more pull requests after it has checked this many waiting ones for subscribers.
const CHECKS: usize = 4096;

/// Collects the output of one turn.
pub struct Out<'a> {
    consumer: &'a Consumer,
    account: &'a Arc<Account>,
    posts: &'a mut Posts,
    /// Bytes that were in `posts` before this turn.
    before: usize,
    messages: usize,
    /// Calls of [`Outlet::has_interest`].
    checks: usize,
    /// The subject that was looked up last, and its interest.
    asked: Vec<u8>,
    interest: Interest,
    behind: Option<Arc<Endpoint>>,
    rng: Option<Rng>,
    /// Set for turns, which alone send dead letters.
    pub(super) letter_inbox: Option<Arc<DeadLetterInbox>>,
}

/// Finds out whether a subject has subscribers, and whether one of them lags.
struct Subscribers {
    any: bool,
    behind: Option<Arc<Endpoint>>,
}

/// Leaves out the subscriptions that would only give a delivery back.
fn takers(subs: &[Arc<Subscription>]) -> impl Iterator<Item = &Arc<Subscription>> {
    subs.iter().filter(|sub| !sub.is_refused())
}

impl Collect for Subscribers {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        for endpoint in takers(subs).filter_map(|sub| sub.endpoint().upgrade()) {
            self.any = true;
            if Consumer::is_behind(&endpoint) {
                self.behind = Some(endpoint);
            }
        }
    }

    fn group(&mut self, subs: &[Arc<Subscription>]) {
        // One member that keeps up will do.
        let mut all = Self { any: false, behind: None };
        let ready = |endpoint: &Arc<Endpoint>| !Consumer::is_behind(endpoint);
        let members = || takers(subs).filter_map(|sub| sub.endpoint().upgrade());
        if !members().any(|endpoint| ready(&endpoint)) {
            all.plain(subs);
        }
        self.any |= all.any || takers(subs).next().is_some();
        self.behind = self.behind.take().or(all.behind);
    }
}

/// Finds out whether a subject has subscribers, without looking at each of them.
struct AnySubscriber(bool);

impl Collect for AnySubscriber {
    fn plain(&mut self, subs: &[Arc<Subscription>]) {
        self.0 = self.0 || subs.iter().any(|sub| sub.endpoint().strong_count() > 0);
    }

    fn group(&mut self, subs: &[Arc<Subscription>]) {
        self.0 |= !subs.is_empty();
    }
}

impl<'a> Out<'a> {
    pub(super) fn new(
        consumer: &'a Consumer,
        account: &'a Arc<Account>,
        posts: &'a mut Posts,
    ) -> Self {
        Self {
            consumer,
            account,
            before: posts.bytes(),
            posts,
            messages: 0,
            checks: 0,
            asked: Vec::new(),
            interest: Interest::None,
            behind: None,
            rng: None,
            letter_inbox: None,
        }
    }

    /// Returns whether anything was sent, and a slow subscriber to wait for.
    pub(super) fn finish(self) -> (bool, Option<Arc<Endpoint>>) {
        (self.messages > 0, self.behind)
    }

    /// Whether further pull requests should wait for the next turn.
    pub(super) fn has_checked_enough(&self) -> bool {
        self.checks >= CHECKS
    }

    /// Passes the subscriptions for a subject to `found`, those of importing accounts included.
    fn collect(&self, subject: &[u8], found: &mut impl Collect) {
        self.account.sublist.collect(subject, found);
        for (importer, subject) in self.account.importers_of(subject) {
            importer.sublist.collect(&subject, found);
        }
    }

    /// Whether a message to this subject would reach somebody.
    fn is_wanted(&self, subject: &[u8], has_subscribers: bool) -> bool {
        // A pull request through a gateway may arrive before the interest in its reply subject.
        has_subscribers && !self.account.is_abandoned_reply(subject)
            || self.account.has_return_path(subject, self.consumer.ctx.hub.env.clock().now())
    }

    /// Random numbers for unique tokens.
    fn rng(&mut self) -> &mut Rng {
        self.rng.get_or_insert_with(|| self.consumer.ctx.hub.env.rng())
    }
}

impl Outlet for Out<'_> {
    fn message(&mut self, to: &[u8], subject: &[u8], reply: &[u8], headers: &[u8], payload: &[u8]) {
        self.messages += 1;
        let subject = if subject.is_empty() { to } else { subject };
        // Clients take only an empty message for a heartbeat, and a real one has no reply subject.
        // Streams drop this header, but a backup, an origin or upstream's server may have kept it.
        let headers = &*match payload.is_empty() && !reply.is_empty() {
            true => without_look_alikes(headers, CONSUMER_STALLED),
            false => headers.into(),
        };
        self.posts.post_unmapped(&Post {
            account: self.account,
            to,
            subject,
            reply,
            headers,
            payload,
        });
    }

    fn letter(&mut self, message: &StoredMessage, letter: &DeadLetter, token: &str) {
        if let Some(inbox) = &self.letter_inbox {
            self.messages += 1;
            inbox.post(self.consumer, (message, letter, token), self.posts);
        }
    }

    fn wants(&mut self, subject: &[u8]) -> Interest {
        if self.asked == subject {
            return self.interest;
        }
        let mut found = Subscribers { any: false, behind: None };
        self.collect(subject, &mut found);
        let is_wanted = self.is_wanted(subject, found.any);
        self.asked.clear();
        self.asked.extend_from_slice(subject);
        self.interest = match &found.behind {
            _ if !is_wanted => Interest::None,
            Some(_) => Interest::Behind,
            None => Interest::Ready,
        };
        self.behind = found.behind.or(self.behind.take());
        self.interest
    }

    fn has_interest(&mut self, subject: &[u8]) -> bool {
        self.checks += 1;
        crate::base::long_step::count(1);
        let mut found = AnySubscriber(false);
        self.collect(subject, &mut found);
        self.is_wanted(subject, found.0)
    }

    fn is_full(&self) -> bool {
        self.messages >= MESSAGES || self.posts.bytes() - self.before >= BYTES
    }

    fn repairs(&mut self, error: &StoreError) -> bool {
        self.consumer.stream.upgrade().is_some_and(|stream| stream.repair_after(error))
    }

    fn event(&mut self, event: Event<'_>) {
        if let Event::Unreadable { error } = event {
            let (hub, consumer) = (&self.consumer.ctx.hub, self.consumer.label());
            if self.account.may_log(hub) {
                hub.log.error(format_args!(
                    "Received an error looking up message for consumer '{consumer}': {error}"
                ));
            }
            return;
        }
        let subject = events::subject(&event, self.consumer);
        if self.account.has_interest(subject.as_bytes()) {
            let id = self.unique();
            let payload = events::payload(&event, self.consumer, self.account, id);
            self.message(subject.as_bytes(), b"", b"", b"", &payload);
        }
    }

    fn unique(&mut self) -> String {
        events::unique(self.rng())
    }
}

impl Consumer {
    /// Calls `act` with the consumer's state and an outlet.
    pub(super) fn with_outlet(
        &self,
        posts: &mut Posts,
        act: impl FnOnce(&mut State, &mut dyn Outlet),
    ) {
        let Some(account) = self.stream.upgrade().and_then(|stream| stream.account.upgrade())
        else {
            return;
        };
        let mut state = self.state.lock();
        act(&mut state, &mut Out::new(self, &account.account, posts));
    }

    /// Logs a warning that clients can cause at will, within their account's budget of lines.
    pub(super) fn warn(&self, text: std::fmt::Arguments<'_>) {
        if self.account.may_log(&self.ctx.hub) {
            self.ctx.hub.log.warn(text);
        }
    }

    /// The consumer's name in log lines.
    pub(super) fn label(&self) -> String {
        let stream = self.stream.upgrade();
        let account = stream.as_ref().and_then(|stream| stream.account.upgrade());
        let account = account.map(|account| account.account.name.clone()).unwrap_or_default();
        let stream = stream.map(|stream| stream.name.clone()).unwrap_or_default();
        format!("{account} > {stream} > {}", self.name)
    }
}
