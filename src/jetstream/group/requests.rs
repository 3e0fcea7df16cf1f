//! Requests to other servers, and their replies.

use super::Node;
use crate::broker::Replies;
use std::time::Duration;

/// The timeout for each reply.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(4);

impl Node {
    /// Subscribes to replies at a subject of the system account.
    pub(crate) fn subscribe_replies(&self, subject: String) -> Replies {
        let mut replies = self.requester.expect(subject);
        self.ctx.system.iter().for_each(|system| replies.subscribe(system));
        replies
    }

    /// A unique inbox subject.
    pub fn inbox(&self, kind: &str) -> String {
        format!("$JSC.{kind}.{}", self.ctx.hub.rng().letters(8))
    }

    /// Sends a request that several servers may answer.
    pub(crate) fn request_all(&self, subject: &str, payload: &[u8]) -> Replies {
        let replies = self.subscribe_replies(self.inbox("R"));
        self.send(subject.as_bytes(), replies.subject(), payload);
        replies
    }

    /// Sends a request and returns the first reply, unless that takes too long.
    pub async fn request(&self, subject: String, payload: &[u8]) -> Option<Vec<u8>> {
        let mut replies = self.request_all(&subject, payload);
        Some(replies.next(REPLY_TIMEOUT).await?.payload)
    }
}
