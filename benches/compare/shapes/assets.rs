//! Many streams and many consumers: made, listed, replaced, and opened at a start.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::publish::{GROUPS, key, message, messages};
use super::read::durable;
use super::run::{Run, connect, same, until};
use super::setup::{self, Feature};
use super::{Shape, shape};
use crate::client::{Client, Request};
use crate::sample::Sample;
use crate::settings::FIRST;
use crate::{Result, measure};

pub const SHAPES: &[Shape] = &[
    shape("streams-make", 1000, "# streams made", streams).large(10_000),
    shape("streams-slow-disk", 100, "# with syncs of 5 ms", streams).with(Feature::SlowDisk),
    shape("streams-churn", 500, "streams made, used and deleted beside #", stream_churn),
    shape("streams-publish", 500, "publishes to # streams", publish).large(10_000),
    shape("streams-list", 500, "# streams listed, and found by subject", list).large(10_000),
    shape("consumers-make", 2000, "# consumers of a stream made", consumers).large(100_000),
    shape("consumers-slow-disk", 100, "# with syncs of 5 ms", consumers).with(Feature::SlowDisk),
    shape("consumers-churn", 1000, "consumers made, used and deleted beside #", consumer_churn),
    shape("info-consumers", 2000, "stream and account info beside # consumers", infos)
        .large(100_000),
    shape("info-cluster", 100, "infos of # consumers in a cluster", consumer_infos)
        .with(Feature::Cluster),
    shape("start", 400, "a start with # streams of five consumers", start).large(10_000),
];

fn streams(run: &mut Run) -> Result<Sample> {
    run.measure(run.size, |run| {
        run.add_streams(run.size)?;
        run.await_answer("INFO", "/streams", run.size)
    })
}

fn stream_churn(run: &mut Run) -> Result<Sample> {
    let count = 100;
    run.add_streams(run.size)?;
    run.measure(count, |run| {
        for n in 0..count {
            run.create(&format!("T{n}"), json!({}))?;
            // Upstream's answer may overtake the stream's subscription on its way to this server.
            until(|| run.publish([message(format!("T{n}.one"), n)].into_iter()))?;
            run.api.request(&format!("STREAM.DELETE.T{n}"), &Value::Null)?;
        }
        run.await_answer("INFO", "/streams", run.size)
    })
}

/// Gives each stream so many messages.
fn fill(run: &mut Run, each: u64) -> Result<()> {
    let streams = run.size;
    run.fill((0..each * streams).map(|n| message(format!("S{}.one", n % streams), n)))
}

fn publish(run: &mut Run) -> Result<Sample> {
    run.add_streams(run.size)?;
    run.measure(50 * run.size, |run| {
        fill(run, 50)?;
        run.await_messages("S0", 50)
    })
}

fn list(run: &mut Run) -> Result<Sample> {
    run.add_streams(run.size)?;
    run.measure(run.size, |run| {
        let mut offset = 0;
        while offset < run.size {
            let page = run.api.request("STREAM.LIST", &json!({ "offset": offset }))?;
            let streams = page["streams"].as_array().filter(|streams| !streams.is_empty());
            offset += streams.ok_or("a page without streams")?.len() as u64;
        }
        (0..run.size).try_for_each(|n| {
            let found =
                run.api.request("STREAM.NAMES", &json!({ "subject": format!("S{n}.a") }))?;
            same("a subject's streams", &found["streams"], &json!([format!("S{n}")]))
        })
    })
}

fn consumers(run: &mut Run) -> Result<Sample> {
    run.begin(json!({}))?;
    run.measure(run.size, |run| {
        run.add_consumers(run.size, |n| json!({ "filter_subject": key(n) }))?;
        run.await_answer("STREAM.INFO.S", "/state/consumer_count", run.size)
    })
}

fn infos(run: &mut Run) -> Result<Sample> {
    let count = 1000;
    run.begin(json!({}))?;
    run.add_consumers(run.size, |_| json!({ "mem_storage": true }))?;
    run.measure(count, |run| {
        (0..count).try_for_each(|_| {
            run.await_answer("STREAM.INFO.S", "/state/consumer_count", run.size)?;
            run.await_answer("INFO", "/consumers", run.size)
        })
    })
}

fn consumer_infos(run: &mut Run) -> Result<Sample> {
    let count = 10_000;
    run.begin(json!({}))?;
    run.fill(messages(0..10, GROUPS))?;
    run.add_consumers(run.size, |_| json!({}))?;
    run.measure(count, |run| {
        (0..count).try_for_each(|n| run.await_consumer(n % run.size, "num_pending", 10))
    })
}

fn consumer_churn(run: &mut Run) -> Result<Sample> {
    let (size, count) = (run.size, 200);
    run.begin(json!({}))?;
    run.fill(messages(0..10, GROUPS))?;
    run.add_consumers(size, |_| json!({}))?;
    run.measure(count, |run| {
        for n in size..size + count {
            let (subject, body) = durable("S", n, json!({}));
            run.api.request(&subject, &body)?;
            run.consume(n, 0..10)?;
            run.api.request(&format!("CONSUMER.DELETE.S.C{n}"), &Value::Null)?;
        }
        run.await_answer("STREAM.INFO.S", "/state/consumer_count", size)
    })
}

/// In a cluster, the first server restarts and is measured alone.
fn start(run: &mut Run) -> Result<Sample> {
    let streams = run.size;
    run.add_streams(streams)?;
    run.api.all((0..5 * streams).map(|n| durable(&format!("S{}", n % streams), n, json!({}))))?;
    fill(run, 10)?;
    let begun = run.server.restart(Signal::TERM)?;
    let mut system = Client::connect(&setup::system(&run.target))?;
    system.set_patience(Duration::from_secs(2))?;
    let first = json!({ "server_name": FIRST }).to_string();
    let health = Request::new("$SYS.REQ.SERVER.PING.HEALTHZ", first);
    until(|| same("health", &system.ask(&health)?["data"]["status"], "ok"))?;
    let sample = measure::start(&run.server.pids()[..1], run.row, streams, begun)?;
    run.api = connect(&run.target)?;
    run.api.set_patience(Duration::from_secs(2))?; // An election leaves requests unanswered.
    run.await_answer("INFO", "/consumers", 5 * streams)?;
    run.await_answer("CONSUMER.INFO.S0.C0", "/num_pending", 10)?;
    Ok(sample)
}
