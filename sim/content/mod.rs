//! A stream with drawn limits and retention, whose content must equal a model's.
//!
//! One client does everything to it, and repeats each step until its outcome is known. So the model
//! has one order of events, whatever faults there are.
//!
//! ```text
//! model.rs      what the stream must hold
//! draw.rs       settings and messages
//! writes.rs     publishes, purges, deletions and updates
//! consumers.rs  creates, resets and deletes consumers, fetches and acks
//! checks.rs     compares the leader, and at last each replica, with the model
//! backups.rs    compares the backups with the states that the stream had
//! ```

mod backups;
mod checks;
mod consumers;
mod draw;
mod model;
mod writes;

use crate::client::{Client, Refusal};
use crate::context::{Checked, Failure, PATIENCE, Phase, SECOND, Sim, TICK};
use crate::plan::Operation;
use draw::Setting;
use model::{Message, Model};
use serde_json::Value;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const STREAM: &str = "CONTENT";

fn subject(key: u64) -> String {
    format!("{STREAM}.{key}")
}

/// The only client of the stream.
struct Author {
    sim: Rc<Sim>,
    client: Client,
    setting: Setting,
    model: Model,
    /// Each message by its sequence, also those that are gone.
    published: BTreeMap<u64, Message>,
    /// When an ack last went without an answer.
    unanswered: Option<Duration>,
    history: backups::History,
}

/// Starts the workload. The flag is set once all its checks have passed.
pub fn start(sim: &Rc<Sim>) -> Rc<Cell<bool>> {
    let is_verified = Rc::<Cell<bool>>::default();
    let own = is_verified.clone();
    sim.spawn(async move |sim| {
        let setting = Setting::draw(&sim);
        let (messages, consumers, published) = Default::default();
        let (rules, last_seq) = (setting.rules(&sim, None), setting.first_seq - 1);
        let model = Model { rules, last_seq, messages, consumers };
        let client = Client::new(&sim);
        let history = backups::History::default();
        Author { sim, client, setting, model, published, unanswered: None, history }.run().await?;
        own.set(true);
        Ok(())
    });
    is_verified
}

impl Author {
    async fn run(&mut self) -> Checked {
        let sim = self.sim.clone();
        let config = self.setting.config(&sim, &self.model.rules);
        sim.set_up(self.change(&format!("STREAM.CREATE.{STREAM}"), &config, &[])).await?;
        self.await_content().await?;
        while sim.phase.get() < Phase::Verifying {
            match *sim.pick(&sim.plan.operations) {
                _ if sim.one_in(2) => self.publish().await?,
                Operation::Batch => self.publish_batch().await?,
                Operation::Purge if sim.one_in(4) => self.purge().await?,
                Operation::Delete => self.delete().await?,
                Operation::Repeat => self.repeat().await?,
                Operation::DirectGet => self.get_directly().await?,
                Operation::Consume if sim.one_in(3) => self.consume_any().await?,
                // The checks of a healed cluster expect no new group or leader.
                _ if sim.phase.get() > Phase::Faults => {}
                Operation::Consume if sim.one_in(2) => sim.set_up(self.toggle_consumer()).await?,
                Operation::Consume if sim.one_in(4) => sim.set_up(self.steer_consumer()).await?,
                Operation::Update if sim.one_in(2) => {
                    self.setting.vary(&sim);
                    let rules = self.setting.rules(&sim, Some(&self.model));
                    sim.set_up(self.update(rules)).await?;
                }
                Operation::StepDown if sim.one_in(4) => self.step_down().await,
                _ => {}
            }
            // An ack or a deleted consumer frees its messages a moment later, which limits would notice.
            self.await_content().await?;
            if sim.one_in(15) {
                self.check_backups().await?;
            }
            if !sim.one_in(3) {
                sim.sleep(sim.up_to(sim.plan.publish_pause)).await;
            }
            sim.until(|| !sim.is_quiet.get()).await;
        }
        self.verify().await
    }

    /// Repeats `attempt` until it succeeds. Its failure counts once the cluster has had its time.
    async fn insist<T>(
        &mut self,
        mut attempt: impl AsyncFnMut(&mut Self) -> Checked<T>,
    ) -> Checked<T> {
        let (sim, mut end) = (self.sim.clone(), None);
        let start = sim.now();
        loop {
            let outcome = attempt(self).await;
            let is_over = sim.phase.get() >= Phase::Verifying
                && *end.get_or_insert(sim.now() + PATIENCE + 2 * sim.clock_skew()) < sim.now();
            if outcome.is_ok() || is_over {
                return outcome;
            }
            sim.sleep(((sim.now() - start) / 8).clamp(TICK, 2 * SECOND)).await;
        }
    }

    /// Sends a request that does no harm twice, until it succeeds or gets one of the errors in `done`.
    /// No earlier copy of it is under way then.
    async fn change(&mut self, what: &str, body: &Value, done: &[u64]) -> Checked {
        self.sim.note(format_args!("{what} {body}"));
        self.insist(async |me| match me.client.api(what, body).await {
            Ok(_) => Ok(()),
            Err(Refusal::Error(code, _)) if done.contains(&code) => Ok(()),
            Err(refusal) => {
                if matches!(refusal, Refusal::Unknown(_)) {
                    me.sim.drain(me.sim.now()).await;
                }
                Err(unserved(what, &refusal))
            }
        })
        .await?;
        self.sim.note(format_args!("{what} is done"));
        Ok(())
    }

    async fn step_down(&mut self) {
        let name = self.sim.pick(&[STREAM, "C0", "C1"]);
        let what = match *name {
            STREAM => format!("STREAM.LEADER.STEPDOWN.{STREAM}"),
            name => format!("CONSUMER.LEADER.STEPDOWN.{STREAM}.{name}"),
        };
        self.sim.note(&what);
        // With or without an answer, the content must stay.
        let _ = self.client.api(&what, &Value::Null).await;
    }
}

fn unserved(what: &str, refusal: &Refusal) -> Failure {
    Failure { check: "content is not served", text: format!("{what}: {refusal:?}") }
}
