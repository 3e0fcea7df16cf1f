//! The queues of the system service. Each has a thread while it has work.
//!
//! All that is done for other accounts has a queue of its own, in which they take turns at a few
//! threads. Those also publish their messages, so that none waits in the system account's outbox.

use super::System;
use super::message::Message;
use super::requests::Request;
use crate::base::limits::{QUEUED_FOR_SYSTEM, QUEUED_PER_ACCOUNT, SYSTEM_WORKERS_MAX};
use crate::base::queue::{Full, Queue, Worker};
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
pub(super) enum Place<'a> {
    /// Requests of the system account that are answered from memory.
    Quick,
    /// Those that may wait for the disk or produce large responses.
    Slow,
    /// Work for the account of this name.
    Of(&'a str),
}

#[derive(Debug)]
pub(super) struct Queues {
    pub quick: Queue<Job>,
    pub slow: Queue<Job>,
    pub of_accounts: Queue<Job>,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            quick: Queue::new(1),
            slow: Queue::new(1),
            of_accounts: Queue::new(SYSTEM_WORKERS_MAX),
        }
    }
}

impl System {
    /// Queues a job, or drops it if its line is full.
    pub(super) fn queue(&self, place: Place<'_>, job: Job) {
        let (queue, owner, bytes_max) = match place {
            Place::Quick => (&self.queues.quick, &*self.account.name, QUEUED_FOR_SYSTEM),
            Place::Slow => (&self.queues.slow, &*self.account.name, QUEUED_FOR_SYSTEM),
            Place::Of(account) => (&self.queues.of_accounts, account, QUEUED_PER_ACCOUNT),
        };
        let bytes = match &job {
            Job::Respond(request) => request.bytes(),
            Job::Publish(message) | Job::PublishFor(_, message) => message.bytes(),
        };
        match queue.try_push(owner.as_bytes(), job, bytes, bytes_max) {
            Ok(None) => {}
            Ok(Some(worker)) => {
                if let Some(system) = self.me.upgrade() {
                    self.ctx.tasks.spawn_blocking(move || system.work_off(worker));
                }
            }
            Err(Full) => self.warn_dropped(owner),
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

    fn work_off(self: &Arc<Self>, worker: Worker<Job>) {
        for job in worker {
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
