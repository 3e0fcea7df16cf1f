//! The cases of `server/jetstream_test.go`, by topic.

mod accounts;
mod advisories;
mod buckets;
mod consumer_configs;
mod consumer_filters;
mod consumer_interest;
mod consumer_life;
mod consumer_purges;
mod consumer_pushes;
mod consumer_queues;
mod consumer_redeliveries;
mod copies;
mod copies_go_on;
mod counters;
mod crowds;
mod damaged;
mod direct_gets;
mod duplicates;
mod expectations;
mod external;
mod features;
mod files;
mod kills;
mod last_values;
mod late_acks;
mod limits;
mod mappings;
mod mirrors;
mod origin_requests;
mod origins;
mod publishing;
mod rare_errors;
mod reading;
mod recovered;
mod recreated;
mod remote_clients;
mod removals;
mod replicated;
mod republish;
mod requests;
mod reservations;
mod restarts;
mod restores;
mod schedules;
mod shared;
mod snapshots;
mod sources;
mod stream_configs;
mod subjects;
mod times_to_live;
mod updates;

crate::collect! {
    accounts,
    advisories,
    buckets,
    consumer_configs,
    consumer_filters,
    consumer_interest,
    consumer_life,
    consumer_purges,
    consumer_pushes,
    consumer_queues,
    consumer_redeliveries,
    copies,
    copies_go_on,
    counters,
    crowds,
    damaged,
    direct_gets,
    duplicates,
    expectations,
    external,
    features,
    files,
    kills,
    last_values,
    late_acks,
    limits,
    mappings,
    mirrors,
    origin_requests,
    origins,
    publishing,
    rare_errors,
    recovered,
    recreated,
    remote_clients,
    removals,
    replicated,
    republish,
    requests,
    reservations,
    restarts,
    restores,
    schedules,
    shared,
    snapshots,
    sources,
    stream_configs,
    subjects,
    times_to_live,
    updates,
}
