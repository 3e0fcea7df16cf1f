//! The user's own stream on the topics of devices, and a NATS client that sends to devices.

use super::Fleet;
use super::ledger::{COMMANDS, ONCE};
use crate::client::{Client, NO_MESSAGE, Refusal};
use crate::context::{Checked, PATIENCE, SECOND, Sim};
use crate::ensure;
use serde_json::json;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The topics that the stream stores.
const STORED: [&str; 2] = ["data/one", ONCE];

/// Creates the stream, some of the time with a rate limit that the devices exceed.
pub async fn create(sim: &Rc<Sim>) {
    let mut config = json!({
        "name": "READINGS",
        "subjects": STORED.map(|topic| topic.replace('/', ".")),
        "num_replicas": sim.plan.servers.min(3),
        // Longer than any run, with all steps of its clocks.
        "duplicate_window": 3_600_000_000_000_u64,
    });
    if sim.one_in(3) {
        config["metadata"] = json!({"ext.rate.msgs": "2", "ext.rate.burst": "1"});
    }
    let mut client = Client::of_user(sim, "app");
    while client.settle("STREAM.CREATE.READINGS", &config).await.is_err() {
        sim.sleep(SECOND).await;
    }
    // A server waits only for a stream that it has heard of.
    sim.sleep(SECOND).await;
}

impl Fleet {
    /// Publishes one command after the other, each until it is confirmed.
    pub async fn command_all(&self) -> Checked {
        let (sim, subject) = (&self.sim, COMMANDS.replace('/', "."));
        let mut client = Client::of_user(sim, "app");
        loop {
            let is_last = self.pause().await;
            let id = self.ledger.borrow_mut().next_id(COMMANDS);
            let (headers, body) = ("Nmqtt-Pub: 1\r\nNmqtt-Confirm: true\r\n", id.to_string());
            while client.request_json(&subject, headers, body.as_bytes(), 8 * SECOND).await.is_err()
            {
                sim.sleep(sim.up_to(SECOND)).await;
            }
            sim.trace(format_args!("command {id} is confirmed"));
            sim.world.count("mqtt: command");
            self.ledger.borrow_mut().confirm(id);
            if is_last {
                return Ok(());
            }
        }
    }

    /// Checks that the stream has each confirmed message, in order, and those with QoS 2 once.
    pub async fn verify_readings(&self) -> Checked {
        let (mut client, mut stored) = (Client::of_user(&self.sim, "app"), BTreeSet::new());
        for seq in 1.. {
            let (subject, body) =
                ("$JS.API.STREAM.MSG.GET.READINGS", json!({"seq": seq}).to_string());
            let get = async || {
                let headers = "Nats-Read: linearizable\r\n";
                match client.request_json(subject, headers, body.as_bytes(), 3 * SECOND).await {
                    Err(Refusal::Error(NO_MESSAGE, _)) => Ok(None),
                    answer => Ok(Some(answer?["message"].take())),
                }
            };
            let Some(message) = self.sim.within(PATIENCE, "mqtt does not serve", get).await? else {
                break;
            };
            let [subject, data] =
                ["subject", "data"].map(|key| message[key].as_str().unwrap_or(""));
            let payload = data_encoding::BASE64.decode(data.as_bytes()).unwrap_or_default();
            let (ledger, topic) = (self.ledger.borrow(), subject.replace('.', "/"));
            let id = ledger.id_in(&topic, &String::from_utf8_lossy(&payload))?;
            ensure!(
                stored.insert(id) || topic != ONCE,
                "mqtt twice",
                "the stream has {id} again at {seq}"
            );
            let earlier = ledger.confirmed_of(&topic).find(|other| !stored.contains(other));
            let is_next = earlier.is_none_or(|earlier| earlier > id);
            ensure!(is_next, "mqtt not stored", "the stream has {id} at {seq}, before {earlier:?}");
        }
        let ledger = self.ledger.borrow();
        let confirmed = STORED.iter().flat_map(|topic| ledger.confirmed_of(topic));
        let missing: Vec<_> = confirmed.filter(|id| !stored.contains(id)).collect();
        ensure!(missing.is_empty(), "mqtt not stored", "the stream lacks the messages {missing:?}");
        Ok(())
    }
}
