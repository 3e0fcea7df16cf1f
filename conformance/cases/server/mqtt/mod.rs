//! The cases of `server/mqtt_test.go`, by topic.

mod accounts;
mod auth;
mod better;
mod clusters;
mod config;
mod delivery;
mod domains;
mod handover;
mod home;
mod monitoring;
mod packets;
mod pending;
mod permissions;
mod pipelines;
mod qos2;
mod retained;
mod retained_old;
mod returns;
mod sessions;
mod sparkplug;
mod standard;
mod topics;
mod websocket;
mod wills;

crate::collect! {
    accounts,
    auth,
    better,
    clusters,
    config,
    delivery,
    domains,
    handover,
    home,
    monitoring,
    packets,
    pending,
    permissions,
    pipelines,
    qos2,
    returns,
    retained,
    retained_old,
    sessions,
    sparkplug,
    standard,
    topics,
    websocket,
    wills,
}
