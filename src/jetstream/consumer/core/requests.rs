//! Parses pull requests and keeps the waiting ones.

use super::Outlet;
use super::status::{self, PullStatus};
use crate::base::duration::GoDuration;
use crate::base::json::{self, Decoder};
use crate::base::lazy_box::Vacant;
use crate::base::limits::MIN_PULL_HEARTBEAT;
use crate::jetstream::common::kept_reply::KeptReply;
use crate::jetstream::plan::stream_config::NAME_LEN_MAX;
use crate::model::{ConsumerConfig, PriorityPolicy};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Up to this many waiting requests are looked through whenever that may be of use.
const FEW: usize = 64;
/// With more, the time between two such sweeps is this long for each request, in nanoseconds. That
/// keeps their cost at a small part of a thread, however many requests wait and arrive.
const SWEEP_PAUSE: i64 = 5_000;

/// The JSON body of a pull request.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct PullOptions {
    expires: GoDuration,
    batch: i64,
    max_bytes: i64,
    no_wait: bool,
    idle_heartbeat: GoDuration,
    group: String,
    min_pending: i64,
    min_ack_pending: i64,
    id: String,
    priority: i64,
}

impl PullOptions {
    /// Parses the body, with upstream's error texts.
    fn read(document: &[u8]) -> Result<Self, String> {
        const INTS: &[(&str, &str)] =
            &[("batch", "int"), ("max_bytes", "int"), ("priority", "int")];
        json::check(document).map_err(|e| e.to_string())?;
        let decoder = Decoder { types: INTS, ..Decoder::default() };
        // Upstream's struct is anonymous, and its error texts show that.
        decoder.decode(document).map_err(|e| e.to_string().replace(" PullOptions.", " ."))
    }
}

/// A request's options for priority groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The group.
    pub name: String,
    /// Serve the request only while at least this many messages are undelivered.
    pub min_pending: u64,
    /// Serve the request only while at least this many messages are unacknowledged.
    pub min_ack_pending: u64,
    /// The pin id that the client sent.
    pub pin: String,
    /// Lower numbers are served first.
    pub priority: i64,
}

/// A pull request. Its times are on the core's monotonic clock.
#[derive(Debug)]
pub struct Request {
    /// The reply subject that receives the messages.
    pub reply: KeptReply,
    /// Messages left in the batch.
    pub left: i64,
    /// Messages delivered so far.
    pub delivered: u64,
    /// Bytes left; 0 means no limit.
    pub bytes: i64,
    /// When the request expires.
    pub expires: Option<i64>,
    /// End the request as soon as no message is available.
    pub no_wait: bool,
    /// The heartbeat interval; 0 means none.
    pub heartbeat: i64,
    /// When the next heartbeat is due.
    pub next_heartbeat: i64,
    /// The priority group options; `None` unless the body was JSON.
    pub group: Option<Box<Group>>,
}

impl Request {
    /// Reads a request: nothing, a number of messages, or JSON.
    ///
    /// # Errors
    /// The status with which the request is refused.
    pub fn parse(
        reply: KeptReply,
        payload: &[u8],
        config: &ConsumerConfig,
        now: i64,
    ) -> Result<Self, String> {
        let mut request = Self {
            reply,
            left: 1,
            delivered: 0,
            bytes: 0,
            expires: None,
            no_wait: false,
            heartbeat: 0,
            next_heartbeat: 0,
            group: None,
        };
        let payload = payload.trim_ascii();
        if payload.first() == Some(&b'{') {
            let options =
                PullOptions::read(payload).map_err(|e| format!("400 Bad Request - {e}"))?;
            request.fill(options, now)?;
        } else if let Some(batch) = std::str::from_utf8(payload).ok().and_then(|n| n.parse().ok()) {
            request.left = batch;
        }
        request.check(config, now)?;
        Ok(request)
    }

