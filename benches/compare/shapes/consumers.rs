//! Consumers with filters.

use serde_json::{Value, json};

use super::publish::{GROUPS, key, memory, message, messages};
use super::run::Run;
use super::{Shape, shape};
use crate::Result;
use crate::sample::Sample;

pub const SHAPES: &[Shape] = &[
    shape("polled-info", 100_000, "a wildcard consumer's info among # subjects", |run| {
        polled(run, json!({}))
    })
    .large(300_000),
    shape("polled-info-memory", 100_000, "the same among # in memory", |run| polled(run, memory()))
        .large(300_000),
    shape("filters", 100_000, "a consumer with 20 filters among # subjects", filters),
    shape("sparse", 200_000, "consumers of a thousandth of # messages", |run| sparse(run, 1000)),
    shape("sparse-subjects", 100_000, "the same among # subjects", |run| sparse(run, u64::MAX)),
    shape("work-queue", 200, "a work queue with # filtered consumers", work_queue),
];

fn polled(run: &mut Run, config: Value) -> Result<Sample> {
    let (size, rounds) = (run.size, 200);
    let one = |n| message(format!("S.{}.{n}", n % 2), n);
    run.begin(config)?;
    run.fill((0..size).map(one))?;
    run.add_consumers(1, |_| json!({ "filter_subject": "S.0.*" }))?;
    run.measure(rounds, |run| {
        (1..=rounds).try_for_each(|round| {
            run.publish((0..100).map(one))?;
            run.await_consumer(0, "num_pending", size / 2 + 50 * round)
        })
    })
}

fn filters(run: &mut Run) -> Result<Sample> {
    let size = run.size;
    run.begin_filled(json!({}), size)?;
    let filters: Vec<String> = (0..20).map(|n| format!("S.{n}.*")).collect();
    run.measure(size, |run| {
        run.add_consumers(1, |_| json!({ "filter_subjects": filters }))?;
        run.consume(0, (0..size).filter(|n| n % GROUPS < 20))?;
        run.await_consumer(0, "num_ack_pending", 0)
    })
}

fn sparse(run: &mut Run, subjects: u64) -> Result<Sample> {
    let (size, count) = (run.size, 20);
    run.begin(json!({}))?;
    run.fill((0..size).map(|n| message(format!("S.{}.{}", n % 1000, n % subjects), n)))?;
    run.measure(size, |run| {
        run.add_consumers(count, |n| json!({ "filter_subject": format!("S.{n}.*") }))?;
        (0..count).try_for_each(|n| run.consume(n, (n..size).step_by(1000)))
    })
}

fn work_queue(run: &mut Run) -> Result<Sample> {
    let (workers, count) = (run.size, 100 * run.size);
    run.begin(json!({ "retention": "workqueue" }))?;
    run.add_consumers(workers, |n| json!({ "filter_subject": key(n) }))?;
    run.measure(count, |run| {
        run.publish(messages(0..count, workers))?;
        (0..workers).try_for_each(|n| run.consume(n, (n..count).step_by(workers as usize)))?;
        run.await_messages("S", 0)
    })
}
