//! Questions to other servers, and the threads that wait for the answers.

use super::{ANSWER, Cluster};
use crate::base::lock::{Mutex, Rank};
use crate::broker::{Arrival, Subscription};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// How long answers are waited for.
const PATIENCE: Duration = Duration::from_secs(4);

/// A message that a thread waits for.
#[derive(Debug)]
pub struct Heard {
    /// The subject of the answer.
    pub to: Vec<u8>,
    /// Where its sender wants an answer.
    pub reply: Vec<u8>,
    /// The body.
    pub payload: Vec<u8>,
}

/// Threads that wait, by the subject that they listen to.
#[derive(Debug)]
pub struct Questions(Mutex<HashMap<Vec<u8>, Sender<Heard>>>);

impl Default for Questions {
    fn default() -> Self {
        Self(Mutex::new(Rank::Leaf, HashMap::new()))
    }
}

impl Questions {
    /// An answer has come.
    pub fn answered(&self, arrival: &Arrival<'_>) {
        if let Some(sender) = self.0.lock().get(arrival.sub.subject()) {
            let (to, reply) = (arrival.to.to_vec(), arrival.reply.to_vec());
            // Nobody waits any more if this fails.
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

    /// A subject that nobody else uses.
    pub fn inbox(&self, kind: &str) -> String {
        format!("$JSC.{kind}.{}", self.ctx.hub.rng().letters(8))
    }

    /// Asks at each of these subjects, and hands each answer to `take` until that says that there are
    /// enough, or time is over. Blocks.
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
