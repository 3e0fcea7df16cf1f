//! The ported cases: one module per Go test file, in folders as upstream has them.
//!
//! A new file is one `mod` line and one line in `collect!`, both sorted.

mod better;
mod certificates;
mod conf;
mod containers;
mod drop_in;
mod faults;
mod field;
mod internal;
#[path = "../../interop/cases/mod.rs"]
mod interop;
mod isolation;
mod js;
mod jwt;
mod leafs;
mod logger;
mod lost_peers;
mod machine;
mod metrics;
mod mixed;
mod mqtt;
mod ocsp;
mod operators;
mod peers;
mod server;
mod sites;
mod small_disk;
mod superclusters;
mod systemd;
mod test;
mod traffic;
mod ws;

crate::collect! {
    better,
    certificates,
    conf,
    containers,
    drop_in,
    faults,
    field,
    internal,
    isolation,
    interop,
    logger,
    machine,
    metrics,
    mixed,
    operators,
    server,
    systemd,
    test,
}
