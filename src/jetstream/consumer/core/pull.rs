//! Accepts or refuses new pull requests.

use super::requests::Request;
use super::{Core, Event, Outlet, Source, status};
use crate::base::limits::MAX_WAITING_PULLS;
use crate::model::PriorityPolicy;

impl Core {
    /// Queues a request, or refuses it with a status.
    pub fn pull_from(
        &mut self,
        request: Request,
        source: &mut Source<'_>,
        now: i64,
        out: &mut dyn Outlet,
    ) {
        if request.no_wait
            && let Err(error) = self.sync(source, out)
        {
            out.event(Event::Unreadable { error: &error });
        }
        self.pull(request, self.left(), now, out);
    }

    /// Queues a request, or refuses it with a status. `left` is the number of undelivered messages,
    /// which matters only for `no_wait`.
    pub fn pull(&mut self, request: Request, left: u64, now: i64, out: &mut dyn Outlet) {
        if let Err(text) = self.admit(&request, left, now, out) {
            status::send(&text, &request.reply, out);
            return;
        }
        if self.is_at_max_waiting(now, out) {
            // A client that expects heartbeats notices their absence. An error would make it retry
            // at once.
            if request.heartbeat == 0 {
                status::send("409 Exceeded MaxWaiting", &request.reply, out);
            }
            return;
        }
        self.last_used = now;
        self.requests.add(request, self.config.priority_policy);
    }

    fn admit(
        &mut self,
        request: &Request,
        left: u64,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Result<(), String> {
        if self.config.priority_policy != PriorityPolicy::None
            && let Some(group) = &request.group
        {
            self.keep_pin(&group.pin, now)?;
        }
        if !request.no_wait {
            return Ok(());
        }
        self.last_used = now;
        let left = left + self.again.len() as u64;
        if left == 0 && request.expires.is_none() {
            return Err("404 No Messages".to_owned());
        }
        if left > 0 {
            let idle = self.idle();
            self.requests.sweep(now, false, &idle, out);
            if left < self.requests.wanted() {
                return Err("408 Requests Pending".to_owned());
            }
        }
        Ok(())
    }

    /// Whether `max_waiting` is reached. Requests without a subscriber do not count.
    fn is_at_max_waiting(&mut self, now: i64, out: &mut dyn Outlet) -> bool {
        let most = usize::try_from(self.config.max_waiting).ok().filter(|most| *most > 0);
        let most = most.map_or(MAX_WAITING_PULLS, |most| most.min(MAX_WAITING_PULLS));
        if self.requests.len() < most {
            return false;
        }
        let idle = self.idle();
        self.requests.sweep(now, false, &idle, out);
        self.requests.len() >= most
    }

    /// Forgets the requests whose clients are gone.
    pub fn forget_gone(&mut self, out: &mut dyn Outlet) {
        if !self.requests.is_empty() {
            self.requests.retain(|request| out.has_interest(&request.reply));
        }
    }

    /// The header block of a heartbeat to a request.
    pub fn heartbeat(&self) -> String {
        self.idle().headers()
    }

    /// Takes all requests out, without an answer.
    pub fn take_requests(&mut self) -> Vec<Request> {
        self.requests.take().into_queue().into()
    }

    /// How many requests wait.
    pub fn num_waiting(&self) -> usize {
        self.requests.len()
    }

    /// Ends all requests, with a status.
    pub fn end_requests(&mut self, text: &str, out: &mut dyn Outlet) {
        self.requests.end(text, out);
    }

    /// Ends all requests at server shutdown.
    pub fn end_with_server(&mut self, out: &mut dyn Outlet) {
        self.requests.end_with_server(out);
    }
}
