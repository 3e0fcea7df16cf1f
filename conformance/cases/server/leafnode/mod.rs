//! Leaf nodes in both roles.

mod accounts;
mod changes;
mod clusters;
mod compression;
mod domains;
mod forwarding;
mod greeting;
mod imported_weights;
mod operators;
mod options;
mod origins;
mod permissions;
mod proxy;
mod reloads;
mod roles;
mod shares;
mod slow;
mod streams;
mod superclusters;
mod tls;
mod websocket;

crate::collect! {
    accounts,
    changes,
    clusters,
    compression,
    domains,
    forwarding,
    greeting,
    imported_weights,
    operators,
    options,
    origins,
    permissions,
    proxy,
    reloads,
    roles,
    shares,
    slow,
    streams,
    superclusters,
    tls,
    websocket,
}
