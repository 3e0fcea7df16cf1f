//! A consumer whose filter changes. It must get what is published after a change was confirmed.

use crate::client::Client;
use crate::context::{Checked, PATIENCE, Phase, SECOND, Sim};
use serde_json::{Value, json};
use std::cell::Cell;
use std::rc::Rc;

pub struct Filters {
    /// The round whose message has yet to arrive; `None` after the last one.
    round: Cell<Option<u64>>,
}

impl Filters {
    pub fn start(sim: &Rc<Sim>) -> Rc<Self> {
        let filters = Rc::new(Self { round: Cell::new(Some(0)) });
        let own = filters.clone();
        sim.spawn(async move |sim| {
            let mut client = Client::new(&sim);
            sim.set_up(create(&mut client)).await;
            for round in (1..).take_while(|_| sim.phase.get() < Phase::Verifying) {
                own.round.set(Some(round));
                run_round(&mut client, &format!("FILTERED.{round}")).await;
                sim.world.count("delivered by a new filter");
                sim.sleep(sim.up_to(3 * SECOND)).await;
                sim.until(|| !sim.is_quiet.get()).await;
            }
            own.round.set(None);
            Ok(())
        });
        filters
    }

    pub async fn verify(&self, sim: &Sim) -> Checked {
        let is_done = async || match self.round.get() {
            Some(round) => Err(format!("FILTERED.{round} does not arrive")),
            None => Ok(()),
        };
        sim.within(PATIENCE, "old filter", is_done).await
    }
}

async fn insist(client: &mut Client, what: &str, body: &Value) {
    while client.settle(what, body).await.is_err() {
        client.sim.sleep(SECOND).await;
    }
}

async fn create(client: &mut Client) {
    let sim = &client.sim;
    let config = json!({
        "name": "FILTERED", "subjects": ["FILTERED.*"], "retention": sim.pick(&["limits", "interest"]),
        "num_replicas": sim.plan.servers.min(3), "storage": sim.plan.lasting_storage(),
    });
    insist(client, "STREAM.CREATE.FILTERED", &config).await;
    set_filter(client, "FILTERED.0").await;
}

async fn set_filter(client: &mut Client, filter: &str) {
    let config = json!({
        "durable_name": "F", "ack_policy": "explicit", "ack_wait": 2 * SECOND.as_nanos() as u64,
        "filter_subject": filter,
    });
    let request = json!({"stream_name": "FILTERED", "config": config});
    insist(client, "CONSUMER.CREATE.FILTERED.F", &request).await;
}

async fn run_round(client: &mut Client, subject: &str) {
    let sim = client.sim.clone();
    set_filter(client, subject).await;
    while client.request_json(subject, "", b"", 2 * SECOND).await.is_err() {
        sim.sleep(SECOND).await;
    }
    sim.note(format_args!("{subject} is acknowledged"));
    if sim.phase.get() < Phase::Majority && sim.one_in(3) {
        // With or without an answer, the message must arrive.
        let _ = client.api("CONSUMER.LEADER.STEPDOWN.FILTERED.F", &Value::Null).await;
    }
    let mut has_arrived = false;
    while !has_arrived {
        sim.sleep(sim.up_to(SECOND)).await;
        for message in client.fetch("FILTERED.F").await {
            has_arrived |= message.subject == subject;
            client.publish(&message.reply, "", "", b"+ACK").await;
        }
    }
}
