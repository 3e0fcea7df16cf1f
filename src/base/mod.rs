//! The server's only access to the machine: clock, randomness, disk, network, tasks and locks.
//!
//! No other module names `std::fs`, `tokio::net`, `tokio::spawn` or `Instant::now`; clippy's
//! disallowed lists enforce this. A whole server can therefore run in memory, on one thread, from a
//! seed.

// This module implements that access, so it may use what the rest of the crate may not.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod blocking_task;
pub mod cache;
pub mod cached_clock;
pub(crate) mod call;
pub mod changes;
pub mod clock;
pub mod codec;
pub mod container;
pub mod contention;
pub mod disk;
pub mod duration;
pub mod env;
pub mod fair_semaphore;
pub mod fs;
pub mod histogram;
pub mod host;
mod jobs;
pub mod json;
pub mod lazy_box;
pub mod limits;
pub mod lock;
pub mod long_step;
pub mod net;
pub mod pipe;
pub mod queue;
pub mod rng;
pub mod sampler;
pub mod secret;
pub mod share;
pub mod signals;
pub mod sim;
pub mod small_map;
pub mod sorted;
pub mod tally;
pub mod tasks;
pub mod text;
pub(crate) mod weak_map;
pub mod zone;

pub use clock::{Clock, Mono};
pub use env::Env;
pub use rng::Rng;

/// Lets types that hold objects of a trait derive `Debug`. As a supertrait, `Debug` would be compiled
/// for each implementation and all that it holds, whether anything prints it or not.
macro_rules! debug_by_name {
    ($name:ident) => {
        impl std::fmt::Debug for dyn $name + '_ {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(stringify!($name))
            }
        }
    };
}
pub(crate) use debug_by_name;
