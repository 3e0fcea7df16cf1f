//! The cases of `server/monitor_test.go`, by topic.

mod bodies;
mod closed;
mod connz;
mod endpoints;
mod healthz;
mod internals;
mod jsz;
mod operators;
mod profiles;
mod seen;
mod servers;
mod sorted;
mod subsz;
mod system;

crate::collect! {
    bodies,
    closed,
    connz,
    endpoints,
    healthz,
    internals,
    jsz,
    operators,
    profiles,
    servers,
    sorted,
    subsz,
    system,
}
