//! Messages that the server itself publishes.
//!
//! A service is called during a delivery, when nothing else can be delivered. It leaves its
//! messages here, and the batch delivers them after its own. Longer work, such as sending a
//! stream's messages to a consumer, is left as [`Work`] and runs after all answers are sent.

use super::account::Account;
use super::cache::Importers;
use super::endpoint::Endpoint;
use super::kind::Kind;
use super::links::Passed;
use super::trace::Trace;
use crate::base::disk::DiskUse;
use crate::base::lazy_box::Vacant;
use crate::base::limits::{POSTED_BYTES_MAX, POSTED_MESSAGE_MAX, POSTS_MAX};
use crate::wire::line::{Arg, Unfit};
use std::collections::VecDeque;
use std::sync::Arc;

/// A message that the server publishes.
#[derive(Clone, Copy, Debug)]
pub struct Post<'a> {
    /// The account whose subscribers get it.
    pub account: &'a Arc<Account>,
    /// The subject that decides who gets it.
    pub to: &'a [u8],
    /// The subject that subscribers see. For messages of a consumer, this is the stored message's
    /// subject.
    pub subject: &'a [u8],
    /// The reply subject; empty if there is none.
    pub reply: &'a [u8],
    /// The header block; empty if there is none.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
}

/// Work that runs after all answers are sent, on the thread that caused it.
pub trait Work: Send + Sync {
    /// Does a part of the work, short enough for a connection's turn. If more is left, the work
    /// adds itself to `posts` again.
    fn run(self: Arc<Self>, posts: &mut Posts);

    /// Whether it may wait for the disk. It then runs in a task if that thread must not.
    fn disk_use(&self) -> DiskUse {
        DiskUse::Never
    }
}

crate::base::debug_by_name!(Work);

/// Messages in the order of their delivery, and the work that follows.
#[derive(Debug, Default)]
pub struct Posts {
    /// Holds, for each message, the subject it is sent to, followed by the arguments of a `PUB` and
    /// the payload.
    pub(super) buffer: Vec<u8>,
    pub(super) items: Vec<Item>,
    pub(super) envelopes: Vec<Envelope>,
    /// Work to run, oldest first.
    pub(super) works: VecDeque<Arc<dyn Work>>,
    /// See [`Posts::reached_nobody`].
    pub(super) lost: u64,
    /// See [`Posts::trace`].
    pub(super) trace: Option<Arc<Trace>>,
    /// The account of the last message that was dropped, and why.
    pub(super) dropped: Option<(Arc<Account>, Dropped)>,
}

impl Vacant for Posts {
    const VACANT: &'static Self = &Self {
        buffer: Vec::new(),
        items: Vec::new(),
        envelopes: Vec::new(),
        works: VecDeque::new(),
        lost: 0,
        trace: None,
        dropped: None,
    };
}

/// Why the server does not deliver a message.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Dropped {
    #[error(transparent)]
    Unfit(#[from] Unfit),
    #[error("it is for more queue groups than one line between servers can name")]
    QueueGroups,
    #[error(
        "it exceeds `max_payload` at the other end of a leaf connection; raise the limit \
         there, and restart that server if it is upstream's"
    )]
    TooLarge,
    #[error("an ack that crosses an import must go to the reply subject of its delivery")]
    MadeUpAck,
    #[error("a request to an imported service has malformed headers")]
    MalformedHeaders,
    #[error("it is larger than any connection carries")]
    Huge,
    #[error("a route or gateway is too far behind")]
    Overflow,
    #[error("a leaf connection is too far behind")]
    LeafOverflow,
    #[error("one batch of messages caused too many others")]
    TooMany,
    #[error("streams republish or accounts import it in a cycle")]
    Cycle,
    #[error(
        "it matches too many subscriptions through the overlapping stream imports of another \
         account, so some of those imports miss it; import each subject once"
    )]
    OverlappingImports,
}

/// A position in [`Posts`].
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    buffer: usize,
    items: usize,
    envelopes: usize,
    works: usize,
}

