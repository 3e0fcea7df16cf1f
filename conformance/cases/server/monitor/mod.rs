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
mod remote_subs;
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
    remote_subs,
    servers,
    sorted,
    subsz,
    system,
}
