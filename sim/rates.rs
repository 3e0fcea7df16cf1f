//! Publishers that are faster than a user's or a stream's rate limit, and what they are promised.

use crate::client::{Client, Refusal};
use crate::context::{Checked, PATIENCE, Phase, SECOND, Sim};
use crate::ensure;
use serde_json::{Value, json};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Messages per second, and the burst, of both limits.
const RATE: u64 = 5;
const BURST: u64 = 4;
/// A flood has this many messages.
const FLOOD: u64 = 12;
const TOO_MANY: u64 = 10167;

/// The limited user, for the configuration.
pub fn user() -> String {
    format!("{{user: slow, password: p, publish_rate {{msgs: {RATE}, burst: {BURST}}}}}")
}

#[derive(Default)]
pub struct Floods {
    /// The stream's messages that were acknowledged, and those that got no definite answer.
    acked: Cell<u64>,
    unknown: Cell<u64>,
    /// The id of the next message. A refused one leaves it for the next.
    id: Cell<u64>,
    /// A message with that id was refused while a deposed leader may still have answered. Its
    /// successor can have got and stored the same message.
    is_id_in_doubt: Cell<bool>,
    is_done: Cell<bool>,
}

impl Floods {
    pub fn start(sim: &Rc<Sim>) -> Rc<Self> {
        for _ in 0..2 {
            sim.spawn(async |sim| {
                while pause(&sim).await {
                    flood_connection(&sim).await?;
                }
                Ok(())
            });
        }
        let floods = Rc::new(Self::default());
        let own = floods.clone();
        sim.spawn(async move |sim| {
            let mut client = Client::new(&sim);
            let metadata =
                json!({"ext.rate.msgs": RATE.to_string(), "ext.rate.burst": BURST.to_string()});
            let replicas = sim.plan.servers.min(3);
            let storage = sim.plan.lasting_storage();
            let config = json!({
                "name": "RATED", "num_replicas": replicas, "storage": storage, "metadata": metadata,
            });
            sim.set_up(async {
                while client.settle("STREAM.CREATE.RATED", &config).await.is_err() {
                    sim.sleep(SECOND).await;
                }
            })
            .await;
            while pause(&sim).await {
                own.flood_stream(&sim, &mut client).await?;
            }
            own.is_done.set(true);
            Ok(())
        });
        floods
    }

    /// Returns how many messages were stored.
    async fn flood_stream(&self, sim: &Sim, client: &mut Client) -> Checked<u64> {
        let before = self.acked.get();
        for _ in 0..FLOOD {
            let id = self.id.get();
            let header = format!("Nats-Msg-Id: {id}\r\n");
            let count = match client.request_json("RATED", &header, b"", SECOND).await {
                Ok(ack) => {
                    let is_new = ack["duplicate"].is_null() || self.is_id_in_doubt.get();
                    ensure!(is_new, "refused but stored", "id {id}: {ack}");
                    &self.acked
                }
                Err(Refusal::Error(TOO_MANY, _)) => {
                    let has_rival = sim.plan.servers > 1 && sim.phase.get() < Phase::Verifying;
                    self.is_id_in_doubt.update(|was| was || has_rival);
                    continue;
                }
                Err(_) => &self.unknown,
            };
            count.update(|count| count + 1);
            self.id.set(id + 1);
            self.is_id_in_doubt.set(false);
        }
        Ok(self.acked.get() - before)
    }

    /// Checks a cluster without faults, in which only the balancer moves the stream's leader.
    pub async fn verify(&self, sim: &Rc<Sim>) -> Checked {
        let is_done = async || self.is_done.get().then_some(()).ok_or("no stream".to_owned());
        sim.within(PATIENCE, "rate does not serve", is_done).await?;
        let echoes = flood_connection(sim).await?;
        ensure!(echoes == FLOOD, "rate does not serve", "{echoes} of {FLOOD} messages came back");

        let mut client = Client::new(sim);
        client.avoids_leaf = true;
        sim.sleep(2 * SECOND).await;
        let (before, start) = (stream_info(sim, &mut client).await?, sim.now());
        let stored = self.flood_stream(sim, &mut client).await?;
        ensure!(stored > 0, "rate does not serve", "the stream took no message");
        let within_rate = check_rate(sim, stored, start, "the stream");

        let info = stream_info(sim, &mut client).await?;
        // Each server has a bucket of its own.
        if info["cluster"]["leader"] == before["cluster"]["leader"] {
            within_rate?;
        }
        let (state, acked) = (&info["state"], self.acked.get());
        let messages = state["messages"].as_u64().unwrap_or(0);
        ensure!(messages >= acked, "lost", "{acked} were acknowledged: {state}");
        let fits = messages <= acked + self.unknown.get() && state["last_seq"] == messages;
        ensure!(fits, "refused but stored", "{acked} were acknowledged: {state}");
        Ok(())
    }
}

async fn stream_info(sim: &Sim, client: &mut Client) -> Checked<Value> {
    let info = async || Ok(client.api("STREAM.INFO.RATED", &Value::Null).await?);
    sim.within(PATIENCE, "rate does not serve", info).await
}

/// Waits for the time of the next flood; false if there is none.
async fn pause(sim: &Sim) -> bool {
    sim.sleep(sim.up_to(15 * SECOND)).await;
    sim.until(|| !sim.is_quiet.get()).await;
    sim.phase.get() < Phase::Verifying
}

/// Publishes on a new connection of the limited user, to itself. Returns how many came back.
async fn flood_connection(sim: &Rc<Sim>) -> Checked<u64> {
    let mut client = Client::of_user(sim, "slow");
    let Some((subject, sid)) = client.subscribe().await else { return Ok(0) };
    let start = sim.now();
    for n in 0..FLOOD {
        if client.publish(&subject, "", "", n.to_string().as_bytes()).await.is_none() {
            return Ok(0);
        }
    }
    for n in 0..FLOOD {
        let Some(echo) = client.next(sid, start + 30 * SECOND).await else { return Ok(n) };
        let came = String::from_utf8_lossy(&echo.body);
        ensure!(came == n.to_string(), "lost in a pause", "{came} came in place of {n}");
        check_rate(sim, n + 1, start, "a connection")?;
    }
    Ok(FLOOD)
}

fn check_rate(sim: &Sim, passed: u64, start: Duration, what: &str) -> Checked {
    let time = sim.now() - start;
    // The server's clock may be fast.
    let seconds = time.as_secs_f64() * (1.0 + sim.plan.drift_ppm as f64 / 1e6);
    let most = (seconds * RATE as f64) as u64 + BURST + 1;
    ensure!(passed <= most, "rate exceeded", "{what} passed {passed} messages in {time:?}");
    Ok(())
}
