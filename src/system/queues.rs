//! The queues of the system service. Each has a thread while it has work.
//!
//! All that is done for other accounts has a queue of its own, in which they take turns at a few
//! threads. Those also publish their messages, so that none waits in the system account's outbox.

use super::System;
use super::message::Message;
use super::requests::Request;
use crate::base::limits::{QUEUED_FOR_SYSTEM, QUEUED_PER_ACCOUNT, SYSTEM_WORKERS_MAX};
use crate::base::turns::{Pushed, Turns};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// What waits in a queue.
#[derive(Debug)]
pub(super) enum Job {
    Respond(Request),
    Publish(Message),
    /// A message of the system account that the account of this name causes.
    PublishFor(String, Message),
}

impl Job {
    /// The account whose output this would add to a backlog on a route or gateway, unless that is
    /// the system account. Nobody waits for that output, so nothing else bounds it.
    fn adds_to_backlog(&self) -> Option<&str> {
        let (tenant, account) = match self {
            Self::Respond(request) => (request.tenant.as_deref()?, &request.account),
            Self::PublishFor(tenant, message) => (tenant.as_str(), &message.account),
            Self::Publish(Message { account, .. }) if account.is_system => return None,
            Self::Publish(Message { account, .. }) => (account.name.as_str(), account),
        };
        account.backlogged_link().map(|_| tenant)
    }
}

/// Where a job waits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lane<'a> {
    /// Requests of the system account that are answered from memory.
    Quick,
    /// Those that may wait for the disk or produce large responses.
    Slow,
    /// Work for the account of this name.
    Of(&'a str),
}

#[derive(Debug)]
pub(super) struct Queues {
    pub quick: Turns<Job>,
    pub slow: Turns<Job>,
    pub of_accounts: Turns<Job>,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            quick: Turns::new(QUEUED_FOR_SYSTEM),
            slow: Turns::new(QUEUED_FOR_SYSTEM),
            of_accounts: Turns::with_workers(QUEUED_PER_ACCOUNT, SYSTEM_WORKERS_MAX),
        }
    }
}

type Pick = fn(&Queues) -> &Turns<Job>;

impl System {
    /// Queues a job, or drops it if its lane is full.
    pub(super) fn queue(&self, lane: Lane<'_>, job: Job) {
        let (pick, owner): (Pick, &str) = match lane {
            Lane::Quick => (|queues| &queues.quick, &self.account.name),
            Lane::Slow => (|queues| &queues.slow, &self.account.name),
            Lane::Of(account) => (|queues| &queues.of_accounts, account),
        };
        let bytes = match &job {
            Job::Respond(request) => request.bytes(),
            Job::Publish(message) | Job::PublishFor(_, message) => message.bytes(),
        };
        match pick(&self.queues).push(owner, job, bytes) {
            Pushed::Waits => {}
            Pushed::MustWork => {
                if let Some(system) = self.me.upgrade() {
                    self.ctx.tasks.spawn_blocking(move || system.work_off(pick));
                }
            }
            Pushed::Refused => self.warn_dropped(owner),
        }
    }

    fn warn_dropped(&self, account: &str) {
        let line = format!(
            "Too many requests to the system account, or traces, from account {account:?}: \
             some get no answer"
        );
        if self.ctx.first_in_a_while(&line) {
            self.ctx.hub.log.warn(format_args!("{line}"));
        }
    }

    fn work_off(self: &Arc<Self>, pick: Pick) {
        let mut owner = None;
        while let Some(job) = pick(&self.queues).pop_after(&mut owner) {
            if let Some(account) = job.adds_to_backlog() {
                self.warn_dropped(account);
                continue;
            }
            match job {
                _ if self.has_ended() => {}
                Job::Publish(message) | Job::PublishFor(_, message) => self.publish(&message),
                Job::Respond(request) => {
                    if catch_unwind(AssertUnwindSafe(|| self.respond(&request))).is_err() {
                        let subject = &request.subject;
                        self.ctx.hub.log.error(format_args!("A request to {subject} panicked"));
                    }
                }
            }
        }
    }
}
