//! Streams: reads at any place, limits, and removals of single messages.

use serde_json::{Value, json};

use super::publish::{GROUPS, key, memory, message, messages, shuffled, sized};
use super::run::{Run, merged, same};
use super::setup::Feature;
use super::{Shape, shape};
use crate::Result;
use crate::client::document;
use crate::sample::Sample;

/// Messages of 1 KiB that make 20 GB.
const LARGE: u64 = 20_000_000;

pub const SHAPES: &[Shape] = &[
    shape("read", 100_000, "random reads in # KiB", |run| reads(run, json!({}))).large(LARGE),
    shape("read-compressed", 100_000, "the same in # compressed KiB", |run| {
        reads(run, json!({ "compression": "s2" }))
    }),
    shape("read-encrypted", 100_000, "the same in # encrypted KiB", |run| reads(run, json!({})))
        .with(Feature::Encryption),
    shape("read-memory", 100_000, "the same in # KiB of memory", |run| reads(run, memory())),
    shape("read-places", 100_000, "readers at 50 places in # KiB", places).large(LARGE),
    shape("write-compressed", 100_000, "# KiB compressed", |run| {
        writes(run, json!({ "compression": "s2" }))
    }),
    shape("write-encrypted", 100_000, "# KiB encrypted", |run| writes(run, json!({})))
        .with(Feature::Encryption),
    shape("write-slow-disk", 100_000, "# KiB with syncs of 5 ms", |run| writes(run, json!({})))
        .with(Feature::SlowDisk),
    shape("always-slow-disk", 500, "# KiB, each synced in 5 ms", |run| writes(run, json!({})))
        .with(Feature::SlowDiskAlways),
    shape("limit", 100_000, "a stream at its limit of # subjects", |run| limit(run, json!({})))
        .large(500_000),
    shape("limit-memory", 100_000, "the same with # in memory", |run| limit(run, memory())),
    shape("ttl", 50_000, "# messages, every second one with a TTL", ttls),
    shape("duplicates", 50_000, "# message ids, each published twice", duplicates),
    shape("purge-subjects", 100_000, "1 % of # messages purged, subject by subject", purges),
    shape("delete", 100_000, "messages deleted among #", |run| deletes(run, 1000, true)),
    shape("erase", 100_000, "messages erased among #", |run| deletes(run, 100, false)),
    shape("objects", 100, "# objects of 1 MiB put, read and deleted", objects),
];

fn fill(run: &mut Run) -> Result<()> {
    run.fill((0..run.size).map(|n| sized(key(n % GROUPS), n, 1024)))?;
    run.await_messages("S", run.size)
}

fn reads(run: &mut Run, config: Value) -> Result<Sample> {
    // Upstream takes milliseconds for each get from a compressed block.
    let (size, count) = (run.size, if config["compression"].is_null() { 20_000 } else { 200 });
    run.begin(config)?;
    fill(run)?;
    let at = |n| shuffled(n, size);
    run.measure(count, |run| run.get(count, |n| json!({ "seq": at(n) + 1 }), at))
}

fn places(run: &mut Run) -> Result<Sample> {
    let (readers, batch) = (50, 20);
    let stretch = run.size / readers;
    let rounds = (stretch / batch).min(50);
    run.begin(json!({}))?;
    fill(run)?;
    run.add_consumers(
        readers,
        |n| json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": n * stretch + 1 }),
    )?;
    run.measure(rounds * readers * batch, |run| {
        (0..rounds * readers).try_for_each(|n| {
            let from = n % readers * stretch + n / readers * batch;
            run.consume(n % readers, from..from + batch)
        })
    })
}

fn writes(run: &mut Run, config: Value) -> Result<Sample> {
    run.begin(config)?;
    run.measure(run.size, fill)
}

fn limit(run: &mut Run, config: Value) -> Result<Sample> {
    let size = run.size;
    run.begin_filled(merged(config, json!({ "max_msgs": size })), size)?;
    run.measure(size, |run| {
        run.publish(messages(size..2 * size, u64::MAX))?;
        run.await_answer("STREAM.INFO.S", "/state/first_seq", size + 1)
    })
}

fn ttls(run: &mut Run) -> Result<Sample> {
    let size = run.size;
    run.begin(json!({ "allow_msg_ttl": true }))?;
    let one = |n| match n % 2 {
        0 => message(key(n), n),
        _ => message(key(n), n).with_headers("Nats-TTL: 1s"),
    };
    run.measure(size, |run| {
        run.publish((0..size).map(one))?;
        run.await_messages("S", size / 2)
    })
}

fn duplicates(run: &mut Run) -> Result<Sample> {
    let size = run.size;
    run.begin(json!({}))?;
    let one = |n| message(key(0), n).with_headers(&format!("Nats-Msg-Id: order-{n}"));
    run.measure(2 * size, |run| {
        run.publish((0..size).map(one))?;
        run.api.client.ask_all(256, (0..size).map(one), |n, ack| {
            same("a duplicate's sequence", &document(ack)?["seq"], n + 1)
        })
    })
}

fn purges(run: &mut Run) -> Result<Sample> {
    let (subjects, count) = (run.size / 5, run.size / 500);
    run.begin_filled(json!({}), subjects)?;
    let purge = |n| ("STREAM.PURGE.S".into(), json!({ "filter": key(shuffled(n, subjects)) }));
    run.measure(count, |run| {
        run.api.all((0..count).map(purge))?;
        run.await_messages("S", run.size - 5 * count)
    })
}

fn deletes(run: &mut Run, count: u64, no_erase: bool) -> Result<Sample> {
    let size = run.size;
    run.begin_filled(json!({}), GROUPS)?;
    let body = |n| json!({ "seq": shuffled(n, size) + 1, "no_erase": no_erase });
    run.measure(count, |run| {
        run.api.all((0..count).map(|n| ("STREAM.MSG.DELETE.S".into(), body(n))))?;
        run.await_messages("S", size - count)
    })
}

fn objects(run: &mut Run) -> Result<Sample> {
    const CHUNKS: u64 = 8;
    let count = run.size;
    run.begin(json!({ "allow_rollup_hdrs": true, "discard": "new" }))?;
    let mut watcher = run.watcher()?;
    let (subject, chunks) = (|n| format!("S.C.{n}"), |n| n * CHUNKS..(n + 1) * CHUNKS);
    let meta = |n| message(format!("S.M.{n}"), n).with_headers("Nats-Rollup: sub");
    run.measure(count, |run| {
        for n in 0..count {
            run.publish(chunks(n).map(|at| sized(subject(n), at, 128 << 10)).chain([meta(n)]))?;
        }
        for n in (0..count).map(|n| shuffled(n, count)) {
            run.watch(&mut watcher, n, json!({ "filter_subject": subject(n) }))?;
            watcher.expect(chunks(n))?;
            run.api.request(&format!("CONSUMER.DELETE.S.W{n}"), &Value::Null)?;
            run.publish([meta(n)].into_iter())?;
            run.api.request("STREAM.PURGE.S", &json!({ "filter": subject(n) }))?;
        }
        run.await_messages("S", count)
    })
}
