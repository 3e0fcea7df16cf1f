//! Tells requesters that their request reached nobody.
//!
//! The requester's server sees that by itself, unless the request crosses a leaf connection for a
//! service import that nobody serves. The other side then reports it. Only the requester's side
//! knows whether the request has other recipients, so that side decides.

use super::account::Account;
use super::endpoint::{Endpoint, flag};
use super::sub::Subscription;
use crate::wire::line::{Arg, Sizes, client_message};
use crate::wire::mark;
use std::sync::Arc;

/// Most connections with a subscription to a reply subject that hear of a report. An inbox has one.
const LISTENERS_MAX: usize = 16;

/// The header block of the status for a request to `subject`.
pub fn headers(subject: &[u8]) -> Vec<u8> {
    [b"NATS/1.0 503\r\nNats-Subject: ", subject, b"\r\n\r\n"].concat()
}

/// The status as a message for a client's subscription; `None` if a subject has white space.
pub fn status(sub: &Subscription, subject: &[u8], reply: &[u8]) -> Option<Vec<u8>> {
    let reply = mark::bare(reply);
    let unmarked = mark::unmarked(reply).filter(|_| mark::is_marked_inbox(sub.subject()));
    let reply = unmarked.as_deref().unwrap_or(reply);
    let (headers, mut line) = (headers(Arg::new(subject).ok()?.as_bytes()), Vec::new());
    let sizes = Sizes { headers: Some(headers.len()), total: headers.len() };
    client_message(&mut line, Arg::new(reply).ok()?, sub.sid_arg(), None, sizes);
    Some([&line, &headers, &b"\r\n"[..]].concat())
}

impl Account {
    /// Handles the report of the leaf connection `link` that a request reached nobody behind it.
    pub fn unanswered_behind(&self, link: &Endpoint, subject: &[u8], reply: &[u8]) {
        let is_of = |sub: &Subscription, of: &Endpoint| std::ptr::eq(sub.endpoint().as_ptr(), of);
        // The requester is not known. Its connection is one that listens and takes the status.
        let listens = |sub: &Arc<Subscription>| sub.queue().is_empty() && !is_of(sub, link);
        let mut listeners = Vec::new();
        self.sublist.find(reply, |sub| {
            let is_known = |known: &Arc<Subscription>| known.endpoint().ptr_eq(sub.endpoint());
            if listens(sub) && !listeners.iter().any(is_known) {
                listeners.push(sub.clone());
            }
            listeners.len() == LISTENERS_MAX
        });
        let imports = |(account, seen): &(Arc<Self>, Vec<u8>)| account.sublist.has_interest(seen);
        if self.importers_of(subject).iter().any(imports) {
            return;
        }
        // JetStream subscribes to all acks, also to those of consumers that it does not have.
        let is_foreign_ack = subject.starts_with(b"$JS.ACK.") && !self.takes_ack(subject);
        let ignores = |sub: &Subscription| {
            is_foreign_ack && sub.kind().is_here() && sub.subject() == b"$JS.ACK.>"
        };
        for sub in listeners {
            let Some(to) = sub.endpoint().upgrade() else { continue };
            // A request that came by a leaf connection has not gone back there.
            let got_it = |sub: &Arc<Subscription>| {
                !(is_of(sub, link) || to.kind.is_leaf_link() && is_of(sub, &to) || ignores(sub))
            };
            if self.sublist.find(subject, got_it).is_some() {
                continue;
            }
            if to.flags() & flag::NOTICES != 0 {
                if let Some(owner) = to.owner().filter(|_| to.may_forward(reply, &[])) {
                    let reply = to.mark().after_own_path(reply).unwrap_or(reply);
                    owner.report_no_responders(subject, reply);
                }
            } else if to.flags() & flag::NO_RESPONDERS != 0
                && !to.delivery_denied(reply, b"")
                && let Some(status) = status(&sub, subject, reply)
            {
                to.out.send_bytes(&to, &status);
            }
        }
    }
}
