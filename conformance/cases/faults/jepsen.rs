//! The fault schedules of the Jepsen report on NATS 2.12.1, on containers.

use super::fleet::Fleet;
use super::nemesis::Fault;
use super::workload::{Keeps, under_load};
use crate::Cx;
use nats_server::base::Rng;

crate::cases! {
    "",
    cluster kills => [],
    cluster a_pause_and_a_partition => [],
    cluster kills_while_a_follower_is_behind => [],
    cluster flipped_bits => [],
    cluster cut_files => [],
    cluster a_wiped_minority => [],
    cluster stepped_clocks => [],
    cluster stepped_clocks_among_upstream => [],
    cluster a_chosen_schedule => [],
}

async fn endure(cx: &Cx, versions: &[&str], faults: &[Fault], seed: u64) {
    let (mut fleet, mut rng) = (Fleet::of_containers(cx, versions).await, Rng::from_seed(seed));
    under_load(&mut fleet, &[Keeps::Log, Keeps::Queue], async |fleet, loads| {
        for fault in faults {
            fault.strike(fleet, loads, &mut rng).await;
        }
    })
    .await;
}

async fn kills(cx: Cx) {
    crate::exercises!("field_statements", "J1");
    endure(&cx, &[""; 3], &[Fault::Kill, Fault::KillAll], 1).await;
}

async fn a_pause_and_a_partition(cx: Cx) {
    crate::exercises!("field_statements", "J7");
    endure(&cx, &[""; 3], &[Fault::Pause, Fault::Partition], 1).await;
}

async fn kills_while_a_follower_is_behind(cx: Cx) {
    crate::exercises!("field_statements", "F4");
    endure(&cx, &[""; 3], &[Fault::PauseKill, Fault::PartitionKill], 1).await;
}

async fn flipped_bits(cx: Cx) {
    crate::exercises!("field_statements", "J2");
    endure(&cx, &[""; 3], &[Fault::FlipBits], 1).await;
}

async fn cut_files(cx: Cx) {
    crate::exercises!("field_statements", "J2");
    endure(&cx, &[""; 3], &[Fault::CutFiles], 1).await;
}

async fn a_wiped_minority(cx: Cx) {
    crate::exercises!("field_statements", "J6");
    endure(&cx, &[""; 5], &[Fault::Wipe], 1).await;
}

async fn stepped_clocks(cx: Cx) {
    crate::exercises!("field_statements", "J7");
    endure(&cx, &[""; 3], &[Fault::StepClocks, Fault::Kill], 1).await;
}

async fn stepped_clocks_among_upstream(cx: Cx) {
    crate::exercises!("field_statements", "J7");
    endure(&cx, &["", "2.15.1", ""], &[Fault::StepClocks], 1).await;
}

/// A short schedule on a mixed cluster, unless `scripts/faults` asks for a random one.
async fn a_chosen_schedule(cx: Cx) {
    crate::exercises!("field_statements", "J7");
    let Ok(plan) = std::env::var("CONFORMANCE_FAULTS") else {
        return endure(&cx, &["", "2.15.1", ""], &[Fault::Partition, Fault::Kill], 1).await;
    };
    let mut words = plan.split_whitespace();
    let [seed, count] =
        [(); 2].map(|()| words.next().and_then(|word| word.parse().ok()).expect("a number"));
    let versions: Vec<_> = words.map(|word| if word == "ours" { "" } else { word }).collect();
    let mut rng = Rng::from_seed(seed);
    let faults: Vec<_> =
        (0..count).map(|_| Fault::ALL[rng.below(Fault::ALL.len() as u64) as usize]).collect();
    eprintln!("seed {seed}: {faults:?}");
    endure(&cx, &versions, &faults, seed).await;
}
