//! Cases of upstream's `server/` folder.

mod account_limits;
pub(super) mod accounts;
mod archive;
mod ats;
mod auth;
mod auth_callout;
mod auth_callout_bounds;
mod auth_callout_operator;
mod auth_callout_protocols;
mod auth_certificates;
mod auth_proxies;
mod avl_norace;
mod client;
mod client_proxyproto;
mod closed_conns;
mod cluster_loads;
mod config_check;
mod deployments;
mod dirstore;
mod errors;
mod events;
mod feature_flags;
mod filestore_basics;
mod filestore_consumer;
mod filestore_crypt;
mod filestore_damage;
mod filestore_limits;
mod filestore_removal;
mod filestore_snapshot;
mod filestore_subjects;
mod gateway;
mod gsl;
mod headers;
mod ipqueue;
mod jetstream;
mod jetstream_batching;
pub(super) mod jetstream_cluster;
mod jetstream_consumer;
mod jetstream_errors;
mod jetstream_jwt;
mod jetstream_meta;
mod jetstream_server;
mod jetstream_versioning;
pub(super) mod jwt;
mod leafnode;
mod log;
mod monitor;
mod monitor_shapes;
mod mqtt;
pub(super) mod msgtrace;
mod newcomers;
mod nkey;
mod norace_1;
mod norace_1_stores;
mod norace_2;
mod norace_2_stores;
mod opts;
mod opts_blocks;
mod opts_operator;
mod opts_served;
mod parser;
mod parser_fuzz;
mod peer_dialing;
mod peer_logs;
mod peer_protocol;
mod ping;
mod pse;
mod raft;
mod rate_counter;
mod reload;
mod reload_accounts;
mod reload_certificates;
mod reload_cluster;
mod reload_links;
mod reload_live;
mod reload_meta;
mod reload_operator;
mod reload_options;
mod ring;
mod routes;
mod schedules;
mod seqset;
// Named as upstream's file is.
#[expect(clippy::module_inception)]
mod server;
mod signal;
mod split;
mod store_cli;
mod store_codecs;
mod stores;
mod stree;
mod subject_fuzz;
mod subject_transform;
mod sublist;
mod thw;
mod trust;
mod util;
mod websocket;

crate::collect! {
    account_limits,
    accounts,
    archive,
    ats,
    auth,
    auth_callout,
    auth_callout_bounds,
    auth_callout_operator,
    auth_callout_protocols,
    auth_certificates,
    auth_proxies,
    avl_norace,
    client,
    client_proxyproto,
    closed_conns,
    cluster_loads,
    config_check,
    dirstore,
    errors,
    events,
    feature_flags,
    filestore_basics,
    filestore_consumer,
    filestore_crypt,
    filestore_damage,
    filestore_limits,
    filestore_removal,
    filestore_snapshot,
    filestore_subjects,
    gateway,
    gsl,
    headers,
    ipqueue,
    jetstream,
    jetstream_batching,
    jetstream_cluster,
    jetstream_meta,
    jetstream_consumer,
    jetstream_errors,
    jetstream_jwt,
    jetstream_server,
    jetstream_versioning,
    jwt,
    leafnode,
    log,
    monitor,
    monitor_shapes,
    mqtt,
    msgtrace,
    newcomers,
    nkey,
    norace_1,
    norace_1_stores,
    norace_2,
    norace_2_stores,
    opts,
    opts_blocks,
    opts_operator,
    opts_served,
    parser,
    parser_fuzz,
    peer_dialing,
    peer_logs,
    peer_protocol,
    ping,
    pse,
    raft,
    rate_counter,
    reload,
    reload_accounts,
    reload_certificates,
    reload_cluster,
    reload_links,
    reload_live,
    reload_meta,
    reload_operator,
    reload_options,
    ring,
    routes,
    schedules,
    seqset,
    server,
    signal,
    split,
    store_cli,
    store_codecs,
    stores,
    stree,
    subject_fuzz,
    subject_transform,
    sublist,
    thw,
    trust,
    util,
    websocket,
}
