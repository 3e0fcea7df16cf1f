//! Key-value buckets.

use serde_json::{Value, json};

use super::publish::{GROUPS, key, memory, message, messages, shuffled};
use super::read::number;
use super::run::{Run, merged, same};
use super::setup::Feature;
use super::{Shape, shape};
use crate::Result;
use crate::client::Request;
use crate::frames::last_number;
use crate::sample::Sample;

const LARGE: u64 = 10_000_000;

pub const SHAPES: &[Shape] = &[
    shape("kv-get", 400_000, "random gets among # keys", gets).large(LARGE),
    shape("kv-put", 400_000, "random puts among # keys", puts).large(LARGE),
    shape("kv-rewrite", 20_000, "# keys rewritten with their revisions", rewrites),
    shape("kv-hot", 100_000, "# puts to hot keys and lasting ones", |run| hot(run, json!({}))),
    shape("kv-hot-memory", 300_000, "# such puts in memory", |run| hot(run, memory())),
    shape("kv-history", 100_000, "histories of keys among # values", histories),
    shape("kv-list", 100_000, "# keys listed", list).large(LARGE),
    shape("kv-watch-start", 200_000, "watchers of 1 % of # keys start", watch_start).large(LARGE),
    shape("kv-watch-bursts", 100_000, "a watcher of half of # keys, under bursts", bursts),
    shape("kv-watchers", 1000, "puts to # keys with a watcher each", watchers),
    shape("kv-prefix-watchers", 500, "puts with # watchers of a prefix each", prefix_watchers),
    shape("kv-brief-watchers", 200, "# brief watchers, with syncs of 5 ms", brief_watchers)
        .with(Feature::SlowDisk),
    shape("kv-purge", 50_000, "2 % of # keys purged", purges),
    shape("kv-multi-last", 100_000, "gets of 20 keys at once among #", multi_last),
];

/// A bucket, as clients make it.
fn bucket(history: u64) -> Value {
    json!({
        "max_msgs_per_subject": history, "discard": "new",
        "allow_rollup_hdrs": true, "deny_delete": true,
    })
}

fn gets(run: &mut Run) -> Result<Sample> {
    let (keys, count) = (run.size, 20_000);
    run.begin_filled(bucket(1), keys)?;
    let at = |n| shuffled(n, keys);
    run.measure(count, |run| run.get(count, |n| json!({ "last_by_subj": key(at(n)) }), at))
}

fn puts(run: &mut Run) -> Result<Sample> {
    let (keys, count) = (run.size, 20_000);
    run.begin_filled(bucket(1), keys)?;
    run.measure(count, |run| {
        run.publish(messages((0..count).map(|n| shuffled(n, keys)), keys))?;
        run.await_messages("S", keys)
    })
}

fn rewrites(run: &mut Run) -> Result<Sample> {
    let keys = run.size;
    run.begin_filled(bucket(1), keys)?;
    let update = |n: u64| {
        let expected = format!("Nats-Expected-Last-Subject-Sequence: {}", n + 1);
        message(key(n % keys), n).with_headers(&expected)
    };
    run.measure(3 * keys, |run| {
        run.publish((0..3 * keys).map(update))?;
        run.await_messages("S", keys)
    })
}

fn hot(run: &mut Run, config: Value) -> Result<Sample> {
    const HOT: u64 = 10;
    let puts = run.size;
    run.begin(merged(bucket(1), config))?;
    let put = |n| message(key(if n % 500 == 499 { n } else { n % HOT }), n);
    run.measure(puts, |run| {
        run.publish((0..puts).map(put))?;
        run.await_messages("S", HOT + puts / 500)
    })
}

fn histories(run: &mut Run) -> Result<Sample> {
    let (keys, count) = (run.size / 10, 300);
    run.begin_filled(bucket(8), keys)?;
    // A replica that lags at the limit has as many messages as the others, until a new key comes.
    run.fill(messages(keys..keys + 1, keys + 1))?;
    let mut watcher = run.watcher()?;
    run.measure(count, |run| {
        (0..count).try_for_each(|n| {
            let at = shuffled(n, keys);
            run.watch(&mut watcher, n, json!({ "filter_subject": key(at) }))?;
            watcher.expect((2..10).map(|revision| at + revision * keys))
        })
    })
}

fn latest(filter: &str) -> Value {
    json!({ "deliver_policy": "last_per_subject", "filter_subject": filter })
}

fn list(run: &mut Run) -> Result<Sample> {
    let keys = run.size;
    run.begin_filled(bucket(5), keys)?;
    let mut watcher = run.watcher()?;
    run.measure(keys, |run| {
        run.watch(&mut watcher, 0, merged(latest("S.>"), json!({ "headers_only": true })))?;
        (0..keys as usize)
            .try_for_each(|n| watcher.next(|got| same("a key", last_number(got.subject()).0, n)))
    })
}

