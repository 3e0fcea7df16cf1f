//! Runs whole clusters of the real server from a seed, with faults, and checks their promises.
//! `README.md` says how to use it.

mod backup;
mod client;
mod content;
mod context;
mod disks;
mod drills;
mod extensions;
mod family;
mod faults;
mod filters;
mod ledger;
mod mqtt;
mod node;
mod operator;
mod plan;
mod planned;
mod rates;
mod run;
mod search;
mod target;
mod verify;
mod workloads;

use nats_server::base::sim::World;
use plan::Plan;
use std::process::ExitCode;

/// The server's allocator, which is quicker than glibc's.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const USAGE: &str = "usage: scripts/sim replay SEED [--messages | --events]
       scripts/sim search FIRST COUNT [--step N] [--jobs N] [--seconds N] [--first-failure]
       scripts/sim compare SEED";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let number = |text: &str| text.parse::<u64>().unwrap_or_else(|_| usage());
    let has = |flag: &str| args.contains(&flag);
    let value =
        |flag: &str| args.windows(2).find(|pair| pair[0] == flag).map(|pair| number(pair[1]));
    let is_clean = match args[..] {
        ["replay", seed, ..] => {
            let mut plan = Plan::draw(number(seed));
            plan.world.prints_log = !has("--quiet");
            plan.world.prints_events = has("--events");
            plan.logs_messages = has("--messages");
            replay(number(seed), plan)
        }
        ["search", first, count, ..] => {
            let limits = search::Limits {
                jobs: value("--jobs").unwrap_or(1),
                seconds: value("--seconds"),
                stops_at_failure: has("--first-failure"),
            };
            let step = value("--step").unwrap_or(1);
            search::search((0..number(count)).map(|n| number(first) + n * step), &limits)
        }
        ["compare", seed] => search::compare(number(seed)),
        ["replay" | "search" | "compare", ..] => usage(),
        // The rest are the arguments of `cargo test`: flags, and filters on the names of tests.
        _ if has("--list") || has("--ignored") => true,
        _ if args.iter().all(|arg| arg.starts_with('-') || *arg == "sim") => {
            search::known_seeds(has("--skip=sim::slow_seeds"))
        }
        _ => true,
    };
    if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn usage() -> ! {
    eprintln!("{USAGE}");
    std::process::exit(2)
}

/// Runs a seed in this process. The last line is its [`search::Report`].
fn replay(seed: u64, plan: Plan) -> bool {
    // The server survives some panics, but none may happen.
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default(panic);
        let failure = Some(format!("panic: {panic}").replace('\n', " "));
        search::Report { failure, ..Default::default() }.print();
        std::process::exit(1)
    }));
    let world = World::new(seed, plan.world);
    world.note("sim", format_args!("{plan:?}"));
    let failure = run::run(plan, &world).err().map(|failure| failure.to_string());
    let report = search::Report::new(&world, failure);
    report.print();
    report.failure.is_none()
}
