//! Adds the messages of other servers to a batch.

use super::{Batch, Publication, Publisher};
use crate::base::text;
use crate::broker::acknowledger::narrow;
use crate::broker::delivery::OWN_SUBJECT;
use crate::broker::endpoint::flag;
use crate::broker::kind::Kind;
use crate::broker::matched::{Matched, Target};
use crate::broker::trace::Trace;
use std::sync::Arc;

impl Batch {
    /// Adds a message from another server. `key` is its destination subject, followed by the queue
    /// groups to pick a member of. `own` marks a consumer's delivery, which subscribers see under
    /// its stored subject. `marks` are flag bits for its notes.
    pub(in crate::broker) fn forward(
        &mut self,
        by: &Publisher<'_>,
        key: &[u8],
        publication: &Publication<'_>,
        own: bool,
        marks: u32,
    ) {
        if !self.changes.is_empty() {
            self.apply_changes(by);
        }
        self.in_msgs += 1;
        self.in_bytes += publication.payload.len() as u64;
        if !text::same(&self.origin, by.origin) {
            self.end_run();
            by.origin.clone_into(&mut self.origin);
        }
        let result = narrow(self.look_up(by, key), publication.subject, publication.reply);
        if by.endpoint.flags() & flag::NOTICES != 0 && !own && !publication.reply.is_empty() {
            self.check_responders(by, publication, &result);
        }
        // All messages of a run must have one subject and the same marks.
        let alone = own || marks != 0;
        if alone {
            self.end_run();
        }
        self.mark(key, own, marks);
        self.deliver(by, publication, result);
        if alone {
            self.end_run();
        }
        (self.marks, self.to_len) = (0, 0);
    }

    /// Reports a request that came by a leaf connection to the other side, if it reaches nobody.
    #[inline]
    fn check_responders(&self, by: &Publisher<'_>, request: &Publication<'_>, result: &Matched) {
        let is_import = |target: &Target| target.subs[0].kind() == Kind::Internal;
        if result.members.is_empty()
            && result.targets.iter().all(is_import)
            && !self.has_responder(by, request.subject, result)
            && !by.scope.account.reaches_somebody(request.subject)
            && let Some(owner) = by.endpoint.owner()
        {
            owner.report_no_responders(request.subject, request.reply);
        }
    }

    /// Sets the marks of the next message; the arguments are those of [`Batch::forward`].
    #[inline]
    fn mark(&mut self, key: &[u8], own: bool, marks: u32) {
        self.marks = marks;
        if own {
            // Further servers and services need the deliver subject. They find it in front of the
            // message, which is rebuilt in `side`.
            let to = &key[..memchr::memchr(b' ', key).unwrap_or(key.len())];
            self.side.extend_from_slice(to);
            (self.marks, self.to_len) = (marks | OWN_SUBJECT, to.len() as u32);
        }
    }

    /// The deliver subject of a traced message, if that is a consumer's delivery. A traced message
    /// is alone in its batch, so `side` begins with the subject.
    pub(in crate::broker) fn traced_to(&self) -> Option<&[u8]> {
        (self.to_len > 0).then(|| &self.side[..self.to_len as usize])
    }

    /// Like [`Batch::forward`], but delivers a traced message at once and alone. `publication` must
    /// not be canonical, since the input buffer is not available.
    pub(in crate::broker) fn forward_traced(
        &mut self,
        by: &Publisher<'_>,
        key: &[u8],
        publication: &Publication<'_>,
        own: bool,
        marks: u32,
        trace: &Arc<Trace>,
    ) {
        self.in_msgs += 1;
        self.in_bytes += publication.payload.len() as u64;
        by.origin.clone_into(&mut self.origin);
        let result = self.look_up(by, key);
        self.mark(key, own, marks);
        self.trace(by, publication, result, &[], trace);
        (self.marks, self.to_len) = (0, 0);
    }
}
