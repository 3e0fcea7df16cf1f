//! Events that begin on a healthy cluster, each with a promise of its own.

use crate::client::Client;
use crate::context::{Checked, Failure, PATIENCE, SECOND, Sim};
use crate::family::{Family, Keeps};
use crate::node::Node;
use crate::plan::{Drill, Fault};
use crate::run::MAJORITY_MAX;
use crate::workloads::User;
use crate::{disks, ensure, planned};
use nats_server::base::sim::Death;
use serde_json::json;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Less than the shortest election timeout, which is four seconds.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);
/// A group that has just moved stays for five minutes, and may then move once more.
const BALANCED_WITHIN: Duration = Duration::from_secs(330);
/// How long a cluster refuses the name of a removed server.
const REMOVAL_TIME: Duration = Duration::from_secs(300);

/// Runs the plan's drill, if the checks at the end still hold after it.
pub async fn before_verifying(sim: &Rc<Sim>) -> Checked {
    match sim.plan.drill {
        Some(Drill::HandOver) => hand_over(sim).await,
        Some(Drill::Replace) => replace(sim).await,
        Some(Drill::StaleReplica) => stale_replica(sim).await,
        Some(Drill::MissedDeletion) => missed_deletion(sim).await,
        Some(Drill::DamagedMinority) => damaged_minority(sim).await,
        Some(Drill::DamagedReplicas) => disks::damage_all_replicas(sim).await,
        Some(Drill::Blackout) => disks::blackout(sim).await,
        Some(Drill::PowerCutAtRest) => disks::power_cut_at_rest(sim).await,
        _ => Ok(()),
    }
}

/// Runs the plan's drill, if it leaves the cluster broken.
pub async fn at_last(sim: &Rc<Sim>) -> Checked {
    match sim.plan.drill {
        Some(Drill::PlannedWork) => planned::drill(sim).await,
        Some(Drill::Rollback) => rollback(sim).await,
        Some(Drill::UnknownEntry) => unknown_entry(sim).await,
        _ if sim.nodes.len() > 1 && sim.one_in(3) => quiet_groups(sim).await,
        _ => Ok(()),
    }
}

/// Idle groups stay healthy without elections, and replace a leader that falls silent.
async fn quiet_groups(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: quiet groups");
    sim.sleep(10 * SECOND).await;
    sim.within(PATIENCE, "unhealthy", async || sim.health().await).await?;
    let node = some_leader(sim).await.unwrap_or_else(|| sim.pick(&sim.nodes));
    let groups =
        || sim.within(PATIENCE, "unhealthy", async || node.get(sim, "/raftz?acc=APP").await);
    let is_settled = sim.one_in(8);
    if is_settled {
        sim.sleep(BALANCED_WITHIN).await;
    }
    // A move is logged before its election.
    let read = sim.world.log().len();
    sim.sleep(HAND_OVER_MAX).await;
    let before = groups().await?;
    for _ in 0..10 {
        sim.sleep(sim.up_to(3 * SECOND)).await;
        sim.health().await.map_err(|text| Failure { check: "health flaps", text })?;
    }
    let (after, mut moves) = (groups().await?, sim.world.log_after(read));
    moves.retain(|line| line.text.contains("Moving the leader"));
    ensure!(moves.is_empty() || !is_settled, "moves go on", "{} more have moved", moves.len());
    for (name, group) in after["APP"].as_object().into_iter().flatten() {
        let (old, new) = (&before["APP"][name]["term"], &group["term"]);
        let has_moved = moves.iter().any(|line| line.text.contains(&format!("[{name}]")));
        let is_kept = old.is_null() || old == new || has_moved;
        ensure!(is_kept, "idle election", "{name} went from term {old} to {new}");
    }
    let _held = sim.hold();
    if sim.one_in(2) {
        return cut_link(sim, node).await;
    }
    sim.left_out.set(sim.nodes.iter().position(|other| other.name() == node.name()));
    sim.isolate(node);
    sim.all_serve(MAJORITY_MAX, "majority does not serve").await
}

/// Five seconds after one link is cut, the clients of all servers are served.
async fn cut_link(sim: &Rc<Sim>, node: &Node) -> Checked {
    sim.world.count("drill: cut link");
    planned::limit_delays(sim);
    sim.sleep(HAND_OVER_MAX).await;
    let others = Vec::from_iter(sim.nodes.iter().filter(|it| it.name() != node.name()));
    let other = *sim.pick(&others);
    sim.world.cut(&node.host, &other.host);
    sim.world.cut(&other.host, &node.host);
    sim.sleep(5 * SECOND).await;
    for _ in 0..4 {
        sim.all_serve(SECOND, "cut link").await?;
    }
    Ok(())
}

