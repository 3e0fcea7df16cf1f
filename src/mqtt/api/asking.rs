//! Waits for the answers to requests, and repeats those that a failover has lost.

use super::{Api, RequestError, check, kind, timed_out};
use crate::base::{Clock, Mono};
use crate::broker::service;
use crate::mqtt::leader_changes::Leaders;
use crate::mqtt::session::takeover::TAKEOVER_MAX;
use std::borrow::Cow;
use std::time::Duration;

/// How often a request without an answer looks for a new leader, and the pause before a repeat.
pub(in crate::mqtt) const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// A failover may take so many timeouts, since a leader that dies silently is missed only after about one.
const FAILOVER_TIMEOUTS: u32 = 3;
/// The time for an election that has begun.
const ELECTION: Duration = Duration::from_secs(2);

/// No subscription shows that a consumer has a new leader, so an ack is soon repeated.
const FIRST_ACK_WAIT: Duration = Duration::from_millis(250);

/// A request, or a message for a stream.
#[derive(Debug)]
pub(in crate::mqtt) struct Question<'a> {
    pub(in crate::mqtt) subject: Cow<'a, [u8]>,
    pub(in crate::mqtt) headers: Cow<'a, [u8]>,
    pub(in crate::mqtt) payload: &'a [u8],
}

/// Until when a lost request is repeated.
#[derive(Clone, Copy)]
pub(in crate::mqtt) struct Repeats<'a> {
    clock: &'a Clock,
    end: Mono,
}

impl Repeats<'_> {
    /// Whether another try follows one that had this problem. Pauses before it.
    pub(in crate::mqtt) async fn follow(self, problem: &RequestError) -> bool {
        let follows = problem.is_lost() && self.clock.now() < self.end;
        if follows {
            self.clock.sleep(LOOK_INTERVAL).await;
        }
        follows
    }
}

/// Whether requests of this kind do no harm twice.
fn is_repeatable(kind: &str) -> bool {
    use kind::*;
    matches!(
        kind,
        GET | DELETE | STORE | STORE_SESSION | STREAM_INFO | CREATE_CONSUMER | DELETE_CONSUMER
    )
}

impl Api {
    /// How long a client waits for a stream whose leader fails.
    pub(in crate::mqtt) fn failover_max(&self) -> Duration {
        self.timeout.saturating_mul(FAILOVER_TIMEOUTS)
    }