fn watch_start(run: &mut Run) -> Result<Sample> {
    let (keys, count) = (run.size, 10);
    run.begin_filled(bucket(1), keys)?;
    let mut watcher = run.watcher()?;
    run.measure(count * keys / GROUPS, |run| {
        (0..count).try_for_each(|n| {
            run.watch(&mut watcher, n, latest(&format!("S.{n}.*")))?;
            watcher.expect((n..keys).step_by(GROUPS as usize))
        })
    })
}

fn bursts(run: &mut Run) -> Result<Sample> {
    let (keys, count, burst) = (run.size, 100, 200);
    let put = |n| message(format!("S.{}.{}", n % 2, n % keys), n);
    run.begin(bucket(1))?;
    run.fill((0..keys).map(put))?;
    let mut watcher = run.watcher()?;
    run.watch(&mut watcher, 0, json!({ "deliver_policy": "new", "filter_subject": "S.0.*" }))?;
    run.measure(count * burst, |run| {
        (0..count).map(|n| n * burst..(n + 1) * burst).try_for_each(|numbers| {
            run.publish(numbers.clone().map(put))?;
            watcher.expect(numbers.step_by(2))
        })
    })
}

fn watchers(run: &mut Run) -> Result<Sample> {
    let (keys, rounds) = (run.size, 20);
    run.begin(bucket(1))?;
    let mut watcher = run.watcher()?;
    (0..keys).try_for_each(|n| run.watch(&mut watcher, n, latest(&key(n))))?;
    run.measure(rounds * keys, |run| {
        (0..rounds).map(|n| n * keys..(n + 1) * keys).try_for_each(|numbers| {
            run.publish(messages(numbers.clone(), keys))?;
            let mut got = (0..keys).map(|_| watcher.next(number)).collect::<Result<Vec<_>>>()?;
            got.sort_unstable();
            got.into_iter().zip(numbers).try_for_each(|(got, due)| same("an update", got, due))
        })
    })
}

fn prefix_watchers(run: &mut Run) -> Result<Sample> {
    let (prefixes, burst, bursts) = (run.size, 250, 80);
    run.begin(bucket(1))?;
    let mut watcher = run.watcher()?;
    (0..prefixes).try_for_each(|n| run.watch(&mut watcher, n, latest(&format!("S.{n}.>"))))?;
    let put = |n| message(format!("S.{}.{}", shuffled(n, prefixes), n % 9973), n);
    run.measure(burst * bursts, |run| {
        (0..bursts).map(|n| n * burst..(n + 1) * burst).try_for_each(|numbers| {
            run.publish(numbers.clone().map(put))?;
            let mut got = (0..burst).map(|_| watcher.next(number)).collect::<Result<Vec<_>>>()?;
            got.sort_unstable();
            got.into_iter().zip(numbers).try_for_each(|(got, due)| same("an update", got, due))
        })
    })
}

fn brief_watchers(run: &mut Run) -> Result<Sample> {
    let count = run.size;
    run.begin_filled(bucket(1), count)?;
    let mut watcher = run.watcher()?;
    run.measure(count, |run| {
        (0..count).try_for_each(|n| {
            run.watch(&mut watcher, n, latest(&key(n)))?;
            watcher.expect(n..n + 1)?;
            run.api.request(&format!("CONSUMER.DELETE.S.W{n}"), &Value::Null).map(drop)
        })
    })
}

fn purges(run: &mut Run) -> Result<Sample> {
    let (keys, count) = (run.size, run.size / 50);
    run.begin(bucket(5))?;
    run.fill(messages(0..2 * keys, keys))?;
    let headers = "KV-Operation: PURGE\r\nNats-Rollup: sub";
    let marker = |n| Request::new(key(shuffled(n, keys)), "").with_headers(headers);
    run.measure(count, |run| {
        run.publish((0..count).map(marker))?;
        run.await_messages("S", 2 * keys - count)
    })
}

fn multi_last(run: &mut Run) -> Result<Sample> {
    let (keys, count) = (run.size, 500);
    run.begin_filled(bucket(1), keys)?;
    run.measure(count, |run| {
        let client = &mut run.api.client;
        (0..count).try_for_each(|n| {
            let mut due: Vec<u64> = (0..20).map(|at| shuffled(20 * n + at, keys)).collect();
            let body = json!({ "multi_last": due.iter().copied().map(key).collect::<Vec<_>>() });
            client.send(&Request::api("DIRECT.GET.S", &body), Some(n));
            due.sort_unstable();
            due.into_iter().try_for_each(|due| same("a value", client.receive(number)?, due))?;
            client.receive(|end| same("the end", end.headers.starts_with(b"NATS/1.0 204"), true))
        })
    })
}
