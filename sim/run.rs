//! One run: faults and workloads, then the promises of a majority, then those of a whole cluster.

use crate::context::{Checked, Failure, PATIENCE, Phase, SECOND, Sim, TICK};
use crate::extensions::Crew;
use crate::filters::Filters;
use crate::mqtt::Fleet;
use crate::plan::Plan;
use crate::rates::Floods;
use crate::workloads::User;
use crate::{content, drills, ensure, faults, operator, verify};
use nats_server::base::sim::{LogLine, World};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How long a majority may take to serve again.
pub const MAJORITY_MAX: Duration = Duration::from_secs(30);

pub fn run(plan: Plan, world: &World) -> Checked {
    let sim = Sim::new(plan, world);
    sim.clients.clone().run_world(async move {
        tokio::select! {
            biased;
            failure = sim.failure() => Err(failure),
            outcome = Box::pin(script(&sim)) => outcome,
        }
    })
}

async fn script(sim: &Rc<Sim>) -> Checked {
    if sim.plan.keeps_backups.is_some() {
        crate::target::start(sim);
    }
    sim.nodes.iter().chain(&sim.leaf).for_each(|node| node.start(sim));
    sim.within(PATIENCE, "unhealthy", async || sim.health().await).await?;
    for n in 0..sim.plan.names {
        sim.spawn(async move |sim| operator::operate(sim, format!("S{n}")).await);
    }
    let fleet = if sim.plan.has_mqtt { Some(Fleet::start(sim).await) } else { None };
    let crews: Vec<_> = sim.plan.extensions.iter().map(|it| Crew::start(sim, *it)).collect();
    let floods = sim.plan.has_rates.then(|| Floods::start(sim));
    let filters = sim.plan.changes_filters.then(|| Filters::start(sim));
    let content = (!sim.plan.operations.is_empty()).then(|| content::start(sim));
    sim.spawn(faults::inject);
    sim.spawn(faults::watch_recovery);
    sim.sleep(sim.plan.length).await;
    check_majority(sim).await?;
    sim.enter(Phase::Healed);
    sim.await_rest().await?;
    check_health_under_load(sim).await?;
    check_losses(sim)?;
    check_digests(sim)?;
    drills::before_verifying(sim).await?;
    sim.await_rest().await?;
    sim.enter(Phase::Verifying);
    // A publish that is still under way could arrive between the reads of two replicas.
    sim.sleep(10 * SECOND).await;
    verify::verify(sim).await?;
    if let Some(fleet) = fleet {
        fleet.verify().await?;
    }
    for crew in crews {
        crew.verify().await?;
    }
    if let Some(floods) = floods {
        floods.verify(sim).await?;
    }
    if let Some(filters) = filters {
        filters.verify(sim).await?;
    }
    if let Some(is_verified) = content {
        sim.until(|| is_verified.get()).await;
    }
    check_votes(sim)?;
    sim.enter(Phase::Over);
    drills::at_last(sim).await
}

/// Heals all servers but one. Every replicated stream must then take messages.
async fn check_majority(sim: &Rc<Sim>) -> Checked {
    let faulty = sim.nodes.iter().position(|node| node.is_faulty.get());
    let left_out = sim.doubtful().next().or(faulty);
    sim.left_out.set(left_out.filter(|_| sim.nodes.len() > 1 && sim.doubtful().count() < 2));
    sim.enter(Phase::Majority);
    sim.until(|| sim.nodes.iter().all(|node| !node.is_faulty.get() || sim.is_left_out(node))).await;
    // One that is faulty keeps its fault, which may cut only some of its links.
    let isolated = sim.left_out.get().map(|at| &sim.nodes[at]);
    let isolated = isolated.filter(|node| !node.is_faulty.get() || sim.one_in(2));
    let isolated = isolated.map(|node| (node, sim.hold()));
    isolated.iter().for_each(|(node, _)| sim.isolate(node));
    sim.all_serve(MAJORITY_MAX, "majority does not serve").await?;
    isolated.iter().for_each(|(node, _)| sim.world.heal(&node.host));
    sim.left_out.set(None);
    Ok(())
}

