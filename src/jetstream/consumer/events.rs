//! A consumer's advisories and acknowledgement metrics.

use super::core::Event;
use super::{Consumer, State};
use crate::base::{Rng, json};
use crate::broker::Posts;
use crate::broker::account::Account;
use crate::model::Time;
use serde::Serialize;
use std::sync::Arc;

/// An identifier of 22 letters and digits.
pub(super) fn unique(rng: &mut Rng) -> String {
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    (0..22).map(|_| char::from(DIGITS[rng.below(62) as usize])).collect()
}

/// The JSON of an event; empty fields are left out.
#[derive(Default, Serialize)]
struct Advisory<'a> {
    r#type: String,
    id: String,
    timestamp: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<&'a str>,
    stream: &'a str,
    consumer: &'a str,
    #[serde(flatten)]
    what: AdvisoryFields<'a>,
}

#[derive(Default, Serialize)]
struct AdvisoryFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer_seq: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stream_seq: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ack_time: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deliveries: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    num_deferred: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    paused: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_until: Option<Time>,
    #[serde(skip_serializing_if = "str::is_empty")]
    domain: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned_id: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
}

/// The subject prefix and the type of an event.
fn kind(event: &Event<'_>) -> (&'static str, &'static str) {
    match event {
        Event::Acked { .. } => ("METRIC.CONSUMER.ACK", "metric.v1.consumer_ack"),
        Event::Naked { .. } => ("ADVISORY.CONSUMER.MSG_NAKED", "advisory.v1.nak"),
        Event::Terminated { .. } => ("ADVISORY.CONSUMER.MSG_TERMINATED", "advisory.v1.terminated"),
        Event::MaxDeliveries { .. } => {
            ("ADVISORY.CONSUMER.MAX_DELIVERIES", "advisory.v1.max_deliver")
        }
        Event::DeferredLimit { .. } => (
            "ADVISORY.CONSUMER.DEFERRED_LIMIT_REACHED",
            "advisory.v1.consumer_deferred_limit_reached",
        ),
        Event::Pinned { .. } => ("ADVISORY.CONSUMER.PINNED", "advisory.v1.consumer_group_pinned"),
        Event::Unpinned { .. } => {
            ("ADVISORY.CONSUMER.UNPINNED", "advisory.v1.consumer_group_unpinned")
        }
        Event::Paused { .. } => ("ADVISORY.CONSUMER.PAUSE", "advisory.v1.consumer_pause"),
        Event::Unreadable { .. } => ("ADVISORY.CONSUMER.UNREADABLE", "advisory.v1.unreadable"),
    }
}

/// The subject of an event.
pub(super) fn subject(event: &Event<'_>, consumer: &Consumer) -> String {
    let stream = consumer.stream.upgrade();
    let stream = stream.as_ref().map_or("", |stream| &stream.name);
    format!("$JS.EVENT.{}.{stream}.{}", kind(event).0, consumer.name)
}

/// Encodes an event as JSON.
pub(super) fn payload(
    event: &Event<'_>,
    consumer: &Consumer,
    account: &Account,
    id: String,
) -> Vec<u8> {
    let stream = consumer.stream.upgrade();
    let options = consumer.ctx.options.load();
    let mut what = AdvisoryFields { domain: &options.domain, ..AdvisoryFields::default() };
    let mut in_account = None;
    let mut message = |consumer_seq, stream_seq, deliveries| {
        what.consumer_seq = consumer_seq;
        what.stream_seq = Some(stream_seq);
        what.deliveries = Some(deliveries);
    };
    match *event {
        Event::Acked { seq, consumer_seq, deliveries, delay } => {
            message(Some(consumer_seq), seq, deliveries);
            what.ack_time = Some(delay);
        }
        Event::Naked { seq, consumer_seq, deliveries } => {
            message(Some(consumer_seq), seq, deliveries);
        }
        Event::Terminated { seq, consumer_seq, deliveries, reason } => {
            message(Some(consumer_seq), seq, deliveries);
            what.reason = reason;
        }
        Event::MaxDeliveries { seq, deliveries } => message(None, seq, deliveries),
        Event::DeferredLimit { deferred } => what.num_deferred = Some(deferred),
        Event::Pinned { group, id } => {
            (in_account, what.group, what.pinned_id) =
                (Some(&*account.name), Some(group), Some(id));
        }
        Event::Unpinned { group, reason } => {
            (in_account, what.group, what.reason) = (Some(&*account.name), Some(group), reason);
        }
        Event::Paused { paused, until } => {
            (what.paused, what.pause_until) = (Some(paused), Some(until));
        }
        Event::Unreadable { .. } => {}
    }
    json::compact(&Advisory {
        r#type: format!("io.nats.jetstream.{}", kind(event).1),
        id,
        timestamp: Time::from_unix_ns(consumer.ctx.now_ns()),
        account: in_account,
        stream: stream.as_ref().map_or("", |stream| &stream.name),
        consumer: &consumer.name,
        what,
    })
}

impl Consumer {
    /// Publishes the advisory of a pause or its end.
    pub(super) fn publish_pause_advisory(self: &Arc<Self>, posts: &mut Posts) {
        self.with_outlet(posts, |state, out| {
            let until = state.core.config().pause_until.unwrap_or_default();
            state.paused = self.pauses(state);
            out.event(Event::Paused { paused: state.paused, until });
        });
    }

    /// Publishes the advisory of a new consumer that begins paused. Not to be called from within a
    /// delivery.
    pub(in crate::jetstream) fn publish_initial_pause(self: &Arc<Self>) {
        if self.config().pause_until.is_some_and(|until| until.unix_ns() > self.ctx.now_ns()) {
            self.publish(|posts| self.publish_pause_advisory(posts));
        }
    }

    /// Records the pause state without an advisory, which the leader publishes.
    pub(super) fn note_pause(&self) {
        let mut state = self.state.lock();
        state.paused = self.pauses(&state);
    }

    /// Whether the consumer is paused.
    pub(super) fn pauses(&self, state: &State) -> bool {
        state.core.paused(self.ctx.now_ns())
    }
}
