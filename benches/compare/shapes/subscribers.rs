//! Messages beside many subscribers that they do not concern.

use super::run::Run;
use super::setup::Feature;
use super::{Shape, shape};
use crate::Result;
use crate::conn::{Conn, Target, await_text};
use crate::sample::Sample;

pub const SHAPES: &[Shape] = &[
    shape("importers", 2000, "messages to one of # importing accounts", importers)
        .with(Feature::Importers),
    shape("importers-wide", 500, "the same if # import all and subscribe to a part", |run| {
        let _others = (1..run.size).map(|n| tenant(&run.target, n)).collect::<Result<Vec<_>>>()?;
        importers(run)
    })
    .with(Feature::WideImporters),
    shape("queue-churn", 5000, "inboxes come and go beside a queue group of #", queue_churn),
];

/// Connects in the n-th importing account, and subscribes to its subjects.
pub fn tenant(target: &Target, n: u64) -> Result<Conn> {
    let login = Some((format!("tenant{n}"), "tenant".into()));
    let mut tenant = Target { login, ..target.clone() }.connect()?;
    tenant.send(format!("SUB tenant.{n}.> 1\r\n").as_bytes())?;
    tenant.sync()?;
    Ok(tenant)
}

fn importers(run: &mut Run) -> Result<Sample> {
    let (rounds, batch, mut tenant) = (200, 100, tenant(&run.target, 0)?);
    let mut publisher = run.target.connect()?;
    run.measure(rounds * batch, |_| {
        (0..rounds).try_for_each(|round| {
            let line = |n| format!("PUB tenant.0.{round}.{n} 0\r\n\r\n");
            let lines = (1..batch).map(line).collect::<String>() + "PUB tenant.0.end 4\r\nlast\r\n";
            publisher.send(lines.as_bytes())?;
            await_text(&mut tenant, b"last")
        })
    })
}

fn queue_churn(run: &mut Run) -> Result<Sample> {
    let (mut workers, mut requester, count) = (run.target.connect()?, run.target.connect()?, 2000);
    let members: String = (0..run.size).map(|n| format!("SUB work workers {n}\r\n")).collect();
    workers.send(members.as_bytes())?;
    workers.sync()?;
    run.measure(count, |_| {
        (0..count).try_for_each(|n| {
            let request =
                format!("SUB _INBOX.{n} 1\r\nPUB work _INBOX.{n} 3\r\njob\r\nUNSUB 1\r\n");
            requester.send(request.as_bytes())?;
            await_text(&mut workers, b"job")
        })
    })
}
