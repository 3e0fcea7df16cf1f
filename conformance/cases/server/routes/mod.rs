//! Clusters of several servers.

mod announcing;
mod compression;
mod crowds;
mod forming;
mod joining;
mod pools;
mod reload;
mod rules;
mod slow;

crate::collect! {
    announcing,
    compression,
    crowds,
    forming,
    joining,
    pools,
    reload,
    rules,
    slow,
}
