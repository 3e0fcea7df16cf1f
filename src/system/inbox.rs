//! Requests of this server to the others, and their answers on `$SYS._INBOX.<hash>.<number>`.

use super::message::{Body, Message};
use super::requests::Request;
use super::{REQUESTS_MAX, System};
use crate::model::short_hash;
use crate::wire::subject;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// How long other servers have to answer a request that this one passes on.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The answers to one request. Those that come after it is dropped are ignored.
pub(super) struct Answers {
    system: Arc<System>,
    reply: String,
    pub(super) arrivals: mpsc::UnboundedReceiver<Request>,
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.system.asking.lock().remove(&self.reply);
    }
}

impl System {
    /// The hash of this server's name, used in subjects.
    pub(super) fn hash(&self) -> String {
        short_hash(&self.ctx.info.load().server_name)
    }

    /// Sends a request to the other servers; `None` if too many wait for answers already.
    pub(super) fn ask_servers(self: &Arc<Self>, subject: &str, body: Body) -> Option<Answers> {
        let reply = format!("$SYS._INBOX.{}.{}", self.hash(), self.ctx.hub.rng().next_u64());
        let (sender, arrivals) = mpsc::unbounded_channel();
        {
            let mut asking = self.asking.lock();
            if asking.len() >= REQUESTS_MAX {
                return None;
            }
            asking.insert(reply.clone(), sender);
        }
        self.send(Message { reply: reply.clone().into_bytes(), ..self.message(subject, body) });
        Some(Answers { system: self.clone(), reply, arrivals })
    }

    /// Hands an answer to the request that waits for it.
    pub(super) fn take_answer(&self, answer: &Request) {
        let sender = self.asking.lock().get(&answer.subject).cloned();
        // The request may have ended just now.
        let _ = sender.map(|sender| sender.send(answer.clone()));
    }

    /// Passes a client's request about its own account on to the other servers, and their answers
    /// back to the client.
    pub(super) fn forward(self: &Arc<Self>, request: &Request, name: &str) {
        let subject = format!("$SYS.REQ.ACCOUNT.{}.{name}", request.account.name);
        if self.is_alone() || !subject::is_valid_literal_subject(subject.as_bytes()) {
            return;
        }
        // Drop the client's headers, which could request a trace in the system account.
        let body = Body::Plain(request.payload.clone());
        let Some(mut answers) = self.ask_servers(&subject, body) else { return };
        let (system, request) = (self.clone(), request.without_payload());
        self.ctx.tasks.spawn_abortable(async move {
            let passing = async {
                while let Some(answer) = answers.arrivals.recv().await {
                    system.answer(&request, Body::Plain(answer.payload));
                }
            };
            system.ctx.hub.env.clock().timeout(FORWARD_TIMEOUT, passing).await;
        });
    }
}
