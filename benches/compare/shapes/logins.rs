//! Many accounts, and many clients of other kinds.

use std::sync::Arc;

use rustls::client::Resumption;
use serde_json::json;

use super::run::{Run, same};
use super::setup::Feature;
use super::{Shape, operator, shape};
use crate::client::{Request, document};
use crate::conn::{Conn, Target, await_text};
use crate::mqtt::client::{PUBACK, Version, exchange, read};
use crate::sample::Sample;
use crate::{Result, crowd};

pub const SHAPES: &[Shape] = &[
    shape("accounts-login", 1000, "users of # JWT accounts with JetStream log in", accounts)
        .with(Feature::Operator)
        .large(10_000),
    shape("accounts-update", 1000, "updates of one among # JWT accounts", updates)
        .with(Feature::Operator)
        .large(10_000),
    shape("tls-logins", 1000, "# clients log in over TLS", tls).with(Feature::Tls),
    shape("leaf-nodes", 500, "# leaf nodes connect, and get a message", leaf_nodes)
        .with(Feature::LeafNodes),
    shape("mqtt-retained", 20_000, "# retained messages stored, and sent to subscribers", retained)
        .with(Feature::Mqtt),
    shape(
        "mqtt-retained-all",
        10_000,
        "# retained messages, each sent to 20 subscribers",
        retained_all,
    )
    .with(Feature::Mqtt),
];

/// A user of each account but the first, which is that of the run itself.
fn users(run: &Run) -> Vec<Target> {
    (1..=run.size).map(|n| Target { jwt: Some(operator::user(n)), ..run.target.clone() }).collect()
}

fn accounts(run: &mut Run) -> Result<Sample> {
    let users = users(run);
    run.measure(run.size, |_| crowd::open(users.len(), |n| users[n].connect()))
}

fn updates(run: &mut Run) -> Result<Sample> {
    let (users, count) = (users(run), 200);
    let _connected = crowd::open(users.len(), |n| users[n].connect())?;
    let update = |revision| Request::new("$SYS.REQ.CLAIMS.UPDATE", operator::account(0, revision));
    let updates: Vec<Request> = (1..=count).map(update).collect();
    run.measure(count, |run| {
        for update in &updates {
            run.system.send(update, Some(0));
            (0..run.replicas).try_for_each(|_| run.system.receive(document).map(drop))?;
        }
        run.await_answer("INFO", "/limits/max_streams", count + 1)
    })
}

fn tls(run: &mut Run) -> Result<Sample> {
    // Distinct clients share no session that they could resume.
    let mut target = run.target.clone();
    if let Some(config) = &mut target.tls {
        Arc::make_mut(config).resumption = Resumption::disabled();
    }
    run.measure(run.size, |run| crowd::connect(&target, run.size as usize))
}

/// The generator speaks for the leaf nodes, so only the hub is measured.
fn leaf_nodes(run: &mut Run) -> Result<Sample> {
    let hub = run.server.far.clone();
    let leaf = |n| {
        let mut conn = Conn::Plain(hub.dial()?);
        await_text(&mut conn, b"\r\n")?;
        let options = json!({ "name": format!("leaf{n}"), "server_id": format!("LEAF{n}") });
        conn.send(format!("CONNECT {options}\r\nLS+ news\r\n").as_bytes())?;
        conn.sync().map(|()| conn)
    };
    run.measure(run.size, |run| {
        let mut leaves = crowd::open(run.size as usize, leaf)?;
        run.api.client.send(&Request::new("news", "headline"), None);
        run.api.client.flush()?;
        leaves.iter_mut().try_for_each(|conn| await_text(conn, b"headline"))?;
        Ok(leaves)
    })
}

fn retained(run: &mut Run) -> Result<Sample> {
    send_retained(run, 100, 1)
}

fn retained_all(run: &mut Run) -> Result<Sample> {
    send_retained(run, run.size, 20)
}

/// Retains `topics` messages for each home, and has its `subscribers` read them all.
fn send_retained(run: &mut Run, topics: u64, subscribers: u64) -> Result<Sample> {
    let (target, homes) = (run.server.far.clone(), run.size / topics);
    let packet = |home: u64, topic: u64| {
        let mut packet = Version::V3.publish(&format!("home/{home}/{topic:07}"), 0);
        packet[0] |= 1; // RETAIN
        packet
    };
    let packets = |home| (0..topics).flat_map(|topic| packet(home, topic)).collect::<Vec<u8>>();
    let mut publisher = Version::V3.connect(&target, "publisher", true)?;
    run.measure(run.size * subscribers, |run| {
        for home in 0..homes {
            publisher.send(&packets(home))?;
            exchange(&mut publisher, &Version::V3.publish("sent", 1), &[PUBACK, 2, 0, 1])?;
        }
        run.await_messages("$MQTT_rmsgs", run.size)?;
        (0..homes * subscribers).try_for_each(|client| {
            let home = client % homes;
            let mut conn = Version::V3.connect(&target, &format!("client{client}"), true)?;
            Version::V3.subscribe(&mut conn, &[format!("home/{home}/+")], 0)?;
            let due = packets(home);
            let got = read(&mut conn, due.len())?;
            let mut got: Vec<&[u8]> = got.chunks(due.len() / topics as usize).collect();
            got.sort_unstable();
            same("all retained messages came", got.concat() == due, true)
        })
    })
}
