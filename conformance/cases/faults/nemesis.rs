//! The faults. Each ends with all servers running, connected and caught up.

use super::fleet::Fleet;
use super::workload::{Workload, caught_up, progress};
use crate::cases::server::jetstream_cluster::cluster::number;
use crate::cases::server::jetstream_cluster::js::leader_of;
use crate::cases::server::jetstream_cluster::replicas::hand_lead;
use futures_util::future::join_all;
use nats_server::base::Rng;
use std::fs;
use std::path::{Path, PathBuf};

/// Unless it says otherwise, a fault hits the largest minority, with the first stream's leader in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Restart,
    Kill,
    KillAll,
    Pause,
    Partition,
    /// A follower is paused and falls behind. The leader is killed while paused, and the follower resumes.
    PauseKill,
    /// The same with partitions.
    PartitionKill,
    /// Two bits are flipped in half of the files.
    FlipBits,
    /// Half of the files lose their end.
    CutFiles,
    /// The disks are empty.
    Wipe,
    /// The wall clocks of our servers jump apart, each server leads in turn, and they jump back.
    StepClocks,
}

impl Fault {
    pub(super) const ALL: [Self; 11] = [
        Self::Restart,
        Self::Kill,
        Self::KillAll,
        Self::Pause,
        Self::Partition,
        Self::PauseKill,
        Self::PartitionKill,
        Self::FlipBits,
        Self::CutFiles,
        Self::Wipe,
        Self::StepClocks,
    ];

    pub(super) async fn strike(self, fleet: &mut Fleet, loads: &[Workload], rng: &mut Rng) {
        let (js, size) = (fleet.js(0), fleet.size());
        let has_leader = |info: &serde_json::Value| number(&info["cluster"]["leader"]).is_some();
        let leader = leader_of(
            &js.await_answer(&format!("STREAM.INFO.{}", loads[0].name), has_leader).await,
        );
        let count = if self == Self::KillAll { size } else { size / 2 };
        let victims: Vec<_> = (leader..leader + count).map(|at| at % size).collect();
        match self {
            Self::Pause | Self::Partition => {
                self.isolate(fleet, &victims, true).await;
                progress(loads).await;
                self.isolate(fleet, &victims, false).await;
            }
            Self::PauseKill | Self::PartitionKill => {
                let behind = [(leader + 1) % size];
                self.isolate(fleet, &behind, true).await;
                progress(&loads[..1]).await;
                self.isolate(fleet, &[leader], true).await;
                fleet.kill(leader).await;
                self.isolate(fleet, &behind, false).await;
                fleet.start(leader).await;
            }
            Self::StepClocks => step_clocks(fleet, loads, leader, rng).await,
            _ => self.take_down(fleet, loads, &victims, rng).await,
        }
        progress(loads).await;
        for at in 0..size {
            caught_up(fleet, loads, at).await;
        }
    }

    async fn isolate(self, fleet: &Fleet, servers: &[usize], isolated: bool) {
        for &at in servers {
            match self {
                Self::Pause | Self::PauseKill => fleet.set_paused(at, isolated).await,
                _ => fleet.set_partitioned(at, isolated).await,
            }
        }
    }

    async fn take_down(
        self,
        fleet: &mut Fleet,
        loads: &[Workload],
        victims: &[usize],
        rng: &mut Rng,
    ) {
        for &at in victims {
            // A server that was stopped has snapshots and indexes, and trusts its files more.
            let damages = matches!(self, Self::FlipBits | Self::CutFiles);
            match self == Self::Restart || damages && rng.below(2) == 0 {
                true => fleet.stop(at).await,
                false => fleet.kill(at).await,
            }
            if self == Self::Wipe {
                fs::remove_dir_all(fleet.store(at)).unwrap();
            } else if damages && fleet.targets[at].is_rust() {
                // Upstream's servers are spared, since they lose messages then (see `storage.rs`).
                files_below(&fleet.store(at)).iter().for_each(|file| self.damage(file, rng));
            }
        }
        if self != Self::KillAll {
            progress(loads).await;
        }
        for &at in victims {
            fleet.start(at).await;
        }
    }

    fn damage(self, file: &Path, rng: &mut Rng) {
        let mut bytes = fs::read(file).unwrap();
        if bytes.is_empty() || rng.below(2) == 0 {
            return;
        }
        let places = [(); 2].map(|()| rng.below(bytes.len() as u64) as usize);
        match self {
            Self::CutFiles => bytes.truncate(places[0]),
            _ => places.iter().for_each(|at| bytes[*at] ^= 1 << rng.below(8)),
        }
        fs::write(file, bytes).unwrap();
    }
}

async fn step_clocks(fleet: &Fleet, loads: &[Workload], leader: usize, rng: &mut Rng) {
    let all = (leader..leader + fleet.size()).map(|at| at % fleet.size());
    let ours: Vec<_> = all.filter(|at| fleet.targets[*at].is_rust()).collect();
    // Longer than an election timeout, but no more: a consumer's new leader delays redeliveries by as
    // much as its predecessor's clock was ahead. `clock_steps.rs` simulates steps of up to a year.
    let mut offset_s = if rng.below(2) == 0 { 10 } else { -10 };
    for &at in &ours {
        fleet.step_clock(at, offset_s).await;
        offset_s = -offset_s;
    }
    progress(loads).await;
    rotate_leaders(fleet, loads).await;
    for &at in &ours {
        fleet.step_clock(at, 0).await;
    }
}

pub(super) fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut files: Vec<_> = entries.flat_map(|entry| files_below(&entry.unwrap().path())).collect();
    files.sort();
    files
}

/// Has each server lead the streams in turn, while the next one leads their consumers.
pub(super) async fn rotate_leaders(fleet: &Fleet, loads: &[Workload]) {
    for at in 0..fleet.size() {
        let (js, next) = (fleet.js(at), (at + 1) % fleet.size());
        let mut assets = Vec::new();
        for load in loads {
            assets.push((load.name.clone(), at));
            assets.extend(
                load.consumers().iter().map(|(name, _)| (format!("{}.{name}", load.name), next)),
            );
        }
        join_all(assets.iter().map(|(asset, to)| hand_lead(&js, asset, *to))).await;
        progress(loads).await;
    }
}
