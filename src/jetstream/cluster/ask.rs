//! Blocking requests to other servers.

use super::{ANSWER, Cluster};
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Arrival, Subscription};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// The timeout for each response.
const PATIENCE: Duration = Duration::from_secs(4);

/// A message that a thread waits for.
#[derive(Debug)]
pub struct Heard {
    /// The subject of the answer.
    pub to: Vec<u8>,
    /// The reply subject.
    pub reply: Vec<u8>,
    /// The body.
    pub payload: Vec<u8>,
}

/// Channels to the waiting threads, by subscribed subject.
#[derive(Debug)]
pub struct Questions(Mutex<HashMap<Vec<u8>, Sender<Heard>>>);

impl Default for Questions {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, HashMap::new()))
    }
}

impl Questions {
    /// Passes a response to the thread that waits for it.
    pub fn answered(&self, arrival: &Arrival<'_>) {
        if let Some(sender) = self.0.lock().get(arrival.sub.subject()) {
            let (to, reply) = (arrival.to.to_vec(), arrival.reply.to_vec());
            // Fails only if the thread has stopped waiting.
            let _ = sender.send(Heard { to, reply, payload: arrival.payload.to_vec() });
        }
    }
}

/// Listens to a subject of the system account until it is dropped.
pub struct Ears<'a> {
    cluster: &'a Cluster,
    sub: Option<Arc<Subscription>>,
    /// The answers so far.
    pub heard: Receiver<Heard>,
}

impl Cluster {
    /// Listens to a subject.
    pub fn listen(&self, subject: &[u8]) -> Ears<'_> {
        let (sender, heard) = channel();
        self.questions.0.lock().insert(subject.to_vec(), sender);
        Ears { cluster: self, sub: self.subscribe(subject, ANSWER), heard }
    }

    /// A unique inbox subject.
    pub fn inbox(&self, kind: &str) -> String {
        format!("$JSC.{kind}.{}", self.ctx.hub.rng().letters(8))
    }

    /// Sends a request to each subject and passes the responses to `take`, until it returns true or
    /// the wait times out. Blocks.
    pub fn ask(&self, subjects: &[String], question: &[u8], mut take: impl FnMut(&[u8]) -> bool) {
        let inbox = self.inbox("R").into_bytes();
        let ears = self.listen(&inbox);
        subjects.iter().for_each(|subject| self.send(subject.as_bytes(), &inbox, question));
        while let Ok(answer) = ears.heard.recv_timeout(PATIENCE) {
            if take(&answer.payload) {
                break;
            }
        }
    }
}

impl Drop for Ears<'_> {
    fn drop(&mut self) {
        if let Some(sub) = &self.sub {
            self.cluster.questions.0.lock().remove(sub.subject());
            self.cluster.unsubscribe(sub);
        }
    }
}
