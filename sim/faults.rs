//! Injects faults, and keeps them within the budget under which acknowledged data must survive: one
//! server at a time loses data, and the next only after the cluster has been healthy again.

use crate::context::{Checked, Phase, SECOND, Sim, TICK};
use crate::disks;
use crate::node::Node;
use crate::plan::Fault;
use nats_server::base::fs;
use nats_server::base::sim::Death;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// How much longer a slow link takes on average, in each direction.
const DETOUR: Duration = Duration::from_millis(80);

/// A fault in progress.
struct Injection {
    sim: Rc<Sim>,
    /// The index of its server.
    at: usize,
    time: Duration,
    /// Faults that began before this time end.
    relief: Rc<Cell<Duration>>,
    began: Duration,
}

/// Injects faults until their phase ends.
pub async fn inject(sim: Rc<Sim>) -> Checked {
    let (plan, relief) = (&sim.plan, Rc::<Cell<Duration>>::default());
    loop {
        // Faults come in bursts, and one may begin just as the others end.
        if !sim.one_in(3) {
            sim.sleep(sim.up_to(plan.fault_pause)).await;
            if sim.one_in(4) {
                relief.set(sim.now());
            }
        }
        if sim.phase.get() > Phase::Faults {
            return Ok(());
        }
        let fault = *sim.pick(&plan.faults);
        let faulty = sim.nodes.iter().filter(|node| node.is_faulty.get()).count();
        let (fault, victims) = match fault {
            Fault::Outage if faulty == 0 && !plan.in_memory => {
                let kinds = [Fault::Kill, Fault::Stop, Fault::PowerCut];
                (
                    *sim.pick(&kinds[..if plan.sync_interval.is_none() { 3 } else { 2 }]),
                    (0..plan.servers).collect(),
                )
            }
            _ if faulty < plan.faulty_max && fault != Fault::Outage => (fault, vec![sim.victim()]),
            _ => continue,
        };
        for at in victims {
            if sim.nodes[at].is_faulty.get() || sim.loses_data(fault) && !sim.degrade(at) {
                continue;
            }
            sim.nodes[at].is_faulty.set(true);
            let (time, began) = (sim.up_to(plan.fault_time), sim.now());
            let injection = Injection { sim: sim.clone(), at, time, relief: relief.clone(), began };
            sim.spawn(async move |_| injection.run(fault).await);
        }
    }
}

/// Frees the budget whenever the cluster has been healthy for a while.
pub async fn watch_recovery(sim: Rc<Sim>) -> Checked {
    let mut healthy = 0;
    loop {
        sim.sleep(SECOND).await;
        let is_calm = || sim.nodes.iter().all(|node| !node.is_faulty.get());
        let is_healthy = sim.doubtful().next().is_some() && is_calm() && sim.health().await.is_ok();
        healthy = if is_healthy && is_calm() { healthy + 1 } else { 0 };
        if healthy == 3 {
            sim.note("the cluster has recovered");
            sim.degraded.set(None);
            sim.nodes.iter().for_each(|node| node.may_doubt.set(false));
        }
    }
}

impl Sim {
    /// Any server, or one that has a part of the first stream.
    fn victim(&self) -> usize {
        let peers =
            self.families().first().and_then(|family| family.origin().peers.borrow().clone());
        let name = peers.as_ref().filter(|_| !self.one_in(3)).map(|peers| self.pick(peers));
        let peer = self.nodes.iter().position(|node| name.is_some_and(|name| name == node.name()));
        peer.unwrap_or_else(|| self.world.below(self.nodes.len() as u64) as usize)
    }

    pub fn loses_data(&self, fault: Fault) -> bool {
        match fault {
            Fault::Wipe | Fault::Damage => true,
            Fault::PowerCut | Fault::IoErrors if self.plan.sync_interval.is_some() => true,
            Fault::PowerCut
            | Fault::IoErrors
            | Fault::Kill
            | Fault::Stop
            | Fault::LameDuck
            | Fault::SlowReturn
            | Fault::FullDisk => self.plan.in_memory,
            _ => false,
        }
    }

    /// The servers that do not count towards a majority until they have recovered.
    pub fn doubtful(&self) -> impl Iterator<Item = usize> {
        let doubts =
            |at: &usize| self.degraded.get() == Some(*at) || self.nodes[*at].may_doubt.get();
        (0..self.nodes.len()).filter(doubts)
    }