    /// The repeats of a request of this kind that begins now.
    pub(in crate::mqtt) fn repeats(&self, kind: &str) -> Repeats<'_> {
        match kind {
            _ if self.watches_leaders(kind) => self.repeats_for(self.failover_max()),
            kind::GET | kind::DELETE => self.brief_repeats(),
            _ => self.repeats_for(Duration::ZERO),
        }
    }

    pub(super) fn brief_repeats(&self) -> Repeats<'_> {
        self.repeats_for(ELECTION)
    }

    fn repeats_for(&self, time: Duration) -> Repeats<'_> {
        let clock = self.hub.env.clock();
        Repeats { clock, end: clock.now().after(time) }
    }

    fn watches_leaders(&self, kind: &str) -> bool {
        self.leader_changes.are_expected() && is_repeatable(kind)
    }

    /// Sends a request until it gets an answer that is no error, or the `repeats` are over.
    pub(super) async fn ask_until(
        &self,
        repeats: Repeats<'_>,
        kind: &'static str,
        subject: &str,
        headers: &[u8],
        payload: &[u8],
    ) -> Result<Vec<u8>, RequestError> {
        loop {
            let answer = self.ask(kind, "", subject, headers, payload).await;
            match answer.and_then(|answer| check(&answer).map(|()| answer)) {
                Err(problem) if repeats.follow(&problem).await => {}
                outcome => return outcome,
            }
        }
    }

    /// Sends a request in its turn, and waits for its answer.
    pub(super) async fn ask(
        &self,
        kind: &'static str,
        about: &str,
        subject: &str,
        headers: &[u8],
        payload: &[u8],
    ) -> Result<Vec<u8>, RequestError> {
        let is_write = matches!(kind, kind::STORE | kind::STORE_SESSION);
        let permits = if is_write { &self.writes } else { &self.permits };
        // A takeover does not ask JetStream, and must not hold up those who do if its server is frozen.
        let _permit = if kind == kind::TAKE_OVER { None } else { Some(permits.acquire().await) };
        if is_write {
            let is_held =
                || self.leader_changes.holds(&self.account, [subject.as_bytes()].into_iter());
            self.leader_changes.pass(self.hub.env.clock(), is_held).await;
        }
        let question =
            Question { subject: subject.as_bytes().into(), headers: headers.into(), payload };
        let timeout = if kind == kind::TAKE_OVER { TAKEOVER_MAX } else { self.timeout };
        let mut answers = self.ask_all((kind, about), &[&question], timeout).await;
        answers.pop().unwrap_or_else(|| Err(RequestError::no_leader()))
    }

    /// Sends acks to these subjects until their consumers have confirmed all, or until `is_over`.
    /// Returns whether they have.
    pub(in crate::mqtt) async fn acknowledge_surely(
        &self,
        subjects: Vec<String>,
        is_over: impl Fn() -> bool,
    ) -> Result<bool, RequestError> {
        let ack = |subject: String| Question {
            subject: subject.into_bytes().into(),
            headers: Cow::default(),
            payload: b"",
        };
        let acks: Vec<_> = subjects.into_iter().map(ack).collect();
        let (mut open, mut timeout): (Vec<_>, _) = (acks.iter().collect(), FIRST_ACK_WAIT);
        let repeats = self.repeats_for(self.failover_max());
        while !open.is_empty() && !is_over() {
            let answers = self.ask_all((kind::ACK, ""), &open, timeout).await;
            let mut is_lost = answers.iter().map(Result::is_err);
            open.retain(|_| is_lost.next() == Some(true));
            if let Some(problem) = answers.into_iter().find_map(Result::err)
                && !repeats.follow(&problem).await
            {
                return Err(problem);
            }
            timeout = (timeout * 2).min(self.timeout);
        }
        Ok(open.is_empty())
    }

    /// Sends requests in this order, and waits for their answers. It gives up early if one of their
    /// streams gets a new leader, which has not seen them.
    pub(super) async fn ask_all(
        &self,
        (kind, about): (&'static str, &str),
        questions: &[&Question<'_>],
        timeout: Duration,
    ) -> Vec<Result<Vec<u8>, RequestError>> {
        let (clock, mut leaders) = (self.hub.env.clock(), Leaders::default());
        let watches = self.watches_leaders(kind);
        if watches {
            questions.iter().for_each(|question| leaders.note(self, &question.subject));
        }
        let mut expected = Vec::with_capacity(questions.len());
        service::publish(&self.hub, &self.endpoint, |posts| {
            for Question { subject, headers, payload } in questions {
                let (reply, number) = self.reply(kind, about);
                expected.push(self.requester.expect(format!("{}{number}", self.secret)));
                posts.post(&self.post(subject, &reply, headers, payload));
            }
        });
        let (end, mut is_replaced) = (clock.now().after(timeout), false);
        let mut answers = Vec::with_capacity(questions.len());
        for (question, mut replies) in questions.iter().zip(expected) {
            let mut answer = replies.arrived().next();
            while answer.is_none() && !is_replaced && clock.now() < end {
                let left = end.since(clock.now());
                let wait = if watches { left.min(LOOK_INTERVAL) } else { left };
                answer = replies.next(wait).await;
                is_replaced = answer.is_none() && leaders.take_replaced(self).is_any();
            }
            answers.push(answer.map(|reply| reply.payload).ok_or_else(|| match is_replaced {
                true => RequestError::no_leader(),
                false => timed_out(timeout, kind, &String::from_utf8_lossy(&question.subject)),
            }));
        }
        answers
    }
}
