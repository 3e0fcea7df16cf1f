//! Events that begin on a healthy cluster, each with a promise of its own.

use crate::client::Client;
use crate::context::{Checked, PATIENCE, SECOND, Sim};
use crate::ensure;
use crate::family::Keeps;
use crate::plan::{Drill, Fault};
use crate::workloads::User;
use nats_server::base::fs::CrashFs;
use nats_server::base::sim::Death;
use serde_json::json;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Less than the shortest election timeout, which is four seconds.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);
/// How long a cluster refuses the name of a removed server.
const REMOVAL_TIME: Duration = Duration::from_secs(300);

/// Runs the plan's drill, if the checks at the end still hold after it.
pub async fn before_verifying(sim: &Rc<Sim>) -> Checked {
    match sim.plan.drill {
        Some(Drill::HandOver) => hand_over(sim).await,
        Some(Drill::Replace) => replace(sim).await,
        Some(Drill::Blackout) => blackout(sim).await,
        _ => Ok(()),
    }
}

/// Runs the plan's drill, if it leaves the cluster broken.
pub async fn at_last(sim: &Rc<Sim>) -> Checked {
    match sim.plan.drill {
        Some(Drill::Rollback) => rollback(sim).await,
        Some(Drill::UnknownEntry) => unknown_entry(sim).await,
        _ => Ok(()),
    }
}

/// A server that stops in an orderly way has handed its streams to other leaders.
async fn hand_over(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: hand-over");
    let node = sim.pick(&sim.nodes);
    if sim.loses_data(Fault::Stop) {
        sim.lose_data_of(node);
    }
    node.stop(sim, sim.one_in(2)).await?;
    sim.all_serve(HAND_OVER_MAX, "slow hand-over").await?;
    if sim.loses_data(Fault::Stop) {
        sim.lose_data_of(node);
    }
    node.start(sim);
    Ok(())
}

/// A server that is removed, and returns empty under its name, is added again.
async fn replace(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: replace");
    let (node, mut system) = (sim.pick(&sim.nodes), Client::system(sim));
    sim.is_quiet.set(true);
    node.process().die(Death::Kill);
    node.host.replace_disk(CrashFs::default());
    let request = json!({"peer": node.name()});
    let remove = async || match system.settle("SERVER.REMOVE", &request).await {
        // An earlier request has removed it.
        Ok(_) | Err((10044, _)) => Ok(()),
        Err((_, text)) => Err(format!("{} is not removed: {text}", node.name())),
    };
    sim.within(PATIENCE, "not removed", remove).await?;
    sim.sleep(sim.up_to(10 * SECOND)).await;
    node.start(sim);
    sim.sleep(REMOVAL_TIME).await;
    let is_member = async || {
        for other in &sim.nodes {
            let jsz = other.get(sim, "/jsz").await?;
            if jsz["meta_cluster"]["cluster_size"] != sim.nodes.len() {
                return Err(format!("{} has the meta group {}", other.name(), jsz["meta_cluster"]));
            }
        }
        Ok(())
    };
    sim.within(PATIENCE, "not added again", is_member).await?;
    sim.lose_data_of(node);
    sim.is_quiet.set(false);
    Ok(())
}

/// After a power cut on all servers, what is published from then on is kept and delivered.
async fn blackout(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: blackout");
    // The streams themselves are synced by then.
    sim.sleep(2 * sim.plan.sync_interval.unwrap_or_default() + sim.up_to(5 * SECOND)).await;
    for node in &sim.nodes {
        node.process().die(Death::PowerCut);
        node.may_set_aside.set(true);
    }
    for family in sim.families() {
        family.ledger.borrow_mut().forget();
        // A copy may be ahead of its origin now, and a single consumer ahead of its stream.
        if family.streams.len() > 1 || !family.is_replicated() {
            family.lose(sim);
        }
    }
    sim.sleep(SECOND).await;
    sim.nodes.iter().for_each(|node| node.start(sim));
    sim.await_rest().await?;
    sim.sleep(5 * SECOND).await;
    Ok(())
}

/// Two of three servers return with older disks. The third follows them, or says that it is
/// unhealthy.
async fn rollback(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: rollback");
    let mut families = sim.families();
    families.retain(|family| family.is_replicated() && family.origin().keeps == Keeps::All);
    let publish = async |count: u64| {
        for family in &families {
            let mut user = User::new(sim, family);
            for _ in 0..count {
                // Nothing is promised about these messages.
                family.ledger.borrow_mut().forget();
                let _ = user.publish(1, SECOND).await;
            }
        }
    };
    let (third, older) = sim.nodes.split_last().expect("there are three");
    let disks: Vec<_> = older.iter().map(|node| node.host.disk().kill()).collect();
    publish(1 + sim.world.below(20)).await;
    sim.sleep(2 * SECOND).await;
    sim.nodes.iter().for_each(|node| node.process().die(Death::Kill));
    for (node, disk) in older.iter().zip(disks) {
        node.host.replace_disk(disk);
        node.start(sim);
    }
    sim.sleep(20 * SECOND).await;
    publish(30).await;
    third.start(sim);
    sim.sleep(20 * SECOND).await;
    publish(3).await;
    for name in families.iter().map(|family| &family.origin().name) {
        let healthy_agree = async || {
            let mut states = BTreeMap::new();
            for node in &sim.nodes {
                if node.health(sim).await.is_ok() {
                    states.insert(node.name(), node.stream_state(sim, name).await?);
                }
            }
            match states.values().min() == states.values().max() {
                true => Ok(()),
                false => Err(format!("{name} has [first, last, messages] {states:?}")),
            }
        };
        sim.within(PATIENCE, "stuck but healthy", healthy_agree).await?;
    }
    Ok(())
}

/// Servers that cannot read an entry of the meta log say that they are unhealthy.
async fn unknown_entry(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: unknown entry");
    let mut system = Client::system(sim);
    let is_sent = system.publish("$NRG.P._meta_", "", "", &[255, 1, 2, 3]).await.is_some();
    sim.sleep(15 * SECOND).await;
    ensure!(
        !is_sent || sim.health().await.is_err(),
        "stuck but healthy",
        "all skip an unknown meta entry"
    );
    Ok(())
}
