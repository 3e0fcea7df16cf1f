//! `/stacksz`: what each thread is doing, as the kernel sees it.
//!
//! This endpoint takes no lock of an account, stream or connection, so that it answers while one is
//! stuck.

use super::query::Query;
use super::reply::{Refusal, Reply};
use super::{Monitor, process};
use crate::base::{Env, tasks};
use hyper::StatusCode;
use std::path::Path;

pub fn handle(monitor: &Monitor, _: &Query) -> Result<Reply, Refusal> {
    let env = &monitor.ctx.hub.env.ungated();
    let mut text = format!("tasks: {}\nworkers: {}\n\n", tasks::alive(), tasks::workers());
    match env.fs().read_dir(Path::new("/proc/self/task")) {
        Ok(threads) => {
            text.push_str(&row(["THREAD", "NAME", "STATE", "CPU", "WAITS IN"]));
            text.extend(threads.iter().filter_map(|dir| thread(env, dir)));
        }
        Err(e) => text.push_str(&format!("Cannot list the threads in /proc: {e}\n")),
    }
    Ok(Reply::text(StatusCode::OK, text))
}

/// The row of a thread; `None` if it has just ended.
fn thread(env: &Env, dir: &Path) -> Option<String> {
    let read = |name: &str| env.fs().read_to_string(&dir.join(name)).ok();
    describe(&read("stat")?, &read("wchan").unwrap_or_default())
}

fn describe(stat: &str, channel: &str) -> Option<String> {
    let (id, rest) = stat.split_once(" (")?;
    let (name, fields) = rest.rsplit_once(')')?;
    let state = match fields.split_whitespace().next()? {
        "R" => "running",
        "S" => "sleeping",
        "D" => "blocked",
        other => other,
    };
    let cpu = format!("{:.2}s", process::ticks_in(stat)? as f64 / process::TICKS as f64);
    let channel = if matches!(channel, "" | "0") { "-" } else { channel };
    Some(row([id, name, state, &cpu, channel]))
}

fn row([id, name, state, cpu, channel]: [&str; 5]) -> String {
    format!("{id:<8} {name:<16} {state:<8} {cpu:>12}  {channel}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_have_parentheses() {
        let stat = "7 (a (b) c) D 1 1 1 0 -1 64 9 0 0 0 120 5 0 0 20";
        assert_eq!(describe(stat, "0"), Some(row(["7", "a (b) c", "blocked", "1.25s", "-"])));
        assert_eq!(describe("", ""), None);
    }
}
