//! Priority groups: chooses the waiting request that gets a message.

use super::{Core, Event, Interest, Outlet, StopReason};
use crate::model::PriorityPolicy;

/// How many requests that stand by are checked for a subscriber, for each message.
const LOOKED_UP: usize = 16;

/// The pinned client, which gets all messages of its priority group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    /// The pin id that the client must send with its requests.
    pub id: String,
    /// Its group.
    pub group: String,
    /// When the client was pinned.
    pub since: i64,
    /// When the pin expires unless the client pulls again.
    pub ends: i64,
}

impl Pin {
    /// The same pin on a clock that is ahead by `ns`.
    pub fn shifted(self, ns: i64) -> Self {
        Self { since: self.since.saturating_add(ns), ends: self.ends.saturating_add(ns), ..self }
    }
}

impl Core {
    /// Moves the request that gets the next message to the front. The message has `size` bytes, and
    /// `left` messages are undelivered. Returns whether the message uses up the request's bytes.
    ///
    /// # Errors
    /// When no request may get it now.
    pub(super) fn choose(
        &mut self,
        size: usize,
        left: u64,
        now: i64,
        out: &mut dyn Outlet,
    ) -> Result<bool, StopReason> {
        let size = i64::try_from(size).unwrap_or(i64::MAX);
        let policy = self.config.priority_policy;
        let (mut passed, mut rest) = (0, StopReason::Idle);
        while passed < self.requests.len() {
            if passed > 0 {
                crate::base::long_step::count(1);
            }
            let pinned = self.pin.as_ref().map(|pin| pin.id.as_str());
            let Some(request) = self.requests.front() else { break };
            if request.expires.is_some_and(|at| now >= at) {
                request.status("408 Request Timeout").send(&request.reply, out);
                self.requests.pop();
                continue;
            }
            let group = request.group.as_deref();
            let pin = group.map_or("", |group| group.pin.as_str());
            if policy == PriorityPolicy::PinnedClient && !pin.is_empty() && Some(pin) != pinned {
                request.status("423 Nats-Wrong-Pin-Id").send(&request.reply, out);
                self.requests.pop();
                continue;
            }
            let stands_by = pinned.is_some() && pin.is_empty()
                || policy == PriorityPolicy::Overflow
                    && group.is_some_and(|group| {
                        let met = |least: u64, is: u64| least > 0 && least <= is;
                        (group.min_pending > 0 || group.min_ack_pending > 0)
                            && !met(group.min_pending, left)
                            && !met(group.min_ack_pending, self.pending.delivered() as u64)
                    });
            // Every message passes over those that stand by, so look up only the first of them.
            let interest = match stands_by && passed >= LOOKED_UP {
                true => Interest::Ready,
                false => out.wants(&request.reply),
            };
            if interest == Interest::None {
                self.requests.pop();
                continue;
            }
            if interest == Interest::Behind {
                rest = StopReason::Behind;
                if policy == PriorityPolicy::Prioritized {
                    break;
                }
            }
            if stands_by || interest == Interest::Behind {
                self.requests.cycle();
                passed += 1;
                self.passed += 1;
                continue;
            }
            let fills = request.bytes > 0 && request.bytes == size;
            if request.bytes > 0 {
                if size > request.bytes {
                    request.status("409 Message Size Exceeds MaxBytes").send(&request.reply, out);
                    self.requests.pop();
                    continue;
                }
                request.bytes -= size;
            }
            if policy == PriorityPolicy::PinnedClient && self.pin.is_none() {
                self.pin_front(now, out);
            }
            return Ok(fills);
        }
        Err(rest)
    }

    /// Pins the client of the first request.
    fn pin_front(&mut self, now: i64, out: &mut dyn Outlet) {
        let Some(request) = self.requests.front() else { return };
        let Some(group) = request.group.as_deref_mut().filter(|group| !group.name.is_empty())
        else {
            return;
        };
        let id = out.unique();
        group.pin.clone_from(&id);
        out.event(Event::Pinned { group: &group.name, id: &id });
        let group = group.name.clone();
        let ends = now.saturating_add(self.config.priority_timeout.0);
        self.pin = Some(Box::new(Pin { id, group, since: now, ends }));
    }

    /// The `Nats-Pin-Id` value for deliveries; `None` unless the policy is `pinned_client`.
    pub(super) fn pin_header(&self) -> Option<&str> {
        let pinned = self.config.priority_policy == PriorityPolicy::PinnedClient;
        pinned.then(|| self.pin.as_ref().map_or("", |pin| &pin.id))
    }

    /// The pinned client.
    pub fn pin(&self) -> Option<&Pin> {
        self.pin.as_deref()
    }

    /// Goes on with the pinned client of the last leader, if the configuration still has its group.
    pub fn inherit_pin(&mut self, pin: Pin) {
        let config = &self.config;
        if config.priority_policy == PriorityPolicy::PinnedClient
            && config.priority_groups.contains(&pin.group)
        {
            self.pin = Some(Box::new(pin));
        }
    }

    /// A request of the pinned client keeps it pinned.
    ///
    /// # Errors
    /// When the request claims a pin that another client has.
    pub(super) fn keep_pin(&mut self, id: &str, now: i64) -> Result<(), String> {
        match &mut self.pin {
            Some(pin) if pin.id == id => {
                pin.ends = now.saturating_add(self.config.priority_timeout.0);
                Ok(())
            }
            Some(_) if !id.is_empty() => Err("423 Nats-Pin-Id mismatch".to_owned()),
            _ => Ok(()),
        }
    }

    /// Unpins the client; the next request served is pinned instead.
    pub fn unpin(&mut self, group: &str, reason: &str, out: &mut dyn Outlet) {
        self.pin = None;
        out.event(Event::Unpinned { group, reason });
    }

    /// Unpins a client whose `priority_timeout` has passed.
    pub(super) fn unpin_expired(&mut self, now: i64, out: &mut dyn Outlet) {
        if let Some(pin) = self.pin.take_if(|pin| pin.ends <= now) {
            out.event(Event::Unpinned { group: &pin.group, reason: "timeout" });
        }
    }
}