/// Where posted messages come from, as far as that decides who gets them.
#[derive(Clone, Debug, Default)]
pub(super) struct Provenance {
    /// The exports of services that the messages passed; empty for most.
    pub relayed: Passed,
    /// The kind of connection that the messages arrived on.
    pub from: Kind,
    /// Whether the account's mappings apply.
    pub maps: bool,
    /// Which of the accounts that import streams get them.
    pub importers: Importers,
    /// The connection to a hub that the messages came by and must not return to.
    pub hub: Option<Arc<Endpoint>>,
}

impl Provenance {
    /// That of requests or responses which passed these exports.
    #[inline]
    pub(super) fn relayed(relayed: Passed) -> Self {
        Self { relayed, maps: true, importers: Importers::Nobody, ..Self::default() }
    }

    #[inline]
    fn is_same(&self, other: &Self) -> bool {
        let hub = |of: &Self| of.hub.as_ref().map(Arc::as_ptr);
        *self.relayed == *other.relayed
            && (self.from, self.maps, self.importers) == (other.from, other.maps, other.importers)
            && hub(self) == hub(other)
    }
}

/// What consecutive messages have in common. Sharing it spares each the reference counts.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub account: Arc<Account>,
    pub provenance: Provenance,
    /// A traced message has an envelope of its own.
    pub trace: Option<Arc<Trace>>,
}

impl Envelope {
    /// Whether an untraced message with these properties can be delivered with this envelope's.
    #[inline]
    fn fits(&self, account: &Arc<Account>, provenance: &Provenance) -> bool {
        Arc::ptr_eq(&self.account, account)
            && self.provenance.is_same(provenance)
            && self.trace.is_none()
    }

    pub(super) fn goes_with(&self, next: &Self) -> bool {
        next.trace.is_none() && self.fits(&next.account, &next.provenance)
    }
}

/// A message, as the lengths of its parts in the order in which the buffer holds them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Item {
    /// Index into [`Posts::envelopes`].
    pub envelope: usize,
    pub at: usize,
    pub to: usize,
    pub subject: usize,
    pub reply: usize,
    pub header_size: usize,
    pub size: usize,
    pub payload: usize,
    /// Length of the header block at the start of the payload.
    pub headers: usize,
}

/// The parts of a message in the buffer.
pub(super) struct Parts<'a> {
    pub to: &'a [u8],
    pub subject: &'a [u8],
    pub reply: &'a [u8],
    pub header_size: &'a [u8],
    pub size: &'a [u8],
    pub payload: &'a [u8],
    /// Offset of the subject in the buffer.
    pub at: usize,
}

impl Item {
    pub(super) fn parts<'a>(&self, buffer: &'a [u8]) -> Parts<'a> {
        let (to, rest) = buffer[self.at..].split_at(self.to);
        let (subject, rest) = rest.split_at(self.subject);
        // A space precedes every argument.
        let argument = |rest: &'a [u8], len: usize| match len {
            0 => (&rest[..0], rest),
            _ => rest[1..].split_at(len),
        };
        let (reply, rest) = argument(rest, self.reply);
        let (header_size, rest) = argument(rest, self.header_size);
        let (size, rest) = argument(rest, self.size);
        let payload = &rest[2..][..self.payload];
        Parts { to, subject, reply, header_size, size, payload, at: self.at + self.to }
    }
}

impl Posts {
    /// Adds a message that the account's mappings apply to, as to a client's.
    pub fn post(&mut self, post: &Post<'_>) {
        self.enclose(post, &Provenance { maps: true, ..Provenance::default() }, None);
    }

    /// Adds a message that goes to exactly its subject. As upstream, mappings do not apply to what
    /// streams and consumers send.
    pub fn post_unmapped(&mut self, post: &Post<'_>) {
        self.enclose(post, &Provenance::default(), None);
    }

    /// Adds a message between parts of servers. It may use the reserved subjects of Raft groups,
    /// and ask this server's system account.
    pub fn post_internal(&mut self, post: &Post<'_>) {
        self.enclose(post, &Provenance { from: Kind::Internal, ..Provenance::default() }, None);
    }

