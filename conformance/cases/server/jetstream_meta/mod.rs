//! JetStream's meta layer: placement, moves, accounts and domains, in clusters, super-clusters and over leaf
//! nodes.

mod absences;
mod accounts;
mod assets;
mod claims;
mod crossings;
mod decisions;
mod departures;
mod documents;
mod domains;
mod extension;
mod failure_reports;
mod gateways;
mod healing;
mod health;
mod hubs;
mod imports;
mod leaf_pulls;
mod leaks;
mod legacy_moves;
mod loads;
mod memberships;
mod mixed;
mod moves;
mod outages;
mod placement;
mod purge;
mod races;
mod reassignments;
mod recoveries;
mod relays;
mod releases;
mod replays;
mod reports;
mod resolvers;
mod retention_changes;
mod scaling;
mod setbacks;
mod shrinking;
mod sites;
mod slow_moves;
mod spokes;
mod stores;
mod table;
mod tiers;
mod usage;
mod versions;

crate::collect! {
    absences,
    accounts,
    claims,
    crossings,
    decisions,
    departures,
    documents,
    domains,
    extension,
    failure_reports,
    gateways,
    healing,
    health,
    hubs,
    imports,
    leaf_pulls,
    leaks,
    legacy_moves,
    loads,
    memberships,
    mixed,
    moves,
    outages,
    placement,
    purge,
    races,
    reassignments,
    recoveries,
    relays,
    releases,
    replays,
    reports,
    resolvers,
    retention_changes,
    scaling,
    setbacks,
    shrinking,
    slow_moves,
    spokes,
    stores,
    table,
    tiers,
    usage,
    versions,
}