    /// Takes the budget for a server, unless another one has it.
    pub fn degrade(&self, at: usize) -> bool {
        let is_free = self.degraded.get().is_none_or(|other| other == at);
        if is_free {
            self.degraded.set(Some(at));
        }
        is_free
    }

    /// Gives up the families that may have had their only copy on a server.
    pub fn lose_data_of(&self, node: &Node) {
        let families = self.families();
        families.iter().filter(|it| it.depends_on(node.name())).for_each(|it| it.lose(self));
    }

    /// As [`Sim::lose_data_of`]. But a power cut only takes the last messages of a stream with one replica,
    /// and all promises about later ones hold.
    fn lose_to(&self, fault: Fault, node: &Node) {
        let is_mild = fault == Fault::PowerCut && !self.plan.in_memory;
        for family in self.families().iter().filter(|it| it.depends_on(node.name())) {
            let is_placed = family.origin().peers.borrow().is_some() && !family.is_ending.get();
            match is_mild && is_placed && family.streams.len() == 1 {
                true => family.ledger.borrow_mut().forget(),
                false => family.lose(self),
            }
        }
    }

    /// Whether this server keeps its fault while the others must serve.
    pub fn is_left_out(&self, node: &Node) -> bool {
        self.left_out.get().is_some_and(|at| self.nodes[at].name() == node.name())
    }

    /// Cuts the links between a server and all others.
    pub fn isolate(&self, node: &Node) {
        for other in self.nodes.iter().chain(&self.leaf).filter(|it| it.name() != node.name()) {
            self.world.cut(&node.host, &other.host);
            self.world.cut(&other.host, &node.host);
        }
    }
}

impl Injection {
    fn node(&self) -> &Node {
        &self.sim.nodes[self.at]
    }

    /// Waits until the fault is over.
    async fn last(&self) {
        let sim = &self.sim;
        let is_over = || sim.phase.get() > Phase::Faults || self.relief.get() > self.began;
        sim.sleep_unless(self.time, is_over).await;
        sim.until(|| !sim.is_left_out(self.node())).await;
    }

    async fn run(self, fault: Fault) -> Checked {
        let (sim, node) = (&self.sim, self.node());
        sim.note(format_args!("{fault:?} on {} for {:.1?}", node.name(), self.time));
        sim.world.count(name(fault));
        // A disk that has lost data changes a replica. After a step of the clock, a restart may bring back
        // what has expired.
        if matches!(fault, Fault::Damage | Fault::ClockStep)
            || matches!(fault, Fault::PowerCut | Fault::IoErrors) && sim.loses_data(fault)
        {
            sim.replicas_may_differ.set(true);
        }
        match fault {
            Fault::Pause | Fault::SlowDisk | Fault::Isolate | Fault::Partition => {
                self.hold_back(fault).await
            }
            Fault::StalledDisk => {
                let _hold = sim.hold();
                node.host.stall_disk(self.time);
                sim.sleep(self.time).await;
            }
            Fault::FullDisk => self.losing_data(fault, disks::fill(sim, node, self.last())).await?,
            Fault::Reset => sim.world.reset_connections(&node.host),
            Fault::ClockStep => {
                let max_ns = sim.plan.clock_step_max.as_nanos() as u64;
                let step_ns = sim.world.below(2 * max_ns) as i64 - max_ns as i64;
                sim.clock_steps.update(|sum| sum + Duration::from_nanos(step_ns.unsigned_abs()));
                sim.note(format_args!("its clock steps by {} ms", step_ns / 1_000_000));
                node.host.step_wall(step_ns);
            }
            _ => {
                self.end_process(fault).await?;
                self.last().await;
                // Streams may have been placed on the server meanwhile.
                if sim.loses_data(fault) {
                    sim.lose_to(fault, node);
                }
                node.start(sim);
                if fault == Fault::SlowReturn {
                    self.slow_links().await;
                }
            }
        }
        sim.note(format_args!("{fault:?} on {} is over", node.name()));
        node.is_faulty.set(false);
        Ok(())
    }

