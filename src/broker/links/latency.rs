//! Measures how long services take (`latency` of an export). Go: `sendTrackingLatency`.

use super::super::account::Account;
use super::super::batch::Publisher;
use super::super::endpoint::Endpoint;
use super::super::hub::Hub;
use super::remote_latency::{self, ResponderPart, Waiter};
use crate::base::Mono;
use crate::base::duration::GoDuration;
use crate::base::lock::{Mutex, Rank};
use crate::base::sorted::SortedMap;
use crate::config::accounts::ServiceLatency;
use crate::model::{ClientInfo, Time};
use crate::wire::headers;
use serde::Serialize;
use serde_json::Value;
use std::sync::{Arc, Weak};
use std::time::Duration;

type Headers = SortedMap<String, Vec<String>>;

/// A request sampled for latency tracking.
#[derive(Debug)]
pub(super) struct Measured {
    pub latency: Arc<ServiceLatency>,
    /// The requester's connection.
    requester: Weak<Endpoint>,
    /// Whether the import shares the requester's details.
    share: bool,
    asked: Mono,
    /// The headers that asked for the measurement.
    headers: Headers,
    /// About the memory that the measurement takes.
    pub bytes: usize,
    /// Appended to the reply subject, so that the responder's server also measures.
    pub suffix: String,
    /// Receives the measurement of the responder's server.
    remote: Mutex<Option<Waiter<ResponderPart>>>,
}

/// How a measured request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered,
    /// It has no reply subject.
    BadRequest,
    /// The requester stopped waiting.
    Abandoned,
    /// The service has no subscribers.
    Unavailable,
    /// The service took too long.
    TimedOut,
}

impl Outcome {
    fn status(self) -> (u16, &'static str) {
        match self {
            Self::Answered => (200, ""),
            Self::BadRequest => (400, "Bad Request"),
            Self::Abandoned => (408, "Request Timeout"),
            Self::Unavailable => (503, "Service Unavailable"),
            Self::TimedOut => (504, "Service Timeout"),
        }
    }
}

/// The event, field for field as upstream's `ServiceLatency`.
#[derive(Serialize)]
pub(super) struct Metric {
    r#type: &'static str,
    id: String,
    timestamp: Time,
    status: u16,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    requestor: Option<ClientInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    responder: Option<Value>,
    #[serde(skip_serializing_if = "SortedMap::is_empty")]
    header: Headers,
    start: Time,
    service: GoDuration,
    system: GoDuration,
    total: GoDuration,
}

impl Metric {
    /// Merges the measurement of the responder's server. The remaining time is system latency.
    pub(super) fn merge(&mut self, part: ResponderPart) {
        let rtt = part.responder.as_ref().and_then(|who| who["rtt"].as_i64()).unwrap_or(0);
        let there = part.service.0.saturating_add(rtt);
        self.system = GoDuration(self.service.0.saturating_sub(there).max(0));
        (self.service, self.responder) = (part.service, part.responder);
    }
}

impl Measured {
    /// Decides whether to measure a request with this header block.
    pub(super) fn new(
        latency: &Arc<ServiceLatency>,
        block: &[u8],
        by: &Publisher<'_>,
        share: bool,
    ) -> Option<Arc<Self>> {
        let percent = u64::try_from(latency.sampling).unwrap_or(0);
        let drawn = percent >= 100 || percent > 0 && by.hub.rng().below(100) < percent;
        let headers = if drawn { Headers::new() } else { sampled(block)? };
        let requester = by.connection().map(Arc::downgrade).unwrap_or_default();
        // A node of the map, and the lists and texts of one header.
        const PER_HEADER: usize = 256;
        let lines = headers.iter().flat_map(|(key, values)| values.iter().map(move |v| (key, v)));
        let kept: usize = lines.map(|(key, value)| PER_HEADER + key.len() + value.len()).sum();
        Some(Arc::new(Self {
            bytes: 2 * size_of::<Self>() + kept,
            latency: latency.clone(),
            requester,
            share,
            asked: by.now,
            headers,
            suffix: remote_latency::suffix(by.hub),
            remote: Mutex::new(Rank::Leaf, None),
        }))
    }

