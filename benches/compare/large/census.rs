//! Who leads the groups of the global account, as `/raftz` of the servers says.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use super::{Step, question};
use crate::Result;
use crate::sample::Sample;
use crate::server::Server;

/// So many groups without a leader are watched singly before all are listed again, which costs the servers more.
const WATCHED: usize = 30;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    pub node: usize,
    term: u64,
}

/// By the names of the groups.
pub type Census = BTreeMap<String, Option<Leader>>;

#[derive(Deserialize)]
struct Answer {
    data: BTreeMap<String, BTreeMap<String, Member>>,
}

#[derive(Deserialize)]
struct Member {
    state: String,
    term: u64,
}

/// Asks `nodes` about one group, or about all if its name is empty.
pub fn take(server: &Server, nodes: &[usize], group: &str) -> Result<Census> {
    let mut census = Census::new();
    for &node in nodes {
        let options = json!({ "account": "$G", "group": group });
        let (mut client, request) = question(server, node, "RAFTZ", options)?;
        client.send(&request, Some(0));
        let answer: Answer = client.receive(|answer| {
            serde_json::from_slice(answer.payload).map_err(|e| format!("raftz of n{node}: {e}"))
        })?;
        for (name, Member { state, term }) in answer.data.into_values().flatten() {
            let known = census.entry(name).or_default();
            if state == "LEADER" && known.is_none_or(|known| known.term < term) {
                *known = Some(Leader { node, term });
            }
        }
    }
    Ok(census)
}

/// Waits until one of `nodes` leads each of the `groups`. The sample is from just before the census that shows it.
pub fn await_leaders(
    server: &Server,
    nodes: &[usize],
    groups: &Census,
    step: &Step,
    row: &'static str,
) -> Result<Sample> {
    let is_led = |census: &Census, name: &str| matches!(census.get(name), Some(Some(_)));
    let mut lacking: Vec<&String> = groups.keys().collect();
    loop {
        for name in lacking.iter().step_by(lacking.len().div_ceil(WATCHED).max(1)) {
            let check = || match is_led(&take(server, nodes, name)?, name) {
                true => Ok(()),
                false => Err(format!("{name} has no leader")),
            };
            if step.until(check).is_none() {
                break;
            }
        }
        let sample = step.sample(row, true)?;
        let census = take(server, nodes, "").unwrap_or_default();
        lacking = groups.keys().filter(|name| !is_led(&census, name)).collect();
        if lacking.is_empty() {
            return Ok(sample);
        } else if step.is_overdue() {
            let sample = Sample { is_unfinished: true, ..sample };
            return Ok(sample.with("groups without a leader", lacking.len() as f64));
        }
    }
}
