//! JetStream's meta layer: placement, moves, accounts and domains, in clusters, super-clusters and over leaf
//! nodes.

mod absences;
mod accounts;
mod assets;
mod claims;
mod crossings;
mod decisions;
mod documents;
mod domains;
mod extension;
mod gateways;
mod health;
mod imports;
mod leaks;
mod loads;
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
mod reports;
mod resolvers;
mod scaling;
mod setbacks;
mod shrinking;
mod sites;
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
    documents,
    domains,
    extension,
    gateways,
    health,
    imports,
    leaks,
    loads,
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
    reports,
    resolvers,
    scaling,
    setbacks,
    shrinking,
    spokes,
    stores,
    table,
    tiers,
    usage,
    versions,
}
