//! `/stacksz`: what each thread is doing, as the kernel sees it.
//!
//! This endpoint takes no lock of an account, stream or connection, so that it answers while one is
//! stuck.

use super::Monitor;
use super::query::Query;
use super::reply::{Refusal, Reply};
use crate::base::host::{self, Thread};
use crate::base::tasks;
use hyper::StatusCode;

pub fn handle(monitor: &Monitor, _: &Query) -> Result<Reply, Refusal> {
    let env = &monitor.ctx.hub.env.ungated();
    let mut text = format!("tasks: {}\nworkers: {}\n\n", tasks::alive(), tasks::workers());
    match host::threads(env) {
        Ok(threads) => {
            text.push_str(&row(["THREAD", "NAME", "STATE", "CPU", "WAITS IN"]));
            text.extend(threads.iter().map(describe));
        }
        Err(why) => text.push_str(&format!("{why}\n")),
    }
    Ok(Reply::text(StatusCode::OK, text))
}

fn describe(Thread { id, name, state, cpu, waits_in }: &Thread) -> String {
    let cpu = format!("{:.2}s", cpu.as_secs_f64());
    row([id, name, state, &cpu, waits_in.as_deref().unwrap_or("-")])
}

fn row([id, name, state, cpu, channel]: [&str; 5]) -> String {
    format!("{id:<8} {name:<16} {state:<8} {cpu:>12}  {channel}\n")
}
