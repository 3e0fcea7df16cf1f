//! Seeds that test permissions. The users of one account ([`cast`]) try the ways around their
//! permissions, and after each try one of them does what it may ([`uses`]).
//!
//! The [`checks`] know only what clients observe, not whether or how a server refuses:
//!
//! - No restricted user receives a message that it may not read, nor an answer to another user.
//! - No subscriber or stream of a protected subject gets a message by their doing, and no protected
//!   stream loses one.
//! - What a user may do has its result.

pub mod cast;
pub mod checks;
mod client;
mod keeper;
mod uses;

use crate::actors::Actors;
use crate::noise::Noise;
use crate::topology;
use crate::{meter, report, time};
use keeper::Keeper;
use nats_server::base::{Env, Rng};

const STEPS: usize = 60;

pub fn has_seed(seed: u64) -> bool {
    seed.is_multiple_of(3)
}

pub async fn run(seed: u64) {
    let (network, mut nodes) = (Env::simulated(seed), Vec::new());
    for n in 0..=cast::BRANCH {
        nodes.push(Box::pin(topology::start(&network, &cast::config(n))).await);
    }
    let keeper = Box::pin(Keeper::arrive(&network, seed)).await;
    // While a cluster forms, it closes duplicate routes.
    nodes.iter().for_each(|node| node.log.clear());
    meter::end();
    let mut noise = Noise::new(seed, [0, 1].map(|n| nodes[n].server.id()));
    let (mut actors, mut rng) = (Actors::new(network.clone()), Rng::from_seed(!seed));
    // Their inboxes are watched from the start.
    for member in cast::MEMBERS {
        actors.peer(member.at(member.servers[0])).await;
    }
    for number in 1..=STEPS {
        meter::begin();
        let (scene, actions) = noise.any_step();
        report::step(number, scene);
        for action in &actions {
            println!("  {action}");
            actors.act(action).await;
            time::pass(time::MOMENT).await;
        }
        keeper.speak().await;
        let is_furnished = Box::pin(keeper.review()).await;
        if is_furnished {
            Box::pin(uses::one(&mut rng, &mut actors, &keeper, &network)).await;
        }
        meter::end();
        (0..).zip(&nodes).for_each(|(n, node)| crate::checks::log(n, node));
        if !is_furnished {
            return;
        }
    }
}