/// A server that stops in an orderly way has handed its streams to other leaders. One that is killed
/// is replaced without an election timeout.
async fn hand_over(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: hand-over");
    let node = some_leader(sim).await.unwrap_or_else(|| sim.pick(&sim.nodes));
    if sim.loses_data(Fault::Stop) {
        sim.lose_data_of(node);
    }
    // A connection loses its last output only if input meets its close, so the routes must be busy.
    for family in sim.families().iter().filter(|family| family.is_replicated()) {
        for _ in 0..4 {
            let mut user = User::new(sim, family);
            user.client.avoids_leaf = true;
            sim.spawn(async move |_| {
                let mut rounds = 0..10;
                while rounds.next().is_some() && user.publish(1, SECOND).await?.is_ok() {}
                Ok(())
            });
        }
    }
    let latency = sim.plan.world.network.usual;
    for _ in 0..2 * sim.nodes.len() {
        sim.spawn(async move |sim| {
            let mut monitor = Client::system(&sim);
            for _ in 0..20 {
                monitor.publish("$SYS.REQ.SERVER.PING.IDZ", "", "", b"").await;
                sim.sleep(sim.up_to(2 * latency)).await;
            }
            Ok(())
        });
    }
    sim.sleep(10 * latency).await;
    if sim.one_in(3) {
        node.process().die(Death::Kill);
        sim.all_serve(HAND_OVER_MAX, "slow failover").await?;
    } else {
        node.stop(sim, sim.one_in(4)).await?;
        sim.all_serve(HAND_OVER_MAX, "slow hand-over").await?;
    }
    if sim.loses_data(Fault::Stop) {
        sim.lose_data_of(node);
    }
    node.start(sim);
    Ok(())
}

/// The server that leads one of the replicated streams.
async fn some_leader(sim: &Rc<Sim>) -> Option<&Node> {
    let family = sim.families().into_iter().find(|family| family.is_replicated())?;
    let request = format!("STREAM.INFO.{}", family.origin().name);
    let info = Client::new(sim).api(&request, &json!(null)).await.ok()?;
    sim.nodes.iter().find(|node| info["cluster"]["leader"] == node.name())
}

/// A server that is removed, and returns empty under its name, is added again.
async fn replace(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: replace");
    let (node, mut system) = (sim.pick(&sim.nodes), Client::system(sim));
    sim.is_quiet.set(true);
    // A last message could reach the empty successor of an only copy, which is given up only below.
    sim.sleep(4 * SECOND).await;
    node.process().die(Death::Kill);
    node.host.replace_disk(sim.plan.empty_disk());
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

/// A replica that is behind and one with an empty disk wait for the third, which has the messages.
async fn stale_replica(sim: &Rc<Sim>) -> Checked {
    let of_three = |family: Rc<Family>| {
        let peers = family.origin().peers.borrow().clone().filter(|_| family.is_replicated())?;
        let nodes = sim.nodes.iter().filter(|node| peers.iter().any(|peer| peer == node.name()));
        Some((<[&Node; 3]>::try_from(nodes.collect::<Vec<_>>()).ok()?, family))
    };
    let Some((mut nodes, family)) = sim.families().into_iter().find_map(of_three) else {
        return Ok(());
    };
    sim.world.count("drill: stale replica");
    nodes.rotate_left(sim.world.below(3) as usize);
    let [stale, wiped, whole] = nodes;
    stale.process().die(Death::Kill);
    User::new(sim, &family).publish_within(PATIENCE, "majority does not serve").await?;
    whole.process().die(Death::Kill);
    wiped.process().die(Death::Kill);
    wiped.host.replace_disk(sim.plan.empty_disk());
    sim.lose_data_of(wiped);
    sim.sleep(SECOND).await;
    stale.start(sim);
    wiped.start(sim);
    sim.sleep(30 * SECOND).await;
    whole.start(sim);
    Ok(())
}

/// Two of five servers return with flipped bits in half of their files. All groups go on.
async fn damaged_minority(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: damaged minority");
    let victims = &sim.nodes[sim.world.below(4) as usize..][..2];
    for node in victims {
        if sim.one_in(2) {
            node.stop(sim, false).await?;
        }
        node.process().die(Death::Kill);
        node.had_bad_disk.set(true);
        let disk = node.host.disk();
        for (path, content) in disk.files() {
            if !content.is_empty() && sim.one_in(2) {
                let bits = [(); 2].map(|()| sim.world.below(8 * content.len() as u64));
                sim.note(format_args!("{}: bits {bits:?} of {} flip", node.name(), path.display()));
                bits.iter().for_each(|bit| disk.flip_bit(&path, *bit).expect("the file has it"));
            }
        }
    }
    sim.sleep(sim.up_to(10 * SECOND)).await;
    victims.iter().for_each(|node| node.start(sim));
    sim.within(PATIENCE, "unhealthy", async || sim.health().await).await?;
    for node in &sim.nodes {
        sim.within(30 * SECOND, "unsettled", async || node.knows_leaders(sim).await).await?;
    }
    Ok(())
}

/// A server that was down while its streams were replaced, and learns of that only from snapshots,
/// keeps nothing of them.
async fn missed_deletion(sim: &Rc<Sim>) -> Checked {
    sim.world.count("drill: missed deletion");
    let absent = sim.pick(&sim.nodes);
    absent.process().die(Death::Kill);
    sim.families().iter().for_each(|family| family.lose(sim));
    sim.sleep(15 * SECOND).await;
    for node in sim.nodes.iter().filter(|node| node.name() != absent.name()) {
        node.stop(sim, false).await?;
        node.start(sim);
    }
    sim.sleep(sim.up_to(10 * SECOND)).await;
    absent.start(sim);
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
