//! Requests of this server to the others, and their answers on `$SYS._INBOX.<hash>.<number>`.

use super::System;
use super::message::{Body, Message};
use super::requests::Request;
use crate::base::limits::FORWARDED_PER_ACCOUNT;
use crate::base::sorted::SortedMap;
use crate::model::short_hash;
use crate::wire::subject;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// How long other servers have to answer a request that this one passes on.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The prefix of the subjects on which servers get answers.
pub(super) const INBOX: &str = "$SYS._INBOX.";

/// Requests to other servers that wait for answers.
#[derive(Debug, Default)]
pub(super) struct Asking {
    by_reply: SortedMap<String, mpsc::UnboundedSender<Vec<u8>>>,
    /// How many each account has, by its name.
    counts: SortedMap<String, usize>,
}

/// The answers to one request. Those that come after it is dropped are ignored.
pub(super) struct Answers {
    system: Arc<System>,
    asker: String,
    reply: String,
    pub(super) arrivals: mpsc::UnboundedReceiver<Vec<u8>>,
}

impl Drop for Answers {
    fn drop(&mut self) {
        let mut asking = self.system.asking.lock();
        asking.by_reply.remove(&self.reply);
        if let Some(count) = asking.counts.remove(&self.asker).filter(|count| *count > 1) {
            asking.counts.insert(std::mem::take(&mut self.asker), count - 1);
        }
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
        self: &Arc<Self>,
        request: &Request,
        subject: &str,
        body: Body,
    ) -> Option<Answers> {
        if self.account.backlogged_link().is_some() {
            return None;
        }
        let reply = format!("{INBOX}{}.{}", self.hash(), self.ctx.hub.rng().next_u64());
        let (asker, (sender, arrivals)) = (request.asker.clone(), mpsc::unbounded_channel());
        {
            let mut asking = self.asking.lock();
            let count = asking.counts.entry(asker.clone()).or_default();
            if *count >= FORWARDED_PER_ACCOUNT {
                return None;
            }
            *count += 1;
            asking.by_reply.insert(reply.clone(), sender);
        }
        let question = Message { reply: reply.clone().into_bytes(), ..self.message(subject, body) };
        self.send_for(request, question);
        Some(Answers { system: self.clone(), asker, reply, arrivals })
    }

    /// Hands an answer to the request that waits for it.
    pub(super) fn take_answer(&self, reply: &str, payload: Vec<u8>) {
        let sender = self.asking.lock().by_reply.get(reply).cloned();
        // The request may have ended just now.
        let _ = sender.map(|sender| sender.send(payload));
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
            let passing = async {
                while let Some(answer) = answers.arrivals.recv().await {
                    system.send(request.response(Body::Plain(answer)));
                }
            };
            system.ctx.hub.env.clock().timeout(FORWARD_TIMEOUT, passing).await;
        });
    }
}
