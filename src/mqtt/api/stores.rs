//! The writes of a client's messages, whose answers its reader waits for.

use super::asking::LOOK_INTERVAL;
use super::{Api, RequestError, kind, sequence, timed_out};
use crate::base::long_step;
use crate::broker::{Arrival, CloseReason, Posts};
use crate::mqtt::delivery::receiver::{Kept, Receiver};
use crate::mqtt::leader_changes::Unanswered;
use crate::mqtt::names::MESSAGES;
use crate::mqtt::retained::Storing;
use crate::wire::mqtt::{Ack, Reason, Version, domain, kind as packet};
use std::sync::Arc;

/// A client's message that awaits the stream's ack, and the step that follows.
#[derive(Debug)]
pub(in crate::mqtt) struct Stored {
    pub(in crate::mqtt) client: Arc<Receiver>,
    pub(in crate::mqtt) then: Then,
}

/// The step that follows once a message is stored.
#[derive(Debug)]
pub(in crate::mqtt) enum Then {
    Nothing,
    /// The same, also after a failure: the message has QoS 0.
    Disregard,
    /// Send this PUBACK to the client.
    Answer(Ack),
    /// The message is an unreleased one with this identifier. Send its PUBREC.
    Receive(u16),
    /// Publish an ack to this subject.
    Acknowledge(Box<[u8]>),
    /// The message is a retained one. A failure is logged, and told in the PUBACK with this
    /// identifier, unless that is 0.
    Retained {
        storing: Storing,
        qos: u8,
        identifier: u16,
    },
}

/// Consecutive stored messages of one client, whose answers leave in one write.
#[derive(Default)]
struct Settled {
    client: Option<Arc<Receiver>>,
    count: u32,
    answers: Vec<Ack>,
    kept: Vec<(u16, Kept)>,
}

impl Settled {
    fn flush(&mut self) {
        let Self { client, count, answers, kept } = std::mem::take(self);
        if let Some(client) = client {
            client.paid(count, &answers, &kept);
        }
    }
}

impl Api {
    /// Posts a client's message to a stream. The client's reader waits for the stream's ack.
    pub(in crate::mqtt) fn store(
        &self,
        posts: &mut Posts,
        subject: &[u8],
        headers: &[u8],
        payload: &[u8],
        stored: Stored,
    ) {
        stored.client.expect_ack();
        let (reply, number) = self.reply(kind::STORE, "");
        posts.post(&self.post(subject, &reply, headers, payload));
        self.storing.lock().insert(number, stored);
    }

    /// Drops a client's pending stores.
    pub(in crate::mqtt) fn forget(&self, client: &Arc<Receiver>) {
        if client.is_settled() {
            return;
        }
        let of_client = |stored: &Stored| {
            long_step::count(1);
            Arc::ptr_eq(&stored.client, client)
        };
        let forgotten: Vec<_> =
            self.storing.lock().extract_if(|_, stored| of_client(stored)).collect();
        client.note_unstored();
        client.paid(forgotten.len() as u32, &[], &[]);
    }

    /// Handles API responses and the acks of stored messages. Returns the messages that are neither.
    pub(in crate::mqtt) fn answered<'a, 'b>(
        &self,
        arrivals: &'a [Arrival<'b>],
        posts: &mut Posts,
    ) -> Vec<&'a Arrival<'b>> {
        let (mut settled, mut others) = (Settled::default(), Vec::new());
        for arrival in arrivals {
            match self.number(arrival.to).and_then(|number| self.storing.lock().remove(&number)) {
                Some(stored) => self.stored(stored, arrival.payload, &mut settled, posts),
                None if self.requester.deliver_once(domain::split(arrival.to).0, arrival) => {}
                None => others.push(arrival),
            }
        }
        settled.flush();
        others
    }

    fn stored(&self, stored: Stored, answer: &[u8], settled: &mut Settled, posts: &mut Posts) {
        let Stored { client, then } = stored;
        let outcome = sequence(answer);
        let kept = match &outcome {
            Ok(seq) => Kept::At(*seq),
            Err(e) if e.is_repeated() => Kept::Before,
            Err(_) => Kept::Not,
        };
        if let (Kept::At(seq), Then::Retained { storing, .. }) = (kept, &then) {
            storing.stored_at(seq);
        }
        let failure = outcome.err().filter(|_| kept == Kept::Not);
        if let Some(problem) = &failure {
            client.note_unstored();
            if !problem.is_temporary() {
                self.count_refusal();
            }
        }
        if failure.is_some()
            || settled.client.as_ref().is_some_and(|last| !Arc::ptr_eq(last, &client))
        {
            settled.flush();
        }
        let mut reason = Reason::SUCCESS;
        match (&failure, &then) {
            (None, _) | (_, Then::Disregard) => {}
            (Some(e), Then::Retained { storing, qos, identifier }) => {
                client.log_error(
                    &self.account,
                    &format!(
                        "unable to store retained message for account {:?}, subject {:?}: {e}",
                        self.account.name, storing.subject
                    ),
                );
                client.refuse_withheld(*identifier, Reason::QUOTA);
                // A client that cannot be told gets no ack, and so sends the message again.
                let is_told = *identifier != 0 && client.peer().version == Version::V5;
                if *qos > 0 && !is_told && (e.is_temporary() || e.is_full()) {
                    client.endpoint.close(CloseReason::ProtocolViolation);
                }
            }
            (Some(e), Then::Answer(_) | Then::Receive(_))
                if client.peer().version == Version::V5 =>
            {
                client.log_error(&self.account, &format!("unable to store message: {e}"));
                reason = Reason::QUOTA;
            }
            (Some(e), _) => client.fail(&self.account, &e.to_string()),
        }
        // After a failure that closes the client, an ack would overtake the missing one.
        let is_open = client.endpoint.closing() != Some(CloseReason::ProtocolViolation);
        match then {
            Then::Answer(_) | Then::Receive(_) if !is_open => {}
            _ if failure.is_some() && !reason.is_error() => {}
            Then::Nothing | Then::Disregard | Then::Retained { .. } => {}
            Then::Answer(ack) => settled.answers.push(ack.because(reason)),
            Then::Receive(identifier) => {
                if kept == Kept::Before {
                    // The reader may have to replace the earlier message before the PUBREC.
                    client.withhold();
                }
                settled.kept.push((identifier, kept));
                settled.answers.push(Ack::new(packet::PUBREC, identifier).because(reason));
            }
            Then::Acknowledge(subject) => self.acknowledge(posts, &subject),
        }
        settled.client = Some(client);
        settled.count += 1;
    }

    /// Waits until the streams have acked all of the client's messages. With `copies`, a new leader
    /// gets those that its predecessor has left unanswered.
    pub(in crate::mqtt) async fn settle(
        &self,
        client: &Arc<Receiver>,
        mut copies: Option<&mut Unanswered>,
    ) -> Result<(), RequestError> {
        let (timeout, interval) = match copies {
            Some(_) => (self.failover_max(), LOOK_INTERVAL),
            None => (self.timeout, self.timeout),
        };
        let clock = self.hub.env.clock();
        let end = clock.now().after(timeout);
        while clock.timeout(interval, client.until(|| client.is_settled())).await.is_none() {
            let Some(copies) = copies.as_mut().filter(|_| clock.now() < end) else {
                self.forget(client);
                return Err(timed_out(timeout, kind::STORE, MESSAGES.1));
            };
            let is_awaited = |reply: &[u8]| {
                self.number(reply).is_some_and(|number| self.storing.lock().contains_key(&number))
            };
            self.send(copies.for_new_leaders(self, is_awaited));
        }
        Ok(())
    }
}