    fn fill(&mut self, options: PullOptions, now: i64) -> Result<(), String> {
        let heartbeat = options.idle_heartbeat.0;
        if heartbeat > 0 && heartbeat.saturating_mul(2) > options.expires.0 {
            return Err("400 Bad Request - heartbeat value too large".to_owned());
        }
        if options.group.len().max(options.id.len()) > NAME_LEN_MAX {
            return Err("400 Bad Request - group or pin id too long".to_owned());
        }
        self.left = options.batch;
        self.bytes = options.max_bytes;
        self.no_wait = options.no_wait;
        self.expires = (options.expires.0 != 0).then(|| now.saturating_add(options.expires.0));
        let least = MIN_PULL_HEARTBEAT.as_nanos() as i64;
        self.heartbeat = if heartbeat > 0 { heartbeat.max(least) } else { 0 };
        self.next_heartbeat = now.saturating_add(self.heartbeat);
        self.group = Some(Box::new(Group {
            name: options.group,
            min_pending: u64::try_from(options.min_pending).unwrap_or(0),
            min_ack_pending: u64::try_from(options.min_ack_pending).unwrap_or(0),
            pin: options.id,
            priority: options.priority,
        }));
        Ok(())
    }

    /// The body of a request for what this one has left.
    pub fn remainder(&self, now: i64) -> Vec<u8> {
        let Some(group) = &self.group else { return self.left.to_string().into_bytes() };
        let expires = self.expires.map_or(0, |at| at.saturating_sub(now).max(1));
        // Clients bear two intervals of silence, and the expiry comes before that.
        let has_heartbeat = self.heartbeat.saturating_mul(2) <= expires;
        json::compact(&PullOptions {
            expires: GoDuration(expires),
            batch: self.left,
            max_bytes: self.bytes,
            no_wait: self.no_wait,
            idle_heartbeat: GoDuration(if has_heartbeat { self.heartbeat } else { 0 }),
            group: group.name.clone(),
            min_pending: group.min_pending.cast_signed(),
            min_ack_pending: group.min_ack_pending.cast_signed(),
            id: group.pin.clone(),
            priority: group.priority,
        })
    }

    /// Checks the request against the consumer's limits and priority policy.
    fn check(&self, config: &ConsumerConfig, now: i64) -> Result<(), String> {
        if config.max_batch > 0 && self.left > config.max_batch {
            return Err(format!("409 Exceeded MaxRequestBatch of {}", config.max_batch));
        }
        let longest = config.max_expires;
        let too_long = |at: i64| longest.0 > 0 && at > now.saturating_add(longest.0);
        if self.expires.is_some_and(too_long) {
            let longest = crate::base::text::go_duration(longest.to_std());
            return Err(format!("409 Exceeded MaxRequestExpires of {longest}"));
        }
        if config.max_bytes > 0 && self.bytes > config.max_bytes {
            return Err(format!("409 Exceeded MaxRequestMaxBytes of {}", config.max_bytes));
        }
        let Some(group) = &self.group else { return Ok(()) };
        let policy = config.priority_policy;
        let overflow = group.min_pending != 0 || group.min_ack_pending != 0;
        let wrong = if overflow && policy != PriorityPolicy::Overflow {
            "Not a Overflow Priority consumer"
        } else if !group.pin.is_empty() && policy != PriorityPolicy::PinnedClient {
            "Not a Pinned Client Priority consumer"
        } else if !(0..=9).contains(&group.priority) {
            "Priority must be between 0 and 9"
        } else if policy == PriorityPolicy::None {
            return Ok(());
        } else if group.name.is_empty() {
            "Priority Group missing"
        } else if !config.priority_groups.contains(&group.name) {
            "Invalid Priority Group"
        } else {
            return Ok(());
        };
        Err(format!("400 Bad Request - {wrong}"))
    }

    fn expired(&self, now: i64) -> bool {
        self.expires.is_some_and(|at| now >= at)
    }

    /// Its expiry or its next heartbeat, whichever comes first.
    fn next_due(&self) -> Option<i64> {
        let heartbeat = (self.heartbeat > 0).then_some(self.next_heartbeat);
        self.expires.into_iter().chain(heartbeat).min()
    }

    fn wanted(&self) -> u128 {
        u128::try_from(self.left).unwrap_or(0)
    }

    /// Whether it ends as soon as no message is left.
    fn ends_when_drained(&self) -> bool {
        self.no_wait && (self.expires.is_none() || self.delivered > 0)
    }

