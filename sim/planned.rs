//! The drill for planned work: a step-down, a move, a scale or lame duck mode pauses publishers,
//! consumers, mirrors and sources for less than a second.

use crate::client::Client;
use crate::context::{Checked, PATIENCE, SECOND, Sim, TICK};
use crate::ensure;
use crate::family::members;
use serde_json::{Value, json};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const PAUSE_MAX: Duration = SECOND;
/// The promise is for networks, threads and disks that take at most this long.
const DELAY_MAX: Duration = Duration::from_millis(5);
/// The clients' timeout, so a single request without an answer fails the drill.
const TIMEOUT: Duration = Duration::from_secs(5);

const ORIGIN: &str = "P";
const MIRROR: &str = "P_MIRROR";
const SOURCE: &str = "P_SOURCE";
const CONSUMER: &str = "P.C";
const SUBJECT: &str = "planned";

#[derive(Clone, Copy, Debug)]
enum Work {
    StreamStepDown,
    ConsumerStepDown,
    Move,
    Scale,
    LameDuck,
}

/// When a client or a copy last got on.
type Progress = Cell<Option<Duration>>;

/// Makes the networks, threads and disks as quick as promises about time need them.
pub fn limit_delays(sim: &Sim) {
    sim.world.limit_delays(DELAY_MAX);
    sim.nodes.iter().for_each(|node| node.host.set_sync_time(sim.plan.sync_time.min(DELAY_MAX)));
}

pub async fn drill(sim: &Rc<Sim>) -> Checked {
    use Work::*;
    sim.world.count("drill: planned work");
    limit_delays(sim);
    let work = *sim.pick(&[StreamStepDown, ConsumerStepDown, Move, Scale, LameDuck]);
    let replicas = match work {
        Move if sim.nodes.len() == 3 => 1,
        Move | Scale => *sim.pick(&[1, 3]),
        StreamStepDown | ConsumerStepDown | LameDuck => 3,
    };
    create(sim, replicas).await?;
    let all = ["publisher", "consumer", "mirror", "source"].map(|who| (who, Progress::default()));
    let load = async {
        let [publisher, consumer, mirror, source] = all.each_ref().map(|(_, progress)| progress);
        tokio::join!(
            publish(sim, publisher),
            consume(sim, consumer),
            observe(sim, MIRROR, mirror),
            observe(sim, SOURCE, source)
        )
    };
    let script = async {
        let have_begun = async || match all.iter().find(|(_, last)| last.get().is_none()) {
            Some((who, _)) => Err(format!("the {who} does not begin")),
            None => Ok(()),
        };
        sim.within(PATIENCE, "unsettled", have_begun).await?;
        sim.sleep(sim.up_to(SECOND / 2)).await;
        tokio::select! {
            biased;
            paused = check_pauses(sim, work, &all) => paused,
            done = carry_out(sim, work, replicas) => done,
        }
    };
    tokio::select! {
        biased;
        outcome = Box::pin(script) => outcome,
        _ = Box::pin(load) => unreachable!("the load never ends"),
    }
}

async fn check_pauses(sim: &Sim, work: Work, all: &[(&str, Progress)]) -> Checked {
    loop {
        for (who, last) in all {
            let last = last.get().unwrap_or_default();
            ensure!(sim.now() < last + PAUSE_MAX, "pause", "{work:?} stops the {who} at {last:?}");
        }
        sim.sleep(TICK / 10).await;
    }
}

/// Behind a leaf node, a request can get lost while the interest changes.
fn client(sim: &Rc<Sim>) -> Client {
    Client::of_user(sim, "app")
}

fn config(sim: &Sim, name: &str, replicas: usize) -> Value {
    let (key, value) = match name {
        MIRROR => ("mirror", json!({"name": ORIGIN})),
        SOURCE => ("sources", json!([{"name": ORIGIN}])),
        _ => ("subjects", json!([SUBJECT])),
    };
    let storage = sim.plan.lasting_storage();
    json!({"name": name, "num_replicas": replicas, "storage": storage, key: value})
}

async fn ask(sim: &Rc<Sim>, what: String, body: Value) -> Checked {
    let mut client = client(sim);
    let attempt = async || client.settle(&what, &body).await.map_err(|e| format!("{what}: {e:?}"));
    sim.within(PATIENCE, "unsettled", attempt).await.map(drop)
}