    /// Adds a message, with a new envelope unless the last one fits.
    #[inline]
    pub(super) fn enclose(
        &mut self,
        post: &Post<'_>,
        provenance: &Provenance,
        trace: Option<Arc<Trace>>,
    ) {
        // Services answer without looking whether the request has a reply subject.
        if post.to.is_empty() {
            return;
        }
        if let Err(why) = self.check(post) {
            // The caller's loop may go on for long.
            crate::base::long_step::count(1);
            self.dropped = Some((post.account.clone(), why));
            return;
        }
        let fits = |last: &Envelope| last.fits(post.account, provenance);
        if trace.is_some() || !self.envelopes.last().is_some_and(fits) {
            let (account, provenance) = (post.account.clone(), provenance.clone());
            self.envelopes.push(Envelope { account, provenance, trace });
        }
        self.add(post);
    }

    /// Checks what every service publishes. Subjects come from configurations, headers and stores,
    /// so from clients.
    #[inline]
    fn check(&self, post: &Post<'_>) -> Result<(), Dropped> {
        if self.items.len() >= POSTS_MAX || self.buffer.len() >= POSTED_BYTES_MAX {
            return Err(Dropped::TooMany);
        }
        if post.headers.len() + post.payload.len() > POSTED_MESSAGE_MAX {
            return Err(Dropped::Huge);
        }
        Arg::new(post.to)?;
        if !std::ptr::eq(post.to, post.subject) {
            Arg::new(post.subject)?;
        }
        Arg::optional(post.reply)?;
        Ok(())
    }

    /// Drops all messages but the first `most`.
    pub(super) fn keep(&mut self, most: usize, why: Dropped) {
        if let Some(first) = self.items.get(most) {
            self.dropped = Some((self.envelopes[first.envelope].account.clone(), why));
            self.items.truncate(most);
        }
    }

    /// The memory for messages.
    pub(super) fn capacity(&self) -> usize {
        self.buffer.capacity()
            + self.items.capacity() * size_of::<Item>()
            + self.envelopes.capacity() * size_of::<Envelope>()
    }

    /// Drops all messages, and frees their memory. The work stays.
    pub(super) fn drop_messages(&mut self, why: Dropped) {
        self.keep(0, why);
        (self.buffer, self.items, self.envelopes) = Default::default();
    }

    /// The trace of the message that a service gets, if it is traced.
    pub fn trace(&self) -> Option<Arc<Trace>> {
        self.trace.clone()
    }

    /// Adds a message to the last envelope.
    fn add(&mut self, post: &Post<'_>) {
        let at = self.buffer.len();
        let len = post.headers.len() + post.payload.len();
        let (mut header_digits, mut digits) = (itoa::Buffer::new(), itoa::Buffer::new());
        let header_size = match post.headers.len() {
            0 => "",
            len => header_digits.format(len),
        };
        let size = digits.format(len);
        self.buffer.reserve(post.to.len() + post.subject.len() + post.reply.len() + len + 32);
        self.buffer.extend_from_slice(post.to);
        self.buffer.extend_from_slice(post.subject);
        for argument in [post.reply, header_size.as_bytes(), size.as_bytes()] {
            if !argument.is_empty() {
                self.buffer.push(b' ');
                self.buffer.extend_from_slice(argument);
            }
        }
        self.buffer.extend_from_slice(b"\r\n");
        self.buffer.extend_from_slice(post.headers);
        self.buffer.extend_from_slice(post.payload);
        self.buffer.extend_from_slice(b"\r\n");
        self.items.push(Item {
            envelope: self.envelopes.len() - 1,
            at,
            to: post.to.len(),
            subject: post.subject.len(),
            reply: post.reply.len(),
            header_size: header_size.len(),
            size: size.len(),
            payload: len,
            headers: post.headers.len(),
        });
    }

    /// Records that a message for the service had no recipient, so that the requester can get a
    /// no-responders status.
    pub fn reached_nobody(&mut self) {
        self.lost += 1;
    }

    /// Runs `work` after all answers are sent.
    pub fn later(&mut self, work: Arc<dyn Work>) {
        self.works.push_back(work);
    }

    /// The current position, for [`Posts::undo`].
    pub fn mark(&self) -> Mark {
        Mark {
            buffer: self.buffer.len(),
            items: self.items.len(),
            envelopes: self.envelopes.len(),
            works: self.works.len(),
        }
    }

    /// Removes everything that was added after `mark`.
    pub fn undo(&mut self, mark: Mark) {
        self.buffer.truncate(mark.buffer);
        self.items.truncate(mark.items);
        self.envelopes.truncate(mark.envelopes);
        self.works.truncate(mark.works);
    }