    /// Whether its client may keep its messages until it expires.
    fn has_begun(&self) -> bool {
        self.delivered > 0 && self.expires.is_some()
    }

    fn priority(&self) -> i64 {
        self.group.as_ref().map_or(i64::MAX, |group| group.priority)
    }

    /// A status with the messages and bytes that the request had left.
    pub fn status(&self, text: &'static str) -> PullStatus {
        PullStatus { text, messages: self.left, bytes: self.bytes }
    }
}

/// The requests that wait, in the order in which they are served.
#[derive(Debug, Default)]
pub struct Requests {
    queue: VecDeque<Request>,
    /// The sum of the messages that they want.
    wanted: u128,
    /// No request expires or needs a heartbeat before this time.
    due: Option<i64>,
    /// False if no request has `no_wait`.
    has_no_wait: bool,
    /// False if no request [`Request::has_begun`].
    has_begun: bool,
    /// The `no_wait` requests are to end at the next sweep.
    is_ending: bool,
    /// A long queue is not swept before this time.
    paused_until: Option<i64>,
}

impl Vacant for Requests {
    const VACANT: &'static Self = &Self {
        queue: VecDeque::new(),
        wanted: 0,
        due: None,
        has_no_wait: false,
        has_begun: false,
        is_ending: false,
        paused_until: None,
    };
}

impl Requests {
    /// Their reply subjects.
    pub fn replies(&self) -> impl Iterator<Item = &[u8]> {
        self.queue.iter().map(|request| &request.reply[..])
    }

    /// All of them, in their order.
    pub fn into_queue(self) -> VecDeque<Request> {
        self.queue
    }

    /// How many wait.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Whether none waits.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Keeps only the requests for which `keep` returns true.
    pub fn retain(&mut self, keep: impl FnMut(&Request) -> bool) {
        self.queue.retain(keep);
        self.recount();
    }

    fn recount(&mut self) {
        self.wanted = self.queue.iter().map(Request::wanted).sum();
        self.due = self.queue.iter().filter_map(Request::next_due).min();
        self.has_no_wait = self.queue.iter().any(Request::ends_when_drained);
        self.has_begun = self.queue.iter().any(Request::has_begun);
    }

    /// The total number of messages that the requests still want.
    pub fn wanted(&self) -> u64 {
        u64::try_from(self.wanted).unwrap_or(u64::MAX)
    }

    /// Appends a request, after the others of its priority if priorities apply.
    pub fn add(&mut self, request: Request, policy: PriorityPolicy) {
        let at = match policy {
            PriorityPolicy::Prioritized => {
                self.queue.partition_point(|other| other.priority() <= request.priority())
            }
            _ => self.queue.len(),
        };
        self.wanted += request.wanted();
        self.due = self.due.into_iter().chain(request.next_due()).min();
        self.has_no_wait |= request.ends_when_drained();
        self.has_begun |= request.has_begun();
        self.queue.insert(at, request);
    }

    /// The request to serve next. Only [`Requests::served`] may change its count and its times.
    pub fn front(&mut self) -> Option<&mut Request> {
        self.queue.front_mut()
    }

    /// Removes the first request.
    pub fn pop(&mut self) -> Option<Request> {
        let request = self.queue.pop_front()?;
        self.wanted -= request.wanted();
        if self.queue.is_empty() {
            *self = Self::default();
        }
        Some(request)
    }

    /// Moves the first request to the end.
    pub fn cycle(&mut self) {
        if self.queue.len() > 1 {
            self.queue.rotate_left(1);
        }
    }

    /// Counts a delivery to the first request and moves it to the end of its priority. Returns the
    /// request if it is complete, which it also is after the message that `fills` its bytes.
    pub fn served(&mut self, policy: PriorityPolicy, fills: bool, now: i64) -> Option<Request> {
        let is_last = fills || self.queue.front()?.left <= 1;
        let mut request = if is_last { self.pop()? } else { self.queue.pop_front()? };
        request.delivered += 1;
        if is_last {
            request.left = if fills { 0 } else { request.left.saturating_sub(1) };
            return Some(request);
        }
        self.wanted -= request.wanted();
        request.left -= 1;
        request.next_heartbeat = now.saturating_add(request.heartbeat);
        self.add(request, policy);
        None
    }

