//! The system account: its events, and requests to it.

mod claims;
mod client;
mod cluster;
mod connections;
mod control;
mod health;
mod members;
mod reloads;
mod requests;
mod statistics;

pub(super) use client::Asker;
use client::CONFIG;

crate::collect! {
    claims,
    cluster,
    connections,
    control,
    health,
    members,
    reloads,
    requests,
    statistics,
}
