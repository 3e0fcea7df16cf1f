//! The cases of `server/jetstream_consumer_test.go`, by topic.

mod acks;
mod at_once;
pub(super) mod client;
mod configs;
mod filters;
mod groups;
mod life;
mod pause;
mod positions;
mod pull;
mod push;
mod redelivery;
mod removals;
mod replicated;
mod requests;
mod restarts;
mod retention;
mod survivors;

crate::collect! {
    acks,
    at_once,
    configs,
    filters,
    groups,
    life,
    pause,
    positions,
    pull,
    push,
    redelivery,
    removals,
    replicated,
    requests,
    restarts,
    retention,
    survivors,
}