    /// Takes out everything that was added after `mark`.
    #[must_use]
    pub fn split_off(&mut self, mark: Mark) -> Self {
        // The first message may share its envelope with one that stays.
        let first = self.items.get(mark.items).map_or(mark.envelopes, |item| item.envelope);
        let envelopes = self.envelopes[first..].to_vec();
        self.envelopes.truncate(mark.envelopes);
        let moved = |item: Item| Item {
            at: item.at - mark.buffer,
            envelope: item.envelope - first,
            ..item
        };
        Self {
            items: self.items.drain(mark.items..).map(moved).collect(),
            envelopes,
            buffer: self.buffer.split_off(mark.buffer),
            works: self.works.split_off(mark.works),
            lost: 0,
            trace: None,
            dropped: None,
        }
    }

    /// Adds the messages and the work of `others`, in their order.
    pub fn append(&mut self, mut others: Self) {
        let (at, first) = (self.buffer.len(), self.envelopes.len());
        let moved = |item: Item| Item { at: item.at + at, envelope: item.envelope + first, ..item };
        self.buffer.extend_from_slice(&others.buffer);
        self.items.extend(others.items.into_iter().map(moved));
        self.envelopes.append(&mut others.envelopes);
        self.works.append(&mut others.works);
        self.dropped = others.dropped.or(self.dropped.take());
    }

    /// Whether there are no messages and no work.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty() && self.works.is_empty()
    }

    /// Bytes of the messages so far. A caller that adds many should stop at some point and continue
    /// as [`Work`].
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// The messages so far, in order.
    pub fn iter(&self) -> impl Iterator<Item = Post<'_>> {
        self.items.iter().map(|item| {
            let parts = item.parts(&self.buffer);
            let (headers, payload) = parts.payload.split_at(item.headers);
            let Parts { to, subject, reply, .. } = parts;
            Post {
                account: &self.envelopes[item.envelope].account,
                to,
                subject,
                reply,
                headers,
                payload,
            }
        })
    }

    /// Removes the messages. Keeps the memory for others, unless it has become large.
    pub(super) fn clear(&mut self) {
        const KEEP: usize = 512 * 1024;
        self.items.clear();
        self.envelopes.clear();
        self.buffer.clear();
        self.buffer.shrink_to(KEEP);
        self.items.shrink_to(2 * KEEP / size_of::<Item>());
    }
}

#[cfg(test)]
mod tests {
    use super::super::account::Accounts;
    use super::super::hash::Seed;
    use super::*;

    #[test]
    fn messages_come_back_as_they_were_posted() {
        let accounts = Accounts::new(Seed(1), None, Default::default());
        let account = accounts.global();
        let post = |reply, headers, payload| Post {
            account,
            to: b"_INBOX.1",
            subject: b"orders.new",
            reply,
            headers,
            payload,
        };
        let all = [
            post(b"".as_slice(), b"".as_slice(), b"".as_slice()),
            post(b"$JS.ACK.x", b"NATS/1.0\r\nA: b\r\n\r\n", b"hello"),
            post(b"", b"NATS/1.0 404 No Messages\r\n\r\n", b""),
        ];
        let mut posts = Posts::default();
        all.iter().for_each(|each| posts.post(each));
        let text = |post: &Post<'_>| {
            [post.to, post.subject, post.reply, post.headers, post.payload].map(<[u8]>::to_vec)
        };
        assert!(posts.iter().map(|each| text(&each)).eq(all.iter().map(text)));

        let mark = posts.mark();
        let mut others = Posts::default();
        all.iter().rev().for_each(|each| others.post(each));
        posts.append(others);
        let twice = all.iter().chain(all.iter().rev());
        assert!(posts.iter().map(|each| text(&each)).eq(twice.map(text)));
        posts.undo(mark);
        posts.post(&all[0]);
        posts.post_internal(&all[1]);
        let taken = posts.split_off(mark);
        assert!(taken.iter().map(|each| text(&each)).eq(all[..2].iter().map(text)));
        let kinds = taken.items.iter().map(|item| taken.envelopes[item.envelope].provenance.from);
        assert!(kinds.eq([Kind::Client, Kind::Internal]));
        assert!(posts.iter().map(|each| text(&each)).eq(all.iter().map(text)));
    }
}
