//! Streams that copy others: mirrors, sources and new replicas.

use serde_json::{Value, json};

use super::publish::{GROUPS, message, messages};
use super::run::Run;
use super::setup::Feature;
use super::{Shape, shape};
use crate::Result;
use crate::sample::Sample;

pub const SHAPES: &[Shape] = &[
    shape("mirror", 100_000, "a mirror fetches # messages", mirror),
    shape("sources", 100, "a stream follows # sources", sources),
    shape("catch-up", 100_000, "two new replicas fetch # messages", catch_up)
        .with(Feature::Cluster),
];

fn mirror(run: &mut Run) -> Result<Sample> {
    run.begin_filled(json!({}), GROUPS)?;
    run.measure(run.size, |run| {
        run.create("COPY", json!({ "subjects": [], "mirror": { "name": "S" } }))?;
        run.await_messages("COPY", run.size)
    })
}

fn sources(run: &mut Run) -> Result<Sample> {
    let (origins, count) = (run.size, 500 * run.size);
    run.add_streams(origins)?;
    let sources: Vec<Value> = (0..origins).map(|n| json!({ "name": format!("S{n}") })).collect();
    run.begin(json!({ "sources": sources }))?;
    let one = |n| message(format!("S{}.one", n % origins), n);
    run.fill((0..origins).map(one))?;
    run.await_messages("S", origins)?;
    run.measure(count, |run| {
        run.publish((0..count).map(one))?;
        run.await_messages("S", origins + count)
    })
}

fn catch_up(run: &mut Run) -> Result<Sample> {
    run.begin(json!({ "num_replicas": 1 }))?;
    run.publish(messages(0..run.size, GROUPS))?;
    let (_, config) = run.stream("S", json!({}));
    let sample = run.measure(run.size, |run| run.api.request("STREAM.UPDATE.S", &config))?;
    run.await_messages("S", run.size)?;
    Ok(sample)
}
