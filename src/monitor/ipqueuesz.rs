//! `/ipqueuesz`: always empty, since this server does not have upstream's internal queues.

use super::Monitor;
use super::query::Query;
use super::reply::{Refusal, Reply};
use std::collections::BTreeMap;

pub fn handle(_: &Monitor, query: &Query) -> Result<Reply, Refusal> {
    query.bool("all")?;
    Ok(Reply::json(&BTreeMap::<String, ()>::new()))
}
