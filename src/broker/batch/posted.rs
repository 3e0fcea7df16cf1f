//! Delivers the messages that the server's own services publish.

use super::{Batch, Publication, Publisher};
use crate::base::Mono;
use crate::broker::cache::Scope;
use crate::broker::delivery::OWN_SUBJECT;
use crate::broker::posts::{Envelope, Item, Posts};
use crate::broker::return_path::{SERVICES, answer_targets};
use crate::broker::{Endpoint, Hub};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Pieces of work share one delivery up to this much output, so that the acks of many streams reach
/// a client in one write.
const SHARED_BYTES: usize = 16 * 1024;

impl Batch {
    /// Delivers the messages that services posted and runs the work that they left, until neither
    /// is left.
    pub(in crate::broker) fn deliver_posts(
        &mut self,
        hub: &Arc<Hub>,
        poster: &Arc<Endpoint>,
        now: Mono,
    ) {
        let mut posts = std::mem::take(&mut self.posts);
        loop {
            self.deliver_items(hub, poster, now, &posts);
            posts.clear();
            // Deliver all posted answers before running any work, since clients wait for them.
            if self.posts.items.is_empty() {
                posts.works.append(&mut self.posts.works);
                if posts.works.is_empty() {
                    break;
                }
                // Work that is added now waits for the delivery of the messages before it.
                for _ in 0..posts.works.len() {
                    match posts.works.pop_front_if(|_| posts.buffer.len() < SHARED_BYTES) {
                        Some(work) => work.run(&mut posts),
                        None => break,
                    }
                }
            } else {
                let works = std::mem::take(&mut posts.works);
                std::mem::swap(&mut posts, &mut self.posts);
                for work in works.into_iter().rev() {
                    posts.works.push_front(work);
                }
            }
        }
        self.poster = None;
        self.posts = posts;
    }

    fn deliver_items(&mut self, hub: &Arc<Hub>, poster: &Arc<Endpoint>, now: Mono, posts: &Posts) {
        let together = |one: &Item, next: &Item| {
            one.envelope == next.envelope
                || posts.envelopes[one.envelope].goes_with(&posts.envelopes[next.envelope])
        };
        for items in posts.items.chunk_by(together) {
            let Envelope { account, relayed, from, maps, trace } =
                &posts.envelopes[items[0].envelope];
            let scope = Scope {
                seed: hub.seed,
                account,
                permissions: None,
                from: *from,
                maps: *maps,
                uncached: hub.no_match_cache.load(Ordering::Relaxed),
                relayed,
            };
            let by = Publisher { hub, endpoint: poster, posted: true, scope, origin: &[], now };
            let mut last: &[u8] = &[];
            for item in items {
                let parts = item.parts(&posts.buffer);
                let mut result = self.look_up(&by, parts.to);
                let publication = Publication {
                    subject: parts.subject,
                    reply: parts.reply,
                    header_size: parts.header_size,
                    size: parts.size,
                    payload: parts.payload,
                    at: parts.at,
                    canonical: true,
                };
                if account.return_paths.may_answer()
                    && let Some(back) = answer_targets(&by, SERVICES, parts.to)
                {
                    result = back;
                }
                if let Some(trace) = trace {
                    self.trace(&by, &publication, result, &posts.buffer, trace);
                    continue;
                }
                let marks = match parts.subject == parts.to {
                    true => (0, 0),
                    false => (OWN_SUBJECT, parts.to.len() as u32),
                };
                // A run has one set of marks, and one subject unless its result covers a family.
                if marks != (self.marks, self.to_len)
                    || result.free_tail == 0 && parts.subject != last
                {
                    self.end_run();
                }
                ((self.marks, self.to_len), last) = (marks, parts.subject);
                self.deliver(&by, &publication, result);
            }
            self.flush_messages(&by, &posts.buffer);
            (self.marks, self.to_len) = (0, 0);
        }
    }
}