    /// Ends requests that expired or lost their subscriber, and sends due heartbeats. With `end`,
    /// no message is left, so `no_wait` requests end too. A long queue that was swept a moment ago
    /// stays as it is.
    pub fn sweep(&mut self, now: i64, end: bool, idle: &status::Idle, out: &mut dyn Outlet) {
        if !self.may_sweep(now) {
            return;
        }
        self.queue.retain_mut(|request| {
            if request.expired(now) {
                request.status("408 Request Timeout").send(&request.reply, out);
                return false;
            }
            if end && request.ends_when_drained() {
                status::send("404 No Messages", &request.reply, out);
                return false;
            }
            if !out.has_interest(&request.reply) {
                return false;
            }
            if request.heartbeat > 0 && now >= request.next_heartbeat {
                idle.send(&request.reply, out);
                request.next_heartbeat = now.saturating_add(request.heartbeat);
            }
            true
        });
        self.recount();
        self.pause(now);
    }

    fn may_sweep(&self, now: i64) -> bool {
        self.paused_until.is_none_or(|until| now >= until)
    }

    fn pause(&mut self, now: i64) {
        let pause = self.queue.len() as i64 * SWEEP_PAUSE;
        self.paused_until = (self.queue.len() > FEW).then(|| now.saturating_add(pause));
    }

    /// Ends the `no_wait` requests because no message is left. If the queue cannot be swept now,
    /// that becomes due after the pause.
    pub fn end_no_wait(&mut self, now: i64, idle: &status::Idle, out: &mut dyn Outlet) {
        match self.may_sweep(now) {
            true => self.sweep(now, true, idle, out),
            false => (self.due, self.is_ending) = (Some(now), true),
        }
    }

    /// Ends the requests that have got a part of their batch, as if they had expired.
    pub fn end_begun(&mut self, out: &mut dyn Outlet) {
        if self.has_begun {
            crate::base::long_step::count(self.queue.len() / 4);
            self.retain(|request| {
                if request.has_begun() {
                    request.status("408 Request Timeout").send(&request.reply, out);
                }
                !request.has_begun()
            });
        }
    }

    /// Whether [`Requests::end_no_wait`] was put off since the last call.
    pub fn take_ending(&mut self) -> bool {
        std::mem::take(&mut self.is_ending)
    }

    /// Whether a request may have to end when no message is left.
    pub fn has_no_wait(&self) -> bool {
        self.has_no_wait
    }

    /// Whether it is time to sweep for an expiry or a heartbeat.
    pub fn is_due(&mut self, now: i64) -> bool {
        if self.next_due().is_none_or(|at| at > now) {
            return false;
        }
        // The request that set the deadline may have been served. The recount of a long queue is
        // left to the sweep, which pauses afterwards.
        if self.queue.len() <= FEW {
            self.recount();
        }
        self.due.is_some_and(|at| at <= now)
    }

    /// No later than the earliest expiry or heartbeat, unless sweeps are paused.
    pub fn next_due(&self) -> Option<i64> {
        self.due.map(|at| self.paused_until.map_or(at, |until| at.max(until)))
    }

    /// Ends all requests with a status.
    pub fn end(&mut self, text: &str, out: &mut dyn Outlet) {
        for request in std::mem::take(self).queue {
            status::send(text, &request.reply, out);
        }
    }

