//! Requests that remove many messages.

use serde_json::{Value, json};

use super::publish::{GROUPS, memory, message, messages};
use super::run::{Run, same, until};
use super::{Shape, shape};
use crate::Result;
use crate::sample::Sample;

pub const SHAPES: &[Shape] = &[
    shape("purge-wildcard", 100_000, "four fifths of # subjects purged at once", wildcard),
    shape("purge-keep", 500_000, "a purge that keeps a tenth of # messages", |run| {
        shrink(run, "STREAM.PURGE.S", json!({ "keep": run.size / 10 }), run.size / 10)
    }),
    shape("limit-lower", 500_000, "max_msgs lowered to a tenth of #", |run| {
        let config = run.stream("S", json!({ "max_msgs": run.size / 10 })).1;
        shrink(run, "STREAM.UPDATE.S", config, run.size / 10)
    }),
    shape("purge-all", 500_000, "a purge of all # messages", |run| {
        shrink(run, "STREAM.PURGE.S", Value::Null, 0)
    }),
    shape("purge-often", 200, "# times 100 messages and a purge", |run| {
        refill(run, json!({}), run.size, 100)
    }),
    // Upstream's collector frees purged messages only when others are stored.
    shape("purge-memory", 100_000, "three times # messages in memory and a purge", |run| {
        refill(run, memory(), 3, run.size)
    }),
];

fn wildcard(run: &mut Run) -> Result<Sample> {
    let size = run.size;
    run.begin(json!({}))?;
    run.fill((0..size).map(|n| message(format!("S.{}.{n}", (n % 5).min(1)), n)))?;
    run.measure_with_bystander(size, |run| {
        let answer = run.api.request("STREAM.PURGE.S", &json!({ "filter": "S.1.*" }))?;
        same("purged", &answer["purged"], size / 5 * 4)
    })
}

/// Sends a request that leaves so many messages.
fn shrink(run: &mut Run, subject: &str, body: Value, left: u64) -> Result<Sample> {
    run.begin_filled(json!({}), GROUPS)?;
    let stored = |run: &Run| run.server.stored_bytes("$G/streams/S");
    // A block of up to 8 MiB stays for the sake of its last messages.
    let due = stored(run)? / run.size * left + if left > 0 { 12 << 20 } else { 1 << 20 };
    run.measure(run.size, |run| {
        run.api.request(subject, &body)?;
        until(|| same("the space is free", stored(run)? <= due, true))?;
        run.await_messages("S", left)
    })
}

fn refill(run: &mut Run, config: Value, rounds: u64, count: u64) -> Result<Sample> {
    run.begin(config)?;
    run.measure(rounds * count, |run| {
        (0..rounds).try_for_each(|_| {
            run.publish(messages(0..count, GROUPS))?;
            same("purged", &run.api.request("STREAM.PURGE.S", &Value::Null)?["purged"], count)
        })
    })
}
