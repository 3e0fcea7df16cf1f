//! Runs one seed: starts the servers, and carries out the steps of the noise between the checks.

use crate::actors::Actors;
use crate::checks::{self, Bystanders};
use crate::noise::Noise;
use crate::topology::{self, EDGE, Node};
use crate::{meter, report, team, time};
use nats_server::base::Env;
use std::time::Duration;

const STEPS: usize = 120;
/// JetStream and the system account are checked after this many steps; the rest after each.
const STEPS_PER_REVIEW: usize = 10;
/// CPU time after which servers that do not come to rest are asked whether messages circle.
const RESTLESS: Duration = Duration::from_millis(300);
/// The stack of the server's own network threads.
const STACK: usize = 2 << 20;

pub fn seed(seed: u64) -> ! {
    // The line of the test harness is still open.
    println!();
    std::panic::set_hook(Box::new(|panic| {
        // The panicking thread may hold locks, under which the report's cannot be taken.
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let text = report::shown(panic.payload_as_str().unwrap_or_default().as_bytes());
        println!("{}a panic at {place} | {text}", report::FINDING);
        std::process::exit(1);
    }));
    meter::start_watchdog();
    let network_thread = std::thread::Builder::new().stack_size(STACK).spawn(move || {
        // The fuzzer gets a turn after each of the servers' tasks, as if it had a thread of its own.
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime =
            runtime.enable_time().start_paused(true).event_interval(1).build().expect("a runtime");
        tokio::task::LocalSet::new().block_on(&runtime, async {
            if team::has_seed(seed) {
                Box::pin(team::run(seed)).await;
            } else {
                Box::pin(World::start(seed).await.run(seed)).await;
            }
            report::end()
        })
    });
    network_thread.expect("a thread").join().expect("a panic ends the process")
}

struct World {
    nodes: Vec<Node>,
    bystanders: Bystanders,
    actors: Actors,
}

impl World {
    async fn start(seed: u64) -> Self {
        let (network, mut nodes) = (Env::simulated(seed), Vec::new());
        for n in 0..=EDGE {
            nodes.push(Box::pin(topology::start(&network, &topology::config(n, seed))).await);
        }
        let bystanders = Box::pin(Bystanders::arrive(&network)).await;
        // While a cluster forms, it closes duplicate routes.
        nodes.iter().for_each(|node| node.log.clear());
        meter::end();
        Self { nodes, bystanders, actors: Actors::new(network) }
    }

    async fn run(&mut self, seed: u64) {
        let mut noise = Noise::new(seed, [0, 1].map(|n| self.nodes[n].server.id()));
        for number in 1..=STEPS {
            meter::begin();
            let (scene, actions) = noise.step(number);
            report::step(number, scene);
            actions.iter().for_each(|action| println!("  {action}"));
            meter::begin();
            meter::stored(noise.stored_for(scene, &actions));
            for action in &actions {
                self.actors.act(action).await;
                time::pass(time::MOMENT).await;
            }
            self.bystanders.speak().await;
            let is_at_rest = self.come_to_rest().await;
            let mut is_well = self.bystanders.have_heard().await;
            meter::end();
            let is_last = !is_at_rest || number == STEPS;
            if is_well && (is_last || number % STEPS_PER_REVIEW == 0) {
                is_well = self.bystanders.are_served().await;
                self.bystanders.count_consumers(&self.nodes).await;
            }
            (0..).zip(&self.nodes).for_each(|(n, node)| checks::log(n, node));
            if !is_well || is_last {
                return;
            }
        }
    }

    /// Waits until the servers have done the step's work. Returns false if messages circle between
    /// an account's streams: that work has no end, and must only leave room for others.
    async fn come_to_rest(&self) -> bool {
        let mut readings = Vec::new();
        while !time::rest(time::MOMENT * 4, RESTLESS).await {
            // The clock has stood still meanwhile, and it takes a timer to delete spent blocks.
            time::pass(RESTLESS).await;
            readings.push(self.bystanders.sequences(&self.nodes).await);
            if matches!(readings[..], [.., a, b] if a < b) {
                meter::renew_work();
            }
            if matches!(readings[..], [.., a, b, c] if a < b && b < c) {
                println!("  messages circle");
                return false;
            }
        }
        true
    }
}