    /// Ends all requests at shutdown, so that clients pull again as soon as they have reconnected.
    pub fn end_with_server(&mut self, out: &mut dyn Outlet) {
        for request in std::mem::take(self).queue {
            request.status("409 Server Shutdown").send(&request.reply, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(payload: &str, config: &ConsumerConfig) -> Result<Request, String> {
        Request::parse(KeptReply::free("r"), payload.as_bytes(), config, 100)
    }

    #[test]
    fn a_request_may_be_short() {
        let config = ConsumerConfig::default();
        let batch = |payload| parse(payload, &config).map(|request| request.left);
        for (payload, left) in
            [("", 1), (" 25 ", 25), ("-5", -5), ("many", 1), ("{}", 0), (r#"{"batch":7}"#, 7)]
        {
            assert_eq!(batch(payload), Ok(left), "{payload:?}");
        }
        for (payload, text) in [
            ("{", "unexpected end of JSON input"),
            (
                r#"{"batch":"x"}"#,
                "json: cannot unmarshal string into Go struct field .batch of type int",
            ),
        ] {
            assert_eq!(parse(payload, &config).err(), Some(format!("400 Bad Request - {text}")));
        }
        let full = r#"{"batch":2,"expires":50000000,"idle_heartbeat":25000000,"max_bytes":9,"no_wait":true}"#;
        let request = parse(full, &config).unwrap();
        assert_eq!((request.expires, request.next_heartbeat), (Some(50_000_100), 25_000_100));
        assert_eq!((request.bytes, request.no_wait), (9, true));
    }

    #[test]
    fn a_remainder_asks_for_the_same_until_the_same_time() {
        let (priority_policy, priority_groups) = (PriorityPolicy::Overflow, vec!["g".to_owned()]);
        let config = ConsumerConfig { priority_policy, priority_groups, ..Default::default() };
        let full = r#"{"batch":2,"expires":90000000,"idle_heartbeat":25000000,"max_bytes":9,
                       "no_wait":true,"group":"g","min_pending":3,"min_ack_pending":4}"#;
        let again = |request: &Request, now| {
            Request::parse(KeptReply::free("r"), &request.remainder(now), &config, now).unwrap()
        };
        for payload in ["7", r#"{"group":"g"}"#, full] {
            let request = parse(payload, &config).unwrap();
            assert_eq!(format!("{:?}", again(&request, 100)), format!("{request:?}"));
        }
        let request = parse(full, &config).unwrap();
        let late = again(&request, 50_000_000);
        assert_eq!((late.expires, late.heartbeat), (request.expires, 0));
        assert!(again(&request, 100_000_000).expired(100_000_001));
    }

    #[test]
    fn what_a_consumer_does_not_allow_is_refused() {
        let config = ConsumerConfig {
            max_batch: 5,
            max_bytes: 1000,
            max_expires: GoDuration(2_000_000_000),
            ..ConsumerConfig::default()
        };
        let groups = ConsumerConfig {
            priority_groups: vec!["A".into()],
            priority_policy: PriorityPolicy::Overflow,
            ..ConsumerConfig::default()
        };
        for (config, payload, text) in [
            (&config, "6", "409 Exceeded MaxRequestBatch of 5"),
            (&config, r#"{"expires":3000000000}"#, "409 Exceeded MaxRequestExpires of 2s"),
            (&config, r#"{"max_bytes":1001}"#, "409 Exceeded MaxRequestMaxBytes of 1000"),
            (
                &config,
                r#"{"expires":1000000000,"idle_heartbeat":600000000}"#,
                "400 Bad Request - heartbeat value too large",
            ),
            (&config, r#"{"min_pending":1}"#, "400 Bad Request - Not a Overflow Priority consumer"),
            (&config, r#"{"id":"x"}"#, "400 Bad Request - Not a Pinned Client Priority consumer"),
            (&config, r#"{"priority":10}"#, "400 Bad Request - Priority must be between 0 and 9"),
            (&groups, "{}", "400 Bad Request - Priority Group missing"),
            (&groups, r#"{"group":"B"}"#, "400 Bad Request - Invalid Priority Group"),
        ] {
            assert_eq!(parse(payload, config).err(), Some(text.to_owned()));
        }
        assert!(parse("5", &config).is_ok() && parse("", &groups).is_ok());
    }

    #[test]
    fn priorities_come_in_order_and_equals_take_turns() {
        let mut requests = Requests::default();
        let policy = PriorityPolicy::Prioritized;
        for (name, priority) in [("a", 2), ("b", 1), ("c", 2), ("d", 1)] {
            let config = ConsumerConfig::default();
            let payload = format!(r#"{{"batch":3,"priority":{priority}}}"#);
            let request =
                Request::parse(KeptReply::free(name), payload.as_bytes(), &config, 0).unwrap();
            requests.add(request, policy);
        }
        let mut order = String::new();
        while let Some(front) = requests.front() {
            order.push(char::from(front.reply[0]));
            requests.served(policy, false, 0);
        }
        assert_eq!(order, "bdbdbdacacac");
    }
}
