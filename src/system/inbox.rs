//! Requests of this server to the others, and their answers on `$SYS._INBOX.<hash>.<number>`.

use super::System;
use super::message::{Body, Message};
use super::requests::Request;
use crate::base::Mono;
use crate::base::limits::FORWARDED_PER_ACCOUNT;
use crate::broker::Replies;
use crate::model::short_hash;
use crate::wire::subject;
use std::sync::Arc;
use std::time::Duration;

/// How long other servers have to answer a request that this one passes on.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The prefix of the subjects on which servers get answers.
pub(super) const INBOX: &str = "$SYS._INBOX.";

/// The answers to one request.
pub(super) struct Answers {
    replies: Replies,
    /// Its holders are the account's open requests.
    _open: Arc<()>,
}

impl Answers {
    /// The next answer, unless `end` comes first.
    pub(super) async fn before(&mut self, end: Mono) -> Option<Vec<u8>> {
        Some(self.replies.before(end).await?.payload)
    }
}

impl System {
    /// The hash of this server's name, used in subjects.
    pub(super) fn hash(&self) -> String {
        short_hash(&self.ctx.info.load().server_name)
    }

    /// Asks the other servers on behalf of `request`; `None` if too many requests of its account
    /// wait for answers already, or a route or gateway cannot keep up.
    pub(super) fn ask_servers(
        &self,
        request: &Request,
        subject: &str,
        body: Body,
    ) -> Option<Answers> {
        let open = self.asking.get_or_insert_with(request.asker.clone(), Arc::default);
        if Arc::strong_count(&open) > FORWARDED_PER_ACCOUNT
            || self.account.backlogged_link().is_some()
        {
            return None;
        }
        let reply = format!("{INBOX}{}.{}", self.hash(), self.ctx.hub.rng().next_u64());
        let replies = self.requester.expect(reply);
        let question = Message { reply: replies.subject().to_vec(), ..self.message(subject, body) };
        self.send_for(request, question);
        Some(Answers { replies, _open: open })
    }

    /// Passes a client's request about its own account on to the other servers, and their answers
    /// back to the client.
    pub(super) fn forward(self: &Arc<Self>, request: &Request, name: &str) {
        let subject = format!("$SYS.REQ.ACCOUNT.{}.{name}", request.account.name);
        // `PING` stands for all accounts.
        let is_own = request.account.name != "PING";
        if self.is_alone() || !is_own || !subject::is_valid_literal_subject(subject.as_bytes()) {
            return;
        }
        // Drop the client's headers, which could request a trace in the system account.
        let body = Body::Plain(request.payload.clone());
        let Some(mut answers) = self.ask_servers(request, &subject, body) else { return };
        let (system, request) = (self.clone(), request.without_payload());
        self.ctx.tasks.spawn_abortable(async move {
            let end = system.ctx.hub.env.clock().now().after(FORWARD_TIMEOUT);
            while let Some(answer) = answers.before(end).await {
                system.send(request.response(Body::Plain(answer)));
            }
        });
    }
}