async fn create(sim: &Rc<Sim>, replicas: usize) -> Checked {
    for name in [ORIGIN, MIRROR, SOURCE] {
        ask(sim, format!("STREAM.CREATE.{name}"), config(sim, name, replicas)).await?;
    }
    let config = json!({"durable_name": "C", "ack_policy": "explicit"});
    let request = json!({"stream_name": ORIGIN, "config": config});
    ask(sim, format!("CONSUMER.CREATE.{CONSUMER}"), request).await
}

/// Waits until a stream has its replicas, none of them on `left`. Returns them, the leader first.
async fn placement(sim: &Rc<Sim>, name: &str, count: usize, left: &str) -> Checked<Vec<String>> {
    let (mut client, request) = (client(sim), format!("STREAM.INFO.{name}"));
    let is_placed = async || match members(&mut client, &request, count).await? {
        peers if peers.iter().any(|peer| peer == left) => Err(format!("{name} stays on {left}")),
        peers => Ok(peers),
    };
    sim.within(PATIENCE, "unsettled", is_placed).await
}

async fn carry_out(sim: &Rc<Sim>, work: Work, replicas: usize) -> Checked {
    let name = *sim.pick(&[ORIGIN, ORIGIN, ORIGIN, MIRROR, SOURCE]);
    let step_down = async || ask(sim, format!("STREAM.LEADER.STEPDOWN.{name}"), Value::Null).await;
    let peers = placement(sim, name, replicas, "").await?;
    let peer = if sim.one_in(3) { sim.pick(&peers) } else { &peers[0] };
    if replicas > 1 && sim.one_in(3) {
        // The copies then read from a follower.
        step_down().await?;
        sim.sleep(PAUSE_MAX).await;
    }
    sim.note(format_args!("{work:?} of {name} on {peers:?}, or of {peer}"));
    match work {
        Work::StreamStepDown => step_down().await?,
        Work::ConsumerStepDown => {
            ask(sim, format!("CONSUMER.LEADER.STEPDOWN.{CONSUMER}"), Value::Null).await?;
        }
        Work::Move => {
            ask(sim, format!("STREAM.PEER.EVACUATE.{name}"), json!({"peer": peer})).await?;
            placement(sim, name, replicas, peer).await?;
        }
        Work::Scale => {
            let mut counts = vec![1, 3, sim.nodes.len()];
            counts.retain(|count| *count != replicas);
            let count = *sim.pick(&counts);
            ask(sim, format!("STREAM.UPDATE.{name}"), config(sim, name, count)).await?;
            placement(sim, name, count, "").await?;
        }
        Work::LameDuck => {
            let node = sim.nodes.iter().find(|node| node.name() == peer);
            node.expect("a peer is a server").stop(sim, true).await?;
        }
    }
    sim.sleep(PAUSE_MAX + 3 * TICK).await;
    Ok(())
}

async fn publish(sim: &Rc<Sim>, progress: &Progress) {
    let mut client = client(sim);
    loop {
        if client.request_json(SUBJECT, "", b"x", TIMEOUT).await.is_ok() {
            progress.set(Some(sim.now()));
        }
        sim.sleep(sim.up_to(TICK / 2)).await;
    }
}

async fn consume(sim: &Rc<Sim>, progress: &Progress) {
    let (mut client, subject) = (client(sim), format!("$JS.API.CONSUMER.MSG.NEXT.{CONSUMER}"));
    loop {
        let Some((inbox, sid)) = client.subscribe().await else { continue };
        client.publish(&subject, &inbox, "", b"1").await;
        let message = client.next(sid, sim.now() + TIMEOUT).await;
        client.unsubscribe(sid).await;
        match message.filter(|message| !message.is_status()) {
            Some(message) => {
                while client.request(&message.reply, "", b"+ACK", TIMEOUT).await.is_err() {}
                progress.set(Some(sim.now()));
            }
            None => sim.sleep(TICK / 2).await,
        }
    }
}

/// Notes when a copy has a new message. Nothing is promised about this request, so it is impatient.
async fn observe(sim: &Rc<Sim>, name: &str, progress: &Progress) {
    let (mut client, subject) = (client(sim), format!("$JS.API.STREAM.MSG.GET.{name}"));
    let (request, mut last) = (json!({"last_by_subj": SUBJECT}).to_string(), None);
    loop {
        if let Ok(response) = client.request_json(&subject, "", request.as_bytes(), TICK).await
            && response["message"]["seq"].as_u64() > last
        {
            last = response["message"]["seq"].as_u64();
            progress.set(Some(sim.now()));
        }
        sim.sleep(TICK / 2).await;
    }
}
