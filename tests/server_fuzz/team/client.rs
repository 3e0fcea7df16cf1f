//! Requests and subscriptions as a well-behaved client makes them.

use crate::peer::Peer;
use crate::report::shown;
use crate::step::Letter;
use crate::{meter, time};
use nats_testkit::nats::Message;
use serde_json::Value;
use std::time::Duration;

/// Virtual time within which a message arrives.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// Ids below this belong to the subscriptions that stay.
const FIRST_SID: u64 = 100;

/// Its errors say what was missed.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub peer: &'a Peer,
    /// The start of its reply subjects.
    pub inbox: &'a str,
}

impl Client<'_> {
    fn next_sid(&self) -> u64 {
        let tally = &mut self.peer.seen.borrow_mut().tally;
        tally.requests += 1;
        FIRST_SID + tally.requests as u64
    }

    /// Subscribes, and waits until the other servers know it.
    pub async fn subscribe(&self, subject: &str) -> u64 {
        let sid = self.next_sid();
        self.peer.send(format!("SUB {subject} {sid}\r\n").as_bytes()).await;
        time::pass(time::MOMENT).await;
        sid
    }

    /// A new subject in the client's inbox, and the subscription to it.
    pub async fn listen(&self) -> (String, u64) {
        let sid = self.next_sid();
        let subject = format!("{}.{}-{sid}", self.inbox, self.peer.who.server);
        self.peer.send(format!("SUB {subject} {sid}\r\n").as_bytes()).await;
        (subject, sid)
    }

    /// Waits for a message whose payload begins with `start`, and ends the subscription.
    pub async fn receive(&self, sid: u64, start: &str) -> Result<Message, String> {
        let take = || {
            let mail = &mut self.peer.seen.borrow_mut().mail;
            let is_it =
                |it: &(u64, Message)| it.0 == sid && it.1.body.starts_with(start.as_bytes());
            Some(mail.swap_remove(mail.iter().position(is_it)?).1)
        };
        let found = time::until(PATIENCE, take).await;
        self.peer.send(format!("UNSUB {sid}\r\n").as_bytes()).await;
        let mut seen = self.peer.seen.borrow_mut();
        seen.mail.retain(|it| it.0 != sid && it.0 >= FIRST_SID);
        found.ok_or_else(|| format!("no {start:?}, but last {}", shown(&seen.last)))
    }

    pub async fn publish(&self, subject: &str, payload: &str) {
        self.peer.send(&Letter::new("", payload).to(subject)).await;
    }

    /// Sends the letter, and waits for an answer that begins with `start`.
    pub async fn call(
        &self,
        subject: &str,
        letter: Letter,
        start: &str,
    ) -> Result<Message, String> {
        meter::renew_work();
        let (reply, sid) = self.listen().await;
        self.peer.send(&Letter { reply: reply.into(), ..letter }.to(subject)).await;
        self.receive(sid, start).await.map_err(|missed| format!("{subject}: {missed}"))
    }

    /// The answer of a stream or of JetStream's API, unless that is an error.
    pub async fn ask(&self, subject: &str, letter: Letter) -> Result<Value, String> {
        let answer = self.call(subject, letter, "").await?;
        let json = serde_json::from_slice::<Value>(&answer.body).ok();
        let text = || String::from_utf8_lossy(&answer.body);
        json.filter(|it| it["error"].is_null())
            .ok_or_else(|| format!("{subject}: {}{}", answer.headers, text()))
    }

    pub async fn api(&self, end: &str, body: &Value) -> Result<Value, String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.ask(&format!("$JS.API.{end}"), Letter::new("", body)).await
    }
}
