//! Consumers with wildcards, whose start makes the store search and count.

use serde_json::{Value, json};

use super::publish::{memory, shuffled};
use super::read::durable;
use super::run::{Run, merged, same};
use super::{Shape, shape};
use crate::Result;
use crate::sample::Sample;

const CONSUMERS: u64 = 50;
/// The messages at the end of a stream that a consumer wants, or that a limit keeps.
const TAIL: u64 = 500;

pub const SHAPES: &[Shape] = &[
    shape("count-fresh", 200_000, "the first wildcards for one of # keys", fresh),
    shape("count-memory", 200_000, "consumers of most of # messages in memory", |run| {
        run.begin_filled(memory(), 20)?;
        of_last(run, run.size / 10 * 9)
    }),
    shape("count-tail", 100_000, "consumers of the last of # subjects", |run| {
        run.begin_filled(json!({}), run.size)?;
        of_last(run, TAIL)
    }),
    shape("count-limit", 200_000, "consumers of what a limit left of # subjects", |run| {
        run.begin_filled(json!({ "max_msgs": TAIL }), run.size)?;
        of_last(run, TAIL)
    }),
];

fn fresh(run: &mut Run) -> Result<Sample> {
    let keys = run.size;
    run.begin_filled(json!({ "max_msgs_per_subject": 1 }), keys)?;
    start(run, 1, |n| {
        let filter = format!("S.*.{}", shuffled(n + 1, keys));
        json!({ "filter_subject": filter, "deliver_policy": "last_per_subject" })
    })
}

fn of_last(run: &mut Run, count: u64) -> Result<Sample> {
    let config = json!({
        "filter_subject": "S.>", "deliver_policy": "by_start_sequence",
        "opt_start_seq": run.size - count + 1,
    });
    start(run, count, |_| config.clone())
}

/// Creates consumers, each of which must have `due` messages ahead.
fn start(run: &mut Run, due: u64, config: impl Fn(u64) -> Value) -> Result<Sample> {
    run.measure(CONSUMERS, |run| {
        (0..CONSUMERS).try_for_each(|n| {
            let light = json!({ "mem_storage": true, "num_replicas": 1 });
            let (subject, body) = durable("S", n, merged(light, config(n)));
            let info = run.api.request(&subject, &body)?;
            same("pending messages", info["num_pending"].as_u64(), Some(due))
        })
    })
}
