//! Requests that walk a whole stream, most beside a bystander.

use serde_json::{Value, json};

use super::publish::{GROUPS, memory, messages};
use super::read::{durable, reply};
use super::run::{Run, connect, same};
use super::{Shape, shape};
use crate::Result;
use crate::client::{Request, document};
use crate::sample::Sample;

pub const SHAPES: &[Shape] = &[
    shape("info-subjects", 200_000, "# subjects in infos", |run| subjects(run, json!({}))),
    shape("info-subjects-memory", 200_000, "# in memory", |run| subjects(run, memory())),
    shape("info-filter", 100_000, "infos with 1 % of # subjects", filtered),
    shape("backup", 200_000, "# messages backed up and restored", backup),
    shape("interest-delete", 50_000, "consumers deleted beside a backlog of #", interest),
    shape("interest-release", 50_000, "a consumer deleted with half of # messages", release),
];

fn listed(run: &mut Run, filter: &str, offset: u64) -> Result<u64> {
    let body = json!({ "subjects_filter": filter, "offset": offset });
    let info = run.api.request("STREAM.INFO.S", &body)?;
    let subjects = info["state"]["subjects"].as_object().ok_or("an info without subjects")?;
    subjects.iter().try_for_each(|(subject, count)| same(subject, count, 1))?;
    Ok(subjects.len() as u64)
}

fn subjects(run: &mut Run, config: Value) -> Result<Sample> {
    let size = run.size;
    run.begin_filled(config, size)?;
    run.measure_with_bystander(size, |run| {
        let mut offset = 0;
        while offset < size {
            offset += listed(run, ">", offset)?;
        }
        same("subjects", offset, size)
    })
}

fn filtered(run: &mut Run) -> Result<Sample> {
    let size = run.size;
    run.begin_filled(json!({}), size)?;
    run.measure_with_bystander(size, |run| {
        (0..GROUPS)
            .try_for_each(|n| same("subjects", listed(run, &format!("S.{n}.*"), 0)?, size / GROUPS))
    })
}

fn backup(run: &mut Run) -> Result<Sample> {
    run.begin_filled(json!({}), GROUPS)?;
    let mut receiver = connect(&run.target)?.client;
    receiver.subscribe("backup")?;
    run.measure_with_bystander(run.size, |run| {
        let saved =
            run.api.request("STREAM.SNAPSHOT.S", &json!({ "deliver_subject": "backup" }))?;
        let mut chunks = Vec::new();
        loop {
            let (chunk, ack) =
                receiver.receive(|chunk| Ok((chunk.payload.to_vec(), reply(chunk))))?;
            if chunk.is_empty() {
                break;
            }
            chunks.push(chunk);
            if let Some(subject) = ack {
                receiver.send(&Request::new(subject, ""), None);
            }
        }
        run.api.request("STREAM.DELETE.S", &Value::Null)?;
        let body = json!({ "config": saved["config"], "state": saved["state"] });
        let answer = run.api.request("STREAM.RESTORE.S", &body)?;
        let subject = answer["deliver_subject"].as_str().ok_or("a restore without a subject")?;
        let chunks =
            chunks.into_iter().chain([Vec::new()]).map(|chunk| Request::new(subject, chunk));
        run.api.client.ask_all(1, chunks, |_, ack| match (ack.headers, ack.payload) {
            ([], []) => Ok(()),
            _ => document(ack).map(drop),
        })?;
        run.await_messages("S", run.size)
    })
}

/// One consumer holds the backlog. The others have no part in it, so deleting them is no work.
fn interest(run: &mut Run) -> Result<Sample> {
    let (size, count) = (run.size, 20);
    run.begin(json!({ "retention": "interest" }))?;
    run.add_consumers(1, |_| json!({}))?;
    run.fill(messages(0..size, GROUPS))?;
    run.api.all((1..=count).map(|n| durable("S", n, json!({ "deliver_policy": "new" }))))?;
    run.measure_with_bystander(count, |run| {
        run.api.all((1..=count).map(|n| (format!("CONSUMER.DELETE.S.C{n}"), Value::Null)))?;
        run.await_messages("S", size)
    })
}

fn release(run: &mut Run) -> Result<Sample> {
    let size = run.size;
    run.begin(json!({ "retention": "interest" }))?;
    run.add_consumers(2, |n| json!({ "filter_subject": format!("S.{n}.*") }))?;
    run.fill(messages(0..size, 2))?;
    run.measure_with_bystander(size, |run| {
        run.api.request("CONSUMER.DELETE.S.C1", &Value::Null)?;
        run.await_messages("S", size / 2)
    })
}