/// The same log gives the same replica, so no comparison finds a difference. If one does, the repair ends it.
fn check_digests(sim: &Sim) -> Checked {
    if sim.replicas_may_differ.get() {
        return Ok(());
    }
    // The replicas that have differed since their server's start.
    let (mut repaired, mut first) = (BTreeSet::new(), None);
    for LogLine { source, text, .. } in sim.world.log_after(0) {
        if text == "-- Start" {
            repaired.retain(|(server, _)| *server != source);
        } else if text.contains("takes the lead") {
            first.get_or_insert(format!("{source}: {text}"));
        } else if text.contains("this replica has") {
            let (stream, found) =
                (text.split('\'').nth(1).map(str::to_owned), format!("{source}: {text}"));
            ensure!(repaired.insert((source, stream)), "repair does not end", "again on {found}");
            first.get_or_insert(found);
        }
    }
    first.map_or(Ok(()), |text| Err(Failure { check: "digests differ", text }))
}

/// No deletion looks like a loss, wherever a kill or a power cut has interrupted it.
fn check_losses(sim: &Sim) -> Checked {
    const LOSSES: [&str; 3] =
        ["the block is missing", "records are missing at the end", "is lost: its"];
    let is_sound =
        |name: &str| sim.nodes.iter().any(|it| it.name() == name && !it.had_bad_disk.get());
    for LogLine { source, text, .. } in sim.world.log_after(0) {
        let is_loss = LOSSES.iter().any(|loss| text.contains(loss));
        ensure!(!is_loss || !is_sound(&source), "false loss", "{source}: {text}");
    }
    Ok(())
}

/// A route's reader that waits for the disk makes the groups of a server vote one after the other.
fn check_votes(sim: &Sim) -> Checked {
    let synced = sim.world.summary().synced_on_connections;
    let vote = synced
        .iter()
        .find(|path| path.ends_with("tav.idx.tmp") || path.iter().any(|part| part == "_wal_"));
    ensure!(
        vote.is_none(),
        "vote on a connection",
        "a task that reads a connection synced {vote:?}"
    );
    Ok(())
}

async fn check_health_under_load(sim: &Sim) -> Checked {
    let is_set_up = async || (sim.unready.get() == 0).then_some(()).ok_or("a creation".to_owned());
    sim.within(PATIENCE, "unsettled", is_set_up).await?;
    // The end of an election that a fault has caused makes followers catch up.
    for node in &sim.nodes {
        sim.within(PATIENCE, "unsettled", async || node.knows_leaders(sim).await).await?;
    }
    sim.within(PATIENCE, "unhealthy", async || sim.health().await).await?;
    for _ in 0..30 {
        sim.health().await.map_err(|text| Failure { check: "health flaps", text })?;
        sim.sleep(sim.up_to(TICK)).await;
    }
    Ok(())
}

impl Sim {
    /// Waits until all servers are healthy, and all streams are as their operators want them.
    pub async fn await_rest(&self) -> Checked {
        self.until(|| self.nodes.iter().all(|node| !node.is_faulty.get())).await;
        let at_rest = async || match self
            .families()
            .iter()
            .find(|it| !it.is_at_rest.get() || it.is_lost.get())
        {
            Some(family) => {
                Err(format!("{} waits for {}", family.mark(), family.waits_for.borrow()))
            }
            None => Ok(()),
        };
        self.within(PATIENCE, "unsettled", at_rest).await?;
        // Requests that were held back, such as a step-down, arrive in this time.
        self.drain(self.now()).await;
        self.within(PATIENCE, "unhealthy", async || self.health().await).await
    }

    /// Checks that each replicated stream acknowledges a message within `limit`.
    pub async fn all_serve(self: &Rc<Self>, limit: Duration, check: &'static str) -> Checked {
        let waiting = Rc::new(Cell::new(0));
        for family in self.families().iter().filter(|family| family.is_replicated()) {
            let (mut user, waiting) = (User::new(self, family), waiting.clone());
            user.client.avoids_leaf = true;
            waiting.update(|count| count + 1);
            self.spawn(async move |_| {
                user.publish_within(limit, check).await?;
                waiting.update(|count| count - 1);
                Ok(())
            });
        }
        self.until(|| waiting.get() == 0).await;
        Ok(())
    }
}