    /// Registers for the measurement of the responder's server, which may precede the response.
    pub(super) fn expect_remote(&self, exporter: &Account, reply: &[u8]) {
        if !self.suffix.is_empty() {
            let waiter = exporter.links.remote.parts.add(reply);
            *self.remote.lock() = Some(waiter);
        }
    }

    /// Takes the waiter that [`Measured::expect_remote`] registered.
    pub(super) fn take_remote(&self) -> Option<Waiter<ResponderPart>> {
        self.remote.lock().take()
    }

    /// Builds the latency event for the request.
    pub(super) fn report(
        &self,
        hub: &Hub,
        outcome: Outcome,
        responder: Option<&Arc<Endpoint>>,
    ) -> Metric {
        let clock = hub.env.clock();
        let (now, wall) = (clock.now(), clock.wall_ns());
        let requestor = self.requester.upgrade().and_then(|asks| asks.client_info(self.share));
        let responder = responder.and_then(|answers| answers.client_info(true));
        let rtt = |who: &Option<ClientInfo>| who.as_ref().map_or(0, |who| who.rtt.0);
        let (asks, answers) = (rtt(&requestor), rtt(&responder));
        let took = nanos(now.since(self.asked));
        let (mut service, mut total) = (0, 0);
        if outcome == Outcome::Answered {
            (service, total) = ((took - answers).max(0), asks + took);
        }
        let (status, description) = outcome.status();
        Metric {
            r#type: "io.nats.server.metric.v1.service_latency",
            id: hub.rng().letters(22),
            timestamp: Time::from_unix_ns(wall),
            status,
            description,
            requestor,
            responder: responder.and_then(|who| serde_json::to_value(who).ok()),
            header: self.headers.clone(),
            start: Time::from_unix_ns(wall - took - asks),
            service: GoDuration(service),
            system: GoDuration(0),
            total: GoDuration(total),
        }
    }
}

pub(super) fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// The tracing headers of a request, if they ask for sampling. Go: `shouldSample`.
fn sampled(block: &[u8]) -> Option<Headers> {
    let fields: Vec<(String, String)> = headers::fields(block)
        .map(|(key, value)| (canonical(key), String::from_utf8_lossy(value).into_owned()))
        .collect();
    let value = |key: &str| fields.iter().find(|(k, _)| k == key).map(|(_, value)| value.as_str());
    let only = |keep: &dyn Fn(&str) -> bool| {
        let mut kept = Headers::new();
        for (key, value) in fields.iter().filter(|(key, _)| keep(key)) {
            kept.entry(key.clone()).or_default().push(value.clone());
        }
        Some(kept)
    };
    let b3 = |key: &str| {
        matches!(key, "X-B3-Sampled" | "X-B3-Traceid" | "X-B3-Parentspanid" | "X-B3-Spanid")
    };
    if let Some(id) = value("Uber-Trace-Id") {
        let flags = id.split(':').nth(3).filter(|_| id.split(':').count() == 4)?;
        let odd = flags.len() <= 2 && u8::from_str_radix(flags, 16).is_ok_and(|f| f & 1 == 1);
        return if odd {
            only(&|key| key == "Uber-Trace-Id" || key.starts_with("Uberctx-"))
        } else {
            None
        };
    }
    match value("X-B3-Sampled") {
        Some("1") => return only(&b3),
        Some("0") => return None,
        _ if value("X-B3-Traceid").is_some() => return only(&b3),
        _ => {}
    }
    if let Some(all) = value("B3") {
        let parts: Vec<&str> = all.split('-').collect();
        let denied = matches!(parts[..], ["0"]) || parts.len() > 2 && parts[2] == "0";
        return if denied { None } else { only(&|key| key == "B3") };
    }
    let parent: Vec<&str> = value("Traceparent")?.split('-').collect();
    match parent[..] {
        [_, _, _, flags] if u8::from_str_radix(flags, 16).is_ok_and(|f| f & 1 == 1) => {
            only(&|key| matches!(key, "Traceparent" | "Tracestate"))
        }
        _ => None,
    }
}

/// A header's name as Go writes it: `X-B3-TraceId` becomes `X-B3-Traceid`.
fn canonical(key: &[u8]) -> String {
    let mut start = true;
    let letter = |b: &u8| {
        let c = if start { b.to_ascii_uppercase() } else { b.to_ascii_lowercase() };
        start = *b == b'-';
        char::from(c)
    };
    key.iter().map(letter).collect()
}