    /// Runs a fault in which JetStream may stop at any moment, also after streams were placed on the server.
    async fn losing_data<T>(&self, fault: Fault, lasting: impl Future<Output = T>) -> T {
        let lose = async {
            while self.sim.loses_data(fault) {
                self.sim.lose_data_of(self.node());
                self.sim.sleep(TICK).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            never = lose => never,
            outcome = lasting => outcome,
        }
    }

    async fn hold_back(&self, fault: Fault) {
        let (sim, node) = (&self.sim, self.node());
        let _hold = sim.hold();
        match fault {
            Fault::Pause => node.process().set_paused(true),
            Fault::SlowDisk => node.host.set_sync_time(sim.up_to(SECOND / 2)),
            Fault::Isolate => sim.isolate(node),
            _ => {
                let others: Vec<_> =
                    sim.nodes.iter().filter(|it| it.name() != node.name()).collect();
                for other in others.into_iter().chain(&sim.leaf) {
                    for (from, to) in
                        [(node, other), (other, node)].into_iter().filter(|_| sim.one_in(2))
                    {
                        sim.note(format_args!(
                            "nothing goes from {} to {}",
                            from.name(),
                            to.name()
                        ));
                        sim.world.cut(&from.host, &to.host);
                    }
                }
            }
        }
        self.last().await;
        match fault {
            Fault::Pause => node.process().set_paused(false),
            Fault::SlowDisk => node.host.set_sync_time(sim.plan.sync_time),
            _ => sim.world.heal(&node.host),
        }
    }

    async fn slow_links(&self) {
        let (sim, host) = (&self.sim, &self.node().host);
        let (_hold, detour) = (sim.hold(), DETOUR / 2 + sim.up_to(DETOUR));
        sim.note(format_args!("the links of {} take {detour:.1?} longer", host.name()));
        sim.world.slow_links(host, detour);
        sim.sleep_unless(3 * sim.plan.fault_time, || sim.phase.get() > Phase::Faults).await;
        sim.world.slow_links(host, Duration::ZERO);
    }

    async fn end_process(&self, fault: Fault) -> Checked {
        let (sim, node) = (&self.sim, self.node());
        let process = node.process();
        if fault == Fault::IoErrors {
            // A server refuses to start on a disk with errors.
            sim.until(|| node.is_up()).await;
            for _ in 0..=sim.world.below(3) {
                node.host.disk().fail_at(1 + sim.world.below(100), fs::Fault::Io);
            }
            node.may_doubt.set(true);
            node.had_bad_disk.set(true);
            let errors = sim.sleep(sim.up_to(self.time));
            match sim.plan.sync_interval {
                // Only then does an error of the log restart JetStream.
                Some(_) => self.losing_data(fault, errors).await,
                None => errors.await,
            }
        }
        let is_power_cut = matches!(fault, Fault::PowerCut | Fault::IoErrors);
        let death = if is_power_cut { Death::PowerCut } else { Death::Kill };
        match fault {
            Fault::Stop | Fault::LameDuck => node.stop(sim, fault == Fault::LameDuck).await?,
            Fault::Damage | Fault::SlowReturn if sim.one_in(2) => node.stop(sim, false).await?,
            _ if sim.one_in(2) => {
                process.die_after(sim.world.below(30), death);
                sim.sleep_unless(2 * SECOND, || !process.is_alive()).await;
            }
            _ => {}
        }
        process.die(death);
        if sim.loses_data(fault) {
            sim.lose_to(fault, node);
        }
        match fault {
            Fault::Wipe => node.host.replace_disk(sim.plan.empty_disk()),
            Fault::Damage => disks::damage(sim, node),
            _ => {}
        }
        Ok(())
    }
}

fn name(fault: Fault) -> &'static str {
    match fault {
        Fault::Kill | Fault::Outage => "kill",
        Fault::PowerCut => "power cut",
        Fault::Stop => "stop",
        Fault::LameDuck => "lame duck",
        Fault::Pause => "pause",
        Fault::Wipe => "wipe",
        Fault::Damage => "damage",
        Fault::FullDisk => "full disk",
        Fault::SlowDisk => "slow disk",
        Fault::StalledDisk => "stalled disk",
        Fault::IoErrors => "I/O errors",
        Fault::Isolate | Fault::Partition => "partition",
        Fault::Reset => "reset",
        Fault::SlowReturn => "slow return",
        Fault::ClockStep => "clock step",
    }
}
