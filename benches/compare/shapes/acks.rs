//! Acknowledgements among many pending messages, or many consumers.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;

use super::publish::{GROUPS, messages, shuffled};
use super::read::SECOND_NS;
use super::run::{Run, same};
use super::setup::Feature;
use super::{Shape, shape};
use crate::Result;
use crate::client::Request;
use crate::sample::Sample;

pub const SHAPES: &[Shape] = &[
    shape("ack-confirmed", 100_000, "confirmed acks with # pending", confirmed),
    shape("ack-slow-disk", 10_000, "the same with # and syncs of 5 ms", confirmed)
        .with(Feature::SlowDisk),
    shape("ack-interest", 200, "acks of # consumers of an interest stream", interest),
    shape("nak", 20_000, "# messages refused and delivered again", naks),
    shape("nak-delayed", 20_000, "delayed NAKs of # overdue messages", delayed).large(100_000),
];

/// Has all messages of a new stream delivered; the subjects for their acks.
fn pending(run: &mut Run) -> Result<Vec<String>> {
    run.begin_filled(json!({}), GROUPS)?;
    run.add_consumers(1, |_| json!({}))?;
    run.pull(0, 0..run.size)
}

fn confirm(run: &mut Run, in_flight: usize, acks: impl Iterator<Item = Request>) -> Result<()> {
    run.api
        .client
        .ask_all(in_flight, acks, |_, got| same("a confirmation's headers", got.headers, b""))
}

/// Answers all messages alike, and waits for the confirmation of the last.
fn answer_all(run: &mut Run, mut subjects: Vec<String>, answer: &str) -> Result<()> {
    let last = subjects.pop().map(|subject| Request::new(subject, answer));
    for subject in subjects {
        run.api.client.send(&Request::new(subject, answer), None);
    }
    confirm(run, 1, last.into_iter())
}

fn confirmed(run: &mut Run) -> Result<Sample> {
    let (size, count) = (run.size, 1000);
    let subjects = pending(run)?;
    let ack = |n| Request::new(&subjects[shuffled(n, size) as usize], "+ACK");
    run.measure(count, |run| {
        confirm(run, 1, (0..count).map(ack))?;
        run.await_consumer(0, "num_ack_pending", size - count)
    })
}

fn interest(run: &mut Run) -> Result<Sample> {
    let (consumers, count) = (run.size, 250);
    run.begin(json!({ "retention": "interest" }))?;
    run.add_consumers(consumers, |_| json!({}))?;
    run.fill(messages(0..count, GROUPS))?;
    run.measure(consumers * count, |run| {
        (0..consumers).try_for_each(|n| run.consume(n, 0..count))?;
        run.await_messages("S", 0)
    })
}

fn naks(run: &mut Run) -> Result<Sample> {
    let subjects = pending(run)?;
    run.measure(run.size, |run| {
        answer_all(run, subjects, "-NAK")?;
        run.consume(0, 0..run.size)?;
        run.await_consumer(0, "num_ack_pending", 0)
    })
}

fn delayed(run: &mut Run) -> Result<Sample> {
    let subjects = pending(run)?;
    // Shortened only now, since redeliveries would come between the first deliveries.
    run.add_consumers(1, |_| json!({ "ack_wait": SECOND_NS / 5 }))?;
    sleep(Duration::from_millis(500));
    let nak = format!("-NAK {}", json!({ "delay": 3600 * SECOND_NS }));
    run.measure(run.size, |run| {
        answer_all(run, subjects, &nak)?;
        run.await_consumer(0, "num_ack_pending", run.size)
    })
}
