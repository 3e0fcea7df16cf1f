//! Leaf nodes in both roles.

mod accounts;
mod changes;
mod clusters;
mod compression;
mod greeting;
mod operators;
mod options;
mod origins;
mod permissions;
mod proxy;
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
    greeting,
    operators,
    options,
    origins,
    permissions,
    proxy,
    roles,
    shares,
    slow,
    streams,
    superclusters,
    tls,
    websocket,
}
